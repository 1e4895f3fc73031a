"""Finds out whether a database's clients and limits allow its other kind."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING

from client.inspection.finding import Finding
from client.login import present_login
from client.tls import present_tls
from deploy.following.acceptance import listed
from deploy.following.side import Layout, Side, for_each
from deploy.following.traffic import Traffic, used_commands, watch_server
from deploy.operations.namespaces import read_definitions
from node.engine.requests.reply import ROUTER_NAME

if TYPE_CHECKING:
    from deploy.operations.kind_plan import KindPlan


async def check_change(plan: KindPlan, watch_s: float, *, splits_batches: bool) -> list[Finding]:
    """Raises Failed if a primary does not answer.

    Args:
        watch_s: for how long MONITOR watches a database that is to be spread; 0: not at all.
        splits_batches: `router-split-batches` is on, or will be.
    """
    number, views = plan.target.number, [each.view for each in plan.shards]
    side = Side((plan.home.view.address,), present_login(), present_tls())
    found = list(plan.memory_findings((await read_definitions(views)).values()))
    if plan.target.whole:
        lists = await for_each(
            views, lambda view: side.call(view.address, "CLIENT", "LIST", "TYPE", "normal")
        )
        return [*found, *_direct_clients(number, [each for each in lists if isinstance(each, bytes)])]
    traffic = Traffic(await used_commands(Layout(side, (plan.home.view,))), whole=number)
    await watch_server(traffic, side, plan.home.view.address, watch_s)
    return [*found, *_against_spreading(number, traffic, splits_batches=splits_batches)]


def _direct_clients(number: int, client_lists: list[bytes]) -> Iterator[Finding]:
    traffic = Traffic(set())
    for clients in client_lists:
        traffic.note_clients(re.sub(rb"(?m)^.* name=%b .*$" % ROUTER_NAME, b"", clients))
    if number in traffic.databases:
        text = f"cluster clients use database {number}, and only the proxy's clients reach a whole one"
        yield Finding(text, name="traffic", blocks=True)


def _against_spreading(number: int, traffic: Traffic, *, splits_batches: bool) -> Iterator[Finding]:
    if names := traffic.crossing.get(number):
        yield Finding(
            f"clients use {listed(names)} across slots, which a spread database refuses",
            name="traffic",
            blocks=True,
        )
    elif number in traffic.queues:
        yield Finding(
            f"clients wait for jobs in database {number}, and most queues need it whole",
            name="traffic",
            blocks=True,
        )
    elif number in traffic.batching and not splits_batches:
        text = "clients use MULTI across slots, which a spread database refuses without --split-batches"
        yield Finding(text, name="traffic", blocks=True)
    elif unseen := traffic.suspects if traffic.is_unknown(number) else traffic.unseen_suspects:
        advice = traffic.refusal or "a longer --watch may tell"
        text = f"its shard has run {listed(unseen)}, perhaps with this database's keys of several slots"
        yield Finding(f"{text}: {advice}", name="unwatched")
