"""The files of a drop-in, without its processes. Each holds the name of a day."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

from deploy.backups.backup_files import files_with
from node.backups.dump_label import DumpLabel, Point
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import SLOTS_ARRIVING, SnapshotWriter
from node.replication.history import StreamPosition
from node.snapshots.disk import FreshFile
from router.dump.conversion import convert_node_files
from router.dump.node_files import find_node_files, snapshot_paths
from router.dump.record import OWN_FOLDER, DumpRecord, read_dump_record, stamp_of, write_dump_record
from router.dump.replacing import put_in_place

HISTORY = "1" * 40
FILES = files_with("")
NAME = "dump.rdb"


def point(offset: int) -> Point:
    return Point(1, offset, HISTORY)


def rdb(day: str, aux: dict[bytes, bytes] | None = None, key: str = "day", **options: bool) -> bytes:
    """Without `aux`, it is a dump of Redis. Without a day, it has no keys."""
    keyspace = Keyspace(cluster=True, clock_ms=0)
    if day:
        keyspace.set(0, key.encode(), f"<{day}>".encode())
    with SnapshotWriter(keyspace, aux or {}, limit_bytes=1 << 20, **options) as writer:
        while writer.step(1 << 20):
            pass
        return writer.take()


def node_rdb(day: str, offset: int, shard: str = "a", key: str = "", **options: bool) -> bytes:
    facts = StreamPosition(HISTORY, offset, 0, shard, 1).facts()
    return rdb(day, facts | {SLOTS_ARRIVING: b"1"}, key or shard, **options)


def fetched_rdb(day: str, **offsets: int) -> bytes:
    """As from redis-cli --rdb, with an offset for each shard."""
    return rdb(day, DumpLabel({shard: point(each) for shard, each in offsets.items()}).to_aux())


class DropInFiles:
    """A cluster in `home/cluster`, whose Redis had the `dir` `home`."""

    def __init__(self, home: Path, *, keeps_path: bool = True) -> None:
        self.home = home
        self.directory = home / "cluster"
        (self.directory / OWN_FOLDER).mkdir(parents=True)

        record = DumpRecord(NAME, str(home / NAME), keeps_path=keeps_path, directory=str(self.directory))
        write_dump_record(self.directory, record)
        self.dump = record.path(self.directory)

    @property
    def record(self) -> DumpRecord:
        record = read_dump_record(self.directory)
        assert record is not None
        return record

    def change_record(self, **fields: object) -> None:
        write_dump_record(self.directory, replace(self.record, **fields))

    def snapshot(self, port: int = 7000) -> Path:
        return self.directory / f"node-{port}" / NAME

    def save(self, day: str, offset: int, port: int = 7000, shard: str = "a", key: str = "") -> None:
        """A node writes its snapshot."""
        self.put(self.snapshot(port), node_rdb(day, offset, shard, key))

    @staticmethod
    def put(path: Path, content: bytes) -> None:
        """Leaves other links to the old file alone."""
        path.parent.mkdir(exist_ok=True)
        path.unlink(missing_ok=True)
        path.write_bytes(content)

    async def write_dump(self, shards: int = 1, **options: bool) -> list[str]:
        found = await find_node_files(self.directory, NAME, FILES)
        return await convert_node_files(self.directory, self.record, found, FILES, shards, **options)

    def install_dump(self, day: str, offset: int) -> None:
        """Like `write_dump` for one shard, without the cost of its child process."""
        file = FreshFile(FILES, self.dump)
        file.write([fetched_rdb(day, a=offset)])
        stamps = {each.parent.name: stamp_of(each) for each in snapshot_paths(self.directory, NAME)}
        after = replace(self.record, node_files=stamps)
        put_in_place(self.directory, file, self.record, after, {"a": point(offset)})

    def days(self) -> dict[str, str]:
        """What each file holds, by its path below `home`."""
        files = (each for each in self.home.rglob("*.rdb*") if each.is_file())
        return {
            str(each.relative_to(self.home)): " ".join(sorted(re.findall(r"<([a-z]{3,})>", text)))
            for each in files
            for text in [each.read_bytes().decode("latin-1")]
        }
