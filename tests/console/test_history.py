"""The history of the last hours, from made-up polls."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio

from client.inspection.node_view import NodeView
from client.login import Login
from client.topology import Address
from console.cluster import REFUSED_PAUSE_S, ClusterPages
from console.history import CLUSTER, INTERVAL_S, KEPT_S, SHOWN_POINTS_MAX, History
from console.jobs import Jobs
from console.members import SampleRates
from console.page_state import build_state
from console.pages import RunningCluster
from console.sessions import LoginSession
from node.engine.requests.steps import at_once
from tests.support.in_process import call, start_node
from tests.support.views import node_views

ADDRESSES = [Address("127.0.0.1", port) for port in range(7000, 7004)]
VIEWS = node_views(ADDRESSES)
IDLE = SampleRates(None, 0, 0, {})


def poll(at_s: int, lag_bytes: int = 0, log: tuple = (), views: list[NodeView] = VIEWS) -> dict:
    """Each node serves 100 reads a second, of which 75 hit, and evicts 2 keys."""
    found = {}
    for number, view in enumerate(views):
        info = {
            "run_id": view.id, "grapevine_shard_id": f"s{number % 2}", "server_time_usec": at_s * 10**6,
            "keyspace_hits": 75 * at_s, "keyspace_misses": 25 * at_s, "evicted_keys": 2 * at_s,
            "mem_account_keys": 1_000 * (1 + number), "user_default": "connections=2",
        }  # fmt: skip
        histogram = [b"get", [b"calls", 100 * at_s, b"histogram_usec", [8, 100 * at_s]]]
        found[view.address] = replace(
            view,
            info={name: str(value) for name, value in info.items()},
            extra=(histogram, [], list(log) if number == 2 else []),
            offset=10_000 - (lag_bytes if number == 3 else 0),
        )
    return found


def test_figures_are_kept_for_the_cluster_and_each_shard() -> None:
    history = History()
    at_once(history.record(poll(10), 10))
    at_once(history.record(poll(20, lag_bytes=300), 20))
    at_once(history.record(dict.fromkeys(ADDRESSES, "refused"), 30))
    names = ("requests_s", "p99_us", "hit_ratio", "evictions_s", "clients", "lag_bytes", "account_keys")
    for shard, expected in (
        (CLUSTER, [400, 8, 0.75, 8, 8, 300, 3_000]),
        ("s0", [200, 8, 0.75, 4, 4, 0, 1_000]),
        ("s1", [200, 8, 0.75, 4, 4, 300, 2_000]),
    ):
        series = history.to_json(shard, 0)["series"]
        assert [series[name][1] for name in names] == expected
        assert series["requests_s"][::2] == [None, None]  # before the second poll, and without an answer
    assert history.to_json(CLUSTER, 15)["times"] == [20, 30]
    assert history.to_json(CLUSTER, 0)["shards"] == [("s0", "shard 1"), ("s1", "shard 2")]


def test_it_is_bounded_and_merged_points_keep_their_peaks() -> None:
    history, last_s = History(), KEPT_S + 1_000
    for at_s in range(0, last_s, 50):
        at_once(history.record(poll(at_s, lag_bytes=900 * (at_s == 5_000)), at_s))
    found = history.to_json(CLUSTER, 0)
    assert len(found["times"]) <= SHOWN_POINTS_MAX
    assert found["times"][0] >= last_s - KEPT_S
    assert max(found["series"]["lag_bytes"]) == 900
    at_once(history.record(poll(last_s), last_s + 2 * KEPT_S))
    assert len(history.to_json(CLUSTER, 0)["times"]) == 1


def test_one_miss_keeps_the_hit_ratio_below_one() -> None:
    history, busy = History(), poll(20)
    for address, view in busy.items():
        busy[address] = replace(view, info={**view.info, "keyspace_hits": "900000", "keyspace_misses": "251"})
    at_once(history.record(poll(10), 10))
    at_once(history.record(busy, 20))
    assert 0.9999 < history.to_json(CLUSTER, 0)["series"]["hit_ratio"][1] < 1


@pytest.mark.slow
async def test_one_miss_keeps_the_overview_below_100_percent(nursery, tmp_path) -> None:
    _, address = await start_node(nursery, tmp_path, "maxmemory=8mb")
    await call(address, "SET a 1")
    await call(address, "MGET b" + " a" * 30_000)
    pages = ClusterPages(RunningCluster([address]), Jobs())
    state = await pages.handlers["state"](LoginSession(Login(), ""), {})
    assert 0.999 < state["totals"]["hit_ratio"] < 1


def test_a_won_election_outlives_the_log_of_its_winner() -> None:
    history, won = History(), [b"time", 15_000, b"new-epoch", 2]
    at_once(history.record(poll(20, log=(won, [b"time", 16_000])), 20))
    at_once(history.record(poll(30, log=([*won, b"lost", b"9 bytes"],)), 30))
    under_way, kept = history.elections(poll(40, log=([b"time", -1],)).values())
    assert (under_way.unix_ms, kept.unix_ms, kept.text("lost")) == (-1, 15_000, "9 bytes")


@pytest.mark.parametrize(
    ("old", "epoch", "title"),
    [
        (VIEWS[0].id, 2, "took over from 127.0.0.1:7000"),
        (VIEWS[2].id, 2, "became primary again"),
        (VIEWS[2].id, -1, "asked to be primary again: lost"),
        ("f" * 40, -1, "asked to take over from the former member ffffffff: lost"),
    ],
)
def test_the_timeline_names_the_shard_and_no_node_as_its_own_rival(old: str, epoch: int, title: str) -> None:
    entry = [b"time", 15_000, b"shard", b"s0", b"old-primary", old.encode(), b"new-epoch", epoch]
    history, members = History(), poll(20, log=([*entry, b"outcome", b"lost"],))
    (story,) = build_state(
        members, dict.fromkeys(map(str, members), IDLE), history.elections(members.values())
    )["failovers"]
    assert story["title"] == f"Shard 1: 127.0.0.1:7002 {title}"

    at_once(history.record(members, 20))
    marks = [each["text"] for each in history.to_json(CLUSTER, 0)["marks"]]
    assert marks == ["127.0.0.1:7002 became primary of shard 1"] * (epoch > 0)


def test_a_silent_shard_leaves_a_gap_in_the_clusters_figures() -> None:
    history = History()
    at_once(history.record(poll(10) | {ADDRESSES[1]: "refused"}, 10))
    assert [history.to_json(each, 0)["series"]["account_keys"] for each in (CLUSTER, "s0")] == [
        [None],
        [1_000],
    ]


def test_failovers_and_scaling_are_marked_once() -> None:
    history, log = History(), ([b"time", 15_000, b"new-epoch", 2], [b"time", 16_000, b"outcome", b"lost"])
    fewer = [replace(view, lines=view.lines[:3]) for view in VIEWS[:3]]
    polls = [VIEWS, VIEWS, node_views(ADDRESSES, 100), node_views(ADDRESSES, 200), fewer, fewer]
    for number, views in enumerate(polls, 1):
        at_once(history.record(poll(10 * number, log=log, views=views), 10 * number))
    assert [tuple(each.values()) for each in history.to_json(CLUSTER, 0)["marks"]] == [
        (15, "failover", "127.0.0.1:7002 became primary"),
        (30, "scaling", "slots began to move"),
        (50, "scaling", "from 2 shards, 4 nodes to 2 shards, 3 nodes"),
    ]
    assert {each["kind"] for each in history.to_json(CLUSTER, 0, ["failover"])["marks"]} == {"scaling"}


@pytest.mark.parametrize(("reason", "pause_s"), [("refused", INTERVAL_S), ("WRONGPASS", REFUSED_PAUSE_S)])
async def test_a_refused_login_is_tried_seldom(reason: str, pause_s: float, autojump_clock: object) -> None:
    polls = []

    class Silent:
        async def observe(self) -> dict:
            polls.append(trio.current_time())
            return {ADDRESSES[0]: reason}

    pages = ClusterPages(Silent(), Jobs())
    for _ in range(2):
        await pages.record_history()
        await trio.sleep_until(await pages.record_history())
    assert polls == [0, pause_s]
