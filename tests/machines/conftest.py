"""These tests take minutes and need root: they run with `make machines` only."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack

import pytest

from chaos.hosts import HUB, ip, name
from deploy.packaging.wheel import build_wheel
from tests.cluster.local import kill_leftovers
from tests.cluster.namespaces import machines
from tests.machines.machine import NOT_PACKED, ROOT, Machine, Workstation, save_journal, ssh_program


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    left_out = [item for item in items if item.get_closest_marker("machines")]
    if left_out and "machines" not in config.option.markexpr:
        items[:] = [item for item in items if item not in left_out]
        config.hook.pytest_deselected(items=left_out)


@pytest.fixture(scope="session")
def wheels(tmp_path_factory):
    """The wheel in dist/, and its dependencies beside that."""
    if os.geteuid() != 0 or not shutil.which("systemctl"):
        pytest.skip("the machines need root and systemd")
    place = tmp_path_factory.mktemp("wheels")
    wheel = build_wheel(shutil.copytree(ROOT, place / "checkout", ignore=NOT_PACKED), place / "dist")
    shutil.rmtree(place / "checkout")
    download = [sys.executable, "-m", "pip", "download", "-q", "-d", place]
    subprocess.run([*download, "--constraint", ROOT / "constraints.txt", f"{wheel}[s3]"], check=True)
    return place


@pytest.fixture
def site(tmp_path, wheels):
    """A workstation with the wheel, and five empty machines by their numbers."""
    with machines(5), ExitStack() as stack:
        ip("-n", name(HUB), "addr", "add", "10.0.0.254/24", "dev", "br0")
        hosts = {number: Machine(number, tmp_path, wheels) for number in range(1, 6)}
        station = Workstation(tmp_path, {"ssh": ssh_program(tmp_path)})
        for each in hosts.values():
            stack.callback(each.destroy)
            each.boot()
        stack.callback(lambda: [save_journal(station, each, tmp_path) for each in hosts.values()])
        shutil.copytree(wheels / "dist", station.home / "dist")
        yield station, hosts
    assert [log.name for log in tmp_path.glob("*.journal") if "Traceback" in log.read_text()] == []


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
