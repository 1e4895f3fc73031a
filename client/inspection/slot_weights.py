"""Asks the primaries how much each slot holds or costs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from client.call import connect
from client.connection import NoAnswer
from client.errors import Failed
from client.resp import Reply
from client.topology import Address
from foundation.slots import SLOT_COUNT

MEASURES: Final = {"slots": "", "keys": "key-count", "memory": "memory-bytes", "ops": "cpu-usec"}
"""The quantities that can be balanced, with their names in CLUSTER SLOT-STATS."""
PAGE_SLOTS: Final = 512  # one reply for all slots takes megabytes, for which a full node would evict keys
SLOT_STATS_TIMEOUT_MS: Final = 10_000  # the reply has a row for each slot


async def slot_weights(primaries: Sequence[Address], measure: str) -> list[float]:
    """One of MEASURES' values for each slot, as its owner reports it; 0 for the slots of other primaries.

    Raises:
        Failed: a primary does not report it.
    """
    weights = [0.0] * SLOT_COUNT
    for address in primaries:
        for row in await _rows(address):
            match row:
                case [int(slot), [*facts]] if measure.encode() in facts:
                    weights[slot] = float(str(facts[facts.index(measure.encode()) + 1]))
                case _:
                    raise Failed(
                        f"{address} does not measure CPU time per slot: run CONFIG SET"
                        " cluster-slot-stats-enabled yes on each node, and retry after some traffic"
                    )
    return weights


async def _rows(address: Address) -> list[Reply]:
    rows: list[Reply] = []
    try:
        async with connect(address, SLOT_STATS_TIMEOUT_MS) as node:
            for first in range(0, SLOT_COUNT, PAGE_SLOTS):
                reply = await node.request(
                    "CLUSTER", "SLOT-STATS", "SLOTSRANGE", first, first + PAGE_SLOTS - 1
                )
                if not isinstance(reply, list):
                    raise Failed(f"{address} did not return slot statistics: {reply!r:.200}")
                rows += reply
    except NoAnswer as error:
        raise Failed(str(error)) from None
    return rows


async def slot_sizes(primaries: Sequence[Address]) -> list[float]:
    """The memory of each slot. Without the right to CLUSTER SLOT-STATS, equal slots are the best estimate."""
    try:
        return await slot_weights(primaries, MEASURES["memory"])
    except Failed:
        return [1.0] * SLOT_COUNT
