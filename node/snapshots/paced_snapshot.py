"""Produces a snapshot for replicas or a file in short steps, so that clients keep low latency.

node/snapshots/throttle.py decides when a step may start and how long it may take. Each step's output goes to
the receiver at once. The snapshot holds the data as it was at construction, however long it takes and
whatever clients change meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol
from weakref import ref

from node.databases import snapshot_facts
from node.engine.commands.slot_writer import SlotWriter
from node.engine.data.accounts import waiting_bytes
from node.engine.data.rdb import CLUSTER_DATABASES, SLOTS_ARRIVING, VERSION_ANY, SnapshotWriter
from node.engine.data.rdb_values import SnapshotOverrun
from node.engine.requests.engine import Engine
from node.engine.requests.reply import CommandError
from node.engine.scripts.functions import flush_libraries, library_codes, load_library
from node.namespaces.manager import namespace_facts
from node.snapshots.nameless_file import NamelessFile
from node.snapshots.saved_indexes import CATALOG_FIELD, GRAPH_FIELD, catalog_fields, indexes_of
from node.snapshots.slot_marks import mark_facts
from node.snapshots.throttle import Throttle
from node.version import GRAPEVINE_VERSION, REDIS_VERSION

PASSING_FACTS: Final = (b"ctime", b"used-mem")
SLICE_BYTES: Final = 8 << 10  # the bytes encoded between two reads of the clock
SLICED_US: Final = 200  # a step that is several times as long has slices that are as many times as large
CATCH_UP_US: Final = 20_000  # the longest first step after a long request has held the steps up
DISK_REST_MS: Final = 1  # while values are being read from the tiering file
STEP_BYTES_MAX: Final = 1 << 20  # the kernel takes no more than this in one send


def take_functions(engine: Engine, codes: Sequence[bytes]) -> list[str]:
    """Replaces our function libraries with a snapshot's. Returns an error text for each that fails."""
    troubles = []
    flush_libraries(engine)
    for code in codes:
        try:
            load_library(engine, code, False, limited=False)
        except CommandError as error:
            head = code[:100].split(b"\n", 1)[0].decode("utf-8", "replace")
            troubles.append(f"the function library '{head}': {error.text.decode('utf-8', 'replace')}")
    return troubles


class SnapshotEncoder(Protocol):
    """Encodes a point-in-time snapshot piece by piece. SnapshotWriter and SlotWriter implement it."""

    written_bytes: int

    @property
    def entry_count(self) -> int: ...

    @property
    def waits_for_disk(self) -> bool: ...

    def step(self, want_bytes: int, /) -> bool: ...

    def take(self) -> bytes: ...

    def close(self) -> None: ...


class _Abandoned:
    """Takes the place of a writer, so that the writer's buffers are freed before the next step fails."""

    waits_for_disk = False

    def __init__(self, writer: SnapshotEncoder, reason: str) -> None:
        self.written_bytes, self.entry_count = writer.written_bytes, writer.entry_count
        self._reason = reason

    def step(self, _want_bytes: int, /) -> bool:
        raise SnapshotOverrun(self._reason)

    def take(self) -> bytes:
        return b""

    def close(self) -> None:
        """The writer is closed already."""


OPEN: Final[set[ref[Paced]]] = set()  # no WeakSet, so that compiled code sees at once that it is empty


def open_snapshots(engine: Engine) -> list[Paced]:
    """The snapshots of this engine that are being written."""
    return [each for held in tuple(OPEN) if (each := held()) is not None and each.engine is engine]


