"""What probes and alarms see of a shard whose disks fail."""

import pytest

from node.monitoring.metrics import metrics
from node.monitoring.readiness import why_not_ready
from tests.node.cluster.parts import error, members
from tests.support.waiting import until


@pytest.mark.slow
@pytest.mark.extended
async def test_a_replica_that_cannot_save_is_not_ready_and_the_last_reader_is(tmp_path):
    async with members(tmp_path, "save=3600 1") as cluster:
        primary, replica = await cluster.shard(1)
        await until(lambda: not why_not_ready(primary.node) and not why_not_ready(replica.node))
        for member in (replica, primary):
            member.node.persistence.path.mkdir()
            assert "Is a directory" in error(await member.call("SAVE"))
            await until(lambda: primary.cluster.topology.members[replica.id].last_choice)
        assert why_not_ready(replica.node).startswith("cannot write its files: cannot write /")
        assert why_not_ready(primary.node) == ""
        for member, refuses in ((primary, 1), (replica, 0)):
            page = str(await metrics(member.node, None))
            assert f"grapevine_writes_refused {refuses}" in page
            assert "grapevine_disk_failed 1" in page
        assert "grapevine_replica_behind 0" in page
