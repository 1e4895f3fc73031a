"""Real processes under maxmemory-clients and memory-limit."""

import socket
import subprocess
from contextlib import ExitStack, suppress
from dataclasses import replace

import pytest
import redis

from bench.fairness import targets
from bench.harness.cgroups import entering, own_cgroup
from bench.harness.client import Client, CommandRefused
from bench.harness.servers import grapevine_kind, running
from bench.memory_limit import MB, STALLS, confined, status_bytes, write
from client.resp import encode_command
from deploy.local.spawn import grapevine_argv
from node.memory.machine import MachineLimit
from tests.cluster.group import running_group
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    # For the router: it passes CONFIG SET on to the nodes.
    options = ["--set", "maxmemory-clients=16mb", "--set", "memory-limit=256mb"]
    with targets(grapevine_kind(), tmp_path_factory.mktemp("clients") / "ours", *options) as found:
        yield found


def node(directory, *settings):
    ours = grapevine_kind()
    options = [f"--set={each}" for each in settings]
    return running(replace(ours, argv=lambda port, home: [*ours.argv(port, home), *options]), directory)


def limited(port, limit="2mb"):
    admin = redis.Redis("127.0.0.1", port)
    admin.config_set("maxmemory-clients", limit)
    admin.config_resetstat()
    return admin


def evicted(admin):
    return admin.info("stats")["evicted_clients"]


def has_made_room(client):
    info = client.info("memory")
    return int(info["used_memory"]) <= int(info["memory_limit_for_data"])


def holding(stack, port, data):
    link = stack.enter_context(socket.create_connection(("127.0.0.1", port), 30))
    with suppress(ConnectionError):
        link.sendall(data)
    return link


@pytest.mark.parametrize("transport", ["plain", "proxy"])
@pytest.mark.parametrize("stall", STALLS)
def test_stalled_clients_are_evicted_and_others_go_on(servers, transport, stall):
    port = servers[transport].busy_port
    with limited(port, "16mb") as admin, ExitStack() as stack:
        before = evicted(admin)
        STALLS[stall](stack, port, 6, 12 * MB if stall == "unread replies" else 6 * MB)
        wait_until(lambda: evicted(admin) > before)
        assert admin.set("still", "served")


NAMES = [b"%d" % number + b"n" * 30_000 for number in range(100)]
HOLDERS = {
    "subscriptions": b"".join(encode_command(b"SUBSCRIBE", name) for name in NAMES),
    "watched keys": b"".join(encode_command(b"WATCH", name) for name in NAMES),
    "tracked prefixes": b"".join(
        encode_command(b"CLIENT", b"TRACKING", b"ON", b"BCAST", b"PREFIX", n) for n in NAMES
    ),
    "tiny queued commands": encode_command(b"MULTI") + encode_command(b"GET", b"a") * 25_000,
    "waiting for keys": encode_command(b"BLPOP", *(b"%d" % key for key in range(10_000)), b"0"),
}


@pytest.mark.parametrize("holder", HOLDERS)
def test_whatever_a_client_holds_counts(servers, holder):
    port = servers["plain"].busy_port
    with limited(port) as admin, ExitStack() as stack:
        link = holding(stack, port, HOLDERS[holder])
        with suppress(ConnectionError):
            while link.recv(MB):
                continue
        assert evicted(admin) == 1


