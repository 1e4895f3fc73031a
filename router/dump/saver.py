"""Writes a drop-in's dump while the cluster runs: on a client's request, and after a primary has saved.

The nodes apply the `save` rules, and save after FLUSHALL or a restore. The dump follows their files, so the
rules exist once, and an idle router asks the nodes nothing.

A restart loads the nodes' own files. So the primaries save with each dump, all at one moment, and a child
converts their files. Primaries whose files we cannot read that way send us a second snapshot.
"""

from __future__ import annotations

import logging
import math
import os
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed, NotYet
from client.login import acting_as
from gossip.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from node.backups.attempts import with_snapshots
from node.backups.manifest import Ranges, slot_set
from node.backups.primaries import Primary, close_all, first_failure, open_all
from node.backups.receiver import fresh_file
from node.backups.redis_file import position_of, readers_of
from node.engine.sockets.pump import boottime_ms
from node.lifecycle.stop_mark import is_stopping
from node.network.endpoints import member_address
from node.snapshots.disk import Files, FreshFile
from node.version import is_at_least
from router.dump.conversion import SlotsMoving, Sources, convert_node_files, fill_dump
from router.dump.kept_copies import bytes_in
from router.dump.locks import DumpLocks, Lock
from router.dump.node_files import (
    NodeFile,
    OpenFile,
    begin_save,
    begin_saves,
    find_node_files,
    open_saved,
    read_info,
    snapshot_paths,
    stamps_of,
    wait_saved,
)
from router.dump.record import DumpRecord, cannot_write_dump, read_dump_record, write_dump_record
from router.dump.replacing import give_way, pass_other_file, put_in_place, with_later_dump
from router.dump.room import Crowding, Room, measure_room
from router.dump.sync import connect_primaries, primary_addresses

if TYPE_CHECKING:
    from client.topology import Address
    from node.context import ProcessContext

log = logging.getLogger("grapevine.router")

TICK_MS: Final = 2 * IDLE_BEAT_MS  # between two checks of the nodes' files
WANTED_INTERVAL_S: Final = 0.05  # between two checks for a cancellation, which any router may ask for
RETRY_S: Final = 5  # for each failure in a row, because an attempt may fill the nodes' disk for a while
RETRY_S_MAX: Final = 60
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


