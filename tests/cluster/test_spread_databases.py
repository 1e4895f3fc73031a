"""spread-databases and the port for plain clients. proxy_differential/databases.py compares the commands."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import redis

from client.ports import free_ports
from client.topology import parse_address
from node.engine.data.flushing import FEW_KEYS
from tests.cluster.access import PASSWORD, client_options, open_socket
from tests.cluster.asking import ask, last, until
from tests.cluster.local import bus_key_of, grapevine, process, running_cluster
from tests.support.oracle import NodeServer, Wire
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("spread"), shards=2, replicas=0) as made:
        yield made


@pytest.fixture
def cluster(running):
    """Empty, with database 0 spread."""
    assert ask(running.proxy_port, "FLUSHALL|CONFIG SET spread-databases 0") == ["OK", "OK"]
    return running


def run(cluster, *words):
    return grapevine(*words, "--port", str(cluster.router_port))


def status(cluster):
    return json.loads(run(cluster, "status", "--json").stdout)


def launcher_says(cluster, text):
    wait_until(lambda: text in (cluster.directory / "launcher.log").read_text(), text)


def test_errors_lead_to_the_remedy(cluster):
    plain, router = cluster.proxy_port, cluster.router_port
    assert last(router, "SELECT 1").endswith(f"port {plain}")
    refusal = last(plain, "SET a 1|RENAME a b")
    assert refusal.startswith("CROSSSLOT Keys in request don't hash to the same slot")
    assert refusal.endswith("run: grapevine database whole 0")
    remedy = refusal.partition("run: grapevine ")[2].split()
    assert run(cluster, *remedy).returncode == 0
    assert ask(plain, "SET a 1|RENAME a b|KEYS *") == ["OK", "OK", ["b"]]
    launcher_says(cluster, "run: grapevine database whole 0")
    assert not any("CROSSSLOT" in each for each in status(cluster)["warnings"])
    assert "is whole" in last(cluster.port, "SET b 1")
    assert "grapevine config set" in last(cluster.port, "CONFIG SET spread-databases 0")


def test_status_notices_a_plain_client_at_the_redirecting_port(cluster):
    assert all(reply.startswith("MOVED") for reply in ask(cluster.router_port, "GET a|GET a"))
    [warning] = [each for each in status(cluster)["warnings"] if "MOVED" in each]
    assert warning.endswith(f"needs port {cluster.proxy_port}.")
    launcher_says(cluster, f"needs port {cluster.proxy_port}.")
    ask(cluster.proxy_port, "GET a")
    assert not any("MOVED" in each for each in status(cluster)["warnings"])


def test_a_value_in_the_configuration_makes_its_own_room():
    with NodeServer("--cluster", "--set", "spread-databases=0 2") as node:
        until(node.port, "CLUSTER ADDSLOTSRANGE 0 16383|SELECT 2|SET a 1", ["OK", "OK"])


def test_cluster_clients_select_the_spread_databases(cluster):
    assert run(cluster, "config", "set", "spread-databases", "0 15").returncode == 0
    assert ask(cluster.port, "SELECT 15|SET b 15") == ["OK", "OK"]
    assert "is whole" in last(cluster.port, "SELECT 14")
    assert last(cluster.proxy_port, "SELECT 15|GET b") == "15"
    assert "database 15 has keys" in run(cluster, "config", "reset", "spread-databases").stderr


def test_no_node_lists_a_whole_database_0_as_empty(cluster):
    ask(cluster.proxy_port, "CONFIG SET spread-databases 1|SET a 1")
    for request in ("DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "MULTI|DBSIZE"):
        assert "database 0 is whole" in last(cluster.port, request)
    assert last(cluster.port, "SELECT 1|DBSIZE") == 0
    assert ask(cluster.proxy_port, "DBSIZE|KEYS *") == [1, ["a"]]


@pytest.mark.parametrize("spread", ["0", "1", "none"])
def test_status_and_helm_test_say_where_cluster_clients_work(cluster, tmp_path, spread):
    ask(cluster.proxy_port, f"CONFIG SET spread-databases {spread}")
    words = ("redis", "127.0.0.1", str(cluster.router_port), str(tmp_path), str(cluster.proxy_port))
    if access := client_options(cluster.router_port):
        (tmp_path / "password").write_text(PASSWORD)
        shutil.copy(access["ssl_ca_certs"], tmp_path / "ca.crt")
    probe = [sys.executable, "-m", "deploy.helm.release_probe", *words]
    for done in (run(cluster, "status"), subprocess.run(probe, capture_output=True, text=True, check=False)):
        assert done.returncode == 0, done.stderr
        assert ("database 0 is whole" in done.stdout) == (spread != "0")

    (router,) = status(cluster)["routers"]
    assert router["cluster"].endswith(f":{cluster.router_port if spread == '0' else cluster.proxy_port}")
    with redis.RedisCluster(*parse_address(router["cluster"]), **access) as client:
        assert client.set("a", "1")


@pytest.mark.parametrize("number", [0, 1])
def test_no_write_slips_between_the_check_and_the_change(cluster, number):
    done = threading.Event()

    def write():
        """The database is mostly empty, so that the first check passes."""
        with closing(cluster.node(cluster.proxy_port, db=number, socket_timeout=60)) as client:
            while not done.wait(0.01):
                client.set("a", 1)
                assert client.getdel("a") == b"1"

    with ThreadPoolExecutor() as pool:
        writer, spread, changes = pool.submit(write), {0}, 0
        try:
            while changes < 6 and not writer.done():
                wanted = " ".join(map(str, spread ^ {number})) or "none"
                try:
                    cluster.node(cluster.proxy_port, socket_timeout=60).config_set("spread-databases", wanted)
                except redis.ResponseError as error:
                    assert "has keys" in str(error)  # noqa: PT017
                else:
                    spread, changes = spread ^ {number}, changes + 1
        finally:
            done.set()
        writer.result()
    assert [each for port in cluster.ports for each in cluster.node(port).info("keyspace")] == []


def test_database_0_reaches_no_other_database(cluster):
    plain = cluster.proxy_port
    ask(plain, "SELECT 2|SET secret 1")
    assert cluster.node(plain).execute_command("ACL SETUSER one on >pw ~* +@all -select +select|1")
    until(plain, "AUTH one pw|SELECT 1|SET a 1", ["OK"] * 3)
    reads = "GET {db2}:secret|MGET a {db2}:secret|EVAL return(redis.call('get',ARGV[1])) 1 {db2} {db2}:secret"
    assert all("reserved for database 2" in each for each in ask(plain, f"AUTH one pw|{reads}")[1:])
    assert "reserved for database 2" in last(plain, "MSETEX 2 a 1 {db2}:secret 2")
    assert last(plain, "AUTH one pw|SELECT 2").startswith("NOPERM")
    for port in (plain, *cluster.ports):
        assert ask(port, "KEYS *|DBSIZE|RANDOMKEY|FLUSHDB") == [[], 0, None, "OK"]
    assert last(plain, "SELECT 2|GET secret") == "1"
    overwrites = [last(port, "RESTORE-ASKING {db2}:secret 0 x REPLACE") for port in cluster.ports]
    assert all("reserved" in each for each in overwrites)
    assert last(plain, "ACL SETUSER three on >pw ~{db3}:* +@all") == "OK"
    until(plain, "AUTH three pw|SELECT 3|SET x 1", ["OK"] * 3)
    assert last(plain, "AUTH three pw|SELECT 2|SET {db3}:x 1").startswith("NOPERM")


def test_an_index_covers_the_keys_of_its_database_only(cluster):
    plain = cluster.proxy_port
    assert last(plain, "FT.CREATE i ON HASH SCHEMA t TAG") == "OK"
    ask(plain, "HSET {db42}:row t x|HSET {db0}:row t x|SELECT 1|HSET row t x")
    assert sorted(last(plain, "FT.SEARCH i @t:{x} NOCONTENT")[1:]) == ["{db0}:row", "{db42}:row"]
    assert ask(plain, "FT.DROPINDEX i DD|DBSIZE|SELECT 1|DBSIZE") == ["OK", 0, "OK", 1]


def test_a_configuration_cannot_take_database_0_from_memcached_clients(tmp_path):
    port, other = free_ports(2)
    settings = ("--set=spread-databases=1", f"--set=memcached-port={other}")
    refused = grapevine(
        "router", f"--port={port}", f"--join=127.0.0.1:{other}", f"--dir={tmp_path}", *settings
    )
    assert (refused.returncode, "need it spread" in refused.stdout + refused.stderr) == (1, True)


def test_without_the_setting_each_router_keeps_its_own_layout(tmp_path):
    settings = ("router-mode=proxy", "cluster-databases=4", "appendonly=no")
    port, saved = free_ports(1).start, str(tmp_path / "saved")
    with running_cluster(
        tmp_path / "cluster", shards=1, replicas=0, settings=settings, secured=False
    ) as made:
        words = [f"--set={each}" for each in (*settings, "cluster-databases=1")]
        where = (f"--port={port}", f"--dir={tmp_path}", "--join", f"127.0.0.1:{made.port}")
        with process("router", *where, *words, bus_key_of(made.directory), log=tmp_path / "log"):
            until(port, "SELECT 1|SET job 1|COPY job other", ["OK", "OK", 1])
            for each in (made.router_port, made.proxy_port):
                assert ask(each, "SET a 1|FLUSHDB|GET a") == ["OK", "OK", None]
            ask(made.router_port, "SET {db42}:x 1")
            assert run(made, "delete", "--match", "*", "--yes").returncode == 0
            assert sorted(last(made.port, "KEYS *")) == ["{db1}:job", "{db1}:other"]
            ask(made.port, "SET {db0}:x 1")
            assert run(made, "backup", "--to", saved).returncode == 0
            ask(made.port, "FLUSHALL")
            restored = run(made, "restore", "--from", saved)
            assert "database 1 is whole" in restored.stdout + restored.stderr
            assert (last(port, "SELECT 1|GET job"), last(made.port, "GET {db0}:x")) == ("1", "1")


@pytest.mark.parametrize("number", [0, 1])
def test_flushdb_of_a_large_database_spares_the_others(cluster, number):
    plain = cluster.proxy_port
    assert last(plain, f"ACL SETUSER flusher reset on >pw{number} +flushdb +select +dbsize") == "OK"
    fill = "for i = 0, ARGV[1] do redis.call('set', '{db2}' .. i, i) end"
    cluster.node(plain, db=number, socket_timeout=60).eval(fill, 1, "{db2}", FEW_KEYS)
    ask(plain, "SELECT 2|SET a 1 EX 900|SELECT 3|SET a 1")
    until(plain, f"AUTH flusher pw{number}|SELECT {number}|FLUSHDB|DBSIZE", ["OK", "OK", "OK", 0])
    assert ask(plain, "SELECT 2|GET a|SELECT 3|GET a")[1::2] == ["1", "1"]


def test_a_client_that_waits_in_a_changed_database_waits_on(cluster):
    with open_socket(cluster.proxy_port, 30) as link, closing(Wire(link)) as wire:
        wire.call(b"SELECT", b"1")
        link.sendall(b"BLPOP jobs 0\r\n")
        wait_until(lambda: any(cluster.node(port).info()["blocked_clients"] for port in cluster.ports))
        assert last(cluster.proxy_port, "CONFIG SET spread-databases 1") == "OK"
        ask(cluster.proxy_port, "SELECT 1|LPUSH jobs x")
        assert link.recv(100).endswith(b"\r\nx\r\n")


def test_status_and_delete_know_each_database(cluster):
    plain = cluster.proxy_port
    ask(plain, "CONFIG SET spread-databases 1|MSET a 1 b 2 c 3|SELECT 1|MSET a 1 b 2|SELECT 2|SET a 1")
    found = status(cluster)
    rows = [(each["number"], each["kind"], each["keys"], each["shard"] > 0) for each in found["databases"]]
    assert rows == [(0, "whole", 3, True), (1, "spread", 2, False), (2, "whole", 1, True)]
    assert found["routers"] == [{"plain": f"127.0.0.1:{plain}", "cluster": f"127.0.0.1:{plain}"}]
    sizes = "DBSIZE|SELECT 1|DBSIZE|SELECT 2|DBSIZE"
    for path, left in (("/1", [3, 0, 1]), ("", [0, 0, 1]), ("/2", [0, 0, 0])):
        done = grapevine("delete", "--yes", "--match", "*", "-u", f"redis://127.0.0.1:{plain}{path}")
        assert done.returncode == 0, done.stderr
        assert ask(plain, sizes)[::2] == left


def test_a_backup_carries_the_setting(cluster, tmp_path):
    plain, saved = cluster.proxy_port, str(tmp_path / "saved")
    ask(plain, "CONFIG SET spread-databases 1|SET a 0|SELECT 1|SET a 1")
    assert run(cluster, "backup", "--to", saved).returncode == 0
    assert ask(plain, "FLUSHALL|CONFIG SET spread-databases 0") == ["OK", "OK"]
    assert run(cluster, "config", "reset", "spread-databases").returncode == 0
    restored = run(cluster, "restore", "--from", saved)
    assert restored.returncode == 0, restored.stderr
    assert ask(plain, "GET a|SELECT 1|GET a") == ["0", "OK", "1"]
    assert last(plain, "CONFIG GET spread-databases")[1] == "1"


def test_the_refusal_says_how_a_database_with_keys_changes_its_kind(cluster):
    plain, change = cluster.proxy_port, "grapevine config set spread-databases 1"
    ask(plain, "MSET a 0 b 0|SELECT 1|MSET a 1 b 1|SELECT 2|SET a 2")
    refusal = " ".join(run(cluster, *change.split()[1:]).stderr.split())
    for line in (
        refusal.partition("run: ")[2].replace("database spread", "database spread --watch 0").split("; ")
    ):
        done = run(cluster, *shlex.split(line)[1:], "--yes")
        assert done.returncode == 0, (line, done.stderr)
    assert last(plain, "RENAME a c|MGET b c") == ["0", "0"]
    assert ask(plain, "SELECT 1|MGET a b|SELECT 2|GET a")[1::2] == [["1", "1"], "2"]


@pytest.mark.long
def test_a_following_cluster_copies_the_setting(cluster, tmp_path):
    ask(cluster.proxy_port, "CONFIG SET spread-databases 1|MSET a 0 b 0|SELECT 1|MSET a 1 b 1")
    with running_cluster(tmp_path / "copy", shards=1, replicas=0) as copy:
        source = (f"rediss://:{PASSWORD}@127.0.0.1:{cluster.port}", "--source-cacert")
        started = run(copy, "follow", "--no-users", *source, str(cluster.directory / "tls" / "ca.crt"))
        assert started.returncode == 0, started.stdout + started.stderr
        until(copy.proxy_port, "MGET a b|SELECT 1|MGET a b", [["0", "0"], "OK", ["1", "1"]])
