"""These tests take minutes and need root: they run with `make suite NAME=partitions` only."""

from collections import defaultdict

import pytest


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    left_out = [item for item in items if item.get_closest_marker("partitions")]
    if left_out and "partitions" not in config.option.markexpr:
        items[:] = [item for item in items if item not in left_out]
        config.hook.pytest_deselected(items=left_out)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """One line for each figure, with the values of all runs."""
    figures = defaultdict(list)
    for report in (*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed")):
        if "partitions" in report.keywords and report.when == "call":
            for name, seconds in report.user_properties:
                figures[name].append(seconds)
    for name, values in sorted(figures.items()):
        terminalreporter.line(f"{name}: {' '.join(f'{each:.2f}' for each in sorted(values))} s")
