"""Clients that wait for the cluster: answered, refused, bounded."""

from __future__ import annotations

import pytest
import trio

from gossip.register import ChangeRefused, NoMajority
from gossip.votes import VoterSet
from node.engine.requests.reply import BLOCKED, OK, CommandError, Failure, Reply
from node.network.background_jobs import BackgroundJobs


class Waiting:
    """What jobs need of a session."""

    def __init__(self, *, may_block: bool = True) -> None:
        self.may_block = may_block
        self.notes = None
        self.answered = trio.Event()
        self.reply: Reply = None

    def unblock(self, reply: Reply) -> None:
        self.reply = reply
        self.answered.set()

    def close_after_reply(self, reason: str) -> None:
        raise AssertionError(f"no job of these tests may close its client: {reason}")


def no_majority() -> NoMajority:
    return NoMajority("slots", VoterSet(3, ("a", "b", "c")), ["a"], {"b": "lease runs"}, unknown=False)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (None, OK),
        (CommandError("ERR Unknown node x"), Failure(b"ERR Unknown node x")),
        (ChangeRefused("Slot 5 is already busy"), Failure(b"ERR Slot 5 is already busy")),
        (
            no_majority(),
            Failure(
                b"CLUSTERDOWN register 'slots': no majority of 3 voters (set 3) in time, not applied; "
                b"b: lease runs; no answer in time from c"
            ),
        ),
    ],
)
async def test_every_end_is_an_answer(
    error: Exception | None, expected: Reply, nursery: trio.Nursery
) -> None:
    background_jobs = BackgroundJobs()
    await nursery.start(background_jobs.run)
    session = Waiting()

    async def job() -> Reply:
        await trio.lowlevel.checkpoint()
        if error is not None:
            raise error
        return OK

    assert background_jobs.start(session, job) is BLOCKED  # type: ignore[arg-type]
    with trio.fail_after(5):
        await session.answered.wait()
    assert session.reply == expected
    assert background_jobs.running == 0


async def test_more_than_the_limit_is_refused(nursery: trio.Nursery) -> None:
    background_jobs = BackgroundJobs(limit=2)
    await nursery.start(background_jobs.run)
    gate = trio.Event()

    async def job() -> Reply:
        await gate.wait()
        return OK

    sessions = [Waiting(), Waiting()]
    for session in sessions:
        background_jobs.start(session, job)  # type: ignore[arg-type]
    with pytest.raises(CommandError, match="not applied: 2 changes"):
        background_jobs.start(Waiting(), job)  # type: ignore[arg-type]

    async def own() -> None:
        await gate.wait()

    assert not background_jobs.start_own(own)
    gate.set()
    with trio.fail_after(5):
        for session in sessions:
            await session.answered.wait()
    assert background_jobs.start_own(own)


def test_transactions_cannot_wait() -> None:
    async def job() -> Reply:
        return OK

    with pytest.raises(CommandError, match="inside a transaction"):
        BackgroundJobs().start(Waiting(may_block=False), job)  # type: ignore[arg-type]
