"""Rows of the vector set commands. All of them are compiled: node/engine/vector_sets/commands.pyx."""

from __future__ import annotations

from functools import partial

from node.command_facts import KeyEvent
from node.command_table import KeySpec, command

_vectors = partial(
    command,
    group="vectorset",
    since="8.0.0",
    engine_module="node.engine.vector_sets.commands",
    keys=(KeySpec("RO access"),),
    complexity="O(log N) in the number of elements",
)
_VECTOR = "FP32 blob:string | values=(VALUES dimensions:integer value:double...)"

COMMANDS = (
    _vectors(
        "vadd", -5, "write denyoom",
        keys=(KeySpec("RW update"),),
        arguments=f"key:key [REDUCE dimensions:integer] vector=({_VECTOR}) element:string [CAS]"
        " [quantization=(NOQUANT | BIN | Q8)] [EF candidates:integer] [SETATTR attributes:string]"
        " [M links:integer]",
        event=KeyEvent("d", "vadd"), retry=False,
        summary="Adds an element to a vector set, or replaces its vector.",
    ),
    _vectors(
        "vrem", 3, "write",
        keys=(KeySpec("RW delete"),), arguments="key:key element:string",
        event=KeyEvent("d", "vrem"), retry=False,
        summary="Removes an element from a vector set.",
    ),
    _vectors(
        "vsetattr", 4, "write fast",
        keys=(KeySpec("RW update"),), arguments="key:key element:string attributes:string",
        event=KeyEvent("d", "vsetattr"), retry=False,
        summary="Sets the JSON attributes of an element; an empty string removes them.",
    ),
    _vectors(
        "vload", 6, "write denyoom",
        keys=(KeySpec("RW insert"),),
        arguments="key:key element:string attributes:string vector:string details:string",
        event=KeyEvent("d", "vadd"), retry=False,
        categories="dangerous", internal_flags="members_only",
        summary="Internal to slot migration: adds an element with its stored vector and its links.",
    ),
    _vectors(
        "vsim", -4, "readonly",
        arguments=f"key:key query=(ELE element:string | {_VECTOR}) [WITHSCORES] [WITHATTRIBS]"
        " [COUNT count:integer] [EPSILON distance:double] [EF candidates:integer] [FILTER expression:string]"
        " [FILTER-EF visits:integer] [TRUTH] [NOTHREAD]",
        complexity="O(log N) in the number of elements; O(N) with TRUTH",
        summary="Finds the elements that are most similar to a vector or to an element.",
    ),
    _vectors(
        "vcard", 2, "readonly fast",
        keys=(KeySpec("RO"),), arguments="key:key", complexity="O(1)",
        summary="Counts the elements of a vector set.",
    ),
    _vectors(
        "vdim", 2, "readonly fast",
        keys=(KeySpec("RO"),), arguments="key:key", complexity="O(1)",
        summary="Returns how many dimensions the stored vectors have.",
    ),
    _vectors(
        "vinfo", 2, "readonly fast",
        arguments="key:key", complexity="O(1)",
        summary="Shows the settings and the size of a vector set.",
    ),
    _vectors(
        "vismember", 3, "readonly",
        keys=(KeySpec("RO"),), arguments="key:key element:string", since="8.2.0",
        summary="Returns whether a vector set has an element.",
    ),
    _vectors(
        "vemb", -3, "readonly fast",
        arguments="key:key element:string [RAW]",
        summary="Returns the vector of an element, as precisely as it was stored.",
    ),
    _vectors(
        "vgetattr", 3, "readonly fast",
        arguments="key:key element:string",
        summary="Returns the JSON attributes of an element.",
    ),
    _vectors(
        "vlinks", -3, "readonly fast",
        arguments="key:key element:string [WITHSCORES]",
        summary="Lists an element's links in the search graph, from the top layer down.",
    ),
    _vectors(
        "vrandmember", -2, "readonly",
        arguments="key:key [count:integer]", complexity="O(log N) for each returned element",
        summary="Picks elements of a vector set at random.",
    ),
    _vectors(
        "vrange", -4, "readonly",
        arguments="key:key start:string end:string [count:integer]", since="8.4.0",
        complexity="O(log N + M) for M returned elements",
        summary="Lists the elements between two names, in byte order.",
    ),
)  # fmt: skip
