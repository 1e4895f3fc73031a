"""A namespace as the engine sees it."""

from typing import Final, NamedTuple

DEFAULT: Final = "default"


class Limits(NamedTuple):
    """Which keys a namespace has, and what holds for them.

    Attributes:
        name: with DEFAULT, the prefixes are taken out of other namespaces, and the limits are ignored.
        prefixes: the empty prefix matches the whole database.
        quota_bytes, default_ttl_ms, max_ttl_ms: 0 for none.
    """

    name: str
    database: int
    prefixes: tuple[bytes, ...]
    quota_bytes: int = 0
    evicts: bool = True
    default_ttl_ms: int = 0
    max_ttl_ms: int = 0
