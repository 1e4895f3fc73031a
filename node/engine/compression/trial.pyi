"""Estimates what compression would gain."""

from node.engine.data.keyspace import Keyspace

class Trial:
    """Compresses a sample of the values, and stores nothing.

    Args:
        limit_bytes: of the node; 0: none.
        evicts: the node would evict, and so leave a share of its values plain.
        is_thorough: it tries six times as many bytes, if the values are large or of many kinds.

    Raises:
        OSError: there is no libzstd.
    """

    def __init__(
        self, keyspace: Keyspace, limit_bytes: int, evicts: bool, is_thorough: bool = False
    ) -> None: ...
    def step(self) -> bool:
        """Works for a fraction of a millisecond, or on one large value or dictionary. True: there is more."""
    def factor(self) -> float:
        """How many times more of such keys a full node holds with compression than without; 1 to 4."""
    def namespace_shares(self) -> dict[str, float]:
        """Each namespace's share of all that compression would save, from 0 to 1."""
    def obstacles(self) -> dict[str, int]:
        """For each reason why a value saves nothing, the memory of such values in bytes."""
