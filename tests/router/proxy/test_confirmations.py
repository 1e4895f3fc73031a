"""WAIT and WAITAOF at the proxy confirm only copies that exist (docs/reference/proxy.md)."""

from __future__ import annotations

import pytest

from foundation.slots import slot_of
from node.engine.requests.basics import refusal_at_replica
from tests.router.proxy.counting_shards import CLOSED, HANG_UP, HOLD, TIMEOUT_MS, Shards
from tests.support.waiting import until

ALL_AT_S, ALL_AT_T = ((0, 16_383, "s"),), ((0, 16_383, "t"),)
SLOT_OF_S = slot_of(b"s")
LOADING = b"-LOADING the dataset is being loaded\r\n"
DEPOSED = b"-UNBLOCKED force unblock from blocking operation, instance state changed\r\n"

MAY_BE_LOST = "a primary has failed, and may have lost this connection's unconfirmed writes"


@pytest.fixture(params=["dials", "has idle connections"])
async def shards(request, nursery, tmp_path, monkeypatch):
    made = Shards(monkeypatch)
    await made.start(nursery, tmp_path)
    if request.param == "has idle connections":  # so the first attempt needs no task
        await made.client("WAIT 0 0")
        for node in (made.a, made.b):
            node.asked.clear()
            node.asked_on.clear()
    yield made
    await made.close()


# --- which shards count ---------------------------------------------------------------------------------


async def test_the_count_is_the_lowest_among_the_shards_that_were_written_to(shards):
    shards.a.counts, shards.b.counts = [2, 2, [0, 2]], [1, [1, 1]]
    client = await shards.client()

    assert await client("SET s 1", "WAIT 3 100") == 2
    assert await client("SET t 1", "WAIT 3 100") == 1
    assert await client("WAITAOF 1 3 100") == [0, 1]


@pytest.mark.parametrize("shards", ["has idle connections"], indirect=True)
async def test_a_count_on_idle_connections_starts_no_task(shards, monkeypatch):
    monkeypatch.delattr(type(shards.router.proxy), "_answer")
    shards.a.counts = [2]
    client = await shards.client("SET s 1", "SET t 1")
    assert [await client("WAIT 1 0"), await client("WAIT 1 0")] == [1, 1]


@pytest.mark.parametrize(
    ("lines", "count"),
    [
        ("WAIT 1 0|GET s|WAIT 1 0", 1),
        ("WAIT 1 0|GET s|READWRITE|WAIT 1 0", 2),  # it has waited in between, for any time
        ("WAIT 1 0|FUNCTION FLUSH|WAIT 1 0", 2),
        ("WAIT 1 0|WAIT 1 0|WAIT 1 0", 1),
        ("WAIT 1 0|SET s 1|WAIT 1 0", 2),
        ("WAIT 2 1|WAIT 2 1", 2),
    ],
)
async def test_a_pipeline_asks_only_for_the_counts_that_it_cannot_know(shards, lines, count):
    client = await shards.client("SET s 1")
    for _ in range(2):  # a later request may find another count
        shards.a.asked.clear()
        await client(*lines.split("|"))
        assert len(shards.a.asked) == count


@pytest.mark.parametrize(("line", "count"), [("WAIT 0 0", 2), ("WAITAOF 0 0 0", [1, 2])])
async def test_a_wait_for_no_copy_behind_a_write_has_the_nodes_count(shards, line, count):
    """The write may change nothing. Redis then counts all its replicas."""
    client = await shards.client("SET s 1")
    shards.a.counts = [count]
    assert await client("SET s 1 NX", line) == count


@pytest.mark.parametrize(("line", "count"), [("WAIT 0 0", 0), ("WAITAOF 0 0 0", [0, 0])])
async def test_no_copy_at_the_last_writes_shard_is_the_count(shards, line, count):
    client = await shards.client("SET s 1", "SET t 1")
    shards.a.counts = [count]
    assert await client("SET s 2", line) == count
    assert (shards.a.asked, shards.b.asked) == ([line], [])


async def test_any_other_count_there_is_not_too_high(shards):
    client = await shards.client("SET s 1", "SET t 1")
    shards.a.counts, shards.b.counts = [2], [1]
    assert await client("SET s 1 NX", "WAIT 0 0") == 1
    assert shards.session_of(client).node_wait is None

    shards.promote("s", "c")
    assert await client("SET s 1 NX", "WAIT 0 0") == 0


