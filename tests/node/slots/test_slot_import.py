"""The target of a move: what it accepts, when it confirms, and when it drops what has arrived."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest
import trio

from gossip.register import ChangeRefused
from gossip.topology import SLOTS_REGISTER
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.engine.requests.reply import BLOCKED, OK, CommandError
from tests.node.slots.two_shards import AFTER, BEFORE, GIVING, SLOT
from tests.support.oracle import attach_tier
from tests.support.protocol import request

SET = request([b"SET", b"k", b"sent"])


def begin(target, slot=SLOT, shard="s", name="move"):
    session = target.node.connect()
    target.imports.establish(session, name, shard, ((slot, slot),))
    return session


def arrive(target):
    session = begin(target)
    target.imports.take(session, "move", SET)
    assert target.imports.prepare(session, "move") == OK
    return session


def replicated(node):
    return node.engine.effects.read(node.engine.effects.start, 1 << 16)


async def test_keys_are_hidden_until_the_slot_is_decided(shards, autojump_clock):
    target = shards.target
    session = arrive(target)
    shards.publish()
    target.imports.on_close(target.node.connect())
    await target.tend()
    assert target.key_counts() == (0, 0, 1)
    with pytest.raises(CommandError, match="TRYAGAIN"):
        target.imports.owned("move")
    shards.change_slots(AFTER)
    assert (target.call("GET k"), target.imports.owned("move")) == ("sent", OK)
    assert replicated(target).endswith(request(f"CLUSTER SYNCSLOTS SHIFT 2 0 {SLOT}".encode().split()))
    target.imports.on_close(session)
    assert [(each.state, each.source_id) for each in target.migrations.history] == [("success", "a")]
    assert target.imports.owned("move") == OK
    target.wake.assert_not_called()


@pytest.mark.parametrize("lagging", ["e", "f", "ef"])
async def test_the_target_confirms_only_when_every_replica_in_sync_has_the_keys(shards, lagging):
    shards.lagging = set(lagging)
    assert shards.target.imports.prepare(begin(shards.target), "move") is BLOCKED


async def test_a_slot_that_is_in_use_here_is_refused(shards):
    target = shards.target
    target.routes.importing[1] = "a"
    session = arrive(target)
    for slot, shard, text in (
        (0, "u", "owned by shard s,"),
        (16383, "t", "ours"),
        (1, "s", "IMPORTING"),
        (SLOT, "s", "already"),
    ):
        with pytest.raises(CommandError, match=text):
            begin(target, slot, shard, "second")
    for other, name in ((target.node.connect(), "move"), (session, "second")):
        with pytest.raises(CommandError, match="no such slot import"):
            target.imports.take(other, name, SET)
    target.imports.on_close(session)
    with pytest.raises(CommandError, match="still being dropped"):
        begin(target)


@pytest.mark.parametrize("loss", ["lease", "role", "epoch", "handover"])
async def test_only_the_current_primary_takes_slots(shards, loss):
    target = shards.target
    session = begin(target)
    target.has_lease, target.election.leads, target.handing_over = (
        loss != "lease",
        loss != "role",
        loss == "handover",
    )
    shards.change_shard("t", epoch=1 + (loss == "epoch"))
    if loss != "epoch":
        with pytest.raises(CommandError, match="does not lead"):
            begin(target, 0, name="second")
    if loss != "handover":
        with pytest.raises(CommandError, match="does not lead"):
            target.imports.prepare(session, "move")
        assert target.migrations.history[0].state == "failed"


async def test_a_node_without_a_shard_founds_one_at_a_time(shards, autojump_clock):
    target = shards.target
    target.election.state, target.election.leads = "alone", False
    target.found_shard = AsyncMock(side_effect=ChangeRefused("no"))
    for attempts in (1, 2):
        for _ in range(2):
            with pytest.raises(CommandError, match="TRYAGAIN"):
                begin(target)
        await trio.sleep(1)
        assert target.found_shard.await_count == attempts


@pytest.mark.parametrize(
    ("method", "words"), [("take", [request([b"NOSUCH", b"k"])]), ("take_state", [b"NOSUCH", []])]
)
async def test_data_that_cannot_be_applied_ends_the_move(shards, method, words):
    session = begin(shards.target)
    with pytest.raises(CommandError):
        getattr(shards.target.imports, method)(session, "move", *words)
    with pytest.raises(CommandError, match="no such slot import"):
        shards.target.imports.prepare(session, "move")
    shards.target.node.errors.clear()
    shards.target.wake.assert_called()


async def test_a_full_node_that_may_not_evict_takes_no_slots(shards):
    target = shards.target
    session, evictor = begin(target), target.engine.evictor
    for limit_bytes, policy in ((0, "noeviction"), (1 << 30, "noeviction"), (1, "allkeys-lru")):
        evictor.set_limit(limit_bytes)
        evictor.set_policy(policy)
        assert target.imports.take(session, "move", SET) == OK
    evictor.set_policy("noeviction")
    with pytest.raises(CommandError, match="OOM"):
        target.imports.take(session, "move", SET)
    assert target.migrations.history[0].message == "memory is full"


@pytest.mark.parametrize("ours", [True, False])
async def test_confirmed_keys_stay_while_the_move_can_still_be_decided(shards, autojump_clock, ours):
    target, shards.source.election.leads = shards.target, False
    shards.change_shard("s", giving=GIVING)
    target.imports.on_close(arrive(target))
    await trio.sleep(1)
    shards.steps.remove("slots")  # that read decides only the import's last state
    for shards.majority in (False, True):
        await target.tend()
        await target.tend()
        await trio.sleep(1)
    assert (target.key_counts(), shards.steps) == ((0, 0, 1), ["shard/s", "shard/s", "slots"])
    shards.change_shard("s", giving="")
    shards.publish = lambda: None  # the target's own view stays old
    if ours:
        shards.registers[SLOTS_REGISTER] = AFTER
    await target.tend()
    assert target.key_counts() == (0, 0, int(ours))


@pytest.mark.parametrize(
    ("ranges", "majority", "state"),
    [(AFTER, True, "success"), (BEFORE, True, "failed"), (BEFORE, False, "failed")],
)
async def test_the_voters_tell_how_an_import_ended_that_its_source_left_after_the_transfer(
    shards, autojump_clock, ranges, majority, state
):
    target = shards.target
    session = arrive(target)
    shards.registers[SLOTS_REGISTER], shards.majority = ranges, majority  # the target has not heard of it
    target.imports.on_close(session)
    assert target.migrations.history[0].active
    await trio.sleep(1)
    assert target.migrations.history[0].state == state
    assert target.imports.incoming() == set()


async def test_unconfirmed_keys_go_with_their_connection_also_at_the_replicas(shards, autojump_clock):
    target = shards.target
    session = begin(target)
    target.imports.take(session, "move", SET)
    await target.tend()
    target.imports.on_close(session)
    for target.election.leads in (False, True):
        assert target.imports.drops(SLOT)
        await target.tend()
    assert not target.imports.drops(SLOT)
    assert replicated(target).endswith(request([b"DEL", b"k"]))


async def test_old_keys_are_not_dropped_without_a_lease(shards, autojump_clock):
    source = shards.source
    source.call("SET k v")
    source.imports.dismiss([SLOT])
    for source.has_lease in (False, True):
        assert source.imports.drops(SLOT)
        await source.tend()
    assert not source.imports.drops(SLOT)


async def test_a_slot_can_leave_again_before_its_old_keys_are_dropped(shards):
    for key in ("{k}1", "{k}2"):
        shards.source.call(f"SET {key} v")
        shards.source.imports.dismiss([SLOT])
    shards.source.imports.dismiss([SLOT])
    assert (shards.source.key_counts(), shards.source.wake.call_count) == ((1, 1, 0), 2)


async def test_an_import_can_be_cancelled_until_it_is_confirmed(shards, autojump_clock, monkeypatch):
    target = shards.target
    monkeypatch.setattr("node.commands.cluster_migration.shard_role_of", lambda session: target)
    session = begin(target)
    target.imports.take(session, "move", SET)
    assert target.call("CLUSTER MIGRATION CANCEL ID other") == ":0"
    assert target.call("CLUSTER MIGRATION CANCEL ID move") == ":1"
    assert b"canceled" in target.node.call(b"CLUSTER", b"MIGRATION", b"STATUS", b"ALL")
    with pytest.raises(CommandError, match="no such slot import"):
        target.imports.prepare(session, "move")
    await target.tend()
    assert target.key_counts() == (0, 0, 0)
    arrive(target)
    assert target.call("CLUSTER MIGRATION CANCEL ALL") == ":0"


async def test_a_replica_with_other_databases_never_receives_hidden_keys(shards, autojump_clock):
    def attach(node):
        feeder = node.replication.feeder
        replica = feeder.greet(node.node.connect())
        feeder.databases.announce(replica.session_id, 3)
        feeder.databases.admit(replica)
        return lambda: feeder.databases.forget(replica.session_id)

    target, session = shards.target, begin(shards.target)
    detach = attach(target)
    for step in (lambda: target.imports.take(session, "move", SET), lambda: begin(target)):
        with pytest.raises(CommandError, match="another cluster-databases"):
            step()
    detach()
    arrive(target)
    with pytest.raises(CommandError, match="slots are migrating"):
        attach(target)
    attach(shards.source)
    shards.source.imports.dismiss([SLOT])
    assert shards.source.key_counts() == (1, 0, 0)


async def test_a_running_cleanup_spares_the_keys_of_a_new_import(shards, autojump_clock):
    target = shards.target
    session = begin(target)
    target.imports.take(session, "move", SET)
    target.imports.on_close(session)
    pause = target.background_jobs.pause

    async def import_again(_pause_ms):
        target.background_jobs.pause = pause
        target.imports.take(begin(target, name="again"), "again", SET)

    target.background_jobs.pause = import_again
    await target.tend()
    assert [each.name for each in target.migrations.history if each.active] == ["again"]
    assert target.key_counts() == (0, 1, 0)


@pytest.mark.parametrize(
    ("silent_ms", "epoch", "ends"), [(60_000, 2, True), (60_000, 1, False), (0, 2, False)]
)
async def test_an_import_ends_when_its_silent_source_is_replaced(
    shards, autojump_clock, silent_ms, epoch, ends
):
    target = shards.target
    target.imports.take(begin(target), "move", SET)
    shards.change_shard("s", epoch=epoch)
    target.migrations.history[0].heard_ms = target.engine.now_ms - silent_ms
    await target.tend()
    assert target.key_counts() == (0, int(not ends), 0)
    assert target.imports.incoming() == (set() if ends else {SLOT})


async def test_a_full_node_with_a_volatile_policy_takes_slots_only_while_a_key_has_a_ttl(shards):
    target = shards.target
    session = begin(target)
    target.imports.take(session, "move", request([b"SET", b"k", b"sent", b"EX", b"1000"]))
    target.engine.evictor.set_limit(1)
    target.engine.evictor.set_policy("volatile-lru")
    assert target.imports.take(session, "move", SET) == OK  # this removes the TTL
    with pytest.raises(CommandError, match="OOM"):
        target.imports.take(session, "move", SET)


async def test_a_node_that_is_full_of_protected_keys_takes_no_slots(shards):
    target = shards.target
    if target.engine.keyspace.tier is not None:
        pytest.skip("protected keys can move to disk")
    session = begin(target)
    target.engine.keyspace.set(0, b"job", b"v" * 2000)
    target.engine.evictor.set_limit(1000)
    target.engine.evictor.set_policy("allkeys-lru")
    set_namespaces(target.engine, [Limits("jobs", 0, (b"job",))])
    assert target.imports.take(session, "move", SET) == OK
    set_namespaces(target.engine, [Limits("jobs", 0, (b"job",), evicts=False)])
    with pytest.raises(CommandError, match="OOM"):
        target.imports.take(session, "move", SET)


async def test_a_volatile_policy_needs_no_ttl_while_the_tier_has_room(shards):
    target = shards.target
    session = begin(target)
    if target.engine.keyspace.tier is None:
        attach_tier(target.engine)
    target.imports.take(session, "move", SET)
    target.engine.evictor.set_limit(8)
    target.engine.evictor.set_policy("volatile-lru")
    assert target.imports.take(session, "move", SET) == OK


PRIMARY_STATES = {
    "serving": lambda node: None,
    "paused": lambda node: node.engine.pause(1 << 60, False),
    "in import mode": lambda node: node.engine.set_import_mode(True),
    "following another cluster": lambda node: setattr(node.engine.keyspace, "replica_mode", True),
}


@pytest.mark.parametrize("state", PRIMARY_STATES)
async def test_a_cleanup_deletes_an_expired_key_here_as_at_the_replicas(shards, autojump_clock, state):
    target = shards.target
    session = begin(target)
    target.imports.take(session, "move", request([b"SET", b"k", b"sent", b"PXAT", b"1"]))
    target.imports.on_close(session)
    PRIMARY_STATES[state](target)
    assert target.key_counts() == (0, 1, 0)

    await target.tend()

    assert target.key_counts() == (0, 0, 0)
    assert replicated(target).endswith(request([b"DEL", b"k"]))
