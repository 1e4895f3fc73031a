"""Login sessions and host checks. Pure: the caller supplies time and randomness.

The console has no permissions of its own. If clients need no password, neither do console users. The threat
is then a foreign web page in a browser that can reach the console:

    CSRF: every change needs a token, which the same-origin policy hides from that page.
    DNS rebinding: without a login, only IP addresses and names that nobody can register are accepted.

Browsers on other machines always need a login.
"""

from __future__ import annotations

import hmac
import ipaddress
from collections.abc import Callable, Container
from dataclasses import dataclass
from typing import Final

from client.login import Login

IDLE_S: Final = 1_800
SESSIONS_MAX: Final = 100  # the least recently used is dropped


@dataclass(slots=True)
class LoginSession:
    """A user's credentials, and the CSRF `token` that the page sends with every change."""

    login: Login
    token: str
    last_used_s: float = 0.0
    proven: bool = False  # it gave a password that was needed

    def knows(self, token: str) -> bool:
        return hmac.compare_digest(token.encode(), self.token.encode())


class LoginSessions:
    """Sessions by cookie. An unknown cookie gets the anonymous session.

    Args:
        make_secret: returns a new unguessable string.
    """

    def __init__(self, make_secret: Callable[[], str]) -> None:
        self._make_secret = make_secret
        self._sessions: dict[str, LoginSession] = {}
        self._nobody = LoginSession(Login(), make_secret())

    def find(self, cookie: str, now_s: float) -> LoginSession:
        session = self._sessions.get(cookie)
        if session is None:
            return self._nobody
        if now_s - session.last_used_s > IDLE_S:
            del self._sessions[cookie]
            return self._nobody
        session.last_used_s = now_s
        return session

    def enter(self, login: Login, now_s: float, *, proven: bool = True) -> str:
        """Starts a session for a verified login, and returns its cookie."""
        while len(self._sessions) >= SESSIONS_MAX:
            del self._sessions[min(self._sessions, key=lambda each: self._sessions[each].last_used_s)]
        cookie = self._make_secret()
        self._sessions[cookie] = LoginSession(login, self._make_secret(), now_s, proven)
        return cookie

    def leave(self, cookie: str) -> None:
        self._sessions.pop(cookie, None)


def is_here(address: str) -> bool:
    """Whether a client's address is this machine's own."""
    found = ipaddress.ip_address(address.partition("%")[0])
    return (getattr(found, "ipv4_mapped", None) or found).is_loopback


def is_ours(host: str, names: Container[str] = ()) -> bool:
    """Whether a Host header is safe from DNS rebinding.

    Args:
        names: others that this machine is known by.
    """
    name = host.rpartition(":")[0] if not host.endswith("]") and ":" in host else host
    name = name.removeprefix("[").removesuffix("]").lower().rstrip(".")
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return "." not in name or name.endswith(".localhost") or name in names
    return True
