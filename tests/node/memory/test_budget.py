"""The order of giving way, and the limits that follow from the accounts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.memory.budget import Budget, Step, Usage

MB = 1 << 20
LIMIT, SHARE = 512 * MB, 32 * MB
USAGES = st.builds(Usage, **{each: st.integers(0, 150 * MB) for each in Usage._fields})


def steps(budget, usage, loading=False):
    """What a check tries if nothing helps."""
    taken = []
    while chosen := budget.next_step(usage, taken, loading=loading):
        taken.append(chosen[0])
    return taken


def test_everything_gives_way_in_the_stated_order():
    usage = Usage(**dict.fromkeys(Usage._fields, 60 * MB))
    assert steps(Budget(LIMIT, has_maxmemory=True), usage, loading=True) == list(Step)


def test_any_account_may_use_free_memory():
    for each in Usage._fields:
        assert steps(Budget(LIMIT, has_maxmemory=False), Usage(**{each: 200 * MB}), loading=True) == []


def test_clients_give_way_before_keys_and_only_down_to_their_share():
    budget = Budget(LIMIT, has_maxmemory=True)
    usage = Usage(keys=470 * MB, clients=SHARE + 10 * MB)
    assert budget.next_step(usage, []) == (Step.CLOSE_CLIENTS, 10 * MB)
    usage = usage._replace(clients=SHARE)
    assert budget.next_step(usage, []) is None
    assert budget.limits(usage).data == LIMIT - 2 * SHARE


def test_stalled_clients_do_not_lower_the_ceiling_below_their_share():
    limits = Budget(LIMIT, has_maxmemory=True).limits(Usage(keys=100 * MB, clients=380 * MB))
    assert limits.data == LIMIT - 2 * SHARE


def test_keys_are_not_evicted_for_waste_that_compaction_has_not_reached():
    budget = Budget(LIMIT, has_maxmemory=True)
    usage = Usage(keys=400 * MB, fragmentation=90 * MB)
    assert budget.limits(usage).data == 400 * MB
    budget.tidied(usage)
    assert budget.limits(usage).data == 390 * MB
    assert (
        budget.limits(Usage(keys=390 * MB, fragmentation=100 * MB)).data == 390 * MB
    )  # not twice for one lack


def test_a_node_that_cannot_evict_leaves_room_for_clients_and_replicas():
    assert Budget(LIMIT, has_maxmemory=False).limits(Usage()).data == LIMIT - 3 * SHARE


def test_a_neighbour_cannot_take_everything():
    limits = Budget(LIMIT, has_maxmemory=True).limits(Usage(keys=MB, outside=LIMIT))
    assert limits.data == SHARE
    assert limits.heap_room == SHARE - MB


def test_a_write_leaves_room_for_its_copies_in_the_same_container():
    budget = Budget(LIMIT, has_maxmemory=True, node_count=2)
    usage = Usage(keys=100 * MB, replication=64 * MB)
    whole_bytes = budget.heap_room_bytes(usage)
    assert budget.after_script(usage, 10 * MB, 0) == usage

    budget.local_replica_count = 1
    assert budget.heap_room_bytes(usage) == whole_bytes // 2
    assert budget.script_heap_room_bytes(Usage(keys=LIMIT - SHARE), 0, 0) > 0
    assert budget.script_heap_room_bytes(Usage(keys=LIMIT - SHARE * 3 // 2), 2 * MB, 0) == 0
    assert budget.script_heap_room_bytes(Usage(keys=MB), 2 * MB, LIMIT - SHARE // 4) == 0
    assert budget.after_script(usage, 10 * MB, 4 * MB).outside == 14 * MB


def test_the_effects_of_a_script_give_way_before_it_runs_out_of_room():
    budget = Budget(LIMIT, has_maxmemory=True, node_count=2)
    budget.local_replica_count = 1
    usage = Usage(keys=LIMIT // 2)
    assert budget.keeps_stream(usage, LIMIT // 8)
    assert not budget.keeps_stream(usage, LIMIT // 4)
    assert budget.keeps_stream(Usage(keys=LIMIT), SHARE // 4)


def test_queries_give_way_before_keys():
    budget = Budget(LIMIT, has_maxmemory=True)
    assert budget.limits(Usage(keys=280 * MB)).queries == 100 * MB
    limits = budget.limits(Usage(keys=400 * MB, queries=100 * MB))
    assert limits.queries == 40 * MB
    assert limits.data == LIMIT - SHARE - SHARE // 4


def test_a_second_copy_needs_room():
    budget = Budget(LIMIT, has_maxmemory=True)
    assert budget.limits(Usage(keys=200 * MB, process=50 * MB)).second_copy
    assert not budget.limits(Usage(keys=230 * MB, process=50 * MB)).second_copy

    shared = Budget(LIMIT, has_maxmemory=False, node_count=2)
    assert shared.limits(Usage(keys=50 * MB, outside=200 * MB)).second_copy
    assert not shared.limits(Usage(keys=100 * MB, outside=200 * MB)).second_copy


@given(USAGES, st.booleans())
def test_no_single_limit_lets_the_process_pass_the_whole(usage, has_maxmemory):
    budget = Budget(LIMIT, has_maxmemory=has_maxmemory)
    limits = budget.limits(usage)
    assert (
        min(limits.data, limits.request, limits.window, limits.scripts, limits.queries, limits.growth_step)
        > 0
    )
    if budget.free_bytes(usage) >= 0:
        for growth in (
            limits.heap_room,
            limits.request,
            limits.window - usage.replication,
            limits.scripts - usage.scripts,
            2 * (limits.queries - usage.queries),
        ):
            assert usage.total + growth <= LIMIT


def test_clients_leave_room_for_a_copy_of_their_buffers():
    usage = Usage(keys=200 * MB, clients=SHARE + 148 * MB)  # 100 MB are free
    assert Budget(LIMIT, has_maxmemory=True).next_step(usage, []) == (Step.CLOSE_CLIENTS, 24 * MB)


def test_a_little_waste_at_the_ceiling_costs_neither_a_compaction_nor_keys():
    budget = Budget(LIMIT, has_maxmemory=True)
    usage = Usage(keys=470 * MB, fragmentation=10 * MB)
    budget.tidied(usage)
    usage = usage._replace(fragmentation=12 * MB)
    assert budget.next_step(usage, [Step.RETURN_PAGES]) is None
    assert budget.limits(usage).data == 470 * MB
    assert budget.next_step(usage._replace(fragmentation=15 * MB), [Step.RETURN_PAGES])[0] is Step.COMPACT
    with_clients = Usage(keys=436 * MB, fragmentation=12 * MB, clients=SHARE + 2 * MB)
    assert budget.next_step(with_clients, [Step.RETURN_PAGES])[0] is Step.COMPACT


def filled_together(limit_bytes, copies, sizes, busy):
    """Lets the busy shards of one container write for a while. Returns each shard's bytes."""
    count, sizes = copies * len(sizes), list(sizes)
    budgets = [Budget(limit_bytes, has_maxmemory=True, node_count=count) for _ in sizes]
    for _ in range(100):
        used = 40 * MB * (count + 2) + copies * sum(sizes)
        assert used < limit_bytes
        for shard, size in enumerate(sizes):  # all decide by the same measurement
            limits = budgets[shard].limits(Usage(keys=size, outside=used - size))
            assert limits.heap_room > 0
            sizes[shard] = limits.data if shard in busy else min(size, limits.data)
    return sizes


