from collections.abc import Callable
from typing import Any

class Command:
    name: str
    arity: int
    first_key: int
    last_key: int
    key_step: int
    handler: Callable[..., Any] | None
    get_keys: Callable[[list[bytes]], list[int]] | None
    spec: Any
    number: int
    databases: int
    uses_selected_database: bool
    """0 if the command uses no database."""
    children: dict[bytes, Command] | None
    calls: int
    rejected: int
    failed: int
    ticks: int

    def __init__(
        self, spec: Any, compiled: dict[bytes, int], parent: str = "", inherit: Command | None = None
    ) -> None: ...
    @property
    def is_compiled(self) -> bool: ...
    def latencies(self) -> list[tuple[int, int]]: ...
    def reset_statistics(self) -> None: ...

class Registry:
    def add(self, spec: Any) -> None: ...
    def load(self, engine_module: str) -> None: ...
    def get(self, name: str) -> Command | None: ...
    def used(self) -> list[Command]: ...
    def commands(self) -> list[Command]: ...
    def __len__(self) -> int: ...
