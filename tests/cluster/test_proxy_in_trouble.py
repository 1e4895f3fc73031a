"""A router that carries, while nodes die, hang and give slots away: clients notice a pause, and no more."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import redis
from pymemcache.client.base import Client

from bench.harness.measure import resident_bytes
from bench.harness.writer import Writer
from client.ports import free_port
from tests.cluster.access import connect, open_socket
from tests.cluster.local import LocalCluster, running_cluster
from tests.cluster.slot_moves import move
from tests.support.oracle import Wire
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]

LOOK = "d3c21d0c2b9ca22f82737626a27bcaf5d288f99f"
CARRIES = ("router-mode=proxy", "router-timeout-ms=8000")


def single(client: redis.Redis, number: int) -> None:
    key = f"single:{number % 100}"
    assert client.set(key, number)
    assert client.get(key) == str(number)


def several(client: redis.Redis, number: int) -> None:
    keys = [f"several:{each}" for each in range(20)]
    assert client.mset(dict.fromkeys(keys, number))
    assert client.mget(keys) == [str(number)] * len(keys)


def pipelined(client: redis.Redis, number: int) -> None:
    with client.pipeline(transaction=False) as pipeline:
        for each in range(50):
            pipeline.set(f"pipelined:{each % 7}", f"{number}:{each}").get(f"pipelined:{each % 7}")
        assert pipeline.execute()[1::2] == [f"{number}:{each}" for each in range(50)]


def transacted(client: redis.Redis, number: int) -> None:
    with client.pipeline() as pipeline:
        for each in range(5):
            pipeline.set(f"{{t{number % 3}}}:{each}", number).hset(f"{{t{number % 3}}}:h", str(each), number)
        pipeline.get(f"{{t{number % 3}}}:4").hlen(f"{{t{number % 3}}}:h")
        assert pipeline.execute()[-2:] == [str(number), 5]


def transacted_or_closed(client: redis.Redis, number: int) -> None:
    """A transaction that was in flight at a failure is not resent, because its answers could change."""
    with suppress(redis.ConnectionError):
        transacted(client, number)


def scripted(client: redis.Redis, number: int) -> None:
    """It tells the text once, as to a server that stays."""
    digest = client.script_load("return redis.call('GET', KEYS[1])") if number == 1 else LOOK
    assert digest == LOOK
    key = f"scripted:{number % 50}"
    assert client.set(key, number)
    try:
        assert client.evalsha_ro(LOOK, 1, key) == str(number)
        with client.pipeline() as pipeline:
            pipeline.execute_command("EVALSHA_RO", LOOK, 1, key)
            assert pipeline.execute() == [str(number)]
    except redis.ResponseError as error:  # a script that was in flight at a crash is not resent
        if "may have been the cause" not in str(error):
            raise


def cached(client: Client, number: int) -> None:
    value = b"%d" % number
    keys = [f"cached:{each}" for each in range(10)]
    assert client.set_many(dict.fromkeys(keys, value), noreply=False) == []
    assert client.get_many(keys) == dict.fromkeys(keys, value)


@contextmanager
def working(cluster: LocalCluster, *, primaries_fail: bool = False) -> Iterator[list[Writer]]:
    """Clients of each kind that write, read what they wrote and try nothing twice. No request may fail."""
    with ExitStack() as stack:
        works = []
        transaction = transacted_or_closed if primaries_fail else transacted
        for work in (single, several, pipelined, transaction, scripted):
            client = connect(cluster.router_port, decode_responses=True, retry=None, socket_timeout=30)
            works.append(partial(work, stack.enter_context(closing(client))))
        if cluster.memcached_port:
            cache = Client(("127.0.0.1", cluster.memcached_port), timeout=30)
            works.append(partial(cached, stack.enter_context(closing(cache))))
        yield [stack.enter_context(Writer(work)) for work in works]


@contextmanager
def hearing(cluster: LocalCluster) -> Iterator[Wire]:
    """Somebody who listens, at the node of the first slots: the router chooses it by the client's number."""
    with open_socket(cluster.router_port) as link, closing(Wire(link)) as wire:
        assert int(wire.call(b"CLIENT", b"ID")[1:]) < 16384 // cluster.shards
        assert wire.call(b"SUBSCRIBE", b"news").endswith(b":1\r\n")
        yield wire


@pytest.mark.alone
def test_dead_and_frozen_primaries_are_not_noticed(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, settings=CARRIES, memcached=True, secured=False) as cluster,
        hearing(cluster) as listener,
        working(cluster, primaries_fail=True) as workers,
        open_socket(cluster.router_port, 30) as blocked,
    ):
        blocked.sendall(b"BLPOP b 0\r\n")  # b is in the first shard
        first = cluster.node(cluster.primaries()[0].port)
        wait_until(lambda: first.info("clients")["blocked_clients"], "the command waits at its node")
        for number, frozen in zip((signal.SIGKILL, signal.SIGSTOP), (False, True), strict=True):
            pid = cluster.pid(cluster.primaries()[0].port)
            os.kill(pid, number)
            if not frozen:
                assert listener.ended(), "who may have missed a message learns so"
            if frozen:
                time.sleep(2)  # longer than its lease
                os.kill(pid, signal.SIGCONT)
            cluster.whole()
        assert cluster.node(cluster.router_port).rpush("b", "x") == 1
        assert blocked.recv(100) == b"*2\r\n$1\r\nb\r\n$1\r\nx\r\n"
    assert max(each.longest_call_s() for each in workers) < 8


