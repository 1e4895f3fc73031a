from collections.abc import Iterable
from typing import final

from node.engine.namespaces.limits import Limits
from node.engine.requests.engine import Engine

@final
class Namespaces:
    """What `Keyspace.namespaces` is while there are any."""

    limits: tuple[Limits, ...]
    unprotected_saved_bytes: int
    """What compression saves in the namespaces that evict. `statistics` counts plain sizes."""
    @property
    def held_bytes(self) -> int:
        """Its memory outside the heap of the keys."""
    def statistics(self) -> dict[str, dict[str, int]]:
        """By name, with `default`: keys, bytes, hits, misses, writes, evictions, expirations and refusals.

        While `counting` is 1, keys and bytes are too low.
        """
    def problems(self) -> list[str]:
        """Recounts the tallies, and describes those that are wrong."""
    def reset_statistics(self) -> None: ...
    def work_some(self) -> bool:
        """Counts and evicts for a bounded time. Returns whether there is more to do."""

def set_namespaces(engine: Engine, limits: Iterable[Limits]) -> None:
    """Replaces all namespaces. The keys are counted again, unless only quotas and TTLs differ.

    Args:
        limits: no two have the same prefix in one database. TTLs are below 2**53, quotas below 2**63.
    Raises:
        ValueError: the node lacks one's database. Nothing has changed.
    """
