from collections.abc import Callable

from node.engine.proxy.forwarding import Client

PRIMARY_FAILED: str

class Departures:
    """The closed clients of one pump that still have requests. See departures.pyx."""

    has_other_routers: bool
    @property
    def count(self) -> int: ...
    def pause_reviews(self) -> None: ...
    def holds_resend(
        self, client: Client, requests: bytes, last_number: int, wake: Callable[[], None]
    ) -> bool: ...
