"""The operations behind the FT commands, for a single server and for a cluster.

Without cluster mode, index definitions are data: they are replicated, saved and flushed with the keys.
In cluster mode the voters decide them (cluster_catalog.py), and queries go to all shards (fan_out.py).
Those of a whole database go to the shard that has it.
"""

from __future__ import annotations

import functools
import logging
import secrets
from collections.abc import Callable, Container, Iterable, Iterator
from typing import TYPE_CHECKING, Final, Literal

from msgspec.structs import replace

from gossip.register import ChangeRefused, NoMajority
from node.context import node_with
from node.engine.memory.checkpoints import is_halted
from node.engine.requests.databases import read_refusal
from node.engine.requests.phrases import unconfirmed_read
from node.engine.requests.reply import OK, CommandError, Reply
from node.engine.requests.steps import Steps
from node.engine.structures.whole_databases import home_of, prefix_of
from node.removed import unless_removed
from node.search.catalog import (
    Catalog,
    CatalogChange,
    Definition,
    IndexKey,
    altering,
    creating,
    decode,
    dropping,
    overlaid,
    restoring,
    swapped,
)
from node.search.cluster_catalog import ClusterCatalog
from node.search.cursors import Cursors
from node.search.gathering import Action, Gathering, ShardRequest
from node.search.local_index import check_schema
from node.search.node_indexes import NodeIndexes, within
from node.search.query import Query
from node.search.schema import encode_schema
from node.snapshots.saved_indexes import CATALOG_COMMAND

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session
    from node.search.query import IndexStats, ShardResult
    from node.search.schema import Schema

log = logging.getLogger("grapevine.search")

STATS_TIMEOUT_MS: Final = 5_000
_ALL: Final = Query()
_OTHER_PREFIX: Final = (
    b"ERR search indexes work under no key prefix but that of a database which is whole at the nodes"
    b" (spread-databases)"
)


def current_service(engine: Engine) -> SearchService:
    """The node's service, up to date with the cluster's decisions. The first call creates it."""
    if engine.search is None:
        engine.search = SearchService(engine)
    service: SearchService = engine.search
    if service.cluster is not None and not is_halted():
        service.cluster.observe()
        service.indexes.follow_layout()
    return service


def service_of(session: Session) -> SearchService:
    """Raises CommandError unless the session is where the cluster keeps the keys of a database."""
    number = session.database_number
    is_whole = session.engine.database_layout.is_whole(number)
    if (session.database, session.prefix) != ((0, prefix_of(number)) if is_whole else (number, b"")):
        raise CommandError(read_refusal(session) or _OTHER_PREFIX)
    return current_service(session.engine)


