"""The Sentinel port: clients look up the primary and subscribe to failovers, as with Redis Sentinel.

The port has its own engine, pump and command table. Topology changes become events (`news`) once the new
primary serves. It holds no elections and needs no configuration: it reports the voters' decisions.

In a drop-in it names a router as the master, without replicas (sentinel_choice.py).
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from gossip.register import ChangeRefused, NoMajority
from gossip.topology import best_successor, shard_register
from node.acl.certificate_login import watch_certificate_logins
from node.apply_config import watch_config
from node.command_table import CommandSpec, command
from node.commands import all_commands
from node.commands.arguments import integer, shown
from node.commands.connection import greet
from node.commands.help import answer_help
from node.engine.memory.glob import matches
from node.engine.requests.acl import Selector, User
from node.engine.requests.reply import NULL_ARRAY, OK, CommandError, Reply, Status
from node.engine.sockets.pump import Pump
from node.engine_factory import assemble_engine
from node.memory.limits import clients_limit_bytes
from node.network.endpoints import endpoint, member_for, topology_for
from node.network.listeners import listening
from node.slots.slot_register import nomination
from node.version import GRAPEVINE_VERSION, REDIS_VERSION
from router.endpoints import PrimaryWatch
from router.sentinel_choice import is_drop_in
from router.sentinel_view import (
    Instance,
    MonitoredGroup,
    expects_successor,
    group_of,
    group_of_router,
    instance_of,
    master_fields,
    news,
    replica_fields,
    sentinel_fields,
)
from router.single_shard import only_shard, readable

if TYPE_CHECKING:
    from node.acl.users import Users
    from node.cluster.member import ClusterMember
    from node.config.config import Config
    from node.engine.requests.session import Session
    from node.network.client_ports import ClientPorts
    from router.sentinel_peers import SentinelPeers

log = logging.getLogger("grapevine.router")

TURN_US: Final = 1_000
POLL_INTERVAL_S: Final = 0.5  # a lost majority causes no topology change, so we poll for it
# The general commands that Sentinel also has; none needs data. Like Sentinel's queries they need no password,
# because clients often have none for Sentinels, or a different one than for the data.
SHARED_COMMANDS: Final = frozenset(
    {
        "auth", "client", "command", "ping", "quit", "reset",
        "subscribe", "unsubscribe", "psubscribe", "punsubscribe",
    }
)  # fmt: skip
# The other CLIENT subcommands affect other connections. Like SENTINEL FAILOVER, they need an unrestricted
# user.
OWN_CONNECTION: Final = frozenset(
    f"client|{name}" for name in ("getname", "help", "id", "info", "reply", "setinfo", "setname")
)
NO_MASTER: Final = "ERR No such master with that name"
NOT_NEEDED: Final = (
    "ERR SENTINEL {name}: the cluster knows its members itself, and there is nothing to set here"
)


class Sentinel:
    """Serves the Sentinel port. Start `run` with `nursery.start`.

    It also implements the parts of node.context.ProcessContext that `SHARED_COMMANDS` use, including `users`.

    Args:
        watch: reports when a new primary serves. The endpoints run it.
        users, ports: the router's users and client ports.
        peers: what it knows of the other routers. `run` runs it.
    """

    is_replica = False

    def __init__(
        self,
        cluster: ClusterMember,
        config: Config,
        watch: PrimaryWatch,
        users: Users,
        ports: ClientPorts,
        peers: SentinelPeers,
    ) -> None:
        self.config = config
        self._ports = ports
        self._users = users

        table = (*(each for each in all_commands() if each.name in SHARED_COMMANDS), *self._commands())
        self.engine = assemble_engine(
            self,
            map(_let_ask, table),
            cluster=False,
            databases=1,
            hash_key=secrets.token_bytes(16),
            clock_ms=time.time_ns() // 1_000_000,
        )
        self.pump = Pump(self.engine)
        watch_config(config, self.engine, self.pump, cluster.hosts)
        for name in ("maxmemory", "maxmemory-clients"):  # this pump has no MemoryKeeper
            config.on_change(name, lambda _: self.pump.limit_clients(clients_limit_bytes(config, 0)))

        self._cluster = cluster
        self._watch = watch
        self._peers = peers
        self._announced: MonitoredGroup | None = None  # the group as subscribers have last been told of it
        self._down_since_s: float | None = None  # since when the primary has been down

        self._logged_in = {self.engine.default_user.name: self.engine.default_user}
        users.watchers.append(self._apply_users)
        users.pumps.append(self.pump)
        watch_certificate_logins(config, self._certify, self.pump)
        self._apply_users()

    @property
    def users(self) -> Sentinel:
        """The user registry for AUTH and CLIENT KILL, which this object implements itself."""
        return self

    def authenticate(self, session: Session, name: bytes, password: bytes) -> bool:
        """Checks a login as the router's own port does. A restricted user may only run queries here."""
        if not self._users.authenticate(session, name, password):
            return False
        self._mirror_user(session)
        return True

    def _certify(self, session: Session, name: str) -> bool:
        if not self._users.certify(session, name):
            return False
        self._mirror_user(session)
        return True

    def _mirror_user(self, session: Session) -> None:
        session.user = self._logged_in.setdefault(session.user.name, User(session.user.name))
        self._apply_users()

    def _apply_users(self) -> None:
        """This engine numbers its commands differently, so its own users mirror the router's."""
        for name, mirror in self._logged_in.items():
            user = self._users.engine_user(name.decode("utf-8", "surrogateescape"))
            mirror.allow([Selector(commands=b"" if user is None or user.limited else None)])
            mirror.open = user is not None and user.open
        self.pump.protected_mode = self._users.local_only

    def engine_user(self, name: str) -> User | None:
        """See Users.engine_user."""
        return self._users.engine_user(name)

    # -- running ---------------------------------------------------------------------------------------------

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serves until cancelled. Reports `started` when the port is open.

        Raises:
            StartError: the port cannot be bound.
        """
        with listening(self.config, "sentinel-port") as listeners:
            for listener in listeners:
                self._ports.open_beside(self.pump, listener)
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._serve)
                    nursery.start_soon(self._publish_changes)
                    nursery.start_soon(self._peers.run)
                    task_status.started()
            finally:
                for listener in listeners:
                    self.pump.unlisten(listener.fileno())
                self.pump.close_all()

    async def _serve(self) -> None:
        """Runs this port's pump without blocking. It has little traffic, so only the main pump sleeps."""
        while True:
            await trio.lowlevel.wait_readable(self.pump.fileno())
            while self.pump.run(TURN_US, 0):
                await trio.lowlevel.checkpoint()

    # -- events ----------------------------------------------------------------------------------------------

    def _group(self, session: Session | None = None) -> MonitoredGroup | None:
        """The group as this client reaches it. None stands for all subscribers alike."""
        group = self._drop_in(session) if is_drop_in(self.config) else self._replication_group()
        if group is None:
            return None

        # Redisson connects to each Sentinel in the list, and checks the name in its certificate.
        preferred = self._cluster.preferred_endpoint if is_drop_in(self.config) else "ip"
        members = self._cluster.topology.members
        sentinels = {
            name: Instance(name, endpoint(members[name], preferred) or members[name].host, port)
            for name, port in self._peers.sentinel_ports().items()
        }
        return replace(group, sentinels=sentinels)

    def _replication_group(self) -> MonitoredGroup | None:
        shown = self._cluster.health.as_shown(self._cluster.topology)
        return group_of(
            topology_for(None, shown),  # replies must match the events
            self.config.text("sentinel-master-name"),
            self._cluster.preferred_endpoint,
            secure=self._ports.is_secure_beside,
            reaches_majority=self._cluster.health.reaches_majority,
            down_after_ms=self.config.integer("lease-ms"),
        )

    def _drop_in(self, session: Session | None) -> MonitoredGroup | None:
        router = self._peers.choose_router()
        if router is None:
            return None

        router = member_for(session, router)
        master = instance_of(router, self._cluster.preferred_endpoint, secure=self._ports.is_secure_beside)
        return group_of_router(
            self._cluster.topology,
            self.config.text("sentinel-master-name"),
            replace(master, down=not self._cluster.health.reaches_majority),
            self._peers.own_offer.choice.epoch,
            down_after_ms=self.config.integer("lease-ms"),
        )

    async def _publish_changes(self) -> None:
        """Announces a new primary only when it serves, because clients go there at once."""
        pubsub = self.engine.observer.pubsub
        while True:
            self.pump.tick()
            changed = self._watch.changed
            group = self._group()
            if group is None or self._is_up(group.primary):
                self._down_since_s = None
            elif self._down_since_s is None:
                self._down_since_s = trio.current_time()
            if group is not None:
                moved = self._announced is not None and self._announced.primary.id != group.primary.id
                if not moved or group.names_router or self._watch.serves:
                    for channel, text in news(self._announced, group):
                        pubsub.publish_locally(channel.encode(), text.encode())
                    self._announced = group
            with trio.move_on_after(POLL_INTERVAL_S):
                await changed.wait()

    def _is_up(self, primary: Instance) -> bool:
        """While we have patience with a dead primary, it is not shown as down."""
        return not primary.down and self._cluster.topology.members[primary.id].usable

    # -- commands --------------------------------------------------------------------------------------------

    def _commands(self) -> Iterator[CommandSpec]:
        own = partial(command, group="sentinel", since="2.8.4", categories="admin dangerous")
        table = {
            "ckquorum": (3, self._ckquorum, "Checks whether there are enough voters for a failover."),
            "failover": (-3, self._failover, "Makes a replica the primary, without losing a write."),
            "flushconfig": (2, lambda _session, _args: OK, "Does nothing: what matters is on disk."),
            "get-master-addr-by-name": (3, self._address, "Returns the primary's address."),
            "help": (2, answer_help, "Lists the subcommands."),
            "is-master-down-by-addr": (6, self._is_down, "Reports whether a primary is down."),
            "master": (3, self._master, "Describes the primary."),
            "masters": (2, self._masters, "Describes the primary, as a list."),
            "myid": (2, lambda _session, _args: self._cluster.id.encode(), "Returns the id of this router."),
            "replicas": (3, self._replicas, "Describes the replicas."),
            "reset": (3, self._reset, "Counts the names that match; there is nothing to forget."),
            "sentinels": (3, self._others, "Describes the other routers with a Sentinel port."),
            "slaves": (3, self._replicas, "Describes the replicas."),
        }
        for name in [each for each in table if "master" in each]:  # Valkey has a second name for each
            table[name.replace("masters", "primaries").replace("master", "primary")] = table[name]
        for name in ("monitor", "remove", "set", "config"):
            table[name] = (-2, _refuse_to_set, "Refused: there is nothing to set.")

        yield own(
            "sentinel", -2, "admin", summary="Holds the commands of Redis Sentinel.",
            subcommands=[
                own(
                    f"sentinel|{name}", arity, "admin", handler=handler, summary=summary,
                    audit=name == "failover",
                )
                for name, (arity, handler, summary) in sorted(table.items())
            ],
        )  # fmt: skip

        plain = partial(command, group="connection", since="2.8.4")
        yield plain("hello", -1, "fast no_auth", handler=_hello, summary="Chooses the protocol version.")
        yield plain("info", -1, "fast", handler=self._info, summary="Describes this port.")
        yield plain("role", 1, "fast", handler=self._role, summary="Answers that this is a Sentinel.")
        yield plain("publish", 3, "fast", handler=_refuse_to_publish, summary="Refused.")

    def _named(self, word: bytes, session: Session | None = None) -> MonitoredGroup:
        group = self._group(session)
        if group is None or group.name.encode() != word:
            raise CommandError(NO_MASTER)
        return group

    def _answered_ms(self) -> dict[str, int]:
        """How long ago each member answered us."""
        now_ms = self._cluster.service.now_ms()
        return {each.member_id: max(0, now_ms - each.answered_ms) for each in self._cluster.service.links()}

    def _address(self, session: Session, args: list[bytes]) -> Reply:
        """Replies null also without a majority of the voters, so that clients try the next Sentinel."""
        group = self._group(session)
        if group is None or group.name.encode() != args[2] or not self._cluster.health.reaches_majority:
            return NULL_ARRAY
        return [group.primary.host.encode(), str(group.primary.port).encode()]

    def _master(self, session: Session, args: list[bytes]) -> Reply:
        return self._describe(self._named(args[2], session))

    def _masters(self, session: Session, _args: list[bytes]) -> Reply:
        group = self._group(session)
        return [] if group is None else [self._describe(group)]

    def _describe(self, group: MonitoredGroup) -> Reply:
        answered_ms = self._answered_ms().get(group.primary.id, 0)
        down_ms = 0 if self._down_since_s is None else 1000 * (trio.current_time() - self._down_since_s)
        patience_ms = self.config.integer("failover-patience-ms")
        electing = self._cluster.health.reaches_majority and expects_successor(group, down_ms, patience_ms)
        return _as_map(master_fields(group, answered_ms, electing=electing))

    def _replicas(self, _session: Session, args: list[bytes]) -> Reply:
        group = self._named(args[2])
        ago_ms = self._answered_ms()
        return [
            _as_map(replica_fields(group, each, ago_ms.get(each.id, 0))) for each in group.replicas.values()
        ]

    def _others(self, _session: Session, args: list[bytes]) -> Reply:
        group = self._named(args[2])
        ago_ms = self._answered_ms()
        return [
            _as_map(sentinel_fields(group, each, ago_ms.get(each.id, 0))) for each in group.sentinels.values()
        ]

    def _ckquorum(self, _session: Session, args: list[bytes]) -> Reply:
        group = self._named(args[2])
        if group.voters >= group.quorum and self._cluster.health.reaches_majority:
            return Status(
                b"OK %d usable Sentinels. Quorum and failover authorization can be reached" % group.voters
            )
        raise CommandError(
            f"NOQUORUM {group.voters} usable Sentinels. Not enough available Sentinels to reach the majority"
            " and authorize a failover"
        )

    def _is_down(self, session: Session, args: list[bytes]) -> Reply:
        group = self._group(session)
        port = integer(args[3])
        known = group is not None and (group.primary.host, group.primary.port) == (shown(args[2]), port)
        return [int(known and group is not None and group.primary.down), b"*", 0]

    def _reset(self, _session: Session, args: list[bytes]) -> Reply:
        group = self._group()
        return int(group is not None and matches(args[2], group.name.encode()))

    def _failover(self, _session: Session, args: list[bytes]) -> Reply:
        """Valkey's COORDINATED asks for what every failover here does."""
        group = self._named(args[2])
        if [word.lower() for word in args[3:]] not in ([], [b"coordinated"]):
            raise CommandError("ERR syntax error")

        shard = only_shard(self._cluster.topology)
        if shard is not None and shard.successor:
            raise CommandError("INPROG Failover already in progress")
        candidates = [each for each in readable(self._cluster.topology) if each.promotable]
        if group.primary.down or not candidates:
            raise CommandError("NOGOODSLAVE No suitable replica to promote")
        successor = best_successor(candidates).id
        if not self._cluster.background_jobs.start_own(partial(self._nominate, successor)):
            raise CommandError("ERR not applied: too many changes of the cluster are under way; try again")
        return OK

    async def _nominate(self, successor: str) -> None:
        shard = only_shard(self._cluster.topology)
        if shard is None:
            return
        try:
            await self._cluster.service.propose(shard_register(shard.id), nomination(successor, shard))
        except (ChangeRefused, NoMajority) as error:
            log.warning("SENTINEL FAILOVER came to nothing: %s", error)

    def _role(self, _session: Session, _args: list[bytes]) -> Reply:
        group = self._group()
        return [b"sentinel", [] if group is None else [group.name.encode()]]

    def _info(self, session: Session, _args: list[bytes]) -> Reply:
        group = self._group(session)
        lines = [
            "# Server",
            f"redis_version:{REDIS_VERSION}",
            f"grapevine_version:{GRAPEVINE_VERSION}",
            "redis_mode:sentinel",
            f"tcp_port:{self.config.integer('sentinel-port')}",
            "",
            "# Clients",
            f"connected_clients:{len(self.pump.sessions)}",
            "",
            "# Sentinel",
            f"sentinel_masters:{int(group is not None)}",
            "sentinel_tilt:0",
            "sentinel_running_scripts:0",
            "sentinel_scripts_queue_length:0",
            "sentinel_simulate_failure_flags:0",
        ]

        if group is not None:
            lines.append(
                f"master0:name={group.name},status={'odown' if group.primary.down else 'ok'},"
                f"address={group.primary.host}:{group.primary.port},slaves={len(group.replicas)},"
                f"sentinels={len(group.sentinels) + 1}"
            )
        return "".join(f"{line}\r\n" for line in lines).encode()


def _as_map(fields: dict[str, object]) -> Reply:
    return {name.encode(): str(value).encode() for name, value in fields.items()}


def _let_ask(spec: CommandSpec) -> CommandSpec:
    """Marks the command as `no_auth`, unless it affects other connections or the cluster."""
    of_others = spec.name.startswith("client|") and spec.name not in OWN_CONNECTION
    free = spec.flags if of_others or spec.name == "sentinel|failover" else spec.flags | {"no_auth"}
    return replace(spec, flags=free, subcommands=tuple(map(_let_ask, spec.subcommands)))


def _hello(session: Session, args: list[bytes]) -> Reply:
    greeting = greet(session, args, unauthenticated=True)
    del greeting[b"role"]
    return greeting | {b"mode": b"sentinel"}


def _refuse_to_set(_session: Session, args: list[bytes]) -> Reply:
    raise CommandError(NOT_NEEDED.format(name=shown(args[1]).upper()))


def _refuse_to_publish(_session: Session, _args: list[bytes]) -> Reply:
    raise CommandError("ERR Only HELLO messages are accepted by Sentinel instances.")
