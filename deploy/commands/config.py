"""`grapevine config`: sets, shows and resets the parameters of a whole cluster."""

from __future__ import annotations

import argparse
import json
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Final

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.discovery import discover, explain_no_answer
from client.inspection.node_view import NodeView, Views
from client.settings import (
    check_at,
    cluster_settings,
    member_with_settings,
    reset_in_cluster,
    set_in_cluster,
    values_at,
)
from client.topology import Address
from deploy.access_options import add_access
from deploy.advice.harms import harms_of
from deploy.advice.unknown_users import unknown_users_in
from deploy.commands.target import any_member
from node.config.argument_parser import Parser
from node.config.cluster_parameters import shared_parameter, shared_values
from node.config.config import SetError, describe_unknown
from node.config.parameter_kinds import BadSize, BadValue
from node.config.redis_conf import BY_ANY_NAME, EVERY_PARAMETER
from node.config.size_advice import legal_size
from node.databases import SETTING
from node.slots.shape_planner import some
from node.version import GRAPEVINE_VERSION, is_at_least

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

SECRET: Final = "(secret)"
_MAJOR, _MINOR = map(int, GRAPEVINE_VERSION.split(".")[:2])
_NEXT_VERSION: Final = (_MAJOR, _MINOR + 1)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "The cluster stores a setting, and gives it to all nodes and routers, also to later ones. It"
        " overrides their configuration files. See docs/operate/settings.md."
    )
    actions = parser.add_subparsers(dest="action", metavar="ACTION", required=True, parser_class=Parser)
    change = actions.add_parser("set", help="set parameters for all members: all of them or none")
    change.add_argument(
        "words", nargs="+", metavar="NAME=VALUE", help="a parameter and its value; also as two words"
    )
    show = actions.add_parser("get", help="show the cluster's settings and the members' values")
    show.add_argument(
        "words", nargs="*", metavar="NAME", help="a parameter or a pattern (default: those that are set)"
    )
    show.add_argument("--json", action="store_true", help="print JSON")
    reset = actions.add_parser("reset", help="return all members to their own configuration")
    reset.add_argument("words", nargs="+", metavar="NAME", help="a parameter")
    parser.set_defaults(json=False)
    for each in (change, show, reset):
        add_access(each)


def run(options: argparse.Namespace, screen: Screen) -> int:
    address = any_member(options)
    return config(
        address, options.action, options.words, screen, as_json=options.json, dry_run=options.dry_run
    )


def config(
    address: Address,
    action: str,
    words: Sequence[str],
    screen: Screen,
    *,
    as_json: bool,
    dry_run: bool = False,
) -> int:
    """Returns 0 on success.

    Args:
        action: `set`, `get` or `reset`.
        words: names and values for `set`, names for `reset`, names or patterns for `get`.
    """
    try:
        pairs = _pairs(words, screen) if action == "set" else []
        members = trio.run(_members, address)
        if action == "get":
            trio.run(_show, members, words, screen, as_json)
            return 0
        names = [name for name, _ in pairs] or list(words)
        versions = {each.version for each in members.values() if isinstance(each, NodeView)}
        is_newer = any(is_at_least(each, _NEXT_VERSION) for each in versions)
        values = _stored(pairs, names, is_newer=is_newer and not dry_run)
        if dry_run and (unchecked := trio.run(_check, members, values)):
            screen.warn(f"{some(unchecked)} cannot check a change beforehand, and may refuse it")
        for text in trio.run(unknown_users_in, members, values):
            screen.warn(text)
        if not screen.accepts(trio.run(harms_of, members, values)):
            return 1
        if dry_run:
            notes = [f"would {action} {', '.join(names)}: no member that answers refuses that"]
        elif pairs:
            notes = [f"the cluster has set {', '.join(names)}", *trio.run(set_in_cluster, members, pairs)]
        else:
            notes = [f"each member uses its own configuration for {', '.join(names)}"]
            notes += trio.run(reset_in_cluster, members, names)
    except Failed as error:
        screen.failed(str(error))
        return 1
    for line in notes:
        screen.note(line)
    return 0


def _pairs(words: Sequence[str], screen: Screen) -> list[tuple[str, str]]:
    """Reads `NAME VALUE` and `NAME=VALUE`, and puts sizes such as 1.5gb into Redis's syntax."""
    pairs, rest = [], iter(words)
    for word in rest:
        name, equals, text = word.partition("=")
        if (value := text if equals else next(rest, None)) is None:
            raise Failed(
                "config set takes NAME=VALUE, or pairs of NAME VALUE. Put quotes around a value with spaces"
            )
        if (row := BY_ANY_NAME.get(name.lower())) is not None:
            try:
                row.kind.parse(value, row.default)
            except BadValue as reason:
                if isinstance(reason, BadSize) and (legal := legal_size(value)):
                    screen.note(f"{value} is {legal}")
                    value = legal
        pairs.append((name, value))
    return pairs


def _stored(
    pairs: Sequence[tuple[str, str]], names: Sequence[str], *, is_newer: bool
) -> Mapping[str, str | None]:
    """The change as the cluster would store it. Raises Failed."""
    for name in names:
        if name.lower() not in BY_ANY_NAME:
            if is_newer:  # the cluster may know it
                return {}
            raise Failed(describe_unknown(name))
    try:
        return shared_values(pairs, {}) if pairs else {shared_parameter(name).name: None for name in names}
    except SetError as error:
        raise Failed(str(error)) from None


async def _members(address: Address) -> Views:
    first, members = await discover(address)
    if isinstance(first, str):
        raise Failed(explain_no_answer(address, first))
    if not first.cluster:
        raise Failed(f"{address} is a stand-alone node, not a cluster: use CONFIG SET and CONFIG REWRITE")
    return members


async def _check(members: Views, values: Mapping[str, str | None]) -> list[str]:
    """Asks the members, as before a vote. Returns those that cannot tell. Raises Failed."""
    unchecked = [str(at) for at, view in members.items() if isinstance(view, str)]
    others = {name: value for name, value in values.items() if name != SETTING}
    for address in [at for at, view in members.items() if isinstance(view, NodeView)]:
        if others and not await check_at(address, others):
            unchecked.append(str(address))
        if SETTING in values:
            wanted = [] if (text := values[SETTING]) is None else [text]
            match await call_ok(address, "GRAPEVINE", "CONFIG", "OBJECTION", *wanted):
                case [int(), bytes(why)] if why:
                    raise Failed(f"{SETTING}: {why.decode().replace('this member', str(address))}")
    return unchecked


async def _show(members: Views, patterns: Sequence[str], screen: Screen, as_json: bool) -> None:
    names = _names(patterns)
    decided = await cluster_settings(members) if member_with_settings(members) else {}
    present: dict[Address, dict[str, str]] = {}
    silent = {str(at): each for at, each in members.items() if isinstance(each, str)}

    async def ask(view: NodeView) -> None:
        try:
            present[view.address] = await values_at(view)
        except Failed as error:
            silent[str(view.address)] = str(error)

    async with trio.open_nursery() as nursery:
        for each in members.values():
            if isinstance(each, NodeView):
                nursery.start_soon(ask, each)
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
            raise Failed(f"{describe_unknown(pattern)} (docs/reference/parameters.md)")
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
