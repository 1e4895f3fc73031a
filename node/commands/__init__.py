"""The command table: one module per command family. `node.command_table` defines a row."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING

from node.commands import (
    acl,
    audit,
    backup,
    bits,
    bloom,
    client,
    cluster,
    command,
    configuration,
    connection,
    field_expiry,
    follow,
    geo,
    hashes,
    hotkeys,
    hyperloglog,
    json_documents,
    keys,
    latency,
    lists,
    memory,
    migrate,
    namespaces,
    persistence,
    replication,
    scripting,
    search,
    server,
    sets,
    slowlog,
    sorted_sets,
    streams,
    strings,
    tags,
    transactions,
    vector_sets,
)

if TYPE_CHECKING:
    from node.command_table import CommandSpec

_FAMILIES = (
    strings.COMMANDS,
    bits.COMMANDS,
    hyperloglog.COMMANDS,
    hashes.COMMANDS,
    field_expiry.COMMANDS,
    sets.COMMANDS,
    sorted_sets.COMMANDS,
    geo.COMMANDS,
    keys.COMMANDS,
    tags.COMMANDS,
    migrate.COMMANDS,
    lists.COMMANDS,
    streams.COMMANDS,
    json_documents.COMMANDS,
    bloom.COMMANDS,
    vector_sets.COMMANDS,
    transactions.COMMANDS,
    scripting.COMMANDS,
    search.COMMANDS,
    connection.COMMANDS,
    acl.COMMANDS,
    client.COMMANDS,
    configuration.COMMANDS,
    command.COMMANDS,
    server.COMMANDS,
    memory.COMMANDS,
    namespaces.COMMANDS,
    slowlog.COMMANDS,
    audit.COMMANDS,
    hotkeys.COMMANDS,
    latency.COMMANDS,
    persistence.COMMANDS,
    replication.COMMANDS,
    backup.COMMANDS,
    follow.COMMANDS,
    cluster.COMMANDS,
)


def all_commands() -> tuple[CommandSpec, ...]:
    """Every row of the command table."""
    return tuple(spec for family in _FAMILIES for spec in family)


@cache
def commands_by_name() -> Mapping[str, CommandSpec]:
    """Every command and subcommand, by names such as `get` and `config|get`."""
    return {spec.name: spec for row in all_commands() for spec in (row, *row.subcommands)}


def find_command(words: Sequence[bytes]) -> CommandSpec | None:
    """The row for a request: its subcommand's if that exists, else the command's. None if unknown."""
    spec = None if b"|" in words[0] else commands_by_name().get(words[0].decode("latin-1").lower())
    if spec is not None and spec.subcommands and len(words) > 1:
        return spec.subcommand(words[1]) or spec
    return spec
