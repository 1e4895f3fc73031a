"""The calls from the rest of a node into node/search. They use that package only if there is an index."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, cast

from node.engine.memory.checkpoints import is_halted
from node.engine.reports.kept import checked, keep_while_none
from node.network.shown_topology import shown_topology
from node.snapshots.saved_indexes import CATALOG_FIELD, GRAPH_FIELD

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.engine.requests.reply import Reply
    from node.engine.requests.session import Session
    from node.search.service import SearchService


def search_service(engine: Engine) -> SearchService:
    """See node.search.service.current_service."""
    from node.search.service import current_service  # noqa: PLC0415

    return current_service(engine)


def used_service(engine: Engine) -> SearchService | None:
    """Like `search_service`, but None if neither this node nor its cluster has used an index."""
    if is_halted():  # INFO and /metrics: a new catalog must wait until the engine is open
        return cast("SearchService | None", engine.search)
    role = getattr(getattr(engine.context, "cluster", None), "shard_role", None)  # a router has none
    if engine.search is None and (role is None or not role.service.topology.search.revision):
        return None
    return search_service(engine)


class LazyIndexes:
    """Implements node.snapshots.saved_indexes.SavedIndexes."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def catalog_fields(self) -> dict[bytes, bytes]:
        service = used_service(self._engine)
        return {CATALOG_FIELD: service.indexes.encoded} if service and service.indexes.catalog else {}

    def graph_fields(self) -> Iterator[bytes]:
        if service := used_service(self._engine):
            from node.search.saved_graphs import graph_pieces  # noqa: PLC0415

            return graph_pieces(service.indexes)
        return iter(())

    def load(self, aux: dict[bytes, bytes]) -> list[str]:
        if self._engine.search is None and CATALOG_FIELD not in aux:
            return []
        from node.search.saved_graphs import take_graphs  # noqa: PLC0415

        service = search_service(self._engine)
        left_out = service.load(aux.get(CATALOG_FIELD, b""))
        take_graphs(service.indexes, (aux.pop(name) for name in list(aux) if name.startswith(GRAPH_FIELD)))
        return left_out

    def restore(
        self,
        session: Session,
        catalogs: Iterable[bytes],
        covers: Callable[[int], bool],
        commit: Callable[[], Reply],
    ) -> Reply:
        return search_service(self._engine).restore(session, catalogs, covers, commit)

    def resend(self) -> None:
        if service := used_service(self._engine):
            service.indexes.unsent = True


def _shown_service(engine: Engine) -> SearchService | None:
    """`used_service`. INFO keeps its absence until the node or its cluster may have got an index."""
    service = used_service(engine)
    if service is None and not is_halted():
        keep_while_none(engine, "search")
        cluster = checked(getattr, engine.context, "cluster", None)
        if (role := getattr(cluster, "shard_role", None)) is not None:
            shown_topology(role.service)
    return service


def search_info(engine: Engine) -> Iterator[tuple[str, object]]:
    """The section `search` of INFO."""
    if service := _shown_service(engine):
        yield from service.info_fields()


def stemmer_fields(engine: Engine) -> Iterator[tuple[str, object]]:
    """For the server section of INFO, once the node has a text index."""
    if _shown_service(engine):
        from node.search.languages import loaded_release  # noqa: PLC0415

        if release := loaded_release():
            yield "grapevine_stemmer", release
