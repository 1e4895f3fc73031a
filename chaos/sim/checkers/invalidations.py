"""Checks that no client reads an invalidated key after INVALIDATE was acknowledged.

Each tag has one client, which sends one request at a time. Only values whose write was acknowledged before
the invalidation count, because any other write may be executed after it.

With `async`, a failover may lose the last writes, including an invalidation. The new primary then recovers it
from the other shards. So a loss is excused only if all primaries from the time of the acknowledgement have
been replaced.
"""

from __future__ import annotations

from chaos.sim.checkers import Violation
from chaos.sim.histories import Leadership


class Invalidations:
    """Gets every operation on tagged keys, in the order in which each tag's client ran them.

    Attributes:
        count: the number of operations.
        reads: the number of reads of keys that once had an invalidated value.
        running: the tags whose INVALIDATE awaits its reply.
    """

    def __init__(self) -> None:
        self.count = self.reads = 0
        self.running: set[bytes] = set()
        self._there: dict[bytes, dict[bytes, bytes]] = {}  # tag -> value -> key
        # Key -> value -> primaries at the time.
        self._gone: dict[bytes, dict[bytes, frozenset[Leadership]]] = {}

    def wrote(self, tag: bytes, key: bytes, value: bytes) -> None:
        """A write was acknowledged."""
        self.count += 1
        self._there.setdefault(tag, {})[value] = key

    def invalidated(self, tag: bytes, leaderships: frozenset[Leadership]) -> None:
        """An invalidation of this tag was acknowledged while `leaderships` were held."""
        self.count += 1
        self.running.discard(tag)
        for value, key in self._there.pop(tag, {}).items():
            self._gone.setdefault(key, {})[value] = leaderships

    def missing(self, tag: bytes, key: bytes) -> None:
        """A read found nothing, and no fault or unanswered invalidation excuses a loss.

        Raises:
            Violation: the key was written after the last invalidation of its tag.
        """
        if key in self._there.get(tag, {}).values():
            raise Violation(f"invalidated: key {key.decode()} is gone, but its tag was not invalidated")

    def read(self, key: bytes, value: bytes | None, leaderships: frozenset[Leadership]) -> None:
        """A read was answered, while `leaderships` are held.

        Raises:
            Violation: the read returned an invalidated value.
        """
        self.count += 1
        gone = self._gone.get(key, {})
        self.reads += bool(gone)
        if value is not None and gone.get(value, frozenset()) & leaderships:
            raise Violation(
                f"invalidated: key {key.decode()} was {value.decode()} again, after its tag was invalidated"
            )
