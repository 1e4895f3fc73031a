"""Scans that are under way while their data goes to another process."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import cycle, repeat
from pathlib import Path

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from client.ports import free_port
from foundation.slots import slot_of
from node.engine.requests.reply import ROUTER_NAME
from tests.cluster.access import PASSWORD, client_options
from tests.cluster.group import running_group
from tests.cluster.local import LocalCluster, running_cluster
from tests.cluster.slot_moves import move, until_over
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

# These keys of database 0 share their slot with the whole database 1, so each event meets both.
SLOT = slot_of(b"db1")
NAMES = frozenset(b"n{db1}%d" % number for number in range(2_000)) | {
    b"n%d" % number for number in range(300)
}
LINES = ("SCAN %d MATCH n*", "HSCAN h{db1} %d", "SSCAN s{db1} %d", "ZSCAN z{db1} %d")
CALLS_MAX = 2_000


@dataclass
class Scan:
    """A scan that sends each call to the next of `clients`."""

    clients: Iterator[redis.Redis]
    line: str
    cursor: int = 0
    seen: set[bytes] = field(default_factory=set)

    def advance(self, enough: int) -> None:
        for _ in range(CALLS_MAX):
            self.cursor, found = next(self.clients).execute_command(
                *(self.line % self.cursor).split(), "COUNT", 50
            )
            self.seen.update(each if isinstance(each, bytes) else each[0] for each in found)
            if not self.cursor or len(self.seen) >= enough:
                return
        raise AssertionError(f"{self.line} does not end")


def fill(client: redis.Redis) -> None:
    pairs = dict.fromkeys(NAMES, 1)
    client.mset(pairs)
    client.hset("h{db1}", mapping=pairs)
    client.sadd("s{db1}", *NAMES)
    client.zadd("z{db1}", pairs)


def begin(*turns: Iterator[redis.Redis]) -> list[Scan]:
    scans = [Scan(clients, line) for clients in turns for line in LINES]
    for scan in scans:
        scan.advance(len(NAMES) // 2)
        assert scan.cursor
    return scans


def finish(scans: list[Scan]) -> None:
    for scan in scans:
        scan.advance(2 * len(NAMES))
    assert [(scan.line, len(NAMES - scan.seen)) for scan in scans if scan.seen != NAMES] == []


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    settings = ("router-mode=proxy", "hot-key-replica-ms=1000", "router-timeout-ms=30000")
    with running_cluster(
        tmp_path_factory.mktemp("cluster"), settings=(*settings, f"router-reader-port={free_port()}")
    ) as made:
        for database in (0, 1):
            fill(made.node(made.router_port, db=database))
        assert made.node(made.router_port).wait(1, 30_000) == 1
        yield made


def begin_at_the_proxy(cluster: LocalCluster) -> list[Scan]:
    cluster.whole(60)
    ports = cluster.router_port, int(cluster.settings[-1].partition("=")[2])
    options = client_options(cluster.port)
    return begin(
        *(repeat(cluster.node(port, db=database, **options)) for port in ports for database in (0, 1))
    )


def ports_of(cluster: LocalCluster) -> tuple[int, int, int]:
    """The primary of SLOT, its replica, and another primary."""
    rows = cluster.node(cluster.router_port).execute_command("CLUSTER SLOTS")
    primary, replica = next((row[2][1], row[3][1]) for row in rows if row[0] <= SLOT <= row[1])
    return primary, replica, next(row[2][1] for row in rows if row[2][1] != primary)


def ids_of(cluster: LocalCluster) -> dict[int, str]:
    return {port: cluster.node(port).execute_command("CLUSTER MYID").decode() for port in cluster.ports}


def hand_over(cluster: LocalCluster) -> None:
    replica = ports_of(cluster)[1]
    cluster.node(replica).execute_command("CLUSTER FAILOVER")
    wait_until(lambda: cluster.node(replica).role()[0] == b"master", "the failover")


def crash(cluster: LocalCluster) -> None:
    os.kill(cluster.pid(ports_of(cluster)[0]), signal.SIGKILL)


def restart_shard(cluster: LocalCluster) -> None:
    for pid in [cluster.pid(port) for port in ports_of(cluster)[:2]]:
        os.kill(pid, signal.SIGKILL)
    cluster.whole(60)


def move_at_once(cluster: LocalCluster) -> None:
    source, _, target = ports_of(cluster)
    node = cluster.node(source)
    node.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", ids_of(cluster)[target])
    assert until_over(node)["state"] == b"success"


@pytest.mark.parametrize("event", [hand_over, crash, restart_shard, move_at_once])
def test_scans_at_the_proxy_miss_nothing(
    cluster: LocalCluster, event: Callable[[LocalCluster], None]
) -> None:
    scans = begin_at_the_proxy(cluster)
    event(cluster)
    finish(scans)


def test_scans_follow_a_slot_that_moves_key_by_key(cluster: LocalCluster) -> None:
    cluster.whole(60)
    turns = [repeat(cluster.node(cluster.router_port, db=database)) for database in (0, 1)]
    early = begin(*turns)
    (source, _, target), ids = ports_of(cluster), ids_of(cluster)
    node = cluster.node(source)
    cluster.node(target).execute_command("CLUSTER SETSLOT", SLOT, "IMPORTING", ids[source])
    node.execute_command("CLUSTER SETSLOT", SLOT, "MIGRATING", ids[target])
    keys = node.execute_command("CLUSTER GETKEYSINSLOT", SLOT, 3_500)
    node.execute_command("MIGRATE", "127.0.0.1", target, "", 0, 30_000, "AUTH", PASSWORD, "KEYS", *keys)
    finish(early)
    late = begin(*turns)
    move(cluster, SLOT, source, target, ids)
    finish(late)


def test_a_node_refuses_a_proxy_that_scans_by_an_old_slot_map(cluster: LocalCluster) -> None:
    cluster.whole(60)
    stranger = cluster.node(ports_of(cluster)[2], client_name=ROUTER_NAME.decode())
    with pytest.raises(redis.ResponseError, match="goes to another shard"):
        stranger.execute_command("SCAN", f"+{SLOT << 32}")


def test_scans_at_the_endpoints_of_a_group_miss_nothing(tmp_path: Path) -> None:
    with running_group(tmp_path) as group, ExitStack() as stack:
        ports = group.primary, group.reader, group.reader
        retry = Retry(ConstantBackoff(0.1), 300)
        primary, *readers = (stack.enter_context(group.client(port, retry=retry)) for port in ports)
        fill(primary)
        assert primary.wait(2, 30_000) == 2
        finish(begin(cycle(readers)))
        scans = begin(repeat(primary), cycle(readers))
        group.hurt_primary(signal.SIGKILL)
        finish(scans)