def test_the_largest_goes_first_and_no_evict_protects(servers):
    port = servers["plain"].busy_port
    with limited(port, "0") as admin, ExitStack() as stack:
        sizes = {b"small": MB // 2, b"medium": MB, b"large": 2 * MB, b"protected": 4 * MB}
        links = {}
        for name, size in sizes.items():
            words = encode_command(b"CLIENT", b"NO-EVICT", b"ON" if name == b"protected" else b"OFF")
            words += (
                encode_command(b"CLIENT", b"SETNAME", name) + encode_command(b"SET", b"k", bytes(size))[:-10]
            )
            links[name] = holding(stack, port, words)
        wait_until(lambda: sum(int(each["tot-mem"]) for each in admin.client_list()) > sum(sizes.values()))
        admin.config_set("maxmemory-clients", "2mb")
        assert {each["name"] for each in admin.client_list()} >= {"small", "medium", "protected"}
        assert evicted(admin) == 1
        assert b"maxmemory-clients (2097152 bytes)" in b"".join(iter(lambda: links[b"large"].recv(MB), b""))


def test_memcached_clients_count(servers):
    target = servers["memcached"]
    with limited(target.probe_port) as admin, ExitStack() as stack:
        for _ in range(4):
            holding(stack, target.busy_port, b"set k 0 0 1000000\r\n" + bytes(900_000))
        wait_until(lambda: evicted(admin) >= 2)


def test_a_percentage_follows_maxmemory(servers):
    with limited(servers["plain"].busy_port, "10%") as admin:
        assert admin.config_get("maxmemory-clients") == {"maxmemory-clients": "10%"}
        for maxmemory, expected in ((1000 * MB, 100 * MB), (0, admin.info("memory")["memory_limit"] // 10)):
            admin.config_set("maxmemory", maxmemory)
            assert admin.info("memory")["maxmemory_clients"] == expected
        with pytest.raises(redis.ResponseError, match="less or equal to 100"):
            admin.config_set("maxmemory-clients", "101%")


def test_a_refused_change_keeps_a_percentage_of_memory_limit(tmp_path):
    settings = ("memory-limit=256mb", "maxmemory-clients=25%")
    with node(tmp_path / "node", *settings) as server, redis.Redis("127.0.0.1", server.port) as admin:
        with pytest.raises(redis.ResponseError, match="needs a cluster"):
            admin.config_set("maxmemory", "100mb", "write-durability", "quorum")
        assert admin.info("memory")["maxmemory_clients"] == 64 << 20


def test_a_node_gives_way_and_stays_below_its_limit(tmp_path):
    with node(tmp_path, "memory-limit=128mb") as server, Client(server.port) as client, ExitStack() as stack:
        STALLS["unfinished uploads"](stack, server.port, 12, 8 * MB)
        assert write(client, b"a", 4000, 100 * MB)[b"-OOM"] > 0
        info = client.info("everything")
        assert int(info["evicted_clients"]) >= 10
        assert info["evicted_keys"] == "0"
        assert int(info["mem_account_keys"]) > 32 * MB
        assert b"maxmemory is not set" in client.ask([encode_command(b"MEMORY", b"DOCTOR")])[0]
        assert "maxmemory is not set" in (tmp_path / "server.log").read_text()
        (refused,) = client.lines([encode_command(b"EVAL", b"return #string.rep('x', 6e7)", b"0")])
        assert refused.startswith(b"-")

        client.ask(
            [encode_command(b"CONFIG", b"SET", b"maxmemory", b"1gb", b"maxmemory-policy", b"allkeys-s3fifo")]
        )
        replies = write(client, b"b", 2000, 100 * MB)
        assert replies[b"+OK"] > 0.9 * replies.total()
        assert int(client.info("memory")["used_memory"]) > 32 * MB
        assert status_bytes(server, "VmHWM") < 128 * MB

        client.ask([encode_command(b"CONFIG", b"SET", b"memory-limit", b"0")])
        assert client.integer(b"SETRANGE", b"large", b"%d" % (150 * MB), b"x") > 150 * MB


def test_many_large_queries_at_once_stay_below_the_limit(tmp_path):
    with node(tmp_path, "memory-limit=160mb") as server, Client(server.port) as client, ExitStack() as stack:
        client.ask([encode_command(*b"FT.CREATE i SCHEMA n NUMERIC".split())])
        client.ask([encode_command(b"HSET", b"%d" % n, b"n", b"1", b"t", bytes(20_000)) for n in range(700)])
        client.ask([encode_command(b"JSON.SET", b"j", b"$", b"[%b]" % b",".join([b"1"] * 300_000))])
        search = encode_command(*b"FT.SEARCH i * LIMIT 0 1000".split())
        for query in (search, encode_command(b"JSON.GET", b"j", b"INDENT", b" " * 40, b"$[::-1]")):
            with ExitStack() as readers:
                links = [holding(readers, server.port, query) for _ in range(12)]
                for link in links:
                    with suppress(ConnectionError):  # it reads too late
                        link.recv(1)
        info = client.info("memory")
        assert int(info["memory_limit_queries_refused"]) > 0
        assert b"queries were refused" in client.ask([encode_command(b"MEMORY", b"DOCTOR")])[0]
        assert status_bytes(server, "VmHWM") < 160 * MB
        wait_until(lambda: client.info("memory")["mem_account_queries"] == "0")
        wait_until(lambda: holding(stack, server.port, search).recv(1) == b"*")


@pytest.mark.long
def test_temporary_results_and_large_strings_stay_below_the_limit(tmp_path):
    def attempt(line):
        with ExitStack() as stack:
            link = holding(stack, server.port, encode_command(*line.split()))
            link.settimeout(300)
            with suppress(ConnectionError):
                link.recv(1)
        assert status_bytes(server, "VmHWM") < 128 * MB, line

    with node(tmp_path, "memory-limit=128mb") as server, Client(server.port) as client:
        # The room depends on the size of the interpreter and of our code.
        size_bytes = int(client.info("memory")["memory_limit_for_data"]) * 95 // 100
        assert status_bytes(server, "VmRSS") + 2 * size_bytes > 128 * MB, "a second copy would go unnoticed"
        client.ask([encode_command(b"SETRANGE", b"s", b"%d" % size_bytes, b"x"), encode_command(b"SAVE")])
        assert len(client.ask([encode_command(b"GET", b"s")])[0]) == size_bytes + 1
        client.ask([encode_command(b"DEL", b"s")])
        assert status_bytes(server, "VmHWM") < 128 * MB
        for _ in range(50):
            client.ask([encode_command(b"RPUSH", b"l", *[b"7"] * 100_000)])
        for line in (b"SORT l LIMIT 0 1", b"SORT l STORE d"):
            attempt(line)
        client.ask([encode_command(b"DEL", b"l")])
        assert int(client.info("memory")["memory_limit_queries_refused"]) > 0
        for first in range(0, 160_000, 2000):
            add = encode_command(b"SADD", b"t", *(b"%0200d" % n for n in range(first, first + 2000)))
            wait_until(lambda add=add: client.lines([add])[0].startswith(b":"))  # SORT's pages return first
        for line in (b"SINTER t t", b"SDIFF t x", b"ZUNION 1 t"):
            attempt(line)
        assert client.integer(b"SCARD", b"t") == 160_000
        scripts = (b"return %d --%b" % (number, b"x" * (MB // 4)) for number in range(400))
        with pytest.raises(CommandRefused, match="no headroom for scripts"):
            all(client.ask([encode_command(b"SCRIPT", b"LOAD", script)]) for script in scripts)
        assert status_bytes(server, "VmHWM") < 128 * MB


@pytest.mark.long
def test_endpoints_close_stalled_clients_at_the_router_and_at_the_node(tmp_path):
    with running_group(tmp_path, "--set", "maxmemory-clients=1mb", replicas=0) as group, ExitStack() as stack:
        admin = stack.enter_context(group.client(group.primary))
        router = stack.enter_context(group.client(group.router))
        # The router passes an upload on, so the node holds it.
        upload = holding(stack, group.primary, encode_command(b"SET", b"k", bytes(2 * MB))[:-10])
        wait_until(lambda: evicted(admin) == 1)
        with suppress(ConnectionError):
            assert b"".join(iter(lambda: upload.recv(MB), b"")).startswith(b"-ERR closing the connection")
        # Unread replies wait at the router.
        admin.config_set("maxmemory-clients", 0)
        admin.set("k", bytes(100_000))
        for port in (group.primary, group.reader):
            with ExitStack() as readers:
                before = evicted(router)
                for _ in range(8):
                    holding(readers, port, encode_command(b"GET", b"k") * 300)
                wait_until(lambda before=before: evicted(router) >= before + 4)
                assert admin.strlen("k") == 100_000


def test_a_sync_whose_replica_does_not_read_gives_way_before_keys(tmp_path):
    with node(tmp_path, "memory-limit=128mb", "maxmemory=40mb") as server, Client(server.port) as client:
        write(client, b"a", 4000, 35 * MB)
        with ExitStack() as stack:
            link = holding(stack, server.port, encode_command(b"REPLCONF", b"capa", b"eof"))
            assert link.recv(100) == b"+OK\r\n"  # PSYNC is refused while a reply is pending
            link.sendall(encode_command(b"PSYNC", b"?", b"-1"))
            wait_until(lambda: client.info("stats")["sync_full"] == "1")
            for _ in range(3):
                assert set(write(client, b"a", 4000, 35 * MB)) == {b"+OK"}
            wait_until(lambda: client.info("replication")["connected_slaves"] == "0")
        assert client.info("stats")["evicted_keys"] == "0"
        assert status_bytes(server, "VmHWM") < 128 * MB


def test_large_compressed_values_count_toward_the_limit_of_a_reply(tmp_path):
    keys = [b"k%d" % number for number in range(2000)]
    settings = "memory-limit=128mb", "maxmemory=35mb", "value-compression=yes"
    with node(tmp_path, *settings) as server, Client(server.port) as client, ExitStack() as stack:
        for key in keys:
            client.ask([encode_command(b"SET", key, key.ljust(50_000))])
        link = holding(stack, server.port, encode_command(b"MGET", *keys))
        assert b"bytes of output exceed what memory-limit leaves" in link.recv(1000)
        assert status_bytes(server, "VmHWM") < 128 * MB
        assert client.integer(b"EXISTS", *keys) == len(keys)


@pytest.mark.parametrize(
    ("add", "pop"),
    [("RPUSH", "RPOP"), ("SADD", "SPOP"), ("ZADD", "ZPOPMIN")],
    ids=["list", "set", "sorted set"],
)
def test_a_pop_whose_reply_has_no_room_takes_nothing(tmp_path, add, pop):
    with node(tmp_path, "memory-limit=128mb") as server, redis.Redis(port=server.port) as client:
        count, identity = 0, client.client_id()
        with suppress(redis.OutOfMemoryError):
            while True:
                client.execute_command(add, "k", *[1] * (add == "ZADD"), (b"%d" % count).ljust(7000))
                count += 1

        with pytest.raises(redis.ResponseError, match="the reply is too large"):
            client.execute_command(pop, "k", count)
        assert sum(bool(client.execute_command(pop, "k", 1)) for _ in range(count + 1)) == count
        assert client.client_id() == identity


def test_a_node_refuses_to_wait_for_more_keys_than_fit(tmp_path):
    with node(tmp_path, "memory-limit=128mb") as server, redis.Redis(port=server.port) as client:
        with pytest.raises(redis.OutOfMemoryError, match="its arguments do not fit"):
            client.blpop(list(range(500_000)), 1)
        assert status_bytes(server, "VmHWM") < 128 * MB


def test_a_replica_without_room_for_two_copies_syncs_with_one(tmp_path):
    with (
        node(tmp_path / "first") as first,
        node(tmp_path / "primary") as primary,
        node(tmp_path / "replica", "memory-limit=128mb", "repl-diskless-load=swapdb") as replica,
        Client(primary.port) as writer,
        Client(replica.port) as reader,
    ):
        write(writer, b"new", 4000, 50 * MB)
        with Client(first.port) as old:  # a replica keeps only data that it got from a primary
            write(old, b"old", 4000, 45 * MB)
        reader.ask([encode_command(b"REPLICAOF", b"127.0.0.1", b"%d" % first.port)])
        wait_until(lambda: reader.info("replication")["master_link_status"] == "up")
        reader.ask([encode_command(b"REPLICAOF", b"127.0.0.1", b"%d" % primary.port)])
        wait_until(lambda: reader.info("memory")["memory_limit_syncs_abandoned"] != "0")
        reader.ask([encode_command(b"CONFIG", b"SET", b"repl-diskless-load", b"auto")])
        wait_until(lambda: reader.info("replication")["master_link_status"] == "up")
        assert reader.integer(b"DBSIZE") == writer.integer(b"DBSIZE")


@pytest.mark.skipif(own_cgroup() is None, reason="needs a memory cgroup that it may write to")
def test_the_kernel_does_not_kill_a_node_with_default_settings(tmp_path):
    with confined(own_cgroup(), tmp_path, 128 * MB) as (server, _), Client(server.port) as client:
        assert write(client, b"a", 4000, 200 * MB)[b"-OOM"] > 0
        info = client.info("memory")
        assert (info["memory_limit"], info["memory_limit_source"]) == (str(128 * MB), "cgroup")


def test_without_a_container_the_machine_is_the_limit(tmp_path):
    meminfo = tmp_path / "meminfo"
    meminfo.write_text("MemTotal: 262144 kB\nSwapFree: 0 kB\nAnonPages: 65536 kB\nShmem: 0 kB\n")
    on_machine = [
        "unshare",
        "--mount",
        "sh",
        "-c",
        'mount --bind "$0" /proc/meminfo && exec "$@"',
        str(meminfo),
    ]
    if subprocess.run([*on_machine, "true"], check=False).returncode:
        pytest.skip("needs a mount namespace")

    ours = grapevine_kind()
    kind = replace(ours, argv=lambda port, home: [*on_machine, *ours.argv(port, home)])
    with running(kind, tmp_path / "node") as server, redis.Redis(port=server.port) as client:
        info = client.info("memory")
        assert (info["memory_limit"], info["memory_limit_source"]) == (240 * MB, "machine")
        with pytest.raises(redis.OutOfMemoryError):
            client.eval("for n = 1, 400 do redis.call('SETRANGE', n, 1000000, 'x') end", 0)
        assert status_bytes(server, "VmHWM") < 240 * MB


@pytest.mark.long
@pytest.mark.skipif(own_cgroup() is None, reason="needs a memory cgroup that it may write to")
def test_a_command_in_the_container_of_a_full_node_evicts_nothing(tmp_path):
    settings = "maxmemory=192mb", "maxmemory-policy=allkeys-lru"
    with (
        confined(own_cgroup(), tmp_path, 256 * MB, *settings) as (server, group),
        Client(server.port) as client,
    ):
        write(client, b"a", 1000, 300 * MB)
        client.ask([encode_command(b"CONFIG", b"SET", b"maxmemory", b"193mb")])  # it judges its room now
        wait_until(lambda: has_made_room(client), "the writes' evictions have ended")
        key_count = client.integer(b"DBSIZE")
        status = grapevine_argv(["status", "--port", str(server.port)])
        done = subprocess.run([*entering(group), *status], capture_output=True, text=True, check=False)

        assert str(server.port) in done.stdout, done.stderr
        assert client.integer(b"DBSIZE") == key_count > 100_000


def test_a_sandbox_may_hide_the_machines_memory(tmp_path):
    assert MachineLimit.read(tmp_path / "meminfo") is None


def test_a_router_survives_a_reply_beyond_its_limit(servers):
    target = servers["proxy"]
    with limited(target.busy_port, "0") as admin, ExitStack() as stack:
        # Only the router is to lack room. The node may still hold the buffers of earlier tests.
        admin.config_set("memory-limit", "1gb")
        stack.callback(admin.config_set, "memory-limit", "256mb")
        admin.setrange("huge", 300 * MB, "x")
        link = holding(stack, target.busy_port, encode_command(b"GET", b"huge"))
        assert b"the router's memory-limit" in link.recv(1000)
        link.sendall(encode_command(b"EXISTS", b"huge"))
        assert link.recv(1000) == b":1\r\n"
        assert admin.delete("huge") == 1
