"""Rows of the transaction commands. The queue and the watched keys: node/engine/requests/transaction.pyx."""

from __future__ import annotations

from functools import partial

from node.command_table import KeySpec, command

_transaction = partial(command, group="transactions", categories="transaction")

COMMANDS = (
    _transaction(
        "multi", 1, "noscript loading stale fast allow_busy",
        internal_flags="while_halted not_queued overtakes",
        since="1.2.0",
        console="terminal",
        summary="Begins a transaction: what follows is queued.",
    ),
    _transaction(
        "exec", 1, "noscript loading stale skip_slowlog",
        since="1.2.0", complexity="Depends on the queued commands",
        proxy="exec", console="terminal", internal_flags="not_queued",
        summary="Runs the queued commands, unless a watched key has changed.",
    ),
    _transaction(
        "discard", 1, "noscript loading stale fast allow_busy",
        internal_flags="while_halted not_queued overtakes",
        since="2.0.0", complexity="O(N) in the number of queued commands",
        console="terminal",
        summary="Drops the queued commands and ends the transaction.",
    ),
    _transaction(
        "watch", -2, "noscript loading stale fast allow_busy",
        keys=(KeySpec("RO", last=-1),), since="2.2.0", arguments="key:key...",
        complexity="O(1) for each key",
        proxy="watch", console="terminal", internal_flags="key_only not_queued",
        summary="Makes the next EXEC depend on these keys staying as they are.",
    ),
    _transaction(
        "unwatch", 1, "noscript loading stale fast allow_busy",
        internal_flags="while_halted",
        since="2.2.0",
        console="terminal",
        summary="Forgets all watched keys.",
    ),
)  # fmt: skip
