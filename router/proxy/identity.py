"""What the clients of one node connection have in common, and the commands that set it up."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from client.login import present_login
from client.resp import encode_command
from node.acl.users import DEFAULT
from node.engine.requests.reply import ROUTER_NAME
from node.engine.structures.whole_databases import prefix_of
from node.network.overflow import SHARED_NAME

if TYPE_CHECKING:
    from node.engine.data.database_layout import DatabaseLayout


@dataclass(frozen=True, slots=True)
class Identity:
    """What clients must have in common to share connections.

    Attributes:
        name, password: from AUTH. The name is empty if the client has not logged in. The password is None
            for a login by certificate, or if it has ended: the router then logs in as itself, and acts as
            that user.
        resp: the protocol version.
        reads: read-only requests go to replicas.
        database: the number of the selected database.
        whole: that database is whole, not spread.
        layout: the databases of the client's port, unless the cluster has set `spread-databases`. None for
            memcached clients, and for the router's own requests.
        tracking: the client's CLIENT TRACKING commands. A tracking client shares no connections.
        owner: the id of that tracking client; else 0.
        imports: CLIENT IMPORT-SOURCE is on.
        no_touch: CLIENT NO-TOUCH is on.
    """

    name: bytes = b""
    password: bytes | None = field(default=b"", repr=False)
    resp: int = 2
    reads: bool = False
    database: int = 0
    whole: bool = False
    layout: DatabaseLayout | None = None
    tracking: tuple[tuple[bytes, ...], ...] = ()
    owner: int = 0
    imports: bool = False
    no_touch: bool = False

    def greeting(
        self,
        *,
        reading: bool = False,
        connection: int = 0,
        shared: bool = False,
        state_first: bool = False,
        is_off: bool = False,
    ) -> list[bytes]:
        """The commands that set up a connection. The first and the last three may fail.

        The first leaves the counting and limiting of requests to us. The last three set the connection's
        name, with HELLO because every user may send that; tell the layout; and check that the node
        responds, because the kernel accepts connections for a paused process.

        Args:
            connection: the node's client id of the connection that receives the invalidations.
            shared: it serves all clients, so a node admits it beyond its maxclients.
            state_first: the router sets the state as itself, and then logs in as the user. If that login
                fails, the connection has the router's rights, and must be closed.
            is_off: the user has been disabled since its clients logged in.
        """
        own = present_login()
        commands = [encode_command("HELLO", "ROUTER")]
        if own.password and (state_first or self.password is None):
            commands.append(encode_command("AUTH", own.user or DEFAULT, own.password))

        login = []
        if self.password is None:
            login.append(encode_command("GRAPEVINE", "ACT-AS", self.name, *["KEPT"] * is_off))
        elif self.name or state_first:
            login.append(encode_command("AUTH", self.user, self.password))

        state = [encode_command("HELLO", self.resp)] if self.resp != 2 else []
        state += [encode_command(*words) for words in self.state(reading=reading, connection=connection)]
        commands += state + login if state_first else login + state
        return commands + self._introduction(shared=shared)

    def state(self, *, reading: bool = False, connection: int = 0) -> list[list[bytes]]:
        """The commands of the greeting that a user may lack."""
        commands = []
        if reading:
            commands.append([b"READONLY"])
        elif self.imports:
            commands.append([b"CLIENT", b"IMPORT-SOURCE", b"ON"])
        if self.no_touch:
            commands.append([b"CLIENT", b"NO-TOUCH", b"ON"])

        if self.whole or self.database:
            commands.append(self.selection)
        for words in map(list, self.tracking):
            if (at := redirect_at(words)) is not None:
                words[at] = b"%d" % connection
            commands.append(words)
        return commands

    def _introduction(self, *, shared: bool) -> list[bytes]:
        claim = ("SETNAME", SHARED_NAME) if shared else ()
        naming = encode_command("HELLO", self.resp, *claim, "SETNAME", ROUTER_NAME)
        if (layout := self.layout) is None:
            return [naming, encode_command("HELLO"), encode_command("HELLO")]
        told = ("DATABASES", layout.count, len(layout.spread), int(layout.isolated), 0)
        return [naming, encode_command("HELLO", "ROUTER", *told), encode_command("HELLO")]

    def change_from(self, before: Identity) -> list[bytes]:
        """The commands that bring a connection from another database. They end as the greeting does."""
        commands = []
        if before.whole:
            commands.append(encode_command("CLIENT", "PREFIX", ""))
        elif before.database and self.whole:
            commands.append(encode_command("SELECT", 0))
        return [*commands, encode_command(*self.selection), *self._introduction(shared=False)]

    @property
    def user(self) -> bytes:
        """The name of the user whose rules apply."""
        return self.name or DEFAULT.encode()

    @property
    def selection(self) -> list[bytes]:
        """The command that takes a node connection into the selected database."""
        if self.whole:
            return [b"CLIENT", b"PREFIX", prefix_of(self.database)]
        return [b"SELECT", b"%d" % self.database]

    @property
    def may_read_stale(self) -> bool:
        """Whether the hot-key cache and its replicas may answer. An attribute not named here forbids it."""
        return self == Identity(
            self.name, self.password, self.resp, self.reads, self.database, self.whole, self.layout
        )

    @property
    def broadcasts(self) -> bool:
        """Whether tracking uses BCAST, so that the client may cache keys that it has not read here."""
        return any(word.lower() == b"bcast" for words in self.tracking[-1:] for word in words)

    @property
    def connects_on_demand(self) -> bool:
        """Whether it needs only the nodes that it uses: the others track no key for it."""
        return bool(self.owner) and not self.broadcasts

    @property
    def redirects(self) -> bool:
        """Whether tracking uses REDIRECT, so that another client receives the invalidations."""
        return any(redirect_at(words) is not None for words in self.tracking)


def redirect_at(words: Sequence[bytes]) -> int | None:
    """The index of REDIRECT's argument in a CLIENT TRACKING command; None without REDIRECT."""
    at = 3
    while at + 1 < len(words) and words[at].lower() != b"redirect":
        at += 2 if words[at].lower() == b"prefix" else 1
    return at + 1 if at + 1 < len(words) else None
