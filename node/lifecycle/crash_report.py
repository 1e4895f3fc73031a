"""Writes a report when the process crashes. After a restart, INFO shows a summary of it.

The report goes to the log and to `crash-PORT.log` in the process's directory. It has the signal, the
command's name, the client and the stacks. It has no arguments, so users can share it safely.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import platform
import re
import signal
import traceback
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final

from node.engine.reports.info_sections import file_identity
from node.engine.reports.kept import checked, do_not_keep, keep_until_changed
from node.engine.sockets.fatal_signals import FATAL_SIGNALS, catch_fatal_signals, set_crash_log
from node.lifecycle.system_calls import memfd_create
from node.version import GRAPEVINE_VERSION

if TYPE_CHECKING:
    from node.config.config import Config

log = logging.getLogger("grapevine.crash")

# The text before the time, the text between the time and the report, and the end. As in log_format.py.
_LOG_LAYOUTS: Final = {
    "legacy": ("", " C grapevine.crash: ", ""),
    "json": (
        '{"timestamp": "',
        '", "level": "critical", "logger": "grapevine.crash", "pid": PID, "message": "',
        '"}\n',
    ),
    "logfmt": ("timestamp=", ' level=critical logger=grapevine.crash pid=PID message="', '"\n'),
}
_HEAD_BYTES: Final = 1024

_path: Path | None = None  # global, because signal handlers are global too


def _process() -> str:
    python = platform.python_version()
    return f"Grapevine {GRAPEVINE_VERSION}, Python {python}, {platform.machine()}, pid {os.getpid()}"


def report_crashes(config: Config) -> None:
    """From now on a fatal signal leaves a report. To be called in the main thread, after any fork."""
    global _path  # noqa: PLW0603
    if _path is None:
        _path = Path(config.text("dir"), f"crash-{config.integer('port')}.log").absolute()
        faulthandler.disable()  # PYTHONFAULTHANDLER turns it on
        catch_fatal_signals(memfd_create("crash report"), os.fsencode(_path), _process().encode())
        os.register_at_fork(after_in_child=_stop_reporting)

    log_path = os.fsencode(Path(config.text("logfile")).absolute()) if config.text("logfile") else b""

    def apply_format(_value: object) -> None:
        name = config.text("log-format")
        before, after, end = (part.replace("PID", str(os.getpid())).encode() for part in _LOG_LAYOUTS[name])
        set_crash_log(log_path, before, after, end, quoted=name != "legacy")

    config.on_change("log-format", apply_format)


def _stop_reporting() -> None:
    """In a forked child, whose report would say that its parent has crashed."""
    global _path  # noqa: PLW0603
    _path = None
    for number in FATAL_SIGNALS:
        signal.signal(number, signal.SIG_DFL)


def report_exception(error: BaseException) -> None:
    """Writes the report for a fatal exception. Its message is left out: it may quote data."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if _path is None or not isinstance(error, Exception):
        return
    now = datetime.now(UTC).isoformat(timespec="seconds")
    head = f"the process has crashed\ncause: {type(error).__name__}\ntime: {now}\nprocess: {_process()}\n"
    try:
        _path.write_text(f"{head}command: none\n{''.join(traceback.format_tb(error.__traceback__))}")
    except OSError as failure:
        log.error("cannot write %s: %s", _path, failure.strerror)


def crash_fields() -> Iterator[tuple[str, str | int]]:
    """The fields of INFO about the latest report in this process's directory; none without one."""
    keep_until_changed(globals())
    if _path is None or checked(file_identity, os.fsencode(_path)) is None:  # usually there is none
        return

    do_not_keep()
    try:
        with _path.open("rb") as file:
            head = file.read(_HEAD_BYTES).decode("ascii", "replace")
            written_s = int(os.fstat(file.fileno()).st_mtime)
    except OSError:
        return
    yield "grapevine_crash_time", written_s
    for name in ("cause", "command"):
        found = re.search(rf"^{name}: (\S+)$", head, re.MULTILINE)
        yield f"grapevine_crash_{name}", found[1] if found else "unknown"  # a full disk leaves the file empty
    yield "grapevine_crash_report", str(_path)
