from typing import final

from node.engine.proxy.forwarding import Client

@final
class TrackingSwitch:
    is_overdue: bool
    def __init__(self, words: list[bytes], paused_clients: set[Client]) -> None: ...
    @property
    def is_paused(self) -> bool: ...
