"""Tells the replicas and routers of a restore, so that their clients get LOADING as the primaries' do.

The announcement lasts as long as its connection, so it cannot outlive a restore that is killed.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import ExitStack, suppress
from typing import Final

import trio

from client.connection import Connection, NoAnswer
from client.inspection.node_view import observe
from client.topology import Address, BadView

ANSWER_MS: Final = 2_000  # the primaries serve nobody meanwhile


async def announce_restore(primary: Address, *, replicas: ExitStack, routers: ExitStack) -> None:
    """Tells the members that this primary knows. Each kind serves again when its stack closes.

    A member that is down, or of a version before 0.13, is no reason to give the restore up.
    """
    try:
        view = await observe(primary, ANSWER_MS, even_loading=True)
    except (NoAnswer, BadView):
        return

    followers = (line.address for line in view.lines if line.primary_id and not line.failed)
    with trio.move_on_after(ANSWER_MS / 1000):
        async with trio.open_nursery() as nursery:
            _tell_all(nursery, followers, replicas)
            _tell_all(nursery, view.routers, routers)


def _tell_all(nursery: trio.Nursery, members: Iterable[Address], stack: ExitStack) -> None:
    async def tell(member: Address) -> None:
        with suppress(NoAnswer):
            connection = await Connection.open(member)
            stack.callback(connection.abandon)
            await connection.request("BACKUP", "ANNOUNCE", timeout_ms=ANSWER_MS)

    for member in members:
        nursery.start_soon(tell, member)
