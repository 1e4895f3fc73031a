"""The Sentinel port: who may order a failover, and when clients are told of a primary."""

from __future__ import annotations

import subprocess
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from client.ports import free_port
from client.topology import Address
from node.network.client_ports import ClientPorts
from router.endpoints import PrimaryWatch
from router.sentinel import Sentinel
from router.sentinel_peers import SentinelPeers
from tests.node.replication.parts import Client
from tests.router.scripted_cluster import ScriptedCluster
from tests.support.in_process import call, code_of, pipeline
from tests.support.oracle import Ours
from tests.support.peers import needs, program
from tests.support.waiting import until

DEAD = {"status": "dead"}
FAILOVER, WHERE = "SENTINEL FAILOVER m", "SENTINEL GET-MASTER-ADDR-BY-NAME m"
GUARDED = (FAILOVER, "CLIENT LIST", "CLIENT KILL ID 999999", "CLIENT PAUSE 0")


@pytest.fixture
async def port(nursery):
    cluster, address = await ScriptedCluster().start(nursery), Address("127.0.0.1", free_port())
    router, watch = Ours(f"sentinel-port={address.port}", "sentinel-master-name=m"), PrimaryWatch(cluster)
    sentinel = Sentinel(
        cluster,
        router.config,
        watch,
        router.users,
        ClientPorts(router.config, router.pump),
        SentinelPeers(cluster, router.config),
    )
    await nursery.start(sentinel.run)
    return SimpleNamespace(address=address, cluster=cluster, watch=watch, router=router, sentinel=sentinel)


@needs("valkey-9")
async def test_each_name_that_valkey_gives_a_subcommand_is_answered(port, tmp_path):
    (file := tmp_path / "sentinel.conf").write_text(f"port {(own := free_port())}\nbind 127.0.0.1\n")
    async with trio.open_nursery() as nursery:
        start = partial(trio.run_process, stdout=subprocess.PIPE, check=False, cwd=tmp_path)
        valkey, said = await nursery.start(start, [program("valkey-9"), file, "--sentinel"]), b""
        while b"Sentinel ID" not in said:
            said += await valkey.stdout.receive_some() or pytest.fail(said.decode())
        theirs, ours = [
            {row[0]: row[1] for row in (await call(each, "COMMAND INFO sentinel"))[0][9]}
            for each in (Address("127.0.0.1", own), port.address)
        ]
        nursery.cancel_scope.cancel()

    lacking = {name.removeprefix(b"sentinel|") for name in theirs.keys() - ours.keys()}
    assert lacking == {b"debug", b"info-cache", b"pending-scripts", b"simulate-failure"}
    address = f"127.0.0.1 {port.cluster.ports['a']}"
    for old, new in (
        ("MASTERS", "PRIMARIES"),
        ("MASTER m", "PRIMARY m"),
        ("GET-MASTER-ADDR-BY-NAME m", "GET-PRIMARY-ADDR-BY-NAME m"),
        (f"IS-MASTER-DOWN-BY-ADDR {address} 0 *", f"IS-PRIMARY-DOWN-BY-ADDR {address} 0 *"),
    ):
        assert await call(port.address, f"SENTINEL {new}") == await call(port.address, f"SENTINEL {old}")

    assert ours[b"sentinel|failover"] == theirs[b"sentinel|failover"]
    assert code_of(await call(port.address, f"{FAILOVER} OTHER")) == "ERR"
    assert await call(port.address, f"{FAILOVER} COORDINATED") == b"OK"


def fields(reply):
    return {name.decode(): value.decode() for name, value in zip(reply[::2], reply[1::2], strict=True)}


