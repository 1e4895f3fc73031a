"""All that is known before a local cluster is started or changed. deploy/launch/read.py finds it out."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING, Protocol

from deploy.spec.hiding import RUNNING, Stored
from deploy.spec.plan import partial_config
from deploy.spec.settings import NO_SETTINGS, SharedSettings

if TYPE_CHECKING:
    from deploy.container import Container
    from deploy.processes import ProcessKey
    from deploy.spec.options import UpOptions
    from deploy.spec.plan import ClusterPlan, ProcessesConf
    from node.acl.users_record import UsersRecord
    from node.config.s3_url import Location


class Occasion(Enum):
    CREATE = "the first start"
    START = "the start of a stopped cluster"
    ADOPT = "a start that finds the processes of a launcher that has died"
    RESTART = "grapevine restart"
    SCALE = "grapevine scale"
    CONFIGURE = "grapevine config set"

    @property
    def is_cold(self) -> bool:
        """Whether no process runs, so that all of them get the same at once."""
        return self in (Occasion.CREATE, Occasion.START)

    @property
    def has_launcher(self) -> bool:
        return self in (Occasion.RESTART, Occasion.SCALE, Occasion.CONFIGURE)


class Ports(Protocol):
    """The machine's ports. They are too many to read beforehand, so a core is given them, like a clock."""

    def can_bind(self, port: int, host: str) -> bool: ...

    def suits_member(self, port: int, host: str) -> bool:
        """Whether it is free, and its bus port too."""

    def claim(self, port: int) -> bool:
        """Keeps clusters that start at the same time from choosing it. False if one has."""

    def reserve(self, count: int) -> range:
        """Claims any free ports in a row. Raises OSError or ValueError."""


@dataclass(frozen=True, slots=True)
class FollowedFile:
    """What a cluster has read from its configuration file.

    Attributes:
        path: absolute.
        own: for the redis.conf of a drop-in, its ports, its `dir`, and the launcher's parameters; else empty.
        rewritten: the cluster's settings that were written to it. They are due at the next start or restart.
        edited: further keys that are due then. In DIR/drop-in.conf, those whose earlier line is still in use.
    """

    path: str
    lines: SharedSettings = NO_SETTINGS
    own: Mapping[str, str] = field(default_factory=dict)
    rewritten: Mapping[str, str] = field(default_factory=dict)
    edited: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class FileFacts:
    """
    Attributes:
        last: what the directory has recorded.
        now: what is to be followed now. Unless `is_read`, that is `last` with the lines that --set overrides.
        is_read: this command reads the whole file.
        added: the lines of another file, which `restart` takes as it takes --set.
    """

    last: FollowedFile | None = None
    now: FollowedFile | None = None
    is_read: bool = False
    added: SharedSettings = NO_SETTINGS


@dataclass(frozen=True, slots=True)
class Overrides:
    """The content of a drop-in's DIR/overrides.json.

    Attributes:
        kept: the stored settings and users that outlast a cold start, by key. None: all of them do.
        replaced: by key, the settings in cluster.json before CONFIG SET put another one there.
    """

    kept: dict[str, str] | None = None
    replaced: dict[str, list[str]] = field(default_factory=dict)

    def lasting(self, settings: SharedSettings) -> SharedSettings:
        """The settings without the effects of CONFIG SET."""
        return settings.without(self.replaced).then(*(each for old in self.replaced.values() for each in old))


@dataclass(frozen=True, slots=True)
class Decided:
    """What the state files of a stopped cluster say. A user's rules are '' if it was deleted.

    Attributes:
        settings, revision, users: the newest that any file has.
        users_by_member: those of each file.
        is_incomplete: a file is unreadable. Its process will say why.
        guards_source: the members' login seals the password of a source that they follow.
        has_outside_members: some members are not the launcher's.
    """

    settings: Mapping[str, str] = field(default_factory=dict)
    revision: int = 0
    users: Mapping[str, str] = field(default_factory=dict)
    users_by_member: tuple[Mapping[str, str], ...] = ()
    is_incomplete: bool = False
    guards_source: bool = False
    has_outside_members: bool = False

    def may_have_users(self, holds: Callable[[Mapping[str, str]], bool]) -> bool:
        """Whether this may hold for the users of any member."""
        return self.is_incomplete or any(map(holds, self.users_by_member))


@dataclass(frozen=True, slots=True)
class AclFile:
    """An aclfile that all processes share. `path` is absolute, and `problem` says why it cannot be read."""

    path: str
    lines: tuple[str, ...] = ()
    problem: str = ""


@dataclass(frozen=True, slots=True)
class DropInTls:
    """What a cold start has made of a redis.conf with a tls-port.

    Attributes:
        plain_port: the routers' port without TLS; 0 for none.
        has_member_file: False while the members know each other by the owner's certificate.
    """

    plain_port: int
    has_member_file: bool


@dataclass(frozen=True, slots=True)
class Backup:
    """The data that a new cluster begins with.

    Attributes:
        loaded_bytes: measures its size in memory, which takes as long as reading it.
        cluster_mode, shards: of the cluster that has written it; None for Redis's files.
    """

    locations: tuple[Location, ...]
    file_bytes: int
    loaded_bytes: Callable[[], int]
    cluster_mode: bool | None = None
    shards: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """A change that leaves the settings and users alone needs only the first four.

    Attributes:
        known: the existing cluster; None for a new one.
        running: its processes that run without a launcher, by name.
        stored: the nodes' data files.
        aclfiles: those that any source of settings names, by that name and by their absolute path.
        password: the one that --auth has generated; '' if there is none.
        new_passwords: random ones, for the clients and for the members.
        has_tls: the directory has a CA.
        container: the memory limit, if there is one.
    """

    options: UpOptions
    occasion: Occasion
    known: ClusterPlan | None
    ports: Ports

    running: Mapping[str, ProcessKey] = field(default_factory=dict)
    processes_conf: ProcessesConf = ()
    file: FileFacts = FileFacts()
    overrides: Overrides = field(default_factory=Overrides)
    decided: Decided = field(default_factory=Decided)
    stored: Stored = RUNNING

    users_record: UsersRecord | None = None
    aclfiles: Mapping[str, AclFile] = field(default_factory=dict)
    password: str = ""
    new_passwords: tuple[str, str] = ("", "")
    has_tls: bool = False
    drop_in_tls: DropInTls | None = None

    backup: Backup | None = None
    container: Container | None = None

    @property
    def hides_cluster(self) -> bool:
        return self.options.drop_in if self.known is None else self.known.hides_cluster

    @property
    def all_settings(self) -> SharedSettings:
        """Those of all sources, the newest last. precedence.py decides which of them are in force."""
        files = (each.lines for each in (self.file.last, self.file.now) if each is not None)
        earlier = NO_SETTINGS if self.known is None else self.known.settings
        named = (*(each for lines in files for each in lines), *self.file.added, *self.options.settings)
        return earlier.then(*named)

    @property
    def key_file(self) -> str:
        """The newest `encryption-key-file`, which also opens the older files. Raises ConfigError."""
        name = "encryption-key-file"
        read = self.file.now.lines if self.file.now is not None and self.file.is_read else NO_SETTINGS
        earlier = NO_SETTINGS if self.known is None else self.known.settings
        settings = earlier.then(*read, *self.options.settings)
        return partial_config(self.options.directory, self.processes_conf, settings, {name}).text(name)

    @property
    def has_running_router(self) -> bool:
        """Whether a router holds the ports for clients."""
        routers = () if self.known is None else self.known.router_processes()
        return any(each.name in self.running for each in routers)
