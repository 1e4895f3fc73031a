"""What `status` and the console show of a cluster that compresses."""

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from client.topology import Address
from console.page_state import build_state
from deploy.commands import status
from tests.support.views import node_views

PLAIN = {"used_memory": "1000", "maxmemory": "1000", "spread_db0": "keys=7,bytes=1000"}
COMPRESSING = PLAIN | {
    "compression_enabled": "1", "compression_values": "5", "compression_saved_bytes": "1500",
    "compression_time_us": "500000",
}  # fmt: skip


def cluster_with(info):
    views = node_views([Address("127.0.0.1", port) for port in range(1, 5)])
    return {each.address: replace(each, info=info, busy_s=2.0, extra=([], [], [])) for each in views}


@pytest.mark.parametrize(
    ("info", "card"), [(PLAIN, None), (COMPRESSING, {"factor": 2.5, "time_share": 0.25})]
)
def test_the_console_has_a_card_while_compression_is_on(info, card):
    assert build_state(cluster_with(info), {})["totals"]["compression"] == card


@pytest.mark.parametrize(("info", "heading"), [(PLAIN, "memory"), (COMPRESSING, "plain size")])
def test_status_tells_plain_sizes_from_memory(monkeypatch, info, heading):
    views, screen = cluster_with(info), Mock()
    first = next(iter(views.values()))
    monkeypatch.setattr(status, "discover", AsyncMock(return_value=(first, views)))
    status.status(first.address, screen, as_json=False)
    assert [each.args[0] for each in screen.rows.call_args_list] == [
        ("shard", "keys", heading, "limit"),
        ("database", "kind", "keys", "memory", "shard"),
    ]
