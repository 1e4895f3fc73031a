from collections import deque
from collections.abc import Callable
from typing import Any, Self

from node.engine.proxy.messages import ListeningBackend
from node.engine.requests.engine import Engine

def share_commands(kind: int, counts: dict[bytes, int]) -> list[bytes]: ...

class UplinkRequests:
    """The requests on a connection that subscribes at one node. See uplink_requests.pyx."""

    engine: Engine
    address: Any
    backend: ListeningBackend | None
    is_in_force: bool
    is_late: bool
    is_offering: bool
    wanted: bytes
    waits_since_ms: int
    unanswered: deque[object]
    def __init__(self, engine: Engine, address: Any, wanted: bytes) -> None: ...
    def send(self, commands: list[bytes], done: Callable[[Self, bytes], None]) -> None: ...
    def on_reply(self, reply: bytes) -> None: ...
