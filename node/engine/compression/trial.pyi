"""Estimates what compression would gain."""

from node.engine.data.keyspace import Keyspace

class Trial:
    """Compresses a sample of the values, and stores nothing.

    Args:
        limit_bytes: of the node; 0: none.
        evicts: the node would evict, and so leave a share of its strings plain.

    Raises:
        OSError: there is no libzstd.
    """

    def __init__(self, keyspace: Keyspace, limit_bytes: int, evicts: bool) -> None: ...
    def step(self) -> bool:
        """Works for a fraction of a millisecond, or makes a dictionary. Returns whether there is more."""
    def factor(self) -> float:
        """How many times more of such keys a full node holds with compression than without; 1 to 4."""
