"""Commands of replication: REPLICAOF, the replicas' own PSYNC and REPLCONF, and WAIT for clients."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from gossip.recovery_register import generation
from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR, integer, shown, timeout
from node.context import node_of
from node.engine.requests.basics import refusal_at_replica
from node.engine.requests.dialled_host import DIALLED
from node.engine.requests.reply import NO_REPLY, OK, CommandError, Failure, Reply, Status
from node.engine.scripts import shard_scripts
from node.namespaces.manager import resend_namespaces
from node.network.tcp_health import retransmit_every_second
from node.replication import way_back
from node.replication.feeder import Feeder
from node.replication.history import Full, StreamPosition
from node.replication.manager import ReplicationManager
from node.replication.report import role as role_reply
from node.search_hooks import search_service
from node.snapshots.saved_indexes import resend_indexes

if TYPE_CHECKING:
    from node.engine.requests.session import Session

log = logging.getLogger("grapevine.replication")

_PORT_ERROR: Final = "ERR Invalid master port"
_NO_LINK: Final = "NOMASTERLINK Can't SYNC while not connected with my master"
_OPTIONS_MAX: Final = 64


def replicaof(session: Session, args: list[bytes]) -> Reply:
    """REPLICAOF host port | NO ONE."""
    if session.engine.cluster:
        raise CommandError("ERR REPLICAOF not allowed in cluster mode.")
    manager = node_of(session).replication
    if args[1].lower() == b"no" and args[2].lower() == b"one":
        if manager.is_replica:
            log.info("promoted to primary at the request of %s", session.address)
            manager.become_primary()
        return OK
    if session.receives_stream:
        raise CommandError("ERR Command is not valid when client is a replica.")
    port = integer(args[2], _PORT_ERROR, low=0, high=65535)
    host = shown(args[1])
    target = manager.target
    if target is not None and (target.host, target.port) == (host, port):
        return Status(b"OK Already connected to specified master")
    session.part_effects()
    manager.replicate(host, port)
    return OK


def psync(session: Session, args: list[bytes]) -> Reply:
    """PSYNC id offset: offset is the next byte wanted, counted from one."""
    offset = integer(args[2])
    if len(args) > 3:
        _take_over(session, args)
    _check_serving(session)
    manager, asked = node_of(session).replication, StreamPosition(shown(args[1]), offset - 1)
    user, data = session.user.name.decode("latin-1"), manager.data
    if not way_back.may_copy(user, asked, data.history, data.offset, data.loaded):
        raise CommandError(way_back.REFUSAL)
    resend_indexes(session.engine)
    resend_namespaces(session.engine)
    return manager.feeder.ask(session, asked.id, asked.offset)


def _take_over(session: Session, args: list[bytes]) -> None:
    """PSYNC id offset FAILOVER: our primary hands its role over to this node."""
    if len(args) > 4 or args[3].lower() != b"failover":
        raise CommandError(SYNTAX_ERROR)
    if session.engine.cluster or node_of(session).cluster is not None:
        where = "cluster mode" if session.engine.cluster else "a replication group"
        raise CommandError(f"ERR PSYNC FAILOVER is not allowed in {where}: the voters elect the primary")
    if not node_of(session).replication.promoted_by(shown(args[1])):
        raise CommandError("ERR PSYNC FAILOVER replid must match my replid.")
    log.info("%s handed over to this node", session.address)


def failover(session: Session, args: list[bytes]) -> Reply:
    """FAILOVER [TO host port [FORCE]] [ABORT] [TIMEOUT ms]."""
    if session.engine.cluster:
        raise CommandError("ERR FAILOVER not allowed in cluster mode.")
    manager = node_of(session).replication
    if [word.lower() for word in args[1:]] == [b"abort"]:
        if not manager.abort_handover():
            raise CommandError("ERR No failover in progress.")
        return OK
    successor: tuple[str, int] | None = None
    timeout_ms = 0
    force = False
    words = args[1:]
    while words:
        match [words[0].lower(), *words[1:]]:
            case [b"to", host, port, *rest] if successor is None:
                successor = (shown(host), integer(port, low=0, high=65535))
                words = rest
            case [b"timeout", ms, *rest] if not timeout_ms:
                timeout_ms = integer(ms, low=1, range_error="ERR FAILOVER timeout must be greater than 0")
                words = rest
            case [b"force", *rest] if not force:
                force = True
                words = rest
            case _:
                raise CommandError(SYNTAX_ERROR)
    if force and (successor is None or not timeout_ms):
        raise CommandError("ERR FAILOVER with force option requires both a timeout and target HOST and IP.")
    if manager.is_replica:
        raise CommandError("ERR FAILOVER is not valid when server is a replica.")
    attached = [(replica.address, replica.port) for replica in manager.feeder.source.attached()]
    if not attached:
        raise CommandError("ERR FAILOVER requires connected replicas.")
    if successor is not None and successor not in attached:
        raise CommandError("ERR FAILOVER target HOST and PORT is not a replica.")
    if not manager.failover.start(successor, timeout_ms=timeout_ms, force=force):
        raise CommandError("ERR FAILOVER already in progress.")
    return OK


def sync(session: Session, _args: list[bytes]) -> Reply:
    """SYNC: a full sync for clients without PSYNC (redis-cli --replica, old tools)."""
    _check_serving(session)
    feeder = node_of(session).replication.feeder
    feeder.greet(session).plain_sync = True
    return feeder.ask_full(session, Full("it asked with SYNC"))


def _check_serving(session: Session) -> None:
    manager = node_of(session).replication
    if manager.is_replica and not (manager.link_up and manager.copy.is_whole):
        raise CommandError(_NO_LINK)
    if session.in_transaction or session.output_pending_bytes:
        raise CommandError("ERR SYNC and PSYNC are invalid with pending output")


def replconf(session: Session, args: list[bytes]) -> Reply:
    """REPLCONF: a replica's settings and acknowledgements, or a primary's messages in its stream."""
    if session.apply_stream:
        if (message := _stream_message(args)) and message.applies(session, args):
            message.apply(session, args)
        return NO_REPLY

    manager = node_of(session).replication
    if len(args) == 5 and args[1].lower() == b"grapevine":
        return _grapevine(manager, session, args)
    if len(args) % 2 == 0 or len(args) > 2 * _OPTIONS_MAX:
        raise CommandError(SYNTAX_ERROR)

    for option, value in zip(args[1::2], args[2::2], strict=True):
        note = _REPLICA_OPTIONS.get(option.lower())
        if note is None:
            raise CommandError(f"ERR Unrecognized REPLCONF option: {shown(option)}")
        if (reply := note(ReplicaOption(manager.feeder, session, value, args))) is not None:
            return reply
    return OK


class ReplicaOption:
    """One option of a replica's REPLCONF. A method that returns a reply ends the command with it."""

    def __init__(self, feeder: Feeder, session: Session, value: bytes, args: list[bytes]) -> None:
        self._feeder = feeder
        self._session = session
        self._value = value
        self._args = args

    def ack(self) -> Reply:
        """ACK offset [FACK offset]: what the replica has applied, and what is on its disk."""
        args = self._args
        synced = integer(args[4], low=-1) if len(args) == 5 and args[3].lower() == b"fack" else -1
        self._feeder.acknowledged(self._session, integer(self._value, low=0), synced)
        return NO_REPLY

    def port(self) -> None:
        self._feeder.greet(self._session).port = integer(self._value, low=0, high=65535)

    def address(self) -> None:
        if len(self._value) > 255:
            raise CommandError("ERR REPLCONF ip-address provided by replica instance is too long")
        self._feeder.greet(self._session).address = shown(self._value)

    def capability(self) -> None:
        replica = self._feeder.greet(self._session)
        if len(replica.capabilities) < _OPTIONS_MAX:
            replica.capabilities |= {shown(self._value).lower()}

    def version(self) -> None:
        self._feeder.note_version(self._session, shown(self._value))

    def databases(self) -> None:
        self._feeder.databases.announce(self._session.id, integer(self._value, low=1))

    def rdb_only(self) -> None:
        wrong = "ERR value is out of range, value must between 0 and 1"
        is_wanted = integer(self._value, low=0, high=1, range_error=wrong) == 1
        self._feeder.greet(self._session).rdb_only = is_wanted

    def rdb_filter(self) -> None:
        if self._value.lower() not in (b"functions", b""):
            raise CommandError(f"ERR Unsupported rdb-filter-only option: {shown(self._value)}")
        self._feeder.greet(self._session).functions_only = bool(self._value)


