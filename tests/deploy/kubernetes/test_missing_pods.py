"""Real pods that get SIGTERM together, or are lost."""

import shutil
from contextlib import suppress
from functools import partial

import pytest
import redis

from client.ports import free_ports
from tests.deploy.kubernetes.loopback_pods import LoopbackPods

pytestmark = [pytest.mark.slow, pytest.mark.long]


def voters_at(pods, number):
    return int((pods.call(number, "CLUSTER INFO") or {}).get("cluster_voters", 0))


def write_at(host, port):
    with suppress(redis.RedisError), redis.Redis(host, port, retry=None, socket_timeout=1) as client:
        return client.set("ours", 1)
    return False


def test_a_replica_serves_after_its_primary_and_the_router_have_stopped(tmp_path):
    # The long lease keeps a member on a busy machine from being taken for gone.
    # It also gives the votes two leases to move, which takes some twenty writes to a disk that may be busy.
    with LoopbackPods(tmp_path, 1, "lease-ms=10000", "shutdown-timeout=40") as pods:

        def start(*numbers):
            for number in numbers:
                pods.start(number, kind="router" if number == 2 else "node")
            pods.wait(lambda: all(pods.page(each, "readyz") for each in range(3)), "ready pods")
            pods.wait(
                lambda: all(voters_at(pods, each) == 3 for each in range(3)),
                "the voters",
            )

        start(0, 1, 2)
        primary = pods.wait_in_sync()
        assert pods.call(primary, "SET", "kept", "1")
        for number in (primary, 2):
            pods.processes[number].terminate()
        assert [pods.processes[number].wait(60) for number in (primary, 2)] == [0, 0]
        assert voters_at(pods, 1 - primary) == 1, pods.log()
        assert pods.call(pods.primary(), "GET", "kept") == b"1"
        start(primary, 2)


def test_routers_refuse_a_stranger_at_a_lost_pods_address_until_the_shard_is_started_anew(tmp_path):
    (tmp_path / "other").mkdir()
    with (
        LoopbackPods(tmp_path, 0, "router-timeout-ms=500") as pods,
        LoopbackPods(tmp_path / "other", 0) as other,
    ):
        pods.start(0)
        ports = proxy_port, relay_port = free_ports(2)
        pods.settings += (f"router-proxy-port={proxy_port}", f"router-primary-port={relay_port}")
        for number in (1, 2):
            pods.start(number, kind="router")

        def writes():
            return [write_at(pods.host(1), port) for port in ports]

        pods.wait(lambda: all(writes()), "writes at the router")
        pods.wait(lambda: all(voters_at(pods, each) == 3 for each in range(3)), "the voters")
        lost = pods.call(0, "CLUSTER", "MYID")
        pods.kill(0)
        pods.wait(lambda: b"master,fail " in pods.call(1, "CLUSTER", "NODES"), "the verdict")
        (tmp_path / "keys").write_text("0123456789abcdef" * 4)
        other.port, other.settings = pods.port, (f"gossip-key-file={tmp_path / 'keys'}",)
        other.start(0)
        other.primary()
        assert not any(writes())
        assert other.call(0, "EXISTS", "ours") == 0
        other.kill(0)

        shutil.rmtree(tmp_path / "0")
        pods.replicas = 1  # a sole node would found a new cluster
        pods.start(0)
        for words in (("REPLICATE", lost), ("FAILOVER", "TAKEOVER"), ("FORGET", lost)):  # as in the guide
            pods.wait(partial(pods.call, 0, "GRAPEVINE", "CLUSTER", *words), words[0])
        pods.wait(lambda: all(writes()), "writes to the new pod")
