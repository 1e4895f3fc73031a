"""What `grapevine status` says first, how it writes limits, and a login that may not see all of a group."""

from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import trio

from client.topology import Address
from client.units import limit_size
from deploy.commands.screen import Screen
from deploy.commands.status import status
from node.config.config import Config
from tests.support.in_process import TIMEOUT_MS, call, start_node
from tests.support.views import node_views


async def test_a_group_that_the_login_may_not_see_is_not_called_unhealthy(
    nursery, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr("client.inspection.discovery.POLL_TIMEOUT_MS", TIMEOUT_MS)  # the machine may be busy
    _, address = await start_node(nursery, tmp_path, "replication-group=yes")
    await call(address, "ACL SETUSER default -grapevine")
    assert await trio.to_thread.run_sync(lambda: status(address, Screen(), as_json=False)) == 1
    shown = "".join(capsys.readouterr())
    assert "permission" in shown
    assert "unserved" not in shown


@pytest.mark.parametrize(
    ("silent", "info", "verdict"),
    [
        ((), {}, "healthy: 2 shards, 4 nodes"),
        ((), {"tiering_dir_in_memory": "1"}, "healthy: 2 shards, 4 nodes (see 1 warning below)"),
        ((4,), {}, "not healthy: 1 of 4 members do not answer: node-4"),
        ((2, 4), {}, "not healthy: unserved slots: 8192-16383 (see 1 more problem below)"),
    ],
)
def test_the_first_line_is_the_verdict(monkeypatch, capsys, silent, info, verdict):
    views = node_views([Address("127.0.0.1", port) for port in range(1, 5)])
    seen = {
        each.address: "refused" if each.address.port in silent else replace(each, info=info) for each in views
    }
    first = views[0].address
    monkeypatch.setattr("deploy.commands.status.discover", AsyncMock(return_value=(seen[first], seen)))
    assert status(first, Screen(), as_json=False) == bool(silent)
    assert capsys.readouterr().out.splitlines()[0] == verdict


@pytest.mark.parametrize(
    ("typed", "shown"),
    [
        *((each, each) for each in ("100kb", "16mb", "1536mb", "20000mb", "2gb")),
        *(("1024mb", "1gb"), ("2g", "1.9 GB"), ("4000000", "3.8 MB"), ("512", "512 B")),
    ],
)
def test_a_limit_is_shown_as_it_was_set(typed, shown):
    assert limit_size(Config.load(None, [f"maxmemory={typed}"]).integer("maxmemory")) == shown
