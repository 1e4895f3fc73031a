"""Limits on work that costs a pass over all members: a new topology, a fetch, a state exchange.

Done once for each piece of news, such work grows with the cube of a cluster that forms or scales. A few
events in a row, such as those of a failover, are handled at once; in a flood they share the work.
"""

from typing import Final

from gossip.messages import Address

SMALL_CLUSTER: Final = 12
"""Up to so many members nothing is put off."""
PAUSE_MS_PER_MEMBER: Final = 6
PAUSE_MS_MAX: Final = 3_000


def pause_ms(members: int) -> int:
    """Between two passes in a flood: 170 ms among 40 members, 1 s among 180."""
    return min(PAUSE_MS_MAX, max(0, members - SMALL_CLUSTER) * PAUSE_MS_PER_MEMBER)


def without_repeats(backlog: list[tuple[bytes, Address]]) -> list[tuple[bytes, Address]]:
    """The newest datagram of each sender and length. A voter that is behind gets every request again and
    again, and would never catch up if it answered them all. A wrong guess is a lost datagram."""
    return list({(source, len(data)): (data, source) for data, source in backlog}.values())


class TokenBucket:
    """Allows `burst` passes at once, then one in each `pause_ms`.

    Attributes:
        due_ms: from when on the next one is allowed.
    """

    def __init__(self, burst: int) -> None:
        self._burst = burst
        self._full_ms = 0
        self.due_ms = 0

    def spend(self, members: int, now_ms: int) -> None:
        each_ms = pause_ms(members)
        self._full_ms = max(self._full_ms, now_ms) + each_ms
        self.due_ms = self._full_ms - (self._burst - 1) * each_ms
