"""The lines of `INFO users`, and their sum over a cluster's members.

A process counts the requests, errors and bytes of the clients that are connected to it, and the hits, misses
and time of the commands that it runs. So the sum of all members' `INFO local users` has everything once.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

PREFIX: Final = "user_"


class UserFigures(NamedTuple):
    """What one user's clients have done since the start or CONFIG RESETSTAT.

    Attributes:
        connections: open now.
        usec: the time of its commands.
        rate_limit: in requests a second at each process; 0: none.
        waiting_clients: the connections that wait for that limit now.
        waits: how often a connection has had to.
    """

    connections: int = 0
    requests: int = 0
    errors: int = 0
    input_bytes: int = 0
    output_bytes: int = 0
    hits: int = 0
    misses: int = 0
    usec: int = 0
    rate_limit: int = 0
    waiting_clients: int = 0
    waits: int = 0


def user_fields(users: Mapping[str, UserFigures]) -> list[tuple[str, object]]:
    """The fields of INFO. Names are percent-encoded, because they may have colons and control characters."""
    return [
        (
            PREFIX + quote(name, safe="@", errors="surrogateescape"),
            ",".join(f"{key}={number}" for key, number in figures._asdict().items()),
        )
        for name, figures in sorted(users.items())
        if any(figures)
    ]


def parse_users(info: Mapping[str, str]) -> dict[str, UserFigures]:
    """The users among the fields of INFO, by name. Figures that a later version adds are skipped."""
    users = {}
    for field, value in info.items():
        if field.startswith(PREFIX):
            numbers = dict(part.partition("=")[::2] for part in value.split(","))
            name = unquote(field.removeprefix(PREFIX), errors="surrogateescape")
            users[name] = UserFigures(*(int(numbers.get(key, 0)) for key in UserFigures._fields))
    return users


def sum_users(members: Iterable[Mapping[str, UserFigures]]) -> dict[str, UserFigures]:
    """Adds up the members' figures. `rate_limit` is the largest one, because it holds at each process."""
    sums: dict[str, UserFigures] = {}
    for users in members:
        for name, figures in users.items():
            known = sums.get(name, UserFigures())
            total = UserFigures(*map(sum, zip(known, figures, strict=True)))
            sums[name] = total._replace(rate_limit=max(known.rate_limit, figures.rate_limit))
    return sums
