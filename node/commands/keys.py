"""Rows of the commands on keys of any type. All of them are compiled: node/engine/commands/keys.pyx."""

from __future__ import annotations

from functools import partial

from node.command_facts import KeyEvent
from node.command_table import KeySpec, command
from node.commands.help import help_row

_key = partial(command, group="generic", categories="keyspace")
_server = partial(command, group="server", categories="keyspace")

_READ_METADATA = (KeySpec("RO"),)
_READ = (KeySpec("RO access"),)
_READ_ALL_METADATA = (KeySpec("RO", last=-1),)
_REMOVE_ALL = (KeySpec("RM delete", last=-1),)
_UPDATE = (KeySpec("RW update"),)
_REPLACE = (KeySpec("OW update"),)
_IN_CONTAINER = (KeySpec("RO", begin=2),)
_BY_OR_GET = KeySpec(
    "RO access", unknown=True,
    note="For the optional BY/GET keyword. It is marked 'unknown' because the key names derive"
    " from the content of the key we sort",
)  # fmt: skip

_PER_KEY = "O(N) in the number of keys"
_ADDED_UP = "request_policy:multi_shard response_policy:agg_sum"
_EVERYWHERE = "request_policy:all_shards response_policy:all_succeeded"
_CONDITION = "[condition=(NX | XX | GT | LT)]"
_SORTED = (
    "key:key [BY pattern:pattern@1] [LIMIT offset_count=(offset:integer count:integer)]"
    " [GET pattern:pattern@1 +...] [order=(ASC | DESC)] [sorting=ALPHA]"
)
_SORT_COST = "O(N + M log M): N elements are there, M are answered; O(N) when nothing is sorted"
_FLUSH = "[async=(ASYNC | SYNC)]"
_DELETED = KeyEvent("g", "del", removed_only=True, no_del=True)

