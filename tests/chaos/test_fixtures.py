"""The pytest fixtures that the package brings: here, and in a project of somebody else."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

from chaos.fixtures.resets import RESETS
from deploy.processes import identify, is_alive
from node.shard_state import KINDS
from pytest_grapevine import Grapevine, GrapevineError
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
KEYS = {f"key:{number}": b"%d" % number for number in range(30)}
LIBRARY = "#!lua name=left\nredis.register_function('over', function() return 1 end)"


@pytest.fixture(scope="module")
def _grapevine_servers():
    """As the plugin's own, but the servers end with this module."""
    servers = {kind: Grapevine(kind) for kind in ("node", "cluster")}
    yield servers
    for server in servers.values():
        server.close()


def plain(server, **options) -> redis.Redis:
    return redis.Redis(server.host, server.port, retry=Retry(NoBackoff(), 0), **options)


def owner(cluster, key: str) -> int:
    with RedisCluster.from_url(cluster.url) as client:
        return client.get_node_from_key(key).port


@pytest.mark.extended
@pytest.mark.parametrize("fault", ["kill_primary", "failover"])
def test_the_replica_of_the_named_key_takes_over_with_all_writes(grapevine_cluster, fault):
    with plain(grapevine_cluster) as client:
        assert client.dbsize() == 0
        client.mset(KEYS)
        before = owner(grapevine_cluster, "a")  # of the last shard
        getattr(grapevine_cluster, fault)("a")
        assert owner(grapevine_cluster, "a") != before
        assert client.mget(list(KEYS)) == list(KEYS.values())


@pytest.mark.extended
def test_a_frozen_primary_is_silent_and_is_replaced(grapevine_cluster):
    with plain(grapevine_cluster) as client:
        client.set("b", "kept")  # of the first shard
        port = owner(grapevine_cluster, "b")
        grapevine_cluster.freeze_primary()
        with (
            redis.Redis(port=port, socket_timeout=0.2, retry=Retry(NoBackoff(), 0)) as frozen,
            pytest.raises(redis.TimeoutError),
        ):
            frozen.ping()
        assert client.get("b") == b"kept"  # it stays frozen: the next test must not notice


@pytest.mark.extended
def test_the_same_cluster_is_whole_and_empty_after_a_fault(grapevine_cluster):
    port = grapevine_cluster.port
    grapevine_cluster.failover()
    assert grapevine_cluster._use().port == port
    with plain(grapevine_cluster) as client:
        client.mset(KEYS)
    grapevine_cluster.kill_primary(wait=False)
    assert grapevine_cluster._use().port == port
    with RedisCluster.from_url(grapevine_cluster.url) as client:
        assert [client.dbsize(target_nodes=node) for node in client.get_nodes()] == [0] * 6


@pytest.mark.extended
@pytest.mark.parametrize("fixture", ["grapevine_node", "grapevine_cluster"])
def test_waiting_clients_do_not_reach_the_next_test(request, fixture):
    server = request.getfixturevalue(fixture)
    port = server.port
    with (
        plain(server) as client,
        socket.create_connection((server.host, port)) as left,
        client.pubsub() as news,
    ):
        left.sendall(b"PING\r\nBLPOP queue 0\r\n")
        news.subscribe("news")
        assert (left.recv(99), news.get_message(timeout=30)["type"]) == (b"+PONG\r\n", "subscribe")
        assert server._use().port == port
        assert (client.rpush("queue", "job"), client.llen("queue")) == (1, 1)
        assert client.publish("news", "none") == 0


def test_the_teardown_of_a_tests_own_fixture_finds_the_server_thawed(request, grapevine_node):
    client = plain(grapevine_node, socket_timeout=30)
    request.addfinalizer(client.close)
    request.addfinalizer(client.flushall)
    grapevine_node.freeze_primary()
    with plain(grapevine_node, socket_timeout=0.1) as impatient, pytest.raises(redis.TimeoutError):
        impatient.ping()


@pytest.mark.extended
def test_a_node_restarts_empty_thaws_by_itself_and_has_no_replica(grapevine_node):
    with redis.Redis.from_url(grapevine_node.url) as client:
        client.set("a", 1)
        grapevine_node.freeze_primary(seconds=0.1)
        assert client.get("a") == b"1"
    grapevine_node.kill_primary()
    with plain(grapevine_node) as client:
        assert client.get("a") is None
    with pytest.raises(GrapevineError, match="use the fixture grapevine_cluster"):
        grapevine_node.failover()
    with pytest.raises(ValueError, match="more than 0"):
        grapevine_node.freeze_primary(seconds=0)


def test_every_kind_of_state_has_its_reset():
    assert RESETS.keys() == {kind.name for kind in KINDS}


def test_a_freeze_ends_before_the_teardown_however_the_test_got_its_server(request):
    server = request.getfixturevalue("grapevine_node")
    request.addfinalizer(lambda: plain(server, socket_timeout=30).ping())
    server.freeze_primary()


