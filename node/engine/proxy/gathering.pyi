from collections.abc import Callable
from typing import Literal, final

from node.engine.proxy.forwarding import Client

@final
class Question:
    def __init__(
        self,
        gatherer: Callable[[Client, list[bytes]], bool],
        scope: Literal["keys", "shards", "any"],
        *,
        ignores_writes: bool = False,
        joined_names: frozenset[bytes] | None = None,
    ) -> None: ...
    def __call__(self, client: Client, _words: list[bytes]) -> bool: ...

@final
class Patience:
    def __init__(self, limit_ms: int) -> None: ...
    def __len__(self) -> int: ...
    def tick(self, now_ms: int) -> None: ...
