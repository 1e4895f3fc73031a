"""The lifecycle test's model and shrinking, and one short run. `make suite NAME=lifecycle` has all events."""

import os
import subprocess
from contextlib import nullcontext
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from chaos.launching import AttachedProcess
from chaos.lifecycle import machine
from chaos.lifecycle.cli import main, shrink, shuffled
from chaos.lifecycle.clients import Client, Writers, memcached_outcome
from chaos.lifecycle.events import EVENTS
from chaos.lifecycle.kinds import Counter, Document, ExpiringFields, Index, Point, expire
from chaos.lifecycle.model import STALE_CLOCK_MS, Failure, Model, Value, Write
from chaos.lifecycle.region import Region
from client.connection import Connection, WriteOutcome
from client.resp import encode_command
from deploy.local.spawn import grapevine_argv
from tests.support.in_process import HANG_UP, TIMEOUT_MS, pipeline, start_node, start_scripted
from tests.support.shifted_clock import ShiftedClock

ITEM = Counter().items()[0]
INCR = Counter().changing(Random(0), ITEM)


def test_a_lost_or_repeated_write_is_noticed():
    model = Model([ITEM])
    model.acknowledged(INCR, 1, 0, 0)
    for wrong in (None, Value(b"2"), Value(b"1", 5)):
        with pytest.raises(Failure):
            model.observe(ITEM, wrong, 0, 0, "a copy")
    with pytest.raises(Failure, match="answered 3"):
        model.acknowledged(INCR, 3, 0, 0)


@pytest.mark.parametrize(("first", "second"), [(None, Value(b"1")), (Value(b"1"), None)])
def test_copies_must_agree_on_an_unknown_outcome(first, second):
    model = Model([ITEM])
    model.unknown(INCR, 0, 0)
    model.observe(ITEM, first, 0, 0, "the primary")
    with pytest.raises(Failure, match="the replica"):
        model.observe(ITEM, second, 0, 0, "the replica")


def test_a_key_must_live_until_its_deadline_and_not_much_longer():
    model, deadline_ms = Model([ITEM]), 100_000
    model.acknowledged(INCR, 1, 0, 0)
    model.acknowledged(expire(ITEM, deadline_ms), 1, 0, 0)
    late_ms = deadline_ms + STALE_CLOCK_MS + 1
    for seen, at_ms in ((None, deadline_ms - 1), (Value(b"1", deadline_ms), late_ms)):
        with pytest.raises(Failure):
            model.observe(ITEM, seen, at_ms, at_ms, "a copy")
    model.observe(ITEM, None, late_ms, late_ms, "a copy")


async def test_an_index_is_judged_by_its_ranking_its_neighbours_and_its_alias(nursery, tmp_path):
    index, rng = Index(), Random(1)
    item, keys = index.items()[0], [(kind, each) for kind in (Document(), Point()) for each in kind.items()]
    model = Model(each for _, each in keys)
    writes = [kind.write(rng, each) for kind, each in keys]
    for write in writes:
        model.acknowledged(write, None, 0, 0)
    by_name = {write.words[0]: write.words for write in (index.write(rng, item) for _ in range(50))}
    connection = await Connection.open((await start_node(nursery, tmp_path))[1], TIMEOUT_MS)

    async def state_after(*commands):
        reads = index.reads(item)
        requests = [encode_command(*words) for words in (*commands, *reads)]
        replies = await connection.pipeline(requests, timeout_ms=TIMEOUT_MS)
        return index.parse(item, replies[-len(reads) :], model)

    assert await state_after(*(write.words for write in writes)) is None
    assert await state_after(by_name["FT.CREATE"]) == index.RIGHT
    assert await state_after(by_name["FT.ALIASUPDATE"]) == index.ALIASED
    assert await state_after(by_name["FT.ALIASDEL"]) == index.RIGHT
    last_red = [write.words for write in writes if b"red" in write.words][-1]
    assert ", not " in (await state_after((*last_red[:-1], "red shoes red shoes"))).data
    assert await state_after(last_red) == index.RIGHT
    assert await state_after(("DEL", Point().in_order(model)[-1])) == index.RIGHT
    assert ", not " in (await state_after(("DEL", Point().in_order(model)[-2]))).data
    connection.abandon()


@pytest.mark.parametrize("seen", ["abcdefghi", "bacdefghij", "aabcdefghi", "abcdefghi?", "abcdefghkl"])
def test_neighbours_must_be_enough_ordered_different_existing_and_near(seen):
    assert not Index().are_nearest([*map(str.encode, seen)], [*map(str.encode, "abcdefghijkl")])


async def region_of_one_node(nursery, directory, program):
    _, address = await start_node(nursery, directory, "maxmemory-policy=allkeys-random")
    region = Region(directory, address.port, program, [])
    region.entered = nullcontext  # no TLS and no password
    region.nodes = [SimpleNamespace(address=address, owned=[(0, 16383)])]
    return region


