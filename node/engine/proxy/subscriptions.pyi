from collections.abc import Callable
from typing import Any

from node.engine.proxy.backends import Backend
from node.engine.proxy.forwarding import Client
from node.engine.proxy.uplink_requests import UplinkRequests
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session

class Subscription:
    kind: int
    name: bytes
    @property
    def slot(self) -> int: ...

class Change:
    client: Client
    adds: bool
    begun_ms: int
    subscriptions: list[Subscription]
    awaited: set[Any]

class SubscriptionChanges:
    """The subscriptions of the clients of one Identity. See subscriptions.pyx."""

    engine: Engine
    routes: Any
    receivers: tuple[dict[bytes, dict[Session | Callable[[Backend, bytes], None], None]], ...]
    counts: tuple[dict[bytes, int], ...]
    confirmed: dict[Client, dict[tuple[int, bytes], Subscription]]
    changes: dict[Client, Change]
    uplinks: dict[Any, Any]
    used_ms: int
    def __init__(self, engine: Engine, routes: object, on_answered: Callable[[Client], None]) -> None: ...
    def set_routes(self, routes: object) -> None: ...
    def serves(self, client: Client) -> bool: ...
    def forget(self, client: Client) -> None: ...
    def review(self, change: Change) -> None: ...
    def on_reply(self, change: Change, uplink: UplinkRequests, error: bytes) -> None: ...
    def refuse(self, change: Change, error: bytes) -> None: ...
