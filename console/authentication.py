"""HTTP login, logout and the CSRF token check. sessions.py explains the threat model."""

from __future__ import annotations

import json
import secrets
from collections.abc import Awaitable, Callable, Collection
from contextvars import ContextVar
from typing import Any, Final
from urllib.parse import parse_qsl

import trio

from client.login import Login
from console.sessions import LoginSession, LoginSessions, is_here, is_ours
from node.monitoring.http import HttpRequest, HttpResponse, Page

WRONG_S: Final = 0.5  # until the next password may be tried
SAFE: Final = (
    (
        "Content-Security-Policy",
        "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'",
    ),
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "no-referrer"),
    ("Cache-Control", "no-store"),
)

type Json = dict[str, Any]
type Work = Callable[[LoginSession, Json], Awaitable[Json]]
"""A handler: takes the session and the request's arguments, and returns the response body."""

browser_address: ContextVar[str] = ContextVar("browser_address", default="")
"""The address that the present request came from."""

_STATUSES: Final = {"NOAUTH": 401, "WRONGPASS": 401, "NOPERM": 403}


class HttpRefusal(Exception):
    """A refused request, with its HTTP `status`."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status

    @classmethod
    def of_member(cls, failure: str) -> HttpRefusal:
        """The refusal for a member's error or silence. Its status tells a login's fault from the member's."""
        status = next((status for code, status in _STATUSES.items() if code in failure), 502)
        return cls(status, failure)


class Authentication:
    """Guards the console's handlers.

    Args:
        check: returns the reason why a login fails, or '' if it succeeds.
        names: accepted host names, besides IP addresses and names without a dot.
        admits: whether a client address is allowed without a password.
        hint: the error message for other addresses.
        proves: whether an accepted login needed its password. None: every one does.
    """

    def __init__(
        self,
        check: Callable[[Login], Awaitable[str]],
        names: Collection[str] = (),
        admits: Callable[[str], bool] = is_here,
        hint: str = "log in: access from your address requires a password",
        proves: Callable[[Login], Awaitable[bool]] | None = None,
    ) -> None:
        self._check = check
        self._proves = proves
        self._admits = admits
        self._hint = hint
        self._names = frozenset(name.lower() for name in names if name)
        self._sessions = LoginSessions(lambda: secrets.token_urlsafe(24))
        self._cookie_name = (
            f"grapevine-{secrets.token_hex(4)}"  # browsers send cookies to all ports of a machine
        )
        self._login_turn = trio.Lock()

    def pages(self) -> dict[str, Page]:
        return {"POST /console/login": self._log_in, "POST /console/logout": self._log_out}

    def guard(self, work: Work, *, changes: bool = False) -> Page:
        """Wraps a handler with the access checks. `changes`: also require the CSRF token."""

        async def page(request: HttpRequest) -> HttpResponse:
            try:
                session = self._session(request)
                if changes and not session.knows(request.headers.get("x-token", "")):
                    raise HttpRefusal(403, "this page has expired: reload it")
                arguments = dict(parse_qsl(request.query)) | (_body(request) if changes else {})
                browser_address.set(request.client)
                return answer_json(await work(session, arguments))
            except HttpRefusal as error:
                return answer_json({"error": str(error)}, error.status)

        return page

    def _session(self, request: HttpRequest) -> LoginSession:
        session = self._sessions.find(self._cookie(request), trio.current_time())
        if not session.proven:
            self._check_stranger(request)
        return session

    def _check_stranger(self, request: HttpRequest) -> None:
        """Raises HttpRefusal unless the request needs no password."""
        if not self._admits(request.client):
            raise HttpRefusal(401, self._hint)
        if not is_ours(request.headers.get("host", ""), self._names):
            raise HttpRefusal(
                403,
                "without a login the console accepts only IP addresses and host names without a dot, to"
                " prevent DNS rebinding: use an IP address, set cluster-announce-hostname or set up users",
            )

    async def _log_in(self, request: HttpRequest) -> HttpResponse:
        """Checks one password at a time and pauses after a wrong one, to slow down guessing."""
        try:
            arguments = _body(request)
        except HttpRefusal as error:
            return answer_json({"error": str(error)}, error.status)
        if not request.headers.get("content-type", "").startswith("application/json"):
            return answer_json({"error": "only JSON"}, 415)  # a cross-site form cannot send JSON
        login = Login(str(arguments.get("user", "")), str(arguments.get("password", "")))
        async with self._login_turn:
            why = await self._check(login) if login.password else "a password is needed"
            if why:
                await trio.sleep(WRONG_S)
                return answer_json({"error": why}, 401)
            proven = self._proves is None or await self._proves(login)
        if not proven:  # a user without a password accepts any, so this login opens no further door
            try:
                self._check_stranger(request)
            except HttpRefusal as error:
                return answer_json({"error": f"this user has no password; {error}"}, error.status)
        cookie = self._sessions.enter(login, trio.current_time(), proven=proven)
        kept = f"{self._cookie_name}={cookie}; Path=/; HttpOnly; SameSite=Strict"
        return HttpResponse("{}", 200, "application/json", (*SAFE, ("Set-Cookie", kept)))

    async def _log_out(self, request: HttpRequest) -> HttpResponse:
        session = self._sessions.find(self._cookie(request), trio.current_time())
        if session.knows(request.headers.get("x-token", "")):
            self._sessions.leave(self._cookie(request))
        return answer_json({})

    def _cookie(self, request: HttpRequest) -> str:
        # Other programs on this host set cookies too, and http.cookies gives up at one that it dislikes.
        cookies = (each.strip().partition("=") for each in request.headers.get("cookie", "").split(";"))
        return next((value for name, _, value in cookies if name == self._cookie_name), "")


def answer_json(body: Json, status: int = 200) -> HttpResponse:
    return HttpResponse(json.dumps(body), status, "application/json", SAFE)


def _body(request: HttpRequest) -> Json:
    try:
        arguments = json.loads(request.body or b"{}")
    except ValueError:
        raise HttpRefusal(400, "the request body is not JSON") from None
    if not isinstance(arguments, dict):
        raise HttpRefusal(400, "the request body is not a JSON object")
    return arguments