@pytest.mark.parametrize("rules", ["~* &* +@read", "~* &* +@all -@dangerous", "~a &* +@all"])
async def test_a_user_with_limited_rights_may_only_ask(port, rules):
    for name, password, login in (
        ("app", ">pw", "AUTH app pw"),
        ("app", ">pw", "HELLO 2 AUTH app pw"),
        ("default", "nopass", "PING"),
    ):
        port.router.users.set_user(name, ["reset", "on", password, *rules.split()])
        _, where, *refused = await pipeline(port.address, login, WHERE, *GUARDED)
        assert (where[0], set(map(code_of, refused))) == (b"127.0.0.1", {"NOPERM"})
    assert port.cluster.topology.shards["s"].successor == ""


async def test_a_failover_needs_the_password_and_picks_the_most_current_replica(port):
    port.router.config.set_many([("requirepass", "pw")])
    port.cluster.change(b={"offset": 9})
    replies = await pipeline(port.address, "CLIENT SETNAME n", "AUTH wrong", *GUARDED, "AUTH pw", FAILOVER)
    assert list(map(code_of, replies)) == [b"OK", "WRONGPASS", *["NOAUTH"] * len(GUARDED), b"OK", b"OK"]
    await until(lambda: port.cluster.topology.shards["s"].successor)
    assert port.cluster.topology.shards["s"].successor == "b"
    assert code_of((await pipeline(port.address, "AUTH pw", FAILOVER))[1]) == "INPROG"
    assert b"sentinel" in await call(port.address, "HELLO 2")


async def test_open_connections_follow_changes_of_their_user(port):
    users = port.router.users
    users.set_user("admin", ["on", ">pw", "~*", "&*", "+@all"])
    async with await trio.open_tcp_stream(port.address.host, port.address.port) as stream:
        admin = Client(stream)
        await admin(b"AUTH", b"admin", b"pw")
        assert b"user=admin" in await admin(b"CLIENT", b"LIST")
        users.set_user("admin", ["-@dangerous"])
        assert str(await admin(b"CLIENT", b"LIST")).startswith("NOPERM")
        users.delete(["admin"])
        with pytest.raises(trio.BrokenResourceError):
            await admin(b"PING")


async def test_the_port_follows_protected_mode_and_maxclients(port):
    for value in ("yes", "no"):
        port.router.config.set_many([("protected-mode", value), ("maxclients", "7")])
        assert (port.sentinel.pump.protected_mode, port.sentinel.pump.max_clients) == (value == "yes", 7)


@pytest.mark.parametrize("change", [{"a": DEAD}, {"b": DEAD, "c": {"offset": -1}}])
async def test_a_failover_needs_a_living_primary_and_a_replica_with_data(port, change):
    port.cluster.change(**change)
    assert code_of(await call(port.address, FAILOVER)) == "NOGOODSLAVE"


async def test_a_failover_passes_over_replicas_with_priority_0(port):
    port.cluster.change(b={"offset": 9, "promotable": False}, c={"promotable": False})
    assert code_of(await call(port.address, FAILOVER)) == "NOGOODSLAVE"
    port.cluster.change(b={"offset": 9, "promotable": False}, c={"promotable": True})
    assert await call(port.address, FAILOVER) == b"OK"
    await until(lambda: port.cluster.topology.shards["s"].successor)
    assert port.cluster.topology.shards["s"].successor == "c"


async def test_clients_can_neither_announce_a_primary_nor_configure_one(port):
    replies = await pipeline(
        port.address, "PUBLISH +switch-master x", "SENTINEL set m quorum 1", "SENTINEL REMOVE", FAILOVER + "x"
    )
    for reply, text in zip(
        replies, ("Only HELLO", "SENTINEL SET:", "SENTINEL REMOVE:", "No such master"), strict=True
    ):
        assert text in reply.text


async def test_without_a_majority_no_primary_is_named(port):
    port.cluster.change(c=DEAD)
    assert (await call(port.address, "SENTINEL CKQUORUM m")).startswith(b"OK 2")
    assert await pipeline(port.address, WHERE, WHERE + "x") == [
        [b"127.0.0.1", b"%d" % port.cluster.ports["a"]],
        None,
    ]
    port.cluster.reaches_majority = False
    assert list(map(code_of, await pipeline(port.address, WHERE, "SENTINEL CKQUORUM m"))) == [
        None,
        "NOQUORUM",
    ]
    assert "down" in fields(await call(port.address, "SENTINEL MASTER m"))["flags"]
    port.cluster.reaches_majority = True
    port.cluster.change(b=DEAD)
    assert code_of(await call(port.address, "SENTINEL CKQUORUM m")) == "NOQUORUM"


