"""The rows of the command table, and a real server's description of them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from node.command_table import CommandSpec
from node.commands import all_commands
from node.engine.requests.reply import SetReply, Status

ROWS = {row.name: row for row in all_commands()}
ALL = {spec.name: spec for row in ROWS.values() for spec in (row, *row.subcommands)}
OWN_COMMANDS = {
    *("cluster|failover-log", "cluster|shape", "cluster|addshard", "cluster|assignslots", "cluster|recovery"),
    *("grapevine", "memcached", "tag", "invalidate", "object|tier", "memory|compression"),
    *(name for name in ALL if name.partition("|")[0] in ("auditlog", "backup", "namespace")),
}
# Compared with Redis 7.0 here. test_peer_commands.py compares newer commands and options with newer peers.
IN_7_0 = {name for name, spec in ALL.items() if float(spec.since.rpartition(".")[0]) <= 7} - OWN_COMMANDS


def plain(value: object) -> Any:
    """Replies as comparable Python: sets without order, status lines and bulks as text."""
    if isinstance(value, SetReply):
        return sorted((plain(item) for item in value.items), key=repr)
    if isinstance(value, Status):
        return value.text.decode()
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, Mapping):
        return {plain(key): plain(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [plain(item) for item in value]
    return value


def facts(row: Any) -> dict[str, Any]:
    name, arity, flags, first, last, step, categories, tips, keys, _subcommands = plain(row)
    for spec in keys:
        spec.pop("notes", None)
    return {
        "name": name, "arity": arity, "flags": flags, "positions": (first, last, step),
        "categories": categories, "tips": tips, "keys": sorted(keys, key=repr),
    }  # fmt: skip


def tokens(node: Any) -> set[str]:
    """The option words in a command's documentation, or in one of its arguments."""
    return {node.get("token", "").upper()}.union(*map(tokens, node.get("arguments", []))) - {"", '""'}


def row_of(words: list[bytes]) -> CommandSpec:
    spec = ALL[words[0].decode().lower()]
    return spec.subcommand(words[1]) or spec