@pytest.mark.parametrize("limit_bytes", [LIMIT, 8 * LIMIT])
@pytest.mark.parametrize(("shards", "copies"), [(1, 2), (2, 3), (3, 2), (4, 1)])
def test_the_nodes_of_a_container_lend_unused_memory_and_get_it_back(limit_bytes, shards, copies):
    spare = limit_bytes * 15 // 16 - 40 * MB * (shards * copies + 2)
    sizes = filled_together(limit_bytes, copies, [0] * shards, busy={0})
    assert copies * sizes[0] > 0.75 * spare

    sizes = filled_together(limit_bytes, copies, sizes, busy=range(shards))
    assert copies * sum(sizes) > 0.9 * spare
    assert min(sizes) > max(sizes) / 2


@pytest.mark.parametrize(("node_count", "slack_mb"), [(1, 16), (2, 16), (4, 11)])
def test_a_full_local_cache_keeps_its_keys_while_its_members_grow_a_little(node_count, slack_mb):
    """Four nodes have so little data each that a quarter of it limits the slack."""
    budget = Budget(400 << 20, has_maxmemory=True, node_count=node_count, guest_room_bytes=48 << 20)

    def ceiling_bytes(keys_bytes, growth_mb=0):
        outside_bytes = (node_count - 1) * keys_bytes + (150 + growth_mb << 20)
        return budget.limits(Usage(keys=keys_bytes, outside=outside_bytes)).data

    keys_bytes = 0
    while ceiling_bytes(keys_bytes) >= keys_bytes + (64 << 10):
        keys_bytes += 64 << 10
    assert ceiling_bytes(keys_bytes, growth_mb=slack_mb - 1) >= keys_bytes
    assert ceiling_bytes(keys_bytes, growth_mb=slack_mb + 1) < keys_bytes


