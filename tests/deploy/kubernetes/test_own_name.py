"""When a node's pod gives clients its DNS name. tests/kubernetes/test_cluster_clients.py has a real DNS."""

import itertools
from types import SimpleNamespace

import pytest
import trio

from deploy.kubernetes import own_name
from deploy.kubernetes.own_name import CACHED_S, DENIED_S, announce_name, note_leaving, wait_to_join
from deploy.kubernetes.pod import _clients_use_names, parser
from gossip.state import STATE_FILE
from node.config.config import Config
from tests.deploy.kubernetes.loopback_pods import LoopbackPods

DOMAIN = "cache.shop.svc.example.internal"
NAME = f"cache-0.{DOMAIN}"
OURS, FORMER = "10.0.0.2", "10.0.0.1"


@pytest.mark.parametrize(
    ("has_moved", "before", "right_from_s", "announced_s"),
    [
        pytest.param(False, None, (0,), 0, id="a restart at the same address"),
        pytest.param(False, None, (12,), 12, id="a new name"),
        pytest.param(False, None, (0, 0, 20), 20, id="one of three servers lags"),
        pytest.param(True, FORMER, (0,), CACHED_S, id="only clients cache"),
        pytest.param(True, FORMER, (70,), 70, id="DNS lags beyond its TTL"),
    ],
)
async def test_the_name_is_announced_when_it_leads_here(
    monkeypatch, autojump_clock, has_moved, before, right_from_s, announced_s
):
    service = SimpleNamespace(has_moved=has_moved, core=SimpleNamespace(meta=SimpleNamespace(host=OURS)))
    member, config = SimpleNamespace(service=service, awaits_name=False), Config.load(None)
    servers = itertools.cycle(right_from_s)

    async def resolve(name):
        assert name == f"{NAME}."
        assert member.awaits_name
        assert not config.text("cluster-announce-hostname")
        if trio.current_time() >= next(servers):
            return [OURS]
        if before is None:
            raise OSError("no such name")
        return [before]

    monkeypatch.setattr(own_name, "resolve", resolve)
    await announce_name(NAME, member, config)

    assert trio.current_time() == announced_s
    assert config.text("cluster-announce-hostname") == NAME
    assert not member.awaits_name


@pytest.mark.parametrize(
    ("volume", "right_from_s", "starts_s"),
    [
        pytest.param("empty", (0,), 0, id="DNS has the name already"),
        pytest.param("empty", (30,), 30 + DENIED_S, id="DNS has denied the name"),
        pytest.param("empty", (0, 0, 0, 0, 20), 20 + DENIED_S, id="one of five servers has"),
        pytest.param("of a member", (30,), 0, id="a restart"),
        pytest.param("left", (30,), 30 + DENIED_S, id="scaled in and out again"),
    ],
)
async def test_only_a_new_node_waits_for_its_name_to_join(
    monkeypatch, autojump_clock, tmp_path, volume, right_from_s, starts_s
):
    servers = itertools.cycle(right_from_s)

    async def resolve(_name):
        if trio.current_time() < next(servers):
            raise OSError("no such name")
        return [OURS]

    monkeypatch.setattr(own_name, "resolve", resolve)
    if volume != "empty":
        (tmp_path / STATE_FILE).touch()
    if volume == "left":
        note_leaving(tmp_path)

    await wait_to_join(NAME, OURS, tmp_path)
    assert trio.current_time() == starts_s

    (tmp_path / STATE_FILE).touch()
    await wait_to_join(NAME, "10.0.0.3", tmp_path)  # its next pod is a member's
    assert trio.current_time() == starts_s


@pytest.mark.parametrize(
    ("words", "has_tls", "uses_names"),
    [
        ("", False, True),
        ("--nodes=cache:7000", False, True),
        ("--nodes=other:7000", False, False),
        ("--set=cluster-announce-ip=192.0.2.1", False, False),
        ("--set=cluster-announce-hostname=mine.example", False, False),
        ("--set=cluster-preferred-endpoint-type=ip", False, False),
        ("--set=cluster-preferred-endpoint-type=hostname", False, True),
        ("--set=spread-databases=none", True, False),
        ("--cluster-mode=disabled", False, False),
        ("--cluster-mode=disabled", True, True),
        ("--cluster-mode=disabled --replicas=0", True, False),
    ],
)
def test_only_nodes_that_clients_find_by_name_wait_for_it(monkeypatch, words, has_tls, uses_names):
    monkeypatch.setattr("socket.getfqdn", lambda: NAME)
    monkeypatch.setenv("POD_IP", OURS)
    usual = ["node", f"--nodes={DOMAIN}:7000", f"--set=cluster-announce-ip={OURS}"]
    options = parser().parse_args([*usual, *words.split()])

    given, domain = Config.load(None, options.set), options.nodes.partition(":")[0]
    assert _clients_use_names(given, options, domain, has_tls=has_tls) == uses_names


@pytest.mark.slow
def test_a_pod_at_a_new_address_serves_by_that_and_is_not_ready(tmp_path):
    def hosts(number=0):
        (shard,) = pods.call(number, "CLUSTER", "SLOTS") or [[]]
        return {each[0].decode() for each in shard[2:]}

    with LoopbackPods(tmp_path, 1) as pods:
        pods.start(0)
        pods.start(1)
        pods.wait(lambda: pods.page(1, "readyz") and len(hosts()) == 2, "both are ready")
        assert hosts() == {"pods-0.pods", "pods-1.pods"}

        primary = pods.wait_in_sync()
        pods.kill(1 - primary)
        (tmp_path / str(1 - primary)).rename(tmp_path / "2")
        pods.start(2)
        pods.wait(lambda: hosts(primary) == {f"pods-{primary}.pods", pods.host(2)}, "the replica's return")
        assert not pods.page(2, "readyz")
