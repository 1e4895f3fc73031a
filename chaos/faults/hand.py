"""Kills or freezes a member at any place, through agent.py."""

from collections.abc import AsyncGenerator, Iterable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import trio

from chaos.faults import agent
from chaos.faults.processes import Refused
from chaos.places.place import START_S, Place, Remote, python_words, running
from client.call import connect
from client.connection import Connection, NoAnswer
from client.resp import ErrorReply
from client.topology import BadView, NodeLine, parse_info
from deploy.apply.ssh import SSH_AT_ONCE

PROGRAM: Final = Path(agent.__file__)


class Hand:
    """An agent that has proven the member's process, and waits for one order.

    Attributes:
        run_id: differs after a restart. The process id in a container may not.
    """

    def __init__(self, remote: Remote, pid: int, run_id: str) -> None:
        self._remote = remote
        self.pid, self.run_id = pid, run_id

    async def kill(self) -> None:
        """Sends SIGKILL. Only `run_id` shows that it has arrived: the agent ends with a container."""
        await self._remote.send(b"kill\n")
        with suppress(Refused):
            await self._remote.answer()

    async def freeze(self, duration_ms: float) -> None:
        """Sends SIGSTOP, and returns after SIGCONT. The end of the hand ends it early. Raises Refused."""
        await self._remote.send(b"freeze %f\n" % duration_ms)
        await self._remote.answer()
        await self._remote.answer(duration_ms / 1000 + START_S)


@asynccontextmanager
async def hand_on(member: NodeLine, place: Place) -> AsyncGenerator[Hand]:
    """Raises Refused if the member's process cannot be proven. Nothing was done to it then."""
    name, is_proven = await place.name_of(member.address), False
    try:
        async with connect(member.address) as connection:
            info, client = await _identity(connection, member)
            words = python_words(PROGRAM, info["process_id"], client["laddr"], client["addr"])
            async with running(await place.python_beside(member.address, words)) as remote:
                await remote.answer()
                is_proven = True
                yield Hand(remote, int(info["process_id"]), info["run_id"])
    except (Refused, NoAnswer, BadView) as error:
        if is_proven:
            raise
        raise Refused(f"cannot signal {name} {place.title}: {error}. {place.remedy}") from None


async def prove_all(members: Iterable[NodeLine], place: Place) -> None:
    """Checks that each could be hurt, and hurts none. Raises Refused for the first that could not."""
    limit, refusals = trio.CapacityLimiter(SSH_AT_ONCE), list[Refused]()

    async def prove(member: NodeLine) -> None:
        try:
            async with limit, hand_on(member, place):
                pass
        except Refused as error:
            refusals.append(error)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(prove, member)
    if refusals:
        raise refusals[0]


async def _identity(connection: Connection, member: NodeLine) -> tuple[dict[str, str], dict[str, str]]:
    """The fields of INFO and of CLIENT INFO."""

    async def text_of(*words: str) -> str:
        reply = await connection.request(*words)
        if not isinstance(reply, bytes):
            reason = reply.text if isinstance(reply, ErrorReply) else repr(reply)
            raise Refused(f"it answers {' '.join(words)} with: {reason}")
        return reply.decode(errors="replace")

    if await text_of("CLUSTER", "MYID") != member.id:
        raise Refused("another member has that address by now")
    pairs = (each.partition("=") for each in (await text_of("CLIENT", "INFO")).split())
    client = {name: value for name, _, value in pairs}
    return parse_info(await connection.request("INFO", "server"), member.address), client
