from collections.abc import Callable, Mapping

from node.engine.requests.engine import Engine
from node.engine.requests.session import Session

VERBS: Mapping[str, int]

class Memcached:
    """The state that a process's memcached clients share. It is also the `protocol` of their listener."""

    engine: Engine
    item_size_max: int
    version: bytes
    ask: Callable[[Session, list[bytes]], bytes] | None
    has_logins: Callable[[], bool] | None
    log_in: Callable[[Session, bytes, bytes], bool] | None
    def __init__(self, engine: Engine, counts_as: Mapping[str, object], *, version: bytes) -> None: ...
    def __call__(self, engine: Engine, *, address: str = "", local_address: str = "") -> MemcachedSession: ...
    def refusal(self, text: bytes) -> bytes: ...
    def tick(self) -> None: ...
    def statistics(self) -> dict[str, int]: ...
    def reset_statistics(self) -> None: ...

class MemcachedSession(Session): ...
