"""Slots that a tool moves key by key, as redis-cli --cluster does: CLUSTER SETSLOT, and MIGRATE in between.

    SETSLOT IMPORTING on the target,    the source answers ASK for keys that it does not have
      MIGRATING on the source
    MIGRATE                             moves the keys
    SETSLOT NODE                        the voters assign the slot to the target's shard

**Marks** (IMPORTING and MIGRATING) go into the replication stream before any key moves, so a promoted replica
redirects clients like its predecessor, and so does a restarted primary (slot_marks.py). They are sent as
REPLCONF SLOTS, which redis-server ignores.

**One vote covers many slots.** While both sides have their marks, the exact moment of the change of owner
does not matter: the old owner has no keys of the slot, and redirects clients. So SETSLOT NODE is answered at
once, and all slots that the tool finishes meanwhile share the next vote. A client that requests the slot map
from such a node waits until the map shows them. Without marks, SETSLOT NODE is answered after the vote, and
the slot is not served until then.

The tool sends SETSLOT NODE to every primary, but one proposal is enough. The new owner makes it. The others
propose only after a delay, in case the new owner dies.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from foundation.slots import SLOT_COUNT
from gossip.register import ChangeRefused, NoMajority
from gossip.topology import SLOTS_REGISTER, MemberView
from node.engine.requests.phrases import Cause
from node.engine.requests.reply import CommandError
from node.network.member_requests import ask_member
from node.slot_databases import slot_size
from node.slots.inherited_marks import InheritedMarks
from node.slots.misplaced_keys import MisplacedKeys
from node.slots.slot_host import SlotHost
from node.slots.slot_import import QUIET_MS
from node.slots.slot_migrations import SlotMigrations, until_replicas_know
from node.slots.slot_register import await_owners, transfer, transfers
from node.snapshots.slot_marks import IMPORTING, LEAVING, MIGRATING, STABLE

log = logging.getLogger("grapevine.cluster")

GATHER_MS: Final = 100  # a vote waits this long for further slots, and again as long as more arrive
GATHER_MS_MAX: Final = 500
OTHERS_MS: Final = 1_000  # other primaries give the new owner this long before they propose the change
RETRY_INTERVAL_MS: Final = 200
SEEN_MS: Final = 2_000
COUNT_MS: Final = 500  # the time for an owner to count its keys, plus 1 ms for each slot
POLL_INTERVAL_MS: Final = 1
SLOT_HAS_KEYS: Final = (
    "ERR Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
)
"""Redis's error text."""

Mark = tuple[bytes, str]


@dataclass(frozen=True, slots=True)
class _Due:
    """A slot that must move from `source` to `target`. We propose that ourselves from `since_ms` on."""

    source: str
    target: str
    since_ms: int


