from node.engine.json.documents import PathReader

EMPTY_TERM: bytes

def split_words(text: bytes) -> list[bytes]:
    """The words of a text as an index stores them: folded, and without escapes."""

def blank_separators(text: bytes) -> bytes:
    """Replaces each unescaped space or punctuation mark outside ASCII by blanks of the same length."""

class Field:
    """One field of an index.

    Args:
        kind: TAG, TEXT (not ranked), WORDS, NUMERIC, GEO or VECTOR.
        reader: reads the field from a JSON key; None in an index of hashes.
        separator: the byte between tags, or -1.
    """

    indexes_empty: bool
    marks_presence: bool
    sortable: bool
    sorts_folded: bool
    stems: bool
    unicode_separators: bool
    weight: float
    def __init__(
        self,
        kind: str,
        identifier: bytes,
        reader: PathReader | None,
        separator: int = -1,
        case_sensitive: bool = False,
    ) -> None: ...
    def set_vector(
        self, dimensions: int, metric: str, m: int, ef_construction: int, number_type: int
    ) -> None:
        """Required for a VECTOR field. `m` is 0 for FLAT. The caller checks the ranges."""
