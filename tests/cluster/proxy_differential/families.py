"""The node's random commands (tests/support/families/), sent through the proxy and to Redis.

A refusal that the manual states is the only other outcome. Redis then does not get the command.
"""

from __future__ import annotations

import re

from tests.cluster.proxy_differential.dialects import DATABASES
from tests.cluster.proxy_differential.setting import Setting
from tests.support.collections_oracle import Family, Rolled, equal
from tests.support.newer_differences import known_reason
from tests.support.old_peer import request_for_old_peer
from tests.support.oracle import Wire, decoded, same
from tests.support.protocol import split_replies

# The proxy's nodes and Redis share no clock. The other words are about a server's storage, not its data.
# table.py sends these commands.
LEFT_OUT = re.compile(
    rb"(?i)[ph]*expire(at)?|h?p?(ttl|expiretime)|p?setex|h[gs]etex|[ep]x(at)?|time|restore|dump|object"
    rb"|memory|debug|config|x(auto)?claim|xpending|xinfo"
    rb"|[hsz]?scan|randomkey|reset|client|hello"
)
REFUSALS = re.compile(
    rb"CROSSSLOT|through a router|in cluster mode|denied in Cluster mode|one shard only"
    rb"|Script attempted to access|SELECT cannot|out of a whole database"
    rb"|'no-cluster' flag"
    rb"|need a spread database|needs other nodes cannot run inside|changes the cluster cannot run inside"
)


def _without_cached_count(words: list[bytes], setting: Setting) -> list[bytes]:
    """PFCOUNT of one key stores its count in the value, but not at a replica. That of two never does."""
    may_reach_a_replica = setting.port == setting.arena.reader_port
    is_single_count = len(words) == 2 and words[0].lower() == b"pfcount"
    return [*words, words[1]] if may_reach_a_replica and is_single_count else words


def _is_same(words: list[bytes], queued: list[list[bytes]] | None, own: bytes, its: bytes) -> bool:
    name = words[0].lower()
    if name == b"exec" and queued is not None and own[:1] == its[:1] == b"*" and own != its:
        parts = (split_replies(each.partition(b"\r\n")[2]) for each in (own, its))
        return all(same(*each) for each in zip(queued, *parts, strict=True))
    if name == b"copy" and own[:4] == its[:4] == b"-ERR":
        return True  # another of two errors comes first

    # The router finds some errors before a node would, and EXECABORT then names the cause.
    return equal(words, own, its) or own[:10] == its[:10] == b"-EXECABORT"


def play(family: Family, setting: Setting, ours: Wire, theirs: Wire, *, length: int) -> int:
    """Compares one sequence, and then all databases. Returns how many commands both have run."""
    seed, spread, ran = setting.seed, setting.arena.spread, []
    chooser, opening = Rolled(seed), setting.opening
    if family.name == "scripts" and setting.database in spread:
        opening[-1] = (
            "SELECT 15"  # these scripts use keys that they do not declare, and some hide the refusal
        )
    for side in (ours, theirs):
        side.pipeline([line.encode().split() for line in ("FLUSHALL", "SCRIPT FLUSH", *opening)])
    setting.rotate()
    queued: list[list[bytes]] | None = None

    def compare(words: list[bytes]) -> bool:
        """False: Redis cannot follow, after a script that was refused midway or a known difference."""
        nonlocal queued
        words = _without_cached_count(words, setting)
        name, own = words[0].lower(), ours.call(*words)
        if setting.arena.is_proxy and b"-" in own and REFUSALS.search(own):
            if name.startswith((b"eval", b"fcall")) or own.startswith(b"*"):
                return False
            if name == b"exec":
                theirs.call(b"DISCARD")
                queued = None
            elif queued is not None and name != b"watch":
                theirs.call(b"NOSUCH")  # it aborts the transaction too
            return True
        instead = family.instead.get(name)
        other = instead(words, decoded(own)) if instead and queued is None else None
        if other is not None:
            assert decoded(theirs.call(*other[0])) == other[1], (opening, words, own, ran)
        else:
            [its] = theirs.ask_peer([words], [request_for_old_peer(theirs.version, words, own)])
            is_same = _is_same(words, queued, own, its)
            reason = None if is_same else known_reason(theirs.version, words, own, its, equal)
            assert is_same or reason, (family.name, setting, words, own[:300], its[:300], ran[-12:])
            if reason and reason.ends_sequence(words):
                return False
        if own == b"+QUEUED\r\n" and queued is not None:
            queued.append(words)
        elif name in (b"multi", b"exec", b"discard") and len(words) == 1:
            queued = [] if own == b"+OK\r\n" and name == b"multi" else queued if name == b"multi" else None
        ran.append(words)
        return True

    steps = [family.command(chooser) for _ in range(length)]
    closing = [[b"DISCARD"]]
    for number in DATABASES:
        closing += [[b"SELECT", b"%d" % number], [b"KEYS", b"*"], *family.questions]
    for words in (*steps, *closing):
        is_used = not isinstance(words, int) and not any(map(LEFT_OUT.fullmatch, words))
        if is_used and not (words[0].lower() == b"xadd" and b"*" in words) and not compare(words):
            break
    return len(ran)
