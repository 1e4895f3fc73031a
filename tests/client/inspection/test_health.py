"""The health judgement names each problem, and only the kinds that its caller selects."""

import subprocess
import sys
from dataclasses import replace

import pytest

from client.inspection.health import SPARES_ALLOWED, STATUS, find_troubles, judge
from client.inspection.member_health import ProblemKind, copy_problem
from client.topology import Address
from tests.support.views import node_views

A, B, C, D = ADDRESSES = [Address("127.0.0.1", port) for port in range(7000, 7004)]
HEALTHY = {view.address: replace(view, offset=100) for view in node_views(ADDRESSES)}
*OTHER_LINES, LAST_LINE = HEALTHY[A].lines
BEFORE = {A: 90, B: 100}
ALL = frozenset(ProblemKind)
NO_TTLS = {
    "data_bytes_max": 100,
    "info": {"maxmemory_policy": "volatile-s3fifo", "db0": "keys=100,expires=1"},
}
NO_EVICTION = {"data_bytes_max": 100, "info": {"maxmemory_policy": "noeviction"}}
TIERED = {
    "data_bytes_max": 1000,
    "info": {"maxmemory_policy": "noeviction", "maxmemory": "100", "tiering_state": "ok"},
}


def changed(address, **fields):
    return {**HEALTHY, address: replace(HEALTHY[address], **fields)}


@pytest.mark.parametrize(
    ("views", "kinds"),
    [
        (HEALTHY, ""),
        ({**HEALTHY, D: "refused"}, "NO_ANSWER SINGLE_COPY REPLICAS_MISSING"),
        (changed(C, loading=True), "LOADING SINGLE_COPY"),
        (changed(A, loading=True), "LOADING SINGLE_COPY UNSERVED_SLOTS"),
        (changed(C, link_up=False), "NO_LINK SINGLE_COPY"),
        (changed(C, link_trouble="damaged: x"), "DAMAGED_STREAM SINGLE_COPY"),
        (changed(C, cluster=False), "STANDALONE SINGLE_COPY"),
        (changed(C, serving=False), "NOT_SERVING SINGLE_COPY"),
        (changed(A, info={"grapevine_has_lease": "0"}), "NO_LEASE SINGLE_COPY UNSERVED_SLOTS"),
        (changed(C, link_up=False, info={"grapevine_reaches_majority": "0"}), "NO_MAJORITY SINGLE_COPY"),
        (changed(A, info={"grapevine_reaches_majority": "0", "grapevine_has_lease": "1"}), ""),
        (changed(C, info={"grapevine_replaced_at": "1"}), "REPLACED SINGLE_COPY"),
        (changed(C, ranges=()), "UNASSIGNED_SLOTS SINGLE_COPY MAPS_DIFFER"),
        (changed(A, ranges=node_views(ADDRESSES, 5)[0].ranges), "MAPS_DIFFER"),
        (changed(A, lines=(*OTHER_LINES, replace(LAST_LINE, primary_id=""))), "STALE_ROLE"),
        (changed(A, lines=(*OTHER_LINES, replace(LAST_LINE, flags=frozenset({"fail?"})))), "MARKED_FAILED"),
        (changed(D, offset=99), "REPLICA_LAG"),
        (changed(A, replicas_online=0), "REPLICAS_MISSING"),
        (changed(A, writes_refused="MISCONF"), "WRITES_REFUSED"),
        (changed(C, writes_refused="NOREPLICAS"), ""),
        (changed(A, info={"rdb_last_bgsave_status": "err"}), "SAVE_FAILED"),
        (changed(A, info={"rdb_saves_consecutive_failures": "3"}), "SAVE_FAILED"),
        (changed(A, info={"rdb_saves_consecutive_failures": "1"}), ""),
        (changed(C, info={"grapevine_disk_failure": "full"}), "DISK_FAILED"),
        (changed(C, info={"aof_last_write_status": "err"}), "DISK_FAILED"),  # as Redis says it
        (changed(A, info={"grapevine_in_sync": HEALTHY[A].id}), "NOT_IN_SYNC"),
        (changed(A, info={"grapevine_in_sync": f"{HEALTHY[A].id},{HEALTHY[C].id}"}), ""),
        (changed(A, data_bytes=90, **NO_EVICTION), "MEMORY_NEARLY_FULL"),
        (changed(A, data_bytes=90, keys=100, **NO_TTLS), "MEMORY_NEARLY_FULL"),
        (changed(A, info={"tiering_state": "failed", "tiering_problem": "x"}), "TIER_FAILED"),
        (changed(A, info={"tiering_file_system_full": "1"}), "TIER_FILE_SYSTEM_FULL"),
        (changed(A, data_bytes=200, keys=1, **TIERED), ""),
        (changed(A, data_bytes=200, keys=2, **TIERED), "MEMORY_NEARLY_FULL"),  # the keys fill the RAM
        (changed(A, data_bytes=900, keys=1, **TIERED), "MEMORY_NEARLY_FULL"),
        (changed(A, data_bytes=89, **NO_EVICTION), ""),
        (changed(A, data_bytes=100, data_bytes_max=100), ""),
        (changed(A, info={"connected_clients": "9", "maxclients": "10"}), "CLIENTS_NEARLY_FULL"),
    ],
)
def test_each_fault_is_reported_as_its_own_kind(views, kinds) -> None:
    expected = {ProblemKind[name] for name in kinds.split()}
    assert {each.kind for each in judge(views, ALL, replicas_wanted=2, offsets_before=BEFORE)} == expected
    assert {each.kind for each in judge(views)} == expected & STATUS
    assert bool(find_troubles(views)) == bool(expected & STATUS)


