"""Runs steps, goes on after a failure, and keeps a summary that is current after each step."""

import os
import re
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import trio

from node.lifecycle.system_calls import pidfd_open, pidfd_send_signal
from tests.nightly.record import Record
from tests.nightly.steps import FAILED_SEEDS, ROOT, Lane, Part, Step

STOP_S = 30  # for a step to stop its servers after Ctrl-C
# Make passes its own ARGS and NAME on to every make below it in these.
_MAKE_VARIABLES = ("ARGS", "MAKEFLAGS", "MAKELEVEL", "MAKEOVERRIDES", "MFLAGS", "NAME")
# The closing lines of pytest, the lifecycle test, the simulator and the mutants.
_COUNTS = re.compile(
    r"^\d+ (?:failed|passed|skipped|xfailed|error).*?(?= in \d)|not reached within --time-limit \(\d+\)"
    r"|^\d+ events|^\d+ seeds, \d+ with a violation|^\d+ of \d+ mutants survived"
    r"|^\d+ tests have a step",
    re.MULTILINE,
)
# The lifecycle test and the frameworks go on without what they lack, and end with 0.
_LACKS = re.compile(r"the history lacks the release|^\w+: no \S+ here$|^\w+: .* failed:$", re.MULTILINE)


@dataclass(frozen=True)
class Result:
    """`repeats`: a command for each failure, so none if the step has passed."""

    name: str
    verdict: str
    took_s: float
    counts: str
    repeats: Sequence[str]
    is_finding: bool  # of a new seed

    def __str__(self) -> str:
        return f"{self.name:30}{self.verdict:9}{self.took_s:5.0f} s  {self.counts}".rstrip()


class Runner:
    """One run, with a log for each step and summary.txt in `directory`.

    The nightly run has a `budget_s`, and the release check a `record`.
    """

    def __init__(
        self, title: str, directory: Path, budget_s: float = 0, record: Record | None = None
    ) -> None:
        self._title = title
        self._directory = directory
        self._budget_s = budget_s
        self._record = record
        self._began_s = 0.0
        self._unfinished: list[str] = []
        self._results: list[Result] = []

    async def run(self, parts: Sequence[Part]) -> bool:
        """Returns whether all steps have passed. SIGINT, SIGTERM and SIGHUP end the run early."""
        self._began_s = trio.current_time()
        self._unfinished = [step.name for part in parts for step in part.steps]
        self._directory.mkdir(parents=True, exist_ok=True)
        self._write_summary()

        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run_parts, parts, nursery.cancel_scope)
                await anext(signals)
                nursery.cancel_scope.cancel()

        print(f"\n{self._write_summary()}", end="")
        return not self._unfinished and not any(result.repeats for result in self._results)

    async def _run_parts(self, parts: Sequence[Part], whole_run: trio.CancelScope) -> None:
        for part in parts:
            async with trio.open_nursery() as nursery:
                for lane in part.lanes:
                    nursery.start_soon(self._run_lane, lane)
        whole_run.cancel()

    async def _run_lane(self, lane: Lane) -> None:
        for step in lane:
            await trio.lowlevel.checkpoint()
            await self._run_step(step)

    async def _run_step(self, step: Step) -> None:
        began_s = trio.current_time()
        left_s = self._began_s + self._budget_s - began_s
        log = self._directory / f"{step.name}.log"
        log.with_suffix(".failures").unlink(missing_ok=True)
        if self._record:
            self._record.begin(step)

        status = None
        try:
            with trio.move_on_after(step.timeout_s(left_s)):
                status = await _run_command(step.command(log, left_s), log)
        finally:
            self._finish(step, status, trio.current_time() - began_s, log)

    def _finish(self, step: Step, status: int | None, took_s: float, log: Path) -> None:
        """`status` is None if the step has hung, or the run was interrupted."""
        output = log.read_text(errors="replace")
        lacks = _LACKS.findall(output) if status == 0 else []
        verdict = "FAILED" if lacks else {0: "passed", None: "STOPPED"}.get(status, "FAILED")
        counts = "; ".join(_COUNTS.findall(output) + lacks)

        is_complete = status is not None and counts != "" and "INTERNALERROR>" not in output
        repeats = [] if verdict == "passed" else step.repeats(log, is_complete)
        is_finding = bool(status) and step.is_repeatable and self._record is None
        result = Result(step.name, verdict, took_s, counts, repeats, is_finding)

        if self._record:
            self._record.end(step, verdict, took_s)
        self._unfinished.remove(step.name)
        self._results.append(result)
        self._write_summary()
        print(result, flush=True)

    def _write_summary(self) -> str:
        lines = [f"{self._title}: {trio.current_time() - self._began_s:.0f} s", *map(str, self._results)]
        if self._unfinished:
            lines.append(f"not finished: {', '.join(self._unfinished)}")

        for result in self._results:
            if result.repeats:
                advice = f" (add these lines to {FAILED_SEEDS})" if result.is_finding else ""
                lines += ["", f"# To repeat the failures of {result.name}.log{advice}:", *result.repeats]

        text = "\n".join(lines) + "\n"
        (self._directory / "summary.txt").write_text(text)
        return text


async def _run_command(line: str, log: Path) -> int:
    environment = {name: value for name, value in os.environ.items() if name not in _MAKE_VARIABLES}
    with log.open("w") as output:
        print(f"$ {line}", file=output, flush=True)
        done = await trio.run_process(
            line,
            shell=True,
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            check=False,
            start_new_session=True,
            deliver_cancel=_stop,
        )
    return done.returncode


async def _stop(process: trio.Process) -> None:
    """Presses Ctrl-C, and then kills what is left. Workers and servers have process groups of their own."""
    with trio.CancelScope(shield=True):
        handles = _open_process_tree(process.pid)
        with suppress(ProcessLookupError):  # it has just ended
            os.killpg(process.pid, signal.SIGINT)
        with trio.move_on_after(STOP_S):
            await process.wait()

        for handle in handles:
            with suppress(ProcessLookupError):  # Ctrl-C has ended it
                pidfd_send_signal(handle, signal.SIGKILL)
            os.close(handle)


def _open_process_tree(root_pid: int) -> list[int]:
    """A pidfd for a process and each descendant. Unlike a process id, it cannot pass to another process."""
    children: dict[int, list[int]] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            parent_pid = int(stat.read_bytes().rpartition(b")")[2].split()[1])
            children.setdefault(parent_pid, []).append(int(stat.parent.name))

    handles = []
    pending = [root_pid]
    while pending:
        pid = pending.pop()
        pending += children.get(pid, ())
        with suppress(ProcessLookupError):
            handles.append(pidfd_open(pid))
    return handles
