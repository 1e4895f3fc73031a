"""Server-side Flask sessions: any web server can handle any request, and a logout applies to all of them.

app.session_interface = CacheSessions(Cache(connect(), strict=True))
"""

from __future__ import annotations

import secrets
from copy import deepcopy
from typing import Any

from cache import Cache, connect
from flask import Flask, Request, Response, session
from flask.sessions import SecureCookieSession, SessionInterface


class CacheSession(SecureCookieSession):
    """The object behind Flask's `session`."""

    def __init__(self, session_id: str, data: dict[str, Any] | None = None) -> None:
        super().__init__(data or {})
        self.id = session_id
        self.new = data is None
        self.stored = deepcopy(data)


class CacheSessions(SessionInterface):
    """Keeps a session for `PERMANENT_SESSION_LIFETIME` after the last request that used it.

    If two requests change one session concurrently, the last write wins.
    """

    def __init__(self, cache: Cache) -> None:
        self._cache = cache

    def open_session(self, app: Flask, request: Request) -> CacheSession:
        session_id = request.cookies.get(self.get_cookie_name(app), "")
        data = self._cache.get(f"session:{session_id}") if session_id else None
        if data is None:  # never adopt an id that the browser chose (session fixation)
            return CacheSession(secrets.token_urlsafe(32))
        return CacheSession(session_id, data)

    def save_session(self, app: Flask, session: Any, response: Response) -> None:
        name, key = self.get_cookie_name(app), f"session:{session.id}"
        where = {"domain": self.get_cookie_domain(app), "path": self.get_cookie_path(app)}
        if session.accessed:
            response.vary.add("Cookie")
        if not session:
            if not session.new:
                self._cache.delete(key)
                response.delete_cookie(name, **where)
            return
        # Only a new session creates its key, so a request that overlaps with a logout cannot undo it.
        life = app.permanent_session_lifetime
        if session.modified or session != session.stored:
            alive = self._cache.set(key, dict(session), ttl=life.total_seconds(), xx=not session.new)
        else:  # writing the data back would undo the changes of other requests
            alive = session.accessed and self._cache.client.pexpire(key, life)
        if alive:
            response.set_cookie(
                name, session.id, httponly=True, secure=self.get_cookie_secure(app),
                samesite=self.get_cookie_samesite(app) or "Lax",
                expires=self.get_expiration_time(app, session),
                **where,
            )  # fmt: skip


def make_app(cache: Cache) -> Flask:
    """Returns a demo app that counts the visits of each session."""
    app = Flask(__name__)
    app.session_interface = CacheSessions(cache)

    @app.get("/")
    def visits() -> str:
        session["visits"] = session.get("visits", 0) + 1
        return f"visit {session['visits']}\n"

    @app.post("/leave")
    def leave() -> str:
        session.clear()
        return "bye\n"

    return app


if __name__ == "__main__":
    make_app(Cache(connect(), strict=True)).run(port=8000)
