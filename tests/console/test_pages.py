"""The console of a real cluster over HTTP, as the page uses it."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
import trio

from chaos.launching import AttachedProcess
from client.ports import free_ports
from client.slot_moves import move_slots
from console.jobs import JobReporter
from node.backups.local_backup import make_kept
from node.slots.slot_balance import Move
from tests.cluster.local import HERE, LocalCluster, grapevine, launched, running_cluster
from tests.console.visit import Page
from tests.support.oracle import NodeServer
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[LocalCluster, Page]]:
    port = free_ports(5)[0]
    place = tmp_path_factory.mktemp("cluster")
    settings = (f"http-port={port}", "slowlog-log-slower-than=0")
    with running_cluster(place, shards=2, settings=settings, zones=("a", "b"), secured=False) as cluster:
        yield cluster, Page(f"http://127.0.0.1:{port + 4}")


@pytest.fixture
def cluster(running: tuple[LocalCluster, Page]) -> LocalCluster:
    return running[0]


@pytest.fixture
def page(running: tuple[LocalCluster, Page]) -> Page:
    page = running[1]
    wait_until(
        lambda: page.state()["level"] == "good", "all is well", describe=lambda: page.state()["advice"]
    )
    return page


def test_the_router_serves_the_page_and_its_assets(page: Page) -> None:
    with urllib.request.urlopen(f"{page.url}/", timeout=30) as answer:
        assert answer.url == f"{page.url}/console"
        assert b"/console/console.js" in answer.read()
        assert "default-src 'self'" in answer.headers["Content-Security-Policy"]
    with urllib.request.urlopen(f"{page.url}/metrics", timeout=30) as answer:
        assert b"redis_up 1" in answer.read()


def test_one_response_has_health_members_and_totals(cluster: LocalCluster, page: Page) -> None:
    """What is there, whether it is well, and how it goes."""
    with cluster.client() as client:
        client.set("<script>alert(1)</script>", "\x1b[2J" * 3)
        for _ in range(300):
            client.get("<script>alert(1)</script>")
            client.get("nothing")
    # Several pages share a look, so the newest may be a moment old.
    body = wait_until(lambda: (seen := page.state())["totals"]["keys"] and seen, "the key is seen")
    assert body["headline"].startswith("Healthy: 2 shards, 4 nodes")
    assert {(each["role"], each["zone"]) for each in body["members"]} >= {("primary", "a"), ("replica", "b")}
    assert [each["slots"] for each in body["members"] if each["slots"]] == ["0-8191", "8192-16383"]
    totals = body["totals"]
    assert totals["keys"] == 1
    assert 0.4 < totals["hit_ratio"] < 0.6
    assert 0 < totals["p50_us"] <= totals["p99_us"]

    def shows_slow_command() -> bool:
        # The page lists only the slowest commands, and the polls push older ones out of the log.
        client.eval("for i = 1, 1e6 do end", 1, "<script>alert(1)</script>")
        return any("<script>" in each["command"] for each in page.state()["slow"])

    with cluster.client() as client:
        wait_until(shows_slow_command)


def test_reading_changes_nothing_and_changes_need_the_token(page: Page) -> None:
    page.state()
    stranger = Page(page.url)
    stranger.ask("act", {"name": "backup", "sure": True}, status=403)
    stranger.ask("run", {"line": "flushall", "sure": True}, status=403)
    stranger.token = "guessed"
    stranger.ask("survey", {}, status=403)
    rebound = Page(page.url, host="evil.example")
    assert "address" in rebound.ask("state", status=403)["error"]
    with pytest.raises(urllib.error.HTTPError, match="405") as refusal:
        urllib.request.urlopen(f"{page.url}/console/act", timeout=30)
    refusal.value.close()
    assert page.ask("run", {"line": '"'}, status=409)["error"]


def test_a_planned_failover_is_described_first_and_logged_afterwards(page: Page) -> None:
    replica = page.member(role="replica")["address"]
    assert "becomes the primary" in page.ask("act", {"name": "failover", "node": replica})["ask"]
    page.do(name="failover", node=replica)
    wait_until(lambda: page.member(address=replica)["role"] == "primary", "it leads")
    wait_until(lambda: page.state()["failovers"][0]["won"], "its story is told")
    story = page.state()["failovers"][0]
    assert story["title"].startswith(
        f"Shard {page.member(address=replica)['shard']}: {replica} took over from 127."
    )
    assert {"reason", "lost"} <= dict(story["steps"]).keys()
    assert "votes" in dict(story["phases"])
    assert "not a replica" in page.ask("act", {"name": "failover", "node": replica}, status=409)["error"]


def test_rebalance_gives_each_shard_the_same_share(cluster: LocalCluster, page: Page) -> None:
    first, second = cluster.whole().primaries()
    move = Move(first.id, second.id, tuple(range(20)))
    addresses = {each.id: each.address for each in (first, second)}
    trio.run(move_slots, [move], addresses, JobReporter({}), trio.Event())
    wait_until(
        lambda: "20-8191" in {each["slots"] for each in page.state()["members"]}, "they are seen there"
    )
    assert "20 slots move" in page.ask("act", {"name": "rebalance"})["ask"]
    page.do(name="rebalance")
    wait_until(lambda: page.state()["jobs"][0]["state"] != "running", "they move back")
    assert page.state()["jobs"][0]["text"].startswith("20 slots have moved")
    wait_until(lambda: {each["part"] for each in page.state()["members"]} == {0.5, 0.0}, "all see that")
    assert "already" in page.ask("act", {"name": "rebalance"}, status=409)["error"]


def test_a_parameter_changes_everywhere(cluster: LocalCluster, page: Page) -> None:
    page.do(name="parameter", parameter="slowlog-max-len", value="77")
    for port in cluster.ports:
        assert cluster.node(port).config_get("slowlog-max-len") == {"slowlog-max-len": "77"}
    found = {each["name"]: each for each in page.ask("parameters")["parameters"]}
    assert list(found["slowlog-max-len"]["values"]) == ["77"]
    assert "masterauth" not in found
    refused = page.ask("act", {"name": "parameter", "parameter": "maxmemory", "value": "lots"}, status=409)
    assert refused["error"].startswith("maxmemory: ")


def test_a_backup_is_made_and_listed(cluster: LocalCluster, page: Page) -> None:
    with cluster.client() as client:
        client.set("key", "value")
    asked = page.ask("act", {"name": "backup"})
    wait_until(lambda: page.ask("act", {"name": "backup"})["pinned"] != asked["pinned"], "the next second")
    page.ask("act", {"name": "backup", **asked["pinned"], "sure": True})
    wait_until(lambda: page.state()["jobs"][0]["state"] != "running", "it is made")
    assert page.state()["jobs"][0]["state"] == "done", page.state()["jobs"]
    (kept,) = page.ask("backups")["backups"]
    assert f"backup {kept['name']} captures" in asked["ask"]
    assert "does not name" in page.ask("act", {"name": "backup", "backup": "../x"}, status=409)["error"]
    assert kept["keys"] >= 1
    assert kept["missing"] == []


def test_commands_are_routed_by_key_and_deletions_need_confirmation(page: Page) -> None:
    def run(line: str, **more: object) -> dict:
        return page.ask("run", {"line": line, **more})

    page.state()
    assert run('set "a b" 1')["replies"][0]["text"] == "OK"
    assert run('get "a b"')["replies"][0]["text"] == "1"
    assert "deletes" in run('del "a b"')["ask"]
    assert run('get "a b"')["replies"][0]["text"] == "1"
    assert run('del "a b"', sure=True)["replies"][0]["text"] == "(integer) 1"
    replica = page.member(role="replica")["address"]
    assert "role:slave" in run("info replication", node=replica)["replies"][0]["text"]
    assert run("dbsize", node="primaries")["replies"][0]["text"].startswith("(integer) ")
    assert len(run("dbsize")["replies"]) == 2
    assert run("get")["replies"][0]["text"].startswith("(error) ERR wrong number")
    assert ["GET", "<key>"] in [each[:2] for each in page.ask("commands")["commands"]]


def test_replies_of_search_and_the_module_types_are_readable(page: Page) -> None:
    for line, text in (
        ("FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2", "OK"),
        (r'HSET a v "\x00\x00\x80\x3f"', "(integer) 1"),
        ("FT.SEARCH i *", "1) (integer) 1\n2) a\n3) 1) v\n   2) \\x00\\x00\\x80?"),
        ("FT.INFO i", " 1) index_name\n 2) i\n"),
        ("""JSON.SET doc $ '{"a":["é"]}'""", "OK"),
        (r'JSON.GET doc NEWLINE "\n" .a', '[\n"é"\n]'),
        ("BF.MADD seen x x", "1) (integer) 1\n2) (integer) 0"),
        ("VADD near VALUES 2 1 0 x NOQUANT", "(integer) 1"),
        ("VSIM near ELE x WITHSCORES", "1) x\n2) 1"),
    ):
        (reply,) = page.ask("run", {"line": line})["replies"]
        assert text in reply["text"], line
    for line in ("FT.DROPINDEX i DD", "JSON.DEL doc", "VREM near x", "DEL seen"):
        assert "ask" in page.ask("run", {"line": line})
        assert page.ask("run", {"line": line, "sure": True})["replies"][0]["text"] in ("OK", "(integer) 1")


def test_a_flush_reaches_every_shard(cluster: LocalCluster, page: Page) -> None:
    with cluster.client() as client:
        for number in range(100):
            client.set(f"flushed:{number}", "x")
        page.state()
        fields = page.ask("run", {"line": "flushdb"})["ask"]
        for primary in cluster.whole().primaries():
            assert str(primary.address) in fields
        replies = page.ask("run", {"line": "flushdb", "sure": True})["replies"]
        assert [each["text"] for each in replies] == ["OK", "OK"]
        assert client.dbsize() == 0


def test_the_console_does_not_count_itself_as_a_client(page: Page) -> None:
    """Neither its connections nor its questions count; the test's own clients stay connected."""
    wait_until(lambda: page.state()["totals"]["requests_s"] == 0, "two looks without a request between them")
    kinds = [each for each in page.ask("clients")["clients"] if each["connections"]]
    assert [each for each in kinds if not each["library"].startswith("redis-py")] == []
    assert page.state()["totals"]["clients"] >= sum(each["connections"] for each in kinds)


