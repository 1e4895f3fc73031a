"""A move of slots happens completely or not at all, whatever goes wrong at whichever step."""

from __future__ import annotations

from dataclasses import asdict
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from gossip.register import ChangeRefused
from gossip.topology import SLOTS_REGISTER
from node.cluster.shard_role import ShardRole
from node.engine.data.snapshot import SnapshotBusy
from node.engine.requests.reply import CommandError
from node.engine.structures.whole_databases import home_of
from node.network.background_jobs import JOBS_MAX
from node.slots import slot_export
from node.slots.slot_migrations import OTHERS_MS
from tests.node.slots.two_shards import AFTER, BEFORE, GIVING, OTHER_SLOT, SILENCE, SLOT, Line
from tests.support.engines import effects_since

MOVE, OTHER_MOVE = ("move", ((SLOT, SLOT),), "b"), ("other", ((OTHER_SLOT, OTHER_SLOT),), "b")
STEPS = ["DIAL", "ESTABLISH", "DATA", "shard/s", "slots", "PREPARE", "ACCEPT", "DECIDED", "OWNED", "shard/s"]


async def move(shards, for_s=100):
    shards.source.migrations.begin([MOVE])
    await trio.sleep(for_s)
    return shards.source.migrations.history[-1]


def assert_cleaned_up(shards):
    source = shards.source
    assert source.replication.feeder.kept_for == {}
    assert all(line.closed for line in source.lines)
    assert [each for each in source.migrations.history if each.remaining_bytes or each.has_turn] == []
    assert (shards.topology.shards["s"].giving, source.background_jobs.running) == ("", 0)


async def assert_moved(shards, export, value="old"):
    assert (export.state, export.message) == ("success", "")
    assert shards.source.call("GET k") == f"-MOVED {SLOT} b:7000"
    assert shards.target.call("GET k") == value
    await shards.source.tend()
    assert shards.source.key_counts() == (1, 0, 0)
    assert_cleaned_up(shards)


async def assert_stayed(shards, export, text, state="failed"):
    assert (export.state, shards.topology.ranges()) == (state, BEFORE)
    assert text in export.message
    assert shards.source.call("GETSET k new") == "old"
    await shards.target.tend()
    assert shards.target.key_counts() == (0, 0, 0)
    assert_cleaned_up(shards)


async def test_clients_wait_only_for_the_last_steps_and_no_write_is_lost(shards, autojump_clock):
    source, seen = shards.source, []

    def probe():
        seen.append((source.migrations.history[0].state, source.call("APPEND k +"), source.call("EXISTS k")))
        assert source.call("SET j new") == "+OK"
        assert (source.migrations.gives(SLOT), source.migrations.gives(SLOT + 1)) == (True, False)

    for step in ("ESTABLISH", "DATA", "DATA", "slots", "PREPARE", "ACCEPT"):
        shards.at(step, probe)
    await assert_moved(shards, await move(shards), "old++++")
    assert seen == [
        ("connecting", ":4", ":1"), ("snapshotting", ":5", ":1"), ("streaming", ":6", ":1"),
        ("streaming", ":7", ":1"), ("failover-paused", "", ":1"), ("failover-paused", "", ""),
    ]  # fmt: skip
    assert not source.migrations.gives(SLOT)


async def test_the_move_is_announced_before_it_is_decided(shards, autojump_clock):
    seen = []
    shards.at("DATA", lambda: seen.append(len(shards.source.replication.feeder.kept_for)))
    shards.at("slots", lambda: seen.append(shards.topology.shards["s"].giving))
    shards.at("OWNED", lambda: b"-TRYAGAIN")
    export = await move(shards)
    await assert_moved(shards, export)
    assert (seen, shards.steps) == ([1, GIVING], [*STEPS[:3], "DATA", *STEPS[3:-1], *STEPS[-2:]])
    assert (export.held_ms, export.source_id) == (slot_export.POLL_INTERVAL_MS, "a")
    shards.notify.assert_called_once_with(SLOTS_REGISTER, ["b"])


