"""The actions that the gossip cores return to their I/O shell.

The detector's actions are listed first. `MemberCore` forwards most of them and adds its own. Actions are
plain data: the shell or the simulator carries them out in order.
"""

from dataclasses import dataclass

from gossip.members import MemberStatus
from gossip.messages import Address, Envelope, RegisterNews
from gossip.register import RegisterError
from gossip.topology import ShardView, Topology
from gossip.votes import Value

# -- the detector's actions -----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Send:
    """Send a datagram. It may be lost."""

    address: Address
    envelope: Envelope


@dataclass(frozen=True, slots=True)
class CheckPort:
    """Check whether the process at that bus address has ended, and report to `Detector.checked`.

    Report only a certain result. Across machines there is none, because a firewall can refuse a connection
    too.
    """

    member: str
    incarnation: int
    address: Address


@dataclass(frozen=True, slots=True)
class ExchangeWith:
    """Exchange full state with this member over TCP."""

    address: Address


@dataclass(frozen=True, slots=True)
class FetchFrom:
    """Fetch this member's registers. Its sum of versions exceeds our sum, so it knows newer values."""

    address: Address
    registers_sum: int


@dataclass(frozen=True, slots=True)
class MemberChanged:
    """A member's status or metadata has changed."""

    member: str
    before: MemberStatus
    after: MemberStatus


@dataclass(frozen=True, slots=True)
class CopyChanged:
    """A member gained or lost its copy of a shard's data: its offset changed its sign."""

    member: str


@dataclass(frozen=True, slots=True)
class RegisterReceived:
    """Gossip delivered a decided register value."""

    news: RegisterNews


@dataclass(frozen=True, slots=True)
class IncarnationRaised:
    """We refuted a claim about us or changed our metadata. Save the incarnation, without waiting."""

    incarnation: int


@dataclass(frozen=True, slots=True)
class RolledBack:
    """Our state file has been rolled back, so our voter might break its promises.

    The member `teller` has seen our serial `theirs`, but our file has only the serial `ours`. Either the file
    is an old copy, or the disk lost flushed writes.
    """

    teller: str
    ours: int
    theirs: int


@dataclass(frozen=True, slots=True)
class DuplicateFound:
    """An older process with our id runs at this bus address, so we have to stop (duplicates.py)."""

    address: Address


# -- the actions of MemberCore --------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Removed:
    """Another member removed us from the cluster (see `MemberCore.depart`).

    `incarnation` is the incarnation of the leave claim that it made in our name. `was_absent`: we were down
    or cut off then, so all that we know of the cluster is outdated. `served`: our shard as it is now, if
    its primary is known to be alive with data.
    """

    incarnation: int
    was_absent: bool = False
    served: ShardView | None = None


@dataclass(frozen=True, slots=True)
class SendNotice:
    """Send a datagram under the id of a cluster that ours has replaced (recovery_register.py)."""

    address: Address
    envelope: Envelope
    cluster_id: str


@dataclass(frozen=True, slots=True)
class Deliver:
    """Send a register message: as a datagram if it fits, otherwise over TCP. It may be lost."""

    address: Address
    envelope: Envelope


@dataclass(frozen=True, slots=True)
class Persist:
    """Write `MemberCore.saved_state` to disk, then call `persisted`. Only one is pending at a time."""


@dataclass(frozen=True, slots=True)
class Announce:
    """There is a new topology. Offsets cause one only if a member gains or loses its copy."""

    topology: Topology


@dataclass(frozen=True, slots=True)
class HalfWay:
    """A proposal started with `stops` has its promises, and waits for `MemberCore.go_on`."""

    proposal_id: int


@dataclass(frozen=True, slots=True)
class Concluded:
    """A proposal has ended, with either the decided value or an error."""

    proposal_id: int
    value: Value | None
    error: RegisterError | None


@dataclass(frozen=True, slots=True)
class VotersTended:
    """Our attempt to grow or repair the voter set has ended. `error` is set if it failed."""

    voters: tuple[str, ...]
    error: RegisterError | None


@dataclass(frozen=True, slots=True)
class Dropped:
    """A peer's message was invalid and was ignored."""

    reason: str
    detail: str
