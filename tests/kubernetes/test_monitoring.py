"""Alarm rules and the dashboard: Prometheus takes them, and real processes tell what they ask for."""

from __future__ import annotations

import json
import re
import shutil
import urllib.request
from pathlib import Path

import pytest

from client.ports import free_ports
from tests.cluster.local import running_cluster
from tests.kubernetes.monitoring import (
    ALARMS,
    DASHBOARD,
    HERE,
    TIERING,
    expand,
    follow,
    needs_promtool,
    promtool,
    read_until_forecast,
)
from tests.support.certificates import Authority
from tests.support.oracle import NodeServer
from tests.support.waiting import wait_until

METRIC = re.compile(r"\b(?:redis|grapevine)_\w+")


def scrape(port: int) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
        return answer.read().decode()


def questions() -> list[str]:
    """What the panels of the dashboard ask."""
    return [expand(target["expr"]) for panel in DASHBOARD["panels"] for target in panel["targets"]]


@pytest.mark.extended
@needs_promtool
def test_alarms_ring_when_they_should(tmp_path: Path) -> None:
    for each in (ALARMS, HERE / "alarms_test.yaml"):
        shutil.copy(each, tmp_path)
    promtool("test", "rules", "alarms_test.yaml", directory=tmp_path)


def test_a_real_fault_triggers_each_alarm() -> None:
    """test_prometheus.py runs with `make kubernetes` only, so it cannot notice a new alarm in time."""
    calls = re.findall(r"\.expecting\((.*?)\)", (HERE / "test_prometheus.py").read_text(), re.DOTALL)
    triggered = set(re.findall(r'"(\w+)"', "".join(calls)))
    assert triggered == set(re.findall(r"alert: Grapevine(\w+)", ALARMS.read_text()))


@needs_promtool
def test_the_dashboard_asks_what_prometheus_understands(tmp_path: Path) -> None:
    rules = [{"record": f"panel:{number}", "expr": expr} for number, expr in enumerate(questions())]
    (tmp_path / "panels.yaml").write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    promtool("check", "rules", "panels.yaml", directory=tmp_path)


@pytest.mark.extended
def test_processes_tell_what_alarms_and_dashboard_ask_for(tmp_path: Path) -> None:
    port = free_ports(4)[0]
    with (
        running_cluster(
            tmp_path, shards=1, settings=(f"http-port={port}", *TIERING), secured=False
        ) as cluster,
        NodeServer("--set", f"http-port={port + 3}", "--set", "value-compression=yes") as source,
    ):
        with source.connect() as wire:
            wire.call(b"SET", b"key", b"value")
        primary = cluster.node(cluster.port)
        primary.execute_command("NAMESPACE SET jobs PREFIX job:")
        read_until_forecast(primary)
        wait_until(lambda: not primary.info("namespaces")["namespace_jobs"]["counting"])
        reported = scrape(port)  # a following cluster has no forecast
        follow(cluster, source)
        with cluster.client() as client:
            wait_until(lambda: client.get("key"))
        primary.config_set("snapshot-retention-limit", 1)
        wait_until(lambda: "grapevine_backup_age_seconds" in primary.info("persistence"))
        authority = Authority(tmp_path, "ca")
        certificate, key = authority.vouch("node")
        cluster.node(cluster.router_port).config_set(
            *("tls-cert-file", certificate, "tls-key-file", key, "tls-ca-cert-file", authority.file),
            *("tls-client-cert-file", certificate, "tls-client-key-file", key, "tls-port", free_ports(1)[0]),
        )
        for each in (*cluster.ports, cluster.router_port):
            cluster.node(each).config_set("machine", f"machine-{each}")
        wait_until(lambda: "grapevine_machine_loss_stops" in scrape(port))
        for number in range(4):  # primary, replica, router, and a node that compresses
            reported += scrape(port + number)
    asked = set(METRIC.findall(ALARMS.read_text() + " ".join(questions())))
    assert asked
    assert asked <= set(METRIC.findall(reported))
