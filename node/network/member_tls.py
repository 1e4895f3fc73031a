"""TLS for connections to other nodes: when it is used, the trusted CAs and the client certificate.

    tls-replication   the stream and the snapshots from our primary   replication/wire.py
    tls-cluster       all other requests between members              client/tls.py

A member without a plain port always uses TLS for both, because it assumes that the others have none either.
So does one with a tls-member-file, whose connections then depend on no other TLS parameter.
The cluster bus does not use TLS: its datagrams are encrypted with the keys in gossip-key-file.
"""

from __future__ import annotations

import logging
import socket
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.tls import MEMBER_NAME, as_member, speak_tls, trusting
from foundation.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from node.config.config import SetError, StartError
from node.config.key_file import gossip_key_file
from node.config.tls_parameters import (
    MEMBER_FILE,
    TLS_PARAMETERS,
    asks_members_for_tls,
    member_file_of,
    shown_as_client,
)
from node.engine.sockets.pump import boottime_ms
from node.engine.sockets.tls import WANTS_READ, MemberContext, TlsContext, TlsStream

if TYPE_CHECKING:
    from node.config.config import Config

log = logging.getLogger("grapevine.node")

_FILES: Final = (  # each group of files is reloaded together
    (
        "tls-cert-file",
        "tls-key-file",
        "tls-ca-cert-file",
        "tls-client-cert-file",
        "tls-client-key-file",
    ),
    ("encryption-key-file",),
)
_POLL_INTERVAL_MS: Final = 10_000 // IDLE_BEAT_MS * IDLE_BEAT_MS  # between two checks of the files
type _Stamp = "tuple[int, int] | None"


_present: TlsContext | None = None


def present_context() -> TlsContext | None:
    """The TLS context for the pump's connections to members; None without TLS. Other connections use
    client/tls.py.
    """
    return _present


async def shake_hands(tls: TlsStream, sock: trio.socket.SocketType | socket.socket) -> None:
    """Completes the TLS handshake. Raises OSError if it fails."""
    while (wants := tls.shake_hands()) < 0:
        await tls_ready(sock, wants)


async def tls_ready(sock: trio.socket.SocketType | socket.socket, wants: int) -> None:
    """Waits until the socket is readable or writable, as TlsStream has requested with `wants`."""
    wait = trio.lowlevel.wait_readable if wants == WANTS_READ else trio.lowlevel.wait_writable
    await wait(sock.fileno())


def member_contexts(config: Config) -> tuple[MemberContext, ssl.SSLContext] | None:
    """The pump's context and Python's for a member's `tls-member-file`, if it has one. Raises StartError."""
    if not (config.is_member and (file := config.text(MEMBER_FILE))):
        return None
    try:
        spoken = as_member(file)  # first, because its error names the right parameter
        return MemberContext(file, MEMBER_NAME), spoken
    except (ValueError, OSError) as reason:
        raise StartError(str(reason)) from None


def outside_context(config: Config) -> ssl.SSLContext | None:
    """For MIGRATE to a server that is no member, as in Redis. Raises ValueError for an unusable file."""
    if not config.flag("tls-cluster"):
        return None
    certificate, key, password = shown_as_client(config)
    authorities = config.text("tls-ca-cert-file"), config.text("tls-ca-cert-dir")
    return trusting(*authorities, cert_file=certificate, key_file=key, key_password=password)


