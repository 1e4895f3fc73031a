"""Makes the dump from the snapshots in the nodes' directories, without a request to any node."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import trio

from client.errors import Failed
from node.backups.receiver import fresh_file
from node.backups.redis_file import ShardReader, describe_left_out, merge
from node.snapshots.disk import Files
from router.dump.node_files import NodeFile, latest_of_shards, reading, stamps_of
from router.dump.record import DumpRecord, install


async def convert_node_files(
    directory: Path, record: DumpRecord, found: list[NodeFile], files: Files, shard_count: int
) -> list[str]:
    """Replaces the dump of the cluster in `directory` with the data in `found`. Returns notes for the owner.

    Raises:
        Failed, OSError: the old dump stays.
    """
    latest = latest_of_shards(found)
    if len(latest) < shard_count:
        raise Failed("a shard has no snapshot")

    oldest_s = min((each.stamp.mtime_ns // 1_000_000_000 for each in latest), default=0)
    after = replace(record, node_files=stamps_of(found), is_outdated=False, loading="")
    after = replace(after, saved_s=max(record.saved_s, oldest_s))
    async with fresh_file(files, record.path(directory)) as file:
        with ExitStack() as stack:
            shards = [stack.enter_context(reading(each.path, files)) for each in latest]
            await merge(shards, lambda piece: trio.to_thread.run_sync(file.write, [piece]))
        _refuse_moving_slots(shards)
        message = await trio.to_thread.run_sync(install, directory, file, record, after)
    return [each for each in (message, describe_left_out(shards)) if each]


def _refuse_moving_slots(shards: Sequence[ShardReader]) -> None:
    """The files do not say which copy of a moving slot counts. Only the running cluster decides that."""
    slots = [slot for each in shards for slot in each.copier.slots_met]
    moving = {slot for each in shards for slot in each.copier.moving_slots}
    if len(set(slots)) < len(slots) or not moving <= set(slots):
        raise Failed("slots were moving between the shards")
