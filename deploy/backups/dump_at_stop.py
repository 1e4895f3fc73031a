"""Makes a drop-in's dump from the nodes' last snapshots, once the nodes have ended.

So the dump never delays the files that the next start needs, and a SIGTERM to all processes gives one too.
No client writes between those snapshots, so they show one moment.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from deploy.backups.backup_files import files_with
from deploy.local.companion import Companion
from deploy.local.encryption_key import key_file_in_use
from node.config.config import ConfigError
from node.persistence.sealed_files import SealedFiles
from router.dump.conversion import convert_node_files
from router.dump.locks import LOCK_FILE, DumpLocks, Lock
from router.dump.node_files import NodeFile, find_node_files, latest_of_shards, stamps_of
from router.dump.record import DumpRecord, cannot_write_dump, read_dump_record, write_dump_record
from router.dump.replacing import pass_other_file

if TYPE_CHECKING:
    from deploy.local.last_save import LastSave
    from deploy.local.launched import Launched
    from deploy.local.plan import ClusterPlan

REMEDY: Final = "To get a current one, start the drop-in and send SAVE"


class DumpAtStop(Companion):
    """It does nothing for a cluster without a dump."""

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
                write_dump_record(
                    directory, replace(read_dump_record(directory) or record, trouble=trouble, failures=1)
                )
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
    return (
        f"{record.trouble}. {REMEDY}"
        if record is not None and record.trouble and (record.failures or record.own)
        else ""
    )


def files_of(plan: ClusterPlan) -> SealedFiles:
    """Reads and writes with the nodes' key. Raises Failed or ConfigError."""
    return files_with(key_file_in_use(plan.directory, plan.settings))


def _discards(last_save: LastSave) -> bool:
    return "nosave" in (last_save.shutdown or ())


async def _finish(cluster: Launched, record: DumpRecord, last_save: LastSave) -> None:
    directory = cluster.plan.directory
    path = record.path(directory)
    found = await find_node_files(directory, record.name, files_of(cluster.plan))
    are_new = [not record.has_dumped(each.stamp) for each in latest_of_shards(found)]
    has_saved = any(are_new) and not _discards(last_save)

    record = replace(record, stopped_files=stamps_of(found), trouble="")
    write_dump_record(directory, record)
    if has_saved:
        await pass_other_file(directory, record, files_of(cluster.plan))

    if has_saved and all(are_new):
        await convert(cluster, record, found, do_nodes_run=False)
        if path.exists():
            cluster.reporter.note(f"the data is also in {path}, in Redis's form")
    elif last_save.saves and not _discards(last_save) and (has_saved or not cluster.failure):
        cluster.reporter.note(f"warning: a shard wrote no last snapshot, so {path} is outdated. {REMEDY}")


async def convert(
    cluster: Launched, record: DumpRecord, found: list[NodeFile], *, do_nodes_run: bool = True
) -> None:
    """Replaces the dump with the data in these files. Raises Failed or OSError, and the old dump stays."""
    directory = cluster.plan.directory
    path = record.path(directory)
    cluster.reporter.progress(f"writing {path}")
    for text in await convert_node_files(
        directory, record, found, files_of(cluster.plan), cluster.plan.shards, do_nodes_run=do_nodes_run
    ):
        cluster.reporter.note(text)
