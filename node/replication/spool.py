"""The files of full syncs: one that we receive (sync_file.py), and those that we send.

We send through a file to replicas that need the length first (no `capa eof`).
redis-cli --cluster backup and older tools need that. The length is known only when the snapshot is complete,
so it is first written to a file in this node's directory. The file is unlinked before it is sent.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Awaitable, Callable
from typing import Final

from node.config.config import Config
from node.config.own_paths import own_path
from node.engine.data.rdb import SnapshotError
from node.engine.requests.session import Session
from node.network.background_jobs import BackgroundJobs
from node.replication.sync_file import SyncFile
from node.snapshots.disk import Blocking, Files
from node.snapshots.paced_snapshot import PacedSnapshot
from node.snapshots.saving import SaveCancelled, write_snapshot

log = logging.getLogger("grapevine.replication")

READ_BYTES: Final = 1 << 20
POLL_INTERVAL_MS: Final = 2  # the poll interval while the replica's output buffer is full
SIGN_OF_LIFE_MS: Final = 1_000  # the interval of keepalive newlines, which a redis-server sends too


class Spool:
    """Makes these files in `dir`, and runs their jobs.

    Args:
        clock_ms: monotonic.
    """

    def __init__(
        self,
        config: Config,
        jobs: BackgroundJobs,
        files: Files,
        blocking: Blocking,
        clock_ms: Callable[[], int],
    ) -> None:
        self._config = config
        self._jobs = jobs
        self._files = files
        self._blocking = blocking
        self._clock_ms = clock_ms
        self._received_count = 0

    def remove_leftovers(self) -> None:
        """Deletes the unfinished files of a killed process. It blocks, so call it at startup."""
        prefix = own_path(self._config, "sync-")
        directory = prefix.parent
        try:
            for name in self._files.names(directory):
                if re.fullmatch(re.escape(prefix.name) + r"(in-)?\d+\.rdb\.new", name):
                    self._files.remove(directory / name)
        except OSError as error:
            log.warning("cannot delete the file of an interrupted full sync: %s", error)

    def receive(self, work: Callable[[SyncFile], Awaitable[None]]) -> SyncFile:
        """Returns the file for an arriving snapshot. A background job does the `work`, and then closes it."""
        self._received_count += 1
        path = own_path(self._config, f"sync-in-{self._received_count}.rdb.new")
        file = SyncFile(path, self._files, self._blocking, self._jobs.pause)

        async def job() -> None:
            await work(file)
            await file.close()

        self._jobs.start_own(job, urgent=True)
        return file

    def send(
        self,
        snapshot: PacedSnapshot,
        session: Session,
        *,
        wanted: Callable[[], bool],
        sent: Callable[[str], None],
    ) -> None:
        """Writes a snapshot to a file and sends it with its length, as a background job.

        Args:
            wanted: returns whether the session is still connected.
            sent: called at the end, with '' or an error text.
        """

        async def job() -> None:
            trouble = await self._send(snapshot, session, wanted)
            if wanted():
                sent(trouble)

        if not self._jobs.start_own(job):
            snapshot.close()
            sent("too many jobs are under way on this node: try again")

    async def _send(self, snapshot: PacedSnapshot, session: Session, wanted: Callable[[], bool]) -> str:
        path = own_path(self._config, f"sync-{session.id}.rdb")
        said_ms = self._clock_ms()

        def still_wanted() -> bool:
            nonlocal said_ms
            if wanted() and self._clock_ms() - said_ms >= SIGN_OF_LIFE_MS:
                said_ms = self._clock_ms()
                session.write(b"\n")
            return wanted()

        try:
            size_bytes = await write_snapshot(
                snapshot, path, files=self._files, blocking=self._blocking, pause=self._jobs.pause,
                wanted=still_wanted,
            )  # fmt: skip
            descriptor = await self._blocking(self._files.open, path)
            try:
                await self._blocking(self._files.remove, path)
                session.write(b"$%d\r\n" % size_bytes)
                while wanted() and (data := await self._blocking(self._files.read, descriptor, READ_BYTES)):
                    session.write(data)
                    while wanted() and session.output_pending_bytes >= READ_BYTES:
                        await self._jobs.pause(POLL_INTERVAL_MS)
            finally:
                self._files.close(descriptor)
        except SaveCancelled:
            return "its connection ended"
        except OSError as error:
            return f"cannot write {path}: {error.strerror}"
        except SnapshotError as error:
            return str(error)
        finally:
            snapshot.close()
        return ""
