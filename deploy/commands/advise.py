"""`grapevine advise`: why reads miss, and what more or less memory would change."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import TYPE_CHECKING, Final

import trio

from client.cluster_view import ClusterView
from client.discovery import discover, explain_no_answer
from client.topology import Address
from client.units import duration, percent, size
from deploy.compression_advice import compression_advice
from deploy.hit_ratio_advice import Measured, hit_ratio_advice

if TYPE_CHECKING:
    from deploy.screen import Screen

BAR_WIDTH: Final = 40  # of a hit ratio of 1


def advise(address: Address, screen: Screen, *, target: float | None, as_json: bool) -> int:
    """Shows the advice for the cluster of `address`. Returns 1 if a shard is unreachable or has no forecast.

    Args:
        target: a hit ratio from 0 to 1 to name the memory for.
    """
    view, seen = trio.run(discover, address)
    if isinstance(view, str):
        screen.failed(explain_no_answer(address, view))
        return 1
    advice = hit_ratio_advice(seen, target)
    shards = [] if advice.status == "incomplete" else ClusterView.of(seen).shards()
    compression = trio.run(compression_advice, shards, advice.total)
    if as_json:
        print(json.dumps({**asdict(advice), "compression": compression and asdict(compression)}, indent=1))
    elif advice.total is None:
        screen.failed(" ".join(advice.sentences))
    else:
        screen.note("\n".join(advice.sentences))
        if advice.total.curve:
            _show_figures(advice.total, advice.shards, screen)
    if compression is not None and not as_json:
        screen.note(compression.sentence)
    return 1 if advice.total is None else 0


def _show_figures(total: Measured, shards: int, screen: Screen) -> None:
    rows = [
        (
            "now" if each.percent == 100 else f"{each.percent / 100:g} x",
            size(each.bytes),
            percent(each.hit_ratio),
            ("#" * round(BAR_WIDTH * each.hit_ratio)).ljust(BAR_WIDTH, "."),
        )
        for each in total.curve
    ]
    screen.rows(("size", "memory", "hits", "simulated"), rows)
    if total.misses:
        screen.note("misses: " + ", ".join(f"{percent(part)} {why}" for why, part in total.misses.items()))
    summed = f"; memory is the sum of {shards} primaries" if shards > 1 else ""
    screen.note(
        f"sample: {total.sampled_reads:,} of {total.reads:,} reads in the last"
        f" {duration(total.window_s)}{summed}"
    )
