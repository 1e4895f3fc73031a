from collections.abc import Callable

from node.engine.proxy.backends import Backend
from node.engine.requests.session import Session

def push_message(client: Session, message: bytes) -> None: ...

class ListeningBackend(Backend):
    """A connection on which a node pushes. See messages.pyx."""

    receivers: tuple[dict[bytes, dict[Session | Callable[[Backend, bytes], None], None]], ...] | None
    on_event: Callable[[], None]
    hold: Callable[[bytes], None] | None
    def deliver(self, message: bytes) -> None: ...
