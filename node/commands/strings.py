"""Rows of the string commands. All are compiled: node/engine/commands/strings.pyx and its neighbours."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from node.command_facts import BY_HANDLER, UNLESS_CONDITIONAL, KeyEvent
from node.command_table import KeySpec, command
from node.commands.syntax import EXPIRY

_string = partial(command, group="string", categories="string")

_READ = (KeySpec("RO access"),)
_READ_METADATA = (KeySpec("RO"),)
_REPLACE = (KeySpec("OW update"),)
_CREATE = (KeySpec("OW insert"),)
_CHANGE = (KeySpec("RW access update"),)
_IF = (
    "IFEQ ifeq-value:string | IFNE ifne-value:string | IFDEQ ifdeq-digest:string | IFDNE ifdne-digest:string"
)
_DELETED = KeyEvent("g", "del", del_only=True)


def _getex_event(words: Sequence[bytes]) -> str:
    return "persist" if len(words) > 2 and words[2].upper() == b"PERSIST" else "expire"


COMMANDS = (
    _string(
        "get", 2, "readonly fast",
        keys=_READ, since="1.0.0", arguments="key:key",
        summary="Returns a key's value.",
    ),
    _string(
        "set", -3, "write denyoom",
        keys=(KeySpec("RW access update variable_flags", note="RW and ACCESS only with the GET option"),),
        since="1.0.0",
        arguments=f"key:key value:string [condition=(NX | XX | {_IF})] [GET]"
        f" [expiration=({EXPIRY} | KEEPTTL)]"
        " [STALE stale:integer] [tags=(TAGS numtags:integer tag:string...)] [LEASE lease:string]",
        event=KeyEvent("$", "set", expire="option", no_del=True), retry=UNLESS_CONDITIONAL,
        internal_flags="batch_write",
        summary="Stores a value, with optional conditions and expiry.",
    ),
    _string(
        "setnx", 3, "write denyoom fast",
        keys=_CREATE, since="1.0.0", arguments="key:key value:string",
        event=KeyEvent("$", "set", no_del=True), retry=False, internal_flags="key_only",
        summary="Stores a value only if there is no such key.",
    ),
    _string(
        "setex", 4, "write denyoom",
        keys=_REPLACE, since="2.0.0", arguments="key:key seconds:integer value:string",
        event=KeyEvent("$", "set", expire="always"), retry=True, internal_flags="batch_write key_only",
        summary="Stores a value that expires after some seconds.",
    ),
    _string(
        "psetex", 4, "write denyoom",
        keys=_REPLACE, since="2.6.0", arguments="key:key milliseconds:integer value:string",
        event=KeyEvent("$", "set", expire="always"), retry=True, internal_flags="batch_write key_only",
        summary="Stores a value that expires after some milliseconds.",
    ),
    _string(
        "getset", 3, "write denyoom fast",
        keys=_CHANGE, since="1.0.0", arguments="key:key value:string",
        deprecated_since="6.2.0", replaced_by="`SET` with the `GET` argument",
        event=KeyEvent("$", "set", no_del=True), retry=False,
        summary="Stores a value and returns the one it replaced.",
    ),
    _string(
        "getdel", 2, "write fast",
        keys=(KeySpec("RW access delete"),), since="6.2.0", arguments="key:key",
        event=KeyEvent("g", "del", no_del=True),
        retry=False,
        summary="Returns a key's value and deletes the key.",
    ),
    _string(
        "delex", -2, "write fast",
        keys=(KeySpec("RW delete variable_flags"),), since="8.4.0", arguments=f"key:key [condition=({_IF})]",
        complexity="O(N) in the length of the value",
        event=_DELETED, retry=False, internal_flags="batch_write",
        summary="Deletes a key if its value or digest meets a condition.",
    ),
    _string(
        "delifeq", 3, "write fast",
        keys=(KeySpec("RM delete"),), since="9.0.0", arguments="key:key value:string",
        complexity="O(N) in the length of the value",
        event=_DELETED, retry=False,
        summary="Deletes a key if it has this value.",
    ),
    _string(
        "digest", 2, "readonly fast",
        keys=_READ, since="8.4.0", arguments="key:key", complexity="O(N) in the length of the value",
        summary="Returns the XXH3 hash of a value, as 16 hexadecimal digits.",
    ),
    _string(
        "getex", -2, "write fast",
        keys=(KeySpec("RW access update", note="RW and UPDATE because it can change the expiry"),),
        since="6.2.0",
        arguments=f"key:key [expiration=({EXPIRY} | PERSIST)]"
        " [lease=(LEASE milliseconds:integer | RELEASE lease:string)]",
        event=KeyEvent("g", _getex_event, del_only=True),
        retry=False,
        summary="Returns a key's value and sets or removes its expiry.",
    ),
    _string(
        "mget", -2, "readonly fast",
        keys=(KeySpec("RO access", last=-1),), since="1.0.0", arguments="key:key...",
        complexity="O(N) in the number of keys", tips="request_policy:multi_shard",
        proxy="split_values",
        summary="Returns the values of several keys, null where there is none.",
    ),
    _string(
        "mset", -3, "write denyoom",
        keys=(KeySpec("OW update", last=-1, step=2),), since="1.0.1",
        arguments="key_value=(key:key value:string)...",
        complexity="O(N) in the number of keys",
        tips="request_policy:multi_shard response_policy:all_succeeded",
        event=KeyEvent("$", "set", no_del=True), retry=True, proxy="split_pairs",
        internal_flags="batch_write key_only",
        summary="Stores several values at once.",
    ),
    _string(
        "msetnx", -3, "write denyoom",
        keys=(KeySpec("OW insert", last=-1, step=2),), since="1.0.1",
        arguments="key_value=(key:key value:string)...",
        complexity="O(N) in the number of keys",
        event=KeyEvent("$", "set"), retry=False, proxy="same_slot", internal_flags="key_only",
        summary="Stores several values at once, or none if one of the keys exists.",
    ),
    _string(
        "msetex", -4, "write denyoom",
        keys=(KeySpec("OW update", counted=True, step=2),), since="8.4.0",
        arguments="numkeys:integer data=(key:key value:string)... [condition=(NX | XX)]"
        f" [expiration=({EXPIRY} | KEEPTTL)]",
        complexity="O(N) in the number of keys",
        tips="request_policy:multi_shard response_policy:all_succeeded",
        event=KeyEvent("$", "set", expire="option", no_del=True),
        retry=UNLESS_CONDITIONAL, proxy="split_pairs", internal_flags="batch_write key_only",
        summary="Stores several values with one expiry; with NX or XX, all of them or none.",
    ),
    _string(
        "append", 3, "write denyoom fast",
        keys=(KeySpec("RW insert"),), since="2.0.0", arguments="key:key value:string",
        complexity="O(1) amortized: the capacity doubles as the value grows",
        event=KeyEvent("$", "append"), retry=False,
        summary="Adds bytes at the end of a value; creates the key when there is none.",
    ),
    _string(
        "strlen", 2, "readonly fast",
        keys=_READ_METADATA, since="2.2.0", arguments="key:key", internal_flags="key_only",
        summary="Returns the length of a value in bytes.",
    ),
    _string(
        "getrange", 4, "readonly",
        keys=_READ, since="2.4.0", arguments="key:key start:integer end:integer",
        complexity="O(N) in the length of the reply",
        summary="Returns part of a value; negative positions count from its end.",
    ),
    _string(
        "substr", 4, "readonly",
        keys=_READ, since="1.0.0", arguments="key:key start:integer end:integer",
        complexity="O(N) in the length of the reply",
        deprecated_since="2.0.0", replaced_by="`GETRANGE`",
        summary="Returns part of a value; the old name of GETRANGE.",
    ),
    _string(
        "setrange", 4, "write denyoom",
        keys=(KeySpec("RW update"),), since="2.2.0", arguments="key:key offset:integer value:string",
        complexity="O(N) in the length of the written part and of the gap before it",
        event=KeyEvent("$", "setrange"), retry=False,
        summary="Overwrites part of a value; a gap is filled with zero bytes.",
    ),
    _string(
        "incr", 2, "write denyoom fast",
        keys=_CHANGE, since="1.0.0", arguments="key:key",
        event=KeyEvent("$", "incrby"), retry=False,
        summary="Adds one to an integer; a missing key counts as 0.",
    ),
    _string(
        "decr", 2, "write denyoom fast",
        keys=_CHANGE, since="1.0.0", arguments="key:key",
        event=KeyEvent("$", "incrby"), retry=False,
        summary="Subtracts one from an integer; a missing key counts as 0.",
    ),
    _string(
        "incrby", 3, "write denyoom fast",
        keys=_CHANGE, since="1.0.0", arguments="key:key increment:integer",
        event=KeyEvent("$", "incrby"), retry=False,
        summary="Adds a whole number to an integer; a missing key counts as 0.",
    ),
    _string(
        "decrby", 3, "write denyoom fast",
        keys=_CHANGE, since="1.0.0", arguments="key:key decrement:integer",
        event=KeyEvent("$", "incrby"), retry=False,
        summary="Subtracts a number from an integer; a missing key counts as 0.",
    ),
    _string(
        "increx", -2, "write denyoom fast",
        keys=_CHANGE, since="8.8.0",
        arguments="key:key [increment=(BYFLOAT float:double | BYINT integer:integer)] [SATURATE]"
        f" [LBOUND lowerbound:string] [UBOUND upperbound:string] [expiration=({EXPIRY} | PERSIST)] [ENX]",
        event=BY_HANDLER, retry=False,
        summary="Adds to a number within bounds and sets its expiry; returns the number and what was added.",
    ),
    _string(
        "incrbyfloat", 3, "write denyoom fast",
        keys=_CHANGE, since="2.6.0", arguments="key:key increment:double",
        event=KeyEvent("$", "incrbyfloat"), retry=False,
        summary="Adds a decimal number to a value that reads as one; a missing key counts as 0.",
    ),
    _string(
        "lcs", -3, "readonly",
        keys=(KeySpec("RO access", last=1),), since="7.0.0",
        arguments="key1:key key2:key [LEN] [IDX] [MINMATCHLEN len:integer] [WITHMATCHLEN]",
        complexity="O(N*M) in the lengths of the two values",
        proxy="same_slot",
        summary="Returns the longest common subsequence of two values.",
    ),
)  # fmt: skip
