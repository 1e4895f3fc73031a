"""The cluster for the tests of `make kubernetes`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest


@pytest.fixture(scope="session")
def kubeconfig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """That of the real cluster to test with, see namespace.py."""
    from tests.kubernetes.namespace import any_cluster

    with any_cluster(tmp_path_factory.mktemp("cluster")) as found:
        yield found


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Prints the operations of test_routines.py as a table in Markdown."""
    reports = [*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed")]
    rows = [
        row for each in reports for row in dict(getattr(each, "user_properties", ())).get("operations", ())
    ]
    if rows:
        from tests.kubernetes.filled_release import COLUMNS

        for row in (COLUMNS, ["---"] * len(COLUMNS), *rows):
            terminalreporter.write_line(f"| {' | '.join(map(str, row))} |")
