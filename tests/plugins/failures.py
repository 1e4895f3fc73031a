"""`--failures FILE` appends a line of JSON for each failure at once, so a run that is killed loses none."""

import json
from pathlib import Path

import pytest


class Failures:
    def __init__(self, record: Path) -> None:
        self._record = record

    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if report.failed:
            with self._record.open("a") as record:
                print(json.dumps({"test": report.nodeid, "report": report.longreprtext}), file=record)

    pytest_collectreport = pytest_runtest_logreport


def failed_tests(record: Path) -> list[str]:
    """The ids in such a file, each once. A run without a failure leaves no file."""
    lines = record.read_text().splitlines() if record.exists() else []
    return sorted({json.loads(line)["test"] for line in lines})


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--failures", type=Path, metavar="FILE", help="append each failure when it happens")


def pytest_configure(config: pytest.Config) -> None:
    # The controller gets the reports of all workers.
    if (record := config.getoption("failures")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Failures(record))
