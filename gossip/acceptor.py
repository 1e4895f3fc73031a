"""The CASPaxos acceptor: a voter's promises and accepted values, per register.

The safety of register.py rests on two rules, which hold across restarts. A voter never supports a ballot
lower than one that it has promised. And it remembers an accepted value until a higher ballot replaces it.

A third rule only improves speed: a voter that has promised to a round rejects other proposers for a short
time. With slow disks, two candidates would otherwise preempt each other again and again. This reservation
ends when the voter receives an accept request, whatever it answers, or shortly after the round's last
request. A proposer that gets no replies repeats its request for seconds, so only the first repetitions extend
the reservation.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from gossip.chunked_table import ChunkedTable
from gossip.topology import USER_PREFIX
from gossip.votes import (
    NAMES_MAX,
    REASON_CHARACTERS_MAX,
    USER_NAMES_MAX,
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

BUSY_TIMEOUTS_MAX: Final = 3  # a round reserves a voter for at most this many `busy_timeout_ms`

INITIAL_BALLOT: Final = Ballot(0, "initial")  # above ZERO_BALLOT, below the ballot of any round

type MayChange = Callable[[str, Plain], "bool | str"]
"""(register, new content) -> True, or the reason to decline."""


@dataclass(slots=True)
class Ledger:
    """A voter's state for one register.

    `busy_until_ms`: other proposers are rejected until then, in favour of the round promised at
    `promised_ms`. These two fields are not persisted.
    """

    promised: Ballot = ZERO_BALLOT
    accepted_ballot: Ballot | None = None
    accepted: Value | None = None
    busy_until_ms: int = 0
    promised_ms: int = 0


def _plain_ledger(ledger: Ledger) -> Plain:
    fields = ledger.promised, ledger.accepted_ballot, ledger.accepted
    return tuple(None if each is None else each.to_wire() for each in fields)


def always(_register: str, _new: Plain) -> bool | str:
    """The rule of a voter that has no leases to honour."""
    return True


def _is_one_user(register: str) -> bool:
    """Clients choose these names, so they must not use up the space for shards. A list's name has a space."""
    return register.startswith(USER_PREFIX) and " " not in register


