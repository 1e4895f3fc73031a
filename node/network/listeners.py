"""Listening sockets: binds the addresses of `bind`, and raises the limit on open files for clients."""

import errno
import logging
import resource
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from ipaddress import ip_address
from typing import Any, Final

from client.ports import LOCAL_HOST
from foundation.facilities import IfSupported
from node.config.config import Config, StartError
from node.config.service_parameters import LOCAL_PORT, OWN_PORT
from node.network.kept_listeners import KEPT
from node.network.shared_listeners import SHARED

log = logging.getLogger("grapevine.node")

# Descriptors reserved for listeners, epoll, gossip, links and files. Redis reserves 32, but gossip connects
# to many members at once.
OWN_DESCRIPTORS: Final = 96
BACKLOG: Final = 511  # for `tcp-backlog 0`
NEVER_SHARED: Final = (OWN_PORT, LOCAL_PORT, "sentinel-port")


class PortTaken(StartError):
    """Something else listens at the address."""


@contextmanager
def listening(
    config: Config, parameter: str = "port", *, shared: bool = False, bind: str = ""
) -> Iterator[list[socket.socket]]:
    """Listening sockets on every address of `bind`, all on one port; closed with the block.

    A router with OWN_PORT shares its other ports. No launcher keeps that one open: its refusal tells the
    siblings that the router has gone.

    Args:
        parameter: the parameter that holds the port.
        shared: sets SO_REUSEPORT, so that several processes can listen on the port. The others serve it
            while this one restarts, so no launcher keeps it open.
        bind: replaces that parameter.
    Raises:
        StartError: an address cannot be bound.
    """
    port = config.integer(parameter)
    with_siblings = config.integer(OWN_PORT) > 0 and parameter not in NEVER_SHARED
    opened: list[socket.socket] = []
    backlog = config.integer("tcp-backlog") or BACKLOG
    addresses = _addresses_in(bind or config.text("bind"))
    inherited = [(each, KEPT.take(partial(_is_at, each, port))) for each in addresses]
    KEPT.discard(lambda name: name[1:2] == (port,))  # of an earlier `bind`; they could be in the way
    try:
        for address, kept in inherited:
            listener = kept or _listen(address, port, backlog, parameter, shared=shared or with_siblings)
            opened.append(listener)
            if kept:
                _share_port(kept, shared=shared or with_siblings)
                kept.listen(backlog)
            if with_siblings:
                SHARED.add(listener)
            if not shared and parameter != OWN_PORT:
                KEPT.add(listener)
            port = port or listener.getsockname()[1]
        yield opened
    finally:
        for listener in opened:
            listener.close()


def _is_at(address: str, port: int, name: Any) -> bool:
    """Whether a socket of this name is bound to that address, however it is spelled."""
    try:
        return name[1:2] == (port,) and ip_address(name[0]) == ip_address(address)
    except ValueError:  # a host name, which may have another address by now
        return False


def addresses_to_bind(config: Config) -> list[str]:
    """The addresses of `bind`. As in Redis, `*` and `::*` mean all addresses of a family, and an address with
    the prefix `-` is skipped if the machine lacks it.

    Raises:
        StartError: none is left.
    """
    return _addresses_in(config.text("bind"))


def member_bind(config: Config) -> str:
    """The value of `bind` for the ports that only members, followers and tools need.

    It is never wider than `bind`, because members also call a proxy, at its port for clients.
    """
    bound, chosen = config.text("bind").split(), config.text("member-bind").split()
    if not chosen:
        return config.text("bind")
    common = [each for each in chosen if _covers(bound, each)]
    common += [each for each in bound if _covers(chosen, each) and not _covers(common, each)]
    return " ".join(common) or LOCAL_HOST


def _covers(words: list[str], word: str) -> bool:
    """Whether a value of `bind` with these words listens at this one's address."""
    address = word.removeprefix("-")
    wildcards = ("::", "::*") if ":" in address else ("0.0.0.0", "*")
    return any(each.removeprefix("-") in (address, *wildcards) for each in words)


def addresses_for_members(config: Config) -> list[str]:
    """Like `addresses_to_bind`, for `member_bind`."""
    return _addresses_in(member_bind(config))


def _addresses_in(bind: str) -> list[str]:
    words = bind.split() or ["127.0.0.1"]
    found = []
    for word in words:
        address = {"*": "0.0.0.0", "::*": "::"}.get(word.removeprefix("-"), word.removeprefix("-"))
        if not word.startswith("-") or _has(address):
            found.append(address)
    if not found:
        raise StartError(f"bind {' '.join(words)}: this machine has none of these addresses")
    return found


def _has(address: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as tried:
            tried.bind((address, 0))
    except OSError:
        return False
    return True


def _share_port(listener: socket.socket, *, shared: bool) -> None:
    with IfSupported():  # otherwise a second process finds the port taken, and says so
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, int(shared))


def _listen(address: str, port: int, backlog: int, parameter: str, *, shared: bool) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        listener = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:  # as on a kernel without IPv6
        raise StartError(f"cannot listen on {address}:{port}: {error.strerror}; check bind") from error
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _share_port(listener, shared=shared)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.setblocking(False)
        listener.bind((address, port))
        listener.listen(backlog)
    except OSError as error:
        listener.close()
        option = "--port" if parameter == "port" else parameter
        taken = error.errno == errno.EADDRINUSE
        hint = f" (something listens there already; choose another {option})" if taken else ""
        kind = PortTaken if taken else StartError
        raise kind(f"cannot listen on {address}:{port}: {error.strerror}{hint}") from error
    return listener


def allow_clients(wanted: int, reserved: int = 0) -> int:
    """Raises this process's limit on open files as far as `wanted` clients need and the system allows.

    Args:
        reserved: descriptors that clients must leave free, besides OWN_DESCRIPTORS.
    Returns:
        The number of clients that the limit allows, at most `wanted`.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return wanted
    needed = wanted + OWN_DESCRIPTORS + reserved
    if soft < needed:
        raised = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
        if raised > soft:
            try:
                resource.setrlimit(resource.RLIMIT_NOFILE, (raised, hard))
                soft = raised
            except (ValueError, OSError) as error:  # some containers refuse even the hard limit
                log.warning("the limit on open files stays at %d: %s", soft, error)
    return max(1, min(wanted, soft - OWN_DESCRIPTORS - reserved))
