from collections.abc import Callable
from typing import final

@final
class QueryAccount:
    limit_bytes: int
    on_shortage: Callable[[int], None] | None
    @property
    def used_bytes(self) -> int: ...

QUERIES: QueryAccount

@final
class QueryMemory:
    @property
    def held_bytes(self) -> int: ...
    def add(self, more_bytes: int) -> int:
        """Raises CommandError if memory-limit has no room for it."""

@final
class CountedList[T](list[T]):
    @property
    def memory(self) -> QueryMemory: ...
