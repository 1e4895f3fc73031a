"""Rows of the Bloom filter commands. All of them are compiled: node/engine/bloom/commands.pyx."""

from __future__ import annotations

from functools import partial

from node.command_facts import NO_EVENT, KeyEvent
from node.command_table import KeySpec, command

_bloom = partial(
    command, group="bloom", categories="bloom", since="8.0.0", engine_module="node.engine.bloom.commands"
)
_read = partial(_bloom, keys=(KeySpec("RO access"),))
# No retry: a second run would report a new item as one that was seen before.
_write = partial(
    _bloom, keys=(KeySpec("RW access insert"),), event=KeyEvent("d", source="handler"), retry=False
)
_PER_ITEM = "O(K) for each item, where K is the number of hash functions of all sub-filters"

COMMANDS = (
    _write(
        "bf.reserve", -4, "write denyoom fast",
        arguments="key:key error-rate:double capacity:integer"
        " [scaling=(EXPANSION expansion:integer | NONSCALING)]",
        summary="Creates an empty Bloom filter.",
    ),
    _write(
        "bf.add", 3, "write denyoom fast",
        arguments="key:key item:string", complexity=_PER_ITEM,
        summary="Adds an item to a Bloom filter; returns whether it was new.",
    ),
    _write(
        "bf.madd", -3, "write denyoom fast",
        arguments="key:key item:string...", complexity=_PER_ITEM,
        summary="Adds items to a Bloom filter; returns for each whether it was new.",
    ),
    _write(
        "bf.insert", -2, "write denyoom fast",
        arguments="key:key [CAPACITY capacity:integer] [ERROR error-rate:double]"
        " [EXPANSION expansion:integer] [TIGHTENING ratio:double] [SEED seed:string]"
        " [VALIDATESCALETO total:integer] [NOCREATE] [NONSCALING] [ITEMS item:string...]",
        complexity=_PER_ITEM,
        summary="Adds items to a Bloom filter, which it creates with these settings if it is missing.",
    ),
    _write(
        "bf.load", 3, "write denyoom",
        arguments="key:key dump:string", complexity="O(N) in the size of the filter",
        event=KeyEvent("d", "bloom.reserve"),
        summary="Creates a Bloom filter from its form in an append-only file of Valkey.",
    ),
    _write(
        "bf.loadpart", 4, "write denyoom",
        keys=(KeySpec("RW update"),), arguments="key:key place=(EMPTY | offset:integer) part:string",
        complexity="O(N) in the size of the part", event=NO_EVENT,
        categories="bloom dangerous", internal_flags="members_only",
        summary="Internal: loads a part of a large Bloom filter whose slot is moving.",
    ),
    _read(
        "bf.exists", 3, "readonly fast",
        arguments="key:key item:string", complexity=_PER_ITEM,
        summary="Returns whether an item may have been added to a Bloom filter.",
    ),
    _read(
        "bf.mexists", -3, "readonly fast",
        arguments="key:key item:string...", complexity=_PER_ITEM,
        summary="Returns for each item whether it may have been added to a Bloom filter.",
    ),
    _read(
        "bf.card", 2, "readonly fast",
        arguments="key:key",
        summary="Returns the number of items that a Bloom filter has taken as new.",
    ),
    _read(
        "bf.info", -2, "readonly fast",
        arguments="key:key [field=(CAPACITY | SIZE | FILTERS | ITEMS | ERROR | EXPANSION | TIGHTENING"
        " | MAXSCALEDCAPACITY)]",
        summary="Returns the settings and the size of a Bloom filter.",
    ),
)  # fmt: skip
