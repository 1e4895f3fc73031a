"""`scale` waits for a new replica, so it needs a view of one that answers LOADING."""

from client.inspection.node_view import observe
from tests.support.in_process import TIMEOUT_MS, call, code_of, start_node


async def test_a_member_in_a_full_sync_has_a_view(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "cluster-enabled=yes")
    fields = [*node.info_sections["replication"](), ("master_sync_in_progress", 1)]
    node.info_sections = {**node.info_sections, "replication": lambda: fields}
    node.replication.data.begin_loading()
    assert code_of(await call(address, "CLUSTER INFO")) == "LOADING"
    view = await observe(address, TIMEOUT_MS)
    assert (view.id, view.loading) == (node.cluster.id, True)
