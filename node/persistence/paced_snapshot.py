"""Produces a snapshot for replicas or a file in short steps, so that clients keep low latency.

Writing is done in short steps (node/lifecycle/throttle.py says when the next may begin and how long it may
take); what one has encoded is handed to the receiver at once. The data is that of the moment of construction,
however long it takes: clients change what they want meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol
from weakref import WeakSet

from node.engine.data.accounts import waiting_bytes
from node.engine.data.rdb import CLUSTER_DATABASES, SLOTS_ARRIVING, VERSION_ANY, SnapshotError, SnapshotWriter
from node.engine.data.snapshot import SnapshotBusy
from node.engine.requests.engine import Engine
from node.engine.requests.reply import CommandError
from node.engine.scripts.functions import flush_libraries, library_codes, load_library
from node.engine.scripts.scripts import scripts_in
from node.lifecycle.throttle import Throttle
from node.search_hooks import catalog_fields
from node.version import GRAPEVINE_VERSION, REDIS_VERSION

SLICE_BYTES: Final = 8 << 10  # less is not worth another look at the clock
CATCH_UP_US: Final = 20_000  # a step after a halted command, which allowed none
STEP_BYTES_MAX: Final = 1 << 20  # more the kernel would not take in one send


def take_functions(engine: Engine, codes: Sequence[bytes]) -> list[str]:
    """The libraries of a snapshot take the place of ours. Returns what is wrong with those that cannot be
    loaded.
    """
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
    """Encodes the entries of one moment, piece by piece: SnapshotWriter, SlotWriter."""

    written_bytes: int

    @property
    def entry_count(self) -> int: ...

    def step(self, want_bytes: int, /) -> bool: ...

    def take(self) -> bytes: ...

    def close(self) -> None: ...


class _Abandoned:
    """Takes the place of a writer, so that the writer's buffers are freed before the next step fails."""

    def __init__(self, writer: SnapshotEncoder, reason: str) -> None:
        self.written_bytes, self.entry_count = writer.written_bytes, writer.entry_count
        self._reason = reason

    def step(self, _want_bytes: int, /) -> bool:
        raise SnapshotError(self._reason)

    def take(self) -> bytes:
        return b""

    def close(self) -> None:
        """The writer is closed already."""


_open: Final[WeakSet[Paced]] = WeakSet()


def open_snapshots(engine: Engine) -> list[Paced]:
    """The snapshots of this engine that are being written."""
    return [each for each in _open if each.engine is engine]


class Paced:
    """Produces a writer's output in paced steps.

    Must be closed; it does so itself when all is written.

    Args:
        entries: how many there are to write.
        limit_bytes: of what may wait between two steps (clients' writes bring entries forward).
        step_us: processor time of a step.
        step_share: of the time, for steps, while clients are busy; over 0, at most 1.
        clock_ms: monotonic. work_us: processor time of this thread.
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
        self._writer = writer
        self._clock_ms = clock_ms
        self._work_us = work_us
        self._pace = Throttle(step_us, step_share, clock_ms(), self._commands())
        # The writer gives up when more waits than the limit; what clients change comes on top of a step.
        self._most_bytes = max(SLICE_BYTES, min(STEP_BYTES_MAX, limit_bytes // 2))
        self._was_halted = False
        _open.add(self)

    @property
    def waiting_bytes(self) -> int:
        """What it has set aside because clients changed it."""
        return waiting_bytes(self._writer) if isinstance(self._writer, SnapshotWriter) else 0

    def abandon(self, reason: str) -> None:
        """Frees what it holds. Its next step raises SnapshotError with this reason."""
        self.close()
        self._writer = _Abandoned(self._writer, reason)

    @property
    def written_bytes(self) -> int:
        """Handed over so far."""
        return self._writer.written_bytes

    @property
    def entry_count(self) -> int:
        """Entries written so far."""
        return self._writer.entry_count

    @property
    def progress(self) -> float:
        """What part of the entries is written."""
        return min(1.0, self._writer.entry_count / max(1, self.entries))

    def rest_ms(self, pressure: float) -> int:
        """In how many ms to ask again; 0: a step may begin now. `pressure`: see Throttle.rest_ms."""
        return self._pace.rest_ms(self._clock_ms(), self._commands(), pressure)

    def step(self, receive: Callable[[bytes], object]) -> bool:
        """Writes a little more and hands it over; False when that was all.

        Raises:
            SnapshotError: too much was waiting, or an entry cannot be written. It is to be closed then.
        """
        if scripts_in(self.engine).halted:  # a value may be half changed
            self._was_halted = True
            return True
        began_us = self._work_us()
        limit_us = CATCH_UP_US if self._was_halted else self._pace.limit_us
        self._was_halted = False
        more = True
        for want_bytes in range(SLICE_BYTES, self._most_bytes + 1, SLICE_BYTES):
            more = self._writer.step(want_bytes)
            if not more or self._work_us() - began_us >= limit_us:
                break
        receive(self._writer.take())
        if limit_us != CATCH_UP_US:
            self._pace.spent(self._work_us() - began_us)
        if not more:
            _open.discard(self)
        return more

    def close(self) -> None:
        """Ends it, complete or not."""
        _open.discard(self)
        self._writer.close()

    def _commands(self) -> int:
        return self.engine.statistics()["commands"]


class PacedSnapshot(Paced):
    """All data of an engine as it is now, written step by step.

    Args:
        facts: about the writer, beside those that every snapshot has.
        newest_version, packed, summed, databases: see SnapshotWriter. The rest as for Paced.

    Raises:
        SnapshotBusy: not just now, see node.engine.data.snapshot.
        SnapshotError: something is there that no such reader knows.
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
            **catalog_fields(engine),
        }
        check_quiet(engine)
        writer = SnapshotWriter(
            engine.keyspace,
            every_fact,
            functions=library_codes(engine),
            limit_bytes=limit_bytes,
            newest_version=newest_version,
            packed=packed,
            summed=summed,
            databases=databases,
        )
        self.version = writer.version
        """The oldest version of the format whose readers know all that is in it."""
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


def check_quiet(engine: Engine) -> None:
    """Raises SnapshotBusy while a moment would be in the middle of something."""
    if scripts_in(engine).halted:
        raise SnapshotBusy(
            "a script or a command is paused in the middle of its changes, try again in a moment"
        )
