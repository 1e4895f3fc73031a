"""Opens the client ports `port` and `tls-port`, on the same addresses, and `unixsocket`."""

from __future__ import annotations

import logging
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from node.config.config import StartError
from node.config.parameter_kinds import INT32_MAX
from node.config.service_parameters import UNIX_SOCKETS
from node.config.tls_parameters import MEMBER_FILE, TLS_PARAMETERS
from node.engine.sockets.channels import is_channel_fd
from node.engine.sockets.tls import TlsContext, TlsStream
from node.network.listeners import listening
from node.network.member_tls import member_contexts
from node.network.tcp_health import probe_every_second, retransmit_every_second, socket_retransmissions
from node.network.unix_socket import listening_at_path

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from node.engine.sockets.tunnels import Tunnel

log = logging.getLogger("grapevine.node")

_SECURE: Final = ("tls-port", "memcached-tls-port")
TUNNEL_VERSIONS: Final = ("2", "1")  # of the frames in node/engine/sockets/channels.pyx, the newest first
OTHER_VERSION: Final = "this node has tunnels of version"  # routers know the refusal by these words
TUNNELS_MAX: Final = 64  # each has up to 1 MB of buffers
TOKEN_BYTES_MAX: Final = 64
TOKEN_NOTE: Final = "tunnel token"  # in Session.notes: the secret with which a router fetches caught replies


