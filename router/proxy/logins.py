"""Lets a client's connection outlive its password, as it does on one server.

The router logs in at the nodes with each client's password, also long after the client did. If that password
has been replaced, the router logs in as itself and acts as the user. It does so only for a login that a node
has accepted and that the router no longer accepts, so no new client can arrive with it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from router.proxy.node_connections import Identity


class Logins:
    """The logins that nodes have accepted, among those that clients still use."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._accepted: set[tuple[bytes, bytes | None]] = set()

    def note_accepted(self, identity: Identity) -> None:
        """A node has accepted this identity's login."""
        self._accepted.add((identity.name, identity.password))

    def keep_only(self, used: Iterable[Identity]) -> None:
        """Forgets the logins of all other identities."""
        self._accepted &= {(each.name, each.password) for each in used}

    def is_outdated(self, identity: Identity) -> bool:
        """Whether the identity's clients have logged in rightly, but could not do so again."""
        if identity.password is None or (identity.name, identity.password) not in self._accepted:
            return False
        if not identity.name:  # memcached clients have no layout, and rules of their own for logging in
            return identity.layout is not None and not self._engine.default_user.open
        name = identity.name.decode("utf-8", "surrogateescape")
        return not self._engine.context.users.accepts(name, identity.password)
