"""Namespaces and the forecast in `status`, `advise`, the metrics and the console, with TLS and passwords."""

import json
import urllib.request

import pytest
import redis

from client.ports import free_ports
from tests.cluster.access import PASSWORD
from tests.cluster.local import grapevine, running_cluster
from tests.console.visit import Page
from tests.support.oracle import NodeServer
from tests.support.teams import share
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

CACHE = ("maxmemory=8mb", "maxmemory-policy=allkeys-s3fifo")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    ports = free_ports(5)
    settings = (f"http-port={ports[0]}", "router-mode=proxy", "appendonly=no", *CACHE)
    with running_cluster(tmp_path_factory.mktemp("usage"), shards=2, settings=settings) as cluster:
        cluster.urls = [f"http://127.0.0.1:{port}" for port in ports]
        share(cluster.node(cluster.router_port))
        yield cluster


def log_in(cluster, user="", rules="", status=200):
    if user:
        cluster.node(cluster.port).execute_command("ACL SETUSER", user, "on", f">{PASSWORD}", *rules.split())
        wait_until(lambda: all(user in cluster.node(port).acl_users() for port in cluster.all_ports()))
    page = Page(cluster.urls[-1])
    page.ask("login", {"user": user, "password": PASSWORD}, status=status)
    return page


def output(*words, port):
    done = grapevine(*words, "--port", str(port))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def scraped(cluster):
    """The sum of each series over all processes."""
    sums = {}
    for url in cluster.urls:
        with urllib.request.urlopen(f"{url}/metrics", timeout=30) as answer:
            for line in answer.read().decode().splitlines():
                if line.startswith(("grapevine_namespace", "grapevine_forecast")):
                    series, value = line.split()
                    sums[series] = sums.get(series, 0) + float(value)
    return sums


def test_all_views_agree_with_namespace_stats(cluster):
    stats = cluster.node(cluster.router_port, protocol=3, decode_responses=True).execute_command(
        "NAMESPACE STATS"
    )
    status, metrics = json.loads(output("status", "--json", port=cluster.router_port)), scraped(cluster)
    console = {each["name"]: each for each in log_in(cluster).ask("namespaces")["namespaces"]}
    assert stats["jobs"]["refusals"] > 0 < stats["pages"]["evictions"]
    for name, figures in stats.items():
        assert figures.items() <= status["namespaces"][name].items() <= console[name].items()
        for metric in ("keys", "bytes", "hits_total", "writes_total", "evictions_total", "refusals_total"):
            assert metrics[f'grapevine_namespace_{metric}{{name="{name}"}}'] == figures[metric.split("_")[0]]
    assert console["jobs"]["definition"]["prefixes"] == [{"prefix": "job:", "pattern": "job:*"}]
    text = output("status", port=cluster.port)
    assert "warning: namespace jobs may not evict" in text
    assert text.startswith("healthy: 2 shards, 4 nodes, 1 router (see ")
    assert " 8mb (" in text
    assert "total quota" in text  # of both shards
    assert f"100kb never {stats['jobs']['refusals']}" in " ".join(text.split())


def test_all_views_agree_on_the_forecast(cluster):
    advice = json.loads(output("advise", "--json", "--target", "0.4", port=cluster.router_port))
    said = " ".join(advice["sentences"])
    assert "With 32.0 MB in place of 16.0 MB" in said
    assert "of the misses are deleted keys: memory will not help." in said
    assert "`pages` is at its quota of 1.0 MB" in said
    assert "`thumbs` holds" in said
    assert advice["target"] == advice["total"]["curve"][3]
    assert log_in(cluster).state()["forecast"]["total"]["curve"] == advice["total"]["curve"]
    metrics = scraped(cluster)
    doubled = metrics['grapevine_forecast_hits{size="200%"}'] / metrics["grapevine_forecast_reads"]
    assert doubled == pytest.approx(advice["target"]["hit_ratio"], abs=0.001)
    assert metrics['grapevine_namespace_forecast_misses{name="reports",reason="deleted"}'] > 0


def test_a_stand_alone_node_gets_advice_once_it_is_read():
    with NodeServer(*(f"--set={each}" for each in CACHE)) as node, redis.Redis(port=node.port) as client:
        assert output("advise", port=node.port).startswith("Too few reads")
        share(client)
        text = output("advise", "--target", "99%", port=node.port)
        assert "No memory up to 32.0 MB" in text
        assert "now 8.0 MB" in " ".join(text.split())


def test_the_console_has_only_the_rights_of_its_user(cluster):
    blind = log_in(cluster, "blind", "+@all -info", status=401)
    for path in ("state", "namespaces"):
        assert list(blind.ask(path, status=401)) == ["error"]
    viewer = log_in(cluster, "viewer", "+@all -namespace")
    assert "namespace|set" in viewer.state()["denied"]
    assert [each["definition"] for each in viewer.ask("namespaces")["namespaces"]] == [None] * 5
    viewer.ask("act", {"name": "namespace", "namespace": "mine", "prefix": "a", "sure": True}, status=403)


def test_the_console_makes_a_namespace_and_replaces_none(tmp_path):
    port = free_ports(2)[0]
    with running_cluster(tmp_path, shards=1, replicas=0, settings=(f"http-port={port}",)) as cluster:
        cluster.urls = [f"http://127.0.0.1:{port + 1}"]
        page, node = log_in(cluster), cluster.node(cluster.port, protocol=3)
        page.state()
        wanted = {
            "name": "namespace",
            "namespace": "odd",
            "prefix": "a \\xff:",
            "maxmemory": "1mb",
            "max-ttl": "",
        }
        assert "existing ones too" in page.ask("act", wanted)["ask"]
        assert page.ask("namespaces")["namespaces"] == []
        page.do(**wanted)
        for change, complaint in (
            ({"prefix": "b"}, "odd exists"),
            ({"namespace": "twin"}, "already belongs"),
            ({"namespace": "two words"}, "the name of a namespace"),
            ({"namespace": "new", "maxmemory": "much"}, "MAXMEMORY takes"),
        ):
            assert complaint in page.ask("act", wanted | change | {"sure": True}, status=409)["error"]
        ((name, made),) = node.execute_command("NAMESPACE LIST").items()
        assert (name, made[b"prefixes"], made[b"maxmemory"]) == (b"odd", [b"a \xff:"], b"1mb")

        edit = {"name": "namespace", "namespace": "odd", "change": "edit", "evict": "no", "max-ttl": "60"}
        assert "Its quota of 1mb ends." in page.ask("act", edit)["ask"]
        page.do(**edit)
        changes = {b"maxmemory": b"0", b"evict": b"no", b"max-ttl": 60}
        assert node.execute_command("NAMESPACE LIST") == {name: made | changes}
        assert "To get it back: NAMESPACE SET odd" in page.ask("act", edit | {"change": "delete"})["ask"]
        page.do(**edit | {"change": "delete"})
        assert not node.execute_command("NAMESPACE LIST")
        assert "no namespace odd" in page.ask("act", edit, status=409)["error"]
