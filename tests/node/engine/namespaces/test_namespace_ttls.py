"""DEFAULT-TTL and MAX-TTL hold after every command, and replicas get the same times."""

import pytest

from node.engine.data.digest import digest
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.memcached.listener import make_memcached
from tests.support.collections_oracle import Rolled, families, script
from tests.support.engines import BEGAN_MS, answers, commands, effects_since
from tests.support.namespace_engine import all_keys, assert_exact, shared
from tests.support.oracle import request
from tests.support.tiering import KEYED_ROWS, building, drawn_commands, type_for

REPORTS = Limits("reports", 0, (b"r:",), default_ttl_ms=60_000, max_ttl_ms=90_000)
EVERYWHERE = [REPORTS._replace(name=str(each), database=each, prefixes=(b"",)) for each in range(16)]


def expiries(ours):
    return {place: ours.engine.keyspace.expiry_ms(*place) for place in all_keys(ours.engine.keyspace)}


def assert_limited(ours, about):
    assert all(0 < each <= ours.now_ms + REPORTS.max_ttl_ms for each in expiries(ours).values()), about


@pytest.mark.parametrize(
    ("line", "ttl_s"),
    [
        ("SET r:1 v", 60),
        ("SET r:1 v EX 5", 5),
        ("SET r:1 v EX 500", 90),
        ("SET r:1 v EX 5|APPEND r:1 w", 5),
        ("SET r:1 v EX 5|PERSIST r:1", 60),
        ("SET r:1 v|EXPIRE r:1 500", 90),
        ("INCR r:1|EXPIRE r:1 5 NX|INCR r:1|EXPIRE r:1 2 NX", 5),
        ("INCR r:1|EXPIRE r:1 80 NX", 80),
        ("INCR r:1|EXPIRE r:1 60 NX|EXPIRE r:1 5 NX", 60),
        ("SET r:1 v EX 60|EXPIRE r:1 5 NX", 60),
        ("MULTI|SET r:1 v|SWAPDB 0 1|EXEC|SELECT 1", 60),
        ("MULTI|INCR r:1|EXPIRE r:1 80 NX|EXEC", 80),
        ("MULTI|INCR r:1|EXPIRE r:1 500 NX|EXEC", 90),
        (
            "EVAL \"redis.call('INCR', 'r:1') redis.call('EXPIRE', 'r:1', -5 * redis.call('TTL', 'r:1'))\" 0",
            5,
        ),
        ("EVAL \"redis.call('INCR', 'r:1') error('stop')\" 0", 60),
        ("MULTI|EVAL \"redis.call('INCR', 'r:1')\" 0|EXPIRE r:1 80 NX|EXEC", 80),
        ("SET other v|RENAME other r:1", 60),
        ("SELECT 1|SET r:1 v", -1),
        ("SELECT 1|SET r:1 v|MOVE r:1 0|SELECT 0", 60),
    ],
)
def test_the_resulting_ttl(line, ttl_s):
    assert answers(shared(REPORTS), f"{line}|TTL r:1")[-1] == ttl_s


def test_a_cap_alone_also_holds_for_keys_without_a_ttl():
    assert answers(shared(REPORTS._replace(default_ttl_ms=0)), "SADD r:1 m|TTL r:1") == [1, 90]


def test_existing_keys_are_left_alone_until_a_command_changes_them():
    ours = shared()
    answers(ours, "SADD r:1 m")
    set_namespaces(ours.engine, [REPORTS])
    assert answers(ours, "SCARD r:1|SADD r:1 m|TTL r:1|SADD r:1 n|TTL r:1") == [1, 0, -1, 1, 60]


def test_a_write_and_its_ttl_are_one_transaction():
    ours = shared(REPORTS)
    ours.engine.effects.activate()
    answers(ours, "RPUSH r:1 a|RPUSH r:1 b")
    wanted = f"SELECT 0|MULTI|RPUSH r:1 a|PEXPIREAT r:1 {BEGAN_MS + 60_000}|EXEC|RPUSH r:1 b"
    assert effects_since(ours.engine, 0) == commands(wanted)


def replica_of(ours):
    replica = shared(*(each._replace(max_ttl_ms=1, quota_bytes=1) for each in EVERYWHERE))
    replica.now_ms = ours.now_ms
    replica.engine.keyspace.replica_mode = True
    replica.session.start_applying(0)
    replica.feed(ours.engine.effects.read(0, 1 << 30))
    assert replica.session.applied_failure == ""
    return replica


def test_a_memcached_item_keeps_its_flags_and_cas():
    ours = shared(REPORTS)
    ours.engine.effects.activate()
    make_memcached(ours.engine)(ours.engine).feed(b"ms r:1 1 F7 E99\r\nv\r\n")
    for engine in (ours.engine, replica_of(ours).engine):
        assert make_memcached(engine)(engine).feed(b"mg r:1 f c t\r\n") == b"HD f7 c99 t60\r\n"


@pytest.mark.parametrize("family", families().values(), ids=families())
def test_random_commands_leave_no_longer_ttl_and_replicas_agree(family):
    ours = shared(*EVERYWHERE)
    ours.engine.effects.resize(1 << 26)
    ours.engine.effects.activate()
    for step in script(family, Rolled(1), 400, 400).steps:
        ours.advance(step) if isinstance(step, int) else ours.call(*step)
        assert_limited(ours, step)
    replica = replica_of(ours)
    assert expiries(replica) == expiries(ours)
    assert digest(replica.engine.keyspace) == digest(ours.engine.keyspace)


def test_every_row_that_writes_is_limited_and_counted():
    ours = shared(*EVERYWHERE)
    for row in (each for each in KEYED_ROWS if "write" in each.flags):
        for number, words in enumerate(drawn_commands(row, 9)):
            before = (
                building(type_for(row), words[1], (3, 600)[number % 2]) if number < 4 and words[1:] else []
            )
            ours.converse(b"".join(map(request, [*before, [b"MULTI"], words, [b"EXEC"]])))
            assert_limited(ours, words)
        assert_exact(ours, row.name)
        ours.call(b"FLUSHALL")
        assert_exact(ours)
