"""What the planner knows: the goal, and the state of the hosts, the cluster and the source. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from client.inspection.finding import Finding
from client.topology import Address
from deploy.machines.layout import Member
from gossip.shape import Shape


@dataclass(frozen=True, slots=True)
class Goal:
    """What the file and the options ask for. `source_host`: the application's host of the source, or ''."""

    members: Sequence[Member]
    shape: Shape
    source_host: str = ""
    switches: bool = False


@dataclass(frozen=True, slots=True)
class Unit:
    """A process that a host has installed.

    Attributes:
        is_stale: it runs with other files than the goal's.
        is_removed: it tells that the cluster has forgotten it.
    """

    name: str
    kind: str
    address: Address
    runs: bool = True
    answers: bool = True
    is_stale: bool = False
    is_removed: bool = False


@dataclass(frozen=True, slots=True)
class Host:
    """A host of the file, or one that an earlier run has provisioned.

    Attributes:
        obstacle: why it cannot be provisioned.
        is_off: that is because it does not answer.
        differences: what provisioning would change.
    """

    address: str
    obstacle: str = ""
    is_off: bool = False
    differences: Sequence[str] = ()
    units: Sequence[Unit] = ()


@dataclass(frozen=True, slots=True)
class Process:
    """A member, as the cluster lists it. `is_only_copy`: its data would not outlast its restart."""

    kind: str
    answers: bool = True
    votes: bool = True
    is_only_copy: bool = False


@dataclass(frozen=True, slots=True)
class Cluster:
    """A cluster that has slots.

    Attributes:
        shape: the one that it has reached; None while it changes, or if it has been told none.
        no_majority: what to do if the voters have none.
        follow_mode: `none`, `following` or `fenced`.
    """

    members: Mapping[Address, Process]
    shape: Shape | None
    no_majority: str = ""
    follow_mode: str = "none"
    has_keys: bool = False


class Source(Enum):
    NONE = auto()
    SILENT = auto()  # nothing listens there
    LOCKED = auto()  # something does, and cannot be asked
    WRITABLE = auto()
    FENCED = auto()


@dataclass(frozen=True, slots=True)
class Fleet:
    """All facts.

    Attributes:
        source_silence: why it is SILENT or LOCKED.
        source_is_empty: it has told that it has no keys.
        obstacles: further reasons to change nothing.
        harms: what the new parameters would do to the running cluster.
    """

    hosts: Mapping[str, Host]
    cluster: Cluster | None = None
    source: Source = Source.NONE
    source_silence: str = ""
    source_is_empty: bool = False
    obstacles: Sequence[str] = ()
    harms: Sequence[Finding] = ()
