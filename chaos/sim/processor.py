"""A processor core that takes time for a member's work on the bus, so that the simulator shows overload.

Without one, a simulated member answers any number of datagrams at once. With one, it reads them as
gossip/service.py does: all that wait, then in turns, and its timers only afterwards. The costs are rounded up
from what `grapevine bench largest` measures on real sockets.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

from chaos.sim.events import Events
from gossip.messages import Address, Envelope
from gossip.service import BACKLOG_MIN, DATAGRAMS_PER_TURN, TURNS_MAX

DATAGRAM_US: Final = 100  # to receive, handle and answer one
RECORD_US: Final = 10  # for each member and register, in a state exchange or a write of the state file
WAITING_MAX: Final = 2_500  # datagrams in the socket's buffer

type Datagram = tuple[Envelope, Address]


class Processor:
    """The core and the socket of one process.

    Args:
        handle: gets the datagrams of one turn when their time has passed.

    Attributes:
        slowdown: how many times longer all work takes, as on a core that others share. At least 1.
        arrivals: how many datagrams came in each virtual second.
    """

    def __init__(self, events: Events, handle: Callable[[list[Datagram]], None]) -> None:
        self.slowdown = 1
        self.arrivals: Counter[int] = Counter()
        self._events = events
        self._handle = handle
        self._in_socket: list[Datagram] = []
        self._read: list[Datagram] = []  # out of the socket, and not handled yet
        self._free_us = 0  # when all work so far is done

    @property
    def is_draining(self) -> bool:
        """Whether timers must wait for datagrams that have been read."""
        return bool(self._read)

    def arrive(self, datagram: Datagram) -> None:
        """Puts a datagram into the socket, unless that is full."""
        self.arrivals[self._events.now_ms // 1_000] += 1
        if len(self._in_socket) < WAITING_MAX:
            self._in_socket.append(datagram)
        if not self._read:
            self._read_socket()

    def pass_over(self, records: int) -> None:
        """Delays later datagrams by a pass over so many members and registers."""
        self._work(records * RECORD_US)

    def _read_socket(self) -> None:
        count = DATAGRAMS_PER_TURN * TURNS_MAX
        self._read, self._in_socket = self._in_socket[:count], self._in_socket[count:]
        if len(self._read) > BACKLOG_MIN:  # `without_repeats`, with the kind of message for its length
            kinds = {(each[1], type(each[0].message), len(each[0].news)): each for each in self._read}
            self._read = list(kinds.values())
        self._begin_turn()

    def _begin_turn(self) -> None:
        done_ms = self._work(min(len(self._read), DATAGRAMS_PER_TURN) * DATAGRAM_US)
        self._events.at(done_ms, self._end_turn)

    def _end_turn(self) -> None:
        turn, self._read = self._read[:DATAGRAMS_PER_TURN], self._read[DATAGRAMS_PER_TURN:]
        self._handle(turn)
        if self._read:
            self._begin_turn()
        elif self._in_socket:
            self._read_socket()

    def _work(self, cost_us: int) -> int:
        self._free_us = max(self._free_us, 1_000 * self._events.now_ms) + cost_us * self.slowdown
        return self._free_us // 1_000