@pytest.mark.parametrize(
    ("change", "masters", "down"), [({}, 1, 0), ({"a": DEAD}, 1, 1), ({"ranges": ()}, 0, 0)]
)
async def test_every_query_describes_the_same_state(port, change, masters, down):
    async def ask(words):
        return await call(port.address, f"SENTINEL {words}")

    port.cluster.change(**change)
    assert (
        len(await ask("MASTERS")) == await ask("RESET *") == bool(await call(port.address, WHERE)) == masters
    )
    assert (await ask("RESET x"), await ask("MYID"), await ask("FLUSHCONFIG")) == (0, b"r", b"OK")
    assert len(await ask("HELP")) > 10
    assert await call(port.address, "ROLE") == [b"sentinel", [b"m"] * masters]
    for name, expected in (("a", down), ("b", 0)):
        assert await ask(f"IS-MASTER-DOWN-BY-ADDR 127.0.0.1 {port.cluster.ports[name]} 0 *") == [
            expected,
            b"*",
            0,
        ]
    info = (await call(port.address, "INFO")).decode()
    assert f"sentinel_masters:{masters}" in info
    assert (info.count("status=odown"), info.count("slaves=2,sentinels=1")) == (down, masters)
    for word in ("REPLICAS", "SLAVES"):
        reply = await ask(f"{word} m")
        assert len(reply) == 2 if masters else "No such master" in reply.text


async def test_a_new_primary_is_announced_only_when_it_serves(port):
    async with await trio.open_tcp_stream(port.address.host, port.address.port) as stream:
        subscriber = Client(stream)
        await subscriber(b"SUBSCRIBE", b"+switch-master")
        port.cluster.change(shards={"s": "bac"})
        for port.watch.serves, first in ((False, b"pong"), (True, b"message")):
            port.watch.touch()
            await trio.testing.wait_all_tasks_blocked()
            assert (await subscriber(b"PING"))[0] == first


async def test_only_living_routers_are_listed_as_sentinels(port):
    for replies in port.cluster.replies.values():
        replies["INFO cluster"] = "grapevine_sentinel_port:26379"
    for status, listed in (("alive", ["26379"]), ("dead", [])):

        async def is_current(listed=listed):
            return [
                fields(each)["port"] for each in await call(port.address, "SENTINEL SENTINELS m")
            ] == listed

        port.cluster.change(free="x", x={"kind": "router", "status": status})
        await until(is_current)


async def test_a_dead_primary_is_flagged_once_its_election_takes_too_long(port, mock_clock):
    async def is_flagged(after_s, **change):
        port.cluster.change(**change)
        for seconds in (0, after_s):
            mock_clock.jump(seconds)
            port.watch.touch()
            await trio.testing.wait_all_tasks_blocked()
        return "down" in fields(await call(port.address, "SENTINEL MASTER m"))["flags"]

    for _ in range(2):
        assert not await is_flagged(100, a={})
        assert not await is_flagged(0.1, a=DEAD)
        assert await is_flagged(100)


async def test_a_password_from_the_configuration_holds_from_the_start(port, nursery):
    address = Address("127.0.0.1", free_port())
    router = Ours(f"sentinel-port={address.port}", "requirepass=pw")
    ports, peers = ClientPorts(router.config, router.pump), SentinelPeers(port.cluster, router.config)
    await nursery.start(Sentinel(port.cluster, router.config, port.watch, router.users, ports, peers).run)
    assert code_of(await call(address, FAILOVER)) == "NOAUTH"
    assert b"redis_mode:sentinel" in await call(address, "INFO sentinel")
