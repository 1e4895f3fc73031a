"""Which machines may connect: `bind` and `member-bind`.

The launcher and its processes reach each other at 127.0.0.1.
"""

import socket
from contextlib import suppress

from client.ports import LOCAL_HOST
from client.topology import is_loopback
from deploy.local.member_states import has_remote_members
from deploy.spec.plan import ClusterPlan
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


def member_bind_of(plan: ClusterPlan, config: Config) -> str:
    """The value of `member-bind` for the processes; '' if all their ports listen at `bind`."""
    if plan.host:  # each has an address of its own
        return ""
    if chosen := config.text("member-bind"):
        return with_loopback(chosen)

    hides_members = plan.hides_cluster or plan.is_memcached
    if not hides_members or _is_only_local(config.text("bind")):
        return ""
    return "" if has_remote_members(plan) else LOCAL_HOST


def _is_only_local(bind: str) -> bool:
    return all(is_loopback(word.removeprefix("-")) for word in bind.split())
