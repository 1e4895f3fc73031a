"""What a save does with the file that is in the dump's place. Call it with the lock WRITING.

As in Redis, a save takes the place of any file. Unless that is a dump of ours, it is kept under another name.
All of it raises Failed or OSError.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import trio

from node.backups.dump_label import DumpLabel, Position, reaches
from node.snapshots.disk import Files, FreshFile
from router.dump.history import read_history, write_history
from router.dump.node_files import find_node_files, latest_position, read_aux
from router.dump.record import DumpRecord, install, stamp_of, write_dump_record
from router.dump.room import measure_room


async def pass_other_file(directory: Path, record: DumpRecord, files: Files) -> None:
    """The nodes save now. So no start may load a file that was copied in before, even if this dump fails."""
    if record.has_foreign_file(directory) and (stamp := stamp_of(record.path(directory))):
        position = await _later_position(directory, record, files)
        shards = latest_position(await find_node_files(directory, record.name, files))
        if position.keys().isdisjoint(shards):
            history = replace(read_history(directory), passed=stamp.digest)
            await trio.to_thread.run_sync(write_history, directory, history)


async def with_later_dump(directory: Path, record: DumpRecord, files: Files, now: Position) -> DumpRecord:
    """Counts the file in the dump's place as ours if its data is from between the last dump and `now`."""
    stamp = stamp_of(record.path(directory))
    if stamp is None or record.is_own(stamp):
        return record

    position = await _later_position(directory, record, files)
    is_ours = not position.keys().isdisjoint(now) and reaches(now, position)
    return replace(record, own=(stamp,)) if is_ours else record


async def _later_position(directory: Path, record: DumpRecord, files: Files) -> Position:
    """That of the file in the dump's place; empty if it is before the last dump."""
    position = DumpLabel.from_aux(await read_aux(record.path(directory), files) or {}).position
    return position if reaches(position, read_history(directory).dumped) else {}


def put_in_place(
    directory: Path, file: FreshFile, before: DumpRecord, after: DumpRecord, dumped: Position
) -> list[str]:
    """`install`, for a dump that has all data that the nodes have saved up to `dumped`. It blocks."""
    notes = install(directory, file, before, after)
    write_history(directory, replace(read_history(directory), dumped=dumped, passed=""))
    return notes


async def give_way(
    directory: Path, record: DumpRecord, files: Files, *, has_node_failed: bool = False
) -> str:
    """Deletes the dump if the nodes need its space, and have all its data. Returns why, or ''."""
    found = await find_node_files(directory, record.name, files)
    room = measure_room(directory, record, found)
    position, dumped = latest_position(found), read_history(directory).dumped
    is_covered = bool(dumped) and dumped.keys() <= position.keys() and reaches(position, dumped)
    if record.loading or not (is_covered and room.must_give_way(has_node_failed=has_node_failed)):
        return ""

    path = record.path(directory)
    trouble = f"{path} is deleted, so that the nodes can save. {room.describe()}"
    await trio.to_thread.run_sync(path.unlink)
    await trio.to_thread.run_sync(
        write_dump_record, directory, replace(record, own=(), trouble=trouble, failures=0)
    )
    return trouble
