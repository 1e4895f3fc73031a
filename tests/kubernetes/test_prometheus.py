"""A real Prometheus scrapes a real cluster: every panel has data, and every alarm fires for its fault.

The alarms' expressions are the shipped ones. Their `for` is removed; alarms_test.yaml covers the delays.
"""

from __future__ import annotations

import json
import math
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import time
import urllib.request
from contextlib import ExitStack, contextmanager, suppress
from urllib.error import HTTPError, URLError
from urllib.parse import urlencode

import pytest
import redis
import yaml

from client.ports import free_ports
from deploy.local.node_directory import KEPT_FOLDER
from node.tiering.file import FILE_NAME
from tests.cluster.local import running_cluster
from tests.kubernetes.monitoring import ALARMS, DASHBOARD, TIERING, expand, follow, read_until_forecast
from tests.support.certificates import Authority
from tests.support.oracle import NodeServer
from tests.support.tiering import value_of
from tests.support.waiting import wait_until
from tests.support.wrong_clock import NodeAhead

pytestmark = [
    pytest.mark.slow,
    pytest.mark.kubernetes,
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="prometheus is not installed"),
]


class Prometheus:
    def __init__(self):
        self.address = f"127.0.0.1:{free_ports(1).start}"
        self.expected = set()

    def query(self, expression):
        """The labels and the value of each series; none while Prometheus starts."""
        url = f"http://{self.address}/api/v1/query?{urlencode({'query': expression})}"
        try:
            with urllib.request.urlopen(url, timeout=30) as response:
                found = json.load(response)["data"]["result"]
        except HTTPError as error:
            with error:
                assert error.code == 503, error.read()  # noqa: PT017
            return []
        except URLError:
            return []
        return [(each["metric"], float(each["value"][1])) for each in found]

    def values(self, expression):
        return [value for _, value in self.query(expression)]

    def wait_for(self, expression, values):
        wait_until(
            lambda: self.values(expression) == values,
            expression,
            within_s=60,
            describe=lambda: self.query(expression),
        )

    def firing(self):
        return {labels["alertname"].removeprefix("Grapevine") for labels, _ in self.query("ALERTS")}

    @contextmanager
    def expecting(self, *alarms):
        """The alarms are silent before the block, and fire after it."""
        wait_until(lambda: self.firing().isdisjoint(alarms), within_s=60, describe=self.firing)
        yield
        wait_until(lambda: self.firing() >= set(alarms), str(alarms), within_s=60, describe=self.firing)
        self.expected.update(alarms)


@contextmanager
def scraping(directory, ports):
    rules = yaml.safe_load(ALARMS.read_text())
    for rule in rules["groups"][0]["rules"]:
        rule.pop("for", None)
    targets = {"targets": [f"127.0.0.1:{port}" for port in ports], "labels": {"namespace": "caches"}}
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": "cache", "static_configs": [targets]}],
    }
    (directory / "rules.yml").write_text(json.dumps(rules))
    (directory / "prometheus.yml").write_text(json.dumps(config))
    found = Prometheus()
    words = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=warn"]
    with subprocess.Popen(
        ["prometheus", *words, f"--web.listen-address={found.address}"], cwd=directory
    ) as process:
        try:
            found.wait_for("sum(up)", [len(ports) - 1])
            yield found
        finally:
            process.kill()


def panel(title):
    return next(expand(each["targets"][0]["expr"]) for each in DASHBOARD["panels"] if each["title"] == title)


def check_dashboard(cluster, prometheus):
    with cluster.client(cluster.port) as client:
        for keys in (50, 100):  # a rate needs two samples
            for number in range(keys):
                client.set(number, "value")
                for key in (number, number, number, "absent"):
                    client.get(key)
            prometheus.wait_for(panel("Keys"), [keys])
    for title, value in (("Slots served", 16384), ("Dead members", 0), ("Primaries", 3)):
        prometheus.wait_for(panel(title), [value])
    prometheus.wait_for(panel("Hit ratio"), [pytest.approx(0.75, abs=0.05)])
    prometheus.wait_for(panel("Copies in sync, by shard"), [2, 2, 2])
    with ExitStack() as source:
        server = source.enter_context(NodeServer())
        with server.connect() as wire:  # following deletes the keys of the largest slots so far
            wire.call(b"SET", b"key", b"x" * 1000)
        primary = cluster.node(cluster.primaries()[0].port)
        primary.execute_command("NAMESPACE SET jobs PREFIX {b}job: EVICT no MAXMEMORY 100kb")
        prometheus.wait_for("count(grapevine_namespace_misses_total)", [12])  # a rate needs an earlier sample
        read_until_forecast(primary)
        check_panels(prometheus, forecast=True)  # a following cluster has none
        follow(cluster, server)
        check_panels(prometheus, forecast=False)
        prometheus.wait_for("sum(grapevine_follow_in_sync)", [3])
        with prometheus.expecting("BehindSource"):
            source.close()
    cluster.node(cluster.port).execute_command("FOLLOW", "STOP", "FORCE")
    wait_until(lambda: not prometheus.firing(), describe=prometheus.firing)


