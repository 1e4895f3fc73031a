"""A drop-in's `pidfile` and `logfile`. The launcher stands for the server. All processes share the log."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from deploy.local.child import log_path
from deploy.local.companion import Companion
from deploy.local.logs import LogTail
from deploy.processes import PROC, identify, is_alive
from node.lifecycle.daemon import pid_file
from node.lifecycle.log_file import LogFileHandler
from node.lifecycle.log_format import LEGACY

if TYPE_CHECKING:
    from client.inspection.cluster_view import Row
    from deploy.local.launched import Launched
    from deploy.local.report import Reporter
    from deploy.spec.facts import FollowedFile
    from deploy.spec.plan import ClusterPlan

COPY_S: Final = 0.5  # between two looks at the processes' logs


class SharedLog(Companion):
    """A Reporter that also writes to the log file, and copies the processes' lines there."""

    def __init__(self, handler: LogFileHandler, reporter: Reporter, plan: ClusterPlan) -> None:
        self._handler = handler
        self._reporter = reporter
        self._tails: dict[str, LogTail] = {}  # by the process's name
        self._follow(plan)

    async def run(self, cluster: Launched) -> None:
        while True:
            await trio.sleep(COPY_S)
            self._follow(cluster.plan)
            self._copy()

    def progress(self, text: str, part: float | None = None) -> None:
        self._reporter.progress(text, part)

    def note(self, text: str) -> None:
        self.log(text, logging.WARNING if text.startswith("warning") else logging.INFO)
        self._reporter.note(text)

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        self.log("Ready to accept connections", logging.INFO)  # scripts wait for Redis's words
        self._reporter.ready(rows, hints, plain=plain)

    def failed(self, text: str) -> None:
        self.log(text, logging.ERROR)
        self._reporter.failed(text)

    def log(self, text: str, level: int) -> None:
        self._copy()
        record = logging.LogRecord("grapevine.up", level, "", 0, text, None, None)
        self._write("launcher", logging.Formatter(LEGACY).format(record))

    def _follow(self, plan: ClusterPlan) -> None:
        self._tails = {
            each.name: self._tails.get(each.name) or LogTail(log_path(plan, each))
            for each in plan.processes()
        }

    def _copy(self) -> None:
        for name, tail in self._tails.items():
            for line in tail.read().splitlines():
                self._write(name, line)

    def _write(self, name: str, line: str) -> None:
        self._handler.emit(logging.makeLogRecord({"msg": f"{name} {line}"}))


@contextmanager
def service_files(
    file: FollowedFile | None, plan: ClusterPlan, reporter: Reporter
) -> Iterator[SharedLog | None]:
    """Keeps both files during the block. One that cannot be written gets a warning, as it may be Redis's."""
    own = {} if file is None else file.own
    with ExitStack() as stack:
        if own.get("pidfile"):
            path = Path(own["dir"], own["pidfile"])
            if _is_of_running_redis(path):
                reporter.note(f"warning: pidfile {path} is not written, because it names a running Redis")
            else:
                stack.enter_context(pid_file(path, lambda text: reporter.note(f"warning: {text}")))

        log = None
        if own.get("logfile"):
            path = Path(own["dir"], own["logfile"])
            try:
                log = SharedLog(stack.enter_context(closing(LogFileHandler(str(path)))), reporter, plan)
            except OSError as error:
                reporter.note(f"warning: logfile {path}: {error.strerror}; see {plan.directory}/*/node.log")

        try:
            yield log
        except Exception as error:
            if log is not None:
                log.log(str(error), logging.ERROR)
            raise


def _is_of_running_redis(pidfile: Path) -> bool:
    """As in a trial at another port. Any other program has only inherited a stale pid."""
    try:
        pid = int(pidfile.read_bytes())
        program = (PROC / str(pid) / "comm").read_text()
    except OSError, ValueError:
        return False
    key = identify(pid)
    return program.startswith(("redis-server", "valkey-server")) and key is not None and is_alive(key)
