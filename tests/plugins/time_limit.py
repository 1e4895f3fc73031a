"""`--time-limit SECONDS` skips the tests that have not begun by then. A running test may finish.

The time counts from the first test, because collecting the tests can take a minute.
The run lists the files that it has not finished, and fails if the time allowed no test at all.
"""

import time

import pytest

REASON = "not reached within --time-limit"


class TimeLimit:
    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self._began_s: float | None = None
        self._unfinished_files: set[str] = set()
        self._has_run_a_test = False

    @property
    def _left_s(self) -> float:
        return self._limit_s if self._began_s is None else self._began_s + self._limit_s - time.monotonic()

    def pytest_runtest_logstart(self) -> None:
        if self._began_s is None:
            self._began_s = time.monotonic()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        if self._left_s <= 0:
            pytest.skip(REASON)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._has_run_a_test |= report.when == "call"
        if report.skipped and REASON in report.longreprtext:
            self._unfinished_files.add(report.nodeid.partition("::")[0])

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.OK and not self._has_run_a_test:
            session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED

    def pytest_terminal_summary(self, terminalreporter) -> None:
        if self._unfinished_files:
            terminalreporter.write_line(f"Unfinished files: {' '.join(sorted(self._unfinished_files))}")

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        """A worker that replaces a crashed one must not get the whole time again."""
        node.workerinput["time_left_s"] = self._left_s


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--time-limit", type=float, metavar="SECONDS", help="begin no test this long after the first"
    )


def pytest_configure(config: pytest.Config) -> None:
    limit_s = getattr(config, "workerinput", {}).get("time_left_s", config.getoption("time_limit"))
    if limit_s is not None:
        config.pluginmanager.register(TimeLimit(limit_s))
