"""The relations between the time limits of routers and nodes, and the parameters that they depend on."""

import re
from pathlib import Path

import pytest

from node.cluster import durability
from node.cluster import time_limits as node
from node.config.config import Config, SetError
from node.network.tcp_health import LOST_RETRANSMISSIONS
from node.replication.throttling import NOTICE_INTERVAL_MS
from node.slots import slot_export
from router import time_limits as router
from router.drain import STEP_S

TIMEOUTS_MS = range(100, 600_001)  # all values of router-timeout-ms
ROOT = Path(__file__).parents[2]


def default(name: str) -> int:
    return Config.load(None, []).integer(name)


def silent_failover_ms() -> int:
    """The lease ends, the patience passes, and the election takes another lease at most."""
    return 2 * default("lease-ms") + default("failover-patience-ms")


def test_the_timeouts_that_are_checked_are_those_that_a_user_may_set():
    config = Config.load(None, [])
    for value in (TIMEOUTS_MS[0], TIMEOUTS_MS[-1]):
        config.set_many([("router-timeout-ms", str(value))])
        assert config.integer("router-timeout-ms") == value
    for value in (TIMEOUTS_MS[0] - 1, TIMEOUTS_MS[-1] + 1):
        with pytest.raises(SetError):
            config.set_many([("router-timeout-ms", str(value))])


def test_a_busy_node_is_asked_and_heard_before_any_timeout():
    assert [
        each for each in TIMEOUTS_MS if router.ask_after_ms(each) + 2 * router.tick_ms(each) >= each
    ] == []


def test_a_silent_router_lets_no_request_time_out_at_another():
    assert [each for each in TIMEOUTS_MS if node.withheld_ms(each) + router.tick_ms(each) >= each] == []


def test_the_shortest_timeout_has_room_for_a_retry_and_a_throttle_notice():
    assert 2 * router.PAUSES_MS[1] <= TIMEOUTS_MS[0]
    assert 2 * NOTICE_INTERVAL_MS <= TIMEOUTS_MS[0] < router.THROTTLED_MS


def test_by_default_a_node_holds_no_request_until_it_times_out():
    holds_ms = {
        "a failover from a silent primary": silent_failover_ms(),
        "the vote of a planned failover": node.VOTES_MS + node.DISK_MS + node.SUCCESSOR_LEADS_MS,
        "the end of a slot move": slot_export.HOLD_MS + slot_export.OWNER_MS,
        "a frozen database": node.FREEZE_S * 1000,
        "a slow copy": 2 * default("write-quorum-timeout-ms") + durability.VOTES_MS,
        "a new subscription": router.HICCUP_MS,
    }
    assert [name for name, hold_ms in holds_ms.items() if hold_ms >= default("router-timeout-ms")] == []


def test_by_default_the_other_waits_outlast_a_failover_too():
    assert silent_failover_ms() < node.INVALIDATE_TIMEOUT_MS
    assert silent_failover_ms() + router.PROBE_TIMEOUT_MS < router.HOLD_S * 1000
    assert default("failover-patience-ms") < router.HICCUP_MS


def test_by_default_a_request_times_out_before_the_kernel_breaks_its_connection():
    assert default("router-timeout-ms") < router.NODE_DEADLINE_MS


def test_the_waits_within_a_planned_failover_fit_into_its_vote():
    assert node.ROUTERS_MS + node.RECEIVED_MS + node.LOG_MS < node.VOTES_MS
    assert router.HANDSHAKE_MS < node.ROUTERS_MS
    assert node.SUCCESSOR_LEADS_MS < node.STEP_MS
    assert node.SEEN_MS < node.STEP_MS


def test_a_new_client_of_an_endpoint_has_time_for_each_way_to_its_node():
    assert node.DIAL_S < router.TUNNEL_S < router.HOLD_S - node.DIAL_S


def test_a_cut_is_noticed_within_one_dial():
    noticed_s = (1 + LOST_RETRANSMISSIONS) * router.REDIAL_S
    assert noticed_s < min(node.DIAL_S, router.PROBE_TIMEOUT_MS / 1000)


def test_a_tick_is_shorter_than_each_limit_that_it_applies():
    limits_ms = (router.STUCK_MS, router.RETIRED_MS, router.REPLACED_MS, router.LATE_MS, router.REVIEW_MS)
    assert min(limits_ms) >= 2 * router.TICK_MS_MAX

    between_reviews_ms = router.REVIEW_MS + router.TICK_MS_MAX
    assert between_reviews_ms < router.ASK_FOR_MS


@pytest.mark.parametrize("timeout_s", [1, 2, 3, 5, 600])
def test_a_drain_reaches_its_last_step(timeout_s):
    steps_s = router.drain_scale(timeout_s) * (router.POPS_S + router.RECORD_S + router.PAUSE_S)
    assert steps_s + 5 * STEP_S < timeout_s


def test_the_defaults_shorten_no_limit():
    timeout_ms = default("router-timeout-ms")
    assert router.tick_ms(timeout_ms) == router.TICK_MS_MAX
    assert router.ask_after_ms(timeout_ms) == router.ASK_AFTER_MS_MAX
    assert node.withheld_ms(timeout_ms) == node.WITHHELD_MS_MAX
    assert router.drain_scale(default("shutdown-timeout")) == 1


def test_there_is_one_dial_timeout():
    sources = [*(ROOT / "router").rglob("*.py"), *(ROOT / "node/cluster").glob("*.py")]
    defined = re.compile(r"^(DIAL|CONNECT)\w*_M?S\b", re.MULTILINE)
    assert [each for each in sources if defined.search(each.read_text())] == [
        ROOT / "node/cluster/time_limits.py"
    ]
