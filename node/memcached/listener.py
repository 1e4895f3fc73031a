"""The listening sockets for memcached clients, and the state that their connections share."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from node.config.config import StartError
from node.engine.memcached import binary, classic, listing, meta
from node.engine.memcached.conversation import Memcached
from node.memcached.answers import Answers
from node.memcached.commands import COUNTS_AS
from node.network.listeners import listening
from node.network.unix_socket import listening_at_path
from node.version import MEMCACHED_VERSION

if TYPE_CHECKING:
    from node.acl.users import Users
    from node.config.config import Config
    from node.context import NodeContext
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from node.network.client_ports import ClientPorts

_PORTS: Final = {"memcached-port": False, "memcached-tls-port": True}  # whether clients speak TLS there
_PATH: Final = "memcached-unixsocket"


def make_memcached(engine: Engine) -> Memcached:
    """Builds the state that the memcached clients of this engine share, without sockets."""
    memcached = Memcached(engine, COUNTS_AS, version=MEMCACHED_VERSION.encode())
    for module in (classic, meta, binary, listing):
        module.install(memcached)
    return memcached


def configured_memcached(engine: Engine, config: Config, users: Users) -> Memcached:
    """`make_memcached` with the logins and the limit of a node or a router."""
    memcached = make_memcached(engine)
    memcached.log_in, memcached.has_logins = users.authenticate, users.has_logins
    config.on_change("item-size-max", partial(setattr, memcached, "item_size_max"))
    return memcached


class MemcachedListeners:
    """The sockets for memcached clients, of a node or a router."""

    def __init__(self, config: Config, pump: Pump, ports: ClientPorts) -> None:
        """`ports` provides the TLS certificates."""
        self._config = config
        self._pump = pump
        self._ports = ports
        self._listeners: list[tuple[socket.socket, bool]] = []

    @property
    def wanted(self) -> list[str]:
        """The parameters that name a port or a path."""
        return [*filter(self._config.integer, _PORTS), *filter(self._config.text, [_PATH])]

    @contextmanager
    def bound(self) -> Iterator[None]:
        """Binds the configured ports. Clients are accepted only after `open`.

        Raises:
            StartError: an address cannot be bound.
        """
        shared = self._config.flag("memcached-port-shared")
        with ExitStack() as stack:
            for listener in stack.enter_context(listening_at_path(self._config, _PATH)):
                self._listeners.append((listener, False))
            for name in filter(self._config.integer, _PORTS):
                for listener in stack.enter_context(listening(self._config, name, shared=shared)):
                    self._listeners.append((listener, _PORTS[name]))
            yield

    def open(self, protocol: Any) -> None:
        """Starts accepting clients. `protocol`: as for Pump.listen."""
        for listener, secure in self._listeners:
            self._ports.open_beside(self._pump, listener, protocol, secure=secure)

    def close(self) -> None:
        """Stops accepting clients. Open connections stay."""
        for listener, _ in self._listeners:
            self._pump.unlisten(listener.fileno())


class MemcachedPort:
    """A node's memcached ports and their protocol state."""

    def __init__(self, node: NodeContext, ports: ClientPorts) -> None:
        """
        Raises:
            StartError: a memcached port is configured on a node in cluster mode.
        """
        self._node = node
        self._memcached: Memcached | None = None
        self._answers: Answers | None = None
        self._listeners = MemcachedListeners(node.config, node.pump, ports)
        if (wanted := self._listeners.wanted) and node.config.flag("cluster-enabled"):
            raise StartError(
                f"{wanted[0]}: memcached clients do not support slots and would see only this node's keys; a"
                f" router's {wanted[0]} serves all keys"
            )

    @property
    def protocol(self) -> Memcached:
        """The state that all memcached clients share, including those that come through a router."""
        if self._memcached is None:
            node = self._node
            self._memcached = configured_memcached(node.engine, node.config, node.users)
            self._memcached.ask = self._answers = Answers(node, self._memcached)
        return self._memcached

    def bound(self) -> AbstractContextManager[None]:
        """See MemcachedListeners."""
        return self._listeners.bound()

    def open(self) -> None:
        """Starts accepting clients."""
        if self._listeners.wanted:
            self._listeners.open(self.protocol)

    def close(self) -> None:
        """Stops accepting clients. Open connections stay."""
        self._listeners.close()

    def on_close(self, session: Session) -> None:
        """Called by the pump when a connection has ended."""
        if self._answers is not None:
            self._answers.port.on_close(session)

    def tick(self) -> None:
        """Runs a delayed flush_all when it is due. Call it a few times a second."""
        if self._memcached is not None:
            self._memcached.tick()
