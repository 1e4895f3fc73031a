"""What changes while a client is blocked applies to it, for every blocking command of the table."""

import pytest

from bench.harness.samples import rows
from tests.support.oracle import Ours

PUSH, ZADD, XADD = "RPUSH {} 1", "ZADD {} 1 m", "XADD {} * f v"
# By name: a call that blocks on the keys a and b (or on a alone), and a write that wakes it.
CALLS = {
    "blpop": ("BLPOP {a} {b} 0", PUSH),
    "brpop": ("BRPOP {a} {b} 0", PUSH),
    "blmpop": ("BLMPOP 0 2 {a} {b} LEFT", PUSH),
    "blmove": ("BLMOVE {a} {b} LEFT LEFT 0", PUSH),
    "brpoplpush": ("BRPOPLPUSH {a} {b} 0", PUSH),
    "bzpopmin": ("BZPOPMIN {a} {b} 0", ZADD),
    "bzpopmax": ("BZPOPMAX {a} {b} 0", ZADD),
    "bzmpop": ("BZMPOP 0 2 {a} {b} MIN", ZADD),
    "xread": ("XREAD BLOCK 0 STREAMS {a} $", XADD),
    "xreadgroup": ("XREADGROUP GROUP g c BLOCK 0 STREAMS {a} >", XADD),
}
A, B, SLOT = "{k}a", "{k}b", 7629
every_command = pytest.mark.parametrize(
    "name", [spec.name for spec in rows() if "blocking" in spec.flags and spec.key_specs]
)


def say(session, *lines):
    return session.feed("".join(f"{line}\r\n" for line in lines).encode())


def prepared(ours, name):
    if name == "xreadgroup":
        say(ours, f"XGROUP CREATE {A} g $ MKSTREAM")
    return CALLS[name][0].format(a=A, b=B)


def blocked(ours, name, *before):
    session = ours.connect()
    say(session, *before)
    assert say(session, prepared(ours, name)) == b""
    return session


def wake(ours, name):
    assert not say(ours, CALLS[name][1].format(A)).startswith(b"-")


def reply_of(ours, session):
    ours.pump.tick()
    ours.pump.run(1000, 0)
    return session.feed(b"")


@pytest.fixture
def member():
    ours = Ours("cluster-enabled=yes")
    ours.engine.set_owners([b"here:1", b"there:1"])
    ours.engine.set_slot_range(0, 16383, 0)
    ours.engine.set_self_owner(0, True)
    return ours


@every_command
@pytest.mark.parametrize("moves", [True, False], ids=["moved", "given up"])
def test_it_waits_through_the_hand_over_of_its_slot(member, name, moves):
    engine, session = member.engine, blocked(member, name)
    for everything, until_ms in ((False, 1 << 62), (True, 1 << 62), (True, 0)):
        engine.hold_slots([(SLOT, SLOT)], everything, until_ms)
        engine.set_slot_range(0, 0, 0)  # any change of routes has the waits reviewed
        engine.touch_database(0)
        assert reply_of(member, session) == b""
    if moves:
        engine.hold_slots([(SLOT, SLOT)], True, 1 << 62)
        engine.set_slot_range(SLOT, SLOT, 1)
        assert reply_of(member, session) == b""
    engine.release_slots([(SLOT, SLOT)])
    if moves:
        assert reply_of(member, session) == b"-MOVED 7629 there:1\r\n"
    else:
        assert reply_of(member, session) == b""
        wake(member, name)
        assert reply_of(member, session).startswith((b"*1", b"*2", b"*3", b"$1"))


def test_a_reader_of_a_group_follows_a_stream_that_migrates(member):
    session = blocked(member, "xreadgroup")
    member.engine.set_migrating(SLOT, 1)
    say(member, f"DEL {A}")
    assert reply_of(member, session) == b"-ASK 7629 there:1\r\n"


@every_command
@pytest.mark.parametrize("rule", ["resetkeys", "-@blocking"])
def test_a_user_who_lost_the_right_gets_nothing_and_the_next_client_is_served(ours, name, rule):
    say(ours, "ACL SETUSER u on nopass +@all ~*")
    first, second = blocked(ours, name, "AUTH u x"), blocked(ours, name)
    say(ours, f"ACL SETUSER u {rule}")
    wake(ours, name)
    assert first.feed(b"").startswith(b"-NOPERM ")
    assert second.feed(b"").startswith((b"*1", b"*2", b"*3", b"$1"))
    assert len(ours.value(b"ACL", b"LOG")) == 1


@every_command
def test_it_ends_when_the_node_becomes_a_replica(ours, name):
    session = blocked(ours, name)
    ours.engine.read_only = ours.engine.keyspace.replica_mode = True
    assert reply_of(ours, session).startswith(b"-UNBLOCKED force unblock")


def test_a_read_that_began_at_a_replica_goes_on(ours):
    ours.engine.read_only = ours.engine.keyspace.replica_mode = True
    assert reply_of(ours, blocked(ours, "xread")) == b""


@pytest.mark.parametrize("name", [name for name in CALLS if "pop" in name and "push" not in name])
def test_the_first_key_of_the_command_wins_not_the_first_written(ours, name):
    """As in Redis since 7.2."""
    session, write = blocked(ours, name), CALLS[name][1]
    say(ours, "MULTI", write.format(B), write.format(A), "EXEC")
    assert A.encode() in session.feed(b"")


@every_command
def test_in_a_script_it_answers_nil_at_once(ours, name):
    assert say(ours, f'EVAL "return redis.call(unpack(ARGV))" 0 {prepared(ours, name)}') == b"$-1\r\n"


def test_waitaof_in_a_script_answers_at_once(node_server):
    with node_server.connect() as wire:
        assert wire.call(b"EVAL", b"return redis.call('WAITAOF', 0, 1, 0)", b"0") == b"*2\r\n:0\r\n:0\r\n"


def test_a_tick_leaves_the_retry_to_a_turn_in_which_it_can_halt():
    ours = Ours()
    session = blocked(ours, "xreadgroup")
    ours.pump.run(1000, 0)
    ours.engine.keyspace.delete(0, A.encode())
    ours.engine.touch_database(0)
    ours.pump.tick()
    assert ours.engine.waiters.count == 1
    ours.pump.run(1000, 0)
    assert ours.engine.waiters.count == 0
    assert session.feed(b"").startswith(b"-")
