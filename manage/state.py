"""The manager's persistent state: the desired state of each resource, and its progress.

DIR/state.json is replaced atomically after each change, before the response. Observed state is not stored.
Stored field names must not change.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from node.config.config_file import replace_file

FORMAT: Final = 2
EVENTS_MAX: Final = 5_000
EVENTS_S: Final = 14 * 86_400

type Status = Literal["creating", "available", "modifying", "snapshotting", "deleting", "create-failed"]

type EncryptionMode = Literal["", "preferred", "required"]


class ManagerStateError(Exception):
    """The state file is unusable. The message gives the reason and a remedy."""


@dataclass(slots=True)
class AppliedConfig:
    """The configuration of a group's processes: parameters, ACL rules by user, and IAM users.

    `unsure`: the items (`ApplyConfig.items`) that were sent, and that some process may lack.
    """

    parameters: dict[str, str] = field(default_factory=dict)
    users: dict[str, str] = field(default_factory=dict)
    token_users: list[str] = field(default_factory=list)
    encrypts: bool = False  # what they write to disk
    unsure: list[str] = field(default_factory=list)


@dataclass(slots=True)
class Restart:
    """A pending restart. `kill`: skip the graceful shutdown, to force a failover.

    It is complete when a different process runs at the address, so it needs no further progress record.
    """

    host: str
    pid: int
    kill: bool = False


@dataclass(slots=True)
class Migration:
    """A migration from an outside server. `replace`: the group's keys may be discarded.

    `accept`, `skip_types`: as the options of `grapevine follow`.
    """

    endpoints: list[tuple[str, int]]
    stage: Literal["testing", "checking", "starting", "syncing", "completing"]
    replace: bool = False
    auto_cutover: bool = False
    accept: tuple[str, ...] = ()
    skip_types: tuple[str, ...] = ()


@dataclass(slots=True)
class GlobalDatastore:
    """Its members name it in `Group.datastore`. `next_primary`: the target of a failover in progress."""

    id: str
    description: str
    primary: str
    next_primary: str = ""


@dataclass(slots=True)
class Group:
    """A replication group, a stand-alone cache cluster (`alone`), or a serverless cache (`serverless`).

    Attributes:
        place: number of its block of addresses.
        restore: its initial data: the directory of a snapshot, or the paths or URLs of snapshot files.
        tls: TLS is required of clients and nodes. offers_tls: clients may use TLS.
        tls_target: the TLS mode that it is changing to.
        told: the one record of what its processes were given. It is stored before they get it.
        encrypts: its files and snapshots are encrypted.
        tokens: SHA-256 of the passwords that the user `default` has.
        formed: it has been healthy at least once.
        promotions: addresses of replicas that shall become primary.
        ports, first_shards: as the launcher's record has them, once the group was scaled.
        usage_limits: of a serverless cache, as requested.
        target: shards and replicas that it is being scaled to.
        leaving: numbers of the nodes to remove, from 1 in the order of their addresses.
        numbers: the node group (from 1) and the place in it (from 1) of each node, by address, once it was
            scaled: names stay when slots and replicas move.
        outdated: addresses of nodes that run with outdated startup parameters.
        outdated_pids: by such an address, the process that has them. Its successor reads the new file.
        launcher_version: the Grapevine version of its launcher; '' if unknown.
        updating: processes of another version restart now, not only in the maintenance window.
        echoed: fields of requests that are only reported back (operations/fields.py).
        aws_defaults: only 0.13 reads it. Without it, a return to that release changes the eviction policy.
        token_optional: its first token came by ROTATE, so clients need none until SET.
        names: of cache clusters that were named by the user, by address.
        joining: names of replicas that are to be added. departing: addresses of those to be removed.
        status: the last computed status, used after a restart until the group is observed.
        region: '' for the manager's own. datastore: its global datastore, or ''.
        follows: the source that its nodes were last given (manage/following.py); '': they take writes.
        synced: it has been in sync with that source at least once.
    """

    id: str
    description: str
    created_s: float
    place: int
    port: int
    shards: int
    replicas: int
    cluster_mode: bool
    node_type: str
    engine: str
    engine_version: str
    parameter_group: str
    subnet_group: str = ""
    security_groups: list[str] = field(default_factory=list)
    zones: list[str] = field(default_factory=list)
    multi_az: bool = False
    maintenance_window: str = ""
    snapshot_window: str = ""
    snapshot_days: int = 0
    minor_upgrades: bool = True
    topic: str = ""
    tls: bool = False
    offers_tls: bool = False
    tls_target: EncryptionMode | None = None
    encrypts: bool = False
    tokens: list[str] = field(default_factory=list)
    tokens_s: float = 0.0
    user_groups: list[str] = field(default_factory=list)
    restore: list[str] = field(default_factory=list)
    alone: bool = False
    serverless: bool = False
    usage_limits: dict[str, Any] = field(default_factory=dict)
    formed: bool = False
    deleting: bool = False
    failure: str = ""
    told: AppliedConfig | None = None
    restarts: list[Restart] = field(default_factory=list)
    promotions: list[str] = field(default_factory=list)
    outdated: list[str] = field(default_factory=list)
    ports: list[int] = field(default_factory=list)
    first_shards: int = 0
    target: tuple[int, int] | None = None
    leaving: list[int] = field(default_factory=list)
    numbers: dict[str, tuple[int, int]] = field(default_factory=dict)
    launcher_version: str = ""
    updating: bool = False
    status: Status = "creating"
    echoed: dict[str, Any] = field(default_factory=dict)
    aws_defaults: bool = True
    durability: str = ""
    token_optional: bool = False
    names: dict[str, str] = field(default_factory=dict)
    joining: list[str] = field(default_factory=list)
    departing: list[str] = field(default_factory=list)
    region: str = ""
    datastore: str = ""
    migration: Migration | None = None
    follows: str = ""
    synced: bool = False
    rebalancing: bool = False
    outdated_pids: dict[str, int] = field(default_factory=dict)
    unsure_users: list[str] = field(default_factory=list)  # of 0.7; `decode` moves them into `told`

    @property
    def wanted_shape(self) -> tuple[int, int]:
        """Its node groups and their replicas once it has scaled."""
        return self.target or (self.shards, self.replicas)

    @property
    def shown_parameter_group(self) -> str:
        """AWS gives each member of a global datastore its own, and Terraform deletes that with the member."""
        return f"global-datastore-{self.id}" if self.datastore else self.parameter_group

    @property
    def is_replication_group(self) -> bool:
        return not self.alone and not self.serverless


@dataclass(slots=True)
class ParameterGroup:
    name: str
    family: str
    description: str
    values: dict[str, str] = field(default_factory=dict)  # what differs from the family's defaults


@dataclass(slots=True)
class SubnetGroup:
    name: str
    description: str
    subnets: list[str] = field(default_factory=list)


@dataclass(slots=True)
class SecurityGroup:
    """An ElastiCache security group, which predates VPCs."""

    name: str
    description: str
    members: list[tuple[str, str]] = field(default_factory=list)  # names and owners


@dataclass(slots=True)
class Snapshot:
    """A snapshot of a group.

    Attributes:
        folder: unique, even if an earlier snapshot had the same name.
        group: the source group at the time of the snapshot.
        export: while it is being exported, the URL that the names of its files begin with.
    """

    name: str
    folder: str
    group: Group
    source: Literal["manual", "automated"]
    asked_s: float
    status: Literal["creating", "available", "failed"] = "creating"
    taken_s: float = 0.0
    shard_bytes: list[int] = field(default_factory=list)
    shard_slots: list[str] = field(default_factory=list)
    copy_of: str = ""
    member: str = ""  # the cache cluster of a replication group that the request named
    kms_key: str = ""
    failure: str = ""
    export: str = ""

    @property
    def shown_status(self) -> str:
        return "exporting" if self.export else self.status


@dataclass(slots=True)
class User:
    """A user. `rules`: the access string. `passwords`: SHA-256 hashes. `iam`: logs in with tokens."""

    id: str
    name: str
    engine: str
    rules: str
    passwords: list[str] = field(default_factory=list)
    nopass: bool = False
    iam: bool = False


@dataclass(slots=True)
class UserGroup:
    id: str
    engine: str
    users: list[str] = field(default_factory=list)


@dataclass(slots=True)
class CacheEvent:
    at_s: float
    source: str
    source_type: str
    message: str


@dataclass(slots=True)
class MetricAlarm:
    """A CloudWatch alarm. `wanted`: the arguments of PutMetricAlarm."""

    name: str
    wanted: dict[str, Any]
    updated_s: float
    state: Literal["OK", "ALARM", "INSUFFICIENT_DATA"] = "INSUFFICIENT_DATA"
    reason: str = "Unchecked: Initial alarm creation"
    changed_s: float = 0.0


@dataclass(slots=True)
class AlarmEvent:
    at_s: float
    alarm: str
    kind: Literal["ConfigurationUpdate", "StateUpdate", "Action"]
    summary: str


@dataclass(slots=True)
class TopicSubscription:
    id: str
    protocol: str
    endpoint: str
    token: str = ""  # that confirms it
    attributes: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class Topic:
    name: str
    subscriptions: list[TopicSubscription] = field(default_factory=list)
    attributes: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class TopicMessage:
    """A published message, kept until it is delivered."""

    id: str
    topic: str
    subject: str
    text: str
    at_s: float
    confirms: str = ""  # the id of the one subscription that it asks for a confirmation
    attributes: dict[str, dict[str, str]] = field(default_factory=dict)


@dataclass(slots=True)
class ScalableTarget:
    """A target of Application Auto Scaling, with its bounds.

    Attributes:
        resource: `replication-group/ID`. dimension: its node groups, or their replicas.
        policies: configurations of target tracking, by name.
        stays_large, stays_small: scaling in, or out, is suspended.
    """

    resource: str
    dimension: str
    least: int
    most: int
    created_s: float
    policies: dict[str, dict[str, Any]] = field(default_factory=dict)
    stays_large: bool = False
    stays_small: bool = False
    echoed: dict[str, Any] = field(default_factory=dict)


@dataclass(slots=True)
class ScalingActivity:
    """One automatic scaling. `end_s`: 0 while in progress."""

    id: str
    resource: str
    dimension: str
    description: str
    cause: str
    start_s: float
    end_s: float = 0.0


@dataclass(slots=True)
class ManagerState:
    """All resources, by name.

    Attributes:
        namespace: the Kubernetes namespace of the clusters; '': they are local processes.
        server: the URL of that Kubernetes cluster; '' if it is not known.
        options: those of the last start that say where clusters and keys are. They are the next defaults.
        discarded: the folders of deleted snapshots, until their files are removed. No other folder is.
    """

    namespace: str = ""
    server: str = ""
    options: dict[str, str] = field(default_factory=dict)
    groups: dict[str, Group] = field(default_factory=dict)
    parameter_groups: dict[str, ParameterGroup] = field(default_factory=dict)
    subnet_groups: dict[str, SubnetGroup] = field(default_factory=dict)
    security_groups: dict[str, SecurityGroup] = field(default_factory=dict)
    snapshots: dict[str, Snapshot] = field(default_factory=dict)
    users: dict[str, User] = field(default_factory=dict)
    user_groups: dict[str, UserGroup] = field(default_factory=dict)
    tags: dict[str, dict[str, str]] = field(default_factory=dict)  # by the end of the ARN: `user:app`
    events: list[CacheEvent] = field(default_factory=list)
    alarms: dict[str, MetricAlarm] = field(default_factory=dict)
    alarm_events: list[AlarmEvent] = field(default_factory=list)
    topics: dict[str, Topic] = field(default_factory=dict)
    messages: list[TopicMessage] = field(default_factory=list)
    scalable_targets: dict[str, ScalableTarget] = field(default_factory=dict)
    scaling_activities: list[ScalingActivity] = field(default_factory=list)
    datastores: dict[str, GlobalDatastore] = field(default_factory=dict)
    discarded: list[str] = field(default_factory=list)

    def snapshot_named(self, name: str) -> Snapshot | None:
        """Letter case counts, except for the snapshots of serverless caches, which are kept in lowercase."""
        lowercase = self.snapshots.get(name.lower())
        return self.snapshots.get(name, lowercase if lowercase and lowercase.group.serverless else None)

    def forget_snapshot(self, name: str) -> None:
        """Deletes a snapshot. Its files go when no copy and no new group needs them."""
        self.discarded.append(self.snapshots.pop(name).folder)
        for kind in ("snapshot", "serverlesssnapshot"):
            self.tags.pop(f"{kind}:{name}", None)

    def note(self, now_s: float, source: str, source_type: str, message: str) -> None:
        """Keeps an event; the oldest make room."""
        self.events.append(CacheEvent(now_s, source, source_type, message))
        first = next((at for at, each in enumerate(self.events) if each.at_s > now_s - EVENTS_S), 0)
        del self.events[: max(first, len(self.events) - EVENTS_MAX)]


def encode(state: ManagerState) -> bytes:
    return b'{"format":%d,%b' % (FORMAT, msgspec.json.encode(state)[1:])


def decode(text: bytes) -> ManagerState:
    """Raises ValueError if it is damaged, or of a newer format."""
    number = msgspec.json.decode(text, type=_Head).format
    if number > FORMAT:
        raise ValueError(f"it has format {number}, from a newer Grapevine")
    state = msgspec.json.decode(text, type=ManagerState)
    for name in [name for name in state.subnet_groups if name != name.lower()]:  # from before 0.5
        state.subnet_groups.setdefault(
            name.lower(), replace(state.subnet_groups.pop(name), name=name.lower())
        )
    for group in state.groups.values():
        group.subnet_group = group.subnet_group.lower()
        while group.told is not None and group.unsure_users:
            group.told.unsure.append(f"user {group.unsure_users.pop()}")
    return state


class _Head(msgspec.Struct):
    format: int


def state_file(directory: Path) -> Path:
    return directory / "state.json"


def load(directory: Path) -> ManagerState:
    """Loads the directory's state, or returns an empty one. Raises ManagerStateError if it is unusable."""
    path = state_file(directory)
    try:
        return decode(path.read_bytes())
    except FileNotFoundError:
        return ManagerState()
    except OSError as error:
        raise ManagerStateError(f"cannot read {path}: {error.strerror}") from None
    except ValueError as error:  # msgspec's are of this kind
        raise ManagerStateError(
            f"{path} cannot be used ({error}): choose another --dir, or repair the file"
        ) from None


def save(directory: Path, text: bytes) -> None:
    """Replaces the file. A reader, and a crash, find the old one or the new one. Raises OSError."""
    replace_file(state_file(directory), text)
