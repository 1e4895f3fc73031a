"""How far the build is."""

import os
import time


class Progress:
    """One line that moves on a terminal, and a line every ten seconds elsewhere.

    deploy/prepare.sh names the file descriptor in GRAPEVINE_PROGRESS. Without it, nothing is printed.
    """

    def __init__(self, total: int) -> None:
        number = os.environ.get("GRAPEVINE_PROGRESS")
        self._out = None if number is None else os.fdopen(int(number), "w", closefd=False)
        self._moves = self._out is not None and self._out.isatty()
        self._due_s = time.monotonic() + 10
        self._total = total
        self._done = 0

    def advance(self, name: str) -> None:
        """The module `name` is built."""
        self._done += 1
        line = f"grapevine: compiled {self._done} of {self._total}: {name.removeprefix('node.engine.')}"
        if self._moves:
            print(f"\r{line}\033[K", end="", file=self._out, flush=True)
        elif self._out is not None and time.monotonic() >= self._due_s:
            self._due_s = time.monotonic() + 10
            print(line, file=self._out, flush=True)

    def end(self) -> None:
        """Clears the moving line."""
        if self._moves:
            print("\r\033[K", end="", file=self._out, flush=True)