_REPLICA_OPTIONS: Final[dict[bytes, Callable[[ReplicaOption], Reply]]] = {
    b"ack": ReplicaOption.ack,
    b"fack": lambda _: None,  # ACK reads it
    b"getack": lambda _: NO_REPLY,  # only a primary sends this, and only in its stream
    b"listening-port": ReplicaOption.port,
    b"ip-address": ReplicaOption.address,
    b"capa": ReplicaOption.capability,
    b"version": ReplicaOption.version,
    b"cluster-databases": ReplicaOption.databases,
    b"rdb-only": ReplicaOption.rdb_only,
    b"rdb-filter-only": ReplicaOption.rdb_filter,
}


class StreamMessage(NamedTuple):
    """A kind of REPLCONF in a primary's stream, or in the AOF.

    Attributes:
        arity: as that of a command.
        while_loading: whether it also counts when the AOF is replayed.
    """

    apply: Callable[[Session, list[bytes]], None]
    arity: int
    while_loading: bool = True

    def applies(self, session: Session, args: list[bytes]) -> bool:
        fits = len(args) == self.arity if self.arity > 0 else len(args) >= -self.arity
        return fits and (self.while_loading or not session.engine.loading)


def _on_getack(session: Session, _args: list[bytes]) -> None:
    node_of(session).replication.replicator.acknowledge()


