"""What tests do to the shard of one key."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager

from foundation.slots import slot_of
from tests.cluster.local import LocalCluster
from tests.cluster.slot_moves import until_over
from tests.support.waiting import wait_until


def copies_of(cluster: LocalCluster, key: str) -> list[int]:
    """The ports of its primary and its replica."""
    slot = slot_of(key.encode())

    def listed() -> list[int]:
        rows = cluster.node(cluster.port).execute_command("CLUSTER SLOTS")
        ports = next([node[1] for node in row[2:]] for row in rows if row[0] <= slot <= row[1])
        return ports if len(ports) > cluster.replicas else []

    cluster.whole()
    return wait_until(listed, "a node has heard that the replica is in sync")


def id_of(cluster: LocalCluster, port: int) -> bytes:
    return cluster.node(port).execute_command("CLUSTER MYID")


def hand_over(cluster: LocalCluster, key: str) -> None:
    replica = cluster.node(copies_of(cluster, key)[1])
    replica.execute_command("CLUSTER FAILOVER FORCE")  # it waits until it is in sync, and asks its primary
    assert replica.role()[0] == b"master"


def move_slot(cluster: LocalCluster, key: str, beside: str) -> None:
    source, slot = cluster.node(copies_of(cluster, key)[0]), slot_of(key.encode())
    target_id = id_of(cluster, copies_of(cluster, beside)[0])
    source.execute_command("CLUSTER MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)
    assert until_over(source)["state"] == b"success"


@contextmanager
def frozen(cluster: LocalCluster, port: int) -> Iterator[None]:
    pid = cluster.pid(port)
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)
