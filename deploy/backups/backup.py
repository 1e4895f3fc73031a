"""Saves a cluster at one point in time into a directory, one file or an S3-compatible store.

Each step runs on all primaries:

    PREPARE   check that a snapshot can start
    HOLD      pause writes; after the last reply, no shard changes
    BEGIN     start the snapshot and resume writes
    READ      download the data while clients keep working
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.connection import TIMEOUT_MS, NoAnswer
from client.errors import Failed, NotYet, reason_of
from client.inspection.discovery import explain_no_answer, first_answering, shards_at, strangers_among
from client.inspection.node_view import NodeView, client_map, observe, observe_all
from client.topology import Address, BadView, SlotRange
from deploy.backups.backup_directory import check_place, describe_backup, open_target
from deploy.backups.backup_files import files_with
from deploy.backups.nodes_key import find_key_file
from deploy.backups.single_file import claimed, names_a_file, receive_file
from deploy.backups.survivors import begin_salvage
from foundation.slots import SLOT_COUNT
from node.backups.attempts import with_snapshots
from node.backups.manifest import Manifest
from node.backups.primaries import Primary, open_all
from node.backups.receiver import receive_all
from node.config.s3_url import Location

if TYPE_CHECKING:
    from deploy.local.report import Reporter


def backup(address: Address, directory: Location, reporter: Reporter, key_file: str | None = None) -> int:
    """Returns 0 when the directory, or the file *.rdb, holds a whole backup.

    Args:
        key_file: see `save`; None for the nodes' own key file.
    """
    try:
        if key_file is None:
            key_file = find_key_file(address)
        if isinstance(directory, Path) and names_a_file(directory):
            summary = trio.run(_save_file, address, directory, reporter, key_file)
        else:
            manifest = trio.run(lambda: save(address, directory, reporter, key_file, salvages=True))
            summary = describe_backup(manifest, directory, key_file)
    except Failed as error:
        reporter.failed(str(error))
        return 1
    except OSError as error:
        reporter.failed(
            f"cannot write {error.filename or directory}: {error.strerror}; the partial backup was removed"
        )
        return 1
    reporter.note(summary)
    return 0


def describe_save(address: Address, directory: Location, reporter: Reporter) -> int:
    """Says what `backup` would save. Returns 1 if that cannot work."""
    try:
        check_place(directory)
        shards = trio.run(shards_at, address)
    except (Failed, OSError) as error:
        reporter.failed(str(error))
        return 1
    reporter.note(
        f"would save {sum(each.keys for each in shards)} keys of {len(shards)} shards to {directory}"
    )
    return 0


async def save(
    address: Address, directory: Location, reporter: Reporter, key_file: str = "", *, salvages: bool = False
) -> Manifest:
    """Backs up the cluster of the member at `address`. The directory appears only when it is complete.

    Args:
        key_file: the keys that encrypt the backup [encryption-key-file]; '' for none.
        salvages: without a majority of the voters, save what the survivors have instead of waiting.

    Raises:
        Failed: the backup failed, and nothing was kept.
        OSError: it could not be written.
    """
    async with open_target(directory, key_file) as target:
        receive = partial(receive_all, target=target, progress=reporter.progress)
        manifest = await _receive(address, receive, reporter, salvages=salvages)
        await trio.to_thread.run_sync(target.commit, manifest)
    return manifest


async def _save_file(address: Address, path: Path, reporter: Reporter, key_file: str) -> str:
    """Like `save`, into one file for Redis. Returns a summary."""
    files = files_with(key_file)
    with claimed(path, files):
        return await _receive(address, partial(receive_file, path, files, reporter), reporter, salvages=True)


async def _receive[Result](
    address: Address,
    receive: Callable[[Sequence[Primary]], Awaitable[Result]],
    reporter: Reporter,
    *,
    salvages: bool,
) -> Result:
    members = Members(address)

    async def connect() -> list[Primary]:
        survivors = await begin_salvage(await members.answering(), reporter) if salvages else []
        return survivors or await find_primaries(members)

    return await with_snapshots(connect, receive, lambda reason: reporter.progress(f"retrying: {reason}"))


class Members:
    """The addresses at which a cluster can be asked. The one that the user named may fail meanwhile."""

    def __init__(self, named: Address) -> None:
        self.known = [named]
        self.first_view: NodeView | None = None  # it tells this cluster from another

    def learn(self, addresses: Iterable[Address]) -> None:
        """Adds the addresses of more members."""
        self.known = list(dict.fromkeys([*self.known, *addresses]))

    async def answering(self) -> Address:
        """The first member that answers; the named one if none does."""
        return self.known[0] if len(self.known) == 1 else await first_answering(self.known)


async def find_primaries(members: Members) -> list[Primary]:
    """Connects to all primaries that own slots, in slot order. Raises as `find_slot_ranges`."""
    return await open_all(list(dict.fromkeys(each.primary for each in await find_slot_ranges(members))))


async def find_slot_ranges(members: Members) -> Sequence[SlotRange]:
    """Who serves which slots. A stand-alone node serves all.

    Raises:
        Failed: the named member has never answered.
        NotYet: a primary does not answer.
    """
    address = await members.answering()
    try:
        view = await observe(address, TIMEOUT_MS)
        ranges = await client_map(address) if view.cluster else (SlotRange(0, SLOT_COUNT - 1, address, ()),)
    except (NoAnswer, BadView) as error:
        raise (NotYet if members.known[1:] else Failed)(
            explain_no_answer(address, reason_of(error))
        ) from None
    members.learn(member for each in ranges for member in (each.primary, *each.replicas))
    if not ranges:
        raise Failed(f"the cluster at {address} has no slots yet")

    members.first_view = members.first_view or view
    addresses = {each.primary for each in ranges}
    if view.cluster and (taken := strangers_among(await observe_all(addresses), members.first_view)):
        raise NotYet(min(taken.values()))
    return ranges
