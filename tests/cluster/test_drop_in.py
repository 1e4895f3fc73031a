"""`grapevine up --drop-in` takes the place of a real Redis: its file, its data, its port and its replies."""

import json
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import trio
from redis import Redis

from chaos.scenarios.watch import way_in
from client.ports import free_ports
from client.topology import Address
from deploy.local.adoption import find_running
from deploy.local.record import existing_record, read_record
from deploy.processes import is_alive, send_signal
from tests.cluster.asking import ask, last, until
from tests.cluster.local import grapevine, launched, running_cluster
from tests.cluster.owned_drop_in import DropIn
from tests.support.newer_differences import known_reason
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs, version
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, needs(SYSTEM)]

PROBES = (
    "CLUSTER INFO|CLUSTER SLOTS|CLUSTER SHARDS|CLUSTER NODES|CLUSTER MYID|CLUSTER KEYSLOT a"
    "|CLUSTER COUNTKEYSINSLOT 1|READONLY|READWRITE|ASKING"
    "|CONFIG GET cluster-enabled|CONFIG GET maxmemory-policy|CONFIG GET databases"
)


@pytest.fixture(scope="module")
def redis():
    with RedisServer() as server:
        yield server


def first_visit(port):
    with suppress(ConnectionError):
        return last(port, "INCR visits")


@pytest.fixture(scope="module")
def port(redis, tmp_path_factory):
    """The application is already knocking while the cluster starts."""
    home, ports = tmp_path_factory.mktemp("drop-in"), free_ports(3)
    _, directory = last(redis.port, "SET visits 41|SELECT 5|RPUSH jobs a|SAVE|CONFIG GET dir")
    shutil.copy(f"{directory}/dump.rdb", home / "old.rdb")
    (home / "redis.conf").write_text(f"port {ports[2]}\ndir {home}\ndbfilename old.rdb\ndaemonize yes\n")

    options = ("--drop-in", "--fork", "--config", str(home / "redis.conf"), "--port", str(ports[0]))
    with ThreadPoolExecutor(1) as pool:
        visit = pool.submit(wait_until, lambda: first_visit(ports[2]), within_s=90)
        with launched(home / "cluster", *options):
            assert visit.result() == 42
            yield ports[2]


def run(port, *words):
    done = grapevine(*words, "--port", str(port))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_any_keys_go_together_in_every_database(port):
    assert ask(port, "COPY visits copy|SELECT 5|RPOPLPUSH jobs taken") == [1, "OK", "a"]


def test_probes_find_a_stand_alone_server(port, redis):
    for line, own, its in zip(PROBES.split("|"), ask(port, PROBES), ask(redis.port, PROBES), strict=True):
        assert own == its or known_reason(
            version(), line.encode().split(), str(own).encode(), str(its).encode()
        )
    assert all(line.count(":") == 1 for line in last(port, "INFO cluster").splitlines()[1:])
    with Redis(port=port, protocol=3) as client:
        assert client.config_get("cluster-*")["cluster-enabled"] == "no"
        assert {"redis_mode": "standalone", "cluster_enabled": 0}.items() <= client.info().items()


def test_status_finds_the_members(port):
    status = json.loads(run(port, "status", "--json"))
    assert sorted(each["role"] for each in status["members"]) == ["primary", "replica", "router"]
    assert status["routers"] == [{"plain": f"127.0.0.1:{port}", "cluster": ""}]


def test_chaos_writes_through_the_proxy(port):
    entry = Address("127.0.0.1", port)
    assert trio.run(way_in, entry, [], 30_000).endpoint == entry


def test_a_typed_bind_leaves_protected_mode_on(tmp_path):
    server = DropIn(tmp_path)
    try:
        server.up("bind 127.0.0.1", options=("--set", "bind=127.0.0.1", "--replicas", "0"))
        for port in (server.ports[0], server.port):
            with Redis(port=port, decode_responses=True) as client:
                assert client.config_get("protected-mode") == {"protected-mode": "yes"}
    finally:
        grapevine("down", "--force", "--dir", str(server.home))


@pytest.mark.extended
def test_tools_work_at_its_port(port, redis, tmp_path):
    ask(port, "SELECT 2|MSET a 1 b 2")
    run(port, "backup", "--to", str(tmp_path / "saved"))
    run(port, "delete", "--db", "2", "--match", "*", "--yes")
    assert last(port, "SELECT 2|DBSIZE") == 0
    run(port, "restore", "--match", "b", "--missing-only", "--from", str(tmp_path / "saved"))
    assert last(port, "SELECT 2|MGET a b") == [None, "2"]
    ask(port, "SELECT 2|DEL b")

    run(port, "config", "set", "spread-databases", "2")
    run(port, "restore", "--yes", "--replace", "--db", "2", "--from", str(tmp_path / "saved"))
    assert last(port, "SELECT 2|MGET a b") == ["1", "2"]
    for line, own, its in zip(PROBES.split("|"), ask(port, PROBES), ask(redis.port, PROBES), strict=True):
        assert own == its or known_reason(
            version(), line.encode().split(), str(own).encode(), str(its).encode()
        )


