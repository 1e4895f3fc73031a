"""Rows of the sorted set commands. All are compiled: node/engine/commands/zset*.pyx."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from node.command_facts import WHILE_WAITING, ByWord, KeyEvent
from node.command_table import KeySpec, command

_sorted_set = partial(command, group="sorted-set", categories="sortedset")

_READ = (KeySpec("RO access"),)
_READ_METADATA = (KeySpec("RO"),)
_PUT = (KeySpec("RW update"),)
_CHANGE = (KeySpec("RW access update"),)
_DELETE = (KeySpec("RW delete"),)
_POP = (KeySpec("RW access delete"),)
_SEVERAL = (KeySpec("RO access", counted=True),)
_INTO_FROM = (KeySpec("OW update"), KeySpec("RO access", begin=2))
_INTO_SEVERAL = (KeySpec("OW update"), KeySpec("RO access", begin=2, counted=True))

_SORTED_BY = "[sortby=(BYSCORE | BYLEX)] [REV]"
_LIMIT = "[LIMIT offset_count=(offset:integer count:integer)]"
_WEIGHED = "[WEIGHTS weight:integer...] [AGGREGATE aggregate=(SUM | MIN | MAX | COUNT)]"
_FIND = "O(log N) for a large set, O(N) for a packed one"
_EACH = "O(log N) for each member, O(N) in a packed set"
_SHOWN = "O(log N + M) with M members in the answer"
_REMOVED = "O(log N + M) with M members removed"
_MERGED = "O(N log N) in all members of the inputs"
_POPS = {b"MIN": "zpopmin", b"MAX": "zpopmax"}


def _zadd_event(words: Sequence[bytes]) -> str:
    """The options end at the first score. A member may have any name."""
    at = 2
    while words[at].upper() in (b"NX", b"XX", b"GT", b"LT", b"CH"):
        at += 1
    return "zincr" if words[at].upper() == b"INCR" else "zadd"


COMMANDS = (
    _sorted_set(
        "zadd", -4, "write denyoom fast",
        keys=_PUT, since="1.2.0",
        arguments="key:key [condition=(NX | XX)] [comparison=(GT | LT)] [change=CH] [increment=INCR]"
        " score_member=(score:double member:string)...",
        complexity=_EACH,
        event=KeyEvent("z", _zadd_event), retry=False,
        summary="Adds members with their scores, or updates existing scores.",
    ),
    _sorted_set(
        "zincrby", 4, "write denyoom fast",
        keys=_CHANGE, since="1.2.0", arguments="key:key increment:integer member:string",
        complexity=_FIND,
        event=KeyEvent("z", "zincr"), retry=False,
        summary="Adds to the score of a member; a missing one counts as 0.",
    ),
    _sorted_set(
        "zrem", -3, "write fast",
        keys=_DELETE, since="1.2.0", arguments="key:key member:string...",
        complexity=_EACH,
        event=KeyEvent("z", "zrem"), retry=False,
        summary="Removes members; a set without members is deleted too.",
    ),
    _sorted_set(
        "zcard", 2, "readonly fast",
        keys=_READ_METADATA, since="1.2.0", arguments="key:key",
        summary="Returns the number of members.",
    ),
    _sorted_set(
        "zscore", 3, "readonly fast",
        keys=_READ, since="1.2.0", arguments="key:key member:string",
        summary="Returns the score of a member.",
    ),
    _sorted_set(
        "zmscore", -3, "readonly fast",
        keys=_READ, since="6.2.0", arguments="key:key member:string...",
        complexity="O(N) in the number of members asked for",
        summary="Returns the scores of several members, null where there is none.",
    ),
    _sorted_set(
        "zrank", -3, "readonly fast",
        keys=_READ, since="2.0.0", arguments="key:key member:string [WITHSCORE]",
        complexity=_FIND,
        summary="Returns a member's rank, counted from the lowest score.",
    ),
    _sorted_set(
        "zrevrank", -3, "readonly fast",
        keys=_READ, since="2.0.0", arguments="key:key member:string [WITHSCORE]",
        complexity=_FIND,
        summary="Returns a member's rank, counted from the highest score.",
    ),
    _sorted_set(
        "zcount", 4, "readonly fast",
        keys=_READ, since="2.0.0", arguments="key:key min:double max:double",
        complexity=_FIND,
        summary="Counts the members in a score range.",
    ),
    _sorted_set(
        "zlexcount", 4, "readonly fast",
        keys=_READ, since="2.8.9", arguments="key:key min:string max:string",
        complexity=_FIND,
        summary="Counts the members in a lexical range, where all scores are equal.",
    ),
    _sorted_set(
        "zrange", -4, "readonly",
        keys=_READ, since="1.2.0",
        arguments=f"key:key start:string stop:string {_SORTED_BY} {_LIMIT} [WITHSCORES]",
        complexity=_SHOWN,
        summary="Returns members by rank, score or lexical range, in either direction.",
    ),
    _sorted_set(
        "zrevrange", -4, "readonly",
        keys=_READ, since="1.2.0", arguments="key:key start:integer stop:integer [WITHSCORES]",
        complexity=_SHOWN,
        deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `REV` argument",
        summary="Returns a range of ranks, from the highest score down.",
    ),
    _sorted_set(
        "zrangebyscore", -4, "readonly",
        keys=_READ, since="1.0.5", arguments=f"key:key min:double max:double [WITHSCORES] {_LIMIT}",
        complexity=_SHOWN,
        deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `BYSCORE` argument",
        summary="Returns the members in a score range.",
    ),
    _sorted_set(
        "zrevrangebyscore", -4, "readonly",
        keys=_READ, since="2.2.0", arguments=f"key:key max:double min:double [WITHSCORES] {_LIMIT}",
        complexity=_SHOWN,
        deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `REV` and `BYSCORE` arguments",
        summary="Returns the members in a score range, from the highest down.",
    ),
    _sorted_set(
        "zrangebylex", -4, "readonly",
        keys=_READ, since="2.8.9", arguments=f"key:key min:string max:string {_LIMIT}",
        complexity=_SHOWN,
        deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `BYLEX` argument",
        summary="Returns the members in a lexical range, where all scores are equal.",
    ),
    _sorted_set(
        "zrevrangebylex", -4, "readonly",
        keys=_READ, since="2.8.9", arguments=f"key:key max:string min:string {_LIMIT}",
        complexity=_SHOWN,
        deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `REV` and `BYLEX` arguments",
        summary="Returns the members in a lexical range, from the last down, where all scores are equal.",
    ),
    _sorted_set(
        "zrangestore", -5, "write denyoom",
        internal_flags="stoppable",
        keys=_INTO_FROM, since="6.2.0",
        arguments=f"dst:key src:key min:string max:string {_SORTED_BY} {_LIMIT}",
        complexity="O(log N + M log M) with M members stored",
        event=KeyEvent("z", "zrangestore", del_only=True), retry=False, proxy="same_slot",
        summary="Stores the result of ZRANGE under another key.",
    ),
    _sorted_set(
        "zremrangebyrank", 4, "write",
        keys=_DELETE, since="2.0.0", arguments="key:key start:integer stop:integer",
        complexity=_REMOVED,
        event=KeyEvent("z", "zremrangebyrank"), retry=False,
        summary="Removes a range of ranks.",
    ),
    _sorted_set(
        "zremrangebyscore", 4, "write",
        keys=_DELETE, since="1.2.0", arguments="key:key min:double max:double",
        complexity=_REMOVED,
        event=KeyEvent("z", "zremrangebyscore"), retry=False,
        summary="Removes the members in a score range.",
    ),
    _sorted_set(
        "zremrangebylex", 4, "write",
        keys=_DELETE, since="2.8.9", arguments="key:key min:string max:string",
        complexity=_REMOVED,
        event=KeyEvent("z", "zremrangebylex"), retry=False,
        summary="Removes the members in a lexical range, where all scores are equal.",
    ),
    _sorted_set(
        "zpopmin", -2, "write fast",
        internal_flags="stoppable",
        keys=_POP, since="5.0.0", arguments="key:key [count:integer]",
        complexity="O(log N) for each member",
        event=KeyEvent("z", "zpopmin"), retry=False,
        summary="Removes the members with the lowest scores and returns them.",
    ),
    _sorted_set(
        "zpopmax", -2, "write fast",
        internal_flags="stoppable",
        keys=_POP, since="5.0.0", arguments="key:key [count:integer]",
        complexity="O(log N) for each member",
        event=KeyEvent("z", "zpopmax"), retry=False,
        summary="Removes the members with the highest scores and returns them.",
    ),
    _sorted_set(
        "zmpop", -4, "write",
        internal_flags="stoppable",
        keys=(KeySpec("RW access delete", counted=True),), since="7.0.0",
        arguments="numkeys:integer key:key... where=(MIN | MAX) [COUNT count:integer]",
        complexity="O(K) keys, and O(log N) for each member",
        event=KeyEvent("z", ByWord(1, _POPS, counted=True)),
        retry=False, proxy="same_slot",
        summary="Pops from the first of several sorted sets that exists.",
    ),
    _sorted_set(
        "bzpopmin", -3, "write fast blocking",
        keys=(KeySpec("RW access delete", last=-2),), since="5.0.0",
        arguments="key:key... timeout:double",
        complexity="O(log N)",
        event=KeyEvent("z", "zpopmin"), retry=WHILE_WAITING, proxy="same_slot", timeout="last_s",
        summary="Pops the member with the lowest score, waiting for one if there is none.",
    ),
    _sorted_set(
        "bzpopmax", -3, "write fast blocking",
        keys=(KeySpec("RW access delete", last=-2),), since="5.0.0",
        arguments="key:key... timeout:double",
        complexity="O(log N)",
        event=KeyEvent("z", "zpopmax"), retry=WHILE_WAITING, proxy="same_slot", timeout="last_s",
        summary="Pops the member with the highest score, waiting for one if there is none.",
    ),
    _sorted_set(
        "bzmpop", -5, "write blocking",
        internal_flags="stoppable",
        keys=(KeySpec("RW access delete", begin=2, counted=True),), since="7.0.0",
        arguments="timeout:double numkeys:integer key:key... where=(MIN | MAX) [COUNT count:integer]",
        complexity="O(K) keys, and O(log N) for each member",
        event=KeyEvent("z", ByWord(2, _POPS, counted=True)),
        retry=WHILE_WAITING, proxy="same_slot", timeout="first_s",
        summary="Pops from the first of several sorted sets that exists, waiting for one if needed.",
    ),
    _sorted_set(
        "zunion", -3, "readonly",
        keys=_SEVERAL, since="6.2.0", arguments=f"numkeys:integer key:key... {_WEIGHED} [WITHSCORES]",
        complexity=_MERGED,
        proxy="same_slot",
        summary="Returns the members of any of several sorted sets.",
    ),
    _sorted_set(
        "zunionstore", -4, "write denyoom",
        internal_flags="stoppable",
        keys=_INTO_SEVERAL, since="2.0.0",
        arguments=f"destination:key numkeys:integer key:key... {_WEIGHED}",
        complexity=_MERGED,
        event=KeyEvent("z", "zunionstore", del_only=True), retry=False, proxy="same_slot",
        summary="Stores the members of any of several sorted sets.",
    ),
    _sorted_set(
        "zinter", -3, "readonly",
        keys=_SEVERAL, since="6.2.0", arguments=f"numkeys:integer key:key... {_WEIGHED} [WITHSCORES]",
        complexity="O(N K) in the members of the smallest of K inputs",
        proxy="same_slot",
        summary="Returns the members that several sorted sets have in common.",
    ),
    _sorted_set(
        "zinterstore", -4, "write denyoom",
        internal_flags="stoppable",
        keys=_INTO_SEVERAL, since="2.0.0",
        arguments=f"destination:key numkeys:integer key:key... {_WEIGHED}",
        complexity="O(N K) in the members of the smallest of K inputs",
        event=KeyEvent("z", "zinterstore", del_only=True), retry=False, proxy="same_slot",
        summary="Stores the members that several sorted sets have in common.",
    ),
    _sorted_set(
        "zintercard", -3, "readonly",
        keys=_SEVERAL, since="7.0.0", arguments="numkeys:integer key:key... [LIMIT limit:integer]",
        complexity="O(N K) in the members of the smallest of K inputs",
        proxy="same_slot",
        summary="Counts the members that several sorted sets have in common, up to a limit.",
    ),
    _sorted_set(
        "zdiff", -3, "readonly",
        keys=_SEVERAL, since="6.2.0", arguments="numkeys:integer key:key... [WITHSCORES]",
        complexity=_MERGED,
        proxy="same_slot",
        summary="Returns the members of the first of several sorted sets that no other has.",
    ),
    _sorted_set(
        "zdiffstore", -4, "write denyoom",
        internal_flags="stoppable",
        keys=_INTO_SEVERAL, since="6.2.0", arguments="destination:key numkeys:integer key:key...",
        complexity=_MERGED,
        event=KeyEvent("z", "zdiffstore", del_only=True), retry=False, proxy="same_slot",
        summary="Stores the members of the first of several sorted sets that no other has.",
    ),
    _sorted_set(
        "zrandmember", -2, "readonly",
        keys=_READ, since="6.2.0", arguments="key:key [options=(count:integer [WITHSCORES])]",
        complexity="O(N) in the number of answered members", tips="nondeterministic_output",
        summary="Returns members picked at random; a negative count may pick one several times.",
    ),
    _sorted_set(
        "zscan", -3, "readonly",
        keys=_READ, since="2.8.0",
        arguments="key:key cursor:integer [MATCH pattern:pattern] [COUNT count:integer] [NOSCORES]",
        complexity="O(1) a call, O(N) for all members of a set", tips="nondeterministic_output",
        internal_flags="has_cursor",
        summary="Iterates over the members of a sorted set, in batches.",
    ),
)  # fmt: skip
