from collections.abc import Callable

from node.engine.requests.engine import Engine
from node.engine.search.documents import Field
from node.engine.search.graphs import HeldPiece

class Index:
    """Indexes the hashes or JSON keys of a database that start with one of `prefixes`, until `drop`.

    If the database is `whole`, the prefixes and all other names of keys are those that its clients use.
    """

    dropped: bool
    def __init__(
        self,
        engine: Engine,
        database: int,
        whole: bool,
        json: bool,
        prefixes: tuple[bytes, ...],
        fields: tuple[Field, ...],
        stop_words: frozenset[bytes],
        stem: Callable[[bytes], bytes] | None,
    ) -> None: ...
    def drop(self) -> None: ...
    def has_type(self, name: bytes) -> bool: ...
    def backfill_some(self) -> None:
        """Does a slice of the backfill, which completes a small index."""
    def graph_piece(self, field: int, id: int) -> tuple[bytes, int | None]:
        """The links of a field's vectors from this id on, and the id for the next piece, if there is one."""
    def take_graph(self, field: int, pieces: list[HeldPiece]) -> None:
        """Restores saved links in the background, once the backfill is complete."""
    def statistics(self) -> tuple[int, int, int, int, float, int, int]:
        """Documents in our slots, values, failures, bytes, backfill progress, marked keys, and words."""
