AND: int
OR: int
NOT: int
OPTIONAL: int
SCORERS: tuple[str, ...]

def word_fits(word: bytes, pattern: bytes, edits: int) -> bool:
    """Whether `Filter.expand` would add this word. Raises CommandError if the pattern is too long."""

class Filter:
    """Takes one clause, which may be a group. A field of the wrong kind raises CommandError."""

    def add_terms(self, field: int, text: bytes, prefix: bool) -> None:
        """Adds a clause for one tag or a phrase."""
    def add_range(self, field: int, low: float, high: float) -> None: ...
    def add_circle(self, field: int, longitude: float, latitude: float, radius_m: float) -> None: ...
    def add_distance(self, field: int, vector: bytes, radius: float) -> None: ...
    def add_present(self, field: int) -> None: ...
    def add_key(self, name: bytes) -> None: ...
    def add_tag_pattern(self, field: int, pattern: bytes) -> None: ...
    def add_words(self, fields: tuple[int, ...], words: tuple[bytes, ...]) -> None:
        """Adds a clause that any of the words matches in any of the fields."""
    def expand(self, pattern: bytes, edits: int, budget_ns: int) -> bool:
        """After `add_words`, adds the words that fit a pattern or are within `edits`. True: call again."""
    def word_statistics(self) -> tuple[int, int, dict[bytes, int]]:
        """The documents, their total length, and how many have each word of the filter."""
    def score_by(
        self, scorer: str, document_score: float, statistics: tuple[int, int, dict[bytes, int]] | None
    ) -> None:
        """Call it after the last clause. Without `statistics`, those of this index apply."""
    def tags_of(self, field: int, id: int) -> bytes | None:
        """A document's section of tags, which may be empty. None: no document has this id or a higher one."""
    def open_group(self, kind: int, weight: float = 1, slop: int = -1, in_order: bool = False) -> int:
        """Opens a group. Add its operands, then pass the result to `close_group`. Only AND takes a slop."""
    def close_group(self, group: int) -> None: ...
