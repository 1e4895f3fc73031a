from collections.abc import Callable

from node.engine.data.translation import Translation
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session

REDISJSON_NOTE: str
NO_JSON_NOTE: str
NO_DEEP_PATHS_NOTE: str

class CannotFollow(Exception): ...

class StreamFilter:
    """Selects the commands of some slots from a replication stream, which may arrive in arbitrary pieces."""

    offset: int
    """The end of the last whole unit."""
    database: int
    """The source's selected database at `offset`."""
    has_renamed: bool
    """The translation has changed some name."""
    leaves_keys: bool
    """Some keys are left behind, so `rewrite` also gets our commands that may concern such a key."""

    def __init__(
        self,
        engine: Engine,
        rewrite: Callable[[list[bytes], int], list[tuple[int, list[bytes]]]],
        *,
        offset: int,
        database: int,
        hidden_from: int,
        translation: Translation | None,
        names_must_stay: bool,
    ) -> None:
        """
        Args:
            rewrite: gets an unusual command and its database, and returns the commands to apply, with theirs.
            hidden_from: writes to this database and higher ones are skipped.
            translation: applied last, also to what `rewrite` returns. The keys of the target's whole
                databases count for their new slots.
            names_must_stay: a key that the translation would rename ends the stream.
        """

    def choose(self, slots: int) -> None:
        """Sets the selected slots, one bit each. At first there are none."""

    def feed(self, data: bytes) -> None:
        """Buffers more of the stream. Raises CannotFollow if a unit exceeds 1 GiB."""

    def advance(self, limit: int) -> bool:
        """Filters the units that begin before offset `limit`. Returns False if it stopped at the limit.

        Raises:
            CannotFollow: the filter cannot continue, but `take` still returns the earlier units.
        """

    def take(self) -> bytes:
        """The commands up to `offset`. All of them must go to the same session."""

def applying_session(engine: Engine, *, redisjson_version: int = 0) -> Session:
    """A session that applies and replicates whole units. After a failure it is `closing`."""
