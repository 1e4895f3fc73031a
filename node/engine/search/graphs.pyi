from typing import final

from node.engine.data.keyspace import Keyspace

@final
class HeldPiece:
    """A piece of a saved graph in the heap, where it counts as used memory until it is adopted.

    Raises:
        MemoryError: the heap has no room.
    """

    def __init__(self, keyspace: Keyspace, piece: bytes) -> None: ...
