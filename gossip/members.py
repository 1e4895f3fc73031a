"""The member list, its state table and its tombstones.

A claim states that member M had status S at incarnation I. Only M raises I, so claims about M are ordered
however late or often they arrive. A claim with a lower incarnation than the known one is ignored. An
accusation needs at least the known incarnation, and a refutation must exceed it. TABLE holds all the rules;
`Members` only looks up the outcome and applies it.

Two events need explaining:

- EXCHANGED_DEAD: a "dead" in a state exchange is not a fresh verdict, and may be hours old. It only starts a
  suspicion, so that the accused can refute it.
- REFUSED: a majority of the voters know from their own kernel that the member's process has ended. That is
  proof, so no suspicion is needed.

A dead or departed member stays listed for a while, so that operators see it and it is probed again. It then
becomes a tombstone, which holds only the id and incarnation and keeps late claims from reviving it. Both
lists are bounded. Exchanges and the state file say for how long a member has been dead. Otherwise its time
would begin anew at each member that learns of it, and they would teach it to each other for ever.
What must outlast a tombstone is in former_members.py.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final

from gossip.former_members import FormerMembers
from gossip.messages import Alive, Dead, Left, MemberClaim, MemberRecord, Meta, Suspect
from gossip.suspicion import LocalError, Suspicion


class MemberStatus(Enum):
    """Another member's status as we see it. UNKNOWN and BURIED members are not listed."""

    UNKNOWN = "unknown"
    ALIVE = "alive"
    SUSPECT = "suspect"
    DEAD = "dead"
    LEFT = "left"
    BURIED = "buried"
    """A tombstone of a long dead or departed member. A higher incarnation revives it."""


class MemberEvent(Enum):
    STALE = "a claim below the incarnation we know, or an alive one equal to it"
    ALIVE = "an alive claim above the incarnation we know"
    SUSPECTED = "an accusation at or above the incarnation we know"
    DECLARED_DEAD = "a verdict at or above the incarnation we know"
    EXCHANGED_DEAD = "dead in a state exchange, at or above the incarnation we know"
    DECLARED_LEFT = "its own farewell, at or above the incarnation we know"
    REFUSED = "a majority of the voters know that its process ended, at or above the incarnation we know"
    TIMER = "the suspicion ran out"
    REAP = "dead or gone for long"
    EXPIRE = "the tombstone's time is over"


class Effect(Enum):
    LEARN = "take over incarnation and meta"
    CLEAR = "end the suspicion"
    ACCUSE = "start a suspicion"
    CONFIRM = "count the accuser"
    MARK = "take over the incarnation"
    SPREAD = "pass the claim on"
    VERDICT = "announce our own verdict"
    BURY = "keep a tombstone instead of the member"
    RELEASE = "drop the tombstone"


@dataclass(frozen=True, slots=True)
class MemberOutcome:
    becomes: MemberStatus
    effects: tuple[Effect, ...] = ()


_S, _E, _F = MemberStatus, MemberEvent, Effect
_KEEP: Final[dict[MemberStatus, MemberOutcome]] = {status: MemberOutcome(status) for status in MemberStatus}

