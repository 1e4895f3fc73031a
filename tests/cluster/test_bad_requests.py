"""A request that may have ended a node does not reach the next copy. Members' commands are for members."""

import ctypes
import os
import signal
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from redis.exceptions import NoPermissionError, ResponseError

from node.commands import commands_by_name
from tests.cluster.access import open_socket
from tests.cluster.local import running_cluster
from tests.support.oracle import Wire
from tests.support.protocol import request
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

SUSPECTS = [
    ["EVAL_RO return(1) 1 {k}"],
    ["EVAL return(1) 1 {k}"],
    ["FCALL_RO f 1 {k}"],
    ["SORT_RO {k}list"],
    ["SRANDMEMBER {k}set -5"],
    ["JSON.GET {k}json $..a"],
    ["JSON.MGET {k}json other $[?(@.a>1)]"],
    ["VSIM {k}vectors ELE a FILTER .a>1"],
    ["KEYS *"],
    ["FT.SEARCH i *"],
    ["MULTI", "GET {k}", "EVAL_RO return(1) 1 {k}", "EXEC"],
]
ORDINARY = [
    "GET {k}",
    "SET {k} v",
    "MGET {k} other",
    "HGETALL {k}hash",
    "JSON.GET {k}json $.a",
    "SCAN 0 MATCH a*",
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = ("router-mode=proxy", "router-timeout-ms=30000", "lease-ms=3000")
    with running_cluster(tmp_path_factory.mktemp("cluster"), shards=2, settings=settings) as running:
        running.whole()
        yield running


def words_of(line):
    return line.encode().split()


def test_only_ordinary_requests_are_resent_after_a_crash(cluster):
    router = cluster.node(cluster.router_port)
    router.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TAG")
    slot = cluster.node(cluster.port).execute_command("CLUSTER KEYSLOT", "k")
    victim = cluster.primaries()[slot * 2 // 16384].port
    pid = cluster.pid(victim)
    with ExitStack() as stack:
        links = [stack.enter_context(open_socket(cluster.router_port, 60)) for _ in SUSPECTS + ORDINARY]
        wires = [stack.enter_context(closing(Wire(link))) for link in links]
        for wire in wires * 2:  # a request is in flight only once the connections to the nodes exist
            wire.call(b"GET", b"{k}")
            wire.call(b"FT.SEARCH", b"i", b"*")
        for wire, (*queued, _) in zip(wires, SUSPECTS, strict=False):
            wire.pipeline([words_of(line) for line in queued])
        os.kill(pid, signal.SIGSTOP)
        try:
            for link, line in zip(links, [each[-1] for each in SUSPECTS] + ORDINARY, strict=True):
                link.sendall(request(words_of(line)))
            wait_until(lambda: unread_requests(victim) >= 2, "the requests have reached the node")
            for _ in range(20):  # turns in which the router and the other primary pass on the rest
                router.ping()
                cluster.node(next(port for port in cluster.ports if port != victim)).ping()
        finally:
            os.kill(pid, signal.SIGKILL)
        replies = [link.recv(4096) for link in links]
    for lines, reply in zip(SUSPECTS, replies, strict=False):
        assert b"may have been the cause" in reply, lines
    assert not [reply for reply in replies[len(SUSPECTS) :] if reply[:1] in (b"-", b"")]
    successor = cluster.primaries()[slot * 2 // 16384].port
    seen = {name.removeprefix("cmdstat_") for name in cluster.node(successor).info("commandstats")}
    assert "get" in seen
    assert not seen & {"eval_ro", "eval", "fcall_ro", "sort_ro", "srandmember", "vsim", "keys"}


def test_a_proven_script_that_hangs_its_node_gets_an_error(cluster):
    cluster.whole()
    script = b"redis.call('incr', KEYS[1]) while ARGV[1] do end"
    victim = cluster.node(port := cluster.primaries()[0].port)
    pid = cluster.pid(port)
    victim.config_set("busy-reply-threshold", 2000)
    with open_socket(cluster.router_port, 60) as link, closing(Wire(link)) as wire:
        assert wire.call(b"EVAL", script, b"1", b"{b}") == b"$-1\r\n"
        link.sendall(request([b"EVAL", script, b"1", b"{b}", b"for ever"]))
        try:
            with pytest.raises(ResponseError, match="BUSY"):
                wait_until(lambda: victim.get("{b}never"), "the node is busy")
        finally:
            os.kill(pid, signal.SIGKILL)
        assert b"may have been the cause" in link.recv(4096)
    cluster.whole()


@pytest.mark.parametrize("secured", [False, True])
def test_a_proven_script_that_crashes_its_node_at_once_reaches_no_other_copy(tmp_path, secured):
    script = b"redis.call('incr', KEYS[1]) if ARGV[1] then redis.log(3, ARGV[1]) while true do end end"
    call = [b"EVAL", script, b"1", b"k"]
    settings = ("router-mode=proxy", "router-timeout-ms=30000")
    with running_cluster(tmp_path, shards=1, settings=settings, secured=secured) as cluster:
        cluster.whole()
        pid = cluster.pid(cluster.primaries()[0].port)
        log = Path(f"/proc/{pid}/fd/2").resolve()
        with open_socket(cluster.router_port, 60) as link, closing(Wire(link)) as wire:
            assert wire.call(*call) == b"$-1\r\n"
            link.sendall(request([*call, b"the fatal call"]))
            wait_until(lambda: "the fatal call" in log.read_text(), "the script runs")
            # Long before the router would ask whether the node is busy. `kill` could hit another thread.
            assert ctypes.CDLL(None).tgkill(pid, pid, signal.SIGSEGV) == 0

            assert b"may have been the cause" in link.recv(4096)
            assert wire.call(*call) == b"$-1\r\n"
            assert wire.call(b"GET", b"k") == b"$1\r\n2\r\n"


def unread_requests(port):
    """The connections to this port on which bytes wait."""
    with open("/proc/net/tcp") as table:
        rows = [line.split() for line in table][1:]
    return sum(row[1].endswith(f":{port:04X}") and int(row[4].partition(":")[2], 16) > 0 for row in rows)


def test_no_members_command_is_open_to_an_application(cluster):
    rules = ("on", ">secret", "~shop:*", "&shop:*", "+@all", "-@admin", "-@dangerous")
    node = cluster.node(cluster.port)
    node.execute_command("ACL SETUSER", "shop", *rules)
    shop = cluster.node(cluster.port, username="shop", password="secret")
    with pytest.raises(NoPermissionError):
        shop.execute_command("RELAY", "PUBLISH", "billing", "x")
    node.set_response_callback("COMMAND LIST", lambda names, **_: names)
    only_in_clusters = {name.decode() for name in node.execute_command("COMMAND LIST")} - {
        row.name for spec in commands_by_name().values() for row in (spec, *spec.subcommands)
    }
    assert only_in_clusters >= {"relay", "invalidated", "ft._shard"}
    rows = [row for spec in commands_by_name().values() for row in (spec, *spec.subcommands)]
    internal = {row.name: row.arity for row in rows if "members_only" in row.internal_flags}
    assert set(internal) == {row.name for row in rows if row.summary.startswith("Internal")}
    for name, arity in (dict.fromkeys(only_in_clusters, 1) | internal).items():
        words = name.split("|")
        words += ["shop:1"] * (abs(arity) - len(words))
        assert b"no permissions to run" in node.execute_command("ACL DRYRUN", "shop", *words), name