def check_panels(prometheus, *, forecast):
    for each in DASHBOARD["panels"]:
        for target in each["targets"]:
            expression = expand(target["expr"])
            if ("_forecast_" in expression) != forecast:
                continue
            series = wait_until(lambda: prometheus.query(expression), expression)  # noqa: B023
            print(each["title"], [round(value, 2) for _, value in series])
            assert all(math.isfinite(value) for _, value in series), expression
            names = re.findall(r"{{(\w+)}}", target["legendFormat"])
            legends = {tuple(labels[name] for name in names) for labels, _ in series}
            assert len(legends) == len(series), expression
            assert prometheus.query(expand(target["expr"], job="another")) == [], expression
    for variable in DASHBOARD["templating"]["list"][1:]:
        selector, label = re.fullmatch(r"label_values\((.+), (\w+)\)", variable["query"]).groups()
        assert {labels[label] for labels, _ in prometheus.query(expand(selector))} == {expand(f"${label}")}


def set_locally(client, *words):
    """A proxy would take CONFIG SET for the whole cluster."""
    client.execute_command("GRAPEVINE", "CONFIG", "LOCAL", *words)


def weaken_a_shard(cluster, prometheus):
    """Its replica loses its disk, and then its link. Each is mended again."""
    primary = cluster.node(cluster.primaries()[0].port)
    port = primary.info("replication")["slave0"]["port"]
    replica, pid = cluster.node(port), cluster.pid(port)
    limits = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    with prometheus.expecting("DiskFailed"):
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (0, limits[1]))
        primary.set("{b}logged", "value")
    resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)
    with prometheus.expecting("ReplicaBehind", "RefusesWrites"):
        primary.config_set("min-replicas-to-write", 1)
        replica.config_set("masteruser", "nobody", "masterauth", "secret")
        primary.client_kill_filter(_type="replica")
    replica.config_set("masteruser", "", "masterauth", "")
    primary.config_set("min-replicas-to-write", 0)
    wait_until(lambda: not prometheus.firing(), within_s=60, describe=prometheus.firing)


def prepare_trouble(cluster, prometheus, spare_port):
    """Faults that hurt only later. Each is mended again."""
    port = cluster.primaries()[0].port
    primary, router = cluster.node(port), cluster.node(cluster.router_port)
    with prometheus.expecting("ParametersDiffer"):
        primary.config_set("timeout", 1000)
    primary.config_set("timeout", 0)
    router.config_set("appendonly", "yes")
    replica = cluster.node(primary.info("replication")["slave0"]["port"])
    replica.config_set("appendonly", "no")
    with prometheus.expecting("SettingRefused"), suppress(redis.ResponseError):
        replica.client_pause(4_000)  # so it misses the question before the vote
        router.execute_command("GRAPEVINE", "CONFIG", "SET", "write-durability", "fsync")
    router.execute_command("GRAPEVINE", "CONFIG", "RESET", "write-durability", "appendonly")
    with prometheus.expecting("MemberLoginFails"):
        set_locally(router, "masteruser", "nobody", "masterauth", "secret")
    set_locally(router, "masteruser", "", "masterauth", "")
    lines = cluster.whole().lines()
    with prometheus.expecting("CopiesTogether"):
        for line in lines:
            cluster.node(line.address.port).config_set("zone", line.primary_id or line.id)
    for line in lines:
        cluster.node(line.address.port).config_set("zone", "")
    with prometheus.expecting("CannotLoseMachine"):
        set_locally(router, "machine", "a")
        for line in lines:
            cluster.node(line.address.port).config_set("machine", "b" if line.primary_id else "a")
    set_locally(router, "machine", "")
    for line in lines:
        cluster.node(line.address.port).config_set("machine", "")
    with ExitStack() as late, prometheus.expecting("ClocksDiffer"):
        late.enter_context(NodeAhead(f"--set=http-port={spare_port}"))
    wait_until(lambda: not prometheus.firing(), within_s=60, describe=prometheus.firing)


