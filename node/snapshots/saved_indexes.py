"""How search indexes travel with the keys.

The catalog of index definitions travels whole, in forms that Redis, Valkey and older versions skip:

    in a snapshot             the aux field `search-indexes`
    in the stream and log     REPLCONF capa search-1 capa <catalog>

A snapshot may also have the HNSW graphs, in many aux fields `search-graph`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.engine.requests.reply import Reply
    from node.engine.requests.session import Session

# The reply to FT._SHARD VERSION. Members ask for it to check their login.
SEARCH_LEVEL: Final = 4
CATALOG_FIELD: Final = b"search-indexes"
GRAPH_FIELD: Final = b"search-graph"
CATALOG_COMMAND: Final = (b"REPLCONF", b"capa", b"search-1", b"capa")


class SavedIndexes(Protocol):
    """What snapshots, streams and backups need of a node's search indexes."""

    def catalog_fields(self) -> dict[bytes, bytes]:
        """The aux fields for a snapshot."""
        ...

    def graph_fields(self) -> Iterator[bytes]:
        """The values of GRAPH_FIELD for a snapshot, each made when it is asked for. Skip empty ones."""
        ...

    def load(self, aux: dict[bytes, bytes]) -> list[str]:
        """Replaces our indexes with those of a snapshot. Returns descriptions of those that are left out.

        Removes the graphs from `aux`, so that their memory is freed once they are used.
        """
        ...

    def restore(
        self,
        session: Session,
        catalogs: Iterable[bytes],
        covers: Callable[[int], bool],
        commit: Callable[[], Reply],
    ) -> Reply:
        """Adds a backup's indexes of the databases that `covers` accepts, and replies with `commit()`."""
        ...

    def resend(self) -> None:
        """Call it when a replica resumes our stream. It may have been Redis, which skips the catalog."""
        ...


def indexes_of(engine: Engine) -> SavedIndexes | None:
    """None for an engine outside a whole node, as in the simulator."""
    return getattr(engine.context, "indexes", None)


def catalog_fields(engine: Engine) -> dict[bytes, bytes]:
    """See `SavedIndexes.catalog_fields`."""
    indexes = indexes_of(engine)
    return {} if indexes is None else indexes.catalog_fields()


def resend_indexes(engine: Engine) -> None:
    """See `SavedIndexes.resend`."""
    if (indexes := indexes_of(engine)) is not None:
        indexes.resend()