class Paced:
    """Produces a writer's output in paced steps.

    The caller must close it.

    Args:
        entries: the number of entries to write.
        limit_bytes: the most output that may be buffered between two steps. An entry that a client is about
            to change is encoded early, and adds to that buffer.
        step_us: the processor time of one step.
        step_share: the share of the time that steps may take while clients are busy; above 0, at most 1.
        clock_ms, work_us: return the monotonic time and this thread's processor time.
    """

    def __init__(
        self,
        engine: Engine,
        writer: SnapshotEncoder,
        *,
        entries: int,
        limit_bytes: int,
        step_us: int,
        step_share: float,
        clock_ms: Callable[[], int],
        work_us: Callable[[], int],
    ) -> None:
        self.entries = entries
        self.engine = engine
        self._limit_bytes = limit_bytes
        self._writer = writer
        self._clock_ms = clock_ms
        self._work_us = work_us
        self._pace = Throttle(step_us, step_share, clock_ms(), self._commands())
        # A step uses at most half the limit. The rest is for entries that clients' writes encode early.
        self._most_bytes = max(SLICE_BYTES, min(STEP_BYTES_MAX, limit_bytes // 2))
        self._halted_ms, self._waits_for_disk = engine.halted_ms, False
        OPEN.add(ref(self, OPEN.discard))

    @property
    def waiting_bytes(self) -> int:
        """The bytes of entries that were encoded early because clients changed them."""
        if isinstance(self._writer, SlotWriter):
            return self._writer.waiting_bytes
        return waiting_bytes(self._writer) if isinstance(self._writer, SnapshotWriter) else 0

    @property
    def fill(self) -> float:
        """The fraction of the limit that the old values of changed keys take."""
        pinned_bytes = self._writer.pinned_bytes if isinstance(self._writer, SnapshotWriter) else 0
        return (self.waiting_bytes + pinned_bytes) / self._limit_bytes

    def abandon(self, reason: str) -> None:
        """Frees the snapshot's buffers. Its next step raises SnapshotOverrun with this reason."""
        self.close()
        self._writer = _Abandoned(self._writer, reason)

    @property
    def written_bytes(self) -> int:
        """The bytes passed to the receiver so far."""
        return self._writer.written_bytes

    @property
    def entry_count(self) -> int:
        """Entries written so far."""
        return self._writer.entry_count

    @property
    def progress(self) -> float:
        """The fraction of the entries that has been written."""
        return min(1.0, self._writer.entry_count / max(1, self.entries))

    def rest_ms(self, pressure: float) -> int:
        """The ms to wait before asking again; 0 if a step may start. For `pressure` see Throttle.rest_ms."""
        if self._waits_for_disk:
            self._waits_for_disk = False
            return DISK_REST_MS
        return self._pace.rest_ms(self._clock_ms(), self._commands(), pressure)

    def step(self, receive: Callable[[bytes], object], most_bytes: int = STEP_BYTES_MAX) -> bool:
        """Encodes the next piece and passes it to `receive`. Returns False after the last piece.

        Args:
            most_bytes: the step ends at about this size; at least SLICE_BYTES.
        Raises:
            SnapshotError: the buffer limit was exceeded, or an entry cannot be encoded. Close the snapshot
                then.
        """
        began_us = self._work_us()
        # Back-to-back long requests would otherwise leave a snapshot one short step for each of them.
        waited_us, self._halted_ms = 1000 * (self.engine.halted_ms - self._halted_ms), self.engine.halted_ms
        catch_up_us = min(waited_us, CATCH_UP_US)
        limit_us = max(catch_up_us, self._pace.limit_us)
        most_bytes = min(most_bytes, self._most_bytes)
        slice_bytes = min(SLICE_BYTES * max(1, int(self._pace.limit_us) // SLICED_US), most_bytes)
        more = True
        for want_bytes in range(slice_bytes, most_bytes + 1, slice_bytes):
            more = self._encode(want_bytes)
            self._waits_for_disk = self._writer.waits_for_disk
            if not more or self._waits_for_disk or self._work_us() - began_us >= limit_us:
                break
        receive(self._writer.take())
        if limit_us != catch_up_us:
            self._pace.spent(self._work_us() - began_us)
        if not more:
            OPEN.discard(ref(self))
        return more

    def close(self) -> None:
        """Ends the snapshot, whether it is complete or not."""
        OPEN.discard(ref(self))
        self._writer.close()

    def _encode(self, want_bytes: int) -> bool:
        return self._writer.step(want_bytes)

    def _commands(self) -> int:
        return self.engine.command_count


class PacedSnapshot(Paced):
    """All data of an engine as it is now, written step by step.

    Args:
        facts: auxiliary fields to add to those that every snapshot has.
        graphs: also write the HNSW graphs of search indexes.
        overflow: see SnapshotWriter. It is closed with the snapshot.
        newest_version, packed, summed, databases: see SnapshotWriter. For the other arguments see Paced.

    Raises:
        SnapshotBusy: no snapshot can start now; see node.engine.data.snapshot.
        SnapshotError: the data needs a newer format than `newest_version`.
    """

    def __init__(
        self,
        engine: Engine,
        facts: Mapping[bytes, bytes],
        *,
        limit_bytes: int,
        newest_version: int = VERSION_ANY,
        packed: bool = False,
        summed: bool = True,
        databases: Sequence[int] | None = None,
        graphs: bool = False,
        overflow: NamelessFile | None = None,
        step_us: int,
        step_share: float,
        clock_ms: Callable[[], int],
        work_us: Callable[[], int],
    ) -> None:
        shown = engine.keyspace.shown_count
        every_fact = {
            b"redis-ver": REDIS_VERSION.encode(),
            b"redis-bits": b"64",
            b"grapevine-ver": GRAPEVINE_VERSION.encode(),
            **(
                {SLOTS_ARRIVING if shown == 1 else CLUSTER_DATABASES: b"%d" % shown} if engine.cluster else {}
            ),
            **facts,
            **mark_facts(engine),
            **catalog_fields(engine),
            **namespace_facts(engine),
            **snapshot_facts(engine),
        }
        self.description = {name: text for name, text in every_fact.items() if name not in PASSING_FACTS}
        """The auxiliary fields that two snapshots of the same state have in common."""
        writer = SnapshotWriter(
            engine.keyspace,
            every_fact,
            functions=library_codes(engine),
            limit_bytes=limit_bytes,
            newest_version=newest_version,
            packed=packed,
            summed=summed,
            databases=databases,
            overflow=overflow,
        )
        self._overflow = overflow
        indexes = indexes_of(engine) if graphs and CATALOG_FIELD in every_fact else None
        self._graphs = None if indexes is None else indexes.graph_fields()
        self.version = writer.version
        """The oldest RDB version that can represent all data in this snapshot."""
        keyspace = engine.keyspace
        super().__init__(
            engine,
            writer,
            entries=sum(keyspace.size(number) for number in databases or range(keyspace.database_count)),
            limit_bytes=limit_bytes,
            step_us=step_us,
            step_share=step_share,
            clock_ms=clock_ms,
            work_us=work_us,
        )

    def close(self) -> None:
        super().close()
        if self._overflow is not None:
            self._overflow.close()

    def _encode(self, want_bytes: int) -> bool:
        if self._graphs is None or not isinstance(self._writer, SnapshotWriter):
            return super()._encode(want_bytes)
        if not self._writer.step(want_bytes, ends=False):  # all entries are written
            if (piece := next(self._graphs, None)) is None:
                self._graphs = None
            elif piece:
                self._writer.add_fact(GRAPH_FIELD, piece)
        return True
