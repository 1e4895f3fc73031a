"""Writes a drop-in's dump while the cluster runs: on a client's request, and after a primary has saved.

The nodes apply the `save` rules, and save after FLUSHALL or a restore. The dump follows their files, so the
rules exist once, and an idle router asks the nodes nothing.

A restart loads the nodes' own files. So the primaries save with each dump, and LASTSAVE waits for both.
On a tight disk they save first, and the dump is made from their files if it fits.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed, NotYet
from client.login import acting_as
from gossip.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from node.backups.attempts import with_snapshots
from node.backups.primaries import Primary, close_all, open_all
from node.backups.receiver import fresh_file
from node.backups.redis_file import describe_left_out, merge, merged_position, readers_of
from node.engine.sockets.pump import boottime_ms
from node.lifecycle.stop_mark import is_stopping
from node.network.endpoints import member_address
from node.snapshots.disk import Files
from node.snapshots.saving import SaveCancelled
from router.dump.conversion import SlotsMoving, convert_node_files
from router.dump.history import read_history
from router.dump.locks import DumpLocks, Lock
from router.dump.node_files import (
    NodeFile,
    begin_save,
    find_node_files,
    read_info,
    snapshot_paths,
    stamps_of,
    wait_saved,
)
from router.dump.record import DumpRecord, cannot_write_dump, read_dump_record, write_dump_record
from router.dump.replacing import give_way, pass_other_file, put_in_place, with_later_dump
from router.dump.room import Crowding, check_crowding, measure_room
from router.dump.sync import connect_primaries, primary_addresses

if TYPE_CHECKING:
    from client.topology import Address
    from node.context import ProcessContext

log = logging.getLogger("grapevine.router")

TICK_MS: Final = 2 * IDLE_BEAT_MS  # between two checks of the nodes' files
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
                if self._is_due() and not is_stopping(self.directory):  # then the launcher writes it
                    await self.catch_up()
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
                if record is not None and (save.is_requested or self._is_due()):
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
            await self._write_any_way(save, record)
        except SaveCancelled:
            return f"{path} is not written: it was cancelled"
        except (Failed, OSError) as error:
            trouble = cannot_write_dump(path, error)
            await self._note_failure(trouble)
            return trouble
        return ""

    async def _write_any_way(self, save: Save, record: DumpRecord) -> None:
        """A lone shard's file is converted, so that the dump has no write which the next start would lack."""
        is_lone = len(primary_addresses(self._router)) == 1
        if is_lone and not save.is_requested and self._newer_files(record):
            with suppress(SlotsMoving):
                await self._convert(save, record)
                return

        if self.may_ask_nodes:
            if await self._write_beside_nodes(save, record):
                return
            await self._save_nodes(save, record)
        await self._convert(save, record)

    async def _write_beside_nodes(self, save: Save, record: DumpRecord) -> bool:
        """Writes the dump from new snapshots. False if the disk is too small for that."""
        found = await find_node_files(self.directory, record.name, self._files)
        if not measure_room(self.directory, record, found).is_ample:
            return False

        connect = partial(self._connect, save, record)
        try:
            await with_snapshots(connect, partial(self._write, save, record), lambda _: save.begun.set())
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

    async def _convert(self, save: Save, record: DumpRecord) -> None:
        found = await find_node_files(self.directory, record.name, self._files)
        shard_count = max(1, len(primary_addresses(self._router)))
        record = replace(record, saves=record.saves + 1)
        check = partial(self._check_wanted, save)
        _warn(
            await convert_node_files(
                self.directory, record, found, self._files, shard_count, check_wanted=check
            )
        )

    def _check_wanted(self, save: Save) -> None:
        gives_way = not save.is_requested and self._locks.is_held(Lock.REQUESTED)
        if gives_way or self._locks.is_held(Lock.CANCELLING):
            raise SaveCancelled

    async def _connect(self, save: Save, record: DumpRecord) -> list[Primary]:
        """Also lets the other primaries save. Their rules then fall due together, for one dump."""
        self._check_wanted(save)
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

    async def _write(self, save: Save, record: DumpRecord, primaries: Sequence[Primary]) -> None:
        save.begun.set()
        shards = readers_of(primaries)
        path = record.path(self.directory)

        def append(piece: bytes) -> None:
            check_crowding(self.directory, record, file.written_bytes)
            file.write([piece])

        async def write(piece: bytes) -> None:
            self._check_wanted(save)
            await trio.to_thread.run_sync(append, piece)

        async with fresh_file(self._files, path) as file:
            await merge(shards, write, replaces=read_history(self.directory).replaces)
            await _wait_for_files(save, primaries)
            close_all(primaries)

            found = await find_node_files(self.directory, record.name, self._files)
            after = self._after(save, record, primaries, found)
            before = await with_later_dump(self.directory, record, self._files, merged_position(shards))
            await self._locks.take(Lock.FINISHING, save.locks)
            self._check_wanted(save)
            notes = await trio.to_thread.run_sync(put_in_place, self.directory, file, before, after, found)

        log.info("saved %d bytes in Redis's form to %s", file.written_bytes, path)
        _warn([*notes, describe_left_out(shards)])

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
        changed = [each for each in found if each.stamp != record.node_files.get(each.node)]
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
