"""Builds the proxy's routing table from the command table."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from node.commands import find_command
from node.commands.facts import ProxyRule
from node.commands.table import CommandSpec
from router.commands import has_keys, stays
from router.proxy.reports import JOINS

if TYPE_CHECKING:
    from node.engine.requests.registry import Registry

OWN, ONE, VALUES, SUM, PAIRS, IN_PYTHON, MERGED, SCRIPT, REFUSED = range(9)  # as in forwarding.pxd

OF_A_SLOT: Final = frozenset({"cluster|flushslot", "cluster|countkeysinslot", "cluster|getkeysinslot"})

ROUTINGS: Final[dict[ProxyRule, int]] = {
    "same_slot": ONE,
    "any_node": ONE,
    "script": SCRIPT,
    "split_values": VALUES,
    "split_sum": SUM,
    "split_pairs": PAIRS,
    "split_in_python": MERGED,
    "merge_in_python": MERGED,
}


def routing_of(spec: CommandSpec, handled_in_python: frozenset[str]) -> int:
    """A command's routing. `handled_in_python` has the names, such as `client|tracking`, of IN_PYTHON."""
    if spec.name in handled_in_python or spec.name.partition("|")[0] in handled_in_python:
        return IN_PYTHON
    if "wraps_request" in spec.internal_flags:  # refused there: only the router knows what may be inside
        return IN_PYTHON
    if spec.proxy is not None:
        return ROUTINGS[spec.proxy]
    return ONE if has_keys(spec) else OWN


def routings_of(registry: Registry, specs: Iterable[CommandSpec], handled_in_python: frozenset[str]) -> bytes:
    """One routing byte for each Command.number of the registry. Commands outside `specs` get OWN."""
    numbers = {}
    for parent in specs:
        for spec in (parent, *parent.subcommands):
            command, routing = registry.get(spec.name), routing_of(spec, handled_in_python)
            if command is not None:
                numbers[command.number] = REFUSED if routing == OWN and not stays(parent) else routing
    routings = bytearray(max(numbers, default=0) + 1)
    for number, routing in numbers.items():
        routings[number] = routing
    return bytes(routings)


def needs_all_shards(words: Sequence[bytes]) -> bool:
    """Whether one of several shards could run only a part of this command, as it would in a transaction."""
    spec = find_command(words)
    if spec is None:
        return False
    if spec.group == "pubsub":  # a transaction without keys runs at the node of the proxy's subscribers
        return spec.name.startswith("pubsub|shard")
    if spec.name in ("script|exists", "script|load", "script|show"):  # scripts.py loads them where needed
        return False
    if spec.name == "config|set":  # the proxy sends it to the others after EXEC
        return False
    return spec.fan_out not in (None, "any_primary") or spec.name in JOINS or spec.name in OF_A_SLOT