@pytest.mark.parametrize("step", ["ESTABLISH", "STATE", "DATA", "PREPARE"])
@pytest.mark.parametrize(
    ("answer", "text"), [(b"-ERR no", ": ERR no"), (SILENCE, "within"), (OSError("broke"), "broke")]
)
async def test_slots_stay_when_the_target_fails(shards, autojump_clock, step, answer, text):
    shards.source.call("SCRIPT LOAD return(1)")
    shards.at(step, Mock(side_effect=[answer]))
    await assert_stayed(shards, await move(shards), text)
    assert shards.steps.index(step) + 1 == len(shards.steps) - (step == "PREPARE")


async def test_slots_stay_when_the_target_cannot_be_used(shards, autojump_clock):
    shards.at("DIAL", Mock(side_effect=OSError))
    await assert_stayed(shards, export := await move(shards), "cannot be reached")
    assert export.held_ms == 0
    shards.target.has_lease = False
    assert (await move(shards, 9)).active
    await trio.sleep(2)
    assert "not ready" in shards.source.migrations.history[-1].message
    export = await move(shards, 1)
    export.cancel()
    await trio.sleep(1)
    assert export.state == "cancelled"
    assert shards.source.call("CONFIG SET masteruser nobody masterauth wrong") == "+OK"
    assert "refuses masteruser" in (await move(shards)).message
    shards.source.migrations.begin([(*MOVE[:2], "unknown")])
    await trio.sleep(1)
    assert "cannot be reached" in shards.source.migrations.history[-1].message


@pytest.mark.parametrize("replica", "ef")
async def test_slots_stay_unless_every_replica_of_the_target_has_them(shards, autojump_clock, replica):
    shards.lagging = {replica}
    await assert_stayed(shards, await move(shards), "did not catch up")


@pytest.mark.parametrize("step", ["ESTABLISH", "DATA", "slots", "PREPARE"])
@pytest.mark.parametrize("loss", ["lease", "handover", "role", "epoch"])
async def test_only_the_current_primary_gives_slots_away(shards, autojump_clock, step, loss):
    source = shards.source
    losses = {
        "lease": partial(setattr, source, "has_lease", False),
        "handover": partial(setattr, source, "handing_over", True),
        "role": partial(setattr, source.election, "leads", False),
        "epoch": partial(shards.change_shard, "s", epoch=2),
    }
    shards.at(step, losses[loss])
    export = await move(shards)
    assert STEPS[STEPS.index(step) + 1] not in shards.steps
    source.election.leads = True
    source.observe()
    await assert_stayed(shards, export, "does not lead")


@pytest.mark.parametrize("step", ["ESTABLISH", "DATA", "slots", "PREPARE"])
async def test_a_move_can_be_cancelled_until_writes_are_held(shards, autojump_clock, step):
    counts = []
    shards.at(step, lambda: counts.extend(map(shards.source.migrations.cancel, ("other", "move", ""))))
    export = await move(shards)
    assert counts == [0, 1, 1]
    await (
        assert_moved(shards, export)
        if step == "PREPARE"
        else assert_stayed(shards, export, "cancelled", "cancelled")
    )


@pytest.mark.parametrize(("step", "unknown"), [("ACCEPT", False), ("ACCEPT", True), ("DECIDED", True)])
async def test_after_a_lost_vote_the_source_finds_out_who_owns_the_slots(
    shards, autojump_clock, step, unknown
):
    def lose():
        shards.majority = False
        shards.no_majority(unknown=unknown)

    shards.at(step, lose)
    export = await move(shards, 1)
    assert export.active == unknown
    assert shards.source.call("SET k lost") != "+OK"
    shards.majority = True
    await trio.sleep(1)
    await (assert_moved(shards, export) if step == "DECIDED" else assert_stayed(shards, export, "applied"))


