"""Compresses values when memory is full. See compressor.pyx."""

from typing import final

from node.engine.data.keyspace import Keyspace

@final
class Compressor:
    """What `Keyspace.compressor` is while compression is on, or a compressed value is left.

    Attributes:
        factor: the estimate of `Trial.factor`, renewed in the background, and 1 at first. On a full node,
            the present ratio.
    """

    is_on: bool
    factor: float
    def __init__(self, keyspace: Keyspace) -> None: ...
    @property
    def value_count(self) -> int: ...
    @property
    def plain_bytes(self) -> int:
        """The memory that the data would use without compression."""
    @property
    def compressible_bytes(self) -> int:
        """An estimate of what further compression would free."""
    def detach(self) -> None:
        """Leaves the keyspace, which refers to it in a cycle. Compressed values are unreadable afterwards."""
    def set_limit(self, limit_bytes: int, evicts: bool) -> None:
        """Takes the evictor's limit, 0 for none, and whether keys are evicted at it."""
    def compress_all(self) -> None:
        """For the debug mode."""
    def work_some(self) -> bool:
        """Renews the estimate, or makes values plain if compression is off. True: there is more to do."""
    def saved_in_slot(self, database: int, slot: int) -> int:
        """The bytes that compression saves in a slot. It visits every key of the slot."""
    def statistics(self) -> dict[str, int]:
        """The fields of INFO compression that are counted here, without their prefix."""
    def reset_statistics(self) -> None: ...

def set_compression(
    keyspace: Keyspace, is_on: bool, limit_bytes: int, evicts: bool, is_debug: bool = False
) -> None:
    """Turns compression on or off. Turned off, values become plain as far as they fit into the limit.

    Args:
        is_debug: values of any size are compressed, even if they grow.

    Raises:
        OSError: there is no libzstd.
        ValueError: the keyspace has tiering.
    """