def _on_ack_rate(session: Session, args: list[bytes]) -> None:
    node_of(session).replication.replicator.acknowledge_always(args[2].lower() == b"always")


def _on_follow_checkpoint(session: Session, args: list[bytes]) -> None:
    if follow := node_of(session).follow:
        follow.note_checkpoint(args)


def _on_indexes(session: Session, args: list[bytes]) -> None:
    search_service(session.engine).apply(args[4])


def _on_namespaces(session: Session, args: list[bytes]) -> None:
    namespaces = node_of(session).namespaces
    if session.engine.loading:
        namespaces.pass_on(args[4])
    else:
        namespaces.receive(args[4])


def _on_scripts(session: Session, args: list[bytes]) -> None:
    if session.engine.cluster:
        shard_scripts.adopt(session.engine, args[4][:1], args[4][1:])


def _on_own_slots(session: Session, args: list[bytes]) -> None:
    """Our primary names the slots that its stream has reached (node/slots/replicated_slots.py)."""
    role = getattr(node_of(session).cluster, "shard_role", None)
    if role is not None and session.engine.cluster:
        role.routes.replicated.hear(args[4])
        role.route()


def _on_slot_mark(session: Session, args: list[bytes]) -> None:
    """REPLCONF SLOTS kind slot member: a mark from our primary or our AOF (node/snapshots/slot_marks.py)."""
    role = getattr(node_of(session).cluster, "shard_role", None)
    if role is not None and session.engine.cluster:
        role.manual_moves.on_mark(args[2].lower(), integer(args[3]), shown(args[4]))


_STREAM_MESSAGES: Final[dict[tuple[bytes, ...], StreamMessage]] = {
    (b"getack",): StreamMessage(_on_getack, -2),
    (b"getack", b"always"): StreamMessage(_on_ack_rate, -3),
    (b"getack", b"seldom"): StreamMessage(_on_ack_rate, -3),
    (b"capa", b"follow-1"): StreamMessage(_on_follow_checkpoint, -5),
    (b"capa", b"search-1"): StreamMessage(_on_indexes, 5),
    (b"capa", b"namespaces-1"): StreamMessage(_on_namespaces, 5),
    (b"capa", b"scripts-1"): StreamMessage(_on_scripts, 5),
    (b"capa", b"slots-1"): StreamMessage(_on_own_slots, 5, while_loading=False),
    (b"slots",): StreamMessage(_on_slot_mark, 5),
}


def _stream_message(args: list[bytes]) -> StreamMessage | None:
    """None for an unknown message, which a newer primary may send."""
    name = tuple(word.lower() for word in args[1:3])
    return _STREAM_MESSAGES.get(name) or _STREAM_MESSAGES.get(name[:1])


def _grapevine(manager: ReplicationManager, session: Session, args: list[bytes]) -> Reply:
    """REPLCONF grapevine member shard epoch: a Grapevine replica identifies itself, and we reply in kind."""
    epoch = integer(args[4], low=-1)
    replica = manager.feeder.greet(session)
    replica.member_id = shown(args[2])
    replica.shard_id = shown(args[3])
    replica.epoch = epoch
    retransmit_every_second(session.fd)
    if epoch > manager.epoch and epoch >= 0:
        return Failure(
            b"STALE this node is at epoch %d, the replica follows epoch %d: it must not take data from here"
            % (manager.epoch, epoch)
        )
    if epoch >= 0 and generation(epoch) < generation(manager.epoch):
        return Failure(b"STALE this node has entered a recovered cluster, and the replica has not")
    text = f"GRAPEVINE {manager.member_id or '-'} {manager.shard_id or '-'} {manager.epoch}"
    return Status(text.encode())