@pytest.mark.parametrize("step", ["ESTABLISH", "slots", "ACCEPT"])
async def test_scripts_go_with_the_slots_once(shards, autojump_clock, step):
    digests = []
    shards.at(
        step, lambda: digests.extend(shards.source.call(f"SCRIPT LOAD return({each})") for each in "123")
    )
    await assert_moved(shards, await move(shards))
    assert [shards.target.call(f"EVALSHA {each} 0") for each in digests] == [":1", ":2", ":3"]
    assert shards.steps.count("STATE") == 1
    assert shards.steps[shards.steps.index("STATE") - 1] == ("OWNED" if step == "ACCEPT" else step)


async def test_large_slots_go_in_pieces(shards, autojump_clock, monkeypatch):
    monkeypatch.setattr(slot_export, "PIECE_BYTES", 18)
    monkeypatch.setattr(slot_export, "NEAR_BYTES", 1)
    shards.source.node.pipeline([[b"RPUSH", b"{k}%d" % number, bytes(100)] for number in range(5_000)])
    for each in "123":
        shards.source.call(f"SCRIPT LOAD return({each})")
        shards.at("DATA", lambda: shards.source.call("APPEND k +"))
    await assert_moved(shards, await move(shards), "old+++")
    assert (shards.target.key_counts(), shards.steps.count("STATE")) == ((5_001, 0, 0), 2)
    assert shards.target.engine.effects.offset < 5_000 * 250, "a piece was sent twice"


async def test_a_move_waits_until_a_snapshot_can_begin(shards, autojump_clock):
    def busy_until(end_s, then):
        def run(argument):
            shards.reach("busy")
            if trio.current_time() < end_s:
                raise SnapshotBusy
            return then(argument)

        return run

    replication = shards.source.replication
    replication.snapshot_of = busy_until(0.15, replication.snapshot_of)
    await assert_moved(shards, await move(shards))
    assert trio.current_time() >= 0.15


@pytest.mark.parametrize("step", dict.fromkeys(STEPS))
@pytest.mark.parametrize("database", [0, -1])
async def test_a_flush_at_any_step_of_a_move_brings_no_key_back(shards, autojump_clock, step, database):
    def flush():
        for node in (shards.target, shards.source):
            assert node.call("FLUSHALL" if database else "FLUSHDB") == "+OK"
            node.imports.flush(database)

    shards.at(step, flush)
    await move(shards)
    for node in (shards.source, shards.target):
        await node.tend()
        assert node.key_counts() == (0, 0, 0)


@pytest.mark.parametrize("step", ["DATA", "PREPARE", "ACCEPT"])
async def test_a_flush_of_a_prefix_moves_with_its_slot_or_is_refused(shards, autojump_clock, step):
    client, replies = shards.source.node.connect(), []
    assert client.feed(b"CLIENT PREFIX {k}\r\nSET own 1\r\n") == b"+OK\r\n+OK\r\n"
    shards.at(step, lambda: replies.append(client.feed(b"FLUSHDB\r\n")))
    await move(shards)
    assert replies[0].startswith(b"+OK" if step == "DATA" else b"-TRYAGAIN")
    assert shards.target.call("EXISTS {k}own") == (":0" if step == "DATA" else ":1")


@pytest.mark.parametrize(("names_max", "moved", "is_repeated"), [(9, 1, False), (0, 1, True), (0, 2, False)])
async def test_the_flush_of_a_whole_database_reaches_the_target_or_ends_the_move(
    shards, autojump_clock, monkeypatch, names_max, moved, is_repeated
):
    monkeypatch.setattr("node.replication.shared_flushes.NAMES_MAX", names_max)
    shards.source.node.replication = shards.source.replication
    client = shards.source.node.connect()
    assert client.feed(b"SET {db2}:own 1\r\nCLIENT PREFIX {db1}:\r\nSET own 1\r\n") == b"+OK\r\n" * 3
    replies = []
    shards.at("DATA", lambda: replies.append(client.feed(b"FLUSHDB\r\n")))

    shards.source.migrations.begin([("move", ((home_of(moved), home_of(moved)),), "b")])
    await trio.sleep(100)
    assert replies == [b"+OK\r\n"]
    assert ("flushed meanwhile" in shards.source.migrations.history[-1].message) == is_repeated
    assert not any(
        each.node.engine.keyspace.exists(0, b"{db1}:own") for each in (shards.source, shards.target)
    )
    assert shards.target.node.engine.keyspace.exists(0, b"{db2}:own") == (moved == 2)


