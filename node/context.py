"""The interfaces through which command handlers reach their process.

Handlers are plain functions of a session and its arguments. A handler that needs more calls
`process_of(session)`, or `node_of(session)` if it runs only on nodes. The composition root binds the node to
the engine. These are protocols, so that handlers do not import the root that imports them, and so that tests
can compose a smaller node from real parts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Protocol, cast

from node.config.config import Config

if TYPE_CHECKING:
    from node.acl.users import Users
    from node.backups.manager import Backups
    from node.cluster.member import ClusterMember
    from node.cluster.member_node import ClusterNode
    from node.cluster.settings import ClusterSettings
    from node.engine.reports.info_sections import Sources
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from node.follow.manager import FollowManager
    from node.namespaces.manager import NamespaceManager
    from node.network.background_jobs import BackgroundJobs
    from node.network.client_ports import ClientPorts
    from node.persistence.manager import Persistence
    from node.recorders.audit_log import AuditLog
    from node.recorders.meter import Meter
    from node.recorders.slow_log import SlowCommands
    from node.replication.manager import ReplicationManager

# Fields of one section of INFO, in order. Values are shown with str(); bools as 1 and 0. A Part is one, whose
# text is kept (node/engine/reports/kept.pyx).
type InfoSection = Callable[[], Iterable[tuple[str, object]]]


class ProcessContext(Protocol):
    """One running process with a client port: a node, or a router.

    Attributes:
        active_expiry: whether the active expiry cycle runs; DEBUG can turn it off.
        info_sources: what INFO keeps about this process. It begins as None.
    """

    active_expiry: bool
    info_sources: Sources | None

    @property
    def engine(self) -> Engine: ...

    @property
    def pump(self) -> Pump: ...

    @property
    def config(self) -> Config: ...

    @property
    def cluster(self) -> ClusterMember | None:
        """This process as a cluster member; None for a stand-alone node."""
        ...

    @property
    def settings(self) -> ClusterSettings | None:
        """The parameters that the cluster sets; None for a stand-alone node."""
        ...

    @property
    def users(self) -> Users:
        """The ACL users."""
        ...

    @property
    def run_id(self) -> str:
        """40 hexadecimal characters, new at each start."""
        ...

    @property
    def started_ms(self) -> int:
        """When the process started, on the engine's monotonic clock."""
        ...

    @property
    def is_replica(self) -> bool: ...

    @property
    def persistence(self) -> Persistence | None:
        """The snapshot and the AOF; None if the process stores no data."""
        ...

    @property
    def meter(self) -> Meter:
        """The load figures. The process samples them about ten times a second."""
        ...

    @property
    def slow_commands(self) -> SlowCommands:
        """The slow log and the latency monitor."""
        ...

    @property
    def audit(self) -> AuditLog: ...

    @property
    def info_sections(self) -> Mapping[str, InfoSection]:
        """The INFO fields that `node.monitoring.info` cannot compute itself: the sections `replication`,
        `replicacalls`, `persistence` and `cluster`, and `syncs`, which is a part of `stats`."""
        ...

    def clock_us(self) -> int:
        """Unix time in microseconds."""
        ...

    def stop(self, *, now: bool = False) -> None:
        """Begins the orderly shutdown and returns at once. With `now`, it does not wait for replicas."""
        ...

    @property
    def stops_in_ms(self) -> int | None:
        """The longest time that a shutdown still waits for others; None unless one waits."""
        ...

    def abort_stop(self) -> bool:
        """SHUTDOWN ABORT. Returns False unless a shutdown still waits for replicas."""
        ...


class NodeContext(ProcessContext, Protocol):
    """One running node. A router lacks these members, and refuses the commands that need them."""

    @property
    def cluster(self) -> ClusterNode | None: ...

    @property
    def replication(self) -> ReplicationManager: ...

    @property
    def persistence(self) -> Persistence: ...

    @property
    def jobs(self) -> BackgroundJobs:
        """Runs the commands that take long to reply."""
        ...

    @property
    def ports(self) -> ClientPorts: ...

    @property
    def backups(self) -> Backups: ...

    @property
    def namespaces(self) -> NamespaceManager: ...

    @property
    def follow(self) -> FollowManager | None:
        """None for a stand-alone node."""
        ...


def process_of(session: Session) -> ProcessContext:
    """The process a session belongs to, for commands that a router answers as well."""
    return process_with(session.engine)


def process_with(engine: Engine) -> ProcessContext:
    """The process that has this engine."""
    return cast(ProcessContext, engine.context)


def node_of(session: Session) -> NodeContext:
    """The node a session belongs to, for commands that a router refuses."""
    return node_with(session.engine)


def node_with(engine: Engine) -> NodeContext:
    """The node that has this engine, for code that a router never runs."""
    return cast(NodeContext, engine.context)


def leads_stream(engine: Engine) -> bool:
    """Whether the node may add to its replication stream now, outside a client's write."""
    if engine.paused or engine.loading or process_with(engine).is_replica:
        return False
    cluster = node_with(engine).cluster
    return cluster is None or bool(cluster.election.leads and cluster.shard_role.has_lease)
