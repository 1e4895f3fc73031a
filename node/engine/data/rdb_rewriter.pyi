from collections.abc import Callable, Collection, Mapping

from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from node.engine.data.translation import Translation

class Rewriter(Decoder):
    """Copies the snapshot that it is fed, with translated names. Give it no `slots`, so it stores nothing."""

    def __init__(
        self,
        keyspace: Keyspace,
        *,
        keep_expired: bool,
        slots: tuple[()],
        translate: Callable[[Mapping[bytes, bytes]], Translation | None] | None,
    ) -> None: ...
    def change_aux(self, added: Mapping[bytes, bytes], removed: Collection[bytes]) -> None:
        """Changes the aux fields of the copy. Call it before `feed`."""

    def take(self) -> bytes:
        """The bytes of the copy since the last call."""