async def test_a_slot_takes_part_in_one_move_at_a_time(shards):
    migrations = shards.source.migrations
    with pytest.raises(CommandError, match="already being migrated"):
        migrations.begin([OTHER_MOVE, MOVE, MOVE])
    assert migrations.history == []
    migrations.begin([MOVE])
    with pytest.raises(CommandError, match="already being migrated"):
        migrations.begin([MOVE])
    for _ in range(JOBS_MAX):
        shards.source.background_jobs.start_own(trio.sleep_forever)
    with pytest.raises(CommandError, match="too many"):
        migrations.begin([OTHER_MOVE])
    shards.source.routes.migrating[OTHER_SLOT] = "b"
    with pytest.raises(CommandError, match="MIGRATING"):
        migrations.begin([OTHER_MOVE])


async def test_moves_are_decided_one_after_the_other(shards, autojump_clock):
    shards.source.migrations.begin([MOVE, OTHER_MOVE])
    await trio.sleep(1)
    assert [step for step in shards.steps if step not in STEPS[:3]] == STEPS[3:] * 2
    assert shards.target.key_counts() == (2, 0, 0)


async def test_another_shards_move_goes_first_for_a_while(shards, autojump_clock):
    shards.target.migrations.withheld = set  # its own move is still running
    shards.change_shard("t", giving="theirs s 16383-16383")
    export = await move(shards, 0.01)
    shards.source.call("SET k new")
    await trio.sleep(0.01)
    assert (shards.steps, export.remaining_bytes) == ([*STEPS[:3], "DATA", "DATA"], 0)
    assert shards.source.migrations.leaving() == set()
    autojump_clock.jump(OTHERS_MS / 1000)
    await trio.sleep(0.1)
    await assert_moved(shards, export, "new")


async def test_the_history_of_moves_is_bounded(shards, autojump_clock, monkeypatch):
    monkeypatch.setattr("node.slots.slot_migrations.HISTORY_MAX", 2)
    shards.source.has_lease = False
    exports = []
    for _ in range(5):
        exports.append(await move(shards))
        assert shards.source.migrations.history == exports[-3:]
    assert shards.steps == []


@pytest.mark.parametrize(
    ("decided", "reply", "served"), [(BEFORE, "old", 2), (AFTER, "-MOVED", 1), (AFTER[:1], "-CLUSTERDOWN", 2)]
)
async def test_a_successor_withholds_slots_until_it_knows_whether_they_went(
    shards, autojump_clock, decided, reply, served
):
    source, shards.majority = shards.source, False
    for _ in range(JOBS_MAX):
        source.background_jobs.start_own(trio.sleep_forever)
    shards.change_shard("s", epoch=2, giving=GIVING)
    shards.registers[SLOTS_REGISTER] = decided
    await trio.sleep(1)
    source.observe()
    assert source.background_jobs.running == JOBS_MAX + 1
    assert source.call("SET k lost") != "+OK"
    assert (source.call("GET j"), source.migrations.gives(SLOT)) == ("old", True)
    shards.majority = True
    await trio.sleep(1)
    assert source.call("GET k").startswith(reply)
    assert (source.key_counts()[0], source.routes.importing, source.election.shard.giving) == (served, {}, "")
    shards.change_shard("s", epoch=3, giving=GIVING)
    await trio.sleep(1)
    assert source.election.shard.giving == ""


