"""`--time-limit SECONDS` skips the tests that have not begun by then. A running test may finish."""

import time

import pytest


class TimeLimit:
    def __init__(self, limit_s: float) -> None:
        self._deadline_s = time.monotonic() + limit_s

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        if time.monotonic() >= self._deadline_s:
            pytest.skip("not reached within --time-limit")

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        """A worker that replaces a crashed one must not get the whole time again."""
        node.workerinput["time_left_s"] = self._deadline_s - time.monotonic()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--time-limit", type=float, metavar="SECONDS", help="begin no test after this time")


def pytest_configure(config: pytest.Config) -> None:
    limit_s = getattr(config, "workerinput", {}).get("time_left_s", config.getoption("time_limit"))
    if limit_s is not None:
        config.pluginmanager.register(TimeLimit(limit_s))
