"""The CASPaxos acceptor: a voter's promises and accepted values, per register.

All safety of the rounds in register.py rests on two rules kept here, both across restarts: never help a
ballot lower than one that was promised to, and remember what was accepted until something under a higher
ballot replaces it.

A third is for speed alone: whoever is in the middle of a round is left to finish it. With slow disks two
candidates would else take each other's promises away, again and again. It ends as soon as the voter was asked
to accept, whatever it said, and a little after that round was last heard of. A proposer that hears no answers
repeats itself for seconds, so repetitions count only at first."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias

from gossip.votes import (
    NAMES_MAX,
    REASON_CHARACTERS_MAX,
    VOTERS,
    ZERO_BALLOT,
    Accept,
    Accepted,
    Ballot,
    Conflict,
    Declined,
    ListNames,
    MessageError,
    Names,
    Plain,
    Prepare,
    Promise,
    Reply,
    Stale,
    Value,
    VoteRequest,
    VoterSet,
)

BUSY_TIMEOUTS_MAX: Final = 3  # one round keeps others out for so many times `busy_timeout_ms` at most

INITIAL_BALLOT: Final = Ballot(0, "initial")  # below every ballot of a round, above none at all

MayChange: TypeAlias = Callable[[str, Plain, Plain], "bool | str"]
"""(register, old content as far as this voter knows, new content) -> True, or why not now."""


@dataclass(slots=True)
class Ledger:
    """What a voter remembers about one register.

    `busy_until_ms` (not on disk): so long others wait for the round that was promised to, at `promised_ms`.
    """

    promised: Ballot = ZERO_BALLOT
    accepted_ballot: Ballot | None = None
    accepted: Value | None = None
    busy_until_ms: int = 0
    promised_ms: int = 0


def always(_register: str, _old: Plain, _new: Plain) -> bool | str:
    """The rule of a voter that has no leases to honour."""
    return True


class Acceptor:
    """One voter's memory of promises and accepted values.

    `handle` says whether the memory changed; then it must be on disk before the reply leaves.

    Args:
        busy_timeout_ms: how long after a round was last heard of another may begin.
    """

    def __init__(
        self, voter_set: VoterSet, may_change: MayChange = always, *, busy_timeout_ms: int = 0
    ) -> None:
        self.voter_set = voter_set
        self.may_change = may_change
        self._busy_timeout_ms = busy_timeout_ms
        self.ledgers: dict[str, Ledger] = {}

    def learn_voter_set(self, voter_set: VoterSet) -> bool:
        """Pins this voter to a decided set; earlier ones are refused from now on. True if that is news."""
        if voter_set.version <= self.voter_set.version:
            return False
        self.voter_set = voter_set
        return True

    def handle(self, request: VoteRequest, known: Value | None, now_ms: int) -> tuple[Reply, bool]:
        """Answers one request. `known` is the newest value of that register that we know to be decided."""
        ours = self.voter_set
        theirs = request.voter_set
        if theirs.version < ours.version or (theirs.version == ours.version and theirs != ours):
            return Stale(request.register, request.ballot, ours), False
        changed = self.learn_voter_set(theirs)
        if isinstance(request, ListNames):
            return Names(request.register, request.ballot, tuple(sorted(self.ledgers))), changed
        ledger = self.ledgers.get(request.register)
        if ledger is None:
            if len(self.ledgers) >= NAMES_MAX:
                reason = f"this voter already holds {NAMES_MAX} registers"
                return Declined(request.register, request.ballot, reason), changed
            ledger = self.ledgers[request.register] = Ledger()
        if isinstance(request, Accept) and request.ballot == ledger.accepted_ballot:
            return Accepted(request.register, request.ballot), changed  # a repetition, whatever came since
        if request.ballot < ledger.promised:
            return Conflict(request.register, request.ballot, ledger.promised), changed
        if isinstance(request, Accept):
            ledger.busy_until_ms = 0
            return self._accept(request, ledger, known, changed)
        if now_ms < ledger.busy_until_ms and request.ballot.member_id != ledger.promised.member_id:
            return Conflict(request.register, request.ballot, ledger.promised), changed
        if isinstance(request, Prepare):
            if request.ballot > ledger.promised:
                ledger.promised_ms = now_ms
            latest_ms = ledger.promised_ms + BUSY_TIMEOUTS_MAX * self._busy_timeout_ms
            ledger.busy_until_ms = min(now_ms + self._busy_timeout_ms, latest_ms)
        changed = changed or request.ballot > ledger.promised
        ledger.promised = request.ballot
        return Promise(request.register, request.ballot, ledger.accepted_ballot, ledger.accepted), changed

    def _accept(
        self, request: Accept, ledger: Ledger, known: Value | None, changed: bool
    ) -> tuple[Reply, bool]:
        if request.register == VOTERS:
            if request.value.version != request.voter_set.version + 1:
                reason = f"voter set {request.value.version} does not follow {request.voter_set.version}"
                return Declined(request.register, request.ballot, reason), changed
            VoterSet.from_value(request.value)  # never remember what nobody could use
        else:
            old = ledger.accepted
            if known is not None and (old is None or known.version > old.version):
                old = known
            verdict = self.may_change(request.register, None if old is None else old.data, request.value.data)
            if verdict is not True:
                reason = verdict if isinstance(verdict, str) else "this voter may not change it now"
                return Declined(request.register, request.ballot, reason[:REASON_CHARACTERS_MAX]), changed
        ledger.promised = request.ballot
        ledger.accepted_ballot = request.ballot
        ledger.accepted = request.value
        return Accepted(request.register, request.ballot), True

    def begin_with(self, values: Mapping[str, Value]) -> None:
        """Takes these values as accepted, in a cluster that begins with them. Any round outranks them."""
        for name, value in values.items():
            self.ledgers[name] = Ledger(INITIAL_BALLOT, INITIAL_BALLOT, value)

    def let_others_in(self, register: str, ballot: Ballot) -> None:
        """Ends a round whose proposer backs off. Otherwise two concurrent proposers would wait for each
        other.
        """
        ledger = self.ledgers.get(register)
        if ledger is not None and ledger.promised == ballot:
            ledger.busy_until_ms = 0

    def durable_state(self) -> dict[str, Plain]:
        return {
            "voter_set": self.voter_set.to_wire(),
            "ledgers": {
                name: (
                    ledger.promised.to_wire(),
                    None if ledger.accepted_ballot is None else ledger.accepted_ballot.to_wire(),
                    None if ledger.accepted is None else ledger.accepted.to_wire(),
                )
                for name, ledger in self.ledgers.items()
            },
        }

    def restore(self, state: Mapping[str, Plain]) -> None:
        """Takes over what `durable_state` gave.

        Raises:
            MessageError: it is not of that form.
        """
        self.voter_set = VoterSet.from_wire(state.get("voter_set"))
        ledgers = state.get("ledgers")
        if not isinstance(ledgers, Mapping):
            raise MessageError("the voter's ledgers are missing")
        self.ledgers = {}
        for name, item in ledgers.items():
            if not isinstance(item, list | tuple) or len(item) != 3:
                raise MessageError(f"the voter's ledger of register {name!r} is damaged")
            promised, ballot, value = item
            self.ledgers[name] = Ledger(
                Ballot.from_wire(promised),
                None if ballot is None else Ballot.from_wire(ballot),
                None if value is None else Value.from_wire(value),
            )
