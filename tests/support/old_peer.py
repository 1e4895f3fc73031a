"""Makes Redis 7.0 and 7.2 follow the rules that later versions changed and that Grapevine has.

Replies are still compared one by one: extra commands go out behind CLIENT REPLY SKIP.
"""

from __future__ import annotations

from tests.support.newer_differences import BEFORE_7_4
from tests.support.peers import Version
from tests.support.protocol import Words, request

CHANGED = frozenset({b"bitcount", b"bitpos", b"lpos", b"xreadgroup", b"xclaim", b"xautoclaim"})
_ARGUMENT_ERRORS = (b"-ERR syntax error", b"-ERR value is not an integer")


def request_for_old_peer(peer: Version | None, words: Words, our_reply: bytes) -> bytes:
    """What to send to a peer for a command that we answered with `our_reply`."""
    if peer is None or not peer.is_in(BEFORE_7_4):
        return request(words)

    name = words[0].lower() if words else b""
    if name in (b"bitcount", b"bitpos") and our_reply.startswith(_ARGUMENT_ERRORS):
        # Arguments are checked first. 7.0 checks them only for a string, and the unit not for every range.
        rest = list(words[2:])
        if name == b"bitcount" and our_reply.startswith(b"-ERR syntax") and len(rest) == 3:
            rest[:2] = [b"0" if word[:1] == b"-" and word[1:].isdigit() else word for word in rest[:2]]
        key = b"a string for the old peer"
        return _silent(b"SET", key, b"x") + request([name, key, *rest]) + _silent(b"DEL", key)
    if name == b"lpos" and b"must between" in our_reply:  # 7.0 takes the lowest rank for -1
        return request([b"SRANDMEMBER", b"none", b"%d" % -(2**63)])
    if our_reply.startswith((b"-", b"+QUEUED")):
        return request(words)
    # A consumer exists from its first command on, even if that delivers nothing.
    if name in (b"xclaim", b"xautoclaim"):
        return _silent(b"XGROUP", b"CREATECONSUMER", *words[1:4]) + request(words)
    if name == b"xreadgroup":
        lower = [word.lower() for word in words]
        names, streams = words[lower.index(b"group") + 1 :][:2], words[lower.index(b"streams") + 1 :]
        created = (_silent(b"XGROUP", b"CREATECONSUMER", key, *names) for key in streams[: len(streams) // 2])
        return b"".join(created) + request(words)
    return request(words)


def _silent(*words: bytes) -> bytes:
    return request([b"CLIENT", b"REPLY", b"SKIP"]) + request(words)