async def test_a_wait_that_arrives_during_a_count_gets_its_own(shards):
    client = await waiting_client(shards, "WAIT 1 0", 2)
    session = shards.session_of(client)
    await client.send("WAIT 1 0")
    await until(lambda: session.taken_bytes < session.input_bytes)

    await shards.a.answer(1)
    assert [await client.read(), await client.read()] == [1, 2]


async def test_a_shard_counts_until_its_writes_have_as_many_copies_as_are_asked_for(shards):
    shards.b.counts = [2]
    client = await shards.client("SET s 1", "WAIT 1 0")

    assert await client("SET t 1", "WAIT 1 0") == 2
    assert await client("SET t 2", "WAIT 2 100") == 1


async def test_without_new_writes_the_shards_of_earlier_ones_count_or_else_all(shards):
    shards.assign(((0, 0, "t"), (1, 16_383, "s")))
    shards.b.counts = [0]
    writer, reader = await shards.client("SET s 1", "WAIT 1 0"), await shards.client()

    assert await writer("WAIT 1 100") == 1
    assert await reader("WAIT 1 100") == 0

    shards.assign(((0, 16_382, "s"), (16_383, 16_383, "t")))
    assert await reader("WAIT 1 100") == 0


async def test_a_write_is_counted_where_a_handover_or_a_slot_move_has_taken_it(shards):
    shards.c.counts, shards.b.counts = [2], [3]
    client = await shards.client("SET s 1")

    shards.promote("s", "c", by_plan=True)
    assert await client("WAIT 3 100") == 2

    shards.assign(ALL_AT_T)
    assert await client("WAIT 3 100") == 3


async def test_a_write_to_a_slot_that_has_lost_its_owner_is_not_counted(shards):
    client = await shards.client("SET s 1")

    shards.assign(((8192, 16_383, "t"),))
    assert await client("WAIT 1 0") == CLOSED


async def test_the_target_of_a_move_key_by_key_counts_for_the_moving_slots_only(shards):
    shards.b.counts = [0]
    client = await shards.client("SET s 1")

    shards.a.moves = [[0, "t"], [8000, "t"]]
    assert await client("WAIT 2 100") == 1

    shards.a.moves = [[SLOT_OF_S, "t"], [8000, "t"]]
    assert await client("WAIT 2 100") == 0


async def test_a_target_that_the_router_does_not_know_yet_is_waited_for(shards):
    shards.a.moves = [[SLOT_OF_S, "new"]]
    shards.b.counts, shards.c.counts = [LOADING, HOLD], [0]
    writer, other = await shards.client("SET s 1", "SET t 1"), await shards.client("SET k596 1")
    assert slot_of(b"k596") == 0
    assert await other("WAIT 1 0") == 1

    # The second question to b shows that the router has had the answer of a.
    await writer.send("WAIT 1 100")
    await shards.b.holds()
    shards.promote("new", "c")
    await shards.b.answer(1)
    assert await writer.read() == 0


# --- failures -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("successor", ["c", "a"], ids=["failover", "restart"])
async def test_after_a_failure_a_write_has_no_copies_and_its_client_is_closed(shards, successor):
    replies = {
        "WAIT 1 100": 0,
        "WAITAOF 1 0 100": [0, 0],
        "WAITAOF 0 1 100": [0, 0],
        "WAIT 1 0": f"UNBLOCKED {MAY_BE_LOST}",
        "WAITAOF 1 1 0": f"UNBLOCKED {MAY_BE_LOST}",
        f"WAIT {2**63 - 1} 100": 0,
    }
    clients = {line: await shards.client("SET s 1") for line in replies}

    shards.promote("s", successor)
    assert {line: await client("SET s 2", line) for line, client in clients.items()} == replies
    assert {await client.read() for client in clients.values()} == {CLOSED}
    assert shards.a.asked == shards.c.asked == []


async def test_asking_for_no_copies_closes_nothing_and_settles_nothing(shards):
    client = await shards.client("SET s 1")
    shards.promote("s", "c")

    assert await client("WAIT 0 0") == 0
    assert await client("WAIT -1 0") == 0
    assert await client(f"WAIT {10**19} 0") == 0  # no node takes this for a number
    assert await client("WAITAOF 0 0 0") == [0, 0]
    assert await client("WAIT 1 100") == 0


