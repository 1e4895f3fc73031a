"""Counts the calls of Python functions. Unlike a time, that does not depend on the machine."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from traceback import walk_stack
from types import FrameType

from node.engine.reports.kept import verify_kept


@contextmanager
def python_calls(*within: str) -> Iterator[list[str]]:
    """Collects the name of each call, or of those `within` these functions. Resuming a generator counts.

    Kept lines of INFO are not verified meanwhile.
    """
    names: list[str] = []

    def note(frame: FrameType, event: str, _argument: object) -> None:
        if event == "call" and (
            not within or any(each.f_code.co_name in within for each, _ in walk_stack(frame))
        ):
            names.append(frame.f_code.co_qualname)

    before = sys.getprofile()
    verify_kept(False)
    sys.setprofile(note)
    try:
        yield names
    finally:
        sys.setprofile(before)
        verify_kept(True)