class SearchService:
    """A method that takes a session returns what its handler must return, or raises CommandError."""

    def __init__(self, engine: Engine) -> None:
        self._engine, node = engine, node_with(engine)
        self.indexes = NodeIndexes(engine)
        self.cursors = Cursors()
        member = node.cluster if engine.cluster else None
        self.cluster = None if member is None else ClusterCatalog(member, node.config, self.indexes)

    # -- definitions

    def schema(self, session: Session, name: bytes) -> Schema | None:
        """The index with this name or alias."""
        definition = self.indexes.catalog.get((session.database_number, name))
        return self.aliased(session, name) if definition is None else self.indexes.index_of(definition).schema

    def aliased(self, session: Session, alias: bytes) -> Schema | None:
        return next((each for each in self.schemas(session) if alias in each.aliases), None)

    def schemas(self, session: Session) -> list[Schema]:
        built = self.indexes.built
        return [built[key].schema for key in sorted(built) if key[0] == session.database_number]

    def create(self, session: Session, schema: Schema) -> Reply:
        check_schema(schema)
        new = Definition(session.database_number, schema.name, encode_schema(schema), secrets.token_bytes(8))
        return self.change(session, creating(new))

    def alter(self, session: Session, schema: Schema) -> Reply:
        """Replaces the index of this name, which is then built again."""
        check_schema(schema)
        old = self.indexes.catalog[session.database_number, schema.name]
        new = replace(old, schema=encode_schema(schema), id=secrets.token_bytes(8))
        return self.change(session, altering(old, new))

    def change(self, session: Session, change: CatalogChange) -> Reply:
        """Changes the catalog: by vote in cluster mode, otherwise at once."""
        cluster = self.cluster
        if cluster is None or session.apply_stream:
            try:
                return self._commit(session, change(self.indexes.catalog))
            except ChangeRefused as refusal:
                raise CommandError(f"ERR {refusal}") from None

        if session.prefix:
            return self._decide(session, cluster, change)

        async def job() -> Reply:
            await cluster.check_members()
            await cluster.change(change)
            return OK

        return cluster.jobs.start(session, unless_removed(session, job, is_repeatable=False))

    def _decide(self, session: Session, cluster: ClusterCatalog, change: CatalogChange) -> Reply:
        """Replies after the vote. A transaction or script in a whole database runs ahead of it."""
        if not session.may_block and cluster.leads(session.database_number):
            try:
                cluster.change_at_once(change)
            except ChangeRefused as refusal:
                raise CommandError(f"ERR {refusal}") from None
            return OK

        async def job() -> Reply:
            await cluster.change(change)
            return OK

        return cluster.jobs.start(session, unless_removed(session, job, is_repeatable=False))

    def drop(self, session: Session, name: bytes, delete_keys: bool) -> Reply:
        """The index must exist. It is dropped after its keys, so a command that failed can be repeated."""
        definition, cluster = self.indexes.catalog[session.database_number, name], self.cluster
        if session.apply_stream or (cluster is None and not delete_keys):
            return self._commit(session, dropping(definition)(self.indexes.catalog))
        if cluster is not None and not delete_keys:
            return self._decide(session, cluster, dropping(definition))
        if not session.may_block:
            raise CommandError("ERR FT.DROPINDEX with DD cannot run inside MULTI or a script")
        if cluster is None:
            return session.reply_in_steps(self._drop_with_keys(definition))

        request = self._request("delete", definition.key)

        async def job() -> Reply:
            await cluster.fan_out.gather(request)
            await cluster.change(dropping(definition))
            return OK

        return cluster.jobs.start(session, unless_removed(session, job, is_repeatable=False))

    def _drop_with_keys(self, definition: Definition) -> Steps[Reply]:
        indexes = self.indexes
        yield from indexes.delete_keys(indexes.index_of(definition))
        if not indexes.writable:
            raise CommandError("TRYAGAIN the node stopped accepting writes before the index was dropped")
        self._install(dropping(definition)(indexes.catalog))
        indexes.unsent = True
        indexes.send()
        indexes.hold_replies()
        return OK

    def _commit(self, session: Session, catalog: Catalog) -> Reply:
        self._install(catalog)
        session.propagate([*CATALOG_COMMAND, self.indexes.encoded])
        return OK

    def _install(self, catalog: Catalog) -> None:
        if catalog != self.indexes.catalog:
            self.indexes.install(catalog)
            self._engine.keyspace.changes += 1  # for the `save` rules

    # -- queries

    def search(
        self,
        session: Session,
        schema: Schema,
        queries: list[Query],
        timeout_ms: int,
        partial: bool,
        finish: Callable[..., Steps[Reply]],
        action: Literal["search", "tags"] = "search",
    ) -> Reply:
        """Replies with what `finish` makes of one list of ShardResults for each query.

        `timeout_ms`: 0 means no limit. `partial`: leave out shards that fail, and keys not indexed yet.
        """
        key = session.database_number, schema.name
        if self._engine.gate.closed:
            finish = functools.partial(self._finish_as_primary, finish)
        if self.cluster is None:
            index = self.indexes.built[key]
            run = index.search if action == "search" else index.tag_values

            def alone() -> Steps[Reply]:
                results = []
                for query in queries:
                    results.append([(yield from run(query, partial))])
                return (yield from finish(*results))

            return session.reply_in_steps(within(timeout_ms, alone(), index))

        def merge(gatherings: list[Gathering]) -> Steps[Reply]:
            results = []
            for gathering in gatherings:
                results.append((yield from gathering.results()))
            return (yield from within(timeout_ms, finish(*results)))

        requests = [self._request(action, key, query, timeout_ms, partial) for query in queries]
        return self.cluster.fan_out.reply(session, requests, merge)

    def _request(
        self, action: Action, key: IndexKey, query: Query = _ALL, timeout_ms: int = 0, partial: bool = False
    ) -> ShardRequest:
        is_whole = self._engine.database_layout.is_whole(key[0])
        return ShardRequest(action, *key, self.indexes.catalog[key].id, query, timeout_ms, partial, is_whole)

    def _finish_as_primary(
        self, finish: Callable[..., Steps[Reply]], *results: list[ShardResult]
    ) -> Steps[Reply]:
        """After a step-down, nothing holds the reply until the writes that it shows are confirmed."""
        reply = yield from finish(*results)
        if not self._engine.gate.closed:
            raise CommandError(unconfirmed_read())
        return reply

    def stats(
        self,
        session: Session,
        schema: Schema,
        local: bool,
        finish: Callable[[list[IndexStats]], Reply],
        partial: bool = False,
    ) -> Reply:
        """`local`: the figures of this node instead of all shards."""
        key = session.database_number, schema.name
        if local or self.cluster is None:
            return finish([self.indexes.built[key].stats()])

        def merge(gatherings: list[Gathering]) -> Steps[Reply]:
            yield from ()
            return finish([answer.stats for answer in gatherings[0].answers])

        request = self._request("stats", key, timeout_ms=STATS_TIMEOUT_MS, partial=partial)
        return self.cluster.fan_out.reply(session, [request], merge)

    # -- snapshots, streams and backups

    def load(self, data: bytes) -> list[str]:
        """Takes the catalog of a snapshot. Returns descriptions of what is left out."""
        try:
            catalog = decode(data)
        except ChangeRefused as error:
            return [f"all indexes, because {error}"]
        if self.cluster is None or not self.cluster.revision:
            self.indexes.install(catalog)
        ours = self.indexes.catalog
        return [
            f"the search index {each}, which the cluster does not have"
            for each in catalog.values()
            if each.key not in ours
        ]

    def apply(self, data: bytes) -> None:
        """Takes a catalog from our primary, our log or a followed source."""
        try:
            catalog = decode(data)
        except ChangeRefused as error:
            log.warning("skipped a part of the replication stream: %s", error)
            return
        if self.cluster is not None and self.cluster.follows:
            self.cluster.copy(catalog)
        elif self.cluster is None or not self.cluster.revision:
            self._install(catalog)

    def restore(
        self,
        session: Session,
        catalogs: Iterable[bytes],
        covers: Callable[[int], bool],
        commit: Callable[[], Reply],
    ) -> Reply:
        """Adds a backup's indexes of the databases that `covers` accepts, and replies with `commit()`."""
        try:
            saved = {key: each for data in catalogs for key, each in decode(data).items()}
            change = restoring({key: each for key, each in saved.items() if covers(each.database)})
            restored = change(self.indexes.catalog)
        except ChangeRefused as error:
            raise CommandError(f"ERR {error}") from None
        cluster = self.cluster
        if cluster is None or restored == self.indexes.catalog:
            self._install(restored)
            return commit()

        async def job() -> Reply:
            try:
                await cluster.change(change)
            except NoMajority as error:
                raise CommandError(f"TRYAGAIN the search indexes are not restored yet: {error}") from None
            return commit()

        return cluster.jobs.start(session, job)

    # -- events of the node

    def on_flush(self, database: int, whole: int = -1) -> None:
        """Drops the indexes of a flushed database, unless it is spread: other shards still have its keys.

        Args:
            database: the node's database, or -1 for FLUSHALL.
            whole: only the whole database with this number was flushed.
        """
        catalog, cluster = self.indexes.catalog, self.cluster
        self.indexes.unsent |= bool(catalog)  # a reader of our stream may run in the other mode
        if cluster is None:
            if whole < 0:
                self._install({key: each for key, each in catalog.items() if database not in (-1, key[0])})
            return

        # A flush from a stream or a log may be older than the indexes that the voters have decided since.
        if self._engine.keyspace.applying or self._engine.loading:
            return
        cluster.observe()
        flushed = [key for key in self.indexes.catalog if database < 0 or key[0] == whole]
        dropped = dict.fromkeys(key for key in flushed if cluster.leads(key[0]))
        # Another client's flush may have dropped the indexes already, ahead of the voters.
        if dropped or database < 0 or (whole >= 0 and not cluster.is_settled([home_of(whole)])):
            cluster.change_at_once(lambda catalog: overlaid(catalog, dropped))

    def is_settled(self, slots: Container[int]) -> bool:
        """Whether another shard could take these slots, and would know their indexes."""
        return self.cluster is None or self.cluster.is_settled(slots)

    def on_swap(self, left: int, right: int) -> None:
        """SWAPDB: indexes move with their keys, and are rebuilt."""
        self._install(swapped(self.indexes.catalog, left, right))

    def tick(self) -> None:
        """Call it periodically."""
        self.indexes.send()
        self.cursors.expire()
        if self.cluster is not None:
            self.cluster.tick()

    def close(self) -> None:
        if self.cluster is not None:
            self.cluster.connections.keep(())

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """The figures of this node."""
        built = self.indexes.built.values()
        stats = [index.stats() for index in built]
        yield "search_number_of_indexes", len(built)
        yield "search_number_of_attributes", sum(len(index.schema.fields) for index in built)
        yield "search_total_indexed_documents", sum(each.documents for each in stats)
        yield "search_used_memory_bytes", sum(each.memory_bytes for each in stats)
        yield "search_backfilling_indexes", sum(each.backfill_progress < 1 for each in stats)
        yield "search_indexing_failures", sum(each.failures for each in stats)
        if self.cluster is not None:
            fan_out = self.cluster.fan_out
            yield "search_fanout_requests", fan_out.requests
            yield "search_fanout_retries", fan_out.retries
            yield "search_fanout_failures", fan_out.failures
            yield "search_partial_results", fan_out.partial_results
