"""Finds out who gets in at a port, what each may do there, and which certificate they see."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple

from chaos.lifecycle.machine import OTHER_HOST, OWN_HOST
from chaos.lifecycle.operator.owner_certificates import CLIENT_OF, name_in, showing
from client.ports import LOCAL_HOST

WAIT_S: Final = 30
PLAIN: Final = "no TLS"
PASSWORDS: Final = ("first", "second", "third")
LOGINS: Final = ("", *(f"{user} {each}" for user in ("default", "bob", "eve") for each in PASSWORDS))
COMMANDS: Final = ("DEL app:none", "DEL none", "EXISTS none", "LASTSAVE", "PUBLISH news x")  # one line each


class Visitor(NamedTuple):
    """`certificate`: its name, '' for TLS without one, or PLAIN."""

    host: str
    certificate: str


class Visit(NamedTuple):
    """`allowed`: the commands that ran, each as `LOGIN: COMMAND`."""

    certificate_seen: str
    allowed: frozenset[str]


def visit_all(port: int, certificates: Path) -> dict[Visitor, Visit]:
    """The visits of those who may do anything at all."""
    visitors = map(Visitor._make, product((LOCAL_HOST, OTHER_HOST), (PLAIN, "", *CLIENT_OF.values())))
    visits = {}
    for visitor in visitors:
        if visitor.certificate != PLAIN and Visitor(LOCAL_HOST, PLAIN) in visits:
            continue  # a plain port would wait for the end of the handshake's line
        if (visit := _visit(visitor, port, certificates)) is not None:
            visits[visitor] = visit
    return {visitor: visit for visitor, visit in visits.items() if visit.allowed}


def beyond(visits: Mapping[Visitor, Visit], limits: Iterable[Mapping[Visitor, Visit]]) -> list[str]:
    """What these visitors may do, although they may at none of the other ports, even without TLS."""
    permitted = {(visitor, each) for port in limits for visitor in port for each in port[visitor].allowed}
    return [
        f"{visitor} {each}"
        for visitor, visit in visits.items()
        for each in sorted(visit.allowed)
        if permitted.isdisjoint({(visitor, each), (Visitor(visitor.host, PLAIN), each)})
    ]


def _visit(visitor: Visitor, port: int, certificates: Path) -> Visit | None:
    """None if the visitor is turned away before any login."""
    host = LOCAL_HOST if visitor.host == LOCAL_HOST else OWN_HOST
    seen = ""
    allowed: set[str] = set()
    try:
        with ExitStack() as stack:
            sock = stack.enter_context(socket.create_connection((host, port), WAIT_S, (visitor.host, 0)))
            if visitor.certificate != PLAIN:
                sock = secure = stack.enter_context(
                    showing(certificates, visitor.certificate).wrap_socket(sock)
                )
                seen = f"{name_in(secure.getpeercert(binary_form=True) or b'')} by {secure.version()}"
            replies = stack.enter_context(sock.makefile("rb"))

            def may(command: str) -> bool:
                sock.sendall(f"{command}\r\n".encode())
                if not (reply := replies.readline()).startswith((b"+", b"-", b":")):
                    raise ConnectionResetError(reply)
                return not reply.startswith(b"-") or reply.startswith(b"-MOVED")  # that follows the rules

            for login in LOGINS:
                if not login or may(f"AUTH {login}"):
                    allowed.update(f"{login}: {each}" for each in COMMANDS if may(each))
    except OSError:
        if not allowed:
            return None
    return Visit(seen, frozenset(allowed))
