"""Only a leader, or its stream, changes data: the table of states, and snapshots above maxmemory."""

import tempfile
from pathlib import Path

import pytest
from node.engine.data.entries import ForbiddenChange

from node.engine.data.digest import digest
from node.replication.copy_states import (
    MODES,
    TRANSITIONS,
    UNMOVED,
    CopyEvent,
    CopyState,
    Reads,
    UnlistedTransition,
    Writer,
    state_after,
)
from node.replication.data_set import OffsetMoved
from tests.support.in_process import call, pipeline, start_node
from tests.support.live_files import copy_files
from tests.support.waiting import until

KEYS = 2_000


def test_every_state_has_modes_and_can_be_entered_and_left():
    moves = [(old, new) for each in TRANSITIONS.values() for old, new in each.items() if old is not new]
    assert set(MODES) == {old for old, _ in moves} == {new for _, new in moves} == set(CopyState)
    assert set(TRANSITIONS) == set(CopyEvent)


def test_a_transition_that_no_table_lists_is_refused():
    assert all(TRANSITIONS[event].keys().isdisjoint(states) for event, states in UNMOVED.items())
    assert state_after(CopyState.LOADING, CopyEvent.FOLLOW) is CopyState.LOADING
    assert state_after(CopyState.UNLINKED, CopyEvent.LINK_UP) is CopyState.FOLLOWING
    with pytest.raises(UnlistedTransition, match="resumes, while the data differs"):
        state_after(CopyState.DIVERGED, CopyEvent.LINK_UP)


def test_rights_are_gained_only_by_the_events_that_prove_them():
    def events_that_grant(right):
        return {
            event.name
            for event, moves in TRANSITIONS.items()
            if any(right(MODES[new]) and not right(MODES[old]) for old, new in moves.items())
        }

    assert events_that_grant(lambda modes: modes.writer is Writer.NODE) == {"LEAD", "OVERFLOW"}
    assert events_that_grant(lambda modes: modes.is_whole) == {"LEAD", "SYNCED", "RESTORE_ENDED"}
    assert all(modes.is_whole for modes in MODES.values() if modes.reads is Reads.DATA)


@pytest.mark.parametrize("withheld", [False, True])
async def test_a_copy_that_stands_by_evicts_nothing_and_a_moved_offset_is_noticed(
    nursery, tmp_path, withheld
):
    node, address = await start_node(nursery, tmp_path, "maxmemory-policy=allkeys-lru")
    node.engine.effects.activate()
    await call(address, "SET k v")
    errors, offset = [], node.replication.offset
    node.engine.on_python_error = errors.append
    node.replication.stand_by(withheld=withheld)
    node.engine.evictor.set_limit(1)
    node.housekeeping.step()
    assert (node.engine.keyspace.size(0), node.replication.offset) == (1, offset)

    node.engine.effects.append(0, [b"PING"])
    node.replication.data.note_offset()
    assert [type(each) for each in errors] == [OffsetMoved]
    assert node.replication.copy.offset == offset

    history = node.replication.history
    node.replication.become_primary()
    assert node.replication.history.second_id != history.id
    await until(lambda: not node.engine.keyspace.size(0))


@pytest.fixture
async def copies(nursery, tmp_path):
    """A primary, its replica and the replica's address. Both have the key `k`."""
    primary, address = await start_node(nursery, tmp_path)
    await call(address, "SET k v")
    replica, its_address = await start_node(nursery, tmp_path, f"replicaof=127.0.0.1 {address.port}")
    await until(lambda: replica.replication.link_up)
    return primary, replica, its_address


async def test_the_key_space_of_a_replica_refuses_changes(copies):
    primary, replica, _ = copies
    keyspace = replica.engine.keyspace
    for name in (b"k", b"new"):
        with pytest.raises(ForbiddenChange):
            keyspace.set(0, name, b"other")
    with pytest.raises(ForbiddenChange):
        keyspace.delete(0, b"k")
    assert digest(keyspace) == digest(primary.engine.keyspace)

    replica.replication.become_primary()
    assert keyspace.delete(0, b"k")


