"""Closes the connections of a user, an address or a name on all members.

It goes by ids. CLIENT KILL USER or IP would also close replication links and the routers' shared connections.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import trio

from client.call import call_ok
from client.errors import Failed
from client.resp import as_bytes
from client.text import many, plain
from client.topology import Address
from deploy.activity.connections import Client
from deploy.activity.polls import Poll

IDS_PER_REQUEST: Final = 1_000
RECONNECTS: Final = "Most clients connect again at once: user-rate-limits slows a user down for good."


class Selection(NamedTuple):
    """The clients that have all of these. What is empty does not matter."""

    user: bytes = b""
    address: str = ""
    name: bytes = b""

    def includes(self, client: Client) -> bool:
        return (
            self.user in (b"", client.user)
            and self.address in ("", client.address)
            and self.name in (b"", client.name)
        )

    def __str__(self) -> str:
        parts = (("of the user", self.user), ("from", as_bytes(self.address)), ("with the name", self.name))
        return " ".join(f"{words} {plain(value)}" for words, value in parts if value)


class Disconnection:
    """The selected connections at the time of a poll.

    Attributes:
        failures: a reason for each member that may keep some.
    """

    def __init__(self, found: Poll, selection: Selection) -> None:
        self._selection = selection
        self._ids: Mapping[Address, Sequence[int]] = {
            at: [
                each.id
                for each in counts.connections.values()
                if each.is_open and selection.includes(each.client)
            ]
            for at, counts in found.counts.items()
        }
        self.count = sum(map(len, self._ids.values()))
        refusals = (f"{at}: {each.refusal}" for at, each in found.counts.items() if each.refusal)
        self.failures = [*found.silent.values(), *refusals]

    def __str__(self) -> str:
        members = sum(map(bool, self._ids.values()))
        where = f", on {many(members, 'member')}" if members else ""
        return f"{many(self.count, 'connection')} {self._selection}{where}"

    async def close(self) -> int:
        """Returns how many it has closed, and adds to `failures`."""
        closed: list[int] = []

        async def close_at(address: Address, ids: Sequence[int]) -> None:
            try:
                for at in range(0, len(ids), IDS_PER_REQUEST):
                    count = await call_ok(address, "CLIENT", "KILL", "ID", *ids[at : at + IDS_PER_REQUEST])
                    closed.append(count if isinstance(count, int) else 0)
            except Failed as error:
                self.failures.append(str(error))

        async with trio.open_nursery() as nursery:
            for address, ids in self._ids.items():
                nursery.start_soon(close_at, address, ids)
        return sum(closed)