class ManualMoves:
    """One node's state of CLUSTER SETSLOT: marks and pending assignments."""

    def __init__(self, node: SlotHost, migrations: SlotMigrations, misplaced_keys: MisplacedKeys) -> None:
        self._node, self._migrations, self._misplaced_keys = node, migrations, misplaced_keys
        self._sent: dict[int, Mark] = {}  # the marks that our replicas have received
        self._sent_to: frozenset[int] = frozenset()
        self._inherited: set[int] = set()  # slots that a former primary proposed to give away
        self._settling = self._voting = False
        self._due: dict[int, _Due] = {}
        self.inherited_marks = InheritedMarks(node, lambda slot: self.mark(STABLE, slot))

    # -- marks

    def check(self, slot: int) -> None:
        """Raises CommandError while the slot migrates as a whole: keys moved by hand would be missed."""
        if self._migrations.gives(slot):
            raise CommandError(f"ERR Slot {slot} is being migrated: CLUSTER CANCELSLOTMIGRATIONS ends that")

    def _check_mark(self, slot: int, *, importing: bool) -> None:
        self.check(slot)
        if importing and self._node.engine.database_layout.reserved is not None:
            raise CommandError(f"TRYAGAIN {Cause.KIND_CHANGING.told()}")
        if importing and self._migrations.imports.drops(slot):
            raise CommandError(
                f"ERR not applied: this node still drops the keys it had of hash slot {slot}; try again"
            )
        if (due := self._due.get(slot)) and due.target:  # that shard has the keys already
            raise CommandError(f"TRYAGAIN slot {slot} is going to shard {due.target}: the voters are asked")

    def mark(self, kind: bytes, slot: int, member_id: str = "") -> None:
        """CLUSTER SETSLOT MIGRATING, IMPORTING and STABLE.

        Raises:
            CommandError: another move of the slot is unfinished.
        """
        self._check_mark(slot, importing=kind == IMPORTING)
        self.inherited_marks.slots.discard(slot)
        routes = self._node.routes
        if kind != IMPORTING and routes.importing.pop(slot, None) is not None:
            self._misplaced_keys.note_import_ended(slot)
        if kind != MIGRATING:
            routes.migrating.pop(slot, None)
        if kind in (MIGRATING, IMPORTING):
            (routes.migrating if kind == MIGRATING else routes.importing)[slot] = member_id
        routes.mark(slot, self._node.topology)
        if kind == IMPORTING:
            self._misplaced_keys.note_import(slot)
        self.pass_on()
        engine = self._node.engine
        if kind == MIGRATING and engine.effects.active:  # no ASK leaves before the mark is durable
            engine.gate.note_written(engine.effects.offset)

    def pass_on(self) -> None:
        """Sends new marks to our replicas. Call it before anything else changes."""
        node = self._node
        marks = self.marks()
        if not node.election.leads:
            self._sent = marks
            return
        if not marks and not self._sent:
            return
        news = [(slot, (STABLE, "")) for slot in self._sent if slot not in marks]
        source = node.replication.feeder.source
        waiting = source.waiting()  # these replicas miss the stream until their snapshot begins
        attached = frozenset(each.session_id for each in source.attached() if each not in waiting)
        known = self._sent if attached <= self._sent_to else {}  # a new replica needs all marks
        news += [(slot, mark) for slot, mark in marks.items() if known.get(slot) != mark]
        if marks != self._sent:
            node.files.save_soon(QUIET_MS)
        self._sent, self._sent_to = marks, attached
        if node.engine.effects.active:
            for slot, (kind, member_id) in news:
                words = [b"REPLCONF", b"SLOTS", kind, b"%d" % slot, member_id.encode()]
                node.engine.effects.append(0, words)

    def on_mark(self, kind: bytes, slot: int, member_id: str) -> None:
        """Records a mark from our primary's stream, or from a file."""
        if not 0 <= slot < SLOT_COUNT:
            return
        routes = self._node.routes
        if not self._node.engine.loading:  # a replica saves when its primary does
            self._node.files.save_soon(QUIET_MS)
        if kind == STABLE:
            self._sent.pop(slot, None)
        else:  # the other copies have it too, and must hear when it ends
            self._sent[slot] = (kind, member_id)
        for marks in (routes.migrating, routes.importing):
            marks.pop(slot, None)
        self._inherited.discard(slot)
        if kind == MIGRATING:
            routes.migrating[slot] = member_id
            self.inherited_marks.slots.add(slot)
        elif kind == IMPORTING:
            routes.importing[slot] = member_id
        elif kind == LEAVING:
            self._inherited.add(slot)

    def replace(self, marks: Iterable[tuple[bytes, int, str]]) -> None:
        """Replaces all marks, because the data was replaced."""
        node = self._node
        for each in (node.routes.migrating, node.routes.importing, self._inherited, self._sent):
            each.clear()
        for mark in marks:
            self.on_mark(*mark)
        if node.election.leads:
            node.route()

    def marks(self) -> dict[int, Mark]:
        """The kind and the other member of each marked slot."""
        routes = self._node.routes
        return {
            **{slot: (IMPORTING, member_id) for slot, member_id in routes.importing.items()},
            **{slot: (MIGRATING, member_id) for slot, member_id in routes.migrating.items()},
            **dict.fromkeys(routes.leaving | self._inherited, (LEAVING, "")),
        }

    # -- unfinished transfers of a former primary

    def withheld(self) -> set[int]:
        """The slots that a former primary may have given away. They are not served until the voters confirm
        the owner.
        """
        if self._inherited and not self._settling:
            self._settling = self._node.background_jobs.start_own(self._settle, urgent=True)
        return set(self._inherited)

    async def _settle(self) -> None:
        """Reads the slot map with a new ballot, after which the former primary's proposal cannot succeed."""
        node = self._node
        while self._inherited and node.election.leads:
            slots = set(self._inherited)
            if await await_owners(node, lambda: node.election.leads):
                self._inherited -= slots
        self._settling = False
        node.observe()

    # -- SETSLOT NODE

    @property
    def undecided(self) -> bool:
        """Whether a slot was assigned here that the slot map does not show yet."""
        return bool(self._due)

    def assign_soon(self, slot: int, member_id: str) -> bool:
        """Queues the slot's assignment to that primary for the next vote.

        Returns False if the marks are not in place; the caller must then use `assign`.
        """
        node, topology = self._node, self._node.topology
        led, ours = topology.shard_led_by(member_id), node.election.shard.id
        source = topology.slot_owner(slot)
        if led is None or not source or not node.election.leads:
            return False
        if source == led.id:
            return True
        delay_ms = OTHERS_MS
        if led.id == ours:
            sender = topology.members.get(node.routes.importing.get(slot, ""))
            if sender is None or sender.shard_id != source:
                return False
            delay_ms = 0
        elif source == ours and node.routes.migrating.get(slot) != member_id:
            return False
        self._due[slot] = _Due(source, led.id, node.service.now_ms() + delay_ms)
        if not self._voting:
            self._voting = node.background_jobs.start_own(self._vote, urgent=True)
        return True

    async def _vote(self) -> None:
        node = self._node
        while self._due and node.election.leads:
            await self._gather()
            self._tidy()
            now_ms = node.service.now_ms()
            batch = {
                slot: (due.source, due.target) for slot, due in self._due.items() if due.since_ms <= now_ms
            }
            counts = await self._key_counts(batch)
            for slot in filter(counts.get, batch):
                self._due.pop(slot, None)
                log.warning(
                    "slot %d stays with shard %s, which has keys of it: MIGRATE them first",
                    slot,
                    batch[slot][0],
                )
            batch = {slot: move for slot, move in batch.items() if counts.get(slot) == 0}
            if not batch:
                continue
            try:
                await node.service.propose(SLOTS_REGISTER, transfers(batch))
            except (NoMajority, ChangeRefused) as error:
                log.warning("cannot reassign %d slots yet: %s", len(batch), error)
                await node.background_jobs.pause(RETRY_INTERVAL_MS)
                continue
            node.service.notify(SLOTS_REGISTER, self._primaries())
            await self.until_shown(batch)
        self._due.clear()
        self._voting = False

    async def _key_counts(self, slots: Mapping[int, tuple[str, str]]) -> dict[int, int]:
        """How many keys each slot still has at its owner. Reassigning it would make those keys unreachable.

        An unreachable owner counts as having none, so a dead shard's slot can be reassigned. The slots of an
        owner that is slow or busy are left out, and wait for the next vote.

        Args:
            slots: maps each slot to its (source, target) shards.
        """
        node = self._node
        counts: dict[int, int] = {}
        for shard_id in dict.fromkeys(source for source, _ in slots.values()):
            mine = [slot for slot, (source, _) in slots.items() if source == shard_id]
            primary = node.topology.primary_of(shard_id)
            if shard_id == node.election.shard.id:
                counts |= {slot: slot_size(node.engine.keyspace, slot) for slot in mine}
            elif primary is not None and primary.usable:
                await node.background_jobs.within(
                    COUNT_MS + len(mine), self._count_keys(primary, mine, counts)
                )
            else:
                counts |= dict.fromkeys(mine, 0)
        return counts

    async def _count_keys(self, primary: MemberView, slots: list[int], counts: dict[int, int]) -> None:
        question: tuple[bytes, ...] = (b"CLUSTER", b"SYNCSLOTS", b"COUNT")
        commands = [(*question, b"%d" % slot) for slot in slots]
        try:
            replies = await ask_member(self._node, primary.id, commands)
        except OSError as error:
            log.info("member %s did not report its key counts: %s", primary.id, error)
            counts.update(dict.fromkeys(slots, 0))
            return
        if any(reply.startswith((b"-BUSY", b"-LOADING")) for reply in replies):
            return
        numbers = [int(reply[1:]) if reply.startswith(b":") else 0 for reply in replies]
        counts.update(zip(slots, numbers, strict=False))

    async def _gather(self) -> None:
        began_ms, count = self._node.service.now_ms(), 0
        while count < len(self._due) and self._node.service.now_ms() - began_ms < GATHER_MS_MAX:
            count = len(self._due)
            await self._node.background_jobs.pause(GATHER_MS)

    def _tidy(self) -> None:
        """Forgets pending slots that have left their source. Warns if they went to an unexpected shard."""
        topology = self._node.topology
        for slot, due in list(self._due.items()):
            owner = topology.slot_owner(slot)
            if owner != due.source:
                del self._due[slot]
                if owner != due.target:
                    log.warning(
                        "slot %d belongs to shard %s instead of %s", slot, owner or "none", due.target
                    )

    def _primaries(self) -> list[str]:
        return [
            shard.primary for shard in self._node.topology.shards.values() if shard.primary != self._node.id
        ]

    async def until_shown(self, slots: Iterable[int] | None = None) -> None:
        """Waits until the slot map shows the assignments made here, for at most SEEN_MS."""
        node = self._node
        wanted = set(self._due if slots is None else slots)
        ends_ms = node.service.now_ms() + SEEN_MS
        while True:
            self._tidy()
            if wanted.isdisjoint(self._due) or node.service.now_ms() > ends_ms:
                break
            await node.background_jobs.pause(POLL_INTERVAL_MS)
        node.observe()

    async def assign(self, slot: int, source: str, target: str) -> None:
        """Assigns a slot that has no marks. Returns when the voters have decided.

        Raises:
            CommandError, ChangeRefused, NoMajority: the reason why the assignment failed.
        """
        node = self._node
        if node.election.leads and source == node.election.shard.id:
            await self._give(slot, target)
        else:
            await node.service.propose(SLOTS_REGISTER, transfer(slot, source, target))

    async def _give(self, slot: int, target: str) -> None:
        """Gives away one of our slots.

        The slot is not served from before the proposal until we know its outcome. A write acknowledged in
        that time would be lost with the slot.
        """
        node, change = self._node, transfer(slot, self._node.election.shard.id, target)
        if slot_size(node.engine.keyspace, slot):  # a key was written after the command's first check
            raise CommandError(SLOT_HAS_KEYS.format(slot=slot))
        leaving = node.routes.leaving
        leaving.add(slot)
        node.route()
        try:
            await until_replicas_know(self._node)
            await node.service.propose(SLOTS_REGISTER, change)
        except (NoMajority, ChangeRefused, CommandError) as error:
            if isinstance(error, NoMajority) and error.unknown:
                node.background_jobs.start_own(lambda: self._give_after_all(slot, target), urgent=True)
            else:
                leaving.discard(slot)
                node.route()
            raise

    async def _give_after_all(self, slot: int, target: str) -> None:
        """Repeats a proposal with an unknown outcome until it is decided: any later round could adopt it."""
        node = self._node
        change = transfer(slot, node.election.shard.id, target)
        while node.election.leads and slot in node.routes.leaving:
            try:
                await node.service.propose(SLOTS_REGISTER, change)
                return  # the slot is unblocked when our topology shows its new owner
            except NoMajority as error:
                log.warning("cannot reassign slot %d yet: %s", slot, error)
                await node.background_jobs.pause(RETRY_INTERVAL_MS)
            except ChangeRefused as error:
                log.warning("gave up reassigning slot %d: %s", slot, error)
                break
        node.routes.leaving.discard(slot)
        node.route()