@pytest.mark.long
def test_a_follower_finds_the_nodes(port, tmp_path):
    with running_cluster(tmp_path, shards=1, replicas=0, secured=False) as new:
        run(new.proxy_port, "follow", f"redis://127.0.0.1:{port}")
        until(new.proxy_port, "GET visits", ["42"])


@pytest.mark.long
def test_it_starts_from_a_log_once_and_keeps_its_shards_and_data(tmp_path):
    with RedisServer("--appendonly", "yes", "--appendfsync", "always") as old:
        _, directory = last(old.port, "SET a stale|SAVE|SET a logged|CONFIG GET dir")
        shutil.copytree(directory, tmp_path / "old")
    lines = f"port {old.port}\ndir {tmp_path / 'old'}\nappendonly yes\nrequirepass secret\n"
    (tmp_path / "redis.conf").write_text(lines)
    home, options = tmp_path / "cluster", ("--drop-in", "--config", str(tmp_path / "redis.conf"))

    with launched(home, *options, "--port", "0"):
        port = existing_record(home).router_port
        assert last(port, "AUTH secret|SET a new GET") == "logged"
        assert grapevine("scale", "--shards", "3", "--dir", str(home)).returncode == 0
    with launched(home, *options):
        assert last(port, "AUTH secret|RENAME a b|GET b") == "new"
        assert existing_record(home).shards == 3


def kill(*keys):
    for key in keys:
        send_signal(key, signal.SIGKILL)
    wait_until(lambda: not any(map(is_alive, keys)))


def router_fails(home, start):
    assert "cannot listen" in grapevine(*start, "--set", "unixsocket=/dev/null/socket").stderr


def launcher_dies(home, start):
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(grapevine, *start)
        wait_until(lambda: (record := read_record(home)) and record.started)
        kill(existing_record(home).launcher)
    assert first.result().returncode == 1
    assert "run grapevine down" in grapevine(*start).stderr


def power_fails(home, start):
    assert grapevine(*start, "--replicas", "0").returncode == 0
    record = existing_record(home)
    kill(record.launcher, *find_running(record.plan(home), record).values())


@pytest.mark.long
@pytest.mark.parametrize("appendonly", ["no", "yes"])
@pytest.mark.parametrize("mishap", [router_fails, launcher_dies, power_fails])
def test_the_data_arrives_whatever_ends_the_first_start(tmp_path, mishap, appendonly):
    with RedisServer("--enable-debug-command", "yes") as old:
        _, directory = last(old.port, "DEBUG POPULATE 1000|SAVE|CONFIG GET dir")
        shutil.copy(f"{directory}/dump.rdb", tmp_path)
    home, ports = tmp_path / "cluster", free_ports(3)
    (tmp_path / "redis.conf").write_text(f"port {ports[2]}\ndir {tmp_path}\nappendonly {appendonly}\n")
    options = ("--drop-in", "--fork", "--config", str(tmp_path / "redis.conf"), "--port", str(ports[0]))

    try:
        mishap(home, ("up", "--detach", "--dir", str(home), *options))
    finally:
        grapevine("down", "--dir", str(home))
    with launched(home, *options):
        assert last(ports[2], "DBSIZE") == 1000


@pytest.mark.long
def test_a_cluster_is_converted_as_the_manual_says(tmp_path):
    with launched(tmp_path, "--fork", "--shards", "1", "--port", "0"):
        record = existing_record(tmp_path)
        last(record.port, "SET a 1")
        run(record.router_port, "database", "whole", "0", "--yes")
        preset = ("--set", "router-mode=proxy", "--set", "router-hide-cluster=yes")
        report = grapevine("restart", "--dir", str(tmp_path), *preset).stdout

        assert f"router-{record.router_port} restarted; router-mode 'redirect' -> 'proxy';" in report
        assert last(record.router_port, "RENAME a b|GET b") == "1"


@pytest.mark.long
@pytest.mark.parametrize("default", ["off", "on >secret ~* &* +@all"])
def test_the_users_of_an_aclfile_keep_their_logins(tmp_path, default):
    (tmp_path / "users.acl").write_text(f"user default {default}\nuser shop on >grapes ~* +@all\n")
    (tmp_path / "redis.conf").write_text(f"dir {tmp_path}\naclfile {tmp_path}/users.acl\n")
    home, options = tmp_path / "cluster", ("--drop-in", "--fork", "--config", str(tmp_path / "redis.conf"))

    for starts in (1, 2):
        with launched(home, *options, "--port", "0"):
            port = existing_record(home).router_port
            assert "NOAUTH" in str(last(port, "GET starts"))
            assert last(port, "AUTH shop grapes|INCR starts") == starts
