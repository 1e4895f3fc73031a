"""Makes the dump from the shards' snapshots, in a child process."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import trio

from client.errors import Failed, NotYet
from node.backups.receiver import fresh_file
from node.backups.redis_file import ShardReader, describe_left_out, merge
from node.snapshots.disk import Files, FreshFile
from router.dump.child import run_in_child
from router.dump.history import read_history, write_history
from router.dump.kept_copies import COPIED_SUFFIX, ORIGINAL_SUFFIX, next_name, prune
from router.dump.node_files import NodeFile, latest_of_shards, latest_position, opened, stamps_of
from router.dump.record import DumpRecord, stamp_of, write_dump_record
from router.dump.replacing import put_in_place, with_later_dump
from router.dump.room import Crowding, Room, check_crowding, measure_room


class SlotsMoving(Failed):
    """Only the running cluster can make a dump of this data."""


class Sources(NamedTuple):
    """Snapshots. The child calls `readers`, whose results read `descriptors`, and then `check`."""

    descriptors: Sequence[int]
    readers: Callable[[], Sequence[ShardReader]]
    check: Callable[[Sequence[ShardReader]], None] = lambda _: None


async def fill_dump(
    file: FreshFile, sources: Sources, directory: Path, record: DumpRecord, *, do_nodes_run: bool = True
) -> str:
    """Writes the content of a new dump. Returns a note for the owner, or ''.

    Raises:
        NotYet, Crowding, SlotsMoving, Failed, OSError: the file is incomplete.
    """

    async def write(piece: bytes) -> None:
        if do_nodes_run:
            check_crowding(directory, record, file.written_bytes)
        file.write([piece])

    async def work() -> str:
        shards = sources.readers()
        await merge(shards, write, replaces=read_history(directory).replaces)
        sources.check(shards)
        return describe_left_out(shards)

    descriptors = [file.descriptor, *sources.descriptors]
    return await run_in_child(work, descriptors, failures=(NotYet, Crowding, SlotsMoving))


async def convert_node_files(
    directory: Path,
    record: DumpRecord,
    found: list[NodeFile],
    files: Files,
    shard_count: int,
    *,
    do_nodes_run: bool = True,
    is_counted: bool = False,
) -> list[str]:
    """Replaces the dump of the cluster in `directory` with the data in `found`. Returns notes for the owner.

    Args:
        is_counted: `rdb_saves` grows, once the dump is in its place or is left out for lack of room.

    Raises:
        Failed, OSError: the old dump stays.
    """
    began_s = trio.current_time()
    latest = latest_of_shards(found)
    if len(latest) < shard_count:
        raise Failed("a shard has no snapshot")

    oldest_s = min((each.stamp.mtime_ns // 1_000_000_000 for each in latest), default=0)
    after = replace(record, node_files=stamps_of(found), is_outdated=False, loading="")
    after = replace(after, saved_s=max(record.saved_s, oldest_s), saves=record.saves + is_counted)

    path, position = record.path(directory), latest_position(found)
    before = await with_later_dump(directory, record, files, position)
    room = measure_room(directory, before, found)
    if not (room if do_nodes_run else replace(room, saves_bytes=())).is_enough:
        return await trio.to_thread.run_sync(_leave_out, directory, after, room)

    async with fresh_file(files, path) as file:
        with ExitStack() as stack:
            shards = [stack.enter_context(opened(each.path, files)) for each in latest]
            descriptors = [each.descriptor for each in shards]
            sources = Sources(descriptors, lambda: [each.reader() for each in shards], _refuse_moving_slots)
            left_out = await fill_dump(file, sources, directory, record, do_nodes_run=do_nodes_run)

        before = await with_later_dump(directory, record, files, position)
        after = replace(after, took_s=int(trio.current_time() - began_s))
        notes = await trio.to_thread.run_sync(put_in_place, directory, file, before, after, position)
    return [each for each in (*notes, left_out) if each]


def _leave_out(directory: Path, record: DumpRecord, room: Room) -> list[str]:
    """A first dump that does not fit is no failure, as long as no job can copy old data in its place."""
    if room.old_bytes:
        raise Failed(f"no room. {room.describe()}")

    path = record.path(directory)
    trouble = f"there is no room for {path}. {room.describe()}"
    notes = [f"warning: {trouble}"]
    if (stamp := stamp_of(path)) is not None:
        suffix = ORIGINAL_SUFFIX if record.is_original(stamp) else COPIED_SUFFIX
        kept = path.rename(next_name(Path(f"{path}.{suffix}")))
        notes += [f"the file that was there is kept as {kept}", *prune(directory, kept, [path])]

    original = None if record.keeps_path else record.original
    write_dump_record(directory, replace(record, own=(), original=original, trouble=trouble, failures=0))
    write_history(directory, replace(read_history(directory), passed=""))
    return notes


def _refuse_moving_slots(shards: Sequence[ShardReader]) -> None:
    """The files do not say which copy of a moving slot counts. Only the running cluster decides that."""
    slots = [slot for each in shards for slot in each.copier.slots_met]
    moving = {slot for each in shards for slot in each.copier.moving_slots}
    if len(set(slots)) < len(slots) or not moving <= set(slots):
        raise SlotsMoving("slots were moving between the shards")
