"""BACKUP KEEP, SEAL, LIST, OPEN and ADOPT: the commands for backups on the node's own disk."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Callable
from typing import Final

from client.call import connect
from client.connection import NoAnswer
from client.errors import Failed
from client.login import Login, acting_as
from client.resp import ErrorReply
from client.topology import Address
from node.backups.backup_store import PART, READ_BYTES, BackupStore, is_part
from node.backups.kept import KeptBackup, take_inventory
from node.backups.manifest import BadManifest, parse_manifest
from node.backups.schedule import PREFIX, expendable
from node.config.config import Config
from node.config.own_paths import BACKUPS_DIRECTORY, own_path
from node.engine.data.rdb import SnapshotError
from node.engine.requests.reply import OK, CommandError, Reply
from node.engine.requests.session import Session
from node.network.background_jobs import BackgroundJobs
from node.snapshots.disk import Blocking, Files
from node.snapshots.paced_snapshot import PacedSnapshot
from node.snapshots.saving import SaveCancelled, write_snapshot

log = logging.getLogger("grapevine.backups")

PIECE_MS: Final = 60_000  # for another node to read one piece from its disk


class BackupCommands:
    """Writes, seals, lists and reads the backups on this node's disk.

    Args:
        jobs: runs the commands that wait for the disk.
        blocking: runs a blocking call in a thread.
    """

    def __init__(self, config: Config, jobs: BackgroundJobs, files: Files, blocking: Blocking) -> None:
        self._config = config
        self.jobs = jobs
        self._files = files
        self._blocking = blocking
        self._opened: dict[int, int] = {}  # session -> descriptor

    def _store(self, *names: str) -> BackupStore:
        """Raises CommandError unless the store can hold backups of these names."""
        if not all(map(BackupStore.is_name, names)):
            raise CommandError("ERR a backup's name is made of letters, digits, - and _")
        return BackupStore(own_path(self._config, BACKUPS_DIRECTORY), self._files)

    def keep(self, session: Session, name: str, snapshot: PacedSnapshot, wanted: Callable[[], bool]) -> Reply:
        """BACKUP KEEP: writes the snapshot to the local disk, then replies with its size and SHA-256."""
        store = self._store(name)

        async def job() -> Reply:
            try:
                path = await self._blocking(store.begin, name)
                size_bytes = await write_snapshot(
                    snapshot, path, files=self._files, blocking=self._blocking, pause=self.jobs.pause,
                    wanted=wanted,
                )  # fmt: skip
                digest: str = await self._blocking(store.sum, name)
            except OSError as error:
                raise CommandError(f"ERR cannot write {error.filename or name}: {error.strerror}") from None
            except (SnapshotError, SaveCancelled) as error:
                raise CommandError(f"ERR {str(error) or 'it was cancelled'}") from None
            finally:
                snapshot.close()
            return {b"file-bytes": size_bytes, b"sha256": digest.encode()}

        return self.jobs.start(session, job)

    def seal(self, session: Session, name: str, manifest: bytes) -> Reply:
        """BACKUP SEAL: marks the backup as complete on all shards, and deletes older automatic backups.

        Another shard may still fail to seal, so the previous backup stays until the command is repeated.
        """
        store = self._store(name)
        try:
            parse_manifest(manifest)
        except BadManifest as error:
            raise CommandError(f"ERR the manifest cannot be used: {error}") from None

        def work() -> None:
            keep = self._config.integer("snapshot-retention-limit")
            if not store.is_sealed(name, manifest):
                store.seal(name, manifest.decode())
                keep = max(2, keep)
            if not name.startswith(PREFIX):  # a manual backup replaces no automatic one
                return
            for old in expendable(keep, store.manifests()):  # an unreadable one replaces no other
                store.drop(old)
                log.info("dropped backup %s", old)

        return self._on_disk(session, work)

    def drop(self, session: Session, name: str) -> Reply:
        """BACKUP DROP."""
        store = self._store(name)
        return self._on_disk(session, lambda: store.drop(name))

    def listing(self, session: Session) -> Reply:
        """BACKUP LIST: names and manifests."""
        store = self._store()

        def work() -> Reply:
            return {name.encode(): text.encode() for name, text in store.manifests().items()}

        return self._on_disk(session, work, "read")

    def parts(self, session: Session) -> Reply:
        """BACKUP PARTS: names and files."""
        store = self._store()

        def work() -> Reply:
            return {name.encode(): [each.encode() for each in store.parts(name)] for name in store.names()}

        return self._on_disk(session, work, "read")

    def adopt(self, session: Session, address: Address, member_id: str, login: Login) -> Reply:
        """BACKUP ADOPT: copies all parts that another node keeps. Replies with the names of their backups."""

        async def job() -> Reply:
            try:
                with acting_as(login):
                    found = await take_inventory({address: member_id})
                    for reason in (*found.silent, *found.refusing):
                        raise Failed(reason)
                    for name, kept in found.backups.items():
                        for index in kept.places:
                            await self._fetch(name, kept, index)
            except (Failed, NoAnswer, BadManifest) as error:
                raise CommandError(f"ERR {error}") from None
            except OSError as error:
                raise CommandError(f"ERR cannot write {error.filename}: {error.strerror}") from None
            return [name.encode() for name, kept in found.backups.items() if kept.places]

        return self.jobs.start(session, job)

    async def _fetch(self, name: str, kept: KeptBackup, index: int) -> None:
        part, digest = kept.places[index], hashlib.sha256()
        file = await self._blocking(self._store(name).begin_adopted, name, index, kept.manifest.to_text())
        try:
            async with connect(part.address, PIECE_MS) as node:
                reply = await node.request(*part.open_words(name))
                while not isinstance(reply, ErrorReply):
                    if not isinstance(reply := await node.request("BACKUP", "READ"), bytes) or not reply:
                        break
                    digest.update(reply)
                    await self._blocking(file.write, [reply])
            if isinstance(reply, ErrorReply):
                raise Failed(f"{part.address}: {reply.text}")
            if digest.hexdigest() != kept.manifest.shards[index].sha256:
                raise Failed(f"the part of {name} that {part.address} keeps is damaged")
            await self._blocking(file.finish)
        finally:
            file.discard()

    def open(self, session: Session, name: str, file: str = PART) -> Reply:
        """BACKUP OPEN: opens one of this node's parts of a backup for BACKUP READ."""
        store = self._store(name)
        if not is_part(file):
            raise CommandError("ERR name a file that BACKUP PARTS lists")

        async def job() -> Reply:
            try:
                descriptor: int = await self._blocking(self._files.open, store.part(name, file))
            except OSError as error:
                raise CommandError(f"ERR cannot read backup {name}: {error.strerror}") from None
            self.on_close(session)
            if session.closing:
                self._files.close(descriptor)
            else:
                self._opened[session.id] = descriptor
            return OK

        return self.jobs.start(session, job)

    def has_opened(self, session: Session) -> bool:
        """Whether this session has opened a file for BACKUP READ."""
        return session.id in self._opened

    def read(self, session: Session) -> Reply:
        """The next piece of the file; empty at its end."""
        descriptor = self._opened[session.id]
        return self._on_disk(session, lambda: self._files.read(descriptor, READ_BYTES), "read")

    def on_close(self, session: Session) -> None:
        """Closes the file of a session that has ended."""
        descriptor = self._opened.pop(session.id, None)
        if descriptor is not None:
            self._files.close(descriptor)

    def _on_disk(self, session: Session, work: Callable[[], Reply], verb: str = "write") -> Reply:
        """Runs `work` in a thread, and replies with its result; with OK if it has none."""

        async def job() -> Reply:
            try:
                reply: Reply = await self._blocking(work)
            except OSError as error:
                place = error.filename or own_path(self._config, BACKUPS_DIRECTORY)
                raise CommandError(f"ERR cannot {verb} {place}: {error.strerror}") from None
            return OK if reply is None else reply

        return self.jobs.start(session, job)