async def test_a_failure_spares_readers_other_shards_and_later_writes(shards):
    clients = [await shards.client(line) for line in ("GET s", "SET t 1")]

    shards.promote("s", "c")
    assert [await client("SET s 1", "WAIT 1 0") for client in clients] == [1, 1]


@pytest.mark.parametrize(
    ("before", "count", "after", "is_confirmed"),
    [
        ("WAIT 1 100", 1, "WAIT 1 100", True),
        ("WAIT 1 100", 0, "WAIT 1 100", False),
        ("WAIT 2 100", 1, "WAIT 2 100", False),
        ("WAIT 1 100", 1, "WAIT 2 100", False),
        ("WAIT 1 soon", b"-ERR timeout is not an integer or out of range\r\n", "WAIT 1 100", False),
        ("WAIT 1 100", 1, "WAITAOF 0 1 100", False),
        ("WAITAOF 1 1 100", [1, 1], "WAITAOF 1 1 100", True),
        ("WAITAOF 0 1 100", [0, 1], "WAIT 1 100", True),
        ("WAITAOF 0 1 100", [0, 1], "WAITAOF 1 1 100", False),
        ("WAITAOF 1 1 100", [0, 1], "WAITAOF 1 1 100", False),
        ("WAITAOF 1 1 100", [1, 0], "WAITAOF 1 1 100", False),
        ("WAITAOF 1 0 100", [1, 0], "WAITAOF 1 0 100", False),
    ],
)
async def test_only_copies_that_were_shown_outlast_a_failure(shards, before, count, after, is_confirmed):
    some, none = ([1, 2], [0, 0]) if after.startswith("WAITAOF") else (2, 0)
    shards.a.counts, shards.c.counts = [count], [some]
    client = await shards.client("SET s 1", before)

    shards.promote("s", "c")
    assert await client(after) == (some if is_confirmed else none)


async def test_a_confirmation_does_not_cover_the_write_behind_it(shards):
    client = await shards.client("SET s 1", "WAIT 1 0", "SET s 2")

    shards.promote("s", "c")
    assert await client("WAIT 1 100") == 0


async def test_a_failure_ends_the_waits_for_its_writes_and_no_others(shards):
    shards.b.counts = [HOLD]
    harmed, spared = await shards.client("SET s 1", "SET t 1"), await shards.client("SET t 1")
    for client in (harmed, spared):
        await client.send("WAIT 1 100")
        await shards.b.holds()
    session = shards.session_of(harmed)

    shards.promote("s", "c")
    assert [await harmed.read(), await harmed.read()] == [0, CLOSED]
    assert session.close_reason == MAY_BE_LOST

    await shards.b.answer(1)
    assert await spared.read() == 1


@pytest.mark.parametrize(("key", "ranges"), [("s", ALL_AT_T), ("t", ALL_AT_S)], ids=["gave", "took"])
async def test_a_failure_counts_for_slots_whose_move_is_heard_of_with_it(shards, key, ranges):
    client = await shards.client(f"SET {key} 1")

    shards.begin_epoch("s", "c")
    shards.assign(ranges)
    shards.assign(ALL_AT_T)
    assert await client("WAIT 1 100") == 0


@pytest.mark.parametrize("has_slots", [True, False])
async def test_the_failure_of_a_target_may_have_lost_the_keys_that_had_moved(shards, has_slots):
    if not has_slots:
        shards.assign(ALL_AT_S)
    shards.a.moves = [[SLOT_OF_S, "t"]]
    client = await shards.client("SET s 1")

    shards.promote("t", "c")
    assert await client("WAIT 1 100") == 0


async def test_the_start_of_a_new_shard_is_no_failure(shards):
    shards.assign(ALL_AT_S)
    client = await shards.client("SET s 1")

    shards.promote("t", "b")
    shards.assign(ALL_AT_T)
    assert await client("WAIT 1 100") == 1


async def test_the_start_of_a_new_shard_hides_no_failure_of_another(shards):
    shards.assign(ALL_AT_T)
    client = await shards.client("SET t 1")

    shards.begin_epoch("s", "a")
    shards.promote("t", "c")
    assert await client("WAIT 1 100") == 0


async def test_a_transaction_is_discarded_if_it_could_confirm_a_lost_write(shards):
    clients = {line: await shards.client("SET s 1") for line in ("WAIT 1 0", "waitaof 0 1 0")}
    shards.promote("s", "c")

    for line, client in clients.items():
        reply = await client("MULTI", "GET s", "WAIT 0 0", line, "EXEC")
        assert reply == f"EXECABORT Transaction discarded because of: {MAY_BE_LOST}"
        assert await client.read() == CLOSED


