"""What `grapevine status` says first, how it writes limits, and a login that may not see all of a group."""

from dataclasses import replace
from itertools import count
from unittest.mock import AsyncMock

import pytest
import trio

from client.inspection.cluster_view import build_rows
from client.resp import ErrorReply
from client.topology import Address
from client.units import limit_size
from deploy.commands.plain_screen import member_cells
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


FULL = "maxmemory=4mb"
PROTECTED = "namespace=kept PREFIX key: EVICT no"


@pytest.mark.parametrize(
    ("settings", "options", "refusal"),
    [
        ((FULL,), "", "refuses writes: its keys fill the 4.0 MB of maxmemory"),
        ((FULL, "maxmemory-policy=noeviction"), "EX 600", "refuses writes: its keys fill"),
        ((FULL, "maxmemory-policy=allkeys-lru", PROTECTED), "", "refuses writes to the namespaces"),
        ((FULL, PROTECTED), "EX 600", "refuses writes to the namespaces"),
        (("min-replicas-to-write=1",), "", "refuses writes: NOREPLICAS"),
        ((FULL,), "EX 600", ""),
        ((FULL, "maxmemory-policy=allkeys-lru"), "", ""),
    ],
)
@pytest.mark.extended
async def test_it_is_unhealthy_exactly_if_writes_are_refused(
    nursery, tmp_path, capsys, monkeypatch, settings, options, refusal
):
    async def write(name, size):
        return await call(address, f"SET key:{name} {'x' * size} {options}".strip())

    async def keep_writing():
        for number in count():
            await write(f"more:{number}", 20_000)

    async def check():
        code = await trio.to_thread.run_sync(lambda: status(address, Screen(), as_json=False))
        first = capsys.readouterr().out.partition("\n")[0]
        assert (code, first.startswith("healthy"), refusal in first) == (bool(refusal), not refusal, True), (
            first
        )

    monkeypatch.setattr("client.inspection.discovery.POLL_TIMEOUT_MS", TIMEOUT_MS)
    _, address = await start_node(nursery, tmp_path, *settings)
    for size, key_count in ((20_000, 300), (1_000, 30), (1, 300)):
        for number in range(key_count):
            await write(f"{size}:{number}", size)
    assert isinstance(await write("small", 1), ErrorReply) == bool(refusal)

    await check()
    nursery.start_soon(keep_writing)
    await check()


def test_it_shows_where_a_dead_pod_has_run():
    views = node_views([Address(f"10.0.0.{number}", 7000) for number in range(1, 5)])
    info = {"grapevine_pod_name": "cache-0", "machine": "m1", "availability_zone": "a"}
    info["grapevine_pods_absent"] = "10.0.0.4/cache-3/m%2C2/b"
    seen = {views[0].address: replace(views[0], info=info), views[3].address: "refused"}

    headings, lines = member_cells(build_rows(seen), plain=True)
    assert [each[2:5] for each in (headings, *lines)] == [
        ["pod", "machine", "zone"],
        ["cache-0", "m1", "a"],
        ["cache-3", "m,2", "b"],
    ]
