"""`grapevine namespace`: lists, defines and deletes the namespaces of a cluster or a stand-alone node."""

from __future__ import annotations

import argparse
import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.discovery import shards_at
from client.inspection.namespace_usage import total_usage
from client.units import size
from deploy.access_options import add_access
from deploy.commands.common_options import database
from deploy.commands.target import any_member
from deploy.operations.namespaces import (
    OPTIONS,
    changed,
    check_definition,
    check_quotas,
    read_definitions,
    send,
    set_words,
)
from node.config.argument_parser import Parser
from node.config.namespace_definitions import Definition, check_prefix
from node.config.parameter_kinds import BadValue

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView
    from client.topology import Address
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "A namespace counts the keys with certain prefixes or in one database, and can give them a quota,"
        " TTLs or protection from eviction. See docs/use/namespaces.md."
    )
    actions = parser.add_subparsers(dest="action", metavar="ACTION", required=True, parser_class=Parser)
    show = actions.add_parser("list", help="show each namespace's definition, keys and memory")
    show.add_argument("--json", action="store_true", help="print JSON")
    change = actions.add_parser("set", help="define a namespace, or change the options that you name")
    change.add_argument("name", metavar="NAME")
    change.add_argument(
        "--prefix",
        action="append",
        metavar="PREFIX",
        help="its keys begin with this; repeatable, replaces all",
    )
    change.add_argument(
        "--db", type=database, metavar="N", help="its database; without --prefix, all of that"
    )
    change.add_argument(
        "--maxmemory", metavar="SIZE", help="quota on each shard, such as 1.5gb or 10%%; 0: none"
    )
    change.add_argument(
        "--evict", choices=("yes", "no"), help="no: refuse its writes, and never evict its keys"
    )
    change.add_argument("--default-ttl", metavar="S", help="seconds for keys that are written without a TTL")
    change.add_argument("--max-ttl", metavar="S", help="the longest TTL in seconds; 0: none")
    delete = actions.add_parser("delete", help="delete a namespace; its keys stay")
    delete.add_argument("name", metavar="NAME")
    for each in (show, change, delete):
        add_access(each)


def run(options: argparse.Namespace, screen: Screen) -> int:
    return namespace(any_member(options), options, screen)


def namespace(address: Address, options: argparse.Namespace, screen: Screen) -> int:
    """Runs the action that the options name. Returns the exit status."""
    try:
        shards = trio.run(shards_at, address)
        definitions = trio.run(read_definitions, shards)
        if options.action == "list":
            _show(shards, definitions, screen, as_json=options.json)
            return 0
        old = definitions.get(options.name)
        new = _wanted(old, options) if options.action == "set" else None
        if old is None and new is None:
            raise Failed(f"there is no namespace {options.name}: grapevine namespace list shows them")
        if options.dry_run and new is not None:
            check_definition(shards, definitions, new)
        members = {each.address: each for each in shards}
        if not screen.accepts(trio.run(check_quotas, members, definitions, options.name, new)):
            return 1
        if not options.dry_run:
            trio.run(send, shards, *(("DEL", options.name) if new is None else ("SET", *set_words(new))))
    except (Failed, BadValue) as error:
        screen.failed(str(error))
        return 1
    if new is None:
        screen.note(f"{'would delete' if options.dry_run else 'deleted'} the namespace {old}; its keys stay")
    else:
        screen.note(f"{'would define' if options.dry_run else 'defined'} the namespace {new}")
    if old is not None and new is not None and old != new:
        screen.note(f"it was {old}")
    return 0


def _wanted(old: Definition | None, options: argparse.Namespace) -> Definition:
    if old is None and options.db is None and not options.prefix:
        raise Failed(f"there is no namespace {options.name}, and a new one needs --prefix or --db")
    basis = old or Definition(options.name)
    basis = basis._replace(
        database=basis.database if options.db is None else options.db,
        prefixes=tuple(map(check_prefix, options.prefix or ())) or basis.prefixes,
    )
    given = {name: getattr(options, name.replace("-", "_")) for name in OPTIONS}
    return changed(basis, {name: value for name, value in given.items() if value is not None})


def _show(
    shards: Sequence[NodeView], definitions: Mapping[str, Definition], screen: Screen, *, as_json: bool
) -> None:
    usages = total_usage(each.info for each in shards)
    if as_json:
        shown = {
            name: {"definition": each._asdict(), "usage": usages[name]._asdict() if name in usages else None}
            for name, each in definitions.items()
        }
        print(json.dumps(shown, indent=1))
    elif definitions:
        rows = [
            (
                name,
                *(
                    ("", "")
                    if (usage := usages.get(name)) is None
                    else (f"{usage.keys:,}", size(usage.bytes))
                ),
                str(each).removeprefix(f"{name} "),
            )
            for name, each in definitions.items()
        ]
        screen.rows(("namespace", "keys", "memory", "definition"), rows)
    else:
        screen.note("no namespaces: grapevine namespace set NAME --prefix PREFIX defines one")
