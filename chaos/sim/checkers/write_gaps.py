"""No shard goes without an acknowledged write for longer than the scenario allows."""

from chaos.sim.checkers import Violation
from chaos.sim.scenario import ANY_NUMBER


class WriteGaps:
    """Gets every acknowledged write, in the order of time.

    Attributes:
        allowed_ms: the longest allowed gap.
        longest_ms: the longest gap so far.
    """

    def __init__(self) -> None:
        self.allowed_ms = ANY_NUMBER
        self.longest_ms = 0
        self._last_ms: dict[str, int] = {}

    def begin(self, shards: tuple[str, ...], allowed_ms: int, now_ms: int) -> None:
        """The clients start. The wait for a shard's first write is a gap too."""
        self.allowed_ms, self._last_ms = allowed_ms, dict.fromkeys(shards, now_ms)

    def acknowledges(self, shard: str, now_ms: int) -> None:
        """Records a write. Raises Violation if the previous one was too long ago."""
        gap_ms = now_ms - self._last_ms.get(shard, now_ms)
        self._last_ms[shard] = now_ms
        self.longest_ms = max(self.longest_ms, gap_ms)
        if gap_ms > self.allowed_ms:
            raise Violation(f"write-gap: shard {shard} acknowledged no write for {gap_ms} ms")

    def end(self, now_ms: int) -> None:
        """The clients stop. Raises Violation: a gap that is still open is too long."""
        for shard in self._last_ms:
            self.acknowledges(shard, now_ms)
