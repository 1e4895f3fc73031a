"""Which machines may connect: `bind` and `protected-mode`.

The launcher and its processes reach each other at 127.0.0.1.
"""

import os
import socket
from contextlib import suppress

from client.ports import LOCAL_HOST
from node.config.config import Config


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


def is_only_local(bind: str) -> bool:
    """Whether no other machine can connect."""
    return all(word.removeprefix("-").startswith(("127.", "::1")) for word in with_loopback(bind).split())


def protected_mode_of_redis() -> str:
    """The value for a redis.conf without that line. Our image names the defaults of Redis's image."""
    return "no" if os.environ.get("GRAPEVINE_DEFAULTS") == "redis-image" else "yes"


def protection_for(config: Config) -> tuple[str, ...]:
    """The settings with which a new drop-in keeps other machines out, if a Redis with its file would."""
    is_chosen = "protected-mode" in config.given or "bind" in config.on_command_line
    return () if config.file is None or is_chosen else (f"protected-mode={protected_mode_of_redis()}",)