async def test_a_transaction_runs_unless_it_asks_for_copies_that_are_in_doubt(shards):
    harmed, confirmed = await shards.client("SET s 1"), await shards.client("SET s 1", "WAIT 1 0")
    shards.promote("s", "c")

    assert await harmed("MULTI", "SET 1 1", "WAIT 0 100", "EXEC") == [b"ran"]
    assert await confirmed("MULTI", "GET s", "WAIT 1 0", "EXEC") == [b"ran"]
    assert "EXECABORT" in await confirmed("MULTI", "GET s", "WAIT 2 0", "EXEC")


# --- whose answer is believed ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("standing", "is_believed"),
    [
        pytest.param([2, 1, []], False, id="a later epoch"),
        pytest.param([0, 1, []], False, id="an earlier epoch"),
        pytest.param([1, 2, []], False, id="a later slot map"),
        pytest.param([1, 0, []], True, id="an earlier slot map"),
        pytest.param(b"$-1\r\n", False, id="it does not lead"),
        pytest.param(LOADING, False, id="it cannot say"),
    ],
)
async def test_a_count_needs_the_epoch_and_the_slots_that_the_router_knows(shards, standing, is_believed):
    shards.a.standings, shards.a.counts = [standing], [1, 0]
    client = await shards.client("SET s 1")

    assert await client("WAIT 1 100") == (1 if is_believed else 0)


async def test_the_count_of_a_shard_that_was_dissolved_meanwhile_is_dropped(shards):
    shards.a.counts, shards.b.counts = [HOLD], [2]
    client = await shards.client("SET s 1")
    await client.send("WAIT 1 100")
    await shards.a.holds()

    shards.assign(ALL_AT_T, dissolve="s")
    await shards.a.answer(0)
    assert await client.read() == 2


async def test_only_the_shard_that_gave_no_count_is_asked_again(shards):
    shards.a.counts, shards.b.counts = [LOADING, DEPOSED, HANG_UP, 2], [1, 3]
    client = await shards.client("SET s 1", "SET t 1")

    assert await client("WAIT 2 100") == 1

    # A node that has stepped down may be about to close the connection.
    loading, deposed, hung_up, _ = shards.a.asked_on
    assert loading is deposed is not hung_up


async def test_the_refusals_of_a_replica_do_not_reach_the_client(shards):
    wait, waitaof = (b"-%b\r\n" % refusal_at_replica(name).text for name in (b"WAIT", b"WAITAOF"))
    shards.a.counts = [wait, 1, waitaof, [0, 1]]
    client = await shards.client("SET s 1")

    assert await client("WAIT 1 0") == 1
    assert await client("WAITAOF 0 1 0") == [0, 1]


@pytest.mark.parametrize("shards", ["dials"], indirect=True)
async def test_a_shard_that_refuses_the_login_is_not_left_out_of_the_count(shards, monkeypatch):
    monkeypatch.setattr("router.proxy.node_connections.USERS_LAG_MS", 0)
    client = await shards.client("SET s 1", "SET t 1")

    shards.b.otherwise = b"-NOAUTH Authentication required.\r\n"
    assert await client("WAIT 1 0") == "NOAUTH Authentication required."


async def test_a_number_of_any_length_is_left_to_the_node(shards):
    shards.a.counts = [b"-ERR value is not an integer or out of range\r\n"]
    client = await shards.client("SET s 1")

    assert await client(f"WAIT {'9' * 5000} 0") == "ERR value is not an integer or out of range"


# --- how a wait ends ------------------------------------------------------------------------------------


async def waiting_client(shards, line, *later_counts, before=("SET s 1",)):
    """A client whose command the node a holds."""
    shards.a.counts = [HOLD, *later_counts]
    client = await shards.client(*before)
    await client.send(line)
    await shards.a.holds()
    return client


@pytest.mark.parametrize(("timeout_ms", "late_ms"), [(500, TIMEOUT_MS + 499), (0, 100 * TIMEOUT_MS)])
async def test_a_primary_has_the_clients_timeout_and_the_routers(shards, timeout_ms, late_ms):
    client = await waiting_client(shards, f"WAIT 1 {timeout_ms}")

    shards.let_pass(late_ms)
    await shards.a.answer(1)
    assert await client.read() == 1


