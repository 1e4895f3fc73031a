"""INFO hitratio of a real cluster, with passwords and TLS."""

from pathlib import Path

import pytest

from tests.cluster.local import running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

KEYS = [f"key:{number}" for number in range(12_000)]
OFF = {"hit_ratio_status": "off"}


def test_the_proxy_combines_the_forecasts_of_the_primaries(tmp_path: Path) -> None:
    settings = ("router-mode=proxy", "appendonly=no", "maxmemory=1mb", "maxmemory-policy=allkeys-lru")
    with running_cluster(tmp_path, shards=2, replicas=1, settings=settings) as cluster:
        proxy = cluster.node(cluster.router_port)
        assert proxy.info("hitratio")["hit_ratio_status"] == "too_few_reads"
        for _ in range(2):  # a loop that four times the memory would hold
            for start in range(0, len(KEYS), 500):
                batch = KEYS[start : start + 500]
                proxy.mget(batch)
                proxy.mset(dict.fromkeys(batch, "v" * 220))
        wait_until(lambda: proxy.info("hitratio")["hit_ratio_window_reads"] == 2 * len(KEYS), "all reads")
        found = proxy.info("all")
        assert found["hit_ratio_base_bytes"] == 2 << 20
        assert (found["hit_ratio_at_50pct"], found["hit_ratio_at_400pct"]) == pytest.approx(
            (0, 0.5), abs=0.02
        )
        assert found["misses_new"] == pytest.approx(len(KEYS), rel=0.03)
        assert "hit_ratio_status" not in proxy.info()

        nodes = [cluster.node(port) for port in cluster.ports]
        replicas = [each for each in nodes if each.info("replication")["role"] == "slave"]
        assert [each.info("hitratio") for each in replicas] == [OFF, OFF]
        assert sum(each.info("memory")["mem_account_forecast"] > 0 for each in nodes) == 2
        replicas[0].execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: replicas[0].info("hitratio").get("sampled_reads") == 0, "a fresh forecast")
        cluster.whole()

        proxy.config_set("hit-ratio-forecast", "no")
        wait_until(lambda: all(each.info("hitratio") == OFF for each in (proxy, *nodes)), "no forecast")
