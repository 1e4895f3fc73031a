"""Decides when a running drop-in writes its dump: on a client's request, and after a primary has saved.

The nodes apply the `save` rules, and save after FLUSHALL or a restore. The dump follows their files, so the
rules exist once, and an idle router asks the nodes nothing.
"""

from __future__ import annotations

import logging
import math
import os
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import replace
from glob import escape, glob
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed, NotYet
from client.login import acting_as
from gossip.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from node.backups.primaries import Primary, close_all, first_failure, open_all
from node.engine.sockets.pump import boottime_ms
from node.lifecycle.stop_mark import is_stopping
from node.network.endpoints import member_address
from node.snapshots.disk import Files
from node.snapshots.saving import SaveCancelled
from router.dump.locks import DumpLocks, Lock
from router.dump.node_files import (
    read_info,
)
from router.dump.record import DumpRecord, cannot_write_dump, read_dump_record, write_dump_record
from router.dump.replacing import give_way, pass_other_file
from router.dump.room import measure_room
from router.dump.writer import DumpWriter, Save

if TYPE_CHECKING:
    from node.context import ProcessContext

log = logging.getLogger("grapevine.router")

TICK_MS: Final = 2 * IDLE_BEAT_MS  # between two checks of the nodes' files
WANTED_INTERVAL_S: Final = 0.05  # between two checks for a cancellation, which any router may ask for
RETRY_S: Final = 5  # for each failure in a row, because an attempt may fill the nodes' disk for a while
RETRY_S_MAX: Final = 60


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
        self._writer = DumpWriter(router, directory, files, self._locks)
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
        """See DumpWriter."""
        return self._writer.may_ask_nodes

    def is_saving(self) -> bool:
        """Whether any router writes the dump, or is about to."""
        return self._locks.is_held(Lock.REQUESTED, Lock.WRITING) or self._is_due()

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
            await self._await_tick()
            try:
                await self._make_room()
                await trio.lowlevel.checkpoint()
                is_due = self._is_due() or await self._writer.should_join(self.record())
                if is_due and not is_stopping(self.directory):  # then the launcher writes it
                    await self._save_if_due()
            except (Failed, OSError) as error:
                log.error("cannot tell whether the dump is current: %s", error)
                await trio.sleep(RETRY_S_MAX)

    async def _await_tick(self) -> None:
        """Returns early if a node's save ends, so that the dump follows at once."""
        now_ms = boottime_ms()
        unfinished = glob(f"{escape(str(self.directory))}/node-*/*.new")
        with trio.move_on_after((next_beat_ms(now_ms, TICK_MS) - now_ms) / 1000):
            while all(map(os.path.exists, unfinished)):  # noqa: ASYNC110
                await trio.sleep(WANTED_INTERVAL_S if unfinished else math.inf)

    async def _make_room(self) -> None:
        """Deletes the dump if it keeps a node from saving."""
        record, config = self.record(), self._router.config
        if record is None or not (config.text("save") or config.flag("appendonly")):
            return
        if not record.path(self.directory).exists():
            return

        await trio.lowlevel.checkpoint()
        room = measure_room(self.directory, record, [])
        await trio.lowlevel.checkpoint()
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
        return record.is_outdated or bool(self._writer.newer_files(record))

    async def _save(self, save: Save) -> None:
        try:
            with save.locks:
                await self._locks.take(Lock.WRITING, save.locks)
                record = self.record()
                if record is not None and (
                    save.is_requested or self._is_due() or await self._writer.should_join(self.record())
                ):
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
            while self._writer.is_wanted(save):  # noqa: ASYNC110 - another process may hold the locks
                await trio.sleep(WANTED_INTERVAL_S)
            scope.cancel()

        is_written = False
        with first_failure():
            async with trio.open_nursery() as nursery:
                with trio.CancelScope() as writing, suppress(SaveCancelled):
                    nursery.start_soon(cancel_if_unwanted, writing)
                    await self._writer.write(save, record)
                    is_written = True
                nursery.cancel_scope.cancel()
        return is_written

    async def _note_failure(self, trouble: str) -> None:
        log.error("%s", trouble)
        self._failed_s = time.monotonic()
        if (record := self.record()) is None:
            return

        self._unwritten = replace(record, trouble=trouble, failures=record.failures + 1)
        with suppress(OSError):  # then only this router reports it
            await trio.to_thread.run_sync(write_dump_record, self.directory, self._unwritten)
            self._unwritten = None
