"""Rows of the commands on sets. Compiled: node/engine/commands/set_commands.pyx, set_algebra.pyx."""

from __future__ import annotations

from functools import partial

from node.command_facts import KeyEvent
from node.command_table import KeySpec, command

_set = partial(command, group="set", categories="set")

_READ = (KeySpec("RO access"),)
_READ_METADATA = (KeySpec("RO"),)
_ALL = (KeySpec("RO access", last=-1),)
_SOURCES = KeySpec("RO access", begin=2, last=-1)

COMMANDS = (
    _set(
        "sadd", -3, "write denyoom fast",
        keys=(KeySpec("RW insert"),), since="1.0.0", arguments="key:key member:string...",
        complexity="O(N) in the number of members that are added",
        event=KeyEvent("s", "sadd"), retry=False,
        summary="Adds members to a set; returns how many of them are new.",
    ),
    _set(
        "srem", -3, "write fast",
        keys=(KeySpec("RW delete"),), since="1.0.0", arguments="key:key member:string...",
        complexity="O(N) in the number of members that are removed",
        event=KeyEvent("s", "srem"), retry=False,
        summary="Removes members; a set without members is deleted.",
    ),
    _set(
        "sismember", 3, "readonly fast",
        keys=_READ_METADATA, since="1.0.0", arguments="key:key member:string",
        summary="Returns whether something is a member of a set.",
    ),
    _set(
        "smismember", -3, "readonly fast",
        keys=_READ, since="6.2.0", arguments="key:key member:string...",
        complexity="O(N) in the number of members that are looked for",
        summary="Checks several values for membership in a set.",
    ),
    _set(
        "smembers", 2, "readonly",
        keys=_READ, since="1.0.0", arguments="key:key",
        complexity="O(N) in the size of the set", tips="nondeterministic_output_order",
        summary="Returns every member of a set.",
    ),
    _set(
        "scard", 2, "readonly fast",
        keys=_READ_METADATA, since="1.0.0", arguments="key:key",
        summary="Returns how many members a set has.",
    ),
    _set(
        "spop", -2, "write fast",
        internal_flags="stoppable",
        keys=(KeySpec("RW access delete"),), since="1.0.0", arguments="key:key [count:integer]",
        complexity="O(N) in the number of members that are removed", tips="nondeterministic_output",
        event=KeyEvent("s", "spop"), retry=False,
        summary="Removes members picked at random and returns them.",
    ),
    _set(
        "srandmember", -2, "readonly",
        keys=_READ, since="1.0.0", arguments="key:key [count:integer]",
        complexity="O(N) in the number of members that are answered", tips="nondeterministic_output",
        summary="Returns members picked at random; a negative count may pick one several times.",
    ),
    _set(
        "smove", 4, "write fast",
        keys=(KeySpec("RW access delete"), KeySpec("RW insert", begin=2)), since="1.0.0",
        arguments="source:key destination:key member:string",
        event=KeyEvent("s", "srem", arrival="sadd"),
        retry=False, proxy="same_slot",
        summary="Takes a member from one set and adds it to another.",
    ),
    _set(
        "sinter", -2, "readonly",
        keys=_ALL, since="1.0.0", arguments="key:key...",
        complexity="O(N*M) in the size of the smallest set and the number of sets",
        tips="nondeterministic_output_order",
        proxy="same_slot",
        summary="Returns what all the sets have in common.",
    ),
    _set(
        "sinterstore", -3, "write denyoom",
        internal_flags="stoppable",
        keys=(KeySpec("OW update"), _SOURCES), since="1.0.0", arguments="destination:key key:key...",
        complexity="O(N*M) in the size of the smallest set and the number of sets",
        event=KeyEvent("s", "sinterstore", del_only=True), retry=False, proxy="same_slot",
        summary="Stores what all the sets have in common; returns how many members that is.",
    ),
    _set(
        "sintercard", -3, "readonly",
        keys=(KeySpec("RO access", counted=True),), since="7.0.0",
        arguments="numkeys:integer key:key... [LIMIT limit:integer]",
        complexity="O(N*M) in the size of the smallest set and the number of sets",
        proxy="same_slot",
        summary="Returns how many members all the sets have in common, counting up to a limit.",
    ),
    _set(
        "sunion", -2, "readonly",
        keys=_ALL, since="1.0.0", arguments="key:key...",
        complexity="O(N) in the size of all the sets", tips="nondeterministic_output_order",
        proxy="same_slot",
        summary="Returns what is in at least one of the sets.",
    ),
    _set(
        "sunionstore", -3, "write denyoom",
        internal_flags="stoppable",
        keys=(KeySpec("OW update"), _SOURCES), since="1.0.0", arguments="destination:key key:key...",
        complexity="O(N) in the size of all the sets",
        event=KeyEvent("s", "sunionstore", del_only=True), retry=False, proxy="same_slot",
        summary="Stores what is in at least one of the sets; returns how many members that is.",
    ),
    _set(
        "sdiff", -2, "readonly",
        keys=_ALL, since="1.0.0", arguments="key:key...",
        complexity="O(N) in the size of all the sets", tips="nondeterministic_output_order",
        proxy="same_slot",
        summary="Returns what is in the first set and in none of the others.",
    ),
    _set(
        "sdiffstore", -3, "write denyoom",
        internal_flags="stoppable",
        keys=(KeySpec("OW update"), _SOURCES), since="1.0.0", arguments="destination:key key:key...",
        complexity="O(N) in the size of all the sets",
        event=KeyEvent("s", "sdiffstore", del_only=True), retry=False, proxy="same_slot",
        summary="Stores what is in the first set and in no other one; returns how many members that is.",
    ),
    _set(
        "sscan", -3, "readonly",
        keys=_READ, since="2.8.0",
        arguments="key:key cursor:integer [MATCH pattern:pattern] [COUNT count:integer]",
        complexity="O(1) a call, O(N) for all members of a set", tips="nondeterministic_output",
        internal_flags="has_cursor",
        summary="Iterates over the members of a set, in batches.",
    ),
)  # fmt: skip