def test_a_replica_is_not_called_caught_up_without_an_earlier_offset() -> None:
    (problem,) = judge(HEALTHY, ALL, offsets_before={A: 90})
    assert problem.text == f"the lag of {D} is not measured yet"


def test_status_groups_members_with_the_same_problem() -> None:
    assert find_troubles({**changed(A, loading=True), C: "refused", D: "refused"}) == [
        "unserved slots: 0-8191",
        "2 of 4 members do not answer: node-7002, node-7003",
        "unhealthy: node-7000 (loading)",
    ]


@pytest.mark.parametrize(("slots", "missing"), [((1, 8191), 0), ((0, 8190), 8191)])
def test_a_single_unserved_slot_is_reported(slots, missing) -> None:
    first, *others = HEALTHY[A].lines
    views = changed(A, lines=(replace(first, slots=(slots,)), *others))
    assert find_troubles(views) == [f"unserved slots: {missing}"]


def test_a_cluster_without_members_is_unhealthy() -> None:
    assert find_troubles({}) == ["unserved slots: 0-16383"]
    assert find_troubles({}, plain=True) == ["no primary is serving"]


def test_a_standalone_node_is_not_blamed_for_slots() -> None:
    views = {A: replace(HEALTHY[A], cluster=False)}
    assert find_troubles(views) == ["node-7000 is a stand-alone node, not a cluster"]


def test_a_spare_node_fails_status_but_does_not_block_a_restart() -> None:
    views = changed(D, role="primary", primary_id="")
    assert find_troubles(views) == ["unhealthy: node-7003 (owns no slots)"]
    assert find_troubles(views, SPARES_ALLOWED) == []


@pytest.mark.parametrize(
    ("change", "kind"),
    [
        ({}, None),
        ({"grapevine_data_complete": "0"}, ProblemKind.INCOMPLETE_COPY),
        ({"master_sync_in_progress": "1"}, ProblemKind.INCOMPLETE_COPY),
        ({"master_link_status": "down"}, ProblemKind.NO_LINK),
    ],
)
def test_a_replica_is_ready_only_with_a_complete_copy_and_a_link(change, kind) -> None:
    assert copy_problem({"grapevine_data_complete": "1", "master_link_status": "up", **change}) is kind


def test_readiness_does_not_load_the_rest_of_the_client_into_a_node() -> None:
    code = "import sys, client.inspection.member_health; print(*(m for m in sys.modules if 'client.' in m))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True).split() == [
        "client.inspection",
        "client.inspection.member_health",
    ]
