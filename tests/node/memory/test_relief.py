"""A snapshot that holds little does not begin again for the sake of one that holds much."""

from contextlib import closing

from client.resp import encode_command
from node.engine.requests.session import Session
from node.memory.budget import Usage
from node.memory.relief import Relief
from node.snapshots.paced_snapshot import PacedSnapshot, open_snapshots
from tests.support.engines import Clocked


def snapshot_of(engine):
    return closing(
        PacedSnapshot(engine, {}, limit_bytes=1 << 24, step_us=100, step_share=1, clock_ms=int, work_us=int)
    )


def test_the_large_snapshot_gives_way_first():
    engine = Clocked().engine
    session = Session(engine)
    session.feed(encode_command("SET", "key", bytes(500_000)))

    with snapshot_of(engine) as large:
        session.feed(encode_command("DEL", "key"))
        with snapshot_of(engine) as small:
            Relief(engine).abandon_snapshots("a test", Usage(snapshots=large.waiting_bytes))
            assert open_snapshots(engine) == [small]

            Relief(engine).abandon_snapshots("a test", Usage(snapshots=500_000))
            assert open_snapshots(engine) == []