async def test_a_replaced_primary_drops_nothing(shards, autojump_clock):
    shards.at("OWNED", partial(setattr, shards.source.election, "leads", False))
    assert (await move(shards)).state == "success"
    assert shards.source.key_counts() == (2, 0, 0)


async def test_with_quorum_a_move_ends_when_the_sources_replicas_know_of_it(shards, autojump_clock):
    shards.change_shard("s", quorum=True)
    shards.lagging = {"d"}
    export = await move(shards, 0.05)
    autojump_clock.jump(10)
    await trio.sleep(0.05)
    assert shards.topology.shards["s"].giving == GIVING
    shards.lagging = set()
    await trio.sleep(1)
    await assert_moved(shards, export)


async def test_a_move_gives_up_when_clients_write_faster_than_it_sends(shards, autojump_clock):
    replication = shards.source.replication

    def write():
        replication.settings = SimpleNamespace(
            **asdict(replication.settings) | {"window_bytes": 10, "throttles": False}
        )
        shards.source.call("SET k old")

    shards.at("DATA", write)
    await assert_stayed(shards, await move(shards), "client-output-buffer-limit")


async def test_a_move_that_waits_for_its_turn_frees_the_stream_and_can_be_cancelled(shards, autojump_clock):
    shards.target.migrations.withheld = set
    shards.change_shard("t", giving="theirs s 16383-16383")
    export, source = await move(shards, 0.01), shards.source
    source.call("SET j new")
    await trio.sleep(0.01)
    assert source.replication.feeder.kept_for == {export: source.engine.effects.offset}
    export.cancel()
    await trio.sleep(0.01)
    await assert_stayed(shards, export, "cancelled", "cancelled")


async def test_a_move_of_an_earlier_epoch_drops_nothing(shards):
    earlier = shards.source.election.shard
    shards.change_shard("s", epoch=2)
    with pytest.raises(ChangeRefused):
        await shards.source.migrations.conclude(earlier, [SLOT])
    assert shards.source.key_counts() == (2, 0, 0)


async def test_at_the_job_limit_all_moves_start_or_none(shards):
    migrations, jobs = shards.source.migrations, shards.source.background_jobs
    for _ in range(JOBS_MAX - 1):
        jobs.start_own(trio.sleep_forever)
    with pytest.raises(CommandError, match="too many"):
        migrations.begin([MOVE, OTHER_MOVE])
    assert (migrations.history, jobs.running) == ([], JOBS_MAX - 1)
    assert migrations.begin([MOVE]) == migrations.history


async def test_a_flushed_slot_reaches_the_replicas_as_one_transaction(shards):
    source = shards.source
    source.engine.effects.activate()
    assert source.call("MSET" + "".join(f" {{k}}{number} v" for number in range(1_500))) == "+OK"
    offset = source.engine.effects.offset
    assert source.call(f"CLUSTER FLUSHSLOT {SLOT}") == "+OK"
    assert [each[0] for each in effects_since(source.engine, offset)] == [b"MULTI", b"DEL", b"DEL", b"EXEC"]


@pytest.mark.parametrize("step", ["ESTABLISH", "DATA", "slots", "PREPARE"])
async def test_slots_stay_if_the_target_cannot_keep_them(shards, autojump_clock, step):
    shards.at(step, lambda: setattr(shards.target, "why_not_keeping", "its disk is full"))
    await assert_stayed(shards, await move(shards), "its disk is full")


async def test_slots_stay_until_the_log_of_the_target_has_them(shards, autojump_clock):
    shards.target.files.holds = lambda _offset: False
    export = await move(shards)
    assert (export.state, shards.topology.ranges()) == ("failed", BEFORE)
    assert shards.source.call("GET k") == "old"


async def test_a_refused_read_does_not_count_as_a_failed_handover(shards, autojump_clock):
    def lose_the_answers():
        shards.at("slots", Mock(side_effect=ChangeRefused("too many changes under way")))
        shards.no_majority(unknown=True)

    shards.at("DECIDED", lose_the_answers)
    await assert_moved(shards, await move(shards))