class MemberTls:
    """Builds the TLS contexts for other nodes, and rebuilds them when the configuration changes.

    Attributes:
        replication: the context for the link to a primary; None without TLS.
        to_primary: the same for client/tls.py.
    """

    def __init__(self, config: Config) -> None:
        """
        Raises:
            StartError: TLS is wanted, and a certificate or another parameter cannot be used.
        """
        self.replication: TlsContext | None = None
        self.to_primary: ssl.SSLContext | None = None
        self._config = config
        self._own = member_contexts(config)
        names = (*(each.name for each in TLS_PARAMETERS), "gossip-key-file")
        config.require(names, self._contexts, now=False)
        config.watch(names, self._renew)

    def _renew(self) -> None:
        """Rebuilds the contexts. Open connections keep their old ones.

        Raises:
            ValueError: the settings are unusable. The previous ones stay in effect.
        """
        global _present
        self.replication, self.to_primary, _present, spoken = self._contexts()
        speak_tls(spoken)

    def _contexts(
        self,
    ) -> tuple[TlsContext | None, ssl.SSLContext | None, TlsContext | None, ssl.SSLContext | None]:
        """For replication and for other requests: the pump's and Python's. Raises as `_renew`."""
        config = self._config
        only = config.integer("tls-port") > 0 and config.integer("port") == 0
        replicates = asks_members_for_tls(config, "tls-replication") or (only and config.is_member)
        is_asked = config.is_member and asks_members_for_tls(config, "tls-cluster")
        speaks = only or is_asked
        if is_asked and not gossip_key_file(config):
            raise ValueError(
                "tls-cluster does not encrypt the cluster bus, which has its own keys: set gossip-key-file,"
                " too"
            )
        if self._own is not None and member_file_of(config):
            return *self._own, *self._own

        ca = config.text("tls-ca-cert-file") or config.text("tls-ca-cert-dir")
        if not ca and (replicates or (speaks and config.is_member)):
            raise ValueError(
                "nodes that use TLS with each other need tls-ca-cert-file to verify certificates"
            )
        compiled = self._compiled() if ca and (replicates or speaks) else None
        to_primary = self._restricted() if replicates else None
        # A member that refuses new ciphers must still be heard, so here the listeners alone restrict them.
        spoken = self._context(alone=not ca) if speaks else None
        return compiled if replicates else None, to_primary, compiled if speaks else None, spoken

    def _compiled(self) -> TlsContext:
        config = self._config
        certificate, key, password = shown_as_client(config)
        try:
            return TlsContext(
                cert_file=certificate,
                key_file=key,
                key_password=password,
                ca_file=config.text("tls-ca-cert-file"),
                ca_dir=config.text("tls-ca-cert-dir"),
                protocols=config.text("tls-protocols"),
                ciphers=config.text("tls-ciphers"),
                suites=config.text("tls-ciphersuites"),
            )
        except OSError as reason:
            raise ValueError(str(reason)) from None

    def _restricted(self) -> ssl.SSLContext:
        """Obeys tls-protocols and tls-ciphers, which `_compiled` has checked. Python cannot set suites."""
        made = self._context(alone=False)
        versions = set(self._config.text("tls-protocols").lower().split())
        if versions == {"tlsv1.3"}:
            made.minimum_version = ssl.TLSVersion.TLSv1_3
        elif versions and "tlsv1.3" not in versions:
            made.maximum_version = ssl.TLSVersion.TLSv1_2
        if ciphers := self._config.text("tls-ciphers"):
            made.set_ciphers(ciphers)
        return made

    def _context(self, *, alone: bool) -> ssl.SSLContext:
        """The context for client/tls.py. `alone`: the node only connects to itself, so nothing is
        verified."""
        certificate, key, password = shown_as_client(self._config)
        made = trusting(
            self._config.text("tls-ca-cert-file"),
            self._config.text("tls-ca-cert-dir"),
            cert_file=certificate,
            key_file=key,
            key_password=password,
        )
        if alone:
            made.check_hostname = False
            made.verify_mode = ssl.CERT_NONE
        return made


async def watch_tls_files(config: Config) -> None:
    """Reloads the certificates and the encryption key soon after their files are replaced.

    If the files do not match, as in the middle of a rotation, it logs a warning and keeps the old ones. It
    then tries again at each poll, because the remedy may be an owner or a mode, also of a directory.
    """
    seen = [_stamps(config, names) for names in _FILES]
    failed = list(seen)
    while True:
        now_ms = boottime_ms()  # poll on a beat, when an idle process wakes up anyway
        await trio.sleep((next_beat_ms(now_ms, _POLL_INTERVAL_MS) - now_ms) / 1000)
        for number, names in enumerate(_FILES):
            found = _stamps(config, names)
            if found == seen[number]:
                continue
            try:  # setting a parameter to its current value reloads the files
                config.hold({names[0]: config.held(names[0])})
            except SetError as error:
                if found != failed[number]:
                    log.warning("reload failed, keeping the previous files: %s", error)
                failed[number] = found
            else:
                seen[number] = found
                log.info("%s was reloaded", names[0])


def _stamps(config: Config, names: Sequence[str]) -> list[_Stamp]:
    return [_stamp(config.text(name)) for name in names]


def _stamp(path: str) -> _Stamp:
    if not path:
        return None
    try:
        found = Path(path).stat()
    except OSError, ValueError:  # no file has that name at the moment; the loaded contents stay in use
        return None
    return found.st_ino, found.st_mtime_ns
