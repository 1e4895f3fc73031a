"""Loads files into the keyspace while clients get LOADING errors.

Another thread reads the file. The event loop decodes it in short steps, and serves other tasks between them.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

from node import shard_state
from node.config.config import StartError
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder, SnapshotError
from node.engine.data.translation import Translation
from node.engine.requests.engine import Engine
from node.persistence.manifest import BadLogManifest
from node.replication.history import StreamPosition
from node.snapshots.disk import Blocking, Files

log = logging.getLogger("grapevine.persistence")

READ_BYTES: Final = 1 << 20
HEAD_BYTES: Final = 4096  # a snapshot's auxiliary fields take a few hundred bytes
_STEP_BYTES: Final = 256 << 10  # one or two ms of work
_STEP_BYTES_MIN: Final = 4 << 10
_GROWTH_MAX: Final = 200  # from a file to memory: twice what LZF reaches

type Translate = Callable[[Mapping[bytes, bytes]], Translation | None]


class LoadError(StartError):
    """The data on disk cannot be loaded. One line: which file, where, why, and what to do."""


@contextlib.contextmanager
def loading_file(path: Path) -> Iterator[None]:
    """Turns the errors of an unreadable or invalid file into a LoadError that names it."""
    try:
        yield
    except OSError as error:
        raise LoadError(f"cannot load {path}: {error.strerror}") from error
    except (SnapshotError, BadLogManifest) as error:
        raise LoadError(f"cannot load {path}: {error}") from error


def facts_in(head: bytes) -> dict[bytes, bytes]:
    """The auxiliary fields at the beginning of a snapshot file."""
    decoder = Decoder(Keyspace(), keep_expired=True)
    with contextlib.suppress(SnapshotError):  # `load_snapshot` reports the error later
        decoder.feed(head)
    return decoder.aux


class Loader:
    """Reads one file after the other.

    Args:
        pause: see write_snapshot.
        progress: called with the number of bytes loaded since the last call.

    Attributes:
        room_bytes: asked before each piece, for the memory that it may take; None: any. It may raise.
    """

    def __init__(
        self,
        files: Files,
        blocking: Blocking,
        pause: Callable[[int], Awaitable[None]],
        progress: Callable[[int], object],
    ) -> None:
        self._files = files
        self._blocking = blocking
        self._pause = pause
        self._progress = progress
        self.room_bytes: Callable[[], int | None] = lambda: None

    async def load_snapshot(
        self, path: Path, keyspace: Keyspace, *, keep_expired: bool, translate: Translate | None = None
    ) -> Decoder:
        """Loads a snapshot file.

        Args:
            keep_expired: also load keys that have expired.
            translate: see Decoder.

        Raises:
            LoadError: the file is unreadable, damaged, truncated, or has an unknown type. The file is
                unchanged, and the keyspace holds a part of it.
        """
        decoder = Decoder(keyspace, keep_expired=keep_expired, translate=translate)

        def take(piece: memoryview) -> bool:
            decoder.feed(piece)
            return not decoder.done

        with loading_file(path):
            taken_bytes = await self.read(path, take)
        if not decoder.done:
            raise LoadError(
                f"cannot load {path}: it ends after {taken_bytes} bytes, in the middle of its data"
            )
        return decoder

    async def peek(self, path: Path) -> StreamPosition | None:
        """The replication position in a snapshot file's header; None if it has none.

        Raises:
            LoadError: it cannot be read.
        """
        with loading_file(path):
            head = await self._blocking(self._files.content, path, HEAD_BYTES, True)
        return StreamPosition.from_facts(facts_in(head))

    async def read(
        self, path: Path, take: Callable[[memoryview], bool], *, begin: int = 0, end: int = 1 << 62
    ) -> int:
        """Passes the bytes from `begin` to `end` to `take` in pieces, until it returns False.

        Returns the number of bytes passed.

        Raises:
            LoadError: it cannot be read.
        """
        taken_bytes = 0
        more = True
        end -= begin
        try:
            fd = await self._blocking(self._files.open, path)
            try:
                self._files.seek(fd, begin)
                while more and taken_bytes < end:
                    data = await self._blocking(self._files.read, fd, min(READ_BYTES, end - taken_bytes))
                    if not data:
                        break
                    for piece in self._pieces(memoryview(data)):
                        more = take(piece)
                        taken_bytes += len(piece)
                        self._progress(len(piece))
                        await self._pause(0)
                        if not more:
                            break
            finally:
                self._files.close(fd)
        except OSError as error:
            raise LoadError(f"cannot load {path}: byte {taken_bytes}: {error.strerror}") from error
        return taken_bytes

    def _pieces(self, rest: memoryview) -> Iterator[memoryview]:
        while rest:
            step_bytes = _STEP_BYTES
            if (room_bytes := self.room_bytes()) is not None:
                step_bytes = min(step_bytes, max(_STEP_BYTES_MIN, room_bytes // _GROWTH_MAX))
            yield rest[:step_bytes]
            rest = rest[step_bytes:]


def adopt_state(engine: Engine, decoder: Decoder, path: Path) -> None:
    """Adopts the snapshot's state besides keys, and logs any parts that are skipped.

    Raises:
        LoadError: a function library does not load.
    """
    with loading_file(path):
        left_out = shard_state.load(engine, decoder, strict=True)
    for what in left_out:
        log.warning("%s: left out %s", path, what)
