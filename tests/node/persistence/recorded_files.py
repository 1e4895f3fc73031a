"""Records the system calls whose order decides what a power cut leaves."""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch


class RecordedFiles(ExitStack):
    """A context manager. `calls`: `fsync NAME` and `rename NEW_NAME`. It fails if a file stays open."""

    def __enter__(self):
        self.calls, self._names = [], {}
        self._watch("open", lambda fd, path, *_: self._names.update({fd: Path(path).name}))
        self._watch("close", lambda _, fd: self._names.pop(fd, None))
        self._watch("fsync", lambda _, fd: self.calls.append(f"fsync {self._names[fd]}"))
        self._watch("replace", lambda _, old, new: self.calls.append(f"rename {Path(new).name}"))
        return self

    def __exit__(self, kind, *more):
        super().__exit__(kind, *more)
        assert kind is not None or self._names == {}

    def _watch(self, name, record):
        real = getattr(os, name)

        def recorded(*arguments, **options):
            result = real(*arguments, **options)
            record(result, *arguments)
            return result

        self.enter_context(patch.object(os, name, recorded))
