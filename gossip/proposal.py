"""A proposal to change a register: its timeouts, states, outcomes and actions.

These are the types of register.py, without its logic. Other packages import `ChangeRefused`, `NoMajority` and
`Change` from here.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from gossip.contention import Contention
from gossip.votes import (
    ZERO_BALLOT,
    Accepted,
    Ballot,
    Conflict,
    Declined,
    Message,
    Names,
    Plain,
    Promise,
    Reply,
    Stale,
    Value,
    VoteRequest,
    VoterSet,
)

type Change = Callable[[Plain], Plain]
"""Maps a register's content (None if never written) to its next content, or raises `ChangeRefused`.

It may run several times. It may also get a value that already has its own effect, if a later round adopted an
earlier attempt. It must recognise that case and return the value unchanged.
"""

BALLOTS_RESERVED: Final = 1024  # one disk write buys this many rounds; a restart wastes at most as many
PROPOSALS_MAX: Final = 256
VALUE_BYTES_MAX: Final = (1 << 20) - 2048  # a frame of the bus, less the rest of a vote
QUICK_ASKS: Final = 4  # requests to a silent voter in one round timeout
READ_ROUNDS: Final = 2  # the first may only teach us a ballot that is high enough
SLOWEST_VOTER_FACTOR: Final = 2
PROLONGED_ROUNDS_MAX: Final = 2  # so that a duel still has an end
DELAY_MS_MAX: Final = 2_500  # a reply that is later earns no more time
DECLINED_FLOOR_MS: Final = 5
COPIES_AT_ONCE: Final = 16  # registers rewritten at a time while the voter set changes


class RegisterError(Exception):
    """A proposal ended without the change being known to be decided."""


class ChangeRefused(RegisterError):
    """The change function or a rule refused the change, so it was not applied. The text gives the reason."""


class NoMajority(RegisterError):
    """Too few voters agreed in time. `unknown` tells whether the change may still turn out to be decided."""

    def __init__(
        self,
        register: str,
        voter_set: VoterSet,
        helped: Collection[str],
        problems: Mapping[str, str],
        *,
        unknown: bool,
    ) -> None:
        self.register = register
        self.voter_set = voter_set
        self.problems = dict(problems)
        self.unknown = unknown

        silent = [
            member for member in voter_set.everyone() if member not in problems and member not in helped
        ]
        said = [f"{member[:8]}: {reason}" for member, reason in sorted(self.problems.items())]
        if silent:
            said.append("no answer in time from " + ", ".join(member[:8] for member in silent))

        outcome = "unknown whether applied" if unknown else "not applied"
        super().__init__(
            f"register '{register}': no majority of {len(voter_set.voters)} voters"
            f"{f' and {len(voter_set.joining)} joining' if voter_set.joining else ''}"
            f" (set {voter_set.version}) in time, {outcome}; {'; '.join(said)}"
        )


@dataclass(frozen=True, slots=True)
class Timing:
    """A proposer's timeouts, in ms.

    Attributes:
        round_timeout_ms: a few round trips between zones. A silent voter gets the request four times in this
            period. A round does not end for silence alone, because a new round would discard replies that are
            still on their way, perhaps from a slow disk. A voter reserves itself for a round for two thirds
            of this period after each of its requests.
        declined_timeout_ms: the longest wait before a voter that declined is asked again. The first waits are
            shorter, so that a primary is replaced as soon as its lease ends; declining costs no disk write.
            It is also the least that a round waits for the remaining voters after a conflict. It waits longer
            if the first replies were slow.
        backoff_floor_ms, backoff_cap_ms: after a lost round the proposer waits a random part of the floor,
            which doubles with each attempt. The limit is the cap or 4/3 of a round, whichever is larger. The
            randomness separates duelling proposers.
        proposal_timeout_ms: when to give up. It is longer than a lease, so that one proposal can outlast the
            old primary's lease. Slow replies prolong it, and silence does not.
    """

    round_timeout_ms: int = 300
    declined_timeout_ms: int = 40
    backoff_floor_ms: int = 10
    backoff_cap_ms: int = 400
    proposal_timeout_ms: int = 5000

    def __post_init__(self) -> None:
        if not 0 < self.backoff_floor_ms <= self.backoff_cap_ms:
            raise ValueError("backoff_floor_ms must be positive and at most backoff_cap_ms")
        if not 0 < self.round_timeout_ms <= self.proposal_timeout_ms:
            raise ValueError("round_timeout_ms must be positive and at most proposal_timeout_ms")
        if self.declined_timeout_ms <= 0:
            raise ValueError("declined_timeout_ms must be positive")


# -- actions -------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class PersistVotes:
    """Write `durable_state()` to disk before carrying out any later action."""

    register: str = field(default="", compare=False)  # the register that our voter has voted on, if any


@dataclass(frozen=True, slots=True)
class SendVote:
    to: str
    message: Message


@dataclass(frozen=True, slots=True)
class Learned:
    """A newer decided value of a register, which gossip spreads and routing adopts.

    `ours`: our own round decided it, so other members may not know it yet.
    """

    register: str
    value: Value
    ours: bool = False


@dataclass(frozen=True, slots=True)
class Promised:
    """A quorum has promised to a proposal that was started with `stops`. `go_on` continues it."""

    proposal_id: int


@dataclass(frozen=True, slots=True)
class Decided:
    """The proposal succeeded: a quorum accepted `value`, which includes its effect."""

    proposal_id: int
    register: str
    value: Value


@dataclass(frozen=True, slots=True)
class ProposalFailed:
    proposal_id: int
    register: str
    error: RegisterError


type Action = PersistVotes | SendVote | Learned | Promised | Decided | ProposalFailed


# -- the proposer --------------------------------------------------------------------------------------------

# The reaction to each event in each state of a proposal. A test checks that every pair is listed. A voter's
# reply reaches a proposal only if its register, ballot and sender belong to the current round.
#
#   state      event       what the proposer does
TABLE: Final[Mapping[tuple[str, str], str]] = {
    ("queueing", "promise"): "pass_gate",  # only one voter is asked: contention.py
    ("queueing", "accepted"): "ignore",
    ("queueing", "names"): "ignore",
    ("queueing", "conflict"): "wait_at_gate",
    ("queueing", "declined"): "skip_gate",
    ("queueing", "stale"): "renew",
    ("queueing", "timer"): "ask_gate",
    ("preparing", "promise"): "count_promise",
    ("preparing", "accepted"): "ignore",
    ("preparing", "names"): "ignore",
    ("preparing", "conflict"): "count_against",
    ("preparing", "declined"): "count_against",
    ("preparing", "stale"): "renew",
    ("preparing", "timer"): "ask_again",
    ("promised", "promise"): "ignore",  # paused until the caller calls `go_on`
    ("promised", "accepted"): "ignore",
    ("promised", "names"): "ignore",
    ("promised", "conflict"): "ignore",  # the accept phase will show whether the promises still hold
    ("promised", "declined"): "ignore",
    ("promised", "stale"): "renew",
    ("promised", "timer"): "rest",  # the timer is the proposal's deadline, so it gives up
    ("accepting", "promise"): "ignore",  # came after the quorum was complete
    ("accepting", "accepted"): "count_accepted",
    ("accepting", "names"): "ignore",
    ("accepting", "conflict"): "count_against",
    ("accepting", "declined"): "count_against",
    ("accepting", "stale"): "renew",
    ("accepting", "timer"): "ask_again",
    ("listing", "promise"): "ignore",
    ("listing", "accepted"): "ignore",
    ("listing", "names"): "count_names",
    ("listing", "conflict"): "ignore",
    ("listing", "declined"): "count_against",
    ("listing", "stale"): "renew",
    ("listing", "timer"): "ask_again",
    ("resting", "promise"): "ignore",
    ("resting", "accepted"): "ignore",
    ("resting", "names"): "ignore",
    ("resting", "conflict"): "note_ballot",
    ("resting", "declined"): "ignore",
    ("resting", "stale"): "renew",
    ("resting", "timer"): "start",
}

EVENTS: Final[Mapping[type[Reply], str]] = {
    Promise: "promise",
    Accepted: "accepted",
    Names: "names",
    Conflict: "conflict",
    Declined: "declined",
    Stale: "stale",
}

INVENTORY: Final = "*"
"""Stands for all registers in the exchange that lists their names; no register is called that."""


NOBODY: Final = VoterSet(0, ())


@dataclass(slots=True)
class Proposal:
    """One change in progress, across all its rounds."""

    id: int
    register: str
    change: Change
    deadline_ms: int
    part_of: VoterChange | None = None  # set if this is a step in a change of the voter set
    must_write: bool = False  # have a quorum accept the value even if it is unchanged
    stops: bool = False  # pause between the promises and the accept, until `go_on`
    gives_way: bool = False  # a repair read: any real change of this register may replace it
    state: str = "resting"
    wake_ms: int = 0
    attempts: int = 0
    ballot: Ballot = ZERO_BALLOT
    voter_set: VoterSet = NOBODY
    replies: dict[str, Reply] = field(default_factory=dict)
    against: dict[str, None] = field(default_factory=dict)  # voters that reported a conflict this round
    declined: int = 0  # how many `Declined` replies this round got
    decliners: set[str] = field(default_factory=set)  # the voters that sent them
    asks: int = 0  # how often the current request was sent
    phase_began_ms: int = 0
    delays_ms: dict[str, int] = field(default_factory=dict)  # until each voter's first reply in this phase
    round_ends_ms: int = 0
    contention: Contention = field(default_factory=Contention)
    gate: str = ""  # the voter that this round asked first
    request: VoteRequest | None = None  # the current phase's request, kept for retransmission
    reasons: dict[str, str] = field(default_factory=dict)  # each voter's last objection, in any round
    value: Value | None = None
    refusal: ChangeRefused | None = None  # reported once the value that the change has refused is decided
    adopted: bool = False  # `voters` only: we are first completing another member's change
    unknown: bool = False  # an accept was sent, so a failure can no longer report "not applied"
    is_outbid: bool = False  # a voter has promised a higher ballot than that of this round
    completes_leftover: bool = False  # this round found a leftover that it could not rule out

    def note_delay(self, voter: str, now_ms: int) -> None:
        """Notes a reply. A slow one leaves time for the other voters and the next phase."""
        if voter not in self.delays_ms:
            delay_ms = self.delays_ms[voter] = now_ms - self.phase_began_ms
            if self.attempts <= PROLONGED_ROUNDS_MAX:
                self.prolong(now_ms + 2 * SLOWEST_VOTER_FACTOR * min(delay_ms, DELAY_MS_MAX))

    def prolong(self, deadline_ms: int) -> None:
        """Moves the deadline to `deadline_ms`, if that is later."""
        if deadline_ms > self.deadline_ms:
            if self.round_ends_ms == self.deadline_ms:
                self.round_ends_ms = deadline_ms
            self.deadline_ms = deadline_ms

    def await_others(self, least_ms: int, now_ms: int) -> None:
        """Limits the wait for the silent voters, which may be dead, by the time that the others took."""
        wait_ms = max(least_ms, SLOWEST_VOTER_FACTOR * max(self.delays_ms.values(), default=0))
        self.round_ends_ms = min(self.round_ends_ms, now_ms + wait_ms)
        self.wake_ms = min(self.wake_ms, self.round_ends_ms)


@dataclass(slots=True)
class VoterChange:
    """The progress of the three steps from one voter set to the next; see register.py."""

    id: int
    target: tuple[str, ...]
    expected_version: int
    deadline_ms: int
    joint_version: int = 0
    names_left: list[str] = field(default_factory=list)
    copies_running: int = 0
