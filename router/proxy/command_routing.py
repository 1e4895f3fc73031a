"""Builds the proxy's routing table from the command table."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from node.command_facts import ProxyRule
from node.command_table import CommandSpec
from node.commands import find_command
from router.commands import has_keys, stays
from router.proxy import fan_out

if TYPE_CHECKING:
    from node.engine.requests.registry import Registry

# As in pipeline.pxd.
OWN, ONE, VALUES, SUM, PAIRS, IN_PYTHON, MERGED, SCRIPT, REFUSED = range(9)
AHEAD, EXEC, WATCH, BLOCKING, SELECT, CACHING, AFTER_WRITES = range(9, 16)

# The compiled path hands the commands of all other rules to Python (`Proxy._ways`).
ROUTINGS: Final[dict[ProxyRule, int]] = {
    "same_slot": ONE,
    "any_node": ONE,
    "exec": EXEC,
    "watch": WATCH,
    "blocking": BLOCKING,
    "select": SELECT,
    "caching": CACHING,
    "script": SCRIPT,
    "split_values": VALUES,
    "split_sum": SUM,
    "split_pairs": PAIRS,
    "split_in_python": MERGED,
    "merge_in_python": MERGED,
}

# With one of these flags, a command of the router could affect the client's earlier requests or replies.
CHANGES_SOMETHING: Final = frozenset(
    {"admin", "write", "changes_connection", "acts_on_router", "not_queued", "wraps_request"}
)


def rule_of(spec: CommandSpec) -> ProxyRule | None:
    """The rule that a row names or implies. None: the router's own command table answers."""
    if "blocking" in spec.flags:
        return "blocking"
    if spec.proxy is not None:
        return spec.proxy
    if spec.group == "search":
        return "search"
    if spec.report is not None:
        return "report"
    if spec.name.partition("|")[0] in fan_out.COMMANDS:
        return "all_primaries"
    return "same_slot" if has_keys(spec) else None


def routing_of(spec: CommandSpec) -> int:
    """What the compiled path does with a command."""
    if "overtakes" in spec.internal_flags:
        return AHEAD
    if "follows_writes" in spec.internal_flags:
        return AFTER_WRITES

    rule = rule_of(spec)
    if rule is not None:
        return ROUTINGS.get(rule, IN_PYTHON)
    return AHEAD if CHANGES_SOMETHING.isdisjoint((*spec.flags, *spec.internal_flags)) else OWN


def routings_of(registry: Registry, specs: Iterable[CommandSpec]) -> bytes:
    """One routing byte for each Command.number of the registry. Commands outside `specs` get OWN."""
    numbers = {}
    for parent in specs:
        for spec in (parent, *parent.subcommands):
            command = registry.get(spec.name)
            routing = routing_of(spec)
            is_served = rule_of(spec) is not None or stays(parent) or "on_router" in spec.internal_flags
            if command is not None:
                numbers[command.number] = routing if is_served else REFUSED
    routings = bytearray(max(numbers, default=0) + 1)
    for number, routing in numbers.items():
        routings[number] = routing
    return bytes(routings)


def needs_all_shards(words: Sequence[bytes], is_whole: bool) -> bool:
    """Whether a transaction on one of several shards cannot run this command.

    Args:
        is_whole: the client's database is whole, so one shard has all its keys and requests.
    """
    spec = find_command(words)
    if spec is None:
        return False
    if spec.proxy == "named_slot":
        return True
    if "all_databases" in spec.internal_flags and spec.fan_out == "all_succeeded":  # a flush
        return True
    return not is_whole and ("whole_database" in spec.internal_flags or spec.report is not None)
