"""Lets members and administrators into a process that has reached `maxclients`, or has no memory for more.

Nobody knows at `accept` who is connecting. So a full process takes a few more connections on trial, and their
requests decide. An application gets Redis's error at its first PING or request for data. An administrator may
go on with everything else. Members and Grapevine's tools may do anything.

ACL rules are checked first, and this grants no permission. A client that poses as a member gains one place.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from node.config.security_parameters import read_networks
from node.engine.requests.reply import POLL_NAME, ROUTER_NAME
from node.network.client_networks import host_of
from node.network.listeners import allow_clients

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.requests.registry import Command
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump

FULL: Final = b"ERR max number of clients reached"
PLACES_MAX: Final = 256
PLACES_MIN: Final = 16  # if the system allows no more open files, these come from the process's own reserve
LEAVERS_MAX: Final = 4_000  # clients that have closed, and whose requests still wait, take no place either
MEMBERS_SHARE: Final = 0.75  # members keep their places, so they must leave some to administrators
SILENCE_MS: Final = 1_000  # some clients wait for the error before they send anything
IDLE_MS: Final = 100  # a connection that is setting itself up keeps its place for so long between requests
# A router sets this name and then ROUTER_NAME, in one HELLO, on a connection that serves all its clients.
SHARED_NAME: Final = b"grapevine-shared"

_NOTE: Final = "overflow"  # engine/requests/overflow.pxd looks for it
MEMBER_COMMANDS: Final = frozenset(
    {"replconf", "psync", "sync", "relay", "invalidated", "ft._shard", "cluster|syncslots", "follow|sync"}
)
_OF_APPLICATIONS: Final = frozenset({"read", "write", "pubsub", "scripting", "transaction", "blocking"})
_CHECKS: Final = frozenset({"ping", "echo", "dbsize"})  # a pool must not think that its connection is usable


class Rank(enum.IntEnum):
    """What a connection has shown itself to be. The lowest gives up its place first."""

    UNKNOWN = 0
    ADMINISTRATOR = 1
    MEMBER = 2


def _is_of_tool(command: Command, words: list[bytes]) -> bool:
    """Whether Grapevine's tools send this request, and applications do not."""
    if command.name == "hello":
        return POLL_NAME in words or words[1:] == [b"DATABASES"]
    if command.name == "grapevine":
        return words[1].upper() != b"ACT-AS"
    return command.name.startswith("backup|")


def _rank_after(rank: int, command: Command, words: list[bytes]) -> int | None:
    """The rank of a logged-in connection after a request that is no tool's, or None if that ends it."""
    if command.name == "hello":
        if SHARED_NAME in words:
            return Rank.MEMBER
        if ROUTER_NAME in words:  # it would serve one client that waits or watches
            return None
    elif command.name == "grapevine":
        pass  # ACT-AS is a router's login, on any of its connections
    elif command.name in MEMBER_COMMANDS:
        return Rank.MEMBER
    elif command.name == "info" or "admin" in command.spec.flags:
        return Rank.ADMINISTRATOR
    elif command.name in _CHECKS:
        return rank if rank == Rank.ADMINISTRATOR else None
    elif not _OF_APPLICATIONS.isdisjoint(command.spec.categories):
        return None
    return rank