TABLE: Final[dict[MemberStatus, dict[MemberEvent, MemberOutcome]]] = {
    _S.UNKNOWN: {
        _E.STALE: _KEEP[_S.UNKNOWN],
        _E.ALIVE: MemberOutcome(_S.ALIVE, (_F.LEARN, _F.SPREAD)),
        _E.SUSPECTED: _KEEP[_S.UNKNOWN],
        _E.DECLARED_DEAD: _KEEP[_S.UNKNOWN],
        _E.EXCHANGED_DEAD: MemberOutcome(_S.DEAD, (_F.LEARN,)),
        _E.DECLARED_LEFT: _KEEP[_S.UNKNOWN],
        _E.REFUSED: _KEEP[_S.UNKNOWN],
        _E.TIMER: _KEEP[_S.UNKNOWN],
        _E.REAP: _KEEP[_S.UNKNOWN],
        _E.EXPIRE: _KEEP[_S.UNKNOWN],
    },
    _S.ALIVE: {
        _E.STALE: _KEEP[_S.ALIVE],
        _E.ALIVE: MemberOutcome(_S.ALIVE, (_F.LEARN, _F.SPREAD)),
        _E.SUSPECTED: MemberOutcome(_S.SUSPECT, (_F.MARK, _F.ACCUSE, _F.SPREAD)),
        _E.DECLARED_DEAD: MemberOutcome(_S.DEAD, (_F.MARK, _F.SPREAD)),
        _E.EXCHANGED_DEAD: MemberOutcome(_S.SUSPECT, (_F.MARK, _F.ACCUSE, _F.SPREAD)),
        _E.DECLARED_LEFT: MemberOutcome(_S.LEFT, (_F.MARK, _F.SPREAD)),
        _E.REFUSED: MemberOutcome(_S.DEAD, (_F.MARK, _F.VERDICT)),
        _E.TIMER: _KEEP[_S.ALIVE],
        _E.REAP: _KEEP[_S.ALIVE],
        _E.EXPIRE: _KEEP[_S.ALIVE],
    },
    _S.SUSPECT: {
        _E.STALE: _KEEP[_S.SUSPECT],
        _E.ALIVE: MemberOutcome(_S.ALIVE, (_F.CLEAR, _F.LEARN, _F.SPREAD)),
        _E.SUSPECTED: MemberOutcome(_S.SUSPECT, (_F.MARK, _F.CONFIRM)),
        _E.DECLARED_DEAD: MemberOutcome(_S.DEAD, (_F.CLEAR, _F.MARK, _F.SPREAD)),
        _E.EXCHANGED_DEAD: MemberOutcome(_S.SUSPECT, (_F.MARK, _F.CONFIRM)),
        _E.DECLARED_LEFT: MemberOutcome(_S.LEFT, (_F.CLEAR, _F.MARK, _F.SPREAD)),
        _E.REFUSED: MemberOutcome(_S.DEAD, (_F.CLEAR, _F.MARK, _F.VERDICT)),
        _E.TIMER: MemberOutcome(_S.DEAD, (_F.CLEAR, _F.VERDICT)),
        _E.REAP: _KEEP[_S.SUSPECT],
        _E.EXPIRE: _KEEP[_S.SUSPECT],
    },
    _S.DEAD: {
        _E.STALE: _KEEP[_S.DEAD],
        _E.ALIVE: MemberOutcome(_S.ALIVE, (_F.LEARN, _F.SPREAD)),
        _E.SUSPECTED: _KEEP[_S.DEAD],
        _E.DECLARED_DEAD: MemberOutcome(_S.DEAD, (_F.MARK,)),
        _E.EXCHANGED_DEAD: MemberOutcome(_S.DEAD, (_F.MARK,)),
        _E.DECLARED_LEFT: MemberOutcome(_S.LEFT, (_F.MARK, _F.SPREAD)),
        _E.REFUSED: _KEEP[_S.DEAD],
        _E.TIMER: _KEEP[_S.DEAD],
        _E.REAP: MemberOutcome(_S.BURIED, (_F.BURY,)),
        _E.EXPIRE: _KEEP[_S.DEAD],
    },
    _S.LEFT: {
        _E.STALE: _KEEP[_S.LEFT],
        _E.ALIVE: MemberOutcome(_S.ALIVE, (_F.LEARN, _F.SPREAD)),
        _E.SUSPECTED: _KEEP[_S.LEFT],
        _E.DECLARED_DEAD: _KEEP[_S.LEFT],
        _E.EXCHANGED_DEAD: _KEEP[_S.LEFT],
        _E.DECLARED_LEFT: MemberOutcome(_S.LEFT, (_F.MARK,)),
        _E.REFUSED: _KEEP[_S.LEFT],
        _E.TIMER: _KEEP[_S.LEFT],
        _E.REAP: MemberOutcome(_S.BURIED, (_F.BURY,)),
        _E.EXPIRE: _KEEP[_S.LEFT],
    },
    _S.BURIED: {
        _E.STALE: _KEEP[_S.BURIED],
        _E.ALIVE: MemberOutcome(_S.ALIVE, (_F.RELEASE, _F.LEARN, _F.SPREAD)),
        _E.SUSPECTED: _KEEP[_S.BURIED],
        _E.DECLARED_DEAD: _KEEP[_S.BURIED],
        _E.EXCHANGED_DEAD: _KEEP[_S.BURIED],
        _E.DECLARED_LEFT: _KEEP[_S.BURIED],
        _E.REFUSED: _KEEP[_S.BURIED],
        _E.TIMER: _KEEP[_S.BURIED],
        _E.REAP: _KEEP[_S.BURIED],
        _E.EXPIRE: MemberOutcome(_S.UNKNOWN, (_F.RELEASE,)),
    },
}

