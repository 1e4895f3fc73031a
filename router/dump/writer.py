"""Gets the snapshots for one dump from the running primaries, and puts the dump in its place.

A restart loads the nodes' own files. So the primaries save with each dump, all at one moment, and a child
converts their files. Primaries whose files we cannot read that way send us a second snapshot.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from node.backups.attempts import with_snapshots
from node.backups.manifest import Ranges, slot_set
from node.backups.primaries import Primary, close_all, first_failure
from node.backups.receiver import fresh_file
from node.backups.redis_file import position_of, readers_of
from node.network.endpoints import member_address
from node.snapshots.disk import Files, FreshFile
from node.snapshots.saving import SaveCancelled
from router.dump.conversion import SlotsMoving, Sources, convert_node_files, fill_dump
from router.dump.kept_copies import bytes_in
from router.dump.locks import DumpLocks, Lock
from router.dump.node_files import (
    NodeFile,
    OpenFile,
    begin_save,
    begin_saves,
    find_node_files,
    latest_position,
    open_saved,
    snapshot_paths,
    stamps_of,
    wait_saved,
)
from router.dump.record import DumpRecord
from router.dump.replacing import put_in_place, with_later_dump
from router.dump.room import Crowding, Room, measure_room
from router.dump.sync import connect_primaries, primary_addresses

if TYPE_CHECKING:
    from client.topology import Address
    from node.context import ProcessContext

log = logging.getLogger("grapevine.router")

SENT_TO_NODES: Final = ("backup|prepare", "backup|hold", "backup|begin", "backup|read", "bgsave", "info")


@dataclass(slots=True)
class Save:
    """One attempt to write the dump.

    Attributes:
        is_requested: by a client. Any other save gives way to such a one, which needs a later moment.
        begun: set when the moment is taken, or must be waited for.
        trouble: once it has `ended`: why it failed, or ''.
        saving: the primaries that write their own files for it.
    """

    is_requested: bool
    locks: ExitStack = field(default_factory=ExitStack)
    began_s: float = field(default_factory=time.monotonic)
    begun: trio.Event = field(default_factory=trio.Event)
    ended: trio.Event = field(default_factory=trio.Event)
    trouble: str = "the save was interrupted: see the router's log"
    saving: set[Address] = field(default_factory=set)


class DumpWriter:
    """For the arguments see Saver. Methods raise Failed or OSError."""

    def __init__(self, router: ProcessContext, directory: Path, files: Files, locks: DumpLocks) -> None:
        self.directory = directory
        self._router = router
        self._files = files
        self._locks = locks

    @property
    def may_ask_nodes(self) -> bool:
        """False for a restricted `masteruser`. The dump is then made from the files that the nodes write."""
        return self._router.users.member_may_run(SENT_TO_NODES)

    def is_wanted(self, save: Save) -> bool:
        """False if the save is being cancelled, or must give way to a client's."""
        gives_way = not save.is_requested and self._locks.is_held(Lock.REQUESTED)
        return not (gives_way or self._locks.is_held(Lock.CANCELLING))

    def newer_files(self, record: DumpRecord) -> dict[str, int]:
        """The primaries that have saved since the dump: the Unix time of that, by their directory's name."""
        names = [_directory_name(each) for each in primary_addresses(self._router)]
        are_named_by_port = all(os.path.isdir(f"{self.directory}/{name}") for name in names)
        if not are_named_by_port:  # as with --host
            names = [each.parts[-2] for each in snapshot_paths(self.directory, record.name)]

        known_ns = {each.mtime_ns for each in record.node_files.values()}  # a link has its file's time
        newer = {}
        for name in names:
            try:
                mtime_ns = os.stat(f"{self.directory}/{name}/{record.name}").st_mtime_ns
            except FileNotFoundError:  # it has never saved
                continue
            if mtime_ns not in known_ns:
                newer[name] = mtime_ns // 1_000_000_000
        return newer

    async def write(self, save: Save, record: DumpRecord) -> None:
        """Writes the dump. Call it with the lock WRITING. A lone shard's new file needs only converting."""
        is_lone = len(primary_addresses(self._router)) == 1
        if is_lone and not save.is_requested and self.newer_files(record):
            with suppress(SlotsMoving):
                await self._convert(record)
                return

        if self.may_ask_nodes:
            if await self._write_beside_nodes(save, record):
                return
            await self._save_nodes(save, record)
        await self._convert(record)

    async def _write_beside_nodes(self, save: Save, record: DumpRecord) -> bool:
        """Writes the dump from new snapshots. False if the disk is too small for that."""
        if not (await self._room(record)).is_ample:
            return False

        def on_retry(_reason: str) -> None:
            save.begun.set()

        # A dump that keeps failing must not make the nodes save at each retry.
        follows_saves = (self.newer_files(record) or self._router.config.text("save")) and not record.failures
        try:
            if (save.is_requested or follows_saves) and self._can_save_together():
                write = partial(self._write_from_files, save, record)
                await with_snapshots(partial(connect_primaries, self._router), write, on_retry, begin_saves)
            else:
                write = partial(self._write_from_streams, save, record)
                await with_snapshots(partial(self._connect, save, record), write, on_retry)
        except Crowding:
            return False
        return True

    async def _save_nodes(self, save: Save, record: DumpRecord) -> None:
        primaries = await self._connect(save, record)
        save.begun.set()
        try:
            await _wait_for_files(save, primaries)
        finally:
            close_all(primaries)

    async def _convert(self, record: DumpRecord) -> None:
        found = await find_node_files(self.directory, record.name, self._files)
        shard_count = max(1, len(primary_addresses(self._router)))
        _warn(
            await convert_node_files(self.directory, record, found, self._files, shard_count, is_counted=True)
        )

    def _can_save_together(self) -> bool:
        """Whether all nodes save into our directory."""
        assert self._router.cluster is not None
        members = self._router.cluster.topology.members
        own_host = members[self._router.cluster.id].host
        return all(
            (each.host == own_host or each.host.startswith("127."))
            and (self.directory / _directory_name(member_address(each))).exists()
            for each in members.values()
            if each.kind == "node" and each.usable
        )

    async def should_join(self, record: DumpRecord | None) -> bool:
        """Whether one of several primaries has begun a save. A later dump would make it save twice."""
        primaries = primary_addresses(self._router)
        if record is None or record.loading or record.failures or len(primaries) < 2:
            return False

        unfinished = (self.directory / _directory_name(each) / f"{record.name}.new" for each in primaries)
        if not (any(map(os.path.exists, unfinished)) and self._router.config.text("save")):
            return False
        return self.may_ask_nodes and self._can_save_together() and (await self._room(record)).is_ample

    async def _room(self, record: DumpRecord) -> Room:
        found = await find_node_files(self.directory, record.name, self._files)
        await trio.lowlevel.checkpoint()
        return measure_room(self.directory, record, found)

    async def _connect(self, save: Save, record: DumpRecord) -> list[Primary]:
        """Also lets the other primaries save. Their rules then fall due together, for one dump."""
        newer = self.newer_files(record)
        primaries = await connect_primaries(self._router)
        try:
            for each in primaries:
                is_behind = save.is_requested or (bool(newer) and _directory_name(each.address) not in newer)
                if is_behind and each.address not in save.saving:
                    await begin_save(each)
                    save.saving.add(each.address)
        except BaseException:
            close_all(primaries)
            raise
        return primaries

    async def _write_from_files(self, save: Save, record: DumpRecord, primaries: Sequence[Primary]) -> None:
        save.begun.set()
        save.saving.update(each.address for each in primaries)
        shards: list[tuple[OpenFile, Ranges]] = []

        async def open_file(node: Primary) -> None:
            shards.append(
                (await open_saved(node, self.directory, record.name, self._files, stack), node.ranges)
            )

        with ExitStack() as stack:
            with first_failure():
                async with trio.open_nursery() as nursery:  # a small shard may soon save again
                    for each in primaries:
                        nursery.start_soon(open_file, each)
            close_all(primaries)
            if not (await self._room(record)).is_enough:
                raise Crowding("the nodes' snapshots have taken the disk's space")

            descriptors = [file.descriptor for file, _ in shards]
            sources = Sources(descriptors, lambda: [file.reader(slot_set(ranges)) for file, ranges in shards])
            async with self._new_dump(save, record, primaries) as dump:
                _warn([await fill_dump(dump, sources, self.directory, record)])

    async def _write_from_streams(self, save: Save, record: DumpRecord, primaries: Sequence[Primary]) -> None:
        save.begun.set()
        sources = Sources([each.connection.descriptor for each in primaries], partial(readers_of, primaries))
        async with self._new_dump(save, record, primaries) as dump:
            _warn([await fill_dump(dump, sources, self.directory, record)])

            close_all(primaries)  # only the child knew the state of their TLS
            again = await connect_primaries(self._router)
            try:
                await _wait_for_files(save, again)
            finally:
                close_all(again)

    @asynccontextmanager
    async def _new_dump(
        self, save: Save, record: DumpRecord, primaries: Sequence[Primary]
    ) -> AsyncIterator[FreshFile]:
        """A file for the snapshots that these primaries have begun. After the block, it is the dump."""
        path = record.path(self.directory)
        position = {shard: point for each in primaries for shard, point in position_of(each).items()}
        async with fresh_file(self._files, path) as file:
            yield file

            found = await find_node_files(self.directory, record.name, self._files)
            after = self._after(save, record, primaries, found)
            before = await with_later_dump(self.directory, record, self._files, position)
            dumped = {
                shard: min(point, position.get(shard, point))
                for shard, point in latest_position(found).items()
            }

            await self._locks.take(Lock.FINISHING, save.locks)
            if not self.is_wanted(save):
                raise SaveCancelled
            notes = await trio.to_thread.run_sync(put_in_place, self.directory, file, before, after, dumped)

        log.info("saved %d bytes in Redis's form to %s", bytes_in(path), path)
        _warn(notes)

    def _after(
        self, save: Save, record: DumpRecord, primaries: Sequence[Primary], found: list[NodeFile]
    ) -> DumpRecord:
        """The record for the new dump."""
        moments = {each.facts["shard"]: (each.number("epoch"), each.number("offset")) for each in primaries}
        # LASTSAVE must not move for a dump that only catches up: a job would take it for the end of its own.
        saved_s = (
            int(time.time())
            if save.is_requested
            else max([record.saved_s, *self.newer_files(record).values()])
        )
        # A node may have saved again meanwhile. That file makes the next dump due, also at a stop.
        covered = [
            each
            for each in found
            if record.has_dumped(each.stamp) or each.position <= moments.get(each.shard, each.position)
        ]
        return replace(
            record,
            node_files=stamps_of(covered),
            is_outdated=False,
            saved_s=saved_s,
            saves=record.saves + 1,
            took_s=int(time.monotonic() - save.began_s),
        )


async def _wait_for_files(save: Save, primaries: Sequence[Primary]) -> None:
    for each in primaries:
        if each.address in save.saving:
            await wait_saved(each)


def _warn(notes: Sequence[str]) -> None:
    for note in filter(None, notes):
        log.warning("%s", note.removeprefix("warning: "))


def _directory_name(node: Address) -> str:
    return f"node-{node.port}"
