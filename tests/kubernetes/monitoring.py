"""The shipped alarms and dashboard."""

from __future__ import annotations

import json
import shutil
import subprocess
from itertools import count
from pathlib import Path
from string import Template

import pytest

from tests.support.waiting import wait_until

HERE = Path(__file__).parent
MONITORING = HERE.parents[1] / "deploy/monitoring"
TIERING = ("tiering-dir=tier", "tiering-max-bytes=16mb", "maxmemory=64mb")
ALARMS = MONITORING / "alarms.yaml"
DASHBOARD = json.loads((MONITORING / "dashboard.json").read_text())

needs_promtool = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="promtool is not installed (Debian: prometheus)"
)


def promtool(*words: str, directory: Path) -> None:
    done = subprocess.run(
        ["promtool", *words], cwd=directory, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def follow(cluster, source) -> None:
    """Returns when the cluster's first node knows its lag."""
    node = cluster.node(cluster.port)
    node.execute_command("FOLLOW", "START", f"127.0.0.1:{source.port}", "REPLACE")
    wait_until(lambda: node.info("cluster").get("grapevine_follow_lag_ms", -1) >= 0)


def read_until_forecast(node) -> None:
    """Writes and reads keys of slot 3300 until the node has sampled enough of them."""
    numbers = count()

    def is_enough() -> bool:
        keys = [f"{{b}}sampled{next(numbers)}" for _ in range(5_000)]
        node.mset(dict.fromkeys(keys, ""))
        node.mget(keys)
        return node.info("hitratio")["hit_ratio_status"] == "ok"

    wait_until(is_enough)


def expand(expression: str, job: str = "cache") -> str:
    """Fills in Grafana's variables."""
    values = {"namespace": "caches", "job": job, "__rate_interval": "1m", "__range": "1h"}
    return Template(expression).safe_substitute(values)
