"""`grapevine top`: the busiest users, clients, commands and keys of a whole cluster."""

from __future__ import annotations

import argparse
import json
import time
from collections.abc import Callable
from typing import Final

import trio

from client.errors import Failed
from client.inspection.discovery import explain_no_answer, members_at
from client.text import many
from client.topology import Address
from client.units import percent, size
from deploy.access_options import add_access
from deploy.activity.polls import poll, sample_keys
from deploy.activity.rates import Activity, ClientRates, UserRates, activity_between
from deploy.commands.board import Board, Ranking
from deploy.commands.common_options import whole_number
from deploy.commands.screen import Screen
from deploy.commands.target import any_member

INTERVAL_S_MIN: Final = 0.1
INTERVAL_S_MAX: Final = 3_600


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Shows the busiest users, clients, commands and keys of all members, as rates, until Ctrl-C."
        " It changes nothing. See docs/operate/top.md."
    )
    add_access(parser)
    parser.add_argument("--once", action="store_true", help="measure one interval, print it and exit")
    parser.add_argument("--json", action="store_true", help="like --once, but print JSON")
    parser.add_argument(
        "--interval", type=_interval, default=2.0, metavar="SECONDS",
        help="the time over which rates are measured (default: %(default)g)",
    )  # fmt: skip
    parser.add_argument(
        "--count",
        type=whole_number,
        default=10,
        metavar="N",
        help="rows of each table (default: %(default)s)",
    )
    parser.add_argument("--no-keys", action="store_true", help="do not sample keys, which uses MONITOR")


def _interval(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = 0
    if not INTERVAL_S_MIN <= seconds <= INTERVAL_S_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not from {INTERVAL_S_MIN} to {INTERVAL_S_MAX} seconds")
    return seconds


def run(options: argparse.Namespace, screen: Screen) -> int:
    """Returns 1 if no member answers at the start, or at the end of a single measurement."""
    address, status = any_member(options), 0
    options.once |= options.json
    try:
        with screen.boards(live=not options.once) as draw:
            trio.run(_watch, address, options, draw)
    except* Failed as errors:
        screen.failed(str(errors.exceptions[0]))
        status = 1
    except* KeyboardInterrupt:
        status = 130 if options.once else 0
    return status


async def _watch(address: Address, options: argparse.Namespace, draw: Callable[[Board], None]) -> None:
    before = await poll(await members_at(address))
    while True:
        samples = await sample_keys(() if options.no_keys else before.busiest, options.interval)
        now = await poll(before.members)
        if options.once and not now.counts:
            raise Failed(explain_no_answer(*min(now.silent.items())))
        activity = activity_between(before, now, samples)
        if options.json:
            print(json.dumps(activity.to_json(options.count), indent=1))
        else:
            draw(board_of(activity, options.count))
        if options.once:
            return
        before = now


def board_of(activity: Activity, rows_max: int) -> Board:
    """The tables for a terminal."""
    rankings = [
        Ranking(
            ("user",),
            ("req/s", "conns", "in/s", "out/s", "time", "limit", "waiting", "err/s", "hit/s", "miss/s"),
            [_user_row(each) for each in activity.users[:rows_max]],
        ),
        Ranking(
            ("client", "name", "library", "user"),
            ("req/s", "conns", "new/s", "in/s", "out/s"),
            [_client_row(each) for each in activity.clients[:rows_max]],
        ),
        Ranking(
            ("command",),
            ("req/s", "time"),
            [
                (each.command.replace("|", " "), _rate(each.requests_s), percent(each.usec_s / 1e6))
                for each in activity.commands[:rows_max]
            ],
        ),
        Ranking(
            ("key", "db", "node"),
            ("req/s",),
            [
                (each.key, str(each.db), each.node, _rate(each.requests_s))
                for each in activity.keys[:rows_max]
            ],
        ),
    ]
    total = f"{many(activity.members, 'member')}, {_rate(activity.requests_s)} requests a second"
    return Board([f"{time.strftime('%H:%M:%S')}  {total}", *activity.notes], rankings)


def _user_row(user: UserRates) -> tuple[str, ...]:
    return (
        user.user,
        _rate(user.requests_s),
        f"{user.connections:,}",
        size(user.input_bytes_s),
        size(user.output_bytes_s),
        percent(user.usec_s / 1e6),
        f"{user.rate_limit:,}" if user.rate_limit else "",
        f"{user.waiting_clients:,}" if user.rate_limit else "",
        *map(_rate, (user.errors_s, user.hits_s, user.misses_s)),
    )


def _client_row(client: ClientRates) -> tuple[str, ...]:
    return (
        *(client.address, client.name, client.library, client.user),
        _rate(client.requests_s),
        f"{client.connections:,}",
        _rate(client.connects_s),
        size(client.input_bytes_s),
        size(client.output_bytes_s),
    )


def _rate(per_s: float) -> str:
    return f"{per_s:.1f}" if 0 < per_s < 10 else f"{per_s:,.0f}"
