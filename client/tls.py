"""The TLS settings that new connections use: one for the process, with an override per task."""

from __future__ import annotations

import os
import select
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

import trio

from client.errors import Obstacle, Reason, obstacle_of, reason_of
from client.host_names import resolving

type Stream = "trio.SocketStream | trio.SSLStream[trio.SocketStream]"

type Detour = Callable[[str, int], Awaitable[trio.SocketStream]]

MEMBER_NAME: Final = "member.grapevine.invalid"  # the server name (SNI) of the members' own certificate
CERTIFICATE_EXPIRED: Final = 10  # OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED
# Where Debian and Fedora keep the system's CAs.
SYSTEM_BUNDLES: Final = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt")

_present: ssl.SSLContext | None = None
_detour: Detour = trio.open_tcp_stream
_of_task: ContextVar[tuple[ssl.SSLContext | None] | None] = ContextVar(
    "TLS settings of the task", default=None
)


def present_tls() -> ssl.SSLContext | None:
    """The TLS context for new connections; None without TLS."""
    said = _of_task.get()
    return _present if said is None else said[0]


def speak_tls(context: ssl.SSLContext | None) -> None:
    """Sets the default for all new connections of this process."""
    global _present  # noqa: PLW0603  a process speaks one way with everybody
    _present = context


def trusting(
    ca_file: str = "",
    ca_dir: str = "",
    *,
    cert_file: str = "",
    key_file: str = "",
    key_password: str = "",
) -> ssl.SSLContext:
    """Builds a client TLS context.

    Whoever shows a certificate of these CAs is a node, wherever it is: a CA of one's own vouches for nobody
    else, and nodes move. The system's CAs, which count where none are named, vouch for everybody, so names
    count, too.

    Args:
        cert_file, key_file: what we show; empty: nothing.
    Raises:
        ValueError: a file cannot be used; the text names it.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    named = f"{cert_file} or {key_file}" if key_file else cert_file
    try:
        if cert_file:
            context.load_cert_chain(cert_file, key_file or None, lambda: key_password)
        named = ca_file or ca_dir
        if named:
            context.check_hostname = False
            context.load_verify_locations(ca_file or None, ca_dir or None)
        else:
            context.load_default_certs()
            for named in _system_bundles():
                context.load_verify_locations(named)
    except (OSError, ssl.SSLError) as error:
        raise ValueError(f"{named}: {failure_reason(error)}") from None
    return context


def _system_bundles() -> list[str]:
    """A Python that is not the system's, such as conda-forge's, knows only the CAs that it has brought."""
    if os.environ.keys() & {"SSL_CERT_FILE", "SSL_CERT_DIR"}:
        return []
    return [each for each in SYSTEM_BUNDLES if os.access(each, os.R_OK) and os.path.getsize(each)]


class _MemberContext(ssl.SSLContext):
    """Its connections ask for MEMBER_NAME."""


def as_member(file: str) -> ssl.SSLContext:
    """A context that shows the certificate of a `tls-member-file`, and trusts no other.

    Raises:
        ValueError: the file cannot be used; the text names it.
    """
    context = _MemberContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    try:
        context.load_cert_chain(file, password="")
        context.load_verify_locations(file)
    except OSError as error:
        raise ValueError(f"tls-member-file {file}: {failure_reason(error)}") from None
    return context


def is_for_members(context: ssl.SSLContext | None) -> bool:
    """Whether it comes from `as_member`, and so reaches no server outside the cluster."""
    return isinstance(context, _MemberContext)


def server_name(context: ssl.SSLContext, host: str) -> str:
    """The name that a connection to this host asks for."""
    return MEMBER_NAME if is_for_members(context) else host


def speak_tls_in_task(context: ssl.SSLContext | None) -> None:
    """From now on, for new connections of this task and of those that it starts."""
    _of_task.set((context,))


@contextmanager
def using_tls(context: ssl.SSLContext | None) -> Iterator[None]:
    """As `speak_tls_in_task`, until the end of the block."""
    before = _of_task.set((context,))
    try:
        yield
    finally:
        _of_task.reset(before)


def take_detour(detour: Detour) -> None:
    """From now on this process reaches nodes another way than by a connection to their address.

    Args:
        detour: connects to a host and port; raises OSError.
    """
    global _detour  # noqa: PLW0603  the same for all that it talks to
    _detour = detour


async def open_stream(host: str, port: int) -> Stream:
    """A connection to a node, with TLS if configured.

    Raises:
        OSError: it does not come about; the text says why.
    """
    with resolving(host):
        plain = await _detour(host, port)
    context = present_tls()
    if context is None:
        return plain
    secure = trio.SSLStream(plain, context, server_hostname=server_name(context, host), https_compatible=True)
    try:
        await secure.do_handshake()
    except trio.BrokenResourceError as error:
        plain.socket.close()
        text = f"no TLS connection: {failure_reason(error.__cause__ or error)}"
        raise ConnectionError(Reason(text, failure_obstacle(error))) from None
    except BaseException:
        plain.socket.close()
        raise
    return secure


def close_at_once(stream: Stream) -> None:
    """Closes immediately, without a TLS close_notify."""
    _transport(stream).socket.close()


def descriptor_of(stream: Stream) -> int:
    """That of its socket."""
    return _transport(stream).socket.fileno()


def is_closed_by_peer(stream: Stream) -> bool:
    """Whether the kernel has received the end of this open connection. Does not wait."""
    poll = select.poll()
    poll.register(_transport(stream).socket, select.POLLRDHUP)
    return bool(poll.poll(0))


def _transport(stream: Stream) -> trio.SocketStream:
    return stream.transport_stream if isinstance(stream, trio.SSLStream) else stream


def _root_of(error: BaseException) -> BaseException:
    inner = error.__cause__
    while isinstance(inner, trio.BrokenResourceError):  # a TLS stream wraps the error of its socket
        inner = inner.__cause__
    if isinstance(inner, BaseExceptionGroup):  # trio has one for each address that it has tried
        inner = inner.exceptions[0]
    return inner if isinstance(inner, OSError) else error


def failure_obstacle(error: Exception) -> Obstacle:
    """Why a connection has failed, for a decision."""
    match _root_of(error):
        case ssl.SSLCertVerificationError(verify_code=code) if code != CERTIFICATE_EXPIRED:
            return Obstacle.UNTRUSTED
        case ssl.SSLError(reason="TLSV13_ALERT_CERTIFICATE_REQUIRED"):
            return Obstacle.NEEDS_CERTIFICATE
        case ssl.SSLEOFError() | ConnectionResetError() | BrokenPipeError():
            return Obstacle.CLOSED
        case ConnectionRefusedError():
            return Obstacle.REFUSED
    return obstacle_of(reason_of(error))


def failure_reason(error: BaseException) -> str:
    """Why a connection or a file has failed, for a user."""
    error = _root_of(error)
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not accepted: {error.verify_message}"
    if isinstance(error, ssl.SSLEOFError):
        return "it closed the connection; does this port use TLS?"
    if isinstance(error, ssl.SSLError):
        return (error.reason or str(error)).replace("_", " ").lower()
    if isinstance(error, OSError) and error.errno and not isinstance(error, socket.gaierror):
        return os.strerror(error.errno)  # the numbers of TLS and of the resolver are of other kinds
    return getattr(error, "strerror", None) or str(error) or "it closed the connection"
