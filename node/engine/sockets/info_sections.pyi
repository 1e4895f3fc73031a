from collections.abc import Iterable
from typing import final

from node.engine.sockets.pump import Pump

@final
class MemoryAccount:
    used: int
    held: int
    resident: int
    peak: int
    startup: int
    backlog: int
    replicas: int
    clients: int
    def __init__(
        self,
        *,
        used: int,
        held: int,
        resident: int,
        peak: int,
        startup: int,
        backlog: int,
        replicas: int,
        clients: int,
    ) -> None: ...
    @property
    def overhead(self) -> int: ...
    @property
    def fragmentation(self) -> float: ...
    @property
    def lost(self) -> int: ...

def memory_account(node: object, resident_bytes: int) -> MemoryAccount: ...
def budget_accounts(pump: Pump, resident_bytes: int, set_aside_bytes: int) -> tuple[int, ...]: ...
def server_lines(node: object, settled: tuple[bytes, ...], config_file: str) -> bytes: ...
def clients_lines(node: object) -> bytes: ...
def memory_lines(node: object, resident_bytes: int, budget_fields: Iterable[tuple[str, object]]) -> bytes: ...
def stats_lines(node: object) -> bytes: ...
def cpu_lines(_node: object) -> bytes: ...
