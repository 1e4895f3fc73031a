"""A Django session backend that follows Django's rules for concurrent creation and deletion.

SESSION_ENGINE = "django_sessions"      # this module, which must be on your import path
"""

from __future__ import annotations

from functools import cache as once
from typing import Any

from cache import Cache, connect
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError


@once
def sessions() -> Cache:
    """Returns the shared cache. It raises errors, because sessions are stored nowhere else."""
    return Cache(connect(), strict=True)


class SessionStore(SessionBase):
    """The object behind `request.session`."""

    def _key(self, session_key: str | None) -> str:
        return f"session:{session_key}"

    def load(self) -> dict[str, Any]:
        data = sessions().get(self._key(self.session_key)) if self.session_key else None
        if data is None:
            self._session_key = None  # never adopt an id that the browser chose
            return {}
        return dict(data)

    def exists(self, session_key: str) -> bool:
        return sessions().exists(self._key(session_key))

    def create(self) -> None:
        while True:
            self._session_key = self._get_new_session_key()
            try:
                self.save(must_create=True)
            except CreateError:
                continue  # the id is taken
            self.modified = True
            return

    def save(self, must_create: bool = False) -> None:
        if self.session_key is None:
            return self.create()
        data = self._get_session(no_load=must_create)
        ttl = max(self.get_expiry_age(), 0.001)  # `set_expiry` accepts a time in the past
        stored = sessions().set(
            self._key(self.session_key), data, ttl=ttl, nx=must_create, xx=not must_create
        )
        if not stored:  # the id is taken, or the user has logged out meanwhile
            raise CreateError if must_create else UpdateError
        return None

    def delete(self, session_key: str | None = None) -> None:
        if session_key or self.session_key:
            sessions().delete(self._key(session_key or self.session_key))

    @classmethod
    def clear_expired(cls) -> None:
        """Does nothing: sessions expire by their TTL."""
