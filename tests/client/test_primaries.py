"""A backup begins only if every slot has exactly one primary, before and after the writes are held."""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import partial

import pytest

from client.errors import Failed, NotYet
from client.resp import ErrorReply
from node.backups.primaries import (
    Primary,
    PrimaryRefuses,
    close_all,
    first_failure,
    manifest_of,
    open_all,
    take_moment,
)
from tests.support.in_process import HANG_UP, start_scripted


@asynccontextmanager
async def two_primaries(nursery, received, **second):
    """`second`: other replies of the second primary, by the word after BACKUP."""

    def answer(slots, replies, command):
        received.append(f"{command.split()[1]} {slots}")
        return replies.get(command.split()[1], {"slots": slots, "keys": 7})

    scripts = (partial(answer, "0-99", {}), partial(answer, "100-16383", second))
    primaries = await open_all([await start_scripted(nursery, script) for script in scripts])
    try:
        yield primaries
    finally:
        close_all(primaries)
        assert not any(each.connection.usable for each in primaries)


async def test_all_hold_their_writes_before_any_begins(nursery):
    async with two_primaries(nursery, received := []) as primaries:
        await take_moment(primaries, 500)
    assert received[:2] == ["PREPARE 0-99", "PREPARE 100-16383"]
    assert [each.split()[0] for each in received[2:]] == ["HOLD", "HOLD", "BEGIN", "BEGIN"]
    assert primaries[0].facts == {"slots": "0-99", "keys": 7}


@pytest.mark.parametrize("step", ["PREPARE", "BEGIN"])
@pytest.mark.parametrize(
    ("reply", "kind", "text"),
    [
        ({"slots": "101-16383"}, NotYet, "slots 100 have no primary"),
        ({"slots": "100-16382"}, NotYet, "slots 16383 have no primary"),
        ({"slots": "98-16383"}, NotYet, "slot 98 has two primaries"),
        (ErrorReply("LOADING not just now"), NotYet, ": not just now"),
        (HANG_UP, NotYet, "127.0.0.1"),
        (ErrorReply("ERR never"), PrimaryRefuses, ": never"),
        (ErrorReply("ERR unknown command"), Failed, "is not a Grapevine node"),
        ("OK", Failed, "answers BACKUP"),
        (["slots"], Failed, "answers BACKUP"),
    ],
)
async def test_a_slot_that_moves_or_a_primary_that_fails_stops_the_backup(nursery, step, reply, kind, text):
    async with two_primaries(nursery, received := [], **{step: reply}) as primaries:
        with pytest.raises(Failed, match=text) as raised:
            await take_moment(primaries, 500)
    assert raised.type is kind
    assert received[-1].startswith(step)


def test_the_most_serious_of_several_failures_is_raised():
    def raised(*errors):
        with pytest.raises((Failed, KeyboardInterrupt, ExceptionGroup)) as caught, first_failure():
            raise BaseExceptionGroup("", errors)
        return caught.type

    assert raised(NotYet(), ExceptionGroup("", [Failed()])) is Failed
    assert raised(Failed(), KeyboardInterrupt()) is KeyboardInterrupt
    assert raised(Failed(), KeyError()) is ExceptionGroup


def test_the_manifest_covers_the_databases_of_every_primary():
    facts = {"cluster-id": "c", "version": "1", "cluster": 1}
    primaries = [Primary(None, None, facts | {"time-ms": each, "database-max": each}) for each in (2, 5)]
    assert (manifest_of(primaries, ()).databases, manifest_of(primaries, ()).time_ms) == (6, 5)
    assert manifest_of(primaries[:1], ()).databases == 3