@pytest.mark.parametrize("link", ["up", "closing", "down"])
async def test_a_replica_that_has_diverged_takes_a_full_sync_and_says_so(copies, link):
    primary, replica, address = copies
    errors, replication = [], replica.replication
    replica.engine.on_python_error = errors.append
    if link == "down":
        replication.freeze()
    replica.engine.keyspace.clear(0)
    replica.engine.effects.append(0, [b"FLUSHDB"])
    if link == "down":
        replication.stay()
    elif link == "closing":
        replica.pump.close(replication.replicator.session, "the test says so")

    await until(lambda: primary.replication.feeder.full_sync_count == 2 and replication.link_up)
    assert await call(address, "GET k") == b"v"
    assert [type(each) for each in errors] == [OffsetMoved]
    assert b"grapevine_last_divergence:the offset is" in await call(address, "INFO replication")
    await call(address, "CONFIG RESETSTAT")
    assert b"divergence" not in await call(address, "INFO replication")


@pytest.fixture
async def restart(nursery, tmp_path, monkeypatch):
    """Starts nodes from one snapshot, each with a share of the memory that it needs."""
    first, address = await start_node(nursery, tmp_path)
    first.engine.effects.activate()
    await pipeline(address, *(f"SET key:{number} {'v' * 1_000}" for number in range(KEYS)), "SAVE")
    used_bytes, trim_if_full = (
        first.engine.keyspace.memory()["used_bytes"],
        type(first.replication.data).trim_if_full,
    )

    def with_a_beat(data):
        """A large file loads for many beats."""
        trim_if_full(data)
        data._engine.context.housekeeping.step()

    monkeypatch.setattr(type(first.replication.data), "trim_if_full", with_a_beat)

    async def start(share, *settings, like=first):
        directory = copy_files(like.config.text("dir"), Path(tempfile.mkdtemp(dir=tmp_path)))
        limit = (f"maxmemory={int(share * used_bytes)}", "maxmemory-policy=allkeys-lru")
        return await start_node(nursery, tmp_path, f"dir={directory}", *limit, *settings)

    return start


@pytest.mark.parametrize(("shares", "full_syncs"), [((2, 0.5), 1), ((0.5, 2), 1), ((0.95, 0.95), 0)])
async def test_copies_agree_after_a_snapshot_above_maxmemory(restart, shares, full_syncs):
    primary, address = await restart(shares[0])
    replica, _ = await restart(shares[1], f"replicaof=127.0.0.1 {address.port}")
    await until(
        lambda: replica.replication.link_up and replica.replication.offset == primary.replication.offset
    )
    await until(lambda: digest(replica.engine.keyspace) == digest(primary.engine.keyspace))
    assert primary.engine.keyspace.size(0) > KEYS // 3
    assert primary.replication.feeder.full_sync_count == full_syncs


async def test_a_log_does_not_bring_back_what_was_evicted_from_its_first_base(restart):
    node, address = await restart(0.5, "appendonly=yes")
    await pipeline(address, *(f"DEL key:{number}" for number in range(KEYS)))
    log = node.persistence.log
    await until(lambda: not log.rewriting and log.holds(node.replication.offset))
    again, _ = await restart(2, "appendonly=yes", like=node)
    assert again.engine.keyspace.size(0) == 0


async def test_a_blocked_client_keeps_waiting_through_debug_reload(nursery, tmp_path, monkeypatch):
    node, address = await start_node(nursery, tmp_path, "enable-debug-command=yes")
    replies, begin_loading = [], node.replication.data.begin_loading

    async def pop():
        replies.append(await call(address, "BLPOP queue 0"))

    def with_a_beat():
        begin_loading()
        node.engine.review_waiters()

    monkeypatch.setattr(node.replication.data, "begin_loading", with_a_beat)
    nursery.start_soon(pop)
    await until(lambda: node.engine.waiters.pair_count)
    await pipeline(address, "DEBUG RELOAD", "RPUSH queue job")
    assert await until(lambda: replies) == [[b"queue", b"job"]]
    assert node.replication.copy.state is CopyState.LEADING
