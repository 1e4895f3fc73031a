"""This process's share of each user's figures, for `INFO users` and the metrics."""

from __future__ import annotations

from typing import TYPE_CHECKING

from client.user_figures import UserFigures
from node.engine.requests.metering import counters_of
from node.engine.requests.rate_limits import rate_limit_of
from node.engine.requests.steps import Steps

if TYPE_CHECKING:
    from node.context import ProcessContext


def figures_by_user(process: ProcessContext) -> Steps[dict[str, UserFigures]]:
    """The users that have any figure, by name. Each user is a step."""
    connections = process.pump.census.connections_by_user()
    ticks_per_us, found = process.engine.ticks_per_us, {}
    for name, user in list(process.users.engine_users.items()):
        counters = counters_of(user)
        ticks = counters.pop("ticks")
        _, waiting_clients = rate_limit_of(user)
        figures = UserFigures(
            connections=connections.get(user, 0),
            usec=round(ticks / ticks_per_us) if ticks_per_us else 0,
            rate_limit=process.users.rate_limits.get(name, 0),
            waiting_clients=waiting_clients,
            **counters,
        )
        if any(figures):
            found[name] = figures
        yield
    return found
