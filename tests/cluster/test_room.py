"""The chart's hook, the console and the autoscaler notice that data will not fit, before anything moves."""

import pytest
import redis
import trio

from client.errors import Failed
from client.inspection.discovery import discover
from client.ports import free_ports
from client.topology import Address
from console import scaling
from console.harm import harm_of_action
from deploy.commands import fit_check
from deploy.commands.screen import Screen
from deploy.kubernetes import fit
from deploy.operations.scale_local import scale
from tests.cluster.group import running_group
from tests.cluster.local import running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Two shards with about 7 of 10 MB each."""
    directory = tmp_path_factory.mktemp("room")
    with running_cluster(
        directory, shards=2, replicas=0, settings=("maxmemory=10mb",), secured=False
    ) as made:
        with made.client() as client:
            client.mset_nonatomic({f"key:{number}": "v" * 10_000 for number in range(1_300)})
        yield made


@pytest.fixture
def hook(monkeypatch, tmp_path, capsys):
    """Runs the hook with these ports in place of the pods' names."""

    def run(ports, words):
        places, (closed,) = dict(enumerate(ports)), free_ports(1)
        monkeypatch.setattr(fit, "Address", lambda at, _: Address("127.0.0.1", places.get(int(at), closed)))
        monkeypatch.setattr(fit_check, "PAUSE_S", 0)
        return fit_check.main([*words.split(), "--pods={}", f"--keys={tmp_path}"]), capsys.readouterr().out

    return run


@pytest.mark.parametrize(
    ("words", "fits"),
    [
        ("--shards=2 --maxmemory=9mb", True),
        ("--shards=2 --maxmemory=0", True),
        ("--shards=2 --maxmemory=5mb --tiering-bytes=100000000", True),
        ("--shards=2 --maxmemory=5mb", False),
        ("--shards=2 --maxmemory=10mb --limit-bytes=56000000", False),
        ("--shards=1 --maxmemory=10mb", False),
        ("--shards=1 --maxmemory=1gb", False),
        ("--shards=4 --maxmemory=5mb", False),
    ],
)
def test_the_hook_counts_only_room_that_is_there_throughout(cluster, hook, words, fits):
    status, said = hook(cluster.ports, f"upgrade {words}")
    assert (status, "do not fit" in said) == (int(not fits), not fits), said


@pytest.mark.parametrize(
    ("answering", "words", "expected", "text"),
    [
        (1, "upgrade --shards=2 --maxmemory=9mb", 0, "fits"),
        (1, "upgrade --shards=2 --maxmemory=5mb", 1, "do not fit"),
        (1, "rollback --shards=2 --maxmemory=5mb", 1, "do not fit"),
        (1, "upgrade --shards=1 --maxmemory=9mb", 1, "tell whether"),
        (1, "rollback --shards=1 --maxmemory=9mb", 0, "tell whether"),
        (0, "upgrade --shards=2 --maxmemory=9mb", 1, "tell whether"),
        (0, "rollback --shards=2 --maxmemory=9mb", 0, "tell whether"),
    ],
)
def test_a_shard_that_is_down_does_not_stop_its_repair(cluster, hook, answering, words, expected, text):
    status, said = hook(cluster.ports[:answering], words)
    assert (status, text in said) == (expected, True), said


def test_the_hook_judges_a_replication_group(tmp_path, hook):
    with running_group(tmp_path / "group", replicas=0) as group, redis.Redis(port=group.nodes[0]) as client:
        client.set("key", "v" * 3_000_000)
        assert hook(group.nodes, "rollback --shards=1 --maxmemory=9mb")[0] == 0
        assert hook(group.nodes, "rollback --shards=1 --maxmemory=2mb")[0] == 1


async def test_the_console_warns_also_without_a_launcher(cluster, monkeypatch):
    monkeypatch.setattr(scaling, "_home", lambda _: None)
    _, members = await discover(Address("127.0.0.1", cluster.port))
    for shards, warns in (("1", True), ("3", False)):
        fields = {"shards": shards, "replicas": "0"}
        action = await scaling.plan_scale(fields, members)
        assert ("do not fit" in await harm_of_action("scale", fields, action, members)) == warns


async def test_the_autoscaler_keeps_the_shards_that_the_data_needs(cluster):
    with pytest.raises(Failed, match="the shards stay"):
        await scale(cluster.directory, 1, None, Screen(), trio.Event(), dry_run=False, may_lose=False)
    assert sum(cluster.node(each).dbsize() for each in cluster.ports) == 1_300
