"""Writes the log to `logfile`, and follows a rotation.

Rejected: logging's WatchedFileHandler. It closes the old file first, and raises in the code that logs if the
new one cannot be opened.
"""

from __future__ import annotations

import contextlib
import logging
import os
from pathlib import Path


class LogFileHandler(logging.FileHandler):
    """Reopens the path when another file is there. While that fails, lines go to the file that is open.

    Raises:
        OSError: the file cannot be opened at first.
    """

    def __init__(self, name: str) -> None:
        super().__init__(name, encoding="utf-8", errors="backslashreplace")
        self._failing = False

    def emit(self, record: logging.LogRecord) -> None:
        try:
            if self.stream is None or self._was_rotated(self.stream.fileno()):
                old, self.stream = self.stream, self._open()
                self._failing = False
                if old is not None:
                    with contextlib.suppress(OSError):  # a full disk: its last lines were reported as lost
                        old.close()
        except OSError as error:
            if not self._failing and self.stream is not None:
                self._failing = True
                text = f"cannot reopen logfile {self.baseFilename}: {error.strerror}; the log continues here"
                super().emit(logging.LogRecord("grapevine.node", logging.WARNING, "", 0, text, None, None))
        if self.stream is not None:
            super().emit(record)

    def _was_rotated(self, fd: int) -> bool:
        try:
            return not os.path.samestat(Path(self.baseFilename).stat(), os.fstat(fd))
        except FileNotFoundError:
            return True
