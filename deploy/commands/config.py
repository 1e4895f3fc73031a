"""`grapevine config`: sets, shows and resets the parameters of a whole cluster, or of a stand-alone node."""

from __future__ import annotations

import argparse
import json
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.discovery import members_at
from client.inspection.node_view import NodeView, Views, is_stand_alone
from client.text import some
from client.topology import Address
from deploy.access_options import add_access
from deploy.commands.target import any_member
from deploy.operations.node_settings import change_node_settings, read_node_settings
from deploy.operations.settings import change_settings, read_settings
from node.config.argument_parser import Parser
from node.config.config import describe_unknown
from node.config.parameter_kinds import BadSize, BadValue
from node.config.redis_conf import BY_ANY_NAME, EVERY_PARAMETER
from node.config.size_advice import legal_size

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "The cluster stores a setting, and gives it to all nodes and routers, also to later ones. It"
        " overrides their configuration files. A stand-alone node writes it into its file. See"
        " docs/operate/settings.md."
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
    pairs = _pairs(words, screen) if action == "set" else []
    resets = words if action == "reset" else ()
    members = trio.run(members_at, address)

    if isinstance(node := members.get(address), NodeView) and is_stand_alone(node):
        if action == "get":
            _show_node(node, words, screen, as_json=as_json)
            return 0
        return change_node_settings(node, pairs, resets, screen, dry_run=dry_run)

    if action == "get":
        _show(members, words, screen, as_json=as_json)
        return 0
    return change_settings(members, pairs, resets, screen, dry_run=dry_run)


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


def _show(members: Views, patterns: Sequence[str], screen: Screen, *, as_json: bool) -> None:
    names = _names(patterns)
    found, silent = trio.run(read_settings, members, names)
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


def _show_node(node: NodeView, patterns: Sequence[str], screen: Screen, *, as_json: bool) -> None:
    found = trio.run(read_node_settings, node, _names(patterns))
    if as_json:
        place = [str(node.address)]
        shown = {name: {"cluster": None, "members": {value: place}} for name, value in found.items()}
        print(json.dumps({"parameters": shown, "no_answer": []}, indent=1))
    else:
        screen.rows(("parameter", "in use"), [(name, _printable(value)) for name, value in found.items()])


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


def _in_use(places: Mapping[str, Sequence[str]]) -> str:
    if len(places) == 1:
        return _printable(next(iter(places)))
    return "\n".join(f"{_printable(value)} on {some(members)}" for value, members in places.items())


def _printable(value: str) -> str:
    return value if value and value.isprintable() else json.dumps(value)