LISTED: Final = (MemberStatus.ALIVE, MemberStatus.SUSPECT, MemberStatus.DEAD, MemberStatus.LEFT)
PRESENT: Final = (MemberStatus.ALIVE, MemberStatus.SUSPECT)
"""Members with these statuses are counted, probed, and sent news."""
SWEEP_INTERVAL_MS: Final = 1_000
"""How often to reap long dead members and old tombstones. It walks both lists and is not urgent."""


@dataclass(slots=True)
class Member:
    """Another member. The record is mutable and owned by `Members`.

    Attributes:
        since_ms: when `status` last changed.
        answered_ms: when it last completed a round trip with us; 0 if never.
        heard_ms: when we last received any message directly from it; 0 if never.
        busy_ms: when it last told us that it runs a long request; 0 if never.
        refuses: it answered its clients BUSY then.
        offset, epoch_seen: its last known vitals; initially -1, 0.
        serial: the highest known serial of its state file.
        stored_epoch, stored_offset: as in Vitals.
        behind: it sent a message with a higher incarnation than we know, so we missed its alive claim.
        earlier_ms: for how long it had been dead at `since_ms`, when we first heard of it.
    """

    id: str
    status: MemberStatus
    incarnation: int
    meta: Meta
    since_ms: int
    answered_ms: int = 0
    heard_ms: int = 0
    offset: int = -1
    epoch_seen: int = 0
    serial: int = 0
    stored_epoch: int = 0
    stored_offset: int = -1
    suspicion: Suspicion | None = None
    behind: bool = False
    earlier_ms: int = 0
    busy_ms: int = 0
    refuses: bool = False

    def record(self, now_ms: int) -> MemberRecord:
        """Its row in a state exchange or in the state file."""
        dead_ms = max(0, now_ms - self.since_ms + self.earlier_ms) if self.status is MemberStatus.DEAD else 0
        return MemberRecord(
            self.status.value, self.id, self.incarnation, self.meta, self.offset, self.serial, dead_ms
        )


@dataclass(frozen=True, slots=True)
class Tombstone:
    incarnation: int
    until_ms: int


@dataclass(frozen=True, slots=True)
class Change:
    """The effect of one event on the member list.

    Attributes:
        before, after: the status. They are equal if only the incarnation, metadata or accusers changed.
        spread: the claim to gossip, if any.
        visible: the status or metadata changed, so observers must be notified.
    """

    member: str
    before: MemberStatus
    after: MemberStatus
    spread: MemberClaim | None
    visible: bool


@dataclass(slots=True)
class _Transition:
    """One outcome of TABLE while it is applied. Its effects fill in `spread` and `visible`, as in Change.

    Attributes:
        meta: what LEARN takes over.
    """

    member: str
    claim: MemberClaim
    meta: Meta | None
    now_ms: int
    before: MemberStatus
    visible: bool
    spread: MemberClaim | None = None


