"""`grapevine namespace`: lists, defines and deletes the namespaces of a cluster or a stand-alone node."""

from __future__ import annotations

import argparse
import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import trio

from client.discovery import shards_at
from client.errors import Failed
from client.namespace_usage import total_usage
from client.units import size
from deploy.namespaces import (
    OPTIONS,
    changed,
    check_definition,
    quota_harms,
    read_definitions,
    send,
    set_words,
)
from node.config.namespace_definitions import Definition
from node.config.parameter_kinds import BadValue

if TYPE_CHECKING:
    from client.node_view import NodeView
    from client.topology import Address
    from deploy.screen import Screen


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
        if not screen.accepts(quota_harms(shards, old, new)):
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
        prefixes=tuple(options.prefix or basis.prefixes),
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
