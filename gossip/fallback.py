"""Decides when datagrams need a tunnel over TCP, because UDP does not arrive. tunnels.py is its shell.

    a request is repeated without an answer   the sender opens a tunnel, and asks for one in return: it cannot
                                              know which direction has failed
    while a tunnel is open                    each datagram goes both through it and by UDP
    a datagram of the sender arrives by UDP   the receiver closes the tunnel

So a tunnel lasts only in a direction in which UDP fails, and its receiver knows that for a fact. To the other
cores it is a network that delays and duplicates, which they tolerate anyway.

A slow member looks like a blocked one, and tunnels double its load. In a large cluster hundreds of members
would open them to the same voters at once. So a request is overdue only when it has waited longer than the
slow answers that UDP has brought lately.

Rejected: TCP alone while in doubt. After a lost packet or a blip, its retransmissions outlast a lease.
"""

from typing import Final

from gossip.messages import Ack, Address, LeaseGrant, LeaseRequest, Message, Ping, RegisterRound
from gossip.votes import Accept, ListNames, Prepare

ADDRESSES_MAX: Final = 8_192
NEEDLESS_BURST: Final = 8
NEEDLESS_PAUSE_TIMEOUTS: Final = 10
"""After a burst of tunnels that were not needed, each further one costs a pause of so many probe timeouts."""
SLOW_ANSWER_TIMEOUTS: Final = 20
"""A slow answer is remembered for so many probe timeouts, and counts as taking no longer than that."""
PROOF_DATAGRAMS: Final = 6
PROOF_MS: Final = 1_000
PROOF_GAP_MS: Final = 40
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


class BlockProof:
    """Whether a tunnel has brought so much, over so long a time, that packet loss cannot explain it.

    Datagrams that arrive together count once. They have waited for a slow process, and their copies may have
    come by UDP before the tunnel was there.
    """

    def __init__(self, opened_ms: int) -> None:
        self._opened_ms = opened_ms
        self._counted_ms = opened_ms
        self._count = 0

    def note_datagram(self, now_ms: int) -> bool:
        """Returns whether it is proven now that no UDP arrives."""
        if now_ms - self._counted_ms >= PROOF_GAP_MS:
            self._counted_ms = now_ms
            self._count += 1
        return self._count >= PROOF_DATAGRAMS and now_ms - self._opened_ms >= PROOF_MS


class Fallback:
    """What one member knows about the way to each bus address.

    Args:
        probe_timeout_ms: as in GossipConfig.
    """

    def __init__(self, probe_timeout_ms: int) -> None:
        self._overdue_ms = probe_timeout_ms // 2  # less than the wait before any repetition
        self._asked_ms: dict[Address, int] = {}  # by address: since when we wait for an answer
        self._blocked: dict[Address, int] = {}  # the addresses of `closed_idle`

        self._pause_ms = NEEDLESS_PAUSE_TIMEOUTS * probe_timeout_ms
        self._allowed_ms = -NEEDLESS_BURST * self._pause_ms  # the further in the past, the more credit

        self._memory_ms = SLOW_ANSWER_TIMEOUTS * probe_timeout_ms
        self._slowest_ms = 0  # of the answers by UDP, until `_slow_until_ms`
        self._slow_until_ms = 0

    def asked(self, address: Address, now_ms: int) -> bool:
        """Notes a request. Returns whether an earlier one is overdue, so that tunnels should be tried."""
        asked_ms = self._asked_ms.get(address)
        overdue_ms = max(self._overdue_ms, 2 * self._slowest_lately_ms(now_ms))
        if asked_ms is not None and now_ms < max(asked_ms + overdue_ms, self._allowed_ms):
            return False

        _remember(self._asked_ms, address, now_ms)
        return asked_ms is not None

    def answered(self, address: Address, now_ms: int) -> int:
        """Notes an answer, whichever way it came. Returns how long we have waited for it."""
        return now_ms - self._asked_ms.pop(address, now_ms)

    def note_slow_answer(self, delay_ms: int, now_ms: int) -> None:
        """Notes the delay of an answer that needed no tunnel. Later requests may take twice as long."""
        delay_ms = min(delay_ms, self._memory_ms)
        slowest_ms = self._slowest_lately_ms(now_ms)
        # Any answer that is at least half as slow keeps the memory of the slowest alive.
        if 2 * delay_ms > max(self._overdue_ms, slowest_ms):
            self._slowest_ms = max(delay_ms, slowest_ms)
            self._slow_until_ms = now_ms + self._memory_ms

    def _slowest_lately_ms(self, now_ms: int) -> int:
        return self._slowest_ms if now_ms < self._slow_until_ms else 0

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
