"""A pytest plugin that tries all mutants of a module in one session.

The tests run once without a mutant, which shows the lines that each reaches. Every mutant then gets a fork of
that process, and only the tests that reach its statement. The last killers in its function go first.
"""

from __future__ import annotations

import gc
import mmap
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import FrameType
from typing import NoReturn

import pytest
from mutmut.configuration import config
from mutmut.mutation.trampoline import set_mutant_under_test

from tests.mutants.selection import Mutant

HANG_FACTOR, HANG_EXTRA_S = 2, 2  # a test hangs after this multiple of its usual time, plus this
PATIENCE = 5  # times that limit in a second trial, because threads and children also wait for a processor
_FAILED, _PASSED, _HUNG, _BROKEN = 1, 35, 36, 37
_VERDICTS = {
    _PASSED: "survived",
    _FAILED: "killed",
    0: "killed",  # the mutant has ended the process in the middle of a test
    _HUNG: "timeout",
    -signal.SIGPROF: "timeout",
    -signal.SIGSEGV: "segfault",
}


@dataclass(frozen=True)
class Planted:
    """
    Attributes:
        key: switches the mutant on.
        lines: of its statement in the mutated file, in the function's copy without a mutant.
    """

    mutant: Mutant
    key: str
    lines: range

    @property
    def function(self) -> str:
        return self.key.rpartition("__mutmut_")[0]


@dataclass(frozen=True)
class _Test:
    """`reached` has a 1 for each line of the mutated file that it runs."""

    item: pytest.Item
    usual_s: float
    reached: bytes


@dataclass(frozen=True)
class _Trial:
    """A child process. It writes the position of its present test into `progress`."""

    job: int
    planted: Planted
    tests: Sequence[_Test]
    progress: memoryview
    directory: Path
    patience: int


class Trials:
    """`file`: the mutated module. `judge` gets each verdict at once."""

    def __init__(
        self, file: Path, planted: Sequence[Planted], jobs: int, judge: Callable[[Mutant, str], None]
    ) -> None:
        self._file = file
        self._planted = planted
        self._jobs = jobs
        self._judge = judge
        self._running: dict[int, _Trial] = {}
        self._kill_times: dict[str, dict[pytest.Item, float]] = defaultdict(dict)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        tests = [] if session.testsfailed else self._measure(session)
        if session.testsfailed:
            return True

        gc.freeze()
        self._check_fork(tests)
        for planted in self._planted:
            lines = slice(planted.lines.start, planted.lines.stop)
            reaching = [each for each in tests if any(each.reached[lines])]
            if not reaching:
                self._judge(planted.mutant, "no tests")
                continue

            times = self._kill_times[planted.function]
            self._begin(planted, sorted(reaching, key=lambda each: (-times.get(each.item, 0), each.usual_s)))
            while len(self._running) >= self._jobs:
                self._judge_next()
        while self._running:
            self._judge_next()
        return True

    def pytest_runtest_logfinish(self) -> None:
        gc.collect()  # a socket that the test has left open warns now

    def _measure(self, session: pytest.Session) -> list[_Test]:
        """The tests that reach a mutant. It stops at a failure."""
        reached = mmap.mmap(-1, max(each.lines.stop for each in self._planted))
        tests = []
        for item, following in zip(session.items, [*session.items[1:], None], strict=False):
            began_s = _own_time_s()
            with _tracing(self._file, reached):
                item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
            if session.testsfailed:
                break
            if any(any(reached[each.lines.start : each.lines.stop]) for each in self._planted):
                tests.append(_Test(item, _own_time_s() - began_s, bytes(reached)))
        return tests

    def _check_fork(self, tests: Sequence[_Test]) -> None:
        """A test that cannot run twice, or in a fork, would seem to kill every mutant."""
        self._begin(Planted(Mutant("", "", 0), "", range(0)), tests)
        trial, verdict = self._wait()
        if verdict != "survived":
            pytest.exit(f"{tests[trial.progress[0]].item.nodeid} fails in its second run ({verdict})", 1)

    def _begin(self, planted: Planted, tests: Sequence[_Test], patience: int = 1) -> None:
        job = min(set(range(self._jobs)) - {each.job for each in self._running.values()})
        progress = memoryview(mmap.mmap(-1, 4)).cast("I")
        trial = _Trial(job, planted, tests, progress, Path(tempfile.mkdtemp()), patience)
        if (pid := os.fork()) == 0:
            _live(trial, self._jobs)
        self._running[pid] = trial

    def _wait(self) -> tuple[_Trial, str]:
        pid = status = 0
        while pid not in self._running:  # a test may have left a child
            pid, status = os.wait()
        trial = self._running.pop(pid)
        shutil.rmtree(trial.directory, ignore_errors=True)
        return trial, _VERDICTS.get(os.waitstatus_to_exitcode(status), "suspicious")

    def _judge_next(self) -> None:
        trial, verdict = self._wait()
        if verdict == "timeout" and trial.patience == 1:
            self._begin(trial.planted, trial.tests, PATIENCE)
            return

        if verdict == "killed":
            self._kill_times[trial.planted.function][trial.tests[trial.progress[0]].item] = time.monotonic()
        self._judge(trial.planted.mutant, verdict)


