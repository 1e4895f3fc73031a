"""Notices that an upgrade has replaced the code that this process has loaded."""

import hashlib
import os
import sys
from collections.abc import Iterable
from pathlib import Path


class LoadedFiles:
    """The files of the modules so far, of the interpreter, and of libraries such as OpenSSL."""

    def __init__(self, kept_paths: Iterable[str] = ()) -> None:
        """`kept_paths`: the files of modules that are read, and not imported yet."""
        modules = (getattr(each, "__file__", None) for each in list(sys.modules.values()))
        paths = {sys.executable, *filter(None, modules), *kept_paths, *_mapped_code()}
        self._paths = "\0".join(paths)  # a thousand strings would take more memory
        self._digest = self._present_digest()

    def have_changed(self) -> bool:
        """Whether one of them was written, replaced or removed. It takes a few milliseconds."""
        return self._present_digest() != self._digest

    def _present_digest(self) -> bytes:
        digest = hashlib.blake2s()
        for path in self._paths.split("\0"):
            try:
                found = os.stat(path)
                digest.update(b"%d %d %d\n" % (found.st_ino, found.st_size, found.st_mtime_ns))
            except OSError:
                digest.update(b"missing\n")
        return digest.digest()


def _mapped_code() -> list[str]:
    """The paths of this process's program and libraries. A replaced one ends in " (deleted)"."""
    rows = (line.split(maxsplit=5) for line in os.fsdecode(Path("/proc/self/maps").read_bytes()).splitlines())
    return [row[5] for row in rows if "x" in row[1] and len(row) == 6 and row[5].startswith("/")]
