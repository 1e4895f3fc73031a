"""`grapevine restart` loses nothing, and stops at the first process that does not come back."""

import signal
from pathlib import Path

import pytest
from redis.sentinel import Sentinel

from deploy.local.record import read_record
from deploy.processes import send_signal
from tests.cluster.group import Group, running_group
from tests.cluster.local import grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    with running_group(tmp_path_factory.mktemp("group"), "--set", "hz=20", replicas=1) as running:
        yield running


def pids(group: Group) -> set[int]:
    return {group.info(port)["process_id"] for port in (*group.nodes, group.router)}


def test_every_process_restarts_with_the_new_parameters_and_the_data(group: Group, tmp_path: Path) -> None:
    before = pids(group)
    with group.client(group.primary) as client:
        client.mset({f"key:{number}": number for number in range(1000)})
        client.config_set("timeout", 77)
    (tmp_path / "new.conf").write_text("databases 32\n")
    done = grapevine("restart", "--dir", str(group.directory), "--config", str(tmp_path / "new.conf"))
    assert done.returncode == 0, done.stdout + done.stderr
    assert "timeout '77' -> '0'" in done.stdout
    assert not before & pids(group)
    for port in group.nodes:
        with group.client(port) as client:
            assert client.dbsize() == 1000
            assert client.config_get("databases", "hz") == {"databases": "32", "hz": "20"}


@pytest.mark.parametrize(
    ("setting", "reason", "stay"),
    [("hz=x", "cannot be 'x'", 3), ("port=1", "has its own", 3), ("aclfile=absent", "does not exist", 2)],
)
@pytest.mark.long
def test_parameters_that_do_not_work_are_not_kept(group: Group, setting: str, reason: str, stay: int) -> None:
    before, settings = pids(group), read_record(group.directory).settings
    done = grapevine("restart", "--dir", str(group.directory), "--set", setting)
    assert (done.returncode, reason in done.stderr) == (1, True), done.stderr
    group.whole()
    assert (len(before & pids(group)), read_record(group.directory).settings) == (stay, settings)


@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL])
def test_sentinel_clients_always_find_a_primary_while_one_is_replaced(group: Group, fault) -> None:
    group.whole()
    wait_until(lambda: len(group.info(group.primary)["grapevine_in_sync"]) == 2)
    sentinel = Sentinel([("127.0.0.1", group.sentinel)], socket_timeout=10)
    port, key = group.hurt_primary(fault)
    try:
        wait_until(lambda: sentinel.discover_master("mymaster")[1] != port)
    finally:
        send_signal(key, signal.SIGCONT)
        sentinel.sentinels[0].close()


def test_the_only_copy_is_not_restarted(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=1, replicas=0, settings=("appendonly=no", "save=")) as cluster:
        pid = cluster.pid(cluster.port)
        done = grapevine("restart", "--dir", str(tmp_path))
        assert (done.returncode, "--force" in done.stderr, cluster.pid(cluster.port)) == (1, True, pid)
        done = grapevine("restart", "-u", f"redis://127.0.0.1:{cluster.port}")
        assert (done.returncode, "--force" in done.stderr, cluster.pid(cluster.port)) == (1, True, pid)
        advised = grapevine("scale", "--port", str(cluster.router_port), "--replicas", "1", "--dry-run")
        assert "1 node starts" in advised.stdout, advised.stderr
