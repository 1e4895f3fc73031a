"""Rotates the processes' logs by copy and truncate, keeping one old file.

A process writes to an inherited descriptor, so that the log includes tracebacks and output of C libraries.
That descriptor would follow a renamed file, so the log is copied and truncated instead. Output between the
end of the copy and the truncation (microseconds) is lost.

A rotating handler would miss output that bypasses `logging`. A pipe through the launcher would block the
processes once the launcher has died.
"""

import os
import shutil
from pathlib import Path
from typing import Final

READ_BYTES_MAX: Final = 1 << 20
LOG_BYTES_MAX: Final = 64 << 20  # a quiet node writes some kilobytes a day


def old_log(log: Path) -> Path:
    """The path of the rotated log."""
    return log.with_name(f"{log.name}.1")


def shorten(log: Path, bytes_max: int) -> bool:
    """Rotates a log that is too large: copies it to `old_log`, then truncates it.

    Args:
        log: a file that processes append to. It need not exist.
        bytes_max: the size limit; 0 for none.

    Returns:
        Whether it was too large.

    Raises:
        OSError: the copy failed, for example on a full disk. The log is unchanged.
    """
    if not 0 < bytes_max < (log.stat().st_size if log.exists() else 0):
        return False

    try:
        with log.open("rb") as source, old_log(log).open("wb") as target:
            while source.tell() < os.fstat(source.fileno()).st_size:
                shutil.copyfileobj(source, target, 1 << 20)
                target.flush()
            os.truncate(log, 0)
    except OSError:
        old_log(log).unlink(missing_ok=True)  # the log is intact, so a partial copy would only waste space
        raise
    return True


class LogTail:
    """Reads what is added to a log, which need not exist yet, and may be rotated."""

    def __init__(self, log: Path) -> None:
        self._log = log
        self._offset = log.stat().st_size if log.exists() else 0  # the bytes that are read already

    def read(self) -> str:
        """The text since the last call."""
        try:
            with self._log.open("rb") as file:
                if file.seek(0, os.SEEK_END) < self._offset:
                    self._offset = 0
                file.seek(self._offset)
                added = file.read(READ_BYTES_MAX)
        except OSError:  # the launcher reports a lost directory
            return ""
        self._offset += len(added)
        return added.decode(errors="replace")
