"""Finds and reads the snapshots in the directories of a local cluster's nodes, and asks for new ones."""

from __future__ import annotations

import math
import os
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from pathlib import Path
from typing import Final

import trio

from client.errors import Failed, NotYet
from client.topology import parse_fields
from gossip.slots import SLOT_COUNT
from node.backups.dump_label import DumpLabel, Position
from node.backups.primaries import Primary, PrimaryRefuses, take_moment
from node.backups.redis_file import ShardReader, check_undivided, position_of
from node.backups.saved_layout import Aux
from node.persistence.manager import IN_PROGRESS
from node.replication.history import StreamPosition
from node.snapshots.disk import Files
from router.dump.record import Stamp, stamp_of

READ_BYTES: Final = 256 << 10
HEAD_BYTES: Final = 4 << 10
POLL_INTERVAL_S: Final = 0.005  # it doubles, because each request costs the clients time
POLL_INTERVAL_S_MAX: Final = 0.16

_last_read: Final[dict[Path, NodeFile]] = {}  # a save asks several times, and a head takes a millisecond


@dataclass(frozen=True, slots=True)
class NodeFile:
    """A snapshot in a node's directory. `aux`: the fields before its first key; None if it is unreadable."""

    path: Path
    stamp: Stamp
    aux: Aux | None

    @property
    def node(self) -> str:
        return self.path.parent.name

    @property
    def shard(self) -> str:
        """The id of the shard whose data it holds; '' if it names none."""
        found = StreamPosition.from_facts(self.aux or {})
        return found.shard_id if found else ""

    @property
    def position(self) -> tuple[int, int]:
        """Its epoch and offset. Of a shard's files, the one with the highest has the latest data."""
        found = StreamPosition.from_facts(self.aux or {})
        return (found.epoch, found.offset) if found else (-1, -1)


def snapshot_paths(directory: Path, name: str) -> tuple[Path, ...]:
    """Where the nodes of the cluster in `directory` save. `name`: their `dbfilename`."""
    try:
        with os.scandir(directory) as entries:
            nodes = frozenset(
                each.name for each in entries if each.name.startswith("node-") and each.is_dir()
            )
    except FileNotFoundError:
        return ()
    return _paths_in(directory, nodes, name)


@lru_cache(maxsize=1)  # each tick asks, and paths are slow to build
def _paths_in(directory: Path, nodes: frozenset[str], name: str) -> tuple[Path, ...]:
    return tuple(directory / node / name for node in sorted(nodes))


async def find_node_files(directory: Path, name: str, files: Files) -> list[NodeFile]:
    """The snapshots that exist. Raises OSError."""
    found = []
    for path in snapshot_paths(directory, name):
        if (stamp := await trio.to_thread.run_sync(stamp_of, path)) is not None:
            file = _last_read.get(path)
            if file is None or file.stamp != stamp or file.aux is None:
                file = _last_read[path] = NodeFile(path, stamp, await read_aux(path, files))
            found.append(file)
    return found


async def read_aux(path: Path, files: Files) -> Aux | None:
    """The fields before a snapshot's first key; None if it is unreadable."""
    with suppress(Failed, OSError), opened(path, files) as file:  # its loader explains what is wrong
        return await file.read_aux()
    return None


def latest_of_shards(found: list[NodeFile]) -> list[NodeFile]:
    """Of each shard, the file with its latest data."""
    in_order = sorted(found, key=lambda each: (each.position, each.stamp.mtime_ns))
    return list({each.shard: each for each in in_order if each.shard}.values())


def latest_position(found: list[NodeFile]) -> Position:
    """How far these files have come in each shard."""
    labels = (DumpLabel.from_aux(each.aux or {}) for each in latest_of_shards(found))
    return {shard: point for label in labels for shard, point in label.position.items()}


def stamps_of(found: list[NodeFile]) -> dict[str, Stamp]:
    return {each.node: each.stamp for each in found}


@dataclass(frozen=True, slots=True)
class OpenFile:
    """A snapshot that stays the same, even if its node saves again."""

    path: Path
    files: Files
    descriptor: int

    async def read_aux(self) -> Aux:
        """The fields before the first key. Raises Failed or OSError."""
        read = partial(trio.to_thread.run_sync, self.files.read, self.descriptor, HEAD_BYTES)
        reader = ShardReader(str(self.path), read, None)
        await reader.read_head()
        return reader.copier.aux

    def reader(self, slots: Collection[int] = range(SLOT_COUNT)) -> ShardReader:
        """Reads from the start. It blocks, so use it in a child. Raises OSError."""

        async def read() -> bytes:
            return self.files.read(self.descriptor, READ_BYTES)

        self.files.seek(self.descriptor, 0)
        return ShardReader(str(self.path), read, slots)


@contextmanager
def opened(path: Path, files: Files) -> Iterator[OpenFile]:
    """Raises OSError."""
    descriptor = files.open(path)
    try:
        yield OpenFile(path, files, descriptor)
    finally:
        files.close(descriptor)


async def begin_saves(primaries: Sequence[Primary], hold_ms: int) -> None:
    """Like `take_moment`, but the snapshots become the nodes' own files."""
    if len(primaries) > 1:  # a trial: attempts that fail half way must not keep restarting a node's save
        await take_moment(primaries, hold_ms)
        check_undivided(primaries)
    await take_moment(primaries, hold_ms, "SAVE")
    check_undivided(primaries)


async def open_saved(node: Primary, directory: Path, name: str, files: Files, stack: ExitStack) -> OpenFile:
    """Waits for the node's part of `begin_saves`, and opens its file until `stack` closes.

    Raises:
        NotYet: the node has failed, or has given that snapshot up.
        Failed, OSError: it could not save, or the file cannot be read.
    """
    await wait_saved(node)
    found = await find_node_files(directory, name, files)
    for each in sorted(found, key=lambda each: -each.stamp.mtime_ns):
        if DumpLabel.from_aux(each.aux or {}).position == position_of(node):
            file = stack.enter_context(opened(each.path, files))
            if os.fstat(file.descriptor).st_mtime_ns == each.stamp.mtime_ns:
                return file
    raise NotYet(f"{node.address} has no snapshot of the dump's moment")


async def begin_save(node: Primary) -> None:
    """Makes the node begin a snapshot file, after the one that it may be writing. Raises as `Primary.ask`."""
    while True:
        try:
            await node.ask("BGSAVE")
        except PrimaryRefuses as error:
            if error.reply.text != IN_PROGRESS:  # Redis's reply, which has no code
                raise
            await _until_save_ends(node)
        else:
            return


async def wait_saved(node: Primary) -> None:
    """Waits for the end of `begin_save`. Raises Failed if the node could not save."""
    if (await _until_save_ends(node))["rdb_last_bgsave_status"] != "ok":
        raise Failed(f"{node.address} cannot write its own snapshot: see its log")


async def read_info(node: Primary, *sections: str) -> dict[str, str]:
    """Raises as `Primary.ask`."""
    reply = await node.ask("INFO", *sections)
    assert isinstance(reply, bytes)
    return parse_fields(reply)


async def _until_save_ends(node: Primary) -> dict[str, str]:
    """The next save may have begun by then."""
    interval_s = POLL_INTERVAL_S
    saves_before = math.inf
    while True:
        fields = await read_info(node, "persistence")
        saves = int(fields["rdb_saves"])
        if fields["rdb_bgsave_in_progress"] == "0" or saves > saves_before:
            return fields

        saves_before = saves  # CONFIG RESETSTAT may lower it
        await trio.sleep(interval_s)
        interval_s = min(2 * interval_s, POLL_INTERVAL_S_MAX)
