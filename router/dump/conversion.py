"""Makes the dump from the snapshots in the nodes' directories, without a request to any node."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import trio

from client.errors import Failed
from node.backups.receiver import fresh_file
from node.backups.redis_file import ShardReader, describe_left_out, merge, merged_position
from node.snapshots.disk import Files
from router.dump.history import read_history
from router.dump.node_files import NodeFile, latest_of_shards, latest_position, reading, stamps_of
from router.dump.record import DumpRecord, write_dump_record
from router.dump.replacing import put_in_place, with_later_dump
from router.dump.room import check_crowding, measure_room


async def convert_node_files(
    directory: Path,
    record: DumpRecord,
    found: list[NodeFile],
    files: Files,
    shard_count: int,
    *,
    do_nodes_run: bool = True,
) -> list[str]:
    """Replaces the dump of the cluster in `directory` with the data in `found`. Returns notes for the owner.

    If there is no dump and no room for one, that is only a note, because no job can copy old data.

    Raises:
        Failed, OSError: the old dump stays.
    """
    latest = latest_of_shards(found)
    if len(latest) < shard_count:
        raise Failed("a shard has no snapshot")

    oldest_s = min((each.stamp.mtime_ns // 1_000_000_000 for each in latest), default=0)
    after = replace(record, node_files=stamps_of(found), is_outdated=False, loading="")
    after = replace(after, saved_s=max(record.saved_s, oldest_s))

    path = record.path(directory)
    room = measure_room(
        directory, await with_later_dump(directory, record, files, latest_position(found)), found
    )
    if not (room if do_nodes_run else replace(room, saves_bytes=())).is_enough:
        if path.exists():
            raise Failed(f"no room. {room.describe()}")
        trouble = f"there is no room for {path}. {room.describe()}"
        await trio.to_thread.run_sync(
            write_dump_record, directory, replace(after, own=(), trouble=trouble, failures=0)
        )
        return [f"warning: {trouble}"]

    def write(piece: bytes) -> None:
        if do_nodes_run:
            check_crowding(directory, record, file.written_bytes)
        file.write([piece])

    async with fresh_file(files, path) as file:
        with ExitStack() as stack:
            shards = [stack.enter_context(reading(each.path, files)) for each in latest]
            replaces = read_history(directory).replaces
            await merge(shards, lambda piece: trio.to_thread.run_sync(write, piece), replaces=replaces)
        _refuse_moving_slots(shards)

        before = await with_later_dump(directory, record, files, merged_position(shards))
        notes = await trio.to_thread.run_sync(put_in_place, directory, file, before, after, found)
    return [each for each in (*notes, describe_left_out(shards)) if each]


def _refuse_moving_slots(shards: Sequence[ShardReader]) -> None:
    """The files do not say which copy of a moving slot counts. Only the running cluster decides that."""
    slots = [slot for each in shards for slot in each.copier.slots_met]
    moving = {slot for each in shards for slot in each.copier.moving_slots}
    if len(set(slots)) < len(slots) or not moving <= set(slots):
        raise Failed("slots were moving between the shards")
