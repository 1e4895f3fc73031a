"""`grapevine advise`: why reads miss, what more or less memory would change, and whether routers suffice."""

from __future__ import annotations

import argparse
import json
from dataclasses import asdict
from typing import TYPE_CHECKING, Final

import trio

from client.inspection.cluster_view import ClusterView
from client.inspection.discovery import discover, explain_no_answer
from client.topology import Address
from client.units import duration, percent, size
from deploy.access_options import add_access
from deploy.advice.compression import compression_advice
from deploy.advice.hit_ratio import Measured, hit_ratio_advice
from deploy.advice.router_load import check_router_load
from deploy.commands.target import any_member

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

BAR_WIDTH: Final = 40  # of a hit ratio of 1


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Shows the hit ratio that a running cluster or node would have with a quarter to four times its"
        " memory, and why its reads miss. The nodes simulate that on a sample of the recent requests. It also"
        " says when a router is the bottleneck. It changes nothing. See docs/start/sizing.md."
    )
    add_access(parser)
    parser.add_argument(
        "--target", type=_hit_ratio, metavar="RATIO", help="name the memory for this hit ratio, such as 0.95"
    )
    parser.add_argument("--json", action="store_true", help="print JSON")


def _hit_ratio(text: str) -> float:
    try:
        ratio = float(f"{text[:-1]}e-2" if text.endswith("%") else text)
    except ValueError:
        ratio = 0
    if not 0 < ratio <= 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a hit ratio: write it as 0.95 or 95%")
    return ratio


def run(options: argparse.Namespace, screen: Screen) -> int:
    return advise(any_member(options), screen, target=options.target, as_json=options.json)


def advise(address: Address, screen: Screen, *, target: float | None, as_json: bool) -> int:
    """Shows the advice for the cluster of `address`. Returns 1 if a shard is unreachable or has no forecast.

    Args:
        target: a hit ratio from 0 to 1 to name the memory for.
    """
    view, seen = trio.run(discover, address)
    if isinstance(view, str):
        screen.failed(explain_no_answer(address, view))
        return 1
    routers = list(map(str, trio.run(check_router_load, seen)))
    advice = hit_ratio_advice(seen, target)
    shards = [] if advice.status == "incomplete" else ClusterView.of(seen).shards()
    compression = trio.run(compression_advice, shards, advice.total, advice.namespaces)
    if as_json:
        more = {"compression": compression and asdict(compression), "router_warnings": routers}
        print(json.dumps(asdict(advice) | more, indent=1))
    elif advice.total is None:
        screen.failed(" ".join(advice.sentences))
    else:
        screen.note("\n".join(advice.sentences))
        if advice.total.curve:
            _show_figures(advice.total, advice.shards, screen)
    if compression is not None and not as_json:
        screen.note(compression.sentence)
    for text in () if as_json else routers:
        screen.note(f"warning: {text}")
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
