from typing import NamedTuple

from node.engine.data.rdb import Decoder

class PickedKey(NamedTuple):
    """`arguments`: those of RESTORE after the name."""

    database: int
    name: bytes
    arguments: list[bytes]

class KeyPicker(Decoder):
    """Collects the live keys whose translated names match `pattern`. It leaves none in the keyspace."""

    pattern: bytes
    def take(self) -> list[PickedKey]:
        """The keys since the last call."""
