"""A cluster of `grapevine up` takes what one Redis takes. Each runs on a host of its own."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Event

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from bench.memory_limit import MB
from chaos import launching
from chaos.hosts import HUB, host, inside, ip, name
from deploy.local.record import existing_record
from deploy.local.spawn import grapevine_argv
from deploy.processes import command_line, is_alive, send_signal
from tests.cluster.local import bus_key_of, grapevine, launched
from tests.cluster.namespaces import machines
from tests.support.container import real_container
from tests.support.import_graph import ROOT
from tests.support.peers import program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

HERE, OTHER = 1, 2
PROXY, ROUTER, NODE = 6378, 6379, 7000
SMALL = ("--shards", "1", "--replicas", "0")
OPEN = ("--set=bind=0.0.0.0", "--set=protected-mode=no")


@pytest.fixture(autouse=True)
def _on_a_host(tmp_path):
    with machines(2), inside(HERE):
        yield
    assert [log for log in tmp_path.rglob("*.log") if "Traceback" in log.read_text()] == []


def client(port=PROXY, address="127.0.0.1", **options):
    return redis.Redis(address, port, socket_timeout=60, retry=Retry(NoBackoff(), 0), **options)


def cli(*words):
    return subprocess.check_output(["redis-cli", *map(str, words)], text=True, timeout=60).strip()


def succeed(*words):
    done = grapevine(*map(str, words))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def end(key, number=signal.SIGKILL):
    assert send_signal(key, number)
    wait_until(lambda: not is_alive(key))


def router_in(directory):
    def running():  # a new router may serve before the launcher has written its record
        keys = (each.key for each in existing_record(directory).started if each.kind == "router")
        return next(filter(is_alive, keys), None)

    return wait_until(running, "the router in the record")


def end_router(directory, number):
    end(router_in(directory), number)


@contextmanager
def never_refused(*addresses):
    """Connects to these ports and paths again and again."""
    done = Event()

    def knock():
        while not done.wait(0.1):
            for address in addresses:
                with socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET) as probe:
                    probe.settimeout(60)
                    probe.connect(address if isinstance(address, str) else ("127.0.0.1", address))

    with ThreadPoolExecutor() as pool:
        knocking = pool.submit(knock)
        try:
            yield
        finally:
            done.set()
        knocking.result()


@pytest.mark.parametrize(
    ("options", "ports"),
    [
        pytest.param("--memcached-port 11211", (PROXY, ROUTER, 11211), marks=pytest.mark.extended),
        pytest.param("--fork --cluster-mode disabled", (6379, 6380, 26379), marks=pytest.mark.long),
    ],
)
def test_clients_wait_for_the_next_router(tmp_path, options, ports):
    with tempfile.TemporaryDirectory() as short:
        path = f"{short}/socket"
        with (
            launched(tmp_path, *SMALL, *options.split(), "--set", f"unixsocket={path}"),
            never_refused(path, *ports),
        ):
            for count, number in enumerate((signal.SIGKILL, signal.SIGTERM), 1):
                end_router(tmp_path, number)
                assert cli("-p", ports[0], "INCR", "count") == str(count)
                assert cli("-s", path, "PING") == "PONG"
        assert not Path(path).exists()


@pytest.mark.long
def test_a_restart_under_a_second_launcher_refuses_nobody_and_a_narrower_bind_holds(tmp_path):
    with launched(tmp_path, "--shards", "1", "--tls", "--auth", "--set", "bind=0.0.0.0"):
        with never_refused(PROXY, ROUTER):
            end(existing_record(tmp_path).launcher)
            succeed("up", "--detach", "--dir", tmp_path)
            succeed("restart", "--dir", tmp_path)

        succeed("restart", "--dir", tmp_path, "--set", "bind=127.0.0.1")
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((host(HERE), PROXY))


@pytest.mark.long
def test_a_router_whose_nodes_stall_lets_clients_wait_and_keeps_listening(tmp_path):
    with launched(tmp_path, "--shards", "1", "--set", "cluster-node-timeout=2000"), never_refused(PROXY):
        with ExitStack() as frozen:
            for node in (each.key for each in existing_record(tmp_path).started if each.kind == "node"):
                send_signal(node, signal.SIGSTOP)
                frozen.callback(send_signal, node, signal.SIGCONT)
            waiting = socket.create_connection(("127.0.0.1", PROXY), 8)  # longer than a cut takes to show
            waiting.sendall(b"SET a 1\r\n")
            with pytest.raises(TimeoutError):
                waiting.recv(100)
        with waiting:
            assert waiting.recv(100) == b"+OK\r\n"


def change_address(new):
    ip("-n", name(HERE), "addr", "flush", "dev", "eth0")
    ip("-n", name(HERE), "addr", "add", f"{new}/24", "dev", "eth0")


@pytest.mark.extended
def test_a_change_of_address_disturbs_no_client_and_remote_ones_get_the_new_one(tmp_path):
    new = host(9)
    with launched(tmp_path, "--shards", "1", *OPEN), client() as cache:
        cache.set("a", 1)
        change_address(new)
        assert (cache.incr("a"), cache.wait(1, 0)) == (2, 1)

        with inside(HUB):
            assert cli("-c", "-h", new, "GET", "a") == "2"
            for request in (
                "CLUSTER SLOTS",
                "CLUSTER SHARDS",
                "CLUSTER NODES",
                "ROLE",
                "INFO replication cluster",
            ):
                for port in (NODE, NODE + 1):
                    reply = cli("-h", new, "-p", port, *request.split())
                    assert (new in reply, "127.0.0.1" in reply) == (True, False), reply


@pytest.mark.long
def test_a_group_with_tls_restarts_after_a_change_of_address(tmp_path):
    with launched(tmp_path, "--cluster-mode", "disabled", "--tls", *OPEN):
        tls = ("--tls", "--cacert", tmp_path / "tls/ca.crt")
        cli(*tls, "SET", "a", 1)
        change_address(host(9))
        assert host(9) in cli(*tls, "-p", 26379, "SENTINEL", "get-master-addr-by-name", "mymaster")
        assert host(9) in cli(*tls, "ROLE")
        succeed("restart", "--dir", tmp_path)
        assert cli(*tls, "GET", "a") == "1"


@pytest.mark.long
@pytest.mark.parametrize("joins", [True, False], ids=["join", "meet"])
def test_a_node_on_another_machine_becomes_a_replica(tmp_path, joins):
    words = [
        "node",
        "--cluster",
        "--port",
        str(NODE),
        "--bind",
        host(OTHER),
        "--dir",
        str(tmp_path / "other"),
    ]
    words += ["--join", f"{host(HERE)}:{NODE}"] * joins
    words += [bus_key_of(tmp_path / "cluster"), "--set=protected-mode=no"]
    there = ("-h", host(OTHER), "-p", NODE)
    with ExitStack() as stack:
        stack.enter_context(launched(tmp_path / "cluster", "--shards", "1", *OPEN))
        cli("-p", PROXY, "SET", "a", 1)
        with inside(OTHER):
            other = stack.enter_context(
                launching.ServerProcess("node", grapevine_argv(words), tmp_path / "log")
            )
        other.wait_ready(lambda: "ready: port" in other.log.read_text())
        assert joins or cli("-p", NODE, "CLUSTER", "MEET", host(OTHER), NODE) == "OK"

        wait_until(lambda: cli(*there, "CLUSTER", "NODES").count(f"{host(HERE)}:") == 2)
        assert cli(*there, "CLUSTER", "REPLICATE", cli("-p", NODE, "CLUSTER", "MYID")) == "OK"
        wait_until(lambda: cli(*there, "DBSIZE") == "1")
        assert cli("-p", PROXY, "INCR", "a") == "2"


BINDS = (
    host(HERE), "127.0.0.2", "::1", "::*", "* -::*", "::* *", "localhost ::1", "::1 127.0.0.1",
    "fd00::1 127.0.0.1", f"-10.77.0.99 {host(HERE)} fd00::1",
)  # fmt: skip


def answering(port):
    """The addresses besides 127.0.0.1 at which a cluster client can write."""
    addresses = (host(HERE), "127.0.0.2", "::1", "fd00::1")
    return [
        each
        for each in addresses
        if subprocess.getoutput(f"redis-cli -c -h {each} -p {port} SET a 1") == "OK"
    ]


@pytest.mark.long
@pytest.mark.parametrize("bind", BINDS)
def test_it_answers_where_a_redis_with_that_bind_does(tmp_path, bind):
    ip("-n", name(HERE), "addr", "add", "fd00::1/64", "dev", "eth0", "nodad")
    (tmp_path / "redis.conf").write_text(f'bind {bind}\nport 9000\nprotected-mode no\nsave ""\n')
    with launching.ServerProcess(
        "Redis", [program(), "./redis.conf"], tmp_path / "log", cwd=tmp_path
    ) as peer:
        peer.wait_ready(lambda: "Ready to accept" in peer.log.read_text())
        with launched(
            tmp_path / "cluster", "--fork", *SMALL, "--set", f"bind={bind}", "--set=protected-mode=no"
        ):
            assert answering(PROXY) == answering(ROUTER) == answering(9000) != []


def installed_in(copy):
    """Copies the program, and returns what runs a command. Only `up` uses the copy."""
    for package in ("client", "console", "deploy", "foundation", "gossip", "node", "router"):
        shutil.copytree(ROOT / package, copy / package, ignore=shutil.ignore_patterns("*.c"))
    entry = shutil.copy(ROOT / "grapevine.py", copy)

    def run(words):
        subprocess.run(
            [sys.executable, entry, *words] if words[0] == "up" else grapevine_argv(words), check=True
        )

    return run


@pytest.mark.long
@pytest.mark.parametrize("forks", [False, True])
def test_its_processes_need_none_of_their_files(tmp_path, forks):
    copy, directory = tmp_path / "installed", tmp_path / "cluster"
    run = installed_in(copy)
    with (
        launching.launched(directory, [*SMALL, "--set", "http-port=8000", *["--fork"] * forks], run),
        client() as cache,
    ):
        for file in [*copy.rglob("*.so"), *copy.rglob("*.py")]:
            file.unlink()
        if forks:
            end_router(directory, signal.SIGKILL)
        for request in (
            "JSON.SET j $ {\"t\":\"grapes\"}", "BF.ADD b 1", "VADD v VALUES 2 1 1 e", "EVAL return(1) 0",
            "FT.CREATE i ON JSON SCHEMA $.t AS t TEXT", "FT.SEARCH i grape", "FT.AGGREGATE i *",
        ):  # fmt: skip
            assert cache.execute_command(*request.split())


@pytest.mark.long
def test_a_process_is_forked_until_an_upgrade(tmp_path):
    copy, directory = tmp_path / "installed", tmp_path / "cluster"
    run = installed_in(copy)

    def restart_router():
        end_router(directory, signal.SIGKILL)
        with client() as cache:
            assert cache.ping()
        record, pid = existing_record(directory), router_in(directory).pid
        assert command_line(pid)[2:4] == [str(copy / "grapevine.py"), "router"]
        is_forked = f"PPid:\t{record.launcher.pid}\n" not in Path(f"/proc/{pid}/status").read_text()
        return is_forked, "the next version" in next(directory.glob("router-*/node.log")).read_text()

    with launching.launched(directory, SMALL, run):
        assert restart_router() == (True, False)

        kept = copy / "node/search/words.py"  # it is read, but not imported
        before = kept.stat()
        kept.touch()
        assert restart_router() == (False, False)
        os.utime(kept, ns=(before.st_atime_ns, before.st_mtime_ns))

        with (copy / "router/server.py").open("a") as file:
            file.write("print('the next version', flush=True)\n")
        assert restart_router() == (False, True)


@pytest.fixture
def container():
    """A new cgroup of 512 MB."""
    with real_container(512) as group:
        yield group


@pytest.mark.long
@pytest.mark.parametrize("shards", [1, 3])
def test_its_nodes_evict_within_one_container(tmp_path, container, shards):
    def run(words):
        enter = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', container / "cgroup.procs"]
        subprocess.run([*enter, *grapevine_argv(words)], check=True)

    settings = ["--set", "maxmemory=400mb", "--set", "maxmemory-policy=allkeys-s3fifo"]
    with (
        launching.launched(tmp_path, ["--shards", str(shards), *settings], run),
        client() as cache,
    ):
        for prefix in ("{one shard}", "all shards"):
            for batch in range(1200):
                pipeline = cache.pipeline(transaction=False)
                for number in range(50):
                    pipeline.set(f"{prefix}:{batch}:{number}", bytes(4000))
                assert all(pipeline.execute())
            kept_mb = [int(cli("-p", NODE + shard, "DBSIZE")) * 4000 // MB for shard in range(shards)]
            print(f"after writes to {prefix}, the shards have {kept_mb} MB")
            assert sum(kept_mb) > 30

        assert min(kept_mb) > max(kept_mb) / 3
        assert cache.info("stats")["evicted_keys"] > 0
        run(["status", "--dir", str(tmp_path)])
        assert "SIGKILL" not in (tmp_path / "launcher.log").read_text()
