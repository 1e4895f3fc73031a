from collections.abc import Callable, Iterator, Sequence
from typing import final

from node.engine.proxy.pipeline import Pipeline

DISCARDED: bytes

type _Parts = tuple[Sequence[tuple[int, bytes]], Callable[[Sequence[bytes]], bytes]]

@final
class Plan:
    """A batch, divided by slot. See batches.pyx."""

    def __init__[Spec](
        self,
        find_command: Callable[[list[bytes]], Spec | None],
        divide: Callable[[Spec, list[bytes]], _Parts],
    ) -> None: ...
    @property
    def written_keys(self) -> list[bytes]: ...
    def add(self, words: list[bytes]) -> bool: ...
    def requests(self, lead: bytes | None) -> tuple[list[tuple[int, bytes]], list[int]]: ...
    def results(self, replies: Sequence[bytes]) -> Iterator[bytes]: ...
    def send(self, client: Pipeline) -> bool: ...

def items_of(array: bytes) -> Iterator[bytes]: ...
def is_in_batch(client: Pipeline, number: int) -> bool: ...
