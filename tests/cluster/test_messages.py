"""Channels across a cluster, with a real client: what is published anywhere reaches clients everywhere."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import redis
from redis.cluster import RedisCluster

from tests.cluster.local import LocalCluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@contextmanager
def hearing(client: redis.Redis | RedisCluster, *channels: str, shard: bool = False) -> Iterator[Any]:
    """A subscriber that has been answered."""
    listener = client.pubsub()
    (listener.ssubscribe if shard else listener.subscribe)(*channels)
    for _ in channels:
        confirmed = next_message(listener, shard=shard)
        assert confirmed["type"] in ("subscribe", "ssubscribe")
    try:
        yield listener
    finally:
        listener.close()


def next_message(listener: Any, *, shard: bool = False) -> dict[str, Any]:
    """The next thing that the subscriber is told."""
    take: Callable[..., Any] = listener.get_sharded_message if shard else listener.get_message
    found: list[dict[str, Any]] = []

    def came() -> bool:
        message = take(timeout=0.2)
        if message is not None:
            found.append(message)
        return bool(found)

    wait_until(came, "a message", within_s=20)
    return found[0]


def test_a_message_reaches_clients_of_every_member(cluster: LocalCluster) -> None:
    cluster.whole()
    listeners = []
    for port in cluster.ports:
        listener = cluster.node(port).pubsub()
        listener.subscribe("news")
        assert next_message(listener)["type"] == "subscribe"
        listeners.append(listener)
    for port in cluster.ports:
        assert cluster.node(port).publish("news", f"from {port}") == 1  # those of that node, as in Redis
    wanted = {f"from {port}".encode() for port in cluster.ports}
    for listener in listeners:
        assert {next_message(listener)["data"] for _ in cluster.ports} == wanted
        listener.close()
    assert "cannot relay" not in cluster.logs(1_000)  # as it would for a router, which has no RELAY


def test_the_cluster_client_subscribes_and_publishes(cluster: LocalCluster) -> None:
    with cluster.client(cluster.port) as client, hearing(client, "orders") as listener:
        client.publish("orders", "one")
        assert next_message(listener)["data"] == b"one"


def test_a_shard_channel_stays_within_its_shard(cluster: LocalCluster) -> None:
    with cluster.client(cluster.port) as client:
        node = client.get_node_from_key("jobs")
        members = {address.port: view for address, view in cluster.whole().nodes.items()}
        (replica,) = [each.address for each in members.values() if each.primary_id == members[node.port].id]
        at_replica = cluster.node(replica.port)
        listener = at_replica.pubsub()
        listener.ssubscribe("jobs")
        assert next_message(listener)["type"] == "ssubscribe"
        assert client.spublish("jobs", "heard") == 0  # the primary has no subscriber of its own
        message = next_message(listener)
        assert (message["type"], message["data"]) == ("smessage", b"heard")
        elsewhere = next(port for port in cluster.ports if port not in (node.port, replica.port))
        with pytest.raises(redis.ResponseError, match=r"MOVED|^[0-9]+ "):
            cluster.node(elsewhere).execute_command("SPUBLISH", "jobs", "lost")
        listener.close()


def test_subscribers_outlive_a_failover_of_their_node(cluster: LocalCluster) -> None:
    replica = next(
        port for port in cluster.ports if cluster.node(port).info("replication")["role"] == "slave"
    )
    other = next(port for port in cluster.ports if port != replica)
    with hearing(cluster.node(replica), "news") as listener:
        cluster.node(replica).execute_command("CLUSTER", "FAILOVER")
        wait_until(
            lambda: cluster.node(replica).info("replication")["role"] == "master",
            "the replica leads",
            within_s=20,
        )
        cluster.whole()
        cluster.node(other).publish("news", "still here")
        assert next_message(listener)["data"] == b"still here"


def test_a_shard_subscription_ends_with_its_slot(cluster: LocalCluster) -> None:
    cluster.whole()
    with cluster.client(cluster.port) as client:
        source = client.get_node_from_key("leaving")
        slot = client.keyslot("leaving")
        target = next(each for each in client.get_primaries() if each.name != source.name)
    target_id = cluster.node(target.port).execute_command("CLUSTER", "MYID").decode()
    source_id = cluster.node(source.port).execute_command("CLUSTER", "MYID").decode()
    listener = cluster.node(source.port).pubsub()
    listener.ssubscribe("leaving")
    assert next_message(listener)["type"] == "ssubscribe"
    cluster.node(source.port).execute_command("CLUSTER", "SETSLOT", slot, "NODE", target_id)
    assert next_message(listener)["type"] == "sunsubscribe"
    listener.close()
    wait_until(
        lambda: cluster.node(target.port).execute_command("CLUSTER", "SETSLOT", slot, "NODE", source_id),
        "it is back",
    )
