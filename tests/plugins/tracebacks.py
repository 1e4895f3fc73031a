"""Lets pytest report a failure whose traceback has an entry without a line number.

Python 3.11 gives some instructions no line. pytest then crashes, which hides the failure and ends the run.
"""

from _pytest._code.code import TracebackEntry


def _line_index(entry: TracebackEntry) -> int:
    traceback = entry._rawentry
    return (traceback.tb_lineno or traceback.tb_frame.f_code.co_firstlineno) - 1


def pytest_configure() -> None:
    TracebackEntry.lineno = property(_line_index)
