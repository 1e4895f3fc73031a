"""Makes a drop-in's dump from the nodes' last snapshots, once the nodes have ended.

So the dump never delays the files that the next start needs, and a SIGTERM to all processes gives one too.
No client writes between those snapshots, so they show one moment.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from deploy.backups.backup_files import files_with
from deploy.local.companion import Companion
from deploy.local.encryption_key import key_file_in_use
from deploy.operations.rolling import parameters
from deploy.operations.stopping import save_now
from node.backups.receiver import fresh_file
from node.backups.redis_file import ShardReader, describe_left_out, merge
from node.config.config import ConfigError
from node.persistence.sealed_files import SealedFiles
from router.dump.locks import LOCK_FILE, DumpLocks, Lock
from router.dump.node_files import NodeFile, find_node_files, latest_of_shards, reading, stamps_of
from router.dump.record import DumpRecord, cannot_write_dump, install, read_dump_record, write_dump_record

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.local.last_save import LastSave
    from deploy.local.launched import Launched
    from deploy.local.plan import ClusterPlan

REMEDY: Final = "To get a current one, start the drop-in and send SAVE"


class DumpAtStop(Companion):
    """It does nothing for a cluster without a dump."""

    async def before_nodes_end(self, cluster: Launched, last_save: LastSave) -> None:
        if _discards(last_save) or read_dump_record(cluster.plan.directory) is None:
            return
        async with trio.open_nursery() as nursery:
            for port in last_save.primaries:
                nursery.start_soon(_save_if_only_logged, cluster.plan.address_of(port))

    async def after_nodes_end(self, cluster: Launched, last_save: LastSave) -> None:
        directory = cluster.plan.directory
        if (record := read_dump_record(directory)) is None or record.loading:
            return

        try:
            with ExitStack() as stack:
                for lock in (Lock.CANCELLING, Lock.WRITING):  # the router that got SHUTDOWN still runs
                    await DumpLocks(directory).take(lock, stack)
                await _finish(cluster, read_dump_record(directory) or record, last_save)
        except (Failed, OSError, ConfigError) as error:
            trouble = cannot_write_dump(record.path(directory), error)
            with suppress(OSError):  # then only the launcher reports it, and not `down`
                write_dump_record(directory, replace(read_dump_record(directory) or record, trouble=trouble))
            raise Failed(f"{trouble}. {REMEDY}") from None


def is_writing_dump(directory: Path) -> bool:
    """Whether a process of this cluster is writing its dump."""
    try:
        return (directory / LOCK_FILE).exists() and DumpLocks(directory).is_held(Lock.WRITING)
    except OSError:  # the directory is another user's
        return False


def dump_trouble(directory: Path) -> str:
    """After a stop: why the dump could not be written; '' if it could, or there is none."""
    try:
        record = read_dump_record(directory)
    except Failed as error:
        return str(error)
    return f"{record.trouble}. {REMEDY}" if record is not None and record.trouble else ""


def files_of(plan: ClusterPlan) -> SealedFiles:
    """Reads and writes with the nodes' key. Raises Failed or ConfigError."""
    return files_with(key_file_in_use(plan.directory, plan.settings))


def _discards(last_save: LastSave) -> bool:
    return "nosave" in (last_save.shutdown or ())


async def _save_if_only_logged(address: Address) -> None:
    """Such a node writes no last snapshot by itself, and Redis cannot use its log."""
    with suppress(Failed):  # `_finish` reports the missing snapshot
        values = await parameters(address, "save", "appendonly")
        if values.get("appendonly") == "yes" and not values.get("save"):
            await save_now(address)


async def _finish(cluster: Launched, record: DumpRecord, last_save: LastSave) -> None:
    directory = cluster.plan.directory
    path = record.path(directory)
    found = await find_node_files(directory, record.name, files_of(cluster.plan))
    are_new = [each.stamp != record.node_files.get(each.node) for each in latest_of_shards(found)]
    has_saved = any(are_new) and not _discards(last_save)

    is_disputed = (record.is_disputed or has_saved) and record.has_foreign_file(directory)
    record = replace(record, stopped_files=stamps_of(found), is_disputed=is_disputed, trouble="")
    write_dump_record(directory, record)

    if is_disputed:
        cluster.reporter.note(f"warning: {path} was copied in, so it stays, and lacks the present data")
    elif has_saved and all(are_new):
        await convert(cluster, record, found)
        cluster.reporter.note(f"the data is also in {path}, in Redis's form")
    elif last_save.saves and not _discards(last_save):
        cluster.reporter.note(f"warning: a shard wrote no last snapshot, so {path} is outdated. {REMEDY}")


async def convert(cluster: Launched, record: DumpRecord, found: list[NodeFile]) -> None:
    """Replaces the dump with the data in these files. Raises Failed or OSError, and the old dump stays."""
    directory = cluster.plan.directory
    path = record.path(directory)
    files = files_of(cluster.plan)
    latest = latest_of_shards(found)
    if len(latest) < cluster.plan.shards:
        raise Failed("a shard has no snapshot")

    cluster.reporter.progress(f"writing {path}")
    after = replace(record, node_files=stamps_of(found), is_outdated=False, loading="")
    async with fresh_file(files, path) as file:
        with ExitStack() as stack:
            shards = [stack.enter_context(reading(each.path, files)) for each in latest]
            await merge(shards, lambda piece: trio.to_thread.run_sync(file.write, [piece]))
        _refuse_moving_slots(shards)
        message = await trio.to_thread.run_sync(install, directory, file, record, after)

    for text in filter(None, (message, describe_left_out(shards))):
        cluster.reporter.note(text)


def _refuse_moving_slots(shards: Sequence[ShardReader]) -> None:
    """The files do not say which copy of a moving slot counts. Only the running cluster decides that."""
    slots = [slot for each in shards for slot in each.copier.slots_met]
    moving = {slot for each in shards for slot in each.copier.moving_slots}
    if len(set(slots)) < len(slots) or not moving <= set(slots):
        raise Failed("slots were moving between the shards")