def overload(cluster, prometheus, directory):
    primary, router = cluster.node(cluster.primaries()[0].port), cluster.node(cluster.router_port)
    with (
        prometheus.expecting("NamespaceNearlyFull", "NamespaceRefusesWrites"),
        primary.pipeline(transaction=False) as batch,
    ):
        for number in range(200):
            batch.set(f"{{b}}job:{number}", "x" * 1000)
        batch.execute(raise_on_error=False)
    primary.execute_command("NAMESPACE DEL jobs")
    with prometheus.expecting("MemoryFull", "MissesMostReads"), primary.pipeline(transaction=False) as batch:
        with prometheus.expecting("TierFull"):  # without eviction, which frees whole blocks
            primary.config_set("maxmemory", "2mb", "maxmemory-policy", "noeviction")
            for number in range(3_000):
                batch.set(f"{{b}}{number}", value_of(number, 8000))
            batch.execute(raise_on_error=False)
        primary.config_set("maxmemory-policy", "allkeys-lru")
        for number in range(10_000):
            batch.set(f"{{b}}{number}", value_of(number, 8000))
        for number in range(10_000):
            batch.get(f"{{b}}{number}")
        batch.execute()
    with prometheus.expecting("MemoryLimitReached"):
        address = cluster.primaries()[1]
        other = cluster.node(address.port)
        other.setrange("{c}too large for the disk", 30 << 20, "x")
        other.config_set("maxmemory-policy", "noeviction", "memory-limit", other.info()["used_memory_rss"])
    other.config_set("memory-limit", "1gb")
    with prometheus.expecting("RefusesCrossSlot"), pytest.raises(redis.ResponseError, match="same slot"):
        router.rename("a", "b")
    with prometheus.expecting("RefusesClients"):
        other.config_set("maxclients", 1)
        with socket.create_connection(address, 10) as refused:
            assert b"max number of clients" in refused.recv(100)
        other.config_set("maxclients", 100)
    with prometheus.expecting("CertificateExpires"):
        authority = Authority(directory, "ca")
        certificate, key = authority.vouch("node")
        other.config_set(
            *("tls-cert-file", certificate, "tls-key-file", key, "tls-ca-cert-file", authority.file),
            *("tls-port", free_ports(1).start),
        )


def break_backups(cluster, prometheus):
    port = cluster.primaries()[0].port
    primary, obstacle = cluster.node(port), cluster.directory / f"node-{port}" / KEPT_FOLDER
    hour = time.gmtime().tm_hour
    with prometheus.expecting("BackupFails"):
        obstacle.write_text("not a folder")
        window = f"{hour:02}:00-{(hour + 2) % 24:02}:00"
        primary.config_set("snapshot-window", window, "snapshot-retention-limit", 1)
    with prometheus.expecting("BackupTooOld"):
        primary.config_set("snapshot-retention-limit", 0)
    obstacle.unlink()


def fail(cluster, prometheus):
    nodes = {port: cluster.node(port) for port in cluster.ports}
    pids = {port: cluster.pid(port) for port in (*nodes, cluster.router_port)}

    def kill(*ports):
        for port in ports:
            os.kill(pids.pop(port), signal.SIGKILL)

    def replicas():
        return sorted(nodes.keys() - {each.port for each in cluster.primaries()})

    def fail_over_each_shard():
        successors = replicas()
        for port in successors:
            nodes[port].execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: set(replicas()).isdisjoint(successors), within_s=60, describe=replicas)

        # The alarm counts the changes between scrapes, so Prometheus must see each epoch at both copies.
        epochs = sum(nodes[port].info("cluster")["grapevine_shard_epoch"] for port in successors)
        prometheus.wait_for("sum(grapevine_shard_epoch)", [2 * epochs])
        prometheus.wait_for(f"sum({panel('Failovers')})", [epochs])

    with prometheus.expecting("FailsOverOften"):
        for _ in range(4):
            prometheus.wait_for(panel("Copies in sync, by shard"), [2, 2, 2])
            fail_over_each_shard()
    with prometheus.expecting("TierFailed"):
        port = cluster.primaries()[0].port
        os.truncate(cluster.directory / f"node-{port}" / "tier" / FILE_NAME, 0)
        with pytest.raises(redis.ResponseError):
            nodes[port].mget(f"{{b}}{number}" for number in range(10_000))
    wait_until(lambda: port in replicas())
    replica = replicas()[0]
    primary = nodes[replica].info("replication")["master_port"]
    with prometheus.expecting("MemberDead", "NoCopy"):
        kill(replica)
    with prometheus.expecting("SlotsNotServed"):
        kill(primary)
    prometheus.wait_for(panel("Dead members"), [2])
    prometheus.wait_for(panel("Slots served"), [pytest.approx(16384 * 2 / 3, abs=1)])
    with prometheus.expecting("MajorityLost"):
        kill(*list(pids)[1:])
    with prometheus.expecting("Down"):
        kill(*pids)
    prometheus.wait_for(panel("Dead members"), [])  # not a green 0


def test_operators_see_a_cluster_work_and_fail(tmp_path):
    ports = free_ports(8)  # the last is for a process that comes and goes
    with (
        running_cluster(
            tmp_path / "cluster",
            restart=False,
            settings=(f"http-port={ports[0]}", "memory-limit=1gb", "router-mode=proxy", *TIERING),
            secured=False,
        ) as cluster,
        scraping(tmp_path, ports) as prometheus,
    ):
        check_dashboard(cluster, prometheus)
        assert prometheus.firing() == set()
        weaken_a_shard(cluster, prometheus)
        prepare_trouble(cluster, prometheus, ports[-1])
        overload(cluster, prometheus, tmp_path)
        break_backups(cluster, prometheus)
        fail(cluster, prometheus)
    assert prometheus.expected == set(re.findall(r"alert: Grapevine(\w+)", ALARMS.read_text()))
