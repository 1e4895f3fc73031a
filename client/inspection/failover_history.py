"""Collects the members' election logs for `grapevine status --failovers`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from client.call import Refused, call
from client.connection import NoAnswer
from client.inspection.node_view import POLL_TIMEOUT_MS
from client.resp import ErrorReply, Reply
from client.topology import Address, BadView

LOG_ENTRIES_MAX: Final = 32  # what a node keeps

Account = Mapping[str, str | int]


@dataclass(frozen=True, slots=True)
class ElectionReport:
    """One election. `node`: the candidate; `account`: the fields of CLUSTER FAILOVER-LOG."""

    node: Address
    account: Account

    def text(self, field: str) -> str:
        return str(self.account.get(field, ""))

    def ms(self, field: str) -> str:
        """A duration, or nothing where it did not come to that."""
        value = self.account.get(field, -1)
        return f"{value} ms" if isinstance(value, int) and value >= 0 else ""

    @property
    def unix_ms(self) -> int:
        value = self.account.get("time", 0)
        return value if isinstance(value, int) else 0


def parse_accounts(address: Address, reply: Reply) -> list[ElectionReport]:
    """The reply to CLUSTER FAILOVER-LOG.

    Raises:
        BadView: it is something else.
    """
    if isinstance(reply, ErrorReply):
        return []  # a router, or a node that knows no such command: it stood in no election
    if not isinstance(reply, list):
        raise BadView(f"{address} answers CLUSTER FAILOVER-LOG with {reply!r:.80}")
    reports = []
    for item in reply:
        if not isinstance(item, list) or len(item) % 2:
            raise BadView(f"{address} answers CLUSTER FAILOVER-LOG with {item!r:.80}")
        names, values = item[::2], item[1::2]
        reports.append(
            ElectionReport(
                address, {_text(name): _value(value) for name, value in zip(names, values, strict=True)}
            )
        )
    return reports


def _text(value: Reply) -> str:
    return value.decode("utf-8", "replace") if isinstance(value, bytes) else str(value)


def _value(value: Reply) -> str | int:
    return value if isinstance(value, int) else _text(value)


async def collect(addresses: Iterable[Address], timeout_ms: float = POLL_TIMEOUT_MS) -> list[ElectionReport]:
    """Fetches the logs concurrently and skips members that do not answer. Oldest first.

    Raises:
        Refused: the user may not read them.
    """
    replies: dict[Address, Reply] = {}

    async def ask(address: Address) -> None:
        with suppress(NoAnswer):
            replies[address] = await call(
                address, "CLUSTER", "FAILOVER-LOG", LOG_ENTRIES_MAX, timeout_ms=timeout_ms
            )

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(ask, address)
    found: list[ElectionReport] = []
    for address, reply in replies.items():
        if isinstance(reply, ErrorReply) and reply.code == "NOPERM":
            raise Refused(f"{address}: {reply.text}")
        found += parse_accounts(address, reply)
    return sorted(found, key=lambda each: (each.unix_ms, str(each.node)))
