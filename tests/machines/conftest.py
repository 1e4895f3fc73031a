"""These tests take minutes and need root: they run with `make machines` only."""

import pytest

from tests.cluster.local import kill_leftovers
from tests.cluster.namespaces import machines
from tests.machines.machine import Workstation


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    left_out = [item for item in items if item.get_closest_marker("machines")]
    if left_out and "machines" not in config.option.markexpr:
        items[:] = [item for item in items if item not in left_out]
        config.hook.pytest_deselected(items=left_out)


@pytest.fixture
def station(tmp_path):
    """A workstation in a network namespace of its own, which reaches nothing else."""
    with machines(0):
        try:
            yield Workstation(tmp_path, {})
        finally:
            for record in tmp_path.rglob("cluster.json"):
                kill_leftovers(record.parent)
    assert [log for log in tmp_path.rglob("node.log") if "Traceback" in log.read_text()] == []