def test_keys_and_clients_are_listed_on_demand(cluster: LocalCluster, page: Page) -> None:
    with cluster.client() as client:
        client.set("large:1", "x" * 100_000)
        for number in range(300):
            client.set(f"small:{number}", "x")
        page.state()
        page.ask("survey", {})
        for _ in range(200):
            client.get("small:7")
        wait_until(lambda: page.state()["survey"]["done"], "all keys are seen")
        found = page.state()["survey"]
        assert found["largest"][0]["key"] == "large:1"
        assert found["prefixes"][0]["prefix"] == "large:"
        assert found["keys"] == found["total_keys"]
        assert found["hottest"][0]["key"] == "small:7"
        wait_until(lambda: any("redis-py" in each["library"] for each in page.ask("clients")["clients"]))


def test_a_frozen_node_does_not_block_the_page(cluster: LocalCluster, page: Page) -> None:
    replica = page.member(role="replica")
    pid = cluster.pid(int(replica["address"].rpartition(":")[2]))
    os.kill(pid, signal.SIGSTOP)
    try:
        body = page.state()
        wait_until(lambda: page.state()["level"] != "good", "it is missed")
        body = page.state()
        assert body["totals"]["keys"] >= 0
        assert any(replica["address"] in each["what"] for each in body["advice"])
    finally:
        os.kill(pid, signal.SIGCONT)


