"""When a shard counts as loading."""

import pytest

from router.proxy.loading import Copy, LoadingWatch, copy_of, disk_error_of, is_shard_loading
from tests.router.proxy.scripted_nodes import Cluster
from tests.support.proxy_nodes import Nodes

LOADS = copy_of({"role": "master", "loading": "1"})
LEADS = copy_of({"role": "master", "loading": "0"})
NEW_REPLICA = copy_of({"role": "slave", "loading": "0", "master_link_down_since_seconds": "-1"})
ORPHAN = copy_of({"role": "slave", "loading": "0", "master_link_down_since_seconds": "0"})


@pytest.mark.parametrize("was_loading", [False, True])
def test_a_shard_loads_until_a_node_has_its_data(was_loading):
    for copies in ([LOADS], [LOADS, NEW_REPLICA], [Copy.SILENT, LOADS]):
        assert is_shard_loading(copies, was_loading=was_loading)
    for copies in ([LEADS, LOADS], [LOADS, ORPHAN], [Copy.SILENT, ORPHAN]):
        assert not is_shard_loading(copies, was_loading=was_loading)
    assert is_shard_loading([Copy.SILENT], was_loading=was_loading) == was_loading


def test_only_a_refusal_because_of_the_disk_fails_a_ping():
    failing = {"role": "master", "grapevine_writes_refused": "MISCONF no", "grapevine_disk_failure": "full"}
    assert disk_error_of(failing) == "MISCONF no"
    assert not disk_error_of({})
    assert not disk_error_of(failing | {"role": "slave"})
    assert not disk_error_of(failing | {"grapevine_disk_failure": ""})
    assert not disk_error_of(failing | {"grapevine_writes_refused": "NOREPLICAS too few"})


async def test_a_restore_fails_the_pings_of_no_other_router_in_the_process(nursery, tmp_path):
    cluster = Cluster()
    await cluster.start(nursery, tmp_path)
    LoadingWatch(cluster.router).note_restore(object(), is_running=True)

    assert Nodes().client().feed(b"PING\r\n") == b"+PONG\r\n"
    await cluster.client.stream.aclose()
    cluster.router.pump.close_all()
