"""The first attempts of the commands that ask several primaries (node/engine/proxy/gathering.pyx).

A gatherer returns what Client.gather does. The command's way in `Proxy._ways` gives the same reply in every
case, but its task costs several times as much, and its client's pipeline stands still for it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from node.command_table import CommandSpec
from node.commands import commands_by_name
from node.engine.proxy.forwarding import Client
from node.engine.proxy.gathering import Question
from node.engine.proxy.scan_steps import gather_scan
from router.proxy import all_keys, fan_out, slot_commands
from router.proxy.batches import Batches
from router.proxy.command_routing import rule_of
from router.proxy.scripts import Scripts
from router.proxy.server_config import STAND_ALONE_NAMES, gather_config

type Gatherer = Callable[[Client, list[bytes]], bool]

# The commands with any other join change something, or must reach a busy node.
JOINS_OF_READS: Final = frozenset(
    {"any_primary", "total", "concatenated", "any_value", "fewest", "summed_pairs", "summed_namespaces"}
)


def gatherers(scripts: Scripts, batches: Batches) -> dict[str, Gatherer]:
    """By the name of each command that has one."""
    table = {name: found for name, spec in commands_by_name().items() if (found := _by_row(spec))}
    return table | {
        "config|get": Question(gather_config, "any", ignores_writes=True, joined_names=STAND_ALONE_NAMES),
        "exec": batches.send,
        "pfcount": slot_commands.gather_sketches,
        "scan": gather_scan,
        "script|exists": Question(partial(_find_scripts, scripts), "shards"),
        "script|load": partial(_load_script, scripts),
    }


def _by_row(spec: CommandSpec) -> Gatherer | None:
    if spec.proxy == "named_slot" and "write" not in spec.flags:
        return slot_commands.gather_named_slot

    name = spec.fan_out or "any_primary"
    if rule_of(spec) != "all_primaries" or name not in JOINS_OF_READS or "admin" in spec.flags:
        return None

    join = fan_out.JOINS[name]
    if join is None:
        return Question(_ask_any, "any")

    uses_all_keys = "keyspace" in spec.categories
    gatherer = partial(all_keys.gather if uses_all_keys else _ask_all, join)
    if name == "summed_namespaces":
        return gatherer
    return Question(gatherer, "keys" if uses_all_keys else "shards", ignores_writes=spec.group == "pubsub")


def _ask_any(client: Client, _words: list[bytes]) -> bool:
    slots = client.pool.links.routes.slots[:1]
    return bool(slots) and client.gather(slots, fan_out.all_succeeded)


def _ask_all(join: fan_out.Join, client: Client, _words: list[bytes]) -> bool:
    slots = client.pool.links.routes.shard_slots
    return bool(slots) and client.gather(slots, join)


def _find_scripts(scripts: Scripts, client: Client, words: list[bytes]) -> bool:
    return _ask_all(partial(scripts.join_exists, words[2:]), client, words)


def _load_script(scripts: Scripts, client: Client, words: list[bytes]) -> bool:
    return _ask_all(partial(scripts.join_loads, words[2], scripts.flush_count), client, words)
