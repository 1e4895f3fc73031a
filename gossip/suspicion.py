"""The suspicion timer, which shortens as other members confirm the suspicion.

The first accusation starts a long wait (`ceiling_ms`), because a lone accuser is more often slow than right.
Each further independent accuser shortens it, down to `floor_ms` with `wanted` of them. The curve is
logarithmic: the first confirmation counts most.

    wait = ceiling - (ceiling - floor) * log(confirmed + 1) / log(wanted + 1)

    floor 600 ms, ceiling 2,400 ms, wanted 3:   confirmed 0: 2400   1: 1500   2: 973   3: 600
"""

from dataclasses import dataclass, field
from math import log


class LocalError(Exception):
    """A bug in our own code broke an invariant of this package. Peers cannot cause this."""


def remaining_ms(confirmed: int, wanted: int, elapsed_ms: int, floor_ms: int, ceiling_ms: int) -> int:
    """Time until a suspicion becomes a verdict, in ms. May be negative: fire now.

    Args:
        confirmed: distinct accusers beyond the first, at least 0; more than `wanted` count as `wanted`.
        wanted: accusers that drive the wait to its floor; 0 means floor at once.
        elapsed_ms: since the first accusation, at least 0.
        floor_ms: shortest wait.
        ceiling_ms: longest wait, at least floor_ms.
    Raises:
        LocalError: an argument is out of range. Peers cannot cause this.
    Source: Lifeguard (arXiv 1707.00788). We count in ms, not seconds.
    """
    if confirmed < 0 or wanted < 0 or elapsed_ms < 0 or floor_ms < 0 or ceiling_ms < floor_ms:
        raise LocalError(
            f"suspicion out of range: confirmed {confirmed}, wanted {wanted}, elapsed {elapsed_ms} ms, "
            f"floor {floor_ms} ms, ceiling {ceiling_ms} ms"
        )

    if wanted == 0 or confirmed >= wanted:
        return floor_ms - elapsed_ms

    share = log(confirmed + 1) / log(wanted + 1)
    return int(ceiling_ms - (ceiling_ms - floor_ms) * share) - elapsed_ms


@dataclass(slots=True)
class Suspicion:
    """One running suspicion of one incarnation of one member.

    Attributes:
        accusers: the members that accused it, in order of arrival. A dict keeps simulations deterministic.
        started_ms: when the first accusation arrived; `on_pause` moves it.
    """

    started_ms: int
    floor_ms: int
    ceiling_ms: int
    wanted: int
    accusers: dict[str, None] = field(default_factory=dict)
    _wait_ms: int = field(init=False)  # kept, as each wake-up asks every suspicion, and a zone has hundreds

    def __post_init__(self) -> None:
        self._update_wait()

    def _update_wait(self) -> None:
        confirmed = max(0, len(self.accusers) - 1)
        self._wait_ms = remaining_ms(confirmed, self.wanted, 0, self.floor_ms, self.ceiling_ms)

    def confirm(self, accuser: str) -> bool:
        """Counts `accuser`. Returns True if it is new and shortens the wait, so it is worth gossiping.

        At most `wanted` + 1 accusers are stored, because further ones change nothing.
        """
        if accuser in self.accusers or len(self.accusers) > self.wanted:
            return False
        self.accusers[accuser] = None
        self._update_wait()
        return True

    def due_ms(self) -> int:
        """When the suspicion becomes a verdict, on the clock of `started_ms`."""
        return self.started_ms + self._wait_ms

    def on_pause(self, pause_ms: int) -> None:
        """Extends the suspicion by a pause of this process, because a refutation may be waiting unread."""
        self.started_ms += pause_ms
