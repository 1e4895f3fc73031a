"""What `apply` finds out about a running cluster before it changes a parameter or the wheel."""

import zipfile
from dataclasses import replace

import pytest
import trio

from client.inspection.discovery import members_at
from client.inspection.node_view import observe_all
from client.ports import free_port
from client.topology import Address
from deploy.apply import look
from deploy.apply.cluster_file import read_cluster_file
from deploy.apply.facts import Host, Unit
from node.version import GRAPEVINE_VERSION
from tests.cluster.local import running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def seen(tmp_path_factory):
    """The members of a cluster that has a log, 5 MB of keys and no replica."""
    settings = ["appendonly=yes", "maxmemory=1gb", "maxmemory-policy=allkeys-lru"]
    place = tmp_path_factory.mktemp("live")
    with running_cluster(place, shards=1, replicas=0, secured=False, settings=settings) as cluster:
        with cluster.client() as client:
            for number in range(50):
                client.set(f"key{number}", bytes(100_000))
        yield trio.run(members_at, Address("127.0.0.1", cluster.ports[0]))


def described(folder, parameters="", version=""):
    lines = ['machines = ["10.0.0.1"]', "shards = 1", "replicas = 0"]
    if version:
        zipfile.ZipFile(folder / f"grapevine_cache-{version}-x.whl", "w").close()
        lines.append(f'wheel = "grapevine_cache-{version}-x.whl"')
    (folder / "cluster.toml").write_text("\n".join([*lines, "[parameters]", parameters]))
    return read_cluster_file(folder / "cluster.toml")


@pytest.mark.parametrize(
    ("parameters", "is_lost"),
    [("appendonly = true", False), ("", True), ('appendonly = true\nappenddirname = "other"', True)],
)
def test_a_copy_counts_by_the_files_that_its_next_start_loads(seen, tmp_path, parameters, is_lost):
    primary = next(each for each in seen.values() if each.owned)
    cluster = trio.run(look._cluster_at, primary, described(tmp_path, parameters).shared)
    assert cluster.members[primary.address].is_only_copy == is_lost


@pytest.mark.parametrize(("maxmemory", "evicts"), [("2gb", False), ("2mb", True)])
def test_a_limit_below_the_data_is_a_harm(seen, tmp_path, maxmemory, evicts):
    before = described(tmp_path, 'maxmemory = "1gb"').shared
    after = described(tmp_path, f'maxmemory = "{maxmemory}"').shared
    harms = trio.run(look._harms, before, after, seen)
    assert any(each.destroys for each in harms) == evicts


@pytest.mark.parametrize(
    ("running", "wheel", "says"),
    [
        ("0.13.0", GRAPEVINE_VERSION, ""),
        ("0.13.0", "0.13.0", "name the wheel"),
        ("0.13.0", "", "name the wheel"),
        ("0.12.0", GRAPEVINE_VERSION, "one release at a time"),
    ],
)
def test_the_wheel_fits_this_tool_and_the_running_members(seen, tmp_path, running, wheel, says):
    older = {at: replace(each, version=running) for at, each in seen.items()}
    conflict = next(look._release_conflicts(described(tmp_path, version=wheel), older), "")
    assert (bool(conflict), says in conflict) == (bool(says), True)


@pytest.mark.parametrize("runs", [False, True])
def test_a_firewall_that_rejects_is_not_taken_for_a_stopped_process(runs):
    unit = Unit("grapevine@7000.service", "node", Address("127.0.0.1", free_port()), runs)
    refused = trio.run(observe_all, [unit.address])
    assert bool([*look._locked_out({"one": Host("127.0.0.1", units=[unit])}, refused)]) == runs
