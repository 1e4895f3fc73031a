from collections.abc import Callable
from typing import Any

from node.engine.proxy.forwarding import Client

class Subscribers:
    """The clients of a router that have subscriptions. See subscribers.pyx."""

    used: dict[Client, list[Any]]
    def __init__(
        self,
        shared: dict[Any, Any],
        monitors: dict[Client, Any],
        changes: object,
        find_shared: Callable[[Client], object],
        gets_events: Callable[[int, bytes], bool],
    ) -> None: ...
    def take(self, client: Client) -> None: ...
    def on_answered(self, client: Client) -> None: ...
    def note_listening(self, client: Client) -> None: ...
