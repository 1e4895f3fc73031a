"""Decides when datagrams need a tunnel over TCP, because UDP does not arrive. tunnels.py is its shell.

    a request is repeated without an answer   the sender opens a tunnel, and asks for one in return: it cannot
                                              know which direction has failed
    while a tunnel is open                    each datagram goes both through it and by UDP
    a datagram of the sender arrives by UDP   the receiver closes the tunnel

So a tunnel lasts only in a direction in which UDP fails, and its receiver knows that for a fact. To the other
cores it is a network that delays and duplicates, which they tolerate anyway.

Rejected: TCP alone while in doubt. After a lost packet or a blip, its retransmissions outlast a lease.
"""

import re
from typing import Final

from gossip.messages import Ack, Address, LeaseGrant, LeaseRequest, Message, Ping, RegisterRound
from gossip.votes import Accept, ListNames, Prepare

ADDRESSES_MAX: Final = 8_192
NEEDLESS_BURST: Final = 8
NEEDLESS_PAUSE_TIMEOUTS: Final = 10
"""After a burst of tunnels that were not needed, each further one costs a pause of so many probe timeouts."""
PROOF_DATAGRAMS: Final = 6
PROOF_MS: Final = 1_000
_ROUND_REQUESTS: Final = (Prepare.KIND, Accept.KIND, ListNames.KIND)


def is_request(message: Message) -> bool:
    """Whether its receiver answers it, and its sender repeats it otherwise."""
    match message:
        case Ping() | LeaseRequest():
            return True
        case RegisterRound((kind, *_)):
            return kind in _ROUND_REQUESTS
    return False


def is_answer(message: Message) -> bool:
    """Whether it proves that one of our requests has arrived."""
    return isinstance(message, (Ack, LeaseGrant, RegisterRound)) and not is_request(message)


def takes_tunnels(software: str) -> bool:
    """Whether a member of this version does. One before 0.10 would count each as a malformed message."""
    return re.match(r"0\.\d\.", software) is None


def proves_blocked(datagrams: int, span_ms: int) -> bool:
    """Whether a tunnel has brought so much, over so long a time, that packet loss cannot explain it."""
    return datagrams >= PROOF_DATAGRAMS and span_ms >= PROOF_MS


class Fallback:
    """What one member knows about the way to each bus address.

    Args:
        probe_timeout_ms: as in GossipConfig.
    """

    def __init__(self, probe_timeout_ms: int) -> None:
        self._overdue_ms = probe_timeout_ms // 2  # less than the wait before any repetition
        self._asked_ms: dict[Address, int] = {}
        self._blocked: dict[Address, int] = {}
        self._pause_ms = NEEDLESS_PAUSE_TIMEOUTS * probe_timeout_ms
        self._allowed_ms = -NEEDLESS_BURST * self._pause_ms  # the further in the past, the more credit

    def asked(self, address: Address, now_ms: int) -> bool:
        """Notes a request. Returns whether an earlier one is overdue, so that tunnels should be tried."""
        asked_ms = self._asked_ms.get(address)
        if asked_ms is not None and now_ms < max(asked_ms + self._overdue_ms, self._allowed_ms):
            return False
        _remember(self._asked_ms, address, now_ms)
        return asked_ms is not None

    def answered(self, address: Address) -> None:
        """Notes an answer, whichever way it came."""
        self._asked_ms.pop(address, None)

    def closed_idle(self, address: Address, now_ms: int) -> None:
        """Notes that we have closed a tunnel which its receiver still needed."""
        _remember(self._blocked, address, now_ms)

    def reopens(self, address: Address) -> bool:
        """True for the first datagram after `closed_idle`, which need not get lost first."""
        return self._blocked.pop(address, None) is not None

    def dismissed(self, now_ms: int) -> None:
        """Notes that a receiver has closed a tunnel. If it was only slow, more tunnels would slow it more."""
        credit_ms = min(now_ms - self._allowed_ms, NEEDLESS_BURST * self._pause_ms)
        # Many that end together, as UDP returns, leave no debt.
        self._allowed_ms = now_ms - max(0, credit_ms) + self._pause_ms


def _remember(times_ms: dict[Address, int], address: Address, now_ms: int) -> None:
    times_ms[address] = now_ms
    if len(times_ms) > ADDRESSES_MAX:
        del times_ms[next(iter(times_ms))]
