"""After the same requests, `stats` counts what a real memcached counts: at a node, and at a shared port."""

from __future__ import annotations

from contextlib import ExitStack, closing

import pytest
import redis

from client.ports import free_port
from deploy.local.record import read_record
from tests.cluster.local import threaded_cache
from tests.support.certificates import Authority
from tests.support.memcached import Wire, needs_memcached, node, real_memcached
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, needs_memcached]

CLIENTS = 20  # so that each router gets some
# No incr follows a get: memcached 1.6.38 would count a new item, because the unsent reply holds the old one.
REQUESTS = (
    "set K 0 0 1|5|incr K 1|incr absent 1|decr K 1|decr absent 1|get K absent|touch K 100|touch absent 100|"
    "cas absent 0 0 1 1|x|cas K 0 0 1 999999999999|x|add K 0 0 1|x|append K 0 0 1|x|mg K v|"
    "mg K T100|mg absent T100|mg K:made N100|ma K:number N100|ms K 1 MP|x|me absent|gat 100 K absent|"
    "set gone 0 0 1|x|delete gone|delete absent|"
)
# These describe the program or the moment.
OWN = {"pid", "uptime", "time", "version", "rusage_user", "rusage_system", "threads", "max_connections"}
OWN |= {"connection_structures", "limit_maxbytes", "bytes"}


def stats(wire, group=""):
    lines = wire.ask(f"stats {group}\r\n".encode()).decode().splitlines()
    return dict(line.split(" ", 2)[1:] for line in lines if line.startswith("STAT "))


def counted(port):
    """The figures after the requests, of which half come from clients that have left."""
    with ExitStack() as stack:
        watcher = stack.enter_context(closing(Wire(port)))
        wait_until(lambda: stats(watcher)["curr_connections"] == "1")
        watcher.ask(b"get before\r\n")
        assert watcher.ask(b"stats reset\r\n").startswith(b"RESET\r\n")
        watcher.ask(b"flush_all 1000\r\n")

        wires = [stack.enter_context(closing(Wire(port))) for _ in range(CLIENTS)]
        for number, wire in enumerate(wires):
            wire.ask(REQUESTS.replace("K", f"key:{number}").replace("|", "\r\n").encode())
        for wire in wires[::2]:
            assert wire.ask(b"quit\r\n") == b""

        figures = stats(watcher)
        addresses = {value for name, value in stats(watcher, "conns").items() if name.endswith(":addr")}
        figures["addresses"] = len(addresses - {f"tcp:127.0.0.1:{port}"})
        figures["slabs"] = stats(watcher, "slabs")["active_slabs"]
        assert stats(watcher, "settings")["tcpport"] == str(port)
        return figures


def check(port):
    with real_memcached() as real:
        theirs = counted(real.port)
    ours = counted(port)
    names = ours.keys() - OWN
    assert {name: ours[name] for name in names} == {name: theirs[name] for name in names}
    return ours


def test_a_node_counts_as_memcached():
    with node() as server:
        check(server.port)


@pytest.mark.extended
def test_the_routers_of_a_port_count_as_one_memcached(tmp_path):
    with threaded_cache(tmp_path, 2) as port:
        assert check(port)["threads"] == "2"


@pytest.mark.extended
def test_routers_with_both_kinds_of_port_ask_each_other_over_tls(tmp_path):
    authority = Authority(tmp_path, "ca")
    certificate, key = authority.vouch("member")
    files = ("tls-cert-file", certificate, "tls-key-file", key, "tls-ca-cert-file", authority.file)

    with threaded_cache(tmp_path / "cache", 2) as port, ExitStack() as stack:
        started = read_record(tmp_path / "cache").started
        members = [stack.enter_context(redis.Redis(port=int(each.name.split("-")[1]))) for each in started]
        for member in members:
            member.execute_command("GRAPEVINE", "CONFIG", "LOCAL", *files, "tls-port", free_port())
        for member in members:
            member.execute_command("GRAPEVINE", "CONFIG", "LOCAL", "tls-cluster", "yes")

        wires = [stack.enter_context(closing(Wire(port))) for _ in range(CLIENTS)]
        wait_until(lambda: {stats(wire)["curr_connections"] for wire in wires} == {str(CLIENTS)})


def test_redis_clients_do_not_count_and_either_reset_clears_the_evictions():
    port = free_port()
    with (
        node("maxmemory=1mb", "maxmemory-policy=allkeys-lru", redis_port=port) as server,
        server.connect() as wire,
        redis.Redis(port=port) as other,
    ):
        for reset in (lambda: wire.ask(b"stats reset\r\n"), other.config_resetstat):
            for number in range(50):
                other.set(number, bytes(50_000))
            before = stats(wire)
            assert int(before["evictions"]) > 0
            assert int(before["bytes_read"]) < 1_000

            reset()
            after = stats(wire)
            assert (after["evictions"], after["total_connections"]) == ("0", "0")