# -- without a router, and with users


@pytest.fixture
def locked() -> Iterator[Page]:
    """`grapevine console` for a server that wants a password."""
    with NodeServer("--set", "masterauth=word") as server:
        with server.connect() as wire:
            wire.call(b"ACL", b"SETUSER", b"ada", b"on", b">word", b"+@all", b"-config", b"~*")
            wire.call(b"ACL", b"SETUSER", b"reader", b"on", b">word", b"+@all", b"-client|list", b"%R~*")
            wire.call(b"ACL", b"SETUSER", b"viewer", b"on", b">word", b"+@all", b"-@admin", b"%R~*")
            wire.call(b"CONFIG", b"SET", b"requirepass", b"word")
        words = [sys.executable, "-u", "-m", "deploy.cli", "console", "--port", str(server.port)]
        with AttachedProcess(words, cwd=HERE, stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout is not None
                yield Page(process.stdout.readline().strip().removesuffix("/console"))
            finally:
                process.send_signal(signal.SIGINT)
                assert process.wait(20) == 0


def test_a_cluster_with_users_requires_a_login(locked: Page) -> None:
    assert "NOAUTH" in locked.ask("state", status=401)["error"]
    assert "WRONGPASS" in locked.ask("login", {"user": "ada", "password": "wrong"}, status=401)["error"]
    locked.ask("state", status=401)
    locked.ask("login", {"user": "ada", "password": "word"})
    body = locked.state()
    assert (body["user"], body["level"]) == ("ada", "good")
    assert "stand-alone" in body["headline"]
    assert "NOPERM" in locked.ask("run", {"line": "config get port"})["replies"][0]["text"]
    assert {name.partition("|")[0] for name in body["denied"]} == {"config"}
    locked.ask("logout", {})
    locked.ask("state", status=401)

    locked.ask("login", {"user": "reader", "password": "word"})
    denied = set(locked.state()["denied"])
    assert denied & {"get", "info", "set", "unlink", "client|list"} == {"set", "unlink", "client|list"}
    assert "NOPERM" in locked.ask("clients", status=403)["error"]


@pytest.mark.parametrize("name", ["audit", "backups", "clients", "parameters", "users"])
def test_a_missing_right_is_not_reported_as_a_failed_member(locked: Page, name: str) -> None:
    locked.ask("login", {"user": "viewer", "password": "word"})

    assert "NOPERM" in locked.ask(name, status=403)["error"]


def test_the_address_of_a_routers_console_is_printed(cluster: LocalCluster, page: Page) -> None:
    words = [sys.executable, "-m", "deploy.cli", "console", "--port", str(cluster.port)]
    done = subprocess.run(words, cwd=HERE, capture_output=True, text=True, timeout=30, check=True)
    assert done.stdout == f"{page.url}/console\n"
    nobody = subprocess.run(
        [*words[:-1], str(free_ports(1)[0])],
        cwd=HERE,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert nobody.returncode == 1
    assert "no member of a cluster answers" in nobody.stderr


def test_the_cluster_gets_another_shape_from_the_page(cluster: LocalCluster, page: Page) -> None:
    """Last, since nobody has a replica after it."""
    for shards, replicas, why in (("0", "1", "choose 1 to"), ("x", "1", "number of shards")):
        fields = {"name": "scale", "shards": shards, "replicas": replicas}
        assert why in page.ask("act", fields, status=409)["error"]
    node = cluster.node(cluster.port)
    node.execute_command("CLUSTER", "SHAPE", "2", "2")
    wait_until(lambda: "needed" in page.state()["shape"], "what the shape needs is told", describe=page.state)
    assert page.state()["shape"].startswith("Scaling to 2 shards with 2 replicas each: 2 more nodes")
    fields = {"name": "scale", "shards": "2", "replicas": "0"}
    node.execute_command("ACL", "SETUSER", "ops", "on", ">word", "~*", "+@all", "-cluster|shape")
    wait_until(lambda: "ops" in str(cluster.node(cluster.router_port).acl_list()), "the router knows them")
    other = Page(page.url)
    other.ask("login", {"user": "ops", "password": "word"})
    other.state()
    assert "may not scale" in other.ask("act", {**fields, "sure": True}, status=409)["error"]
    body = page.ask("act", fields)["ask"]
    assert "2 nodes stop" in body
    assert "are removed" in body
    page.ask("act", {**fields, "sure": True})
    wait_until(lambda: page.state()["jobs"][0]["state"] != "running", "it has that shape", within_s=90)
    assert page.state()["jobs"][0]["text"] == "The cluster has 2 shards without replicas."
    wait_until(lambda: len(page.state()["members"]) == 3, "two nodes and the router are left")


def test_static_files_are_whole() -> None:
    static = Path(HERE, "console", "static")
    for name in (path.name for path in static.iterdir() if path.suffix in (".js", ".css", ".svg")):
        assert f"/console/{name}" in (static / "index.html").read_text()
        assert "innerHTML" not in (static / name).read_text()
    assert "MIT" in (static / "uPlot.LICENSE.txt").read_text()


def test_at_a_drop_in_the_command_box_answers_as_its_port_does(tmp_path: Path) -> None:
    port, first, _, http_port, *_ = free_ports(6)
    options = (
        f"--drop-in --shards 2 --replicas 0 --router-port {port} --port {first} --set http-port={http_port}"
    )
    with launched(tmp_path, *options.split()), redis.Redis(port=port) as client:
        client.mset({f"key:{number}": 1 for number in range(20)})
        with redis.Redis(port=port, db=3) as other:
            other.set("job", 1)
        page = Page(f"http://127.0.0.1:{http_port + 2}")
        page.state()

        def run(line: str, db: int = 0) -> list[str]:
            return [each["text"] for each in page.ask("run", {"line": line, "db": db})["replies"]]

        assert {name: each["keys"] for name, each in client.info("keyspace").items()} == {"db0": 20, "db3": 1}
        assert re.findall(r"(db\d+):keys=(\d+)", *run("info keyspace")) == [("db0", "20"), ("db3", "1")]
        assert (run("dbsize"), run("dbsize", 3), run("get job", 3)) == (
            ["(integer) 20"],
            ["(integer) 1"],
            ["1"],
        )
        assert run("exists key:1 key:2 key:3") == ["(integer) 3"]

        client.execute_command("ACL SETUSER ada on >word ~* +@all -config|get")
        wait_until(
            lambda: page.ask("run", {"line": "acl users", "node": "primaries", "sure": True})["replies"][-1][
                "text"
            ].count("ada")
        )
        page.ask("login", {"user": "ada", "password": "word"})
        assert "config|get" in page.ask("parameters", status=403)["error"]


@pytest.mark.long
def test_scaling_in_names_the_backups_of_a_node_that_is_down(tmp_path: Path) -> None:
    http_port = free_ports(5)[0]
    settings = (f"http-port={http_port}",)
    with running_cluster(tmp_path, shards=2, settings=settings, restart=False, secured=False) as cluster:
        page, fields = (
            Page(f"http://127.0.0.1:{http_port + 4}"),
            {"name": "scale", "shards": "2", "replicas": "0"},
        )
        page.state()
        staying, dead = (each.address for each in cluster.whole().primaries())
        trio.run(make_kept, [staying, dead], "monday")
        healthy = page.ask("act", fields)
        assert "Warning" not in healthy["ask"]

        os.kill(cluster.pid(dead.port), signal.SIGKILL)
        scale = ("scale", "--replicas", "0")
        local, remote = (*scale, "--dir", str(tmp_path)), (*scale, "-u", f"redis://{staying}")
        wait_until(lambda: grapevine(*local, "--dry-run").returncode == 0, "every shard serves", within_s=60)

        for words in (local, remote):
            done = grapevine(*words)
            said = " ".join(done.stderr.split())
            assert (done.returncode, "cannot be restored: monday." in said) == (1, True), said
            assert "add --yes" in said
        assert "cannot be restored: monday." in page.ask("act", fields)["ask"]
        late = page.ask("act", {**fields, **healthy["pinned"], "sure": True}, status=409)
        assert "a node has failed" in late["error"]

        page.do(**fields)
        wait_until(lambda: page.state()["jobs"][0]["state"] != "running", "it has that shape", within_s=120)
        assert page.state()["jobs"][0]["state"] == "done", page.state()["jobs"]
