"""A command that writes several effects wraps them in a transaction, so no replica or AOF holds half."""

import pytest

from node.engine.data.digest import digest
from tests.support.collections_oracle import Rolled, families
from tests.support.engines import effects_since
from tests.support.oracle import Ours
from tests.support.protocol import request, split_replies

MANY = [b"%d" % number for number in range(2_500)]  # more than one effect of any command holds


class Watched(Ours):
    """A node that records its stream of effects."""

    def __init__(self, *settings):
        super().__init__(*settings)
        self.engine.effects.activate()
        self.torn = set()  # the commands whose effects were not together

    def effects_of(self, words):
        """Runs a command, and returns the names of its effects."""
        offset = self.engine.effects.offset
        expired = self.engine.keyspace.expired
        self.feed(request(words))
        effects = [each for each in effects_since(self.engine, offset) if each[0].upper() != b"SELECT"]
        names = [each[0].upper().decode() for each in effects]
        wrapped = names[:1] == ["MULTI"] and names.count("EXEC") == 1 and names[-1] == "EXEC"
        # The deletion of an expired key is complete by itself.
        if len(names) > 1 and not wrapped and expired == self.engine.keyspace.expired:
            self.torn.add(words[0].lower())
        return names


@pytest.mark.parametrize("family", families())
@pytest.mark.extended
def test_random_commands_keep_their_effects_together(family):
    node, chooser, generate = Watched(), Rolled(1), families()[family].command
    for number in range(3_000):
        if number % 100 == 0:
            node.feed(request([b"RESET"]) + request([b"FLUSHALL"]))
        if isinstance(words := generate(chooser), list):
            node.effects_of(words)
        if node.session.blocked:
            node.session = node.connect()
    assert node.engine.effects.offset > 0
    assert node.torn == set()


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("SORT list STORE to", "MULTI DEL RPUSH RPUSH RPUSH EXEC"),
        ("SORT none STORE list", "DEL"),
        ("SPOP set 250", "SREM"),
        ("SPOP set 700", "MULTI SREM SREM SREM EXEC"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS stream >", "MULTI XCLAIM XGROUP EXEC"),
        ("XCLAIM stream g d 0 1-1", "MULTI XGROUP XCLAIM EXEC"),
        ("XAUTOCLAIM stream g c 0 0", "MULTI XCLAIM XCLAIM EXEC"),
        ("XNACK stream g FAIL IDS 2 1-1 1-2", "MULTI XCLAIM XCLAIM EXEC"),
    ],
)
def test_a_replica_applies_all_of_a_command_or_nothing(line, names):
    node, replica = Watched(), Ours()
    node.pipeline([[b"RPUSH", b"list", *MANY], [b"SADD", b"set", *MANY], [b"SET", b"to", b"old"]])
    node.pipeline([[b"XADD", b"stream", b"1-%d" % number, b"f", b"v"] for number in (1, 2, 3)])
    node.feed(b"XGROUP CREATE stream g 0\r\nXREADGROUP GROUP g c COUNT 2 STREAMS stream >\r\n")
    before, offset = digest(node.engine.keyspace), node.engine.effects.offset
    assert node.effects_of(line.encode().split()) == names.split()
    replica.engine.keyspace.replica_mode = True
    link = replica.connect()
    link.start_applying(0)
    link.feed(node.engine.effects.read(0, offset))
    for effect in split_replies(node.engine.effects.read(offset, 1 << 20)):
        assert digest(replica.engine.keyspace) == before
        link.feed(effect)
    assert digest(replica.engine.keyspace) == digest(node.engine.keyspace)


def test_a_flush_of_a_prefix_is_one_transaction():
    node = Watched()
    node.pipeline([[b"CLIENT", b"PREFIX", b"{p}"], *([b"SET", name, b"v"] for name in MANY)])
    assert node.effects_of([b"FLUSHDB"]) == ["MULTI", "DEL", "DEL", "DEL", "EXEC"]


@pytest.mark.parametrize(
    ("line", "effects"),
    [
        ("ZADD z GT CH 0x10 a 2 c", "ZADD z GT 16 a 2 c"),
        ("ZINCRBY z 0x10 a", "ZADD z INCR 16 a"),
        ("ZADD z -1.5 a +inf c", "ZADD z -1.5 a +inf c"),
        ("ZREMRANGEBYSCORE z \t1 2", "ZREMRANGEBYRANK z 0 0"),
        ("ZREMRANGEBYSCORE z (0 2", "ZREMRANGEBYSCORE z (0 2"),
        ("ZRANGESTORE to z 0x1 2 BYSCORE", "MULTI DEL to ZADD to 1 a EXEC"),
        ("ZUNIONSTORE to 1 z WEIGHTS 0x2", "MULTI DEL to ZADD to 2 a 10 b EXEC"),
        ("GEOADD g 0x0 0 m", "ZADD g 3377699720527872 m"),
        ("GEOSEARCHSTORE to z FROMMEMBER a BYRADIUS 1 km COUNT 1", "MULTI DEL to ZADD to 1 a EXEC"),
        ("LREM list -9223372036854775808 a", "LREM list 0 a"),
    ],
)
def test_what_another_server_could_read_differently_is_replicated_as_its_effect(line, effects):
    node = Watched()
    node.feed(b"ZADD z 1 a 5 b\r\nRPUSH list a b\r\n")
    offset = node.engine.effects.offset
    node.feed(request(line.encode().split(b" ")))
    assert b" ".join(word for each in effects_since(node.engine, offset) for word in each).decode() == effects
