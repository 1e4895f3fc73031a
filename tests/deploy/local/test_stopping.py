"""The answers of deploy/local/stopping.py agree with what a node does when it is stopped."""

import threading

import pytest
import trio

from client.errors import Failed
from client.login import Login, acting_as
from client.topology import Address
from deploy.local.last_save import LastSave
from deploy.local.record import existing_record
from deploy.local.stopping import SaveProgress, Unsaved, find_unsaved, finds_data_again, stop_again
from node.snapshots.disk import FreshFile
from tests.cluster.local import running_cluster
from tests.support.in_process import call, start_node
from tests.support.waiting import until


@pytest.mark.parametrize("rules", ["", "3600 1000"])
@pytest.mark.parametrize("options", ["default", "save", "nosave"])
async def test_the_data_is_found_again_if_sigterm_saves_it(nursery, tmp_path, rules, options):
    node, address = await start_node(nursery, tmp_path, f"save={rules}", f"shutdown-on-sigterm={options}")
    is_promised = await finds_data_again(address, node.config.shown())
    node.stop_at_signal("SIGTERM", False)
    await until(lambda: node.replication.ending and node.stops_in_ms is None)
    await until(lambda: not dict(node.persistence.info_fields())["rdb_bgsave_in_progress"])
    assert node.persistence.path.exists() == is_promised


@pytest.mark.parametrize("setting", ["save=3600 1000", "shutdown-on-sigterm=save"])
async def test_a_primary_that_has_not_begun_to_save_is_told_to(nursery, tmp_path, setting):
    node, address = await start_node(nursery, tmp_path, setting)
    await call(address, "SET k v")
    assert await find_unsaved(address) is Unsaved.SERVING
    assert await find_unsaved(address, may_save=False) is None
    await stop_again(address)
    await until(node.persistence.path.exists)


async def test_a_replica_counts_only_without_its_primary(nursery, tmp_path):
    (_, primary), (_, replica) = [await start_node(nursery, tmp_path) for _ in range(2)]
    await call(replica, f"REPLICAOF {primary.host} {primary.port}")
    assert await find_unsaved(replica) is None
    assert await find_unsaved(replica, is_orphan=True) is Unsaved.SERVING


async def test_a_snapshot_that_waits_for_its_disk_does_not_advance(nursery, tmp_path, monkeypatch):
    node, address = await start_node(nursery, tmp_path, "rdbcompression=no")
    for number in range(20):
        await call(address, f"SETRANGE {number} 100000 x")
    progress = SaveProgress()
    assert not await progress.has_advanced(address)

    is_writing, may_write = threading.Event(), threading.Event()
    monkeypatch.setattr(FreshFile, "write", lambda *_: (is_writing.set(), may_write.wait()))
    try:
        await call(address, "BGSAVE")
        await until(is_writing.is_set)
        assert [await progress.has_advanced(address) for _ in range(2)] == [True, False]
    finally:
        may_write.set()
    await until(lambda: not node.persistence.is_saving)


@pytest.mark.extended
def test_a_log_that_the_clusters_setting_turns_off_is_not_found_again(tmp_path):
    with running_cluster(tmp_path, shards=1, replicas=0, secured=False) as cluster:
        node, address = cluster.node(cluster.port), Address("127.0.0.1", cluster.port)
        for setting in ("yes", "no"):
            node.execute_command("GRAPEVINE", "CONFIG", "SET", "appendonly", setting)
            node.config_set("appendonly", "yes")
            assert trio.run(finds_data_again, address) == (setting == "yes")


@pytest.mark.extended
def test_settings_that_cannot_be_read_are_not_taken_for_none(tmp_path):
    with running_cluster(tmp_path, shards=1, replicas=0, secured=False) as cluster:
        node, address = cluster.node(cluster.port), Address("127.0.0.1", cluster.port)
        node.execute_command("ACL", "SETUSER", "operator", "on", ">secret", "+@all", "-grapevine")
        node.config_set("save", "3600 1")
        with acting_as(Login("operator", "secret")):
            assert trio.run(finds_data_again, address)
            node.execute_command("GRAPEVINE", "CONFIG", "SET", "appendonly", "no")
            with pytest.raises(Failed, match="NOPERM"):
                trio.run(finds_data_again, address)
            plan = existing_record(cluster.directory).plan(cluster.directory)
            assert trio.run(LastSave.ask, plan).may_save(next(plan.nodes()))
