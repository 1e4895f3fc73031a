"""A decision costs as much with many registers as with one, and the state file still has them all."""

from random import Random

import msgpack
from hypothesis import given
from hypothesis import strategies as st

from gossip import state
from gossip.derived import Derived
from gossip.register import Registers
from gossip.state import StateDirectory, StatePacker
from gossip.votes import Value, VoterSet

TABLES = st.dictionaries(st.sampled_from("abcdef"), st.tuples(st.integers(0, 3)))


@given(st.lists(TABLES))
def test_a_derived_table_follows_every_change(tables):
    derived = Derived(lambda name, entry: name * entry[0])
    for table in tables:
        assert derived.of(table) == {name: name * entry[0] for name, entry in table.items()}


@given(st.lists(st.tuples(TABLES, TABLES)))
def test_a_packer_with_a_past_gives_the_present_state(tables):
    packer = StatePacker()
    for decided, ledgers in tables:
        plain = {"id": "a", "registers": {"acceptor": {"ledgers": ledgers}, "decided": decided, "serial": 1}}
        assert msgpack.unpackb(packer.pack(plain), use_list=False) == plain


def test_one_decision_converts_and_packs_one_register(tmp_path, monkeypatch):
    registers = Registers("a", VoterSet(1, ("a",)), Random(0))
    for number in range(400):
        registers.propose(f"user/{number}", lambda _rules: "on", 0)

    packed, converted = [], []
    with StateDirectory(tmp_path) as directory:
        directory.save({"registers": registers.durable_state()})
        registers.propose("user/7", lambda _rules: "off", 0)

        pack, to_wire = state._packed, Value.to_wire
        monkeypatch.setattr(state, "_packed", lambda item: packed.append(item) or pack(item))
        monkeypatch.setattr(Value, "to_wire", lambda value: converted.append(value) or to_wire(value))
        directory.save({"registers": registers.durable_state()})
        assert converted == [Value(2, "off")] * 2
        assert [each for each in packed if str(each).startswith("user/")] == ["user/7"] * 2

        restored = Registers("a", VoterSet(1, ("a",)), Random(0))
        restored.restore(directory.load()["registers"])

    assert restored.decided == registers.decided
    assert restored.acceptor.ledgers.keys() == registers.acceptor.ledgers.keys()
    for name, ledger in registers.acceptor.ledgers.items():
        again = restored.acceptor.ledgers[name]
        assert (again.promised, again.accepted) == (ledger.promised, ledger.accepted)
