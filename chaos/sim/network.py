"""The simulated network: delivery of datagrams, and which machines can connect.

A firewall in front of a machine's bus refuses all incoming traffic, as if the process had exited, and drops
the machine's own datagrams. Clients and replicas use another port and are not affected.

Cuts have a direction and apply to some kinds of traffic. They drop packets silently, or reject connections.
A new connection needs both directions.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from chaos.sim.events import Events

TRAFFIC: Final = ("replication", "votes", "gossip")
"""Connections to client ports; leases and register rounds; the rest of the bus."""
OUTSIDE: Final = -1  # the clients' machine number, which ordinary cuts do not affect
LATE_FACTOR: Final = 20
"""A reordered datagram takes up to this many times the longest ordinary delay."""


@dataclass(frozen=True, slots=True)
class Weather:
    """How the network treats datagrams.

    Attributes:
        delay_ms: shortest and longest ordinary delay.
        loss, duplicate, late: probabilities per datagram; a late one is overtaken by many others.
    """

    delay_ms: tuple[int, int] = (1, 3)
    loss: float = 0.0
    duplicate: float = 0.0
    late: float = 0.0


@dataclass(frozen=True, slots=True)
class Uplink:
    """What lies between one machine and all others. Clients are not affected.

    Attributes:
        delay_ms: added to every packet, in each direction.
        bytes_per_s: the most that one connection carries in each direction; 0: no limit.
    """

    delay_ms: int = 0
    bytes_per_s: int = 0


NEAR: Final = Uplink()


class Network:
    """The network between machines, which are identified by number.

    Attributes:
        uplinks: of the machines that are far away, or behind a slow link.
    """

    def __init__(self, events: Events, weather: Weather) -> None:
        self.weather = weather
        self.uplinks: dict[int, Uplink] = {}
        self._events = events
        self._rng = events.rng("network")
        self._cuts: dict[tuple[int, int, str], bool] = {}  # True: the cut resets connections
        self._firewalls: dict[int, None] = {}

    def datagram(
        self, source: int, target: int, deliver: Callable[[], None], traffic: str = "gossip"
    ) -> None:
        """Calls `deliver` after a delay. The datagram may be lost or duplicated."""
        if self._cuts and (source, target, traffic) in self._cuts:
            return
        if self._firewalls and source in self._firewalls:
            return
        weather, rng = self.weather, self._rng
        copies = 2 if weather.duplicate and rng.random() < weather.duplicate else 1
        for _ in range(copies):
            if weather.loss and rng.random() < weather.loss:
                continue
            low_ms, high_ms = weather.delay_ms
            delay_ms = low_ms + int(rng.random() * (high_ms - low_ms + 1))
            if weather.late and rng.random() < weather.late:
                delay_ms += rng.randint(0, LATE_FACTOR * weather.delay_ms[1])
            delay_ms += self.path(source, target).delay_ms
            self._events.at(self._events.now_ms + delay_ms, deliver)

    def path(self, one: int, other: int) -> Uplink:
        """The uplinks of both machines, taken together."""
        if not self.uplinks or one == other or OUTSIDE in (one, other):
            return NEAR
        both = (self.uplinks.get(one, NEAR), self.uplinks.get(other, NEAR))
        limits = [each.bytes_per_s for each in both if each.bytes_per_s]
        return Uplink(sum(each.delay_ms for each in both), min(limits, default=0))

    def round_trip_ms(self) -> int:
        """A random round-trip time over a connection."""
        return self._rng.randint(*self.weather.delay_ms) + self._rng.randint(*self.weather.delay_ms)

    def passes(self, source: int, target: int, traffic: str = "replication") -> bool:
        """Whether packets pass in this direction."""
        return not self._cuts or (source, target, traffic) not in self._cuts

    def connected(self, one: int, other: int, traffic: str = "replication") -> bool:
        """Whether packets pass in both directions."""
        return not self._cuts or (self.passes(one, other, traffic) and self.passes(other, one, traffic))

    def resets(self, source: int, target: int) -> bool:
        """Whether a connection's packets in this direction are answered with a reset."""
        return self._cuts.get((source, target, "replication"), False)

    def rejects(self, target: int) -> bool:
        """Whether a firewall refuses traffic to this machine's bus."""
        return target in self._firewalls

    def put_firewall(self, target: int) -> None:
        """Puts a firewall in front of this machine's bus."""
        self._firewalls[target] = None

    def take_firewall(self, target: int) -> None:
        self._firewalls.pop(target, None)

    def cut(
        self, source: int, target: int, traffic: Iterable[str] = TRAFFIC, *, reject: bool = False
    ) -> None:
        """No such traffic from `source` reaches `target` any more."""
        for kind in traffic:
            self._cuts[source, target, kind] = reject

    def mend(self, source: int, target: int, traffic: Iterable[str] = TRAFFIC) -> None:
        for kind in traffic:
            self._cuts.pop((source, target, kind), None)

    def part(self, left: Iterable[int], right: Iterable[int], *, mend: bool = False) -> None:
        """Cut, or mend, both directions between two groups."""
        others = tuple(right)
        for one in left:
            for other in others:
                if one != other:
                    (self.mend if mend else self.cut)(one, other)
                    (self.mend if mend else self.cut)(other, one)

    def heal(self) -> None:
        """No more cuts, loss or other trouble; ordinary delays stay as they are."""
        self._cuts.clear()
        self._firewalls.clear()
        self.uplinks.clear()
        self.weather = Weather(self.weather.delay_ms)