async def test_a_frozen_primary_confirms_nothing(shards):
    client = await waiting_client(shards, "WAIT 1 500", before=("SET s 1", "SET t 1"))

    shards.let_pass(TIMEOUT_MS + 500)
    assert await client.read() == CLOSED


@pytest.mark.parametrize(
    ("line", "passed_ms", "rest"),
    [("WAIT 1 5000", 2_000, "WAIT 1 3000"), ("WAIT 1 0", 2 * TIMEOUT_MS, "WAIT 1 0")],
)
async def test_after_a_handover_the_successor_gets_the_rest_of_the_time(shards, line, passed_ms, rest):
    client = await waiting_client(shards, line)

    shards.let_pass(passed_ms)
    shards.promote("s", "c", by_plan=True)
    await shards.a.answer(DEPOSED)
    assert await client.read() == 1
    assert shards.c.asked == [rest]


@pytest.mark.parametrize(("last", "reply"), [(LOADING, CLOSED), (1, 1)])
async def test_a_shard_may_refuse_until_the_routers_timeout(shards, last, reply):
    client = await waiting_client(shards, "WAIT 1 0", before=("SET s 1", "SET t 1"))
    for _ in range(TIMEOUT_MS // 1000 - 1):
        shards.let_pass(1000)
        await shards.a.answer(LOADING)
        await shards.a.holds()

    shards.a.counts = [2]
    shards.let_pass(1000)
    await shards.a.answer(last)
    assert await client.read() == reply


async def test_the_time_at_a_node_that_never_spoke_counts_towards_the_timeout(shards):
    shards.a.standings = [HOLD]
    client = await waiting_client(shards, "WAIT 1 0", 1)

    shards.let_pass(TIMEOUT_MS)
    await shards.a.asked_on[-1].aclose()
    assert await client.read() == CLOSED


async def test_client_unblock_gets_the_present_count(shards):
    client = await waiting_client(shards, "WAIT 2 0", 1)

    await shards.client(f"CLIENT UNBLOCK {client.id}")
    assert await client.read() == 1
    assert shards.a.asked == ["WAIT 2 0", "WAIT 2 1"]


async def test_client_unblock_with_an_error_confirms_nothing(shards):
    client = await waiting_client(shards, "WAIT 1 0", 1)

    await shards.client(f"CLIENT UNBLOCK {client.id} ERROR")
    assert await client.read() == "UNBLOCKED client unblocked via CLIENT UNBLOCK"

    shards.promote("s", "c")
    assert await client("WAIT 1 100") == 0


async def test_client_unblock_costs_only_the_node_connection_that_waits(shards):
    client = await waiting_client(shards, "WAIT 1 0", HOLD, 1, before=("SET s 1", "SET t 1"))
    await shards.a.answer(LOADING)
    await shards.a.holds()  # asked again, so b has answered
    other = await shards.client("SET s 1", "WAIT 1 0")
    idle = shards.a.asked_on[-1], shards.b.asked_on[-1]

    await other(f"CLIENT UNBLOCK {client.id} ERROR")
    await client.read()
    assert await client("WAIT 1 0") == 1
    assert (shards.a.asked_on[-1], shards.b.asked_on[-1]) == idle


async def test_a_client_that_closes_its_sending_side_gets_the_present_count(shards):
    client = await waiting_client(shards, "WAIT 2 0", 1)

    await client.stream.send_eof()
    assert await client.read() == 1
    assert shards.a.asked == ["WAIT 2 0", "WAIT 2 1"]


async def test_a_count_that_crosses_an_unblock_leaves_no_half_closed_connection_to_others(shards):
    client = await waiting_client(shards, "WAIT 1 0")
    [connection] = shards.session_of(client).node_wait.backends
    shards.a.parting = 1

    await shards.client(f"CLIENT UNBLOCK {client.id}")
    assert await client.read() == 1
    assert connection not in shards.router.pump.sessions.values()


async def test_a_waiting_client_gets_its_invalidations(shards):
    shards.a.counts = [HOLD]
    client = await shards.client()
    await client.send("HELLO 3", "CLIENT TRACKING ON", "SET s 1", "WAIT 1 0")
    await shards.a.holds()

    await shards.a.answer(b">2\r\n$10\r\ninvalidate\r\n*1\r\n$7\r\nchanged\r\n")
    await client.skip_to(b"changed")
