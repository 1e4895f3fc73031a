from collections.abc import Iterable
from typing import final

@final
class Translation:
    """From a layout with some whole databases to one with others. Decoder and StreamFilter apply it."""

    source_whole: frozenset[int]
    target_whole: frozenset[int]

    def __init__(self, source_whole: Iterable[int], target_whole: Iterable[int]) -> None: ...
