"""The steps that the reconciler hands to the executor, and their outcomes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum

from client.topology import Address
from deploy.local.report import LEFT_OUT_MARK
from deploy.spec.plan import ClusterPlan
from manage.state import AppliedConfig, EncryptionMode, Restart


@dataclass(frozen=True, slots=True)
class Start:
    """Start a group's processes, and adopt those that already run.

    `restore`: a new group's data. `is_first`: nothing of the group exists yet.
    """

    plan: ClusterPlan
    config: AppliedConfig
    restore: tuple[str, ...] = ()
    tls: bool = False
    is_first: bool = False


@dataclass(frozen=True, slots=True)
class ApplyConfig:
    """Write the configuration, and apply its changes to running processes. Rules of None delete a user."""

    plan: ClusterPlan
    config: AppliedConfig
    parameters: Mapping[str, str]
    users: Mapping[str, str | None]

    @property
    def items(self) -> list[str]:
        """The parts of this step. Each succeeds or fails on its own."""
        parameters = (f"parameter {name}" for name in self.parameters)
        return ["file", *parameters, *(f"user {name}" for name in self.users)]


@dataclass(frozen=True, slots=True)
class End:
    """Stop a process so that its launcher restarts it."""

    restart: Restart


@dataclass(frozen=True, slots=True)
class Relaunch:
    """Stop an outdated launcher. Its processes keep running, and Start creates a new launcher."""

    plan: ClusterPlan


@dataclass(frozen=True, slots=True)
class Encrypt:
    """Make TLS optional (`preferred`) or mandatory (`required`), or disable it ('')."""

    plan: ClusterPlan
    config: AppliedConfig
    mode: EncryptionMode


@dataclass(frozen=True, slots=True)
class Promote:
    """Make a replica primary; no write is lost."""

    address: Address


@dataclass(frozen=True, slots=True)
class Save:
    """Take a snapshot."""

    plan: ClusterPlan
    name: str
    folder: str
    encrypts: bool = False


@dataclass(frozen=True, slots=True)
class Stop:
    """Stop all processes. With `discards` the data is erased next, so a node that cannot save stops too."""

    plan: ClusterPlan
    discards: bool = False


@dataclass(frozen=True, slots=True)
class Erase:
    """Delete the directory."""

    plan: ClusterPlan


@dataclass(frozen=True, slots=True)
class Scale:
    """Change the number of shards and replicas. `leaving`: the nodes to remove, by number."""

    plan: ClusterPlan
    shards: int
    replicas: int
    config: AppliedConfig
    leaving: tuple[int, ...] = ()


type Source = ClusterPlan | tuple[Address, ...]
"""Another group, or the addresses of an outside server."""


@dataclass(frozen=True, slots=True)
class CheckSource:
    """Find out whether `Follow` would work."""

    plan: ClusterPlan
    source: Source
    replace: bool
    accept: tuple[str, ...] = ()
    skip_types: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Follow:
    """Refuse writes and follow a source. `replace`: the group's keys may be discarded."""

    plan: ClusterPlan
    source: Source
    replace: bool
    accept: tuple[str, ...] = ()
    skip_types: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Switch:
    """Take over the writes from the source; none is lost. `accept`: problems that do not stop it."""

    plan: ClusterPlan
    source: Source
    accept: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class TakeWrites:
    """Stop following or lift the fence, without asking the other side."""

    plan: ClusterPlan


@dataclass(frozen=True, slots=True)
class Rebalance:
    """Give each shard the same number of slots."""

    plan: ClusterPlan


FollowStep = CheckSource | Follow | Switch | TakeWrites | Rebalance  # no `type`, because isinstance takes it
type Step = (
    Start | ApplyConfig | End | Relaunch | Encrypt | Promote | Save | Scale | Stop | Erase | FollowStep
)


@dataclass(frozen=True, slots=True)
class Saved:
    """The time of a snapshot, and its size and slots per shard."""

    taken_s: float
    shard_bytes: tuple[int, ...]
    shard_slots: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Scaled:
    """A group's layout after scaling, from the launcher's record."""

    shards: int
    replicas: int
    ports: tuple[int, ...]
    first_shards: int


class StepFate(Enum):
    SUCCEEDED = "it is complete"
    RETRIED = "it has failed, and is tried again"
    GIVEN_UP = "it has failed for good"


@dataclass(frozen=True, slots=True)
class StepOutcome:
    """The result of a step. `error`: why it failed. `final`: a retry cannot help. `notes`: events.

    `applied`: the items of a failed ApplyConfig that have succeeded.
    """

    error: str = ""
    final: bool = False
    saved: Saved | None = None
    scaled: Scaled | None = None
    notes: tuple[str, ...] = ()
    applied: tuple[str, ...] = ()


def started(notes: Iterable[str]) -> StepOutcome:
    """The outcome of a Start. Of a restore's notes, it keeps those on what the group has not got."""
    return StepOutcome(notes=tuple(each for each in notes if each.startswith(LEFT_OUT_MARK)))