def test_only_a_large_buffer_is_given_up_and_only_at_the_brink():
    budget, brink = Budget(LIMIT, has_maxmemory=True), LIMIT - SHARE // 4
    assert budget.may_hold(brink - 20 * MB, 200 * MB, 20 * MB)
    assert not budget.may_hold(brink - 20 * MB, 200 * MB, 21 * MB)
    assert budget.may_hold(LIMIT, SHARE // 4, MB)


def test_a_transaction_counts_at_the_replicas_of_its_container():
    budget = Budget(LIMIT, has_maxmemory=True, node_count=2)
    assert budget.may_store(400 * MB, 50 * MB)
    budget.local_replica_count = 1
    assert not budget.may_store(400 * MB, 50 * MB)


def test_connections_take_half_of_the_reserve_and_a_few_are_always_allowed():
    budget = Budget(LIMIT, has_maxmemory=True)
    assert budget.connections_max(Usage(keys=LIMIT - SHARE), 3000) == 4024
    assert budget.connections_max(Usage(keys=LIMIT - SHARE // 2), 4024) == 3512
    assert budget.connections_max(Usage(keys=LIMIT), 3000) == 3512


def test_a_process_that_refuses_connections_waits_for_more_than_a_little_room():
    budget, usage = Budget(LIMIT, has_maxmemory=True), Usage(keys=LIMIT - SHARE // 2 - MB)
    assert budget.connections_max(usage, 3000) == 3064
    assert budget.connections_max(usage, 3000, is_refusing=True) == 512


def test_a_read_gets_the_free_memory_and_a_write_also_the_shares():
    budget, usage = Budget(LIMIT, has_maxmemory=False), Usage(keys=300 * MB)
    free_end, mark = LIMIT - 3 * SHARE, LIMIT - SHARE
    totals = (free_end, free_end + 1, mark, mark + 1)
    assert [budget.may_reply(usage, each, is_owed=False) for each in totals] == [True, False, False, False]
    assert [budget.may_reply(usage, each, is_owed=True) for each in totals] == [True, True, True, False]


def test_a_router_leaves_the_shares_of_its_nodes_unless_it_owes_the_reply():
    budget, total = Budget(LIMIT, has_maxmemory=True), LIMIT - 2 * SHARE
    assert not budget.may_take(total, 2 * SHARE, is_owed=False, has_nodes=True)
    assert budget.may_take(total, 2 * SHARE, is_owed=True, has_nodes=True)
    assert budget.may_take(total, 2 * SHARE, is_owed=False, has_nodes=False)
    assert budget.may_take(total, SHARE, is_owed=False, has_nodes=True)
