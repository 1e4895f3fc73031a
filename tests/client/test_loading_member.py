"""`scale` and `status` need a view of a member that answers LOADING."""

import json

import trio

from client.inspection.node_view import observe
from tests.cluster.local import grapevine
from tests.support.in_process import TIMEOUT_MS, call, code_of, start_node


async def test_a_member_in_a_full_sync_has_a_view(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "cluster-enabled=yes")
    fields = [*node.info_sections["replication"](), ("master_sync_in_progress", 1)]
    node.info_sections = {**node.info_sections, "replication": lambda: fields}
    node.replication.data.begin_loading()
    assert code_of(await call(address, "CLUSTER INFO")) == "LOADING"
    view = await observe(address, TIMEOUT_MS)
    assert (view.id, view.loading) == (node.cluster.id, True)


async def test_status_reports_while_its_node_loads(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "cluster-enabled=yes")
    node.replication.data.begin_loading()
    done = await trio.to_thread.run_sync(grapevine, "status", "--json", "--port", str(address.port))
    report = json.loads(done.stdout)
    assert (done.returncode, [each["state"] for each in report["members"]]) == (1, ["loading"])
