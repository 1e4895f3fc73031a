from collections.abc import Callable
from typing import Any

from node.engine.data.database_layout import DatabaseLayout
from node.engine.proxy.forwarding import Client
from node.engine.proxy.hot import Hot
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.engine.sockets.pump import Pump

UNSENT: bytes
UNKNOWN: bytes
SILENT: bytes
CRASH_NOTE: str

def aborted_by(error: bytes) -> bytes: ...

class Backend(Session):
    """A connection to a node, either shared or dedicated to one client. See backends.pyx."""

    heard_ms: int
    fences: bool
    fences_messages: bool
    tries: bool
    is_stuck: bool
    is_ahead_of_socket: bool
    token: str
    on_push: Callable[[bytes], None] | None
    scripts: set[object]
    idle_list: list[Backend] | None
    lanes: list[Backend] | None
    def join(self, pump: Pump, pool: Pool | None = None) -> None: ...
    def resume(self) -> None: ...
    def mark_stuck(self) -> None: ...
    def withdraw_after(self, received_bytes: int) -> None: ...
    def deliver_fetched(self, offset_bytes: int, fetched: bytes) -> None: ...
    @property
    def received_bytes(self) -> int: ...
    def half_close(self) -> None: ...
    def ask(
        self, request: bytes, done: Callable[[bytes], None], replies: int = 1, client_id: int = 0
    ) -> None: ...
    def say(self, request: bytes) -> None: ...
    def fail(self, why: bytes = ...) -> None: ...
    @property
    def owed(self) -> int: ...

class Pool:
    """The connections that clients with the same user and protocol share. See backends.pyx."""

    engine: Engine
    links: Any
    layout: DatabaseLayout | None
    database: int
    prefix: bytes
    selection: bytes
    tracks: bool
    was_entered: bool
    successors: dict[object, Pool]
    leads: dict[bytes, bytes]
    answers: dict[tuple[bytes, ...], bytes]
    idle: list[list[Backend]]
    helpers: list[list[Backend | None]]
    unavailable_reasons: list[bytes | None]
    version: int
    waiting: list[Client]
    hot: Hot | None
    scripts: Any
    uses_hot: bool
    changing: dict[Client, Any] | None
    holds: Callable[[Client, str, bool], bool]
    state_of: Callable[[Client], object] | None
    on_retry: Callable[[Client], None]
    handle_in_python: Callable[[Client, str, list[bytes]], None]
    gatherers: dict[str, Callable[[Client, list[bytes]], bool]]
    on_failed_attempt: Callable[[Client, str, list[bytes]], None]
    needs_all_shards: Callable[[list[bytes], bool], bool] | None
    closes_in_outage: Callable[[Any, bytes], bool] | None
    on_missing: Callable[[int], None] | None
    on_lanes_busy: Callable[[Backend], None]
    on_throttle_notice: Callable[[Backend], None]
    on_no_lease: Callable[[Backend], None]
    def __init__(self, engine: Engine, routings: bytes) -> None: ...
    def connect(
        self,
        backends: list[Backend | None],
        readers: list[Backend | None] | None = None,
        new_routes: bool = False,
        bypasses: list[Backend | None] | None = None,
    ) -> None: ...
    def bypass(self, slot: int) -> Backend | None: ...
    def unavailable_reason(self, slot: int) -> bytes | None: ...
    def backend(self, slot: int, reads: bool = False, client: Client | None = None) -> Backend | None: ...
