"""Builds the command line of a Grapevine process, and describes how it exited."""

import signal
import sys
from collections.abc import Sequence
from pathlib import Path


def grapevine_argv(words: Sequence[str]) -> list[str]:
    """The command line for `grapevine WORDS`, with this Python and our packages, from any directory.

    -P keeps the current directory out of the module path, so that a user's own `node` or `deploy` folder is
    never imported.
    """
    return [sys.executable, "-P", str(Path(__file__).resolve().parents[2] / "grapevine.py"), *words]


def last_line(path: Path) -> str:
    """The last line of a log, for an error message; '' if the log is empty.

    For a traceback that is the error line, even inside the frame of an exception group.
    """
    try:
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - 4096))
            text = file.read().decode("utf-8", "replace")
    except OSError as error:
        return f"(the log cannot be read: {error.strerror})"
    return last_words(text)


def last_words(text: str) -> str:
    """Like `last_line`, for a text."""
    said = (line.lstrip(" |").rstrip() for line in reversed(text.split("\n")))
    return next((line for line in said if line.strip("+- ")), "")


def describe_exit(status: int) -> str:
    """How a process ended, from its return code as subprocess gives it."""
    if status >= 0:
        return f"ended with status {status}"
    try:
        return f"was killed by {signal.Signals(-status).name}"
    except ValueError:
        return f"was killed by signal {-status}"