@contextmanager
def _tracing(file: Path, reached: mmap.mmap) -> Iterator[None]:
    """Marks the lines of `file` that run, also in threads and forked children."""
    name = str(file)

    def on_line(frame: FrameType, _event: str, _argument: object) -> Callable:
        if (line := frame.f_lineno or 0) < len(reached):
            reached[line] = 1
        return on_line

    def on_call(frame: FrameType, event: str, argument: object) -> Callable | None:
        return on_line(frame, event, argument) if frame.f_code.co_filename == name else None

    reached[:] = bytes(len(reached))
    threading.settrace(on_call)
    sys.settrace(on_call)
    try:
        yield
    finally:
        sys.settrace(None)
        threading.settrace(None)


def _live(trial: _Trial, jobs: int) -> NoReturn:
    status = _BROKEN
    try:
        if ports := sys.modules.get("client.ports"):  # else all forks would draw the same ones
            ports.use_port_share(trial.job, jobs)
        set_mutant_under_test(trial.planted.key)
        status = _run_tests(trial)
    except KeyboardInterrupt, SystemExit:  # pytest passes these on
        status = _FAILED
    finally:
        os._exit(status)


def _run_tests(trial: _Trial) -> int:
    items, unraised = [each.item for each in trial.tests], []
    sys.unraisablehook = unraised.append  # pytest's own plugin for this is slow
    for number, (test, following) in enumerate(zip(trial.tests, [*items[1:], None], strict=False)):
        session = test.item.session
        session.config.option.tbstyle = "no"
        session.config._tmp_path_factory._basetemp = trial.directory
        trial.progress[0] = number
        _limit_time(test.usual_s, trial.patience)
        test.item.ihook.pytest_runtest_protocol(item=test.item, nextitem=following)
        if session.testsfailed or unraised:  # with -x, pytest has ended all fixtures
            return _FAILED
    return _PASSED


def _limit_time(usual_s: float, patience: int) -> None:
    """Waiting for a processor is not hanging: on a busy machine, survivors would count as killed."""
    end_s = _own_time_s() + patience * (HANG_FACTOR * usual_s + HANG_EXTRA_S)
    signal.signal(signal.SIGALRM, lambda *_: _own_time_s() > end_s and os._exit(_HUNG))
    signal.setitimer(signal.ITIMER_REAL, HANG_EXTRA_S, 0.25)
    # No handler runs during a loop in compiled code.
    signal.setitimer(signal.ITIMER_PROF, config().timeout_multiplier * usual_s + config().timeout_constant)


def _own_time_s() -> float:
    """A clock that stops while this process waits for a processor, if the kernel counts that."""
    now_s, file = time.monotonic(), Path("/proc/self/schedstat")
    return now_s - (int(file.read_text().split()[1]) / 1e9 if file.exists() else 0)