class Acceptor:
    """One voter's memory of promises and accepted values.

    `handle` also returns whether this state changed. If so, it must be on disk before the reply is sent.

    Args:
        busy_timeout_ms: how long after a round's last request another round may begin.
    """

    def __init__(
        self, voter_set: VoterSet, may_change: MayChange = always, *, busy_timeout_ms: int = 0
    ) -> None:
        self.voter_set = voter_set
        self.may_change = may_change
        self._busy_timeout_ms = busy_timeout_ms
        self.ledgers: dict[str, Ledger] = {}
        self._saved: ChunkedTable[Plain] = ChunkedTable()  # the ledgers at the last `durable_state`
        self._unsaved: dict[str, Ledger] = {}  # those that may have changed since then

    def learn_voter_set(self, voter_set: VoterSet) -> bool:
        """Adopts a decided voter set if it is newer, and returns whether it was. Older sets are refused."""
        if voter_set.version <= self.voter_set.version:
            return False
        self.voter_set = voter_set
        return True

    def handle(self, request: VoteRequest, now_ms: int) -> tuple[Reply, bool]:
        """Answers one request."""
        ours = self.voter_set
        theirs = request.voter_set
        is_outdated = theirs.version < ours.version or (theirs.version == ours.version and theirs != ours)
        if is_outdated:
            return Stale(request.register, request.ballot, ours), False

        # A request carries only a decided voter set, so we may adopt it.
        changed = self.learn_voter_set(theirs)
        if isinstance(request, ListNames):
            return Names(request.register, request.ballot, tuple(sorted(self.ledgers))), changed

        ledger = self.ledgers.get(request.register)
        if ledger is None:
            if len(self.ledgers) >= NAMES_MAX:
                reason = f"this voter already holds {NAMES_MAX} registers"
                return Declined(request.register, request.ballot, reason), changed
            if _is_one_user(request.register) and sum(map(_is_one_user, self.ledgers)) >= USER_NAMES_MAX:
                reason = f"this voter already holds the registers of {USER_NAMES_MAX} users"
                return Declined(request.register, request.ballot, reason), changed
            ledger = self.ledgers[request.register] = Ledger()
        self._unsaved[request.register] = ledger

        if isinstance(request, Accept) and request.ballot == ledger.accepted_ballot:
            # A duplicate; newer promises do not matter.
            return Accepted(request.register, request.ballot), changed

        # The rule that safety rests on: no support for a ballot below our promise.
        if request.ballot < ledger.promised:
            return Conflict(request.register, request.ballot, ledger.promised), changed

        if isinstance(request, Accept):
            ledger.busy_until_ms = 0  # the round has had its turn, whatever we answer
            return self._accept(request, ledger, changed)

        # The reservation lets a round finish before a rival may outbid it. It only improves speed.
        is_reserved = now_ms < ledger.busy_until_ms and request.ballot.member_id != ledger.promised.member_id
        if is_reserved:
            return Conflict(request.register, request.ballot, ledger.promised), changed

        # Repetitions extend the reservation only up to a limit, in case their sender cannot hear us.
        if isinstance(request, Prepare):
            if request.ballot > ledger.promised:
                ledger.promised_ms = now_ms
            latest_ms = ledger.promised_ms + BUSY_TIMEOUTS_MAX * self._busy_timeout_ms
            ledger.busy_until_ms = min(now_ms + self._busy_timeout_ms, latest_ms)

        changed = changed or request.ballot > ledger.promised
        ledger.promised = request.ballot
        return Promise(request.register, request.ballot, ledger.accepted_ballot, ledger.accepted), changed

    def _accept(self, request: Accept, ledger: Ledger, changed: bool) -> tuple[Reply, bool]:
        if request.register == VOTERS:
            # Version n+1 of the voter set is decided among the voters of version n (register.py).
            if request.value.version != request.voter_set.version + 1:
                reason = f"voter set {request.value.version} does not follow {request.voter_set.version}"
                return Declined(request.register, request.ballot, reason), changed
            VoterSet.from_value(request.value)  # raises before a malformed set is stored
        else:
            verdict = self.may_change(request.register, request.value.data)
            if verdict is not True:
                reason = verdict if isinstance(verdict, str) else "this voter may not change it now"
                return Declined(request.register, request.ballot, reason[:REASON_CHARACTERS_MAX]), changed

        ledger.promised = request.ballot
        ledger.accepted_ballot = request.ballot
        ledger.accepted = request.value
        return Accepted(request.register, request.ballot), True

    def begin_with(self, values: Mapping[str, Value]) -> None:
        """Marks a new cluster's initial values as accepted, under a ballot that any round outranks."""
        for name, value in values.items():
            self.ledgers[name] = self._unsaved[name] = Ledger(INITIAL_BALLOT, INITIAL_BALLOT, value)

    def let_others_in(self, register: str, ballot: Ballot) -> None:
        """Ends the reservation of a proposer that backs off, so that it does not block others."""
        ledger = self.ledgers.get(register)
        if ledger is not None and ledger.promised == ballot:
            ledger.busy_until_ms = 0

    def forget_all(self) -> None:
        self.ledgers = {}
        self._saved = ChunkedTable()
        self._unsaved = {}

    def durable_state(self) -> dict[str, Plain]:
        self._saved = self._saved.updated({name: _plain_ledger(each) for name, each in self._unsaved.items()})
        self._unsaved = {}
        return {"voter_set": self.voter_set.to_wire(), "ledgers": self._saved}

    def restore(self, state: Mapping[str, Plain]) -> None:
        """Restores the result of `durable_state`.

        Raises:
            MessageError: the state is malformed.
        """
        self.voter_set = VoterSet.from_wire(state.get("voter_set"))
        ledgers = state.get("ledgers")
        if not isinstance(ledgers, Mapping):
            raise MessageError("the voter's ledgers are missing")

        self.forget_all()
        for name, item in ledgers.items():
            if not isinstance(item, list | tuple) or len(item) != 3:
                raise MessageError(f"the voter's ledger of register {name!r} is damaged")
            promised, ballot, value = item
            self.ledgers[name] = self._unsaved[name] = Ledger(
                Ballot.from_wire(promised),
                None if ballot is None else Ballot.from_wire(ballot),
                None if value is None else Value.from_wire(value),
            )
