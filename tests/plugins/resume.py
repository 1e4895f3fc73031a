"""Cuts a long run into pieces. Both options take whole files, whose tests may build on one cluster.

`--share K/N` takes the Kth of N shares of the test files. `--resume FILE` records each test that has passed,
and leaves out a file if it is unchanged and all its chosen tests are in the record.
"""

import time
import zlib
from functools import cache
from pathlib import Path

import pytest


def is_in_share(file: str, share: str) -> bool:
    """Only the file's path decides, so a new file moves no other one."""
    number, count = map(int, share.split("/"))
    return zlib.crc32(file.encode()) % count == number - 1


@cache
def _checksum(file: Path) -> int:
    return zlib.crc32(file.read_bytes())


class Resume:
    def __init__(self, config: pytest.Config, record: Path) -> None:
        self._root = config.rootpath
        self._record = record
        self._is_worker = hasattr(config, "workerinput")
        self._failed: set[str] = set()
        self._began_s = time.time()

        record.touch()
        lines = config.workerinput["passed"] if self._is_worker else record.read_text().splitlines()
        self._passed = set(lines)

    def _line(self, test: str) -> str:
        return f"{_checksum(self._root / test.partition('::')[0])} {test}"

    def _is_edited(self, test: str) -> bool:
        """Whether the file has changed during this run. The code that has passed may then be the old one."""
        return (self._root / test.partition("::")[0]).stat().st_mtime > self._began_s

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        """A worker that replaces a crashed one must choose the same tests, though the record has grown."""
        node.workerinput["passed"] = list(self._passed)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        unfinished = {item.path for item in items if self._line(item.nodeid) not in self._passed}
        config.hook.pytest_deselected(items=[item for item in items if item.path not in unfinished])
        items[:] = [item for item in items if item.path in unfinished]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._is_worker:
            return  # the controller gets the reports of all workers

        line = self._line(report.nodeid)
        if report.failed:
            # It may have passed in an earlier run of its file.
            self._failed.add(line)
            others = [each for each in self._record.read_text().splitlines() if each != line]
            self._record.write_text("".join(f"{each}\n" for each in others))
        elif report.when == "teardown" and line not in self._failed and not self._is_edited(report.nodeid):
            with self._record.open("a") as record:
                print(line, file=record)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._passed:
            session.exitstatus = pytest.ExitCode.OK


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--share", metavar="K/N", help="take one share of the files")
    parser.addoption("--resume", type=Path, metavar="FILE", help="leave out the files that have passed")


def pytest_configure(config: pytest.Config) -> None:
    if record := config.getoption("resume"):
        config.pluginmanager.register(Resume(config, record))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    share = config.getoption("share")
    if not share or not collection_path.match("test_*.py"):
        return None
    return None if is_in_share(str(collection_path.relative_to(config.rootpath)), share) else True
