"""A decision costs as much with many registers as with one, and the state file still has them all."""

from random import Random

import msgpack
from hypothesis import given
from hypothesis import strategies as st

from gossip import state as state_file
from gossip.chunked_table import ChunkedTable
from gossip.register import Registers
from gossip.state import StateDirectory, StatePacker
from gossip.votes import Value, VoterSet

NAMES = st.sampled_from([f"user/{number}" for number in range(60)])
TABLES = st.dictionaries(NAMES, st.integers(0, 3))


def alone():
    return Registers("a", VoterSet(1, ("a",)), Random(0))


def restored(state):
    registers = alone()
    registers.restore(state)
    return registers


def kept(registers):
    ledgers = registers.acceptor.ledgers.items()
    votes = {name: (each.promised, each.accepted_ballot, each.accepted) for name, each in ledgers}
    return registers.decided, votes


@given(st.lists(TABLES))
def test_a_table_follows_every_change_and_its_predecessors_stay(changes):
    tables, plain = [ChunkedTable()], [{}]
    for each in changes:
        tables.append(tables[-1].updated(each))
        plain.append(plain[-1] | each)
    assert tables == plain
    assert list(map(len, tables)) == list(map(len, plain))


@given(st.lists(TABLES))
def test_a_packer_with_a_past_gives_the_present_state(changes):
    packer, table = StatePacker(), ChunkedTable()
    for each in changes:
        state = {"id": "a", "registers": {"before": table, "after": (table := table.updated(each))}}
        assert msgpack.unpackb(packer.pack(state), use_list=False) == state


@given(st.lists(st.tuples(st.sampled_from(["propose", "learn", "move", "restart", "save"]), NAMES)))
def test_the_durable_state_has_every_vote_and_decision(steps):
    registers = alone()
    for number, (step, name) in enumerate(steps, 1):
        if step == "propose":
            registers.propose(name, lambda _data, number=number: number, 0)
        elif step == "learn":
            registers.learn(name, Value(number, "news"), 0)
        elif step == "move":
            registers.move_to(VoterSet(number, ("a",)), {name: Value(1, "theirs")}, 0)
            registers.acceptor.begin_with({name: Value(1, "theirs")})
        elif step == "restart":
            registers = restored(registers.durable_state())
        else:
            registers.durable_state()

    assert kept(restored(registers.durable_state())) == kept(registers)


def test_one_decision_converts_one_register_and_packs_one_chunk(tmp_path, monkeypatch):
    registers = alone()
    for number in range(400):
        registers.propose(f"user/{number}", lambda _rules: "on", 0)

    packed, converted = [], []
    with StateDirectory(tmp_path) as directory:
        directory.save({"registers": registers.durable_state()})
        registers.propose("user/7", lambda _rules: "off", 0)

        pack, to_wire = state_file._packed, Value.to_wire
        monkeypatch.setattr(state_file, "_packed", lambda item: packed.append(item) or pack(item))
        monkeypatch.setattr(Value, "to_wire", lambda value: converted.append(value) or to_wire(value))
        directory.save({"registers": registers.durable_state()})

        assert converted == [Value(2, "off")] * 2
        assert ["user/7" in each for each in packed if isinstance(each, dict)] == [True, True]
        assert kept(restored(directory.load()["registers"])) == kept(registers)