async def test_the_target_forgets_old_imports(shards, autojump_clock, monkeypatch):
    monkeypatch.setattr("node.slots.slot_migrations.HISTORY_MAX", 2)
    for _ in range(5):
        shards.at("DATA", lambda: b"-ERR no")
        await move(shards)
    assert len(shards.target.migrations.history) == 3


@pytest.mark.parametrize("step", ["PREPARE", "ACCEPT"])
@pytest.mark.parametrize("marks", [(), (b"stable",), (b"migrating", b"stable")])
async def test_writes_stay_held_when_other_slots_change_their_owner(shards, autojump_clock, step, marks):
    seen = []

    def write():
        shards.change_slots(BEFORE[:1])
        seen.append(shards.source.call("SET k lost"))

    for kind in marks:
        shards.source.manual_moves.mark(kind, SLOT, "b")
    shards.at(step, write)
    await assert_moved(shards, await move(shards))
    assert seen == [""]


async def test_a_slot_that_setslot_is_giving_away_does_not_migrate_too(shards, autojump_clock):
    """The end of either move would unblock the slot while the other is undecided."""
    shards.source.call("DEL k")

    def migrate():
        with pytest.raises(CommandError, match="already being migrated"):
            shards.source.migrations.begin([MOVE])

    shards.at("slots", migrate)
    await shards.source.manual_moves.assign(SLOT, "s", "t")
    assert (shards.steps, shards.topology.ranges()) == (["slots"], AFTER)


async def test_slots_that_leave_during_a_planned_failover_are_not_served_again(shards, autojump_clock):
    source = shards.source

    def hand_over():
        source.handing_over, source.observe = True, partial(ShardRole.observe, source)

    shards.at("ACCEPT", hand_over)
    assert (await move(shards)).state == "success"
    assert source.call("SET k lost") == f"-MOVED {SLOT} b:7000"


@pytest.mark.parametrize(("throttled", "state"), [("yes", "success"), ("no", "failed")])
async def test_writers_wait_for_a_target_that_is_slower_than_they_are(
    shards, autojump_clock, monkeypatch, throttled, state
):
    source, ask = shards.source, Line.ask
    limits = [("client-output-buffer-limit", "replica 2mb 0 0"), ("repl-throttling-enabled", throttled)]
    source.node.config.set_many(limits)

    async def slowly(line, data, *rest):
        await trio.sleep(0.002 + len(data) / 2e6)
        return await ask(line, data, *rest)

    monkeypatch.setattr(Line, "ask", slowly)
    source.migrations.begin([MOVE])
    export, acknowledged = source.migrations.history[-1], 0
    while export.active:
        if source.call(f"SET k {acknowledged + 1:.<20000}") == "+OK":
            acknowledged += 1
        source.replication.throttling.review()
        await trio.sleep(0.002)
    assert export.state == state
    assert bool(source.replication.throttling.throttle.waited_ms) == (throttled == "yes")
    await trio.sleep(1)
    assert int((shards.target if state == "success" else source).call("GET k").rstrip(".")) == acknowledged
    assert source.call("SET j new") == "+OK"


async def test_no_writer_of_a_full_target_waits_for_the_room_of_arriving_keys(shards, autojump_clock):
    keyspace, evictor = shards.target.engine.keyspace, shards.target.engine.evictor
    await assert_moved(shards, await move(shards))
    for number in range(40_000):
        keyspace.set(0, b"{k}%d" % number, b"v")
    evictor.set_policy("allkeys-lru")
    evictor.set_limit(keyspace.memory()["used_bytes"])
    shards.source.call("SET j " + "v" * 500_000)
    shards.source.migrations.begin([OTHER_MOVE])
    await trio.sleep(100)
    assert shards.source.migrations.history[-1].state == "success"
    assert shards.target.call("SET k new") == "+OK"
    assert 0 < keyspace.evicted < 2_000