@pytest.mark.long
@pytest.mark.alone
def test_pauses_cost_only_time(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, settings=CARRIES, memcached=True, secured=False) as cluster,
        hearing(cluster),
        working(cluster),
        open_socket(cluster.router_port, 30) as blocked,
    ):
        client, primary = cluster.node(cluster.router_port, retry=None), cluster.primaries()[0].port
        blocked.sendall(b"BLMOVE b {b}to LEFT LEFT 0\r\n")  # b is in the first shard
        for ports, pause_s in (([primary], 2.5), ([cluster.router_port], 3), (cluster.all_ports(), 10)):
            with ExitStack() as paused:
                for pid in list(map(cluster.pid, ports)):
                    os.kill(pid, signal.SIGSTOP)
                    paused.callback(os.kill, pid, signal.SIGCONT)
                for port, request in (
                    (cluster.router_port, b"INCR {b}n"),
                    (cluster.memcached_port, b"ma {b}m N0 J1"),
                ):
                    with open_socket(port) as sender:
                        sender.sendall(request + b"\r\n")
                time.sleep(pause_s)
            cluster.whole()
        assert client.mget("{b}n", "{b}m") == [b"3", b"3"]
        assert (client.publish("news", "x"), client.rpush("b", "x")) == (1, 1)
        assert blocked.recv(100) == b"$1\r\nx\r\n"


def test_slots_move_under_clients(tmp_path: Path) -> None:
    """One by one, as redis-cli moves them: half of a slot's keys are here, half are there."""
    with running_cluster(
        tmp_path, shards=2, replicas=0, settings=CARRIES, memcached=True, secured=False
    ) as cluster:
        client = cluster.node(cluster.router_port, decode_responses=True)
        ids = {port: cluster.node(port).execute_command("CLUSTER MYID").decode() for port in cluster.ports}
        with working(cluster):
            wait_until(lambda: client.dbsize() > 100, "there are keys")
            for key in ("several:0", "several:1", "pipelined:0", "pipelined:1", "cached:0", "cached:1"):
                slot = int(client.execute_command("CLUSTER KEYSLOT", key))
                here, there = cluster.ports if slot < 8192 else reversed(cluster.ports)
                move(cluster, slot, here, there, ids)
                move(cluster, slot, there, here, ids)


@pytest.mark.alone
def test_a_node_that_hangs_costs_others_nothing(tmp_path: Path) -> None:
    settings = ("router-mode=proxy", "router-timeout-ms=1500", "cluster-require-full-coverage=no")
    with running_cluster(tmp_path, shards=2, replicas=0, settings=settings) as cluster:
        client = cluster.node(cluster.router_port, decode_responses=True)
        keys = {client.execute_command("CLUSTER KEYSLOT", key) < 8192: key for key in "abcdefgh"}
        hung, well = keys[True], keys[False]
        router, pid = cluster.pid(cluster.router_port), cluster.pid(cluster.port)
        before = resident_bytes(router)
        os.kill(pid, signal.SIGSTOP)
        try:
            links = [cluster.node(cluster.router_port, retry=None) for _ in range(30)]
            answers: list[object] = []

            def flood(link: redis.Redis) -> None:
                with link.pipeline(transaction=False) as pipeline:
                    for _ in range(100):
                        pipeline.set(hung, "x" * 50_000)
                    try:
                        answers.append(pipeline.execute(raise_on_error=False)[-1])
                    except redis.RedisError as error:
                        answers.append(error)

            floods = [threading.Thread(target=flood, args=(link,)) for link in links]
            for thread in floods:
                thread.start()
            for number in range(200):
                began = time.monotonic()
                assert client.set(well, number)
                assert time.monotonic() - began < 1
            assert resident_bytes(router) - before < 100 << 20  # of 150 MB that clients want to say
            for thread in floods:
                thread.join()
            assert all(isinstance(each, redis.RedisError) for each in answers)
            with pytest.raises(redis.ResponseError, match="has not answered"):
                cluster.node(cluster.router_port, retry=None).get(hung)
        finally:
            os.kill(pid, signal.SIGCONT)
        wait_until(lambda: answered(client, hung), "it is back")


def answered(client: redis.Redis, key: str) -> bool:
    try:
        return bool(client.set(key, "back"))
    except redis.RedisError:
        return False


def test_replicas_answer_those_who_only_read(tmp_path: Path) -> None:
    port = free_port()
    with running_cluster(
        tmp_path, settings=(*CARRIES, f"router-reader-port={port}"), secured=False
    ) as cluster:
        reader = cluster.node(port, decode_responses=True)
        assert reader.set("k", "v")

        def read() -> bool:
            return reader.get("k") == "v"

        wait_until(read, "the replica has it")
        replicas = [
            cluster.node(each)
            for each in cluster.ports
            if cluster.node(each).info("replication")["role"] == "slave"
        ]

        def calls() -> int:
            return sum(each.info("commandstats").get("cmdstat_get", {}).get("calls", 0) for each in replicas)

        wait_until(lambda: read() and calls() > 0, "the router is connected to the replica")
        before = calls()
        for _ in range(20):
            read()
        assert calls() == before + 20
