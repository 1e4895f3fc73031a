from collections.abc import Callable, Sequence
from typing import TypeGuard

from node.engine.proxy.gathering import Patience
from node.engine.proxy.pipeline import Pipeline

class Client(Pipeline):
    """A client that sees the whole cluster as one server. See forwarding.pyx."""

    subscribed: bool
    is_redirected: bool
    is_watching: bool
    @property
    def transaction_uses_channels(self) -> bool: ...
    def take_transaction(self) -> tuple[int, Sequence[list[bytes]]]: ...
    @property
    def queued(self) -> Sequence[list[bytes]]: ...
    @property
    def transaction_aborted(self) -> bool: ...
    def set_transaction_slots(self, slots: set[int]) -> None: ...
    @property
    def has_request_under_way(self) -> bool: ...
    def gather(
        self,
        slots: Sequence[int],
        join: Callable[[list[bytes]], bytes | None],
        request: bytes | Sequence[bytes] | None = None,
        reply_count: int = 1,
        patience: Patience | None = None,
    ) -> bool: ...
    def finish(self, reply: bytes) -> None: ...

def is_plain(session: object) -> bool: ...
def uses_proxy(session: object) -> TypeGuard[Client]: ...
