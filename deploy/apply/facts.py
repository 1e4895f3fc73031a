"""What the planner knows: the goal, and the state of the hosts, the cluster and the source. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from client.inspection.finding import Finding
from client.topology import Address
from deploy.machines.layout import Member
from gossip.shape import Shape

if TYPE_CHECKING:
    from deploy.apply.user_drift import FileUsers

# The names of changes that are no parameters. provision.sh prints the second.
GOSSIP_KEYS: Final = "gossip keys"
CERTIFICATES: Final = "certificates"

# The secrets that --rotate takes.
PASSWORD: Final = "password"
GOSSIP_KEY: Final = "gossip-key"


@dataclass(frozen=True, slots=True)
class Goal:
    """What the file and the options ask for.

    Attributes:
        source_host: the application's host of the source, or ''.
        resets: the cluster's settings and users give way to the file.
        rotates: the secret that changes, or ''.
    """

    members: Sequence[Member]
    shape: Shape
    source_host: str = ""
    switches: bool = False
    resets: bool = False
    rotates: str = ""


@dataclass(frozen=True, slots=True, order=True)
class Change:
    """A value that a member has, and the one that it gets. Both are empty for a secret.

    Attributes:
        needs_room: it harms less, or not at all, once the cluster has more shards or replicas.
        relieves: it may end a refusal of writes, and evicts no key.
    """

    name: str
    before: str = ""
    after: str = ""
    needs_room: bool = False
    relieves: bool = False


@dataclass(frozen=True, slots=True)
class UserChange:
    """
    Attributes:
        text: what happens to the user, without a secret.
        is_override: an ACL command has made the difference, and no edit of the file.
        command: the arguments of ACL.
    """

    name: str
    text: str
    is_override: bool = False
    command: tuple[str, ...] = field(default=(), repr=False)


@dataclass(frozen=True, slots=True)
class Unit:
    """A process that a host has installed.

    Attributes:
        is_stale: it needs a restart to have the goal's files.
        is_removed: it tells that the cluster has forgotten it.
        changes: by that restart, or else by a reload. A node that leaves has only those that relieve it.
        keys: the ids of its gossip keys, if it tells them. The first one encrypts.
        is_down: `grapevine down` has stopped it.
    """

    name: str
    kind: str
    address: Address
    runs: bool = True
    answers: bool = True
    is_stale: bool = False
    is_removed: bool = False
    changes: tuple[Change, ...] = ()
    keys: tuple[str, ...] = ()
    is_down: bool = False


@dataclass(frozen=True, slots=True)
class Host:
    """A host of the file, or one that an earlier run has provisioned.

    Attributes:
        obstacle: why it cannot be provisioned.
        is_off: that is because it does not answer.
        differences: what provisioning would change.
        lines: of the file that its first router has now.
    """

    address: str
    obstacle: str = ""
    is_off: bool = False
    differences: Sequence[str] = ()
    units: Sequence[Unit] = ()
    lines: Sequence[str] = field(default=(), repr=False)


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
        harms: what the new parameters and the new shape would do to the cluster.
        keys: the ids of the gossip keys that the members are to have.
        settings: those of the cluster that override a parameter of the file.
        matching_settings: the names of those that have the file's value.
        users: those that differ from the file.
        earlier_users: those of earlier files, unless the members have shown that they have the new ones.
    """

    hosts: Mapping[str, Host]
    cluster: Cluster | None = None
    source: Source = Source.NONE
    source_silence: str = ""
    source_is_empty: bool = False
    obstacles: Sequence[str] = ()
    harms: Sequence[Finding] = ()
    keys: tuple[str, ...] = ()
    settings: Sequence[Change] = ()
    matching_settings: Sequence[str] = ()
    users: Sequence[UserChange] = ()
    earlier_users: Sequence[FileUsers] = field(default=(), repr=False)

    def grows_first(self, shape: Shape) -> bool:
        """Whether the changes that need room can wait for this shape. A restart would bring them along."""
        if not self.cluster or any(each.is_stale for host in self.hosts.values() for each in host.units):
            return False
        if (present := self.cluster.shape) is None:  # as after an interruption of the growth
            return True
        return present != shape and present.shards <= shape.shards and present.replicas <= shape.replicas
