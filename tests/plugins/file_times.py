"""`--file-times FILE` appends a line `SECONDS PATH` for each test file of the run, fixtures included."""

from collections import Counter
from pathlib import Path

import pytest


class FileTimes:
    def __init__(self, record: Path) -> None:
        self._record = record
        self._seconds: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[report.nodeid.partition("::")[0]] += report.duration

    def pytest_sessionfinish(self) -> None:
        with self._record.open("a") as record:
            record.writelines(f"{seconds:.2f} {path}\n" for path, seconds in self._seconds.items())


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--file-times", type=Path, metavar="FILE", help="append the time of each test file")


def pytest_configure(config: pytest.Config) -> None:
    # The controller gets the reports of all workers.
    if (record := config.getoption("file_times")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(FileTimes(record))
