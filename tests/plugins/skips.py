"""Ends a run with one line on what it skipped. With `--strict-skips`, a skipped test fails.

A test that cannot start one of the peers' programs, because it is not installed, counts as skipped.
"""

import re
import shutil
from collections import Counter

import pytest

# The reasons that `--strict-skips` accepts, because .ci/install cannot remove them.
UNAVOIDABLE = re.compile(
    "|".join(
        [
            r"(valkey-server-8|redis-server-5\.0|redis-server-6\.0) is not on PATH",  # no registry has them
            r"make suite NAME=console installs it",  # browsers have a suite of their own
            r"the sanitizers?\b",
            r"pages are really larger",
            r"needs the interrupted address",
            r"this kernel cannot forbid writable code",
            r"not reached within --time-limit",  # the run has asked for that
        ]
    )
)
PEERS_PROGRAMS = frozenset(("redis-server", "redis-cli", "redis-benchmark", "memcached"))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--strict-skips", action="store_true", help="fail a test that lacks a peer, a tool or a namespace"
    )


def reason_of(report: pytest.TestReport | pytest.CollectReport) -> str:
    return report.longrepr[2].removeprefix("Skipped: ").splitlines()[0]


def _missing_peer(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    is_missing = isinstance(error, FileNotFoundError) and error.filename in PEERS_PROGRAMS
    return error.filename if is_missing and not shutil.which(error.filename) else ""


def _judge(report, config: pytest.Config):
    skipped = report.skipped and not hasattr(report, "wasxfail")
    if skipped and config.getoption("strict_skips") and not UNAVOIDABLE.search(reason := reason_of(report)):
        report.outcome, report.longrepr = "failed", f"--strict-skips: this would be skipped: {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo):
    report = yield
    if call.excinfo is not None and (program := _missing_peer(call.excinfo.value)):
        report.outcome, report.longrepr = "skipped", (str(item.path), 0, f"{program} is not on PATH")
    return _judge(report, item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector):
    return _judge((yield), collector.config)


def pytest_unconfigure(config: pytest.Config) -> None:
    """It follows pytest's own last line."""
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    if (
        terminal is not None
        and (skipped := terminal.stats.get("skipped"))
        and not hasattr(config, "workerinput")
    ):
        counts = Counter(map(reason_of, skipped))
        terminal.write_line(
            "Skipped: " + "; ".join(f"{why} ({count})" for why, count in counts.most_common())
        )
