"""What monitors that were set up for Redis read from a drop-in: its metrics, and INFO."""

import re
import urllib.request
from collections import defaultdict

import pytest
from redis import Redis

from client.ports import free_ports
from tests.cluster.local import grapevine, launched
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


class Watched:
    def __init__(self):
        self.port, *ports = free_ports(6)
        self.nodes, self.http_ports = ports[:2], ports[2:]

    def client(self, port=None, **options):
        return Redis(port=port or self.port, password="secret", **options)

    def scrape(self):
        """The labels and the value of each sample of all processes, by the metric's name."""
        samples = defaultdict(list)
        for port in self.http_ports:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as page:
                text = page.read().decode()
            for name, labels, value in re.findall(
                r"^(?:redis|grapevine)_(\w+)(\{.*\})? (\S+)$", text, re.MULTILINE
            ):
                samples[name].append((dict(re.findall(r'(\w+)="([^"]*)"', labels)), float(value)))
        return samples


@pytest.fixture(scope="module")
def drop_in(tmp_path_factory):
    watched = Watched()
    options = ["--drop-in", "--router-port", str(watched.port), "--port", str(watched.nodes[0])]
    for setting in (f"http-port={watched.http_ports[0]}", "appendonly=yes", "requirepass=secret"):
        options += ["--set", setting]
    with launched(tmp_path_factory.mktemp("monitored"), *options), watched.client() as client:
        wait_until(lambda: client.info("replication")["connected_slaves"] == 1)
        yield watched


def fail_over(drop_in, client):
    replica = wait_until(lambda: client.info().get("slave0"))
    assert client.wait(1, 10_000) == 1
    with drop_in.client(replica["port"]) as node:
        wait_until(lambda: node.execute_command("CLUSTER", "FAILOVER"))
        wait_until(lambda: node.info("replication")["role"] == "master")
    wait_until(lambda: client.info().get("slave0", replica)["port"] != replica["port"])


def test_the_usual_alerts_see_one_primary_and_its_replica(drop_in):
    samples = drop_in.scrape()
    assert sorted(labels["role"] for labels, _ in samples["instance_info"]) == ["master", "router", "slave"]
    assert sorted(value for _, value in samples["connected_slaves"]) == [0, 1]
    assert len(samples["master_repl_offset"]) == 2
    for name, value in (
        ("up", 1),
        ("cluster_state", 1),
        ("cluster_slots_fail", 0),
        ("rejected_connections_total", 0),
        ("config_maxmemory", 0),
    ):
        assert [each for _, each in samples[name]] == [value] * 3, name
    limits = zip(samples["connected_clients"], samples["config_maxclients"], strict=True)
    assert all(clients < 0.9 * limit for (_, clients), (_, limit) in limits)


def test_each_database_has_its_series(drop_in):
    for number, count in ((0, 3), (1, 5), (2, 7)):
        with drop_in.client(db=number) as client:
            client.flushdb()
            client.mset({f"key:{each}": each for each in range(count)})
            client.expire("key:0", 1000 * number + 1000)
            assert client.wait(1, 10_000) == 1

    samples = drop_in.scrape()
    for name, filled in (("db_keys", [3, 5, 7]), ("db_keys_expiring", [1, 1, 1])):
        expected = [(f"db{number}", count) for number, count in enumerate(filled + [0] * 13)]
        assert [(labels["db"], value) for labels, value in samples[name]] == expected * 2
    assert [round(value, -3) for _, value in samples["db_avg_ttl_seconds"]] == [1000, 2000, 3000] * 2


def test_resetstat_clears_the_saves_and_outlasts_a_failover(drop_in):
    def counters():
        fields = client.info("everything")
        return [fields.get(name, 0) for name in ("rdb_saves", "aof_rewrites", "keyspace_hits", "cmdstat_set")]

    def is_idle():
        fields = client.info("persistence")
        names = ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress")
        return not any(fields[name] for name in names)

    with drop_in.client() as client:
        client.set("key", 1)
        client.get("key")
        assert client.wait(1, 10_000) == 1
        wait_until(is_idle)
        client.save()
        client.bgrewriteaof()
        wait_until(lambda: all(counters()) and is_idle(), describe=counters)

        client.config_resetstat()
        assert counters() == [0, 0, 0, 0]

        fail_over(drop_in, client)
        assert client.delete("key") == 1
        assert counters()[1:] == [0, 0, 0]


def test_a_failover_counts_no_call_twice(drop_in):
    def calls():
        return client.info("commandstats")["cmdstat_set"]["calls"]

    with drop_in.client() as client:
        client.config_resetstat()
        for expected in (10, 20, 30):  # the first primary leads again in between
            for number in range(10):
                client.set("key", number)
            assert calls() == expected
            fail_over(drop_in, client)
            assert calls() == expected


def test_cpu_time_includes_that_of_the_commands(drop_in):
    def spent_s(server, suffix=""):
        fields = server.info("cpu")
        return fields[f"used_cpu_user{suffix}"] + fields[f"used_cpu_sys{suffix}"]

    with drop_in.client() as client:
        (port,) = set(drop_in.nodes) - {client.info()["slave0"]["port"]}
        with drop_in.client(port) as primary:
            shown_before_s = [spent_s(client), spent_s(client, "_main_thread")]
            before_s = spent_s(primary, "_main_thread")
            while (work_s := spent_s(primary, "_main_thread") - before_s) < 0.3:
                client.eval("for n = 1, 3000000 do end", 0)

        assert spent_s(client) - shown_before_s[0] >= work_s - 0.001
        assert spent_s(client, "_main_thread") - shown_before_s[1] >= work_s - 0.001


@pytest.mark.extended
def test_status_and_the_metric_tell_if_one_machine_must_not_fail(drop_in):
    def place(*machines):
        for port, machine in zip((*drop_in.nodes, drop_in.port), machines, strict=True):
            with drop_in.client(port) as member:
                member.execute_command("GRAPEVINE", "CONFIG", "LOCAL", "machine", machine)

    def stops():
        return [value for _, value in drop_in.scrape()["machine_loss_stops"]]

    for machines, metric, status in (("abc", [0] * 3, 0), ("aba", [1] * 3, 1), ("aab", [], 0)):
        place(*machines)
        wait_until(lambda metric=metric: stops() == metric, describe=stops)
        done = grapevine("status", "--url", f"redis://:secret@127.0.0.1:{drop_in.port}")
        assert done.returncode == status, done.stdout
        assert done.stdout.startswith("not healthy: the loss of one machine" if status else "healthy")
