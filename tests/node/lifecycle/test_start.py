"""A node between the opening of its ports and the end of its loading."""

import pytest

from node.monitoring.readiness import why_not_ready
from node.persistence.stored_data import StoredData
from tests.support.in_process import start_node


@pytest.mark.parametrize("kind", ["replication-group=no", "replication-group=yes"])
async def test_a_node_that_looks_for_its_files_is_not_ready(nursery, tmp_path, monkeypatch, kind):
    find, reasons = StoredData.find, []

    async def probed(stored, **options):
        reasons.append(why_not_ready(stored._engine.context))
        return await find(stored, **options)

    monkeypatch.setattr(StoredData, "find", probed)
    await start_node(nursery, tmp_path, kind)
    assert list(map(bool, reasons)) == [True]