@pytest.mark.parametrize("is_current", [True, False])
async def test_only_another_program_may_lack_a_command(nursery, tmp_path, is_current):
    region = await region_of_one_node(nursery, tmp_path, grapevine_argv([]) if is_current else ["released"])
    client = Client(Model([ITEM]), Random(0))
    trouble = await client.send(region, Write((ITEM,), ("NOVEL",), INCR.apply, idempotent=True, recent=True))
    client.close()
    assert ("unknown command" in trouble) == is_current


def test_only_a_temporary_memcached_error_is_an_unknown_outcome():
    for text in (b"CLUSTERDOWN no node", b"out of memory storing object", b"whether it ran is unknown"):
        assert memcached_outcome(ITEM, b"SERVER_ERROR %b\r\n" % text) is WriteOutcome.UNKNOWN
    for reply in (b"ERROR", b"NOT_STORED", b"CLIENT_ERROR bad data chunk", b"SERVER_ERROR internal error"):
        with pytest.raises(Failure, match="set answered"):
            memcached_outcome(ITEM, reply + b"\r\n")


@pytest.mark.parametrize("last", [1, HANG_UP], ids=["acknowledged", "unknown"])
async def test_an_event_repeats_its_write_only_while_it_is_refused(nursery, tmp_path, last):
    replies = [b"-TRYAGAIN later\r\n", last, "too often"]
    region = await region_of_one_node(nursery, tmp_path, [])
    region.nodes[0].address = await start_scripted(
        nursery, lambda line: replies.pop(0) if ITEM.name in line else b"+OK\r\n"
    )
    writers = Writers(Model([ITEM]), region, 0)
    await writers.insist(Write((ITEM,), INCR.words, INCR.apply))
    writers.reconnect()
    assert replies == ["too often"]


async def test_an_earlier_eviction_does_not_count_for_the_event(nursery, tmp_path):
    region = await region_of_one_node(nursery, tmp_path, [])
    commands = ("SET a 1", "CONFIG SET maxmemory 1", "SET b 1", "CONFIG SET maxmemory 0", "INFO stats")
    assert b"evicted_keys:0" not in (await pipeline(region.nodes[0].address, *commands))[-1]
    without_ballast = AsyncMock(region=region, model=Model([]))
    with pytest.raises(Failure, match="no primary evicts"):
        await EVENTS["eviction"].happen(without_ballast, Random(0))


def test_a_revived_field_is_noticed():
    fields = ExpiringFields()
    item = fields.items()[0]
    model = Model([item])
    model.acknowledged(fields.put(item, b"a", b"x", 10), 1, 0, 0)
    revived = fields.parse(item, [[b"a", b"x"], [99_000, -2, -2, -2]], model)
    with pytest.raises(Failure):
        model.observe(item, revived, 50_000, 50_000, "a copy")


@pytest.mark.parametrize("seed", range(20))
def test_shrinking_keeps_only_the_events_that_matter(seed):
    events = shuffled(seed, 1)
    assert sorted(each.partition(":")[0] for each in events) == sorted(EVENTS)
    needed = sorted(Random(seed).sample(events, 1 + seed % 3), key=events.index)

    def fails(shorter):
        return shorter.index(needed[-1]) + 1 if set(needed) <= set(shorter) else 0

    assert shrink(events[: fails(events)], fails, lambda: True) == needed


@pytest.mark.parametrize(
    "words", ["--events nap", "--set x", "--set write-durability=async", "--minutes 0", "--released /nowhere"]
)
def test_bad_options_start_nothing(words):
    with pytest.raises(SystemExit, match="2"):
        main(words.split())


def short_run(events):
    """The command line. Skips the test on a machine that cannot run it."""
    try:
        machine.check_available()
    except machine.Unavailable as reason:
        pytest.skip(str(reason))
    words = f"chaos lifecycle --seed 1 --events {events} --restarts 0 --shrink-minutes 0"
    return grapevine_argv(words.split())


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize(
    "events", ["kill-replica,cut-links", "failover,scale-in --full"], ids=["a cut link", "full shards"]
)
def test_a_short_run_keeps_every_kind_of_state(events):
    done = subprocess.run(short_run(events), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "2 events in" in done.stdout


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("step_s", [10, -10])
def test_a_step_of_the_machines_clock_is_no_failure(tmp_path, step_s):
    clock, said = ShiftedClock(tmp_path), ""
    with AttachedProcess(
        short_run("rewrite,kill-replica,failover"),
        env=os.environ | clock.environment(),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as run:
        for line in run.stdout:
            said += line
            if line.split()[:1] == ["rewrite"]:
                clock.shift(step_s)
    assert run.returncode == 0, said
    assert "3 events in" in said
    assert "the clock has jumped" in said
