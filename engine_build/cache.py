"""Compiled modules by content, shared by all checkouts of one user."""

import fcntl
import os
import time
import zipfile
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

LIMIT_BYTES: Final = 512 << 20  # a whole build takes 30 MB
LOCK_WAIT_S: Final = 60
IN_CHECKOUT: Final = Path("build/cache")


def choose_directory(environment: Mapping[str, str]) -> Path:
    """The cache's directory, created if it is missing.

    It is GRAPEVINE_BUILD_CACHE, or `grapevine/engine` in the user's cache directory. With
    GRAPEVINE_BUILD_CACHE=off, or where that directory cannot be written, it is inside the checkout.
    """
    wanted = environment.get("GRAPEVINE_BUILD_CACHE", "")
    home = environment.get("XDG_CACHE_HOME") or (environment.get("HOME") and f"{environment['HOME']}/.cache")
    if wanted != "off" and (wanted or home):
        directory = Path(wanted or f"{home}/grapevine/engine")
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            (directory / "lock").open("a").close()
        except OSError as error:
            print(f"grapevine: building without the shared cache: {error}")
        else:
            return directory
    IN_CHECKOUT.mkdir(parents=True, exist_ok=True)
    return IN_CHECKOUT


class Cache:
    """One archive for each key. An archive appears by a rename, so reading needs no lock."""

    def __init__(self, directory: Path, limit_bytes: int = LIMIT_BYTES) -> None:
        self._directory = directory
        self._limit_bytes = limit_bytes

    def get(self, key: str, name: str) -> bytes | None:
        """The file `name` of an entry. None if the entry is missing or damaged."""
        path = self._path(key)
        try:
            with zipfile.ZipFile(path) as archive:
                # Damage can name another method, and each has an error of its own.
                if archive.getinfo(name).compress_type != zipfile.ZIP_DEFLATED:
                    return None
                content = archive.read(name)
            os.utime(path)
        except OSError, EOFError, KeyError, RuntimeError, ValueError, zipfile.BadZipFile, zlib.error:
            return None
        return content

    def put(self, key: str, files: Mapping[str, bytes]) -> None:
        """Stores an entry. A full disk is reported, and fails no build."""
        partial = self._path(key).with_suffix(f".{os.getpid()}.partial")
        try:
            with zipfile.ZipFile(partial, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
                for name, content in files.items():
                    archive.writestr(name, content)
            partial.replace(self._path(key))
        except OSError as error:
            print(f"grapevine: could not write to the build cache: {error}")

    @contextmanager
    def locked(self, key: str) -> Iterator[None]:
        """Waits while another process builds the same entry, but not for ever: that one may be suspended."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)  # it may be deleted at any time
        with (self._directory / "lock").open("a") as file:
            deadline_s = time.monotonic() + LOCK_WAIT_S
            while time.monotonic() < deadline_s:
                try:
                    fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, int(key[:7], 16))
                except BlockingIOError, PermissionError:
                    time.sleep(0.05)
                except OSError:  # a file system without locks: both builds do the work
                    break
                else:
                    break
            yield

    def trim(self) -> None:
        """Deletes the least recently used entries beyond the limit, and no file of another name."""
        entries = []
        for path in self._directory.glob("[0-9a-f]" * 64 + ".module.*"):
            with suppress(FileNotFoundError):  # another build was first
                status = path.stat()
                entries.append((status.st_mtime_ns, status.st_size, path))
        kept_bytes = 0
        for _, size_bytes, path in sorted(entries, reverse=True):
            kept_bytes += size_bytes
            if kept_bytes > self._limit_bytes:
                path.unlink(missing_ok=True)

    def _path(self, key: str) -> Path:
        return self._directory / f"{key}.module.zip"