class Saver:
    """One router's access to the dump. Methods raise Failed or OSError if the cluster's directory is damaged.

    Args:
        directory: the cluster's.
        files: encrypts as the nodes do.
        start: starts a task that may run as long as the router.
    """

    def __init__(
        self, router: ProcessContext, directory: Path, files: Files, start: Callable[..., None]
    ) -> None:
        self.directory = directory
        self._router = router
        self._files = files
        self._start = start
        self._locks = DumpLocks(directory)
        self._running: Save | None = None
        self._failed_s = -math.inf
        self._unwritten: DumpRecord | None = None  # with a failure that the disk did not take

    def record(self) -> DumpRecord | None:
        """None under a launcher that keeps no dump."""
        record = read_dump_record(self.directory)
        if record is not None and self._unwritten is not None and self._unwritten.saves == record.saves:
            return replace(record, trouble=self._unwritten.trouble, failures=self._unwritten.failures)
        return record

    @property
    def may_ask_nodes(self) -> bool:
        """False for a restricted `masteruser`. The dump is then made from the files that the nodes write."""
        return self._router.users.member_may_run(SENT_TO_NODES)

    def is_saving(self) -> bool:
        """Whether any router writes the dump, or is about to."""
        return self._locks.is_held(Lock.REQUESTED) or self._locks.is_held(Lock.WRITING) or self._is_due()

    @property
    def running_s(self) -> int:
        """For how long this router has been writing."""
        return 0 if self._running is None else int(time.monotonic() - self._running.began_s)

    async def request(self) -> Save | None:
        """Begins a client's save, which outlasts the client. None if another client's is running."""
        save = Save(is_requested=True)
        await self._locks.wait_free(Lock.FINISHING)
        if not self._locks.try_take(Lock.REQUESTED, save.locks):
            return None
        self._start(self._save, save)
        return save

    async def cancel(self) -> bool:
        """Ends the save of any router. False if none was running."""
        was_running = self._locks.is_held(Lock.WRITING)
        with ExitStack() as stack:
            await self._locks.take(Lock.CANCELLING, stack)
            await self._locks.wait_free(Lock.WRITING)
        return was_running

    async def catch_up(self) -> None:
        """Returns when the dump has followed the primaries' files, or has failed to."""
        await self._locks.wait_free(Lock.WRITING)
        if self._is_due():
            await self._save_if_due()

    async def _save_if_due(self) -> None:
        await self._locks.wait_free(Lock.WRITING)
        save = Save(is_requested=False)
        self._start(self._save, save)
        await save.ended.wait()

    async def follow_nodes(self) -> None:
        """Runs until it is cancelled."""
        while True:
            now_ms = boottime_ms()
            await trio.sleep((next_beat_ms(now_ms, TICK_MS) - now_ms) / 1000)
            try:
                await self._make_room()
                is_due = self._is_due() or await self._should_join()
                if is_due and not is_stopping(self.directory):  # then the launcher writes it
                    await self._save_if_due()
            except (Failed, OSError) as error:
                log.error("cannot tell whether the dump is current: %s", error)
                await trio.sleep(RETRY_S_MAX)

    async def _make_room(self) -> None:
        """Deletes the dump if it keeps a node from saving."""
        record, config = self.record(), self._router.config
        if record is None or not (config.text("save") or config.flag("appendonly")):
            return
        if not record.path(self.directory).exists():
            return

        room = measure_room(self.directory, record, [])
        has_failed = await self._has_node_failed(room.free_bytes)
        with ExitStack() as stack:
            if room.must_give_way(has_node_failed=has_failed) and self._locks.try_take(Lock.WRITING, stack):
                record = self.record() or record
                if trouble := await give_way(self.directory, record, self._files, has_node_failed=has_failed):
                    log.warning("%s", trouble)

    async def _has_node_failed(self, free_bytes: int) -> bool:
        """Whether a node cannot write, and its data may have outgrown both its last file and the space."""
        assert self._router.cluster is not None
        members = self._router.cluster.topology.members.values()
        doubtful = [member_address(each) for each in members if each.usable and each.last_choice]
        if not (doubtful and self.may_ask_nodes):
            return False

        nodes: list[Primary] = []
        try:
            with acting_as(self._router.users.member_login):
                nodes = await open_all(doubtful)
            infos = [await read_info(each, "persistence", "memory") for each in nodes]
        except NotYet:  # the next tick asks again
            return False
        finally:
            close_all(nodes)
        return any(
            each.get("grapevine_disk_failure") and int(each["used_memory"]) > free_bytes for each in infos
        )

    def _is_due(self) -> bool:
        record = self.record()
        if record is None or record.loading:
            return False
        if record.failures:
            return time.monotonic() - self._failed_s >= min(RETRY_S * record.failures, RETRY_S_MAX)
        return record.is_outdated or bool(self._newer_files(record))

    def _newer_files(self, record: DumpRecord) -> dict[str, int]:
        """The primaries that have saved since the dump: the Unix time of that, by their directory's name."""
        paths = {each.parent.name: each for each in snapshot_paths(self.directory, record.name)}
        primaries = set(map(_directory_name, primary_addresses(self._router)))
        newer = {}
        for name in primaries if primaries <= paths.keys() else paths:  # with --host, no port names a node
            with suppress(FileNotFoundError):  # it has never saved
                mtime_ns = paths[name].stat().st_mtime_ns
                if name not in record.node_files or record.node_files[name].mtime_ns != mtime_ns:
                    newer[name] = mtime_ns // 1_000_000_000
        return newer

    async def _save(self, save: Save) -> None:
        try:
            with save.locks:
                await self._locks.take(Lock.WRITING, save.locks)
                record = self.record()
                if record is not None and (save.is_requested or self._is_due() or await self._should_join()):
                    self._running = save
                    save.trouble = await self._try(save, record)
        finally:
            self._running = None
            save.begun.set()
            save.ended.set()

    async def _try(self, save: Save, record: DumpRecord) -> str:
        """Returns why the save has failed, or ''."""
        path = record.path(self.directory)
        try:
            await pass_other_file(self.directory, record, self._files)
            if not await self._write_while_wanted(save, record):
                return f"{path} is not written: it was cancelled"
        except (Failed, OSError) as error:
            trouble = cannot_write_dump(path, error)
            await self._note_failure(trouble)
            return trouble
        return ""

    async def _write_while_wanted(self, save: Save, record: DumpRecord) -> bool:
        """False if the save was cancelled, or has given way."""

        async def cancel_if_unwanted(scope: trio.CancelScope) -> None:
            while self._is_wanted(save):  # noqa: ASYNC110 - another process may hold the locks
                await trio.sleep(WANTED_INTERVAL_S)
            scope.cancel()

        with first_failure():
            async with trio.open_nursery() as nursery:
                with trio.CancelScope() as writing:
                    nursery.start_soon(cancel_if_unwanted, writing)
                    await self._write_any_way(save, record)
                nursery.cancel_scope.cancel()
        return not writing.cancelled_caught

    async def _write_any_way(self, save: Save, record: DumpRecord) -> None:
        """A lone shard's file is converted, so that the dump has no write which the next start would lack."""
        is_lone = len(primary_addresses(self._router)) == 1
        if is_lone and not save.is_requested and self._newer_files(record):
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

        do_nodes_save = save.is_requested or self._newer_files(record) or self._router.config.text("save")
        try:
            if do_nodes_save and self._can_save_together():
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
        record = replace(record, saves=record.saves + 1)
        _warn(await convert_node_files(self.directory, record, found, self._files, shard_count))

    def _is_wanted(self, save: Save) -> bool:
        gives_way = not save.is_requested and self._locks.is_held(Lock.REQUESTED)
        return not (gives_way or self._locks.is_held(Lock.CANCELLING))

    def _can_save_together(self) -> bool:
        """Whether all nodes save into our directory, and know BACKUP BEGIN SAVE."""
        assert self._router.cluster is not None
        members = self._router.cluster.topology.members
        own_host = members[self._router.cluster.id].host
        return all(
            is_at_least(each.version, (0, 12))
            and (each.host == own_host or each.host.startswith("127."))
            and (self.directory / _directory_name(member_address(each))).exists()
            for each in members.values()
            if each.kind == "node" and each.usable
        )

    async def _should_join(self) -> bool:
        """Whether one of several primaries has begun a save. A later dump would make it save twice."""
        record, primaries = self.record(), primary_addresses(self._router)
        if record is None or record.loading or record.failures or len(primaries) < 2:
            return False

        unfinished = (self.directory / _directory_name(each) / f"{record.name}.new" for each in primaries)
        if not (any(map(os.path.exists, unfinished)) and self._router.config.text("save")):
            return False
        return self.may_ask_nodes and self._can_save_together() and (await self._room(record)).is_ample

    async def _room(self, record: DumpRecord) -> Room:
        found = await find_node_files(self.directory, record.name, self._files)
        return measure_room(self.directory, record, found)

    async def _connect(self, save: Save, record: DumpRecord) -> list[Primary]:
        """Also lets the other primaries save. Their rules then fall due together, for one dump."""
        newer = self._newer_files(record)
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
            await self._locks.take(Lock.FINISHING, save.locks)
            notes = await trio.to_thread.run_sync(put_in_place, self.directory, file, before, after, found)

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
            else max([record.saved_s, *self._newer_files(record).values()])
        )
        changed = [each for each in found if not record.has_dumped(each.stamp)]
        return replace(
            record,
            node_files=stamps_of(found),
            is_outdated=any(each.position > moments.get(each.shard, each.position) for each in changed),
            saved_s=saved_s,
            saves=record.saves + 1,
            took_s=self.running_s,
        )

    async def _note_failure(self, trouble: str) -> None:
        log.error("%s", trouble)
        self._failed_s = time.monotonic()
        if (record := self.record()) is None:
            return

        self._unwritten = replace(record, trouble=trouble, failures=record.failures + 1)
        with suppress(OSError):  # then only this router reports it
            await trio.to_thread.run_sync(write_dump_record, self.directory, self._unwritten)
            self._unwritten = None


async def _wait_for_files(save: Save, primaries: Sequence[Primary]) -> None:
    for each in primaries:
        if each.address in save.saving:
            await wait_saved(each)


def _warn(notes: Sequence[str]) -> None:
    for note in filter(None, notes):
        log.warning("%s", note.removeprefix("warning: "))


def _directory_name(node: Address) -> str:
    return f"node-{node.port}"