COMMANDS = (
    _key(
        "del", -2, "write",
        keys=_REMOVE_ALL, since="1.0.0", arguments="key:key...", tips=_ADDED_UP,
        complexity="O(N) in the number of keys and of the elements they hold",
        event=_DELETED, retry=False, proxy="split_sum", internal_flags="batch_write key_only",
        summary="Deletes keys; returns how many there were.",
    ),
    _key(
        "unlink", -2, "write fast",
        keys=_REMOVE_ALL, since="4.0.0", arguments="key:key...", tips=_ADDED_UP,
        complexity=_PER_KEY,
        event=_DELETED, retry=False, proxy="split_sum", internal_flags="batch_write key_only",
        summary="Deletes keys and frees large values incrementally.",
    ),
    _key(
        "exists", -2, "readonly fast",
        keys=_READ_ALL_METADATA, since="1.0.0", arguments="key:key...", tips=_ADDED_UP,
        complexity=_PER_KEY,
        proxy="split_sum",
        internal_flags="key_only",
        summary="Counts how many of the named keys exist; one named twice counts twice.",
    ),
    _key(
        "sort", -2, "write denyoom",
        internal_flags="stoppable key_patterns",
        keys=(
            *_READ, _BY_OR_GET,
            KeySpec(
                "OW update", begin=2, unknown=True, keyword="STORE",
                note="For the optional STORE keyword. It is marked 'unknown' because the keyword can appear"
                " anywhere in the argument array",
            ),
        ),
        since="1.0.0", categories="set sortedset list dangerous",
        arguments=f"{_SORTED} [STORE destination:key]", complexity=_SORT_COST,
        event=KeyEvent("l", "sortstore", del_only=True), retry=False, proxy="same_slot",
        summary="Returns the elements of a list, set or sorted set in order, or stores them as a list.",
    ),
    _key(
        "sort_ro", -2, "readonly",
        keys=(*_READ, _BY_OR_GET),
        since="7.0.0", categories="set sortedset list dangerous",
        arguments=_SORTED, complexity=_SORT_COST,
        proxy="same_slot",
        internal_flags="key_patterns",
        summary="Returns the elements of a list, set or sorted set in order.",
    ),
    _key(
        "dump", 2, "readonly",
        keys=_READ, since="2.6.0", arguments="key:key", tips="nondeterministic_output",
        complexity="O(1) to find the key, O(N) in the elements of its value",
        summary="Returns a key's value as bytes for RESTORE.",
    ),
    _key(
        "restore", -4, "write denyoom",
        keys=_REPLACE, since="2.6.0", categories="keyspace dangerous",
        arguments="key:key ttl:integer serialized-value:string [REPLACE] [ABSTTL]"
        " [IDLETIME seconds:integer] [FREQ frequency:integer]",
        complexity="O(1) to make the key, O(N) in the elements of its value",
        event=KeyEvent("g", "restore", del_only=True, new=True), retry=False, internal_flags="key_only",
        summary="Creates a key from the output of DUMP.",
    ),
    _server(
        "restore-asking", -4, "write denyoom asking",
        keys=_REPLACE, since="3.0.0", categories="keyspace dangerous",
        arguments="key:key ttl:integer serialized-value:string [REPLACE] [ABSTTL]"
        " [IDLETIME seconds:integer] [FREQ frequency:integer]",
        complexity="O(1) to make the key, O(N) in the elements of its value",
        event=KeyEvent("g", "restore", del_only=True, new=True), retry=False, internal_flags="key_only",
        summary="RESTORE into a slot that is being imported, for MIGRATE.",
    ),
    _key(
        "type", 2, "readonly fast",
        keys=_READ_METADATA, since="1.0.0", arguments="key:key", internal_flags="key_only",
        summary="Returns the type of a key's value, or none.",
    ),
    _key(
        "ttl", 2, "readonly fast",
        keys=_READ, since="1.0.0", arguments="key:key", tips="nondeterministic_output",
        internal_flags="key_only",
        summary="Returns the seconds until a key expires; -1: no expiry, -2: no such key.",
    ),
    _key(
        "pttl", 2, "readonly fast",
        keys=_READ, since="2.6.0", arguments="key:key", tips="nondeterministic_output",
        internal_flags="key_only",
        summary="Returns the milliseconds until a key expires; -1: no expiry, -2: no such key.",
    ),
    _key(
        "expiretime", 2, "readonly fast",
        keys=_READ, since="7.0.0", arguments="key:key", internal_flags="key_only",
        summary="Returns the Unix time in seconds at which a key expires.",
    ),
    _key(
        "pexpiretime", 2, "readonly fast",
        keys=_READ, since="7.0.0", arguments="key:key", internal_flags="key_only",
        summary="Returns the Unix time in milliseconds at which a key expires.",
    ),
    *(
        _key(
            name, -3, "write fast",
            keys=_UPDATE, since=since, arguments=f"key:key {time} {_CONDITION}",
            event=KeyEvent("g", "expire", del_only=True), retry=False,
            internal_flags="batch_write key_only",
            summary=f"Lets a key expire {when}.",
        )
        for name, since, time, when in (
            ("expire", "1.0.0", "seconds:integer", "after some seconds"),
            ("pexpire", "2.6.0", "milliseconds:integer", "after some milliseconds"),
            ("expireat", "1.2.0", "unix-time-seconds:unix-time", "at a Unix time in seconds"),
            ("pexpireat", "2.6.0", "unix-time-milliseconds:unix-time", "at a Unix time in milliseconds"),
        )
    ),
    _key(
        "persist", 2, "write fast",
        keys=_UPDATE, since="2.2.0", arguments="key:key",
        event=KeyEvent("g", "persist"), retry=False, internal_flags="batch_write key_only",
        summary="Removes the expiry of a key.",
    ),
    _key(
        "touch", -2, "readonly fast",
        keys=_READ_ALL_METADATA, since="3.2.1", arguments="key:key...", tips=_ADDED_UP,
        complexity=_PER_KEY,
        retry=True, proxy="split_sum", internal_flags="key_only",
        summary="Marks keys as just used; returns how many there are.",
    ),
    _key(
        "rename", 3, "write",
        keys=(KeySpec("RW access delete"), KeySpec("OW update", begin=2)), since="1.0.0",
        arguments="key:key newkey:key",
        event=KeyEvent("g", "rename_from", arrival="rename_to", no_del=True, new=True),
        retry=False, proxy="same_slot",
        summary="Gives a key another name, replacing a key that has it.",
    ),
    _key(
        "renamenx", 3, "write fast",
        keys=(KeySpec("RW access delete"), KeySpec("OW insert", begin=2)), since="1.0.0",
        arguments="key:key newkey:key",
        event=KeyEvent("g", "rename_from", arrival="rename_to", no_del=True),
        retry=False, proxy="same_slot",
        summary="Gives a key another name unless that name is taken.",
    ),
    _key(
        "copy", -3, "write denyoom",
        keys=(KeySpec("RO access"), KeySpec("OW update", begin=2)), since="6.2.0",
        arguments="source:key destination:key [DB destination-db:integer] [REPLACE]",
        complexity="O(N) in the size of the value",
        event=KeyEvent("g", "copy_to", no_del=True, new=True), retry=False, proxy="same_slot",
        internal_flags="copies_to_database",
        summary="Copies a value and its expiry to another key.",
    ),
    _key(
        "move", 3, "write fast",
        keys=(KeySpec("RW access update"),), since="1.0.0", arguments="key:key db:integer",
        event=KeyEvent("g", "move_from", arrival="move_to", no_del=True),
        retry=False,
        internal_flags="moves_to_database",
        summary="Takes a key from this database into another.",
    ),
    _key(
        "keys", 2, "readonly",
        categories="keyspace dangerous", since="1.0.0", arguments="pattern:pattern",
        tips="request_policy:all_shards nondeterministic_output_order",
        complexity="O(N) in the number of keys in the database",
        fan_out="concatenated",
        internal_flags="whole_database",
        summary="Returns every key that matches a pattern, in one go; prefer SCAN.",
    ),
    _key(
        "scan", -2, "readonly",
        since="2.8.0",
        arguments="cursor:integer [MATCH pattern:pattern] [COUNT count:integer] [TYPE type:string]",
        tips="nondeterministic_output request_policy:special response_policy:special",
        complexity="O(1) a call; O(N) for a whole pass",
        proxy="cursor",
        internal_flags="whole_database",
        summary="Iterates over the keys, in batches.",
    ),
    _key(
        "randomkey", 1, "readonly",
        since="1.0.0", tips="request_policy:all_shards response_policy:special nondeterministic_output",
        fan_out="any_value",
        internal_flags="whole_database",
        summary="Picks a key of the database at random.",
    ),
    _server(
        "dbsize", 1, "readonly fast",
        since="1.0.0", tips="request_policy:all_shards response_policy:agg_sum",
        fan_out="total",
        internal_flags="whole_database",
        summary="Returns how many keys the database has.",
    ),
    _server(
        "flushdb", -1, "write", audit=True,
        categories="keyspace dangerous", since="1.0.0", arguments=_FLUSH, tips=_EVERYWHERE,
        complexity="O(N) in the number of keys in the database",
        retry=True, fan_out="all_succeeded", internal_flags="whole_database",
        follow="all_keys",
        summary="Deletes every key of the database.",
    ),
    _server(
        "flushall", -1, "write", audit=True,
        categories="keyspace dangerous", since="1.0.0", arguments=_FLUSH, tips=_EVERYWHERE,
        complexity="O(N) in the number of keys",
        retry=True, fan_out="all_succeeded",
        internal_flags="all_databases",
        follow="all_keys",
        summary="Deletes every key of every database.",
    ),
    _server(
        "swapdb", 3, "write fast", audit=True,
        categories="keyspace dangerous", since="4.0.0", arguments="index1:integer index2:integer",
        complexity="O(N) in the number of clients that watch keys there",
        internal_flags="swaps_databases",
        follow="all_keys",
        summary="Exchanges the contents of two databases.",
    ),
    _key(
        "object", -2, "",
        categories="", since="2.2.3", complexity="Depends on the subcommand",
        summary="Container of commands that inspect how a value is stored.",
        subcommands=(
            _key(
                "object|encoding", 3, "readonly",
                keys=_IN_CONTAINER, since="2.2.3", arguments="key:key", tips="nondeterministic_output",
                summary="Returns the internal encoding of a value.",
            ),
            _key(
                "object|freq", 3, "readonly",
                keys=_IN_CONTAINER, since="4.0.0", arguments="key:key", tips="nondeterministic_output",
                internal_flags="key_only",
                summary="Returns how often a key is used, on a logarithmic scale.",
            ),
            help_row(_key, "object", since="6.2.0"),
            _key(
                "object|idletime", 3, "readonly",
                keys=_IN_CONTAINER, since="2.2.3", arguments="key:key", tips="nondeterministic_output",
                internal_flags="key_only",
                summary="Returns the seconds since a key was last used.",
            ),
            _key(
                "object|refcount", 3, "readonly",
                keys=_IN_CONTAINER, since="2.2.3", arguments="key:key", tips="nondeterministic_output",
                internal_flags="key_only",
                summary="Returns the reference count of a value: always 1 here.",
            ),
            _key(
                "object|tier", 3, "readonly",
                keys=_IN_CONTAINER, since="7.0.0", arguments="key:key", tips="nondeterministic_output",
                internal_flags="key_only",
                summary="Tells whether a key's value is in memory or on disk.",
            ),
        ),
    ),
)  # fmt: skip
