"""Tells the replicas and routers of a restore, so that their clients get LOADING as the primaries' do.

The announcement lasts as long as its connection, so it cannot outlive a restore that is killed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import ExitStack, asynccontextmanager, suppress
from typing import Final

import trio

from client.connection import Connection, NoAnswer
from client.inspection.node_view import observe
from client.resp import ErrorReply
from client.topology import Address, BadView
from node.backups.primaries import first_failure

ANSWER_MS: Final = 2_000  # the primaries serve nobody meanwhile
REPEAT_S: Final = 0.25  # the parameter `timeout` may close a connection after one idle second
BUSY_MS: Final = 600_000  # for a later answer: giving up would end the announcement


class Announcement:
    """Of one restore. The replicas serve again when `announcing` ends."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._at_routers: list[trio.CancelScope] = []

    async def begin(self, primary: Address) -> None:
        """Tells the members that this primary knows.

        A member that is down, or of a version before 0.13, is no reason to give the restore up.
        """
        try:
            view = await observe(primary, ANSWER_MS, even_loading=True)
        except (NoAnswer, BadView):
            return

        routers = {each: trio.CancelScope() for each in view.routers}
        self._at_routers += routers.values()
        replicas = (line.address for line in view.lines if line.primary_id and not line.failed)
        with trio.move_on_after(ANSWER_MS / 1000):
            await self._tell_all([*routers.items(), *((each, trio.CancelScope()) for each in replicas)])

    def end_at_routers(self) -> None:
        for scope in self._at_routers:
            scope.cancel()

    async def _tell_all(self, members: Iterable[tuple[Address, trio.CancelScope]]) -> None:
        async with trio.open_nursery() as nursery:
            for member, scope in members:
                nursery.start_soon(self._tell, member, scope)

    async def _tell(self, member: Address, scope: trio.CancelScope) -> None:
        with suppress(NoAnswer), ExitStack() as stack:
            connection = await Connection.open(member)
            stack.callback(connection.abandon)
            reply = await connection.request("BACKUP", "ANNOUNCE", timeout_ms=ANSWER_MS)
            if not isinstance(reply, ErrorReply):
                self._nursery.start_soon(_repeat, connection, scope)
                stack.pop_all()


@asynccontextmanager
async def announcing() -> AsyncIterator[Announcement]:
    with first_failure():
        async with trio.open_nursery() as nursery:
            yield Announcement(nursery)
            nursery.cancel_scope.cancel("the restore has ended")


async def _repeat(connection: Connection, scope: trio.CancelScope) -> None:
    """Keeps the connection from being idle, and closes it when it is cancelled."""
    try:
        with scope, suppress(NoAnswer):
            while True:
                await trio.sleep(REPEAT_S)
                await connection.request("BACKUP", "ANNOUNCE", timeout_ms=BUSY_MS)
    finally:
        connection.abandon()