LEFTOVERS = {
    "data": [("SET", "a", 1), ("SELECT", 3), ("SET", "a", 1), ("SCRIPT", "LOAD", "return 1")],
    "function": [("FUNCTION", "LOAD", LIBRARY)],
    "index": [("FT.CREATE", "words", "SCHEMA", "title", "TEXT")],
    "namespace": [("NAMESPACE", "SET", "short", "PREFIX", "a", "DEFAULT-TTL", 5)],
    "parameter": [("CONFIG", "SET", "maxmemory", "1mb")],
    "password": [("CONFIG", "SET", "requirepass", "secret")],
    "user": [("ACL", "SETUSER", "ann")],
    "snapshot": [("SET", "a", 1), ("SAVE",)],
}


@pytest.mark.extended
@pytest.mark.parametrize("left", LEFTOVERS)
def test_nothing_that_a_test_leaves_reaches_the_next(grapevine_node, left):
    def state(server):
        with plain(server) as client:
            questions = ("INFO keyspace", "FUNCTION LIST", "FT._LIST", "CONFIG GET maxmemory", "ACL USERS")
            questions += ("NAMESPACE LIST",)
            answers = [client.execute_command(*each.split()) for each in questions]
            return answers, client.info("memory")["number_of_cached_scripts"]

    fresh = state(grapevine_node)
    with plain(grapevine_node, single_connection_client=True) as client:
        for command in LEFTOVERS[left]:
            client.execute_command(*command)
    grapevine_node._use()
    if left == "snapshot":
        grapevine_node.kill_primary()
    assert state(grapevine_node) == fresh


@pytest.mark.extended
def test_a_cluster_forgets_what_outlives_a_flush(grapevine_cluster):
    with plain(grapevine_cluster) as client:
        script = client.script_load("return 1")
        for command in (*LEFTOVERS["function"], *LEFTOVERS["index"], *LEFTOVERS["namespace"]):
            client.execute_command(*command)
    with plain(grapevine_cluster._use()) as client:
        with pytest.raises(redis.exceptions.NoScriptError):
            client.evalsha(script, 0)
        assert not client.function_list()
        assert not client.execute_command("FT._LIST")
        assert not client.execute_command("NAMESPACE", "LIST")


def foreign_pytest(project: Path, source: str, *words: str) -> subprocess.Popen[str]:
    """Runs pytest in a project that has modules with the names of Grapevine's packages."""
    for name in ("client", "manage", "node", "chaos"):
        (project / f"{name}.py").write_text("OURS = True\n")
    (project / "test_app.py").write_text(source)
    (project / "tmp").mkdir()
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    environment |= {
        "TMPDIR": str(project / "tmp"),
        "REDISCLI_AUTH": "other",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    return subprocess.Popen(
        [sys.executable, "-m", "pytest", "-q", "-s", "-p", "grapevine", *words],
        cwd=project, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        start_new_session=True,
    )  # fmt: skip


def processes_of(project: Path) -> list:
    """All that run with the project's TMPDIR."""
    found = []
    for path in Path("/proc").glob("[0-9]*/environ"):
        try:
            if f"TMPDIR={project}/tmp\0".encode() in path.read_bytes():
                found.append(identify(int(path.parent.name)))
        except OSError:  # it has exited, or is another user's
            continue
    return [each for each in found if each is not None and is_alive(each)]


@pytest.mark.extended
def test_the_page_works_under_xdist_and_imports_nothing_of_grapevine(tmp_path):
    page = (Path(__file__).resolve().parents[2] / "docs/use/testing.md").read_text()
    source = page.partition("```python\n")[2].partition("```")[0]
    source += """
def test_own_modules(grapevine_node):
    import sys, chaos, client, manage, node
    assert chaos.OURS and client.OURS and manage.OURS and node.OURS
    assert not {"grapevine", "trio"} & set(sys.modules)
    assert redis.Redis.from_url(grapevine_node.url).incr("mine") == 1
"""
    with foreign_pytest(tmp_path, source, "-p", "xdist", "-n", "2", "--dist", "each") as run:
        output = run.communicate()[0]
    assert (run.returncode, "4 passed" in output) == (0, True), output
    assert processes_of(tmp_path) == []
    assert list((tmp_path / "tmp").glob("grapevine-*")) == []


@pytest.mark.extended
@pytest.mark.parametrize(
    ("number", "moment"),
    [
        (signal.SIGINT, "frozen"),
        pytest.param(signal.SIGINT, "starting", marks=pytest.mark.long),
        pytest.param(signal.SIGKILL, "frozen", marks=pytest.mark.long),
    ],
)
def test_no_process_outlives_an_interrupted_pytest(tmp_path, number, moment):
    source = """
import os, signal
def test_waits(grapevine_cluster):
    grapevine_cluster.freeze_primary()
    print("frozen", flush=True)
    signal.pause()
"""
    with foreign_pytest(tmp_path, source) as run:
        try:
            if moment == "frozen":
                assert "frozen" in run.stdout.readline()
            wait_until(lambda: len(processes_of(tmp_path)) > 5, within_s=60)
        finally:
            os.killpg(run.pid, number)
        run.communicate(timeout=120)
    wait_until(lambda: processes_of(tmp_path) == [], within_s=60)
    assert list((tmp_path / "tmp").glob("grapevine-*")) == []
