"""Registers the compiled command modules."""

from __future__ import annotations

from node.engine.commands import (
    bitfields,
    bits,
    dump,
    field_expiry,
    flush,
    geo,
    hash_commands,
    hll_commands,
    increx,
    keys,
    list_commands,
    list_moves,
    pubsub_commands,
    set_algebra,
    set_commands,
    sort,
    stream_claims,
    stream_commands,
    stream_deletion,
    stream_groups,
    stream_info,
    stream_producers,
    stream_readers,
    stream_release,
    string_conditions,
    strings,
    tags,
    zset_algebra,
    zset_commands,
    zset_pops,
    zset_ranges,
)
from node.engine.memcached import forwarded
from node.engine.requests import basics
from node.engine.requests.registry import Registry
from node.engine.scripts import functions, script_commands

_FAMILIES = (
    basics,
    bitfields,
    bits,
    dump,
    flush,
    forwarded,
    functions,
    geo,
    hash_commands,
    field_expiry,
    hll_commands,
    increx,
    keys,
    list_commands,
    list_moves,
    script_commands,
    pubsub_commands,
    set_algebra,
    set_commands,
    sort,
    stream_claims,
    stream_commands,
    stream_deletion,
    stream_groups,
    stream_info,
    stream_producers,
    stream_readers,
    stream_release,
    string_conditions,
    strings,
    tags,
    zset_algebra,
    zset_pops,
    zset_ranges,
    zset_commands,
)


def install_compiled(registry: Registry) -> None:
    """Registers every compiled command. Call it before specs are added to the registry."""
    for module in _FAMILIES:
        module.install(registry)
