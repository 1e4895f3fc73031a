"""`grapevine config`: sets, shows and resets the parameters of a whole cluster."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Final

import trio

from client.discovery import discover, explain_no_answer
from client.errors import Failed
from client.node_view import NodeView, Views
from client.settings import cluster_settings, member_with_settings, reset_in_cluster, set_in_cluster
from client.topology import Address
from deploy.rolling import parameters
from node.config.redis_conf import BY_ANY_NAME, EVERY_PARAMETER
from node.slots.shape_planner import some

if TYPE_CHECKING:
    from deploy.screen import Screen

SECRET: Final = "(secret)"


def config(address: Address, action: str, words: Sequence[str], screen: Screen, *, as_json: bool) -> int:
    """Returns 0 on success.

    Args:
        action: `set`, `get` or `reset`.
        words: names and values for `set`, names for `reset`, names or patterns for `get`.
    """
    try:
        trio.run(_config, address, action, words, screen, as_json)
    except Failed as error:
        screen.failed(str(error))
        return 1
    return 0


async def _config(address: Address, action: str, words: Sequence[str], screen: Screen, as_json: bool) -> None:
    if action == "set" and len(words) % 2:
        raise Failed("config set takes pairs of NAME VALUE. Put quotes around a value with spaces")
    first, members = await discover(address)
    if isinstance(first, str):
        raise Failed(explain_no_answer(address, first))
    if not first.cluster:
        raise Failed(f"{address} is a stand-alone node, not a cluster: use CONFIG SET and CONFIG REWRITE")
    if action == "get":
        await _show(members, words, screen, as_json)
    elif action == "set":
        notes = await set_in_cluster(members, list(zip(words[::2], words[1::2], strict=True)))
        for line in (f"the cluster has set {', '.join(words[::2])}", *notes):
            screen.note(line)
    else:
        notes = await reset_in_cluster(members, words)
        for line in (f"each member uses its own configuration for {', '.join(words)}", *notes):
            screen.note(line)


async def _show(members: Views, patterns: Sequence[str], screen: Screen, as_json: bool) -> None:
    names = _names(patterns)
    decided = await cluster_settings(members) if member_with_settings(members) else {}
    present: dict[Address, dict[str, str]] = {}
    silent = {str(at): each for at, each in members.items() if isinstance(each, str)}

    async def ask(address: Address) -> None:
        try:
            present[address] = await parameters(address)
        except Failed as error:
            silent[str(address)] = str(error)

    async with trio.open_nursery() as nursery:
        for at, each in members.items():
            if isinstance(each, NodeView):
                nursery.start_soon(ask, at)
    found = {name: (decided.get(name), _by_value(name, present)) for name in names or sorted(decided)}
    if as_json:
        shown = {name: {"cluster": value, "members": places} for name, (value, places) in found.items()}
        print(json.dumps({"parameters": shown, "no_answer": sorted(silent)}, indent=1))
        return
    rows = [
        (name, "-" if value is None else _printable(value), _in_use(places))
        for name, (value, places) in found.items()
    ]
    if rows:
        screen.rows(("parameter", "set by the cluster", "in use"), rows)
    else:
        screen.note("the cluster has no settings: each member uses its own configuration")
    for reason in sorted(silent.values()):
        screen.note(f"no values from {reason}")


def _names(patterns: Sequence[str]) -> list[str]:
    names: dict[str, None] = {}
    for pattern in map(str.lower, patterns):
        if pattern in BY_ANY_NAME:
            names[BY_ANY_NAME[pattern].name] = None
        elif fitting := sorted(each.name for each in EVERY_PARAMETER if fnmatchcase(each.name, pattern)):
            names |= dict.fromkeys(fitting)
        else:
            raise Failed(f"there is no parameter '{pattern}' (docs/reference/parameters.md)")
    return list(names)


def _by_value(name: str, present: Mapping[Address, Mapping[str, str]]) -> dict[str, list[str]]:
    """The members that have each value."""
    is_secret = name in BY_ANY_NAME and BY_ANY_NAME[name].secret
    places: dict[str, list[str]] = {}
    for address, values in sorted(present.items()):
        if is_secret or name in values:
            places.setdefault(SECRET if is_secret else values[name], []).append(str(address))
    return places


def _in_use(places: Mapping[str, Sequence[str]]) -> str:
    if len(places) == 1:
        return _printable(next(iter(places)))
    return "\n".join(f"{_printable(value)} on {some(members)}" for value, members in places.items())


def _printable(value: str) -> str:
    return value if value and value.isprintable() else json.dumps(value)
