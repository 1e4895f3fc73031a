"""INFO and /metrics run while a request is halted, so they must not install the cluster's indexes."""

from dataclasses import replace

import pytest

from node.engine.memory.checkpoints import Job, is_halted, with_checkpoints
from node.monitoring.info import render
from tests.support.in_process import call, start_node
from tests.support.waiting import until


@pytest.mark.parametrize(("before", "after"), [(1, 2), (2, 1)])
async def test_a_decision_waits_for_the_end_of_the_request(nursery, tmp_path, monkeypatch, before, after):
    node, address = await start_node(nursery, tmp_path, "cluster-enabled=yes")
    await call(address, "CLUSTER ADDSLOTSRANGE 0 16383")
    await until(lambda: node.cluster.shard_role.has_lease)
    decisions, leave = {}, []
    for count in (1, 2):
        assert await call(address, f"FT.CREATE i{count} SCHEMA t TAG") == b"OK"
        decisions[count] = node.service.topology.search

    def shown_after_decision(count):
        topology = replace(node.service.topology, search=decisions[count])
        monkeypatch.setattr(type(node.service), "topology", property(lambda _: topology))
        return render(node, ["server", "search"])

    assert f"search_number_of_indexes:{before}" in shown_after_decision(before)
    job = Job(lambda: sum(with_checkpoints(iter(lambda: len(leave), 1))))
    try:
        assert is_halted()
        assert f"search_number_of_indexes:{before}" in shown_after_decision(after)
    finally:
        leave.append(True)
    await until(lambda: job.done)
    assert f"search_number_of_indexes:{after}" in render(node, ["search"])
