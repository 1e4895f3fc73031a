"""`status` finds a shard with all copies in one zone, and `rebalance`, `scale` or the members repair that."""

from __future__ import annotations

import json

import pytest

from tests.cluster.access import PASSWORD
from tests.cluster.local import grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_replicas_swap_their_shards_and_no_key_is_lost(tmp_path) -> None:
    with running_cluster(tmp_path, shards=2, settings=("cluster-allow-replica-migration=no",)) as cluster:
        port = ("--port", str(cluster.port))
        with cluster.client() as client:
            client.mset_nonatomic({f"key:{number}": number for number in range(500)})

        def crowd(domain: str = "zone") -> None:
            """Gives each shard a zone or machine of its own."""
            lines = cluster.whole().lines()
            for line in lines:
                cluster.node(line.address.port).config_set(domain, line.primary_id or line.id)

        def together() -> list[int]:
            return [
                cluster.node(each.port).info("cluster")["grapevine_copies_together"]
                for each in cluster.primaries()
            ]

        crowd()
        wait_until(lambda: together() == [1, 1])
        report = json.loads(grapevine("status", "--json", *port).stdout)
        assert report["healthy"]
        assert [each.startswith("all copies of the shard") for each in report["warnings"]] == [True, True]
        planned = grapevine("rebalance", "--dry-run", *port).stdout
        assert ("swap their shards" in planned, "warning" in planned, together()) == (True, False, [1, 1])

        node = cluster.node(cluster.port)
        node.execute_command("GRAPEVINE", "CONFIG", "SET", "write-durability", "quorum")
        assert "writes need every replica" in " ".join(grapevine("rebalance", *port).stdout.split())
        node.execute_command("GRAPEVINE", "CONFIG", "RESET", "write-durability")

        node.execute_command("ACL", "SETUSER", "mover", "on", f">{PASSWORD}", "~*", "+@all", "-config")
        done = grapevine("rebalance", "--user", "mover", *port)
        assert (done.returncode, "writes may need every replica" in " ".join(done.stdout.split())) == (
            0,
            True,
        )

        for words in (("scale", *port), ("rebalance", *port), ("scale", "--dir", str(tmp_path))):
            crowd()
            done = grapevine(*words)
            assert (done.returncode, "warning" in done.stdout) == (0, False), done.stdout + done.stderr
            wait_until(lambda: together() == [0, 0])

        node.execute_command("CLUSTER", "SHAPE", 2, 1)
        for each in cluster.ports:
            cluster.node(each).config_set("zone", "")
        crowd("machine")
        wait_until(lambda: together() == [1, 1])
        node.execute_command("GRAPEVINE", "CONFIG", "SET", "cluster-allow-replica-migration", "yes")
        wait_until(lambda: together() == [0, 0], within_s=45, describe=cluster.logs)
        wait_until(lambda: len({line.primary_id for line in cluster.whole().lines()} - {""}) == 2)
        wait_until(lambda: grapevine("status", *port).returncode == 0)
        assert together() == [0, 0]
        assert sum(cluster.node(each).dbsize() for each in cluster.ports) == 2 * 500
        # go-redis fails on a field that Redis lacks, and every pod has a machine.
        assert "machine" not in str(node.execute_command("CLUSTER", "SHARDS"))
