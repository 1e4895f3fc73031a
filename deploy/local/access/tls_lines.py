"""Tries the files that the TLS lines of a drop-in's redis.conf name."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.spec.plan import PlanError
from node.config.tls_parameters import MEMBER_FILE, shown_as_client
lazy from node.engine.sockets.tls import TlsContext, TlsStream  # loads the engine
lazy from node.network.client_ports import listener_context  # loads the engine

if TYPE_CHECKING:
    from node.config.config import Config

_HANDSHAKE_ROUNDS: Final = 4  # TLS 1.2 needs three


def check_lines(config: Config) -> None:
    """Raises PlanError if a process could not open a tls-port with these settings."""
    if not (config.text("tls-cert-file") and config.text("tls-key-file")):
        raise PlanError("tls-port needs tls-cert-file and tls-key-file: name both, or let --tls make them")
    try:
        listener_context(config)
    except ValueError as error:
        raise PlanError(str(error)) from None


def check_shared_certificate(config: Config, member_file: Path) -> None:
    """Raises PlanError if the members would refuse each other with the owner's certificates."""
    if failure := _handshake_failure(config, is_mutual=True):
        raise PlanError(
            f"the members cannot verify each other with tls-ca-cert-file ({failure}): name a"
            " tls-client-cert-file, or set tls-auth-clients no. Or start with --set"
            f" {MEMBER_FILE}={member_file}, and give that file to the members that were joined by hand"
        )


def ca_of_server(config: Config) -> str:
    """The owner's CA file if it verifies the server; '' if it is only for clients, or lacks the root."""
    return "" if _handshake_failure(config, is_mutual=False) else config.text("tls-ca-cert-file")


def _handshake_failure(config: Config, *, is_mutual: bool) -> str:
    """Why a client that trusts the owner's CA gets no connection; '' if it gets one."""
    certificate, key, password = shown_as_client(config) if is_mutual else ("", "", "")
    near, far = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    with near, far:
        try:
            client = TlsContext(
                cert_file=certificate,
                key_file=key,
                key_password=password,
                ca_file=config.text("tls-ca-cert-file"),
            )
            server = listener_context(config, verifies=is_mutual)
            ends = [TlsStream(client, near.fileno()), TlsStream(server, far.fileno(), accepts=True)]
            for end in ends * _HANDSHAKE_ROUNDS:
                end.shake_hands()
        except (ValueError, OSError) as error:
            return str(error)
    return ""