def role(session: Session, _args: list[bytes]) -> Reply:
    return role_reply(node_of(session).replication, lambda host: DIALLED.host_for(session, host))


def waitaof(session: Session, args: list[bytes]) -> Reply:
    """WAITAOF local replicas timeout-ms."""
    manager = node_of(session).replication
    if manager.is_replica:
        return refusal_at_replica(b"WAITAOF")
    local = integer(args[1], low=0, high=1, range_error="ERR value is out of range, must be between 0 and 1")
    wanted = integer(args[2], low=0, range_error="ERR value is out of range, must be positive")
    timeout_ms = timeout(args[3])
    aof = node_of(session).persistence.log
    if local and not node_of(session).config.flag("appendonly"):
        raise CommandError("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")

    def poll(offset: int) -> tuple[bool, Reply]:
        here, elsewhere = int(aof.synced >= offset), manager.feeder.source.count_synced_at(offset)
        return here >= local and elsewhere >= wanted, [here, elsewhere]

    return manager.feeder.wait(session, timeout_ms, poll, for_disk=bool(local))


_server = partial(command, group="server")
_FOLLOW_SYNTAX = "args=(host-port=(host:string port:integer) | no-one=(NO ONE))"

COMMANDS = (
    _server(
        "replicaof", 3, "admin noscript stale no_async_loading", audit=True,
        handler=replicaof, since="5.0.0", arguments=_FOLLOW_SYNTAX,
        internal_flags="sets_primary",
        summary="Makes this node a replica of another, or with NO ONE a primary.",
    ),
    _server(
        "slaveof", 3, "admin noscript stale no_async_loading", audit=True,
        handler=replicaof, since="1.0.0", arguments=_FOLLOW_SYNTAX,
        deprecated_since="5.0.0", replaced_by="`REPLICAOF`",
        internal_flags="sets_primary",
        summary="Makes this node a replica of another, or with NO ONE a primary.",
    ),
    _server(
        "failover", -1, "admin noscript stale", audit=True,
        handler=failover, since="6.2.0",
        arguments="[TO target=(host:string port:integer [FORCE])] [ABORT] [TIMEOUT milliseconds:integer]",
        internal_flags="sets_primary",
        summary="Promotes a replica of a stand-alone primary in its place.",
    ),
    _server(
        "psync", -3, "admin noscript no_async_loading no_multi",
        handler=psync, since="2.8.0", arguments="replicationid:string offset:integer", complexity="",
        console="terminal",
        summary="Starts replication from an offset, or with a full sync.",
    ),
    _server(
        "sync", 1, "admin noscript no_async_loading no_multi",
        handler=sync, since="1.0.0", complexity="", proxy="snapshot",
        console="terminal",
        summary="Starts replication with a full sync.",
    ),
    _server(
        "replconf", -1, "admin noscript loading stale allow_busy",
        handler=replconf, since="3.0.0", proxy="snapshot",
        console="terminal",
        internal_flags="changes_connection",
        summary="Exchanges settings and offsets between primary and replica.",
    ),
    _server(
        "role", 1, "noscript loading stale fast",
        internal_flags="while_halted while_failing_over overtakes",
        handler=role, since="2.8.12", categories="admin dangerous",
        proxy="as_one_server",
        summary="Returns this node's role, with its replicas or its primary.",
    ),
    command(
        "wait", 3, "",
        group="generic", since="3.0.0", categories="connection",
        arguments="numreplicas:integer timeout:integer",
        tips="request_policy:all_shards response_policy:agg_min",
        proxy="written_shards",
        timeout="last_ms",
        summary="Waits until a number of replicas have all earlier writes.",
    ),
    command(
        "waitaof", 4, "",
        group="generic", handler=waitaof, since="7.2.0", categories="connection",
        arguments="numlocal:integer numreplicas:integer timeout:integer",
        tips="request_policy:all_shards response_policy:agg_min",
        proxy="written_shards",
        timeout="last_ms",
        summary="Waits until all earlier writes are on a number of disks.",
    ),
)  # fmt: skip
