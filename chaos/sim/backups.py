"""Takes a backup of a simulated cluster with the nodes' real commands, and restores it into new engines."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import product
from random import Random
from typing import TYPE_CHECKING, Any, Final, cast

from chaos.sim.checkers import Violation
from client.errors import NotYet
from client.topology import Address
from foundation.slots import SLOT_COUNT
from node.backups.manifest import Manifest, Ranges, slot_set
from node.backups.primaries import Primary, check_slots, manifest_of
from node.backups.restore import BadBackup, ShardRestore
from node.engine.data.keyspace import Keyspace
from node.engine.requests.engine import Engine
from node.engine.requests.reply import CommandError
from node.engine.requests.session import Session

if TYPE_CHECKING:
    from chaos.sim.cluster import Cluster
    from chaos.sim.histories import Key
    from chaos.sim.process import Process

HOLD_MS: Final = 500
STEP_MS: Final = (0, 6)
STEPS: Final = ("prepare", "hold", "begin")


class SimulatedBackup:
    """One attempt. As in `take_moment`, all primaries finish a step before any gets the next.

    Args:
        avoided: the slots in which clients may not find a key. A restored cluster need not find it either,
            unless the slot's owner had it.
    """

    def __init__(self, cluster: Cluster, keys: Sequence[Key], avoided: Container[int], rng: Random) -> None:
        self._cluster, self._keys, self._rng = cluster, keys, rng
        self._sessions: dict[Process, Session] = {}
        self._primaries: dict[Process, Primary] = {}
        self._files: dict[Process, bytes] = {}
        self._at_owner: set[Key] = set()  # at the backup's instant
        self._waiting = 0
        self._began = cluster.moment()
        self._avoided = avoided

    def begin(self) -> None:
        for machine in self._cluster.primaries():
            if machine is None or machine.process is None:
                return
            process = machine.process
            self._sessions[process] = Session(process.node.engine)
            self._primaries[process] = Primary(Address(*process.client_address), cast("Any", None))
        self._later(2 * HOLD_MS, self._close)
        self._ask_all(0)

    def _later(self, delay_ms: int, then: Callable[[], None]) -> None:
        self._cluster.events.at(self._cluster.events.now_ms + delay_ms, then)

    def _ask_all(self, step: int) -> None:
        self._waiting = len(self._sessions)
        for process in self._sessions:
            process.later(self._rng.randint(*STEP_MS), partial(self._ask, process, step))

    def _ask(self, process: Process, step: int) -> None:
        if process not in self._sessions:
            return
        backups, session = process.node.backups, self._sessions[process]
        process.node.update_time()
        try:
            if STEPS[step] == "hold":
                backups.hold(session, HOLD_MS)
            else:
                reply = backups.prepare(session) if STEPS[step] == "prepare" else backups.begin(session)
                facts = cast("Mapping[bytes, bytes | int]", reply).items()
                self._primaries[process].facts |= {
                    name.decode(): fact if isinstance(fact, int) else fact.decode() for name, fact in facts
                }
            if STEPS[step] == "begin":
                self._files[process] = _read(process, session)
                owned, keyspace = slot_set(self._primaries[process].ranges), process.node.engine.keyspace
                self._at_owner |= {
                    key for key in self._keys if key.slot in owned and keyspace.exists(0, key.name)
                }
            self._waiting -= 1
            if not self._waiting:
                check_slots(list(self._primaries.values()))
                self._later(1, partial(self._ask_all, step + 1) if step + 1 < len(STEPS) else self._restore)
        except CommandError, NotYet:
            self._later(1, self._close)
        process.settle()

    def _close(self) -> None:
        def close(process: Process, session: Session) -> None:
            process.node.backups.on_close(session)
            process.settle()

        sessions, self._sessions = self._sessions, {}
        for process, session in sessions.items():
            process.at_once(partial(close, process, session))

    def _restore(self) -> None:
        """Restores into one or two shards, and reports their keys to the ledger."""
        cluster, ended = self._cluster, self._cluster.moment()
        cluster.events.trace(f"a backup succeeded at moment {ended}")
        self._close()
        split = self._rng.choice((0, self._rng.randrange(SLOT_COUNT)))
        primaries = [self._primaries[process] for process in self._files]
        parts = [each.part("file", place="", size_bytes=0, sha256="") for each in primaries]
        manifest = manifest_of(primaries, parts)
        if any("all-strays" in process.bugs for process in self._files):
            manifest = replace(manifest, shards=tuple(parts))
        files = list(self._files.values())
        try:
            shards = _restored(manifest, files, [((0, split),), ((split + 1, SLOT_COUNT - 1),)])
        except BadBackup as error:
            raise Violation(f"restores: a backup that succeeded is refused: {error}") from None
        for key in self._keys:
            value = shards[key.slot > split].get(0, key.name)
            if value is not None or key in self._at_owner or key.slot not in self._avoided:
                cluster.ledger.read(key.name, value, self._began, ended, "a restored backup")


def _read(process: Process, session: Session) -> bytes:
    snapshot, pieces = process.node.backups.hand_over(session), list[bytes]()
    while snapshot.step(pieces.append):
        continue
    snapshot.close()
    return b"".join(pieces)


def _restored(manifest: Manifest, files: Sequence[bytes], shards: Sequence[Ranges]) -> list[Keyspace]:
    """As `grapevine restore`: the owners' keys, and then the strays if keys are missing."""
    engines = [Engine(cluster=True, hash_key=bytes(16), clock_ms=0) for _ in shards]
    restores = [ShardRestore(*each) for each in zip(engines, map(sorted, map(slot_set, shards)), strict=True)]
    for strays in (False, True):
        for restore, (part, data) in product(restores, zip(manifest.shards, files, strict=True)):
            restore.begin_file(part.file, part.stray_ranges if strays else part.ranges, strays=strays)
            restore.feed(data)
            restore.end_file()
        taken = sum(each.restored.keys + each.restored.duplicates for each in restores)
        if taken == manifest.reachable_keys:
            return [engine.keyspace for engine in engines]
    raise BadBackup(f"it has {manifest.reachable_keys} keys, but {taken} were loaded")
