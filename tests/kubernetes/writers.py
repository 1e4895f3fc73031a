"""Writers that run as a client of the cluster's Service would, and record gaps and lost writes.

    python -m tests.kubernetes.writers HOST:PORT SHARDS RATE

With SHARDS 0 the address leads to the primary, and clients know no cluster. It says `writing` when every
shard has acknowledged a write, and goes on until its input closes. Then it reads back what was acknowledged
and prints what it found as JSON, see Outage.
"""

from __future__ import annotations

import json
import random
import sys
import time
from collections import Counter
from dataclasses import asdict, dataclass

import trio

from chaos.checkers.gaps import longest_gap, tally
from chaos.scenarios.watch import Timeouts, Way, read_back
from chaos.workloads.history import History
from chaos.workloads.writers import Load, SlotGroup, write_steadily
from client.connection import WriteOutcome
from client.topology import Address
from foundation.slots import SLOT_COUNT

TIMEOUT_MS = 250.0


@dataclass
class Outage:
    """What clients felt.

    Attributes:
        gaps_ms: for each shard, the longest time without an acknowledged write.
        slowest_ms: the longest that an acknowledged write took.
        lost: acknowledged writes that are not there afterwards.
        unread: why that could not be found out.
        reasons: why others were not acknowledged, and how many.
        worst_at: when the longest gap began, as logs say it.
    """

    gaps_ms: list[float]
    slowest_ms: float
    acknowledged: int
    refused: int
    unknown: int
    lost: int
    unread: str
    reasons: dict[str, int]
    worst_at: str


async def run(entry: Address, shards: int, rate: float) -> Outage:
    way = Way((entry,), None if shards else entry)
    shards = shards or 1
    bounds = [number * SLOT_COUNT // shards for number in range(shards + 1)]
    groups = [
        SlotGroup(number, entry, frozenset(range(bounds[number], bounds[number + 1])))
        for number in range(shards)
    ]
    history = History()

    def clock_ms() -> float:
        return trio.current_time() * 1000

    async with trio.open_nursery() as nursery:
        await nursery.start(
            lambda task_status: write_steadily(
                groups, way.connect, Load(rate=rate), history, run=f"{random.getrandbits(48):012x}",
                rng=random.Random(1), op_timeout_ms=TIMEOUT_MS, clock_ms=clock_ms, task_status=task_status,
            )
        )  # fmt: skip
        began_ms = clock_ms()
        print("writing", flush=True)
        await trio.to_thread.run_sync(sys.stdin.read, abandon_on_cancel=True)
        ended_ms = clock_ms()
        nursery.cancel_scope.cancel()
    # What was on its way when we stopped says nothing about the cluster.
    writes = [each for each in history.since(0) if each.ended_ms <= ended_ms]
    losses, _, unread = await read_back(way, writes, Timeouts(), TIMEOUT_MS)
    counts = tally(writes)
    gaps = [longest_gap(writes, each.index, began_ms, ended_ms) for each in groups]
    worst = max(gaps, key=lambda gap: gap.length_ms)
    worst_s = time.time() - (clock_ms() - worst.began_ms) / 1000
    return Outage(
        gaps_ms=[round(gap.length_ms) for gap in gaps],
        slowest_ms=round(
            max(each.ended_ms - each.began_ms for each in writes if each.outcome is WriteOutcome.ACKNOWLEDGED)
        ),
        acknowledged=counts[WriteOutcome.ACKNOWLEDGED],
        refused=counts[WriteOutcome.NOT_APPLIED],
        unknown=counts[WriteOutcome.UNKNOWN],
        lost=len(losses),
        unread=unread,
        reasons=dict(
            Counter(each.detail for each in writes if each.outcome is not WriteOutcome.ACKNOWLEDGED)
        ),
        worst_at=f"{time.strftime('%H:%M:%S', time.localtime(worst_s))},{int(worst_s * 1000) % 1000:03}",
    )


if __name__ == "__main__":
    host, _, port = sys.argv[1].partition(":")
    found = trio.run(run, Address(host, int(port)), int(sys.argv[2]), float(sys.argv[3]))
    print(json.dumps(asdict(found)))
