"""What `apply` finds out about a running cluster before it changes a parameter or the wheel."""

import zipfile
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from client.inspection.discovery import members_at
from client.inspection.node_view import observe_all
from client.ports import free_port
from client.topology import Address
from deploy.apply import look
from deploy.apply.cluster_file import read_cluster_file
from deploy.apply.comparison import Comparison
from deploy.apply.facts import Host, Unit
from deploy.apply.harms import harms_by_files, harms_to_members
from deploy.apply.user_drift import FileUsers
from deploy.local.access.password import own_config
from deploy.machines.layout import Member
from node.version import GRAPEVINE_VERSION
from tests.cluster.local import running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def seen(tmp_path_factory):
    """The members of a cluster that has a log, 5 MB of keys and no replica."""
    settings = ["appendonly=yes", "maxmemory=1gb", "maxmemory-policy=allkeys-lru"]
    place = tmp_path_factory.mktemp("live")
    own_config(place).touch()  # like the members of `apply`, these start with a file
    with running_cluster(place, shards=1, replicas=0, secured=False, settings=settings) as cluster:
        with cluster.client() as client:
            for number in range(50):
                client.set(f"key{number}", bytes(100_000))
        yield trio.run(members_at, Address("127.0.0.1", cluster.ports[0]))


def described(folder, parameters="", version="", shards=1):
    lines = ['machines = ["10.0.0.1"]', f"shards = {shards}", "replicas = 0"]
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
    cluster = trio.run(look._cluster_at, primary, seen, described(tmp_path, parameters).shared)
    assert cluster.members[primary.address].is_only_copy == is_lost


@pytest.mark.parametrize(
    ("maxmemory", "settings", "evicts"),
    [("2gb", {}, False), ("3mb", {}, True), ("3mb", {"maxmemory": "1000000000"}, True)],
)
def test_a_limit_below_the_members_data_is_a_harm(seen, tmp_path, maxmemory, settings, evicts):
    file = described(tmp_path, f'maxmemory = "{maxmemory}"\nmaxmemory-policy = "allkeys-lru"')
    harms = trio.run(partial(harms_to_members, file, file.shared, seen, settings, grows_first=False))
    assert any(each.destroys for each in harms) == evicts


@pytest.mark.parametrize("grows_first", [False, True])
def test_a_lower_limit_counts_with_the_shards_that_come_before_it(seen, tmp_path, grows_first):
    file = described(tmp_path, 'maxmemory = "3mb"\nmaxmemory-policy = "allkeys-lru"', shards=4)
    harms = trio.run(partial(harms_to_members, file, file.shared, seen, {}, grows_first=grows_first))
    assert any(each.destroys for each in harms) != grows_first


def test_more_shards_come_too_late_for_a_node_above_its_limit(seen, tmp_path):
    file = described(tmp_path, 'maxmemory = "3mb"\nmaxmemory-policy = "allkeys-lru"', shards=4)
    over = {at: replace(each, data_bytes_max=3 << 20) for at, each in seen.items()}
    harms = trio.run(partial(harms_to_members, file, file.shared, over, {}, grows_first=True))
    assert any(each.destroys for each in harms)


@pytest.mark.parametrize(
    ("parameters", "is_stopped", "harm"),
    [
        ('maxmemory = "1mb"', True, "may evict keys at their start"),
        ('maxmemory = "1mb"', False, None),
        ('maxmemory = "2gb"', True, None),
        ("databases = 2", False, "databases 2 and above"),
    ],
)
def test_the_installed_file_tells_what_no_member_can(tmp_path, parameters, is_stopped, harm):
    before = described(tmp_path, 'maxmemory = "1gb"').shared
    found = harms_by_files(before, described(tmp_path, parameters).shared, is_stopped=is_stopped)
    assert [harm in each.text and each.destroys for each in found] == [True] * bool(harm)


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


@pytest.mark.parametrize("answers", [True, False])
def test_a_process_that_the_others_do_not_list_is_compared_too(seen, tmp_path, answers):
    primary = next(at for at, each in seen.items() if each.owned)
    member = Member("node", "one", primary if answers else Address("127.0.0.1", free_port()), "", 0)
    path = tmp_path / "one/etc" / member.config_name
    path.parent.mkdir(parents=True)
    path.write_text("maxmemory 2gb\n")

    file = SimpleNamespace(members=[member], named=frozenset())
    comparison = Comparison(file, tmp_path, {}, {}, (), FileUsers.parse([]))
    hosts = {"one": Host("127.0.0.1", units=[Unit(member.unit, "node", member.address)])}
    (unit,) = trio.run(comparison.with_changes, hosts)["one"].units
    assert ("maxmemory" in {each.name for each in unit.changes}) == answers
    assert any("cannot compare" in each for each in comparison.obstacles) != answers
