"""What grows within one request asks the keeper. Here, the keeper has room for 2 MB."""

from types import SimpleNamespace

import pytest

from client.resp import encode_command
from node.engine.data.accounts import waiting_bytes
from node.engine.data.rdb import SnapshotWriter
from node.engine.data.rdb_values import SnapshotOverrun
from node.engine.memory.resident import review_with
from node.engine.requests.session import Session
from tests.node.replication.parts import PartsNode

MB = 1 << 20
VALUE = bytes(10_000)


@pytest.fixture
def engine():
    node = PartsNode(())
    node.listener.close()

    def fits(size_bytes, *_):
        return size_bytes < 2 * MB

    review_with(SimpleNamespace(may_hold=fits, may_store=fits, tidy_in_steps=tuple))
    yield node.engine
    review_with(None)


def transaction(commands):
    return b"".join(encode_command(*words) for words in (["MULTI"], *commands, ["EXEC"]))


def test_a_transaction_whose_writes_do_not_fit_changes_nothing(engine):
    session = Session(engine)
    replies = session.feed(transaction(["SET", f"{number}", VALUE] for number in range(300)))
    assert replies.splitlines()[-1].startswith(b"-EXECABORT Transaction discarded because of: OOM ")
    assert engine.keyspace.size(0) == 0

    session.feed(transaction(["SET", f"{number}", VALUE] for number in range(150)))
    assert engine.keyspace.size(0) == 150


def test_a_transaction_of_deletes_is_never_refused(engine):
    assert Session(engine).feed(transaction([["DEL", VALUE]] * 300)).endswith(b":0\r\n")


def test_a_snapshot_without_room_frees_its_buffer_within_the_request(engine):
    session, keys = Session(engine), [f"{number}" for number in range(500)]
    session.feed(b"".join(encode_command("SET", key, VALUE) for key in keys))

    with SnapshotWriter(engine.keyspace, {}, limit_bytes=64 * MB) as writer:
        assert session.feed(encode_command("DEL", *keys)) == b":500\r\n"
        assert waiting_bytes(writer) == 0
        with pytest.raises(SnapshotOverrun, match="memory-limit"):
            writer.step(MB)


def test_a_snapshot_without_room_stops_keeping_the_fields_of_a_large_hash(engine):
    session, fields = Session(engine), [b"%d" % number for number in range(20_000)]
    session.feed(b"".join(encode_command("HSET", "hash", field, bytes(300)) for field in fields))

    with SnapshotWriter(engine.keyspace, {}, limit_bytes=64 * MB) as writer:
        session.feed(encode_command("HDEL", "hash", *fields[1:]))
        assert waiting_bytes(writer) < 2 * MB
        with pytest.raises(SnapshotOverrun):
            writer.step(64 * MB)


def test_the_fields_of_many_hashes_count_together(engine):
    session, fields = Session(engine), [b"%d" % number for number in range(600)]
    for key in range(40):
        session.feed(b"".join(encode_command("HSET", key, field, bytes(300)) for field in fields))

    with SnapshotWriter(engine.keyspace, {}, limit_bytes=64 * MB) as writer:
        session.feed(b"".join(encode_command("HDEL", key, *fields[1:]) for key in range(40)))
        assert waiting_bytes(writer) < 3 * MB  # of 7: the room, and what comes between two reviews
        with pytest.raises(SnapshotOverrun):
            writer.step(64 * MB)