class Members:
    """All other members, by id, in order of arrival.

    Args:
        me: our own id. Claims about it must not be passed to this class.
        suspicion_of: creates the timer of a new suspicion, which depends on the cluster's size.
        members_max, tombstones_max, dead_keep_ms: see GossipConfig.
    """

    def __init__(
        self,
        me: str,
        suspicion_of: Callable[[int], Suspicion],
        *,
        members_max: int,
        tombstones_max: int,
        dead_keep_ms: int,
    ) -> None:
        self.me = me
        self.former = FormerMembers()
        self._suspicion_of = suspicion_of
        self._members_max = members_max
        self._tombstones_max = tombstones_max
        self._dead_keep_ms = dead_keep_ms

        self._listed: dict[str, Member] = {}
        self._suspects: dict[str, Suspicion] = {}
        self._tombstones: OrderedDict[str, Tombstone] = OrderedDict()
        self._present = 0
        self._sweep_due_ms = 0

    def __iter__(self) -> Iterator[Member]:
        return iter(self._listed.values())

    def __len__(self) -> int:
        return len(self._listed)

    def get(self, member: str) -> Member | None:
        return self._listed.get(member)

    @property
    def present(self) -> int:
        """Alive or suspect members, ourselves not counted. Constant time."""
        return self._present

    def all_present(self) -> list[Member]:
        """The alive and suspect members, in order of arrival."""
        return [member for member in self._listed.values() if member.status in PRESENT]

    def all_gone(self) -> list[Member]:
        """The listed members that are dead or have left. Constant time when there are none."""
        if self._present == len(self._listed):
            return []
        return [member for member in self._listed.values() if member.status not in PRESENT]

    @property
    def tombstones(self) -> int:
        return len(self._tombstones)

    def status_of(self, member: str) -> MemberStatus:
        listed = self._listed.get(member)
        if listed is not None:
            return listed.status
        return MemberStatus.BURIED if member in self._tombstones else MemberStatus.UNKNOWN

    def burial_of(self, member: str) -> Left | None:
        """The claim that a buried or removed member must refute to be listed again; None for any other."""
        incarnation = self._incarnation_of(member)
        return None if incarnation < 0 or member in self._listed else Left(member, incarnation)

    # -- events -----------------------------------------------------------------------------------------

    def claim(self, claim: MemberClaim, now_ms: int) -> Change | None:
        """Applies a claim from gossip. Returns None if there is nothing to spread or report."""
        event: MemberEvent
        if isinstance(claim, Alive):
            # A refutation must exceed the known incarnation, while an accusation only has to reach it.
            if claim.incarnation <= self._incarnation_of(claim.member) and not self._completes(claim):
                return None
            event = MemberEvent.ALIVE
        elif claim.incarnation < self._incarnation_of(claim.member):
            return None
        elif isinstance(claim, Suspect):
            event = MemberEvent.SUSPECTED
        elif isinstance(claim, Dead):
            event = MemberEvent.DECLARED_DEAD
        else:
            event = MemberEvent.DECLARED_LEFT

        return self._happen(claim.member, event, now_ms, claim)

    def _completes(self, claim: Alive) -> bool:
        """Whether the claim only adds newer fields, which an older member dropped when it forwarded it."""
        listed = self._listed.get(claim.member)
        if listed is None or listed.status is not MemberStatus.ALIVE:
            return False

        is_current = claim.incarnation == listed.incarnation
        return is_current and claim.meta != listed.meta and claim.meta.extends(listed.meta)

    def exchanged(
        self, status: str, claim: Alive, accuser: str, now_ms: int, dead_ms: int = 0
    ) -> list[Change]:
        """Merges one member's record and status from a state exchange with `accuser`."""
        changes: list[Change | None] = []
        member, incarnation = claim.member, claim.incarnation

        if status == "dead":
            # A removal stays final, even if the sender has missed it and lists the member as dead.
            is_current = incarnation >= self._incarnation_of(member)
            if is_current and incarnation > self.former.removal_of(member):
                is_new = member not in self._listed
                claimed = Suspect(member, incarnation, accuser)
                changes.append(
                    self._happen(member, MemberEvent.EXCHANGED_DEAD, now_ms, claimed, meta=claim.meta)
                )
                if is_new and member in self._listed:
                    self._listed[member].earlier_ms = dead_ms  # or its time in the list would begin anew
        elif status == "left" and member not in self._listed:
            # We do not list it, but must turn it away if it returns (former_members.py).
            self.former.add(MemberRecord(status, member, incarnation, claim.meta, -1, 0, dead_ms), now_ms)
        elif status == "left":
            changes.append(self.claim(Left(member, incarnation), now_ms))
        else:
            # A suspect is listed first, because an accusation of an unknown member is ignored.
            changes.append(self.claim(claim, now_ms))
            if status == "suspect":
                changes.append(self.claim(Suspect(member, incarnation, accuser), now_ms))

        return [change for change in changes if change is not None]

    def refused(self, member: str, incarnation: int, now_ms: int) -> Change | None:
        """Marks `member` as dead, because a majority of the voters has proof that its process ended."""
        if incarnation < self._incarnation_of(member):
            return None
        return self._happen(member, MemberEvent.REFUSED, now_ms, Dead(member, incarnation, self.me))

    def clear(self) -> None:
        """Forgets all members, before we join another cluster."""
        self._listed.clear()
        self._suspects.clear()
        self._tombstones.clear()
        self.former.clear()
        self._present = 0

    def tick(self, now_ms: int, keep: Callable[[str], bool]) -> list[Change]:
        """Ends expired suspicions, reaps long dead members unless `keep` is true, drops old tombstones."""
        changes: list[Change | None] = []
        for member, suspicion in list(self._suspects.items()):
            if suspicion.due_ms() <= now_ms:
                verdict = Dead(member, self._listed[member].incarnation, self.me)
                changes.append(self._happen(member, MemberEvent.TIMER, now_ms, verdict))

        if now_ms >= self._sweep_due_ms:
            self._sweep_due_ms = now_ms + SWEEP_INTERVAL_MS

            for member, tombstone in list(self._tombstones.items()):
                if tombstone.until_ms <= now_ms:
                    self._happen(member, MemberEvent.EXPIRE, now_ms, Left(member, 0))

            for listed in self.all_gone():
                is_long_gone = now_ms - listed.since_ms + listed.earlier_ms >= self._dead_keep_ms
                if is_long_gone and not keep(listed.id):
                    burial = Left(listed.id, listed.incarnation)
                    changes.append(self._happen(listed.id, MemberEvent.REAP, now_ms, burial))

        return [change for change in changes if change is not None]

    def next_due_ms(self) -> int | None:
        """When the next suspicion expires. Reaping needs no timer of its own."""
        if not self._suspects:
            return None
        return min(suspicion.due_ms() for suspicion in self._suspects.values())

    def on_pause(self, pause_ms: int) -> None:
        """Extends every running suspicion by the time for which this process was paused."""
        for suspicion in self._suspects.values():
            suspicion.on_pause(pause_ms)

    # -- carrying out -----------------------------------------------------------------------------------

    def _incarnation_of(self, member: str) -> int:
        """The highest known incarnation, also of a buried or removed member; -1 for a stranger."""
        listed = self._listed.get(member)
        if listed is not None:
            return listed.incarnation
        tombstone = self._tombstones.get(member)
        return max(self.former.removal_of(member), -1 if tombstone is None else tombstone.incarnation)

    def _happen(
        self, member: str, event: MemberEvent, now_ms: int, claim: MemberClaim, *, meta: Meta | None = None
    ) -> Change | None:
        """Applies the outcome that TABLE has for this event. Returns None if nobody needs to hear of it."""
        if member == self.me:
            raise LocalError(f"event {event.name} about ourselves ({member}) belongs to the detector")

        before = self.status_of(member)
        outcome = TABLE[before][event]
        adds_member = Effect.LEARN in outcome.effects and before not in LISTED
        if adds_member and len(self._listed) >= self._members_max:
            return None

        claimed = claim.meta if isinstance(claim, Alive) else meta
        transition = _Transition(member, claim, claimed, now_ms, before, before is not outcome.becomes)
        for effect in outcome.effects:
            self._EFFECTS[effect](self, transition)
        self._enter(outcome.becomes, transition)

        if transition.spread is None and not transition.visible:
            return None
        return Change(member, before, outcome.becomes, transition.spread, transition.visible)

    def _enter(self, status: MemberStatus, transition: _Transition) -> None:
        self._present += (status in PRESENT) - (transition.before in PRESENT)
        listed = self._listed.get(transition.member)
        if listed is not None and listed.status is not status:
            listed.status = status
            listed.since_ms = transition.now_ms
            listed.earlier_ms = 0

    def _start_suspicion(self, transition: _Transition) -> Suspicion:
        suspicion = self._suspicion_of(transition.now_ms)
        self._listed[transition.member].suspicion = suspicion
        self._suspects[transition.member] = suspicion
        return suspicion

    # -- effects ----------------------------------------------------------------------------------------

    def _learn(self, transition: _Transition) -> None:
        member, meta = transition.member, transition.meta
        if meta is None:
            raise LocalError(f"the claim {transition.claim} needs a meta")

        incarnation = transition.claim.incarnation
        if member not in self._listed:
            self.former.discard(member)
            self._listed[member] = Member(member, transition.before, incarnation, meta, transition.now_ms)

        listed = self._listed[member]
        transition.visible = transition.visible or listed.meta != meta
        listed.incarnation = incarnation
        listed.meta = meta
        listed.behind = False

    def _clear(self, transition: _Transition) -> None:
        self._listed[transition.member].suspicion = None
        self._suspects.pop(transition.member, None)

    def _accuse(self, transition: _Transition) -> None:
        assert isinstance(transition.claim, Suspect)
        self._start_suspicion(transition).confirm(transition.claim.accuser)

    def _confirm(self, transition: _Transition) -> None:
        assert isinstance(transition.claim, Suspect)
        is_new_accuser = self._suspects[transition.member].confirm(transition.claim.accuser)
        if is_new_accuser:
            self._spread(transition)

    def _mark(self, transition: _Transition) -> None:
        listed = self._listed[transition.member]
        if transition.claim.incarnation > listed.incarnation and listed.suspicion is not None:
            self._clear(transition)  # a suspicion belongs to one incarnation
            self._start_suspicion(transition)
        listed.incarnation = transition.claim.incarnation

    def _spread(self, transition: _Transition) -> None:
        transition.spread = transition.claim

    def _bury(self, transition: _Transition) -> None:
        listed = self._listed.pop(transition.member)
        self.former.add(listed.record(transition.now_ms), transition.now_ms)

        self._tombstones.pop(transition.member, None)
        if len(self._tombstones) >= self._tombstones_max:
            self._tombstones.popitem(last=False)
        until_ms = transition.now_ms + self._dead_keep_ms
        self._tombstones[transition.member] = Tombstone(transition.claim.incarnation, until_ms)

    def _release(self, transition: _Transition) -> None:
        del self._tombstones[transition.member]

    _EFFECTS: Final[dict[Effect, Callable[[Members, _Transition], None]]] = {
        Effect.LEARN: _learn,
        Effect.CLEAR: _clear,
        Effect.ACCUSE: _accuse,
        Effect.CONFIRM: _confirm,
        Effect.MARK: _mark,
        Effect.SPREAD: _spread,
        Effect.VERDICT: _spread,  # the event's claim is our own
        Effect.BURY: _bury,
        Effect.RELEASE: _release,
    }
