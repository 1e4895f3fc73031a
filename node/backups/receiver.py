"""Downloads snapshots from primaries into a directory or a store, and verifies their checksums."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, Protocol

import trio

from client.errors import Failed, NotYet
from client.units import size
from node.backups.manifest import Manifest, ShardFile
from node.backups.primaries import Primary, first_failure, manifest_of
from node.engine.memory.crc64 import crc64
from node.snapshots.disk import Files, FreshFile

READ_MS: Final = 60_000  # timeout for one chunk

type Progress = Callable[[str, float], None]


class NewFile(Protocol):
    """A file that appears with `finish`. `discard` removes an unfinished one, and never raises."""

    def write(self, pieces: Sequence[bytes], /) -> None: ...
    def finish(self) -> None: ...
    def discard(self) -> None: ...


class BackupTarget(Protocol):
    """The destination of a new backup. All methods block, and may raise OSError or Failed.

    Attributes:
        remote: a write may hang on the network, so a cancelled backup does not wait for it.
    """

    remote: bool

    def begin(self) -> None:
        """Starts an attempt, and removes the files of the previous one."""

    def file_name(self, number: int) -> str:
        """The file of the shard with this number, from 1."""

    def create(self, name: str, expected_bytes: int) -> NewFile: ...

    def commit(self, manifest: Manifest) -> None:
        """Completes the backup by writing its manifest."""

    def discard(self) -> None:
        """Removes the written files, unless the backup was committed."""


@asynccontextmanager
async def writing(make: Callable[[], BackupTarget]) -> AsyncIterator[BackupTarget]:
    """The target that `make` returns. It keeps nothing unless the block commits it."""
    target = await trio.to_thread.run_sync(make)
    try:
        yield target
    finally:
        await _clean_up(target.discard)


@asynccontextmanager
async def fresh_file(files: Files, path: Path) -> AsyncIterator[FreshFile]:
    """A new file among the user's, who may have a NAME.new. It is kept only if the block finishes it."""

    def create() -> FreshFile:
        files.remove(Path(f"{path}.grapevine-partial"))  # the child of a killed router may still write to it
        return FreshFile(files, path, suffix="grapevine-partial")

    file = await trio.to_thread.run_sync(create)
    try:
        yield file
    finally:
        await _clean_up(file.discard)


async def _clean_up(discard: Callable[[], None]) -> None:
    with trio.CancelScope(shield=True):
        await trio.to_thread.run_sync(discard)


async def read_piece(primary: Primary) -> bytes:
    """The next piece of the primary's snapshot; empty at its end. Raises as `Primary.ask`."""
    piece = await primary.ask("BACKUP", "READ", timeout_ms=READ_MS)
    if not isinstance(piece, bytes):
        raise Failed(f"{primary.address} answers BACKUP READ with {piece!r:.80}")
    return piece


async def receive_all(primaries: Sequence[Primary], target: BackupTarget, progress: Progress) -> Manifest:
    """Writes the snapshots that these primaries have begun. The caller commits the manifest.

    Raises as `Receiver.receive`.
    """
    await trio.to_thread.run_sync(target.begin)
    # A snapshot is smaller than the same data in memory.
    receiver = Receiver(progress, sum(primary.number("bytes") for primary in primaries))
    parts: dict[int, ShardFile] = {}

    async def read(number: int, primary: Primary) -> None:
        name = target.file_name(number)
        size_bytes, digest = await receiver.receive(primary, target, name, primary.number("bytes"))
        parts[number] = primary.part(name, place="", size_bytes=size_bytes, sha256=digest)

    with first_failure():
        async with trio.open_nursery() as nursery:
            for number, primary in enumerate(primaries, 1):
                nursery.start_soon(read, number, primary)
    return manifest_of(primaries, [parts[number] for number in sorted(parts)])


class Receiver:
    """Writes the snapshots of the shards to files.

    Args:
        total_bytes: the expected size of all snapshots, for the progress display.
    """

    def __init__(self, progress: Progress, total_bytes: int) -> None:
        self._progress = progress
        self._total_bytes = max(1, total_bytes)
        self._done_bytes = 0

    async def receive(
        self, primary: Primary, target: BackupTarget, name: str, expected_bytes: int
    ) -> tuple[int, str]:
        """Copies the replies of BACKUP READ into a file. Returns its size and SHA-256 when it is stored.

        Raises:
            NotYet: the node is unreachable, or the data was damaged in transit.
            OSError, Failed: the file cannot be written.
        """
        file = await trio.to_thread.run_sync(target.create, name, expected_bytes)
        digest, crc, size_bytes = hashlib.sha256(), 0, 0

        def keep(piece: bytes) -> None:
            nonlocal crc
            file.write([piece])
            digest.update(piece)
            crc = crc64(piece, crc)

        try:
            while piece := await self._next(primary):
                await trio.to_thread.run_sync(keep, piece, abandon_on_cancel=target.remote)
                size_bytes += len(piece)
            if crc != 0:  # the CRC of a snapshot, including its trailing checksum, is 0
                raise NotYet(f"the data from {primary.address} was damaged in transit")
            await trio.to_thread.run_sync(file.finish, abandon_on_cancel=target.remote)
        except BaseException:
            await _clean_up(file.discard)
            raise
        return size_bytes, digest.hexdigest()

    async def _next(self, primary: Primary) -> bytes:
        piece = await read_piece(primary)
        self._done_bytes += len(piece)
        part = min(1.0, self._done_bytes / self._total_bytes)
        self._progress(f"saving: {size(self._done_bytes)}", part)
        return piece
