"""The proxy's INFO: when it asks the primaries, and how it adds them up."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from client.topology import Address, parse_fields
from node.engine.data.database_layout import DatabaseLayout
from node.engine.requests.steps import at_once
from node.monitoring.info import collect_lines, section_names
from router.proxy.info import WAIT_S, WHOLE_REPORT_LASTS_S, PrimaryReports, request_for
from router.proxy.slot_owners import SlotOwners
from tests.support.oracle import Ours


class Shards:
    """Two real nodes without sockets, as the primaries of the slots 0 and 1."""

    def __init__(self, nursery, *settings):
        self.nodes = [Ours(*settings), Ours(*settings)]
        self.ports, self.asked = [1, 2], 0
        self.awake = trio.Event()
        self.awake.set()
        self.reports, self.router = PrimaryReports(nursery.start_soon), Ours()

    async def ask(self, slot, request):
        self.asked += 1
        self.last_request = request
        if slot == 1:
            await self.awake.wait()
        return self.nodes[slot].feed(request)

    def run(self, slot, *lines):
        for line in lines:
            assert not self.nodes[slot].call(*line.encode().split()).startswith(b"-")

    async def info(self, *wanted):
        await trio.testing.wait_all_tasks_blocked()
        names = frozenset(section_names(wanted or ["all"]))
        owners = tuple(Address("127.0.0.1", port) for port in self.ports)
        began_s = trio.current_time()
        await self.reports.refresh(lambda: SlotOwners(owners, slots=(0, 1)), names, self.ask)
        self.waited_s = trio.current_time() - began_s

        sections = at_once(collect_lines(self.router, names))
        layout = DatabaseLayout(16, frozenset({0, 1}))
        at_once(self.reports.apply_rules(sections, known={}, layout=layout, forwarded={"get"}))
        fields = parse_fields(b"".join(sections.values()))
        return {name: int(value) if value.isdecimal() else value for name, value in fields.items()}


@pytest.fixture
async def shards(nursery):
    made = Shards(nursery, "maxmemory=10mb", "maxmemory-policy=allkeys-lfu")
    for slot in (0, 1):
        made.run(slot, "SET a 1", "SET b 1 EX 100", "GET a", "GET none")
    return made


async def test_the_primaries_are_added_up(shards, autojump_clock):
    shards.run(1, "SELECT 1", "SET a 1")
    found = await shards.info()
    assert (found["keyspace_hits"], found["keyspace_misses"]) == (2, 2)
    assert (found["maxmemory_human"], found["maxmemory_policy"]) == ("20.00M", "allkeys-lfu")
    assert found["used_memory"] == sum(each.engine.keyspace.memory()["used_bytes"] for each in shards.nodes)
    assert found["db0"].startswith("keys=4,expires=2,")
    assert found["db1"].startswith("keys=1,expires=0,")
    assert found["cmdstat_get"].startswith("calls=4,")
    shards.run(0, "CONFIG SET maxmemory 0")
    assert (await shards.info())["maxmemory"] == 0


async def test_a_sum_stops_at_the_largest_number(shards, autojump_clock):
    """Clients read these fields as 64-bit integers."""
    for slot in (0, 1):
        shards.run(slot, f"CONFIG SET maxmemory {2**62}")
    found = await shards.info("memory")
    assert (found["maxmemory"], found["maxmemory_human"]) == (2**63 - 1, "8192.00P")


async def test_routers_agree_whichever_primary_has_answered_first(shards, autojump_clock):
    """A monitor at a shared port would take another replication id for a failover."""
    for owner_ports in ((1, 2), (2, 1)):
        routes = SlotOwners(tuple(Address("127.0.0.1", port) for port in owner_ports), slots=(0, 1))
        reports = PrimaryReports(lambda *_: None)
        names = reports.needed_for(routes, frozenset({"replication"}))
        for port, node in enumerate(shards.nodes, 1):
            reports.take(Address("127.0.0.1", port), names, node.feed(request_for(names)[0]))

        sections = {"replication": b""}
        layout = DatabaseLayout(16, frozenset({0}))
        at_once(reports.apply_rules(sections, known={}, layout=layout, forwarded=set()))
        first = shards.nodes[owner_ports[0] - 1]
        assert parse_fields(sections["replication"])["master_replid"] == first.run_id


async def test_only_info_asks_the_primaries_and_sees_each_change(shards, autojump_clock):
    for count in (4, 5, 6):
        assert (await shards.info("keyspace"))["db0"].startswith(f"keys={count},")
        shards.run(0, f"SET {count} 1")
    await trio.sleep(3_600)
    assert shards.asked == 3 * 2


async def test_a_crowd_shares_the_next_round(shards, autojump_clock, nursery):
    """The first primary has answered the round under way before the write, so that round is of no use."""
    shards.awake = trio.Event()
    nursery.start_soon(shards.info, "keyspace")
    await trio.sleep(WAIT_S / 2)
    shards.run(0, "SET c 1", "GET c")
    found = {}

    async def look(section):
        found.update(await shards.info(section))

    async with trio.open_nursery() as crowd:
        for section in ("keyspace", "stats") * 10:
            crowd.start_soon(look, section)
        await trio.sleep(WAIT_S / 4)
        shards.awake.set()
    assert (found["db0"][:6], found["keyspace_hits"], shards.asked) == ("keys=5", 3, 2 * 2)


async def test_a_silent_primary_delays_one_reply_and_counts_with_its_last_report(shards, autojump_clock):
    await shards.info()
    shards.awake = trio.Event()
    for wait_s in (WAIT_S, 0, 0):
        found = await shards.info()
        assert shards.waited_s == pytest.approx(wait_s)
        assert (found["db0"][:6], found["grapevine_silent_primaries"]) == ("keys=4", 1)
    assert shards.asked == 2 + 3 + 1
    shards.awake.set()
    assert (await shards.info())["grapevine_silent_primaries"] == 0


async def test_counters_outlast_a_failover_but_not_a_reset(shards, autojump_clock):
    await shards.info()
    shards.nodes[1], shards.ports[1] = Ours(), 3
    shards.run(1, "SET a 1", "GET a")
    found = await shards.info()
    assert (found["db0"][:6], found["keyspace_hits"]) == ("keys=3", 3)
    for slot in (0, 1):
        shards.run(slot, "CONFIG RESETSTAT")
    assert (await shards.info())["keyspace_hits"] == 0


async def test_a_reset_keeps_the_cpu_time_of_a_former_primary(shards, autojump_clock):
    """A monitor takes a counter that falls for a restart, and all that is left for new work."""
    await shards.info()
    shards.nodes[1], shards.ports[1] = Ours(), 3
    before_s = float((await shards.info("cpu"))["used_cpu_user"])

    shards.reports.reset()
    assert float((await shards.info("cpu"))["used_cpu_user"]) >= before_s


async def test_a_restart_is_noticed_though_other_sections_were_asked_for_first(shards, autojump_clock):
    await shards.info()
    shards.nodes[1] = Ours()
    shards.run(1, "SET a 1", "GET a")
    assert (await shards.info("keyspace"))["db0"].startswith("keys=3,")

    found = await shards.info("keyspace", "stats")
    assert (found["db0"][:6], found["keyspace_hits"]) == ("keys=3", 3)


async def test_a_silent_primary_has_recent_figures_in_sections_that_nobody_asked_for(shards, autojump_clock):
    await shards.info("replication")
    shards.run(1, "SET c 1", "GET c")
    await shards.info("replication")
    assert b"commandstats" not in shards.last_request

    autojump_clock.jump(WHOLE_REPORT_LASTS_S)
    await shards.info("replication")
    shards.awake = trio.Event()
    found = await shards.info()
    assert (found["db0"][:7], found["cmdstat_get"][:8]) == ("keys=5,", "calls=5,")


@pytest.mark.parametrize("is_through_router", [True, False])
async def test_a_failover_does_not_bring_back_calls_from_before_a_reset(
    shards, autojump_clock, is_through_router
):
    await shards.info()
    for slot in (0, 1):
        shards.run(slot, "CONFIG RESETSTAT")
    if is_through_router:
        shards.reports.reset()
    else:
        await shards.info("stats")

    shards.run(0, *["PING"] * 20)  # its count of commands no longer shows the reset
    shards.nodes[1], shards.ports[1] = Ours(), 3
    shards.run(1, "GET a")
    assert (await shards.info())["cmdstat_get"].startswith("calls=1,")


async def test_a_reset_of_one_primary_leaves_the_counters_of_the_other(shards, autojump_clock):
    await shards.info()
    shards.run(1, "CONFIG RESETSTAT")
    assert (await shards.info())["keyspace_hits"] == 1
