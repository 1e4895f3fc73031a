"""The calls from the rest of a node into node/search. They import that package only if there is an index.

The catalog of index definitions travels whole, in forms that Redis, Valkey and older versions skip:

    in a snapshot             the aux field `search-indexes`
    in the stream and log     REPLCONF capa search-1 capa <catalog>

A snapshot may also have the HNSW graphs, in many aux fields `search-graph`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, cast

from node.engine.memory.checkpoints import is_halted

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.search.service import SearchService

# What a member knows. 1 and 2: indexes of that version. 3: also synonyms. 4: indexes of version 3.
SEARCH_LEVEL: Final = 4
CATALOG_FIELD: Final = b"search-indexes"
GRAPH_FIELD: Final = b"search-graph"
CATALOG_COMMAND: Final = (b"REPLCONF", b"capa", b"search-1", b"capa")


def search_service(engine: Engine) -> SearchService:
    """The node's service, up to date with the cluster's decisions. The first call creates it."""
    if engine.search is None:
        from node.search.service import SearchService  # noqa: PLC0415

        engine.search = SearchService(engine)
    service = cast("SearchService", engine.search)
    if service.cluster is not None:
        service.cluster.observe()
    return service


def used_service(engine: Engine) -> SearchService | None:
    """Like `search_service`, but None if neither this node nor its cluster has used an index."""
    if is_halted():  # INFO and /metrics: a new catalog must wait until the engine is open
        return cast("SearchService | None", engine.search)
    role = getattr(getattr(engine.context, "cluster", None), "shard_role", None)  # a router has none
    if engine.search is None and (role is None or not role.topology.search.revision):
        return None
    return search_service(engine)


def catalog_fields(engine: Engine) -> dict[bytes, bytes]:
    """The aux fields for a snapshot."""
    service = used_service(engine)
    return {CATALOG_FIELD: service.indexes.encoded} if service and service.indexes.catalog else {}


def graph_fields(engine: Engine) -> Iterator[bytes]:
    """The values of GRAPH_FIELD for a snapshot, each made when it is asked for. Skip empty ones."""
    if service := used_service(engine):
        from node.search.saved_graphs import graph_pieces  # noqa: PLC0415

        return graph_pieces(service.indexes)
    return iter(())


def take_indexes(engine: Engine, aux: dict[bytes, bytes]) -> list[str]:
    """Replaces our indexes with those of a snapshot. Returns descriptions of those that are left out.

    Removes the graphs from `aux`, so that their memory is freed once they are used.
    """
    if engine.search is None and CATALOG_FIELD not in aux:
        return []
    from node.search.saved_graphs import take_graphs  # noqa: PLC0415

    service = search_service(engine)
    left_out = service.load(aux.get(CATALOG_FIELD, b""))
    take_graphs(service.indexes, (aux.pop(name) for name in list(aux) if name.startswith(GRAPH_FIELD)))
    return left_out


def resend_indexes(engine: Engine) -> None:
    """Call it when a replica resumes our stream: an older version of it may have skipped the catalog."""
    if service := used_service(engine):
        service.indexes.unsent = True


def search_info(engine: Engine) -> Iterator[tuple[str, object]]:
    """The section `search` of INFO."""
    if service := used_service(engine):
        yield from service.info_fields()


def stemmer_fields(engine: Engine) -> Iterator[tuple[str, object]]:
    """For the server section of INFO, once the node has a text index."""
    if used_service(engine):
        from node.search.languages import loaded_release  # noqa: PLC0415

        if release := loaded_release():
            yield "grapevine_stemmer", release
