"""Makes a side refuse writes until further notice. A pause would not do, because it expires. No I/O.

A fence carries the ticket of the switch that holds it, so one source hands its writes to one follower only.

Grapevine has FOLLOW FENCE. Any other server is configured to require more replicas than it can have. Its
replicas get that setting too, so a failover does not lift the fence. Before Redis 7 scripts ignore the
setting, so a single server is also *sealed*: it becomes the replica of an address that never answers.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count
from random import Random
from typing import Final, NamedTuple

from client.errors import Failed
from client.inspection.node_view import NodeView
from client.resp import ErrorReply, Reply
from deploy.following.actions import Request, Sleep, Steps, call, read_progress, send, send_follow
from deploy.following.side import SEAL, Layout, Words
from foundation.slots import slot_of

REPLICAS: Final = "min-replicas-to-write"
LAG: Final = "min-replicas-max-lag"
# A fenced server's value is FENCE + ticket * PER_TICKET + its own value. Lifting it by hand drops the ticket.
FENCE: Final = 1_000_000
PER_TICKET: Final = 1_000
LAG_WAS_OFF: Final = 500  # added to the own value: a lag of 0 turns the rule off, so the fence changes it too
TICKET_MAX: Final = 2_000_000  # the value is a 32-bit integer
DEFAULT_LAG_S: Final = 10
LOCK_NAME: Final = "grapevine-fence"
LOCK_TRIES: Final = 20
LOCK_PAUSE_MS: Final = (5, 100)
READ: Final[Sequence[Words]] = (("CONFIG", "GET", REPLICAS), ("CONFIG", "GET", LAG))


class Holder(NamedTuple):
    """The holder of a fence. `ticket`: 0 unless it is a switch. `writes_to`: '' if the side cannot store
    it."""

    ticket: int
    writes_to: str = ""


def scripts_pass(side: Layout) -> bool:
    """Whether scripts ignore REPLICAS there."""
    majors = (node.info.get("redis_version", "").partition(".")[0] for node in side.nodes if not node.version)
    return any(major.isdecimal() and int(major) < 7 for major in majors)


def fence_of(side: Layout, rng: Random) -> ClusterFence | ServerFence:
    return ClusterFence(side) if side.is_grapevine else ServerFence(side, rng)


@dataclass(frozen=True, slots=True)
class ClusterFence:
    """The fence of a Grapevine cluster. Methods and arguments are those of ServerFence."""

    old: Layout

    def holders(self) -> Steps[set[Holder] | None]:
        newest = (yield from read_progress(self.old)).newest
        if newest.mode == "following":
            raise Failed(
                f"{self.old.side} takes no writes, because it follows {newest.writes_to}. Finish there first,"
                " or follow that source instead"
            )
        return {Holder(int(newest.ticket or 0), newest.writes_to)} if newest.mode == "fenced" else set()

    def close(self, tickets: Sequence[int], writes_to: str, *, beside_others: bool = False) -> Steps[None]:
        if not beside_others:
            yield from send_follow(self.old, "FENCE", writes_to, *self._showing(tickets))

    def lift(self, tickets: Sequence[int], *, beside_others: bool = False) -> Steps[None]:
        if not beside_others:
            yield from send_follow(self.old, "STOP", "FORCE", *self._showing(tickets))

    def save(self) -> Steps[list[str]]:
        """Does nothing: the voters have already stored the fence."""
        yield from ()
        return []

    def _showing(self, tickets: Sequence[int]) -> list[str]:
        return ["TICKET", *map(str, tickets)] if tickets and self.old.is_grapevine else []


class _Setting(NamedTuple):
    replicas: int
    lag_s: int

    @property
    def ticket(self) -> int | None:
        return (self.replicas - FENCE) // PER_TICKET if self.replicas >= FENCE else None


@dataclass(frozen=True, slots=True)
class ServerFence:
    """The fence of any other server or cluster. All methods can be repeated, and raise Failed."""

    old: Layout
    rng: Random

    def holders(self) -> Steps[set[Holder] | None]:
        """The holders of the fence. None if the side hides CONFIG, as hosted services do."""
        if (primary := self.old.primaries[0]).role == "replica" and not self.old.is_sealed:
            raise Failed(f"{primary.address} takes no writes, because it is a replica: name its primary")
        replies = yield from send(self.old.side, (Request(node.address, READ) for node in self.old.nodes))
        settings = [_setting(each) for each in replies]
        if settings[0] is None:
            return None
        return {Holder(each.ticket) for each in settings if each and each.ticket is not None}

    def close(self, tickets: Sequence[int], writes_to: str, *, beside_others: bool = False) -> Steps[None]:
        """Raises the fence. After a failure some nodes may have it.

        Args:
            tickets: our ticket, then those of the fences that we take over. Empty: a fence without a switch.
            beside_others: leave another holder's fence in place, without an error.
        """
        del writes_to
        ours = FENCE + (tickets[0] if tickets else 0) * PER_TICKET

        def change(found: _Setting) -> list[Words] | None:
            if found.ticket is None:
                own = min(found.replicas, LAG_WAS_OFF - 1) + (0 if found.lag_s else LAG_WAS_OFF)
            elif found.ticket in tickets:
                own = found.replicas % PER_TICKET
            else:
                return [] if beside_others else None
            lag: list[Words] = [] if found.lag_s else [("CONFIG", "SET", LAG, DEFAULT_LAG_S)]
            return [("CONFIG", "SET", REPLICAS, ours + own), *lag]

        # Fence the first node alone. Of two competing switches, the loser then touches no other node.
        yield from self._change(self.old.nodes[:1], change)
        yield from self._change(self.old.nodes[1:], change)

    def lift(self, tickets: Collection[int], *, beside_others: bool = False) -> Steps[None]:
        """Restores the nodes' own settings. `tickets`: the fences to lift; empty for any fence."""

        def change(found: _Setting) -> list[Words] | None:
            if found.ticket is None:
                return []
            if tickets and found.ticket not in tickets:
                return [] if beside_others else None
            lag_was_off, own = divmod(found.replicas % PER_TICKET, LAG_WAS_OFF)
            lag: list[Words] = [("CONFIG", "SET", LAG, 0)] if lag_was_off else []
            return [*lag, ("CONFIG", "SET", REPLICAS, own)]

        yield from self._change(self.old.nodes, change)

    def seal(self) -> Steps[None]:
        """Seals the server. It keeps its data and serves reads, but disconnects its replicas and
        followers."""
        yield from call(self.old.side, [self.old.primaries[0].address], "REPLICAOF", *SEAL)

    def unseal(self) -> Steps[None]:
        yield from call(self.old.side, [self.old.primaries[0].address], "REPLICAOF", "NO", "ONE")

    def save(self) -> Steps[list[str]]:
        """Makes the present settings survive a restart. Returns the addresses that cannot save them."""
        requests = [Request(node.address, [("CONFIG", "REWRITE")]) for node in self.old.nodes]
        results = zip(requests, (yield from send(self.old.side, requests)), strict=True)
        return [str(request.address) for request, (reply,) in results if isinstance(reply, ErrorReply)]

    def prove(self, *, scripts: bool) -> Steps[list[str]]:
        """Tests the fence with a harmless write on each primary. A write pause would block that write.

        Returns:
            warnings about writes that could not be tried.
        """
        requests = []
        for node in self.old.primaries:
            key = self._absent_key(node)
            script: list[Words] = [("EVAL", "return redis.call('del', KEYS[1])", 1, key)] if scripts else []
            requests.append(Request(node.address, [("DEL", key), *script]))
        warnings = []
        for request, replies in zip(requests, (yield from send(self.old.side, requests)), strict=True):
            for (name, *_), reply in zip(request.commands, replies, strict=True):
                if not isinstance(reply, ErrorReply):
                    raise Failed(f"{request.address} still accepts a write by {name!s} behind the fence")
                if not any(word in reply.text for word in ("NOREPLICAS", "READONLY", "unknown command")):
                    warnings.append(f"the fence of {request.address} could not be tried: {reply.text}")
        return warnings

    def _absent_key(self, node: NodeView) -> bytes:
        name = b"grapevine-fence-%032x" % self.rng.getrandbits(128)
        keys = (b"%b{%d}" % (name, number) for number in count())
        owned = {slot for first, last in node.owned for slot in range(first, last + 1)}
        return next(key for key in keys if not owned or slot_of(key) in owned)

    def _change(
        self, nodes: Sequence[NodeView], change: Callable[[_Setting], list[Words] | None]
    ) -> Steps[None]:
        """Reads and writes each node's setting in one step. `change` returns None for another's fence.

        CONFIG has no compare-and-set. So a connection names itself, and writes only if no other has that
        name. The lock ends with the connection, so a killed process neither keeps it nor writes after it.
        """
        locked: list[Words] = [("CLIENT", "SETNAME", LOCK_NAME), ("CLIENT", "LIST", "TYPE", "normal"), *READ]
        addresses = [node.address for node in nodes]
        for _ in range(LOCK_TRIES):
            requests = [Request(address, locked, partial(_writes, change)) for address in addresses]
            results = yield from send(self.old.side, requests)
            contended, failures = [], []
            for address, replies in zip(addresses, results, strict=True):
                found = _setting(replies[2:4])
                if found is None:
                    failures.append(
                        f"{address} refuses CONFIG GET {REPLICAS}: use a user that may run CONFIG"
                    )
                elif _is_contended(replies[1]):
                    contended.append(address)
                elif change(found) is None:
                    failures.append(f"another command has fenced {address}")
                errors = (each.text for each in replies[4:] if isinstance(each, ErrorReply))
                failures += [f"{address} answers CONFIG SET with: {text}" for text in errors]
            if failures:
                raise Failed(failures[0])
            if not (addresses := contended):
                return
            yield Sleep(self.rng.randint(*LOCK_PAUSE_MS))
        raise Failed(f"another cutover is changing {addresses[0]}: see its client named {LOCK_NAME}")


def _writes(change: Callable[[_Setting], list[Words] | None], replies: list[Reply]) -> Sequence[Words]:
    found = _setting(replies[2:])
    return [] if found is None or _is_contended(replies[1]) else change(found) or []


def _is_contended(clients: Reply) -> bool:
    return isinstance(clients, bytes) and clients.count(f" name={LOCK_NAME} ".encode()) > 1


def _setting(replies: Sequence[Reply]) -> _Setting | None:
    match replies:
        case [[_, bytes(replicas)], [_, bytes(lag_s)]] if replicas.isdigit() and lag_s.isdigit():
            return _Setting(int(replicas), int(lag_s))
    return None
