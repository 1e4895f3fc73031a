"""Copies of a store's objects in nameless temporary files, still encrypted. All calls block."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Generator
from contextlib import ExitStack
from typing import Final

from client.errors import Failed
from node.backups.object_store import ObjectStore
from node.config.s3_url import S3Url

PIECE_BYTES: Final = 1 << 20


def has_room_for(size_bytes: int) -> bool:
    """Whether copies would leave as much free as they take.

    In a pod, the only writable place is the volume to which a node writes the restored data.
    """
    try:
        return 2 * size_bytes <= shutil.disk_usage(tempfile.gettempdir()).free
    except FileNotFoundError:  # no directory is writable
        return False


class LocalCopies:
    """Reads like an ObjectStore, but only what `download` has fetched. Threads may share it after that."""

    def __init__(self) -> None:
        self._files = ExitStack()
        self._descriptors: dict[S3Url, int] = {}

    def close(self) -> None:
        self._files.close()

    def download(self, store: ObjectStore, url: S3Url, progress: Callable[[int], object]) -> None:
        """Raises Failed. `progress` gets the size of each piece."""
        try:
            with tempfile.TemporaryFile() as file:
                for piece in store.read(url, PIECE_BYTES):
                    progress(file.write(piece))
                descriptor = os.dup(file.fileno())
                self._files.callback(os.close, descriptor)
        except OSError as error:
            raise Failed(f"cannot keep a copy of {url}: {error.strerror}. TMPDIR chooses its place") from None
        self._descriptors[url] = descriptor

    def read(self, url: S3Url, piece_bytes: int) -> Generator[bytes]:
        offset = 0
        while piece := os.pread(self._descriptors[url], piece_bytes, offset):
            offset += len(piece)
            yield piece
