"""A member that was removed in its absence saves the keys that may exist nowhere else."""

import os
import signal

import pytest

from tests.cluster.asking import until
from tests.cluster.local import raw, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.mark.parametrize("is_only_copy", [True, False])
@pytest.mark.parametrize("restarts", [True, False])
def test_it_saves_its_copy_unless_its_primary_has_it(tmp_path, is_only_copy, restarts):
    settings = ("appendonly=no", "save=", "missing-copy-timeout-ms=1000")
    with running_cluster(tmp_path, shards=3, replicas=1, secured=False, settings=settings) as cluster:
        primary = cluster.primaries()[0].port
        assert raw(primary, "SET {b}precious 1", "WAIT 1 30000") == ["+OK", ":1"]
        replica = cluster.node(primary).info("replication")["slave0"]["port"]
        replica_id, replica_pid = raw(replica, "CLUSTER MYID")[0], cluster.pid(replica)
        folder = tmp_path / f"node-{replica}"
        if restarts:
            assert raw(replica, "SAVE") == ["+OK"]

        def flags():
            return cluster.node(primary).execute_command("CLUSTER NODES")[f"127.0.0.1:{replica}"]["flags"]

        os.kill(replica_pid, signal.SIGSTOP)
        try:
            wait_until(lambda: "fail" in flags().split(","))
            until(primary, f"CLUSTER FORGET {replica_id}", ["OK"])
            if is_only_copy:
                os.kill(cluster.pid(primary), signal.SIGKILL)
                until(primary, "EXISTS {b}precious", [0])
        finally:
            os.kill(replica_pid, signal.SIGKILL if restarts else signal.SIGCONT)

        until(replica, "DBSIZE", [0])
        wait_until(lambda: cluster.node(replica).info("cluster").get("grapevine_removed"))
        kept = [b"precious" in each.read_bytes() for each in folder.glob("given-up-*.rdb")]
        assert kept == [True] * is_only_copy