class Overflow:
    """The connections of one pump beyond `maxclients`.

    Args:
        reserved: descriptors that they must leave free, as for `allow_clients`.
    """

    def __init__(self, config: Config, pump: Pump, reserved: int = 0) -> None:
        self._pump = pump
        self._ranks = pump.overflow_sessions  # the pump removes those that it closes
        self._reserved = reserved
        self._places = PLACES_MIN
        config.on_change("maxclients", lambda _: self._count_places(config.integer("maxclients")))

    def makes_room(self, protocol: object) -> bool:
        """Whether one more connection can come on trial. It may close an idle one for that.

        Args:
            protocol: that of the listener, as for Pump.listen.
        """
        if protocol is not None and not getattr(protocol, "speaks_resp", False):
            return False
        if len(self._ranks) < self._places:
            return True
        idle_since_ms = self._pump.engine.monotonic_now_ms - IDLE_MS
        idle = [
            each
            for each, rank in self._ranks.items()
            if rank < Rank.MEMBER and not each.blocked and each.active_ms <= idle_since_ms
        ]
        if not idle:
            return False
        self._turn_away(min(idle, key=self._worth))
        return True

    def add(self, session: Session) -> None:
        """Puts a new connection on trial."""
        self._ranks[session] = Rank.UNKNOWN
        begin_trial(session, self._refusal)

    def review(self) -> None:
        """Gives free places within `maxclients` to these connections, and closes the silent ones."""
        now_ms = self._pump.engine.monotonic_now_ms
        for session in sorted(self._ranks, key=self._worth, reverse=True):
            if session not in self._ranks or session.closing or self._admits(session):
                continue
            has_asked = session.command_count or session.output_bytes or session.stalled
            if not has_asked and now_ms - session.created_ms >= SILENCE_MS:
                self._turn_away(session)

    def _refusal(self, session: Session, command: Command, words: list[bytes]) -> bytes | None:
        """The engine asks this before each request of a connection on trial."""
        if self._admits(session) or not (session.authenticated or session.engine.default_user.open):
            return None
        # The name counts too, because a halted process answers HELLO without asking here.
        is_tool = session.name == POLL_NAME or _is_of_tool(command, words)
        is_ours = is_tool or session.name == ROUTER_NAME
        rank = Rank.MEMBER if is_ours else _rank_after(self._ranks[session], command, words)
        if rank == Rank.MEMBER and not self._has_place_for_member():
            rank = Rank.ADMINISTRATOR if is_tool else None
        if rank is None:
            self._pump.count_rejection(session.address)
            return FULL
        self._ranks[session] = rank
        if rank == Rank.MEMBER:
            end_trial(session)
        return None

    def _admits(self, session: Session) -> bool:
        if not self._pump.has_room(session.address):
            return False
        self._pump.admit(session)
        end_trial(session)
        return True

    def _turn_away(self, session: Session) -> None:
        self._pump.count_rejection(session.address)
        self._pump.close(session, "there is no capacity for more clients", b"-%b\r\n" % FULL)

    def _worth(self, session: Session) -> tuple[int, int]:
        return self._ranks[session], session.active_ms

    def _has_place_for_member(self) -> bool:
        return sum(rank == Rank.MEMBER for rank in self._ranks.values()) < MEMBERS_SHARE * self._places

    def _count_places(self, max_clients: int) -> None:
        spare = allow_clients(max_clients + PLACES_MAX + LEAVERS_MAX, self._reserved) - max_clients
        self._places = max(PLACES_MIN, min(spare, PLACES_MAX))
        self._pump.uncounted_leavers_max = max(spare - PLACES_MAX, 0)


def is_for_operators(session: Session, command: Command, words: list[bytes]) -> bool:
    """Whether the request is a tool's, or at least no application's PING or request for data."""
    is_tool = session.name == POLL_NAME or _is_of_tool(command, words)
    return is_tool or _rank_after(Rank.UNKNOWN, command, words) is not None


def begin_trial(session: Session, refusal: Callable[[Session, Command, list[bytes]], bytes | None]) -> None:
    """Makes the engine ask `refusal` before each request. An error from that ends the connection."""
    session.notes = {**(session.notes or {}), _NOTE: refusal}


def end_trial(session: Session) -> None:
    """The opposite of `begin_trial`."""
    if session.notes is not None:
        session.notes.pop(_NOTE, None)
        session.notes = session.notes or None  # the hot path looks no further


def watch_priority(config: Config, pump: Pump) -> None:
    """Applies `priority-subnets` and `maxclients-reserved`, also to the clients that are connected."""

    def apply_subnets(_value: object) -> None:
        networks = read_networks(config.text("priority-subnets"))

        def has_priority(address: str) -> bool:
            host = host_of(address)
            return host is not None and any(host in each for each in networks)

        pump.has_priority = has_priority if networks else None
        pump.priority_clients.clear()
        if networks:
            accepted = {each for each in pump.sessions.values() if each.local_address}
            accepted -= pump.overflow_sessions.keys()
            pump.priority_clients.update(each for each in accepted if has_priority(each.address))

    config.on_change("priority-subnets", apply_subnets)
    config.on_change("maxclients-reserved", lambda count: setattr(pump, "reserved_clients", count))
