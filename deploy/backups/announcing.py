"""Tells the replicas and routers of a restore, so that their clients get LOADING as the primaries' do.

The announcement lasts as long as its connection, so it cannot outlive a restore that is killed.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress
from typing import Final

import trio

from client.connection import Connection, NoAnswer
from client.inspection.node_view import observe
from client.topology import Address, BadView

ANSWER_MS: Final = 2_000  # the primaries serve nobody meanwhile


class Announcement:
    """Of one restore. The replicas serve again when it is closed."""

    def __init__(self) -> None:
        self._at_routers = ExitStack()
        self._at_replicas = ExitStack()

    async def begin(self, primary: Address) -> None:
        """Tells the members that this primary knows.

        A member that is down, or of a version before 0.13, is no reason to give the restore up.
        """
        try:
            view = await observe(primary, ANSWER_MS, even_loading=True)
        except NoAnswer, BadView:
            return

        replicas = [line.address for line in view.lines if line.primary_id and not line.failed]
        with trio.move_on_after(ANSWER_MS / 1000):
            async with trio.open_nursery() as nursery:
                for member in view.routers:
                    nursery.start_soon(_tell, member, self._at_routers)
                for member in replicas:
                    nursery.start_soon(_tell, member, self._at_replicas)

    def end_at_routers(self) -> None:
        self._at_routers.close()

    def close(self) -> None:
        self._at_routers.close()
        self._at_replicas.close()


async def _tell(member: Address, connections: ExitStack) -> None:
    with suppress(NoAnswer):
        connection = await Connection.open(member)
        connections.callback(connection.abandon)
        await connection.request("BACKUP", "ANNOUNCE", timeout_ms=ANSWER_MS)
