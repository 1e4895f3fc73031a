from collections.abc import Iterable

from node.engine.proxy.backends import Backend, Pool

STUCK: str

class NodeWatch:
    backend: Backend
    pool: Pool
    slot: int
    keys: set[bytes]
    is_moved: bool
    def __init__(
        self, backend: Backend, pool: Pool, slot: int, keys: Iterable[bytes], is_moved: bool = False
    ) -> None: ...

class NodeWait:
    words: list[bytes]
    backends: list[Backend]
    unblocked_with_error: bool | None
    def stop(self) -> None: ...
    def unblock(self, with_error: bool) -> None: ...
