"""Saves a cluster at one point in time into a directory or an S3-compatible store.

Each step runs on all primaries:

    PREPARE   check that a snapshot can start
    HOLD      pause writes; after the last reply, no shard changes
    BEGIN     start the snapshot and resume writes
    READ      download the data while clients keep working
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import trio

from client.connection import TIMEOUT_MS, NoAnswer
from client.errors import Failed, NotYet
from client.inspection.discovery import explain_no_answer, first_answering, shards_at
from client.inspection.node_view import client_map, observe
from client.topology import Address, BadView
from deploy.backups.backup_directory import check_place, describe_backup, open_target
from deploy.backups.nodes_key import find_key_file
from deploy.backups.survivors import begin_salvage
from node.backups.manifest import Manifest
from node.backups.primaries import Primary, close_all, open_all, take_moment
from node.backups.receiver import BackupTarget, receive_all
from node.config.s3_url import Location

if TYPE_CHECKING:
    from deploy.local.report import Reporter

HOLD_MS: Final = 250  # the first pause of writes; it doubles with each retry
HOLD_MS_MAX: Final = 2_000
TRY_FOR_S: Final = 120.0  # how long to retry until all shards can begin
RETRY_INTERVAL_S: Final = 0.5
RESTARTS_MAX: Final = 3  # of a download that has outlasted TRY_FOR_S


def backup(address: Address, directory: Location, reporter: Reporter, key_file: str | None = None) -> int:
    """Returns 0 when the directory holds a whole backup.

    Args:
        key_file: see `save`; None for the nodes' own key file.
    """
    try:
        if key_file is None:
            key_file = find_key_file(address)
        manifest = trio.run(lambda: save(address, directory, reporter, key_file, salvages=True))
    except Failed as error:
        reporter.failed(str(error))
        return 1
    except OSError as error:
        reporter.failed(
            f"cannot write {error.filename or directory}: {error.strerror}; the partial backup was removed"
        )
        return 1
    reporter.note(describe_backup(manifest, directory, key_file))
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
        manifest = await _save(address, target, reporter, salvages=salvages)
        await trio.to_thread.run_sync(target.commit, manifest)
    return manifest


async def _save(address: Address, target: BackupTarget, reporter: Reporter, *, salvages: bool) -> Manifest:
    """Takes the backup. If a shard changes its primary meanwhile, it starts again with new snapshots."""
    began = trio.current_time()
    hold_ms, members, restarts = HOLD_MS, Members(address), 0
    while True:
        primaries: list[Primary] = []
        has_begun = False
        try:
            if not salvages or not (primaries := await begin_salvage(await members.answering(), reporter)):
                primaries = await find_primaries(members)
                await take_moment(primaries, hold_ms)
            has_begun = True
            return await receive_all(primaries, target, reporter.progress)
        except NotYet as error:
            if has_begun and restarts < RESTARTS_MAX:  # the time that the download took is no waiting
                began, restarts = trio.current_time(), restarts + 1
            if trio.current_time() - began > TRY_FOR_S:
                raise Failed(f"{error}; gave up after {TRY_FOR_S:.0f} s") from None
            reporter.progress(f"retrying: {error}")
        finally:
            close_all(primaries)
        hold_ms = min(2 * hold_ms, HOLD_MS_MAX)
        await trio.sleep(RETRY_INTERVAL_S)


class Members:
    """The addresses at which a cluster can be asked. The one that the user named may fail meanwhile."""

    def __init__(self, named: Address) -> None:
        self.known = [named]

    def learn(self, addresses: Iterable[Address]) -> None:
        """Adds the addresses of more members."""
        self.known = list(dict.fromkeys([*self.known, *addresses]))

    async def answering(self) -> Address:
        """The first member that answers; the named one if none does."""
        return self.known[0] if len(self.known) == 1 else await first_answering(self.known)


async def find_primaries(members: Members) -> list[Primary]:
    """Connects to all primaries that own slots, in slot order.

    Raises:
        Failed: the named member has never answered.
        NotYet: a primary does not answer.
    """
    address = await members.answering()
    try:
        view = await observe(address, TIMEOUT_MS)
        ranges = await client_map(address) if view.cluster else ()
    except (NoAnswer, BadView) as error:
        raise (NotYet if members.known[1:] else Failed)(explain_no_answer(address, str(error))) from None
    members.learn(member for each in ranges for member in (each.primary, *each.replicas))
    addresses = [address] if not view.cluster else list(dict.fromkeys(each.primary for each in ranges))
    if not addresses:
        raise Failed(f"the cluster at {address} has no slots yet")
    return await open_all(addresses)
