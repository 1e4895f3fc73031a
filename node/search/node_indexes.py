"""The indexes of one node: keeps a LocalIndex for each definition, and runs requests on it. No I/O."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING, Final

import msgspec

from client.resp import encode_command
from foundation.slots import slot_of
from node.context import leads_stream, process_with
from node.engine.data.database_layout import Place
from node.engine.requests.followed_stream import applying_session
from node.engine.requests.queries import QUERIES
from node.engine.requests.reply import CommandError
from node.engine.requests.steps import Steps
from node.engine.structures.whole_databases import prefix_of
from node.search.catalog import Catalog, Definition, IndexKey, encode, renamed
from node.search.local_index import LocalIndex
from node.search.query import Query
from node.search.schema import decode_schema
from node.snapshots.saved_indexes import CATALOG_COMMAND

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

log = logging.getLogger("grapevine.search")


KEYS_PER_SEARCH: Final = 50_000
KEYS_PER_STEP: Final = 100
ROOM_PER_KEY_BYTES: Final = 2048  # of the queries' limit, so that a full node can still delete


def timed_out(timeout_ms: int, detail: str = "") -> CommandError:
    return CommandError(f"ERR Search operation cancelled due to timeout of {timeout_ms} ms{detail}")


class NodeIndexes:
    """Attributes:
    catalog, encoded: the definitions, including those that this node cannot build.
    unsent: the readers of our replication stream may lack the catalog.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.catalog: Catalog = {}
        self.encoded = b""
        self.built: dict[IndexKey, LocalIndex] = {}
        self.unsent = False
        self._layout = engine.database_layout

    def install(self, catalog: Catalog) -> None:
        """Builds the new indexes and drops the missing ones. Logs those that cannot be built."""
        old, self.catalog, self.encoded = self.catalog, catalog, encode(catalog)
        for key in [key for key in self.built if catalog.get(key) != old[key]]:
            if key in catalog and (schema := renamed(old[key], catalog[key])) is not None:
                self.built[key].schema = schema
            else:
                self.built.pop(key).drop()
        for key, definition in catalog.items():
            if definition != old.get(key):
                self._build(definition)

    def follow_layout(self) -> None:
        """Builds the indexes of a database again if it has changed its kind."""
        layout = self._engine.database_layout
        if layout is self._layout:
            return

        self._layout = layout
        for key, definition in self.catalog.items():
            if key in self.built and self.built[key].place.whole != layout.is_whole(definition.database):
                self.built.pop(key).drop()
            self._build(definition)

    def _build(self, definition: Definition) -> None:
        try:
            self.index_of(definition)
        except CommandError as error:
            log.warning("%s", error.text.decode("utf-8", "replace").partition(" ")[2])

    def index_of(self, definition: Definition) -> LocalIndex:
        """Raises CommandError if this node cannot build it. Each call tries again."""
        if (index := self.built.get(definition.key)) is None:
            try:
                is_whole = self._engine.database_layout.is_whole(definition.database)
                if not is_whole and not 0 <= definition.database < self._engine.keyspace.shown_count:
                    raise ValueError("the database does not exist")
                schema = decode_schema(definition.schema)
                if schema.name != definition.name:
                    raise ValueError("its schema has another name")
                index = self.built[definition.key] = LocalIndex(self._engine, definition.database, schema)
            except (CommandError, msgspec.DecodeError, ValueError, RecursionError, MemoryError) as error:
                reason = str(error) or "out of memory"
                raise CommandError(
                    f"ERR this node cannot build the search index {definition}: {reason}"
                ) from None
        return index

    @property
    def writable(self) -> bool:
        """Whether work outside of a command may add to the replication stream now."""
        return leads_stream(self._engine)

    def send(self) -> None:
        """Writes the catalog to the replication stream, if that is due and allowed."""
        if self.unsent and self.writable:
            self.unsent = False
            if self._engine.effects.active:
                self._engine.effects.append(0, [*CATALOG_COMMAND, self.encoded])
                process_with(self._engine).pump.interrupt()

    def hold_replies(self) -> None:
        """Makes replies wait until the stream so far is as durable as a command's own effects must be."""
        if self._engine.effects.active:
            self._engine.gate.note_written(self._engine.effects.offset)

    def delete_keys(self, index: LocalIndex) -> Steps[None]:
        """Deletes the indexed keys of this node. Raises CommandError if it stops accepting writes."""
        engine = self._engine
        yield  # the calling command must end before another session runs commands
        session = applying_session(engine)  # for replication, keyspace events and client tracking
        session.database = index.place.node_database
        key_prefix = prefix_of(index.place.number) if index.place.whole else b""

        # Like a proxy's FLUSHDB, it spares the other databases that the proxy stores in database 0.
        is_shared = process_with(engine).cluster is not None and index.place == Place(0, whole=False)
        spares = is_shared and b"" in index.schema.prefixes
        spared, layout = 0, engine.database_layout.for_flush(engine.database_layout)

        while True:
            count = min(KEYS_PER_SEARCH, QUERIES.limit_bytes // ROOM_PER_KEY_BYTES or KEYS_PER_SEARCH)
            found = yield from index.search(Query(limit=count + 2 * spared, load=()))
            spared = 0
            for at in range(0, len(found.hits), KEYS_PER_STEP):
                yield
                hits = found.hits[at : at + KEYS_PER_STEP]
                keys = [hit[0] for hit in hits if not (spares and layout.is_of_whole(hit[0]))]
                spared += len(hits) - len(keys)

                self._check_deletion(index, [key_prefix + key for key in keys])
                keys = [key for key in keys if index.has_type(key)]  # a client may have replaced it since
                session.feed(b"".join(encode_command(b"UNLINK", key_prefix + key) for key in keys))
                self.hold_replies()
                if session.closing:
                    raise CommandError(f"ERR cannot delete the keys: {session.applied_failure}")
            if found.total <= len(found.hits):
                return

    def _check_deletion(self, index: LocalIndex, keys: list[bytes]) -> None:
        engine, database = self._engine, index.place.number
        if self.built.get((database, index.schema.name)) is not index:  # the names mean other keys
            raise CommandError("ERR the index was dropped or moved before all keys were deleted")
        if database in engine.changing_databases:  # their copies would stay
            raise CommandError(f"TRYAGAIN spread-databases is being changed for database {database}")
        if engine.write_refusal is not None:
            raise CommandError(engine.write_refusal)
        # Below -1, a slot is being handed over, and its next owner would miss the deletion.
        leaving = engine.cluster and any(engine.slot_state(slot_of(key))[1] < -1 for key in keys)
        if leaving or not self.writable:
            raise CommandError("TRYAGAIN the node stopped accepting writes before all keys were deleted")


def within[T](timeout_ms: int, steps: Steps[T], index: LocalIndex | None = None) -> Steps[T]:
    """Raises CommandError after `timeout_ms`, with the progress of `index`. 0 means no limit."""
    deadline_s = time.monotonic() + timeout_ms / 1000
    try:
        while True:
            next(steps)
            if timeout_ms and time.monotonic() > deadline_s:
                progress = 1 if index is None else index.stats().backfill_progress
                raise timed_out(timeout_ms, f": the index is {progress:.0%} built" if progress < 1 else "")
            yield
    except StopIteration as end:
        result: T = end.value
        return result
    finally:
        steps.close()
