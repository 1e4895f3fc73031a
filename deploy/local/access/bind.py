"""Completes the user's `bind`: the launcher and its processes reach each other at 127.0.0.1."""

import socket
from contextlib import suppress

from client.ports import LOCAL_HOST


def with_loopback(bind: str) -> str:
    """The value for the processes. As in Redis, a name stands for its IPv4 address."""
    words = [_resolved(word) for word in bind.split()]
    if words and {LOCAL_HOST, "0.0.0.0", "*"}.isdisjoint(word.removeprefix("-") for word in words):
        words.insert(0, LOCAL_HOST)
    return " ".join(words)


def _resolved(word: str) -> str:
    host = word.removeprefix("-")
    if host != "*" and ":" not in host:
        with suppress(OSError, UnicodeError):  # the process reports that it cannot listen there
            return word.removesuffix(host) + socket.gethostbyname(host)
    return word