class ClientPorts:
    """The client listeners of one process, and their TLS context.

    Attributes:
        port: the port that is announced to clients. With `port 0`, it is the tls-port, or 0 if there are only
            Unix sockets.
        protocol: as for Pump.listen; None for RESP. Set it before `open`.
    """

    def __init__(self, config: Config, pump: Pump, bind: str = "") -> None:
        """
        Args:
            bind: replaces that parameter.
        Raises:
            StartError: there is a tls-port, and its certificate or another parameter cannot be used.
        """
        self.port = 0
        self.protocol: Any = None
        self._config = config
        self._pump = pump
        self._bind = bind
        self._plain: list[socket.socket] = []
        self._secure: list[socket.socket] = []
        self._local: list[socket.socket] = []
        self._has_paths = any(map(config.text, UNIX_SOCKETS))
        self._secure_port = 0
        self._secure_stack = ExitStack()
        self._others: list[tuple[Pump, socket.socket]] = []
        self._tunnels: dict[bytes, tuple[Tunnel, int]] = {}  # by token, with their sockets
        self._tls: TlsContext | None = None
        self._members = member_contexts(config)
        self._bound = self._open = False
        self._reachable = False  # only a change may be refused for shutting clients out, never the start
        names = [each.name for each in TLS_PARAMETERS]
        config.require(names, self._wanted_context, now=False)
        config.watch(names, self._renew)

    @contextmanager
    def bound(self) -> Iterator[None]:
        """Binds the ports. Clients are accepted only after `open`.

        Raises:
            StartError: an address cannot be bound.
        """
        with ExitStack() as stack:
            stack.callback(self._close_secure)
            self._bind_secure()
            self._local = stack.enter_context(listening_at_path(self._config, "unixsocket"))
            if self._config.integer("port") or not (self._secure or self._has_paths):
                self._plain = stack.enter_context(listening(self._config, bind=self._bind))
            if by_tcp := self._plain or self._secure:
                self.port = int(by_tcp[0].getsockname()[1])
            if self._plain:
                self._config.settle("port", self.port)  # with a tls-port, 0 would mean "no plain port"
            self._bound = True
            yield

    def open(self) -> None:
        """Starts accepting clients."""
        self._open = True
        for listener in (*self._plain, *self._local):
            self._pump.listen(listener.fileno(), protocol=self.protocol)
        for listener in self._secure:
            self._pump.listen(listener.fileno(), self._tls, self.protocol)

    def close(self) -> None:
        """Stops accepting clients. Open connections stay."""
        self._open = False
        for listener in (*self._plain, *self._local, *self._secure):
            self._pump.unlisten(listener.fileno())

    @property
    def is_secure_beside(self) -> bool:
        """Whether additional listeners use TLS: without a plain port, or if its members use nothing else."""
        return not self._plain or bool(self._secure and self._config.text(MEMBER_FILE))

    def open_beside(
        self, pump: Pump, listener: socket.socket, protocol: Any = None, *, secure: bool | None = None
    ) -> None:
        """Starts accepting clients on an additional listener of this process.

        Args:
            secure: whether its clients use TLS; None: see `is_secure_beside`.
        """
        if secure or (secure is None and self.is_secure_beside):
            pump.listen(listener.fileno(), self._tls, protocol)
            self._others.append((pump, listener))
        else:
            pump.listen(listener.fileno(), protocol=protocol)

    def begin_tunnel(self, session: Session, version: str) -> None:
        """Makes a router's connection a tunnel, once the reply to its running command is sent.

        A channel gets no rights from the tunnel. It is a new client of a port, from the router's host.

        Raises:
            ValueError: the reason why this connection cannot become one.
        """
        if version not in TUNNEL_VERSIONS:
            raise ValueError(f"{OTHER_VERSION} {' and '.join(TUNNEL_VERSIONS)} only")
        if session.fd < 0 or is_channel_fd(session.fd) or session.on_drained is not None:
            raise ValueError("a tunnel needs a connection of its own, directly to the node")
        if self._pump.tunnels.count >= TUNNELS_MAX:
            raise ValueError(f"this node has {TUNNELS_MAX} tunnels already")
        retransmit_every_second(session.fd)
        probe_every_second(session.fd)  # the blocked pops of a tunnel that has ended would swallow jobs
        session.on_drained = self._take_over

    def _take_over(self, session: Session) -> None:
        if self._pump.tunnels.count >= TUNNELS_MAX:  # others have asked in the same turn
            self._pump.close(session, f"this node has {TUNNELS_MAX} tunnels already")
            return

        fd, token = session.fd, (session.notes or {}).get(TOKEN_NOTE)
        try:
            tunnel = self._pump.tunnels.take_over(self._pump, session)
        except MemoryError:
            self._pump.close(session, "no memory for a tunnel")
            return
        tunnel.on_open = self._accept_channel

        if token is not None and token not in self._tunnels:
            tunnel.keep_replies()
            tunnel.on_close = partial(self._forget_tunnel, token)
            self._tunnels[token] = tunnel, fd

    def _forget_tunnel(self, token: bytes, _reason: str) -> None:
        del self._tunnels[token]

    def caught_replies(self, token: bytes, offset_bytes: int) -> bytes | None:
        """What a tunnel has sent from that offset on, as far as it is kept.

        Returns None if TCP has nothing to resend there, or the tunnel has ended.
        """
        if token not in self._tunnels:
            return None
        tunnel, fd = self._tunnels[token]
        return tunnel.replies_from(offset_bytes) if socket_retransmissions(fd) else None

    def _accept_channel(self, fd: int, secure: bool) -> bool:
        listeners, port = (self._secure, self._secure_port) if secure else (self._plain, self.port)
        return bool(listeners) and self._pump.accept_channel(fd, listeners[0].fileno(), port)

    def _close_secure(self) -> None:
        self._secure_stack.close()

    def _bind_secure(self) -> None:
        """Switches to the configured tls-port. The old one stays if the new one cannot be bound."""
        wanted = self._config.integer("tls-port")
        if wanted == self._secure_port:
            return
        opened: list[socket.socket] = []
        with ExitStack() as stack:
            if wanted:
                opened = stack.enter_context(listening(self._config, "tls-port", bind=self._bind))
            for listener in self._secure:
                self._pump.unlisten(listener.fileno())
            self._secure_stack.close()
            self._secure_stack = stack.pop_all()
        self._secure, self._secure_port = opened, wanted
        if self._open:
            self.open()

    def _wanted_context(self) -> tuple[TlsContext | None, str]:
        """The context for the TLS ports, if there are any, and why it allows no handshake ('' if it does).

        Raises:
            ValueError: the settings are unusable.
        """
        config = self._config
        if self._bound and not (self._plain or self._has_paths or config.integer("tls-port")):
            raise ValueError("tls-port 0: there is no other port, so no client could connect")
        if not (secure := [name for name in _SECURE if config.integer(name)]):
            return None, ""
        if not config.text("tls-cert-file") or not config.text("tls-key-file"):
            raise ValueError(f"{secure[0]} needs tls-cert-file and tls-key-file")

        context = listener_context(config)
        if self._members is not None:
            self._members[0].admit_at(context)
        failure = self._handshake_failure(context) if config.is_member else ""
        if failure and self._reachable:
            raise ValueError(failure)
        return context, failure

    def _renew(self) -> None:
        """Reloads the TLS settings for new connections. Open connections keep the old certificate.

        Raises:
            ValueError: the settings are unusable. The previous ones stay in effect.
        """
        context, failure = self._wanted_context()
        if failure:
            log.warning("%s", failure)
        if context is not None:
            self._tls = context
        self._reachable = not failure
        if self._bound:
            try:
                self._bind_secure()
            except StartError as reason:
                raise ValueError(str(reason)) from None
        if self._tls is not None:
            for listener in self._secure if self._open else ():
                self._pump.renew_tls(listener.fileno(), self._tls)
            for pump, listener in self._others:
                pump.renew_tls(listener.fileno(), self._tls)

    def _handshake_failure(self, context: TlsContext) -> str:
        """Why this context turns down a client's first message; '' if they agree on a version and a cipher.

        Where members and the command line depend on TLS, their offer counts, which lacks some rare ciphers.
        """
        config = self._config
        try:
            server, client = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
            with server, client:
                has_tls_members = config.flag("tls-cluster") or not config.integer("port")
                if has_tls_members and self._members is None:
                    client.sendall(_client_hello())
                else:
                    TlsStream(context, client.fileno()).shake_hands()
                TlsStream(context, server.fileno(), accepts=True).shake_hands()
        except ConnectionError as reason:
            return (
                f"a trial handshake fails ({reason}): choose common tls-protocols, tls-ciphers and"
                " tls-ciphersuites that suit each other and the key of tls-cert-file"
            )
        except OSError as reason:
            raise ValueError(f"cannot try a TLS handshake: {reason}") from None
        return ""


def listener_context(config: Config, *, verifies: bool = True) -> TlsContext:
    """The context for clients. Unless it `verifies`, it asks for no certificate. Raises ValueError."""
    try:
        return TlsContext(
            cert_file=config.text("tls-cert-file"),
            key_file=config.text("tls-key-file"),
            key_password=config.text("tls-key-file-pass"),
            ca_file=config.text("tls-ca-cert-file"),
            ca_dir=config.text("tls-ca-cert-dir"),
            auth_clients=config.text("tls-auth-clients") if verifies else "no",
            protocols=config.text("tls-protocols"),
            ciphers=config.text("tls-ciphers"),
            suites=config.text("tls-ciphersuites"),
            prefer_server=config.flag("tls-prefer-server-ciphers"),
            caching=config.flag("tls-session-caching"),
            cache_size=min(config.integer("tls-session-cache-size"), INT32_MAX),
            cache_timeout_s=min(config.integer("tls-session-cache-timeout"), INT32_MAX),
        )
    except OSError as reason:
        raise ValueError(str(reason)) from None


def _client_hello() -> bytes:
    """The first message of a connection by client/tls.py."""
    sent = ssl.MemoryBIO()
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), sent, server_hostname="trial")
    with suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return sent.read()
