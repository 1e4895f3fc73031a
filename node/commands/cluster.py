"""CLUSTER and its subcommands; READONLY, READWRITE and ASKING.

Commands that read are answered from the local topology. Commands that change it are proposals to the voters:
the client waits for the outcome while other clients are served (background_jobs.py). So OK means that the
change is decided. In Redis, it only means that one node has applied the change and will spread it.

A router answers the commands that read, and refuses those that need a node with data.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final

import trio

from foundation.slots import SLOT_COUNT, slot_of
from gossip.errors import PeerError
from gossip.recovery_messages import RecoveryOrder
from gossip.service import BUS_PORT_OFFSET, MeetRefused
from gossip.shape import SHAPE_REGISTER, Shape, ShapeError, wanting, wanting_without
from gossip.topology import MemberView
from gossip.votes import MessageError
from node.cluster.election import ElectionState
from node.cluster.manual_failover import fail_over
from node.cluster.member import ClusterMember
from node.cluster.member_node import ClusterNode
from node.cluster.recovery import enter_recovered, survivor_report
from node.cluster.replies import (
    info_text,
    is_hidden,
    is_shown,
    leads,
    nodes_text,
    shards_reply,
    slots_reply,
    to_do,
)
from node.cluster.shard_role import ShardRole
from node.command_table import CommandSpec, KeySpec, command
from node.commands.arguments import SYNTAX_ERROR, integer, shown, timeout, wrong_subcommand
from node.commands.audit import if_word, parameter_values
from node.commands.cluster_migration import MIGRATION
from node.commands.cluster_scan import CLUSTERSCAN
from node.commands.cluster_settings import cluster_config
from node.commands.help import help_row
from node.commands.secret_arguments import all_from, secret_parameters
from node.commands.slot_migration import NO_CLUSTER, SUBCOMMANDS, read_range, read_slot
from node.context import node_of, process_of
from node.engine.requests.authorization import forbids_like
from node.engine.requests.databases import hides
from node.engine.requests.reply import OK, CommandError, Failure, Reply, Verbatim
from node.network.client_ports import TOKEN_BYTES_MAX, TOKEN_NOTE
from node.network.endpoints import member_for, topology_for
from node.removed import unless_removed
from node.slot_databases import slot_size
from node.slots.setslot import SLOT_HAS_KEYS
from node.slots.shard_ids import shard_id_of
from node.snapshots.slot_marks import IMPORTING, MIGRATING, STABLE

if TYPE_CHECKING:
    from node.engine.requests.session import Session

MEMBER_NOTE: Final = "member"  # in a session's notes while it runs a GRAPEVINE CLUSTER command
# These need cluster mode, because only that mode stores keys by slot.
SLOT_BY_SLOT: Final = frozenset({"setslot", "delslots", "delslotsrange", "countkeysinslot", "getkeysinslot"})
PORT_MAX: Final = 65535
FAILOVERS_LISTED: Final = 10
_NO_TUNNEL: Final = "ERR a tunnel leads from a router to a node of its cluster, and this is not one"


# -- the member that answers
# -----------------------------------------------------------------------------------


def _member(session: Session) -> ClusterMember:
    """The cluster side of this process, which may be a router's."""
    member = process_of(session).cluster
    if member is None or not (session.engine.cluster or _among_members(session)):
        raise CommandError(NO_CLUSTER)
    return member


def _among_members(session: Session) -> bool:
    return session.notes is not None and MEMBER_NOTE in session.notes


def in_a_group(spec: CommandSpec) -> CommandSpec:
    """A command's row for a replication group, which refuses commands that set the primary by hand."""
    return replace(spec, handler=_refuse_to_follow) if "sets_primary" in spec.internal_flags else spec


def _refuse_to_follow(_session: Session, args: list[bytes]) -> Reply:
    raise CommandError(
        f"ERR {shown(args[0]).upper()} not allowed in a replication group: its voters elect the primary. To"
        " change that, send a replica GRAPEVINE CLUSTER FAILOVER, or SENTINEL FAILOVER to a router"
    )


def for_members(session: Session, args: list[bytes]) -> Reply:
    """GRAPEVINE CLUSTER ...: CLUSTER for the tools that manage a replication group. A group's members refuse
    plain CLUSTER, as Redis does with cluster mode disabled."""
    container = session.engine.registry.get("cluster")
    assert container is not None
    if args[1].lower() == b"tunnel":
        return _tunnel(session, args)
    if args[1].lower() in (b"tunnel-token", b"tunnel-caught"):
        return _about_tunnel(session, args)
    if args[1].lower() == b"act-as":
        return _act_as(session, args)
    if args[1].lower() == b"config":
        return cluster_config(session, args)
    if args[1].lower() != b"cluster":
        raise CommandError(f"ERR unknown subcommand '{shown(args[1])}'. Try GRAPEVINE CLUSTER HELP.")
    spec = container.spec.subcommand(args[2])
    if spec is None or spec.handler is None:
        raise CommandError(f"ERR unknown subcommand '{shown(args[2])}'. Try CLUSTER HELP.")
    words = args[1:]
    if not spec.accepts(len(words)):
        raise CommandError(f"ERR wrong number of arguments for '{spec.name}' command")
    # A primary sends FAILOVER to its successor, and the members' user needs only +grapevine for that.
    hands_over = spec.word == "failover" and session.user.name == (session.engine.members_user or b"default")
    if not hands_over and (refusal := forbids_like(session, spec.name, args[3:])) is not None:
        raise CommandError(refusal)
    if not session.engine.cluster and spec.word in SLOT_BY_SLOT:
        raise CommandError(
            f"ERR {spec.name.replace('|', ' ').upper()} needs cluster mode: this node does not use slots"
        )
    if "write" in spec.flags:  # this path skips the engine's checks for writes
        raise CommandError(f"ERR send {spec.name.replace('|', ' ').upper()} without GRAPEVINE")
    session.notes = session.notes or {}
    session.notes[MEMBER_NOTE] = True
    try:
        reply: Reply = spec.handler(session, words)
        return reply
    finally:
        session.notes.pop(MEMBER_NOTE, None)


def _inner_secrets(words: Sequence[bytes]) -> Iterable[int]:
    """A tunnel's token, the order of CLUSTER RECOVERY, or the values of secret parameters in CONFIG."""
    if [word.lower() for word in words[1:2]] in ([b"tunnel-token"], [b"tunnel-caught"]):
        return range(2, len(words))
    if [word.lower() for word in words[1:3]] == [b"cluster", b"recovery"]:
        return range(4, len(words))
    if [word.lower() for word in words[1:3]] in ([b"config", b"check-login"], [b"config", b"seal"]):
        return range(3, len(words))
    return secret_parameters(words)


def _inner_audited(words: Sequence[bytes]) -> Sequence[bytes] | None:
    """GRAPEVINE CLUSTER is logged like CLUSTER, and GRAPEVINE CONFIG if it changes something."""
    match words[1].lower(), words[2].lower():
        case b"cluster", word if (spec := COMMANDS[0].subcommand(word)) is not None:
            return spec.audited(words[1:])
        case b"config", b"set" | b"local":
            return [words[0], *parameter_values(words[1:])]
        case b"config", b"reset" | b"reload":
            return words
        case b"config", b"write":  # the SET that follows has the values
            return [word.partition(b"=")[0] for word in words]
        case b"config", b"seal":
            return words[:4]
    return None


def _act_as(session: Session, args: list[bytes]) -> Reply:
    """GRAPEVINE ACT-AS user [KEPT]: a router has checked this user's login, and acts for it.

    KEPT is for clients that logged in before the user was disabled. As in Redis, they go on.
    """
    is_kept = [word.lower() for word in args[3:]] == [b"kept"]
    if len(args) != 3 and not is_kept:
        raise CommandError("ERR wrong number of arguments for 'grapevine' command")
    process = process_of(session)
    if not isinstance(process.cluster, ClusterNode) or not session.may_block:
        raise CommandError("ERR GRAPEVINE ACT-AS is for a router's connection to a node of its cluster")
    if session.user.limited and session.user.name != session.engine.members_user:
        raise CommandError("NOPERM only an unrestricted user or masteruser can act as another user")

    if is_kept and (user := process.users.engine_user(shown(args[2]))) is not None:
        session.user, session.authenticated = user, True
    elif not process.users.certify(session, shown(args[2])):
        raise CommandError("WRONGPASS the user does not exist or is disabled")
    return OK


def _tunnel(session: Session, args: list[bytes]) -> Reply:
    """GRAPEVINE TUNNEL version: after the reply, the connection carries the clients of a router."""
    if len(args) != 3:
        raise CommandError("ERR wrong number of arguments for 'grapevine' command")
    if not isinstance(process_of(session).cluster, ClusterNode):
        raise CommandError(_NO_TUNNEL)
    if not session.may_block:
        raise CommandError("ERR GRAPEVINE TUNNEL is not allowed in a transaction or a script")
    try:
        node_of(session).ports.begin_tunnel(session, shown(args[2]))
    except ValueError as reason:
        raise CommandError(f"ERR {reason}") from None
    return OK


def _about_tunnel(session: Session, args: list[bytes]) -> Reply:
    """How a router gets the replies that a cut has caught in a tunnel (engine/sockets/kept_replies.pyx).

    GRAPEVINE TUNNEL-TOKEN token
        comes ahead of GRAPEVINE TUNNEL, on the same connection.
    GRAPEVINE TUNNEL-CAUGHT token offset
        comes on another one. See ClientPorts.caught_replies.
    """
    if not isinstance(process_of(session).cluster, ClusterNode):
        raise CommandError(_NO_TUNNEL)
    match args[1].lower(), args[2:]:
        case b"tunnel-token", [token] if len(token) <= TOKEN_BYTES_MAX:
            session.notes = {**(session.notes or {}), TOKEN_NOTE: token}
            return OK
        case b"tunnel-caught", [token, offset]:
            return node_of(session).ports.caught_replies(token, integer(offset))
    raise CommandError(SYNTAX_ERROR)


def _node(session: Session, name: str) -> ClusterNode:
    """Like `_member`, for commands that need a node with data."""
    member = _member(session)
    if not isinstance(member, ClusterNode):
        raise CommandError(
            f"ERR CLUSTER {name} is for nodes that hold data, and this is a router: ask one of them"
        )
    return member


def _known(member: ClusterMember, word: bytes) -> MemberView:
    found = member.topology.members.get(shown(word).lower())
    if found is None or is_hidden(member.topology, found):
        raise CommandError(f"ERR Unknown node {shown(word)}")
    return found


# -- reading
# ---------------------------------------------------------------------------------------------------


def _as_assigned(answer: Callable[[Session, list[bytes]], Reply]) -> Callable[[Session, list[bytes]], Reply]:
    """Waits for pending votes, so that a client sees the slots that it assigned with SETSLOT NODE."""

    def handler(session: Session, args: list[bytes]) -> Reply:
        member = process_of(session).cluster
        moves = member.shard_role.manual_moves if isinstance(member, ClusterNode) else None
        if member is None or moves is None or not moves.undecided:
            return answer(session, args)

        async def wait() -> Reply:
            await moves.until_shown()
            return answer(session, args)

        try:
            return member.background_jobs.start(session, wait)
        except CommandError:  # cannot wait (in a transaction, or too many jobs): use the current view
            return answer(session, args)

    return handler


def slots(session: Session, _args: list[bytes]) -> Reply:
    member = _member(session)
    topology = topology_for(session, member.service.client_topology)
    return slots_reply(topology, member.preferred_endpoint, secure=session.secure)


def shards(session: Session, _args: list[bytes]) -> Reply:
    member = _member(session)
    topology = topology_for(session, member.health.as_shown(member.service.client_topology))
    return shards_reply(topology, member.id, member.preferred_endpoint)


def nodes(session: Session, _args: list[bytes]) -> Reply:
    member = _member(session)
    text = nodes_text(
        topology_for(session, member.health.as_shown(member.service.client_topology)),
        member.myself_for(session),
        member.pongs_ms(member.topology.members),
        moving=member.health.moving(),
        secure=session.secure,
    )
    return Verbatim(b"txt", text)


def info(session: Session, _args: list[bytes]) -> Reply:
    member = _member(session)
    statistics = member.service.statistics()
    text = info_text(
        member.health.as_shown(member.topology),
        member.id,
        ok=member.health.ok,
        messages_sent=statistics.datagrams_out,
        messages_received=statistics.datagrams_in,
    )
    return Verbatim(b"txt", text)


def myid(session: Session, _args: list[bytes]) -> Reply:
    return _member(session).id.encode()


def myshardid(session: Session, _args: list[bytes]) -> Reply:
    member = _member(session)
    return shard_id_of(member.topology, member.id).encode()


def keyslot(session: Session, args: list[bytes]) -> Reply:
    _member(session)
    return slot_of(args[2])


def countkeysinslot(session: Session, args: list[bytes]) -> Reply:
    _member(session)
    slot = integer(args[2])
    if not 0 <= slot < SLOT_COUNT:
        raise CommandError("ERR Invalid slot")
    return session.engine.keyspace.slot_size(session.database, slot)


def getkeysinslot(session: Session, args: list[bytes]) -> Reply:
    _member(session)
    slot, count = integer(args[2]), integer(args[3])
    if not 0 <= slot < SLOT_COUNT or count < 0:
        raise CommandError("ERR Invalid slot or number of keys")
    names = session.engine.keyspace.keys_in_slot(session.database, slot, min(count, 1 << 30))
    # Tools that move a slot key by key need the stored names of all databases, and ask the node directly.
    return names if session.proxy_layout is None else [name for name in names if not hides(session, name)]


def replicas(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER REPLICAS and SLAVES: lines as in NODES."""
    member = _member(session)
    primary = _known(member, args[2])
    topology = member.topology
    if not leads(topology, primary):
        raise CommandError("ERR The specified node is not a master")

    following = [
        member_for(session, each)
        for each in topology.replicas_of(shard_id_of(topology, primary.id))
        if is_shown(topology, each, member.id)
    ]
    pongs_ms = member.pongs_ms(each.id for each in following)
    return [
        nodes_text(topology, member.id, pongs_ms, shown=[replica], secure=session.secure).rstrip()
        for replica in following
    ]


def count_failure_reports(session: Session, args: list[bytes]) -> Reply:
    member = _member(session)
    return member.service.failure_reports(_known(member, args[2]).id)


def links(session: Session, _args: list[bytes]) -> Reply:
    """CLUSTER LINKS. Gossip has no persistent connections, so each reachable member counts as a link."""
    member = _member(session)
    contacts = member.service.links()
    pongs_ms = member.pongs_ms(each.member_id for each in contacts)
    return [
        {
            b"direction": b"to",
            b"node": link.member_id.encode(),
            b"create-time": pongs_ms.get(link.member_id, 0),
            b"events": b"rw",
            b"send-buffer-allocated": 0,
            b"send-buffer-used": 0,
        }
        for link in contacts
        if link.status in ("alive", "suspect")
    ]


# -- membership
# ------------------------------------------------------------------------------------------------


def meet(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER MEET host port [bus-port]: OK once both are one cluster."""
    member = _member(session)
    host = shown(args[2])
    port = integer(args[3], f"ERR Invalid TCP base port specified: {shown(args[3])}")
    bus_port = port + BUS_PORT_OFFSET
    if len(args) == 5:
        bus_port = integer(args[4], f"ERR Invalid TCP bus port specified: {shown(args[4])}")
    if not (0 < port <= PORT_MAX and 0 < bus_port <= PORT_MAX) or not _is_address(host):
        raise CommandError(f"ERR Invalid node address specified: {host}:{port}")

    async def introduce() -> Reply:
        try:
            await member.meet(host, port, bus_port)
        except (PeerError, trio.TooSlowError) as error:
            raise CommandError(
                f"ERR not applied: meeting {host}:{port} failed ({str(error) or 'no answer in time'}). Check"
                f" that port {bus_port} is the cluster bus of a Grapevine member with the same password, and"
                " the same gossip key if either has a gossip-key-file"
            ) from error
        except (MeetRefused, OSError, ValueError) as error:
            raise CommandError(f"ERR not applied: meeting {host}:{port} failed: {error}") from error
        return OK

    return member.background_jobs.start(session, introduce)


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def forget(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER FORGET id: removes a member from the whole cluster. If it is still running, it becomes a
    cluster of its own, and can rejoin with CLUSTER MEET."""
    member = _member(session)
    topology = member.topology
    member_id = shown(args[2]).lower()
    view = topology.members.get(member_id)

    async def remove() -> Reply:
        await member.service.remove(member_id)
        return OK

    if view is None:
        if member.service.core.detector.members.former.get(member_id) is None:
            raise CommandError(f"ERR Unknown node {shown(args[2])}")
        return member.background_jobs.start(session, remove)
    if view.id == member.id:
        raise CommandError("ERR I tried hard but I can't forget myself...")
    mine = topology.shards.get(shard_id_of(topology, member.id))
    if mine is not None and mine.primary == view.id:
        raise CommandError("ERR Can't forget my master!")
    if view.status == "left":
        return OK  # it was already removed through another member
    shard = topology.shards.get(shard_id_of(topology, view.id))
    if shard is not None and topology.ranges_of(shard.id):
        if shard.primary == view.id:
            raise CommandError(
                f"ERR not applied: {view.id} is the master of slots. Let a replica take over (CLUSTER"
                " FAILOVER) or move them to another master first. If all copies are lost, send an empty node"
                f" CLUSTER REPLICATE {view.id}, then CLUSTER FAILOVER TAKEOVER"
            )
        primary = topology.members.get(shard.primary)
        if view.usable and (primary is None or not primary.usable):
            raise CommandError(
                f"ERR not applied: the master of {view.id} is unavailable, so this replica may have the last"
                " copy of its slots"
            )
    return member.background_jobs.start(session, remove)


def replicate(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER REPLICATE id, or NO ONE: a replica leaves its shard and drops its copy."""
    node = _node(session, "REPLICATE")
    if len(args) > 3:
        if [word.lower() for word in args[2:]] != [b"no", b"one"]:
            raise wrong_subcommand("CLUSTER", args[1])
        return node.background_jobs.start(session, node.reset) if node.is_replica else OK
    view = _known(node, args[2])
    if view.id == node.id:
        raise CommandError("ERR Can't replicate myself")
    if view.kind != "node" or not leads(node.topology, view):
        raise CommandError("ERR I can only replicate a master, not a replica.")
    if not node.is_replica and (node.holds_keys or node.topology.ranges_of(node.election.shard.id)):
        raise CommandError("ERR To set a master the node must be empty and without assigned slots.")
    return node.background_jobs.start(session, partial(node.replicate, view.id))


def failover(session: Session, args: list[bytes]) -> Reply:
    member = _member(session)  # in the simulator it is the role itself
    node = member if isinstance(member, ShardRole) else _node(session, "FAILOVER").shard_role
    mode = "" if len(args) == 2 else shown(args[2]).lower()
    released = [word.lower() for word in args[3:]] == [b"released"]  # by the primary, which gave up its lease
    if (len(args) > 3 and not released) or mode not in ("", "force", "takeover"):
        raise CommandError("ERR syntax error")
    if node.election.leads or not node.election.shard.id:
        raise CommandError("ERR You should send CLUSTER FAILOVER to a replica")
    if not node.election.shard.primary and not mode:
        raise CommandError("ERR I'm a replica but my master is unknown to me")
    if not mode and not node.replication.link_up:
        raise CommandError("ERR Master is down or failed, please use CLUSTER FAILOVER FORCE")

    async def job() -> Reply:
        await fail_over(node, mode, asks_first=not released)
        return OK

    return node.background_jobs.start(session, job)


def failover_log(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER FAILOVER-LOG [count]: the elections in which this node campaigned, newest first."""
    node = _node(session, "FAILOVER-LOG")
    count = integer(args[2], low=0) if len(args) == 3 else FAILOVERS_LISTED
    if len(args) > 3:
        raise CommandError("ERR syntax error")
    latest = list(reversed(node.election.failover_records))[:count]
    return [
        {
            name.encode(): value if isinstance(value, int) else value.encode()
            for name, value in record.fields()
        }
        for record in latest
    ]


def recovery(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER RECOVERY REPORT, or APPLY order: the two steps of `grapevine recover`."""
    member = _member(session)
    if len(args) == 3 and args[2].lower() == b"report":
        return survivor_report(member.health).encode()
    if len(args) != 4 or args[2].lower() != b"apply":
        raise CommandError("ERR syntax error")
    try:
        order = RecoveryOrder.decode(args[3])
    except MessageError as error:
        raise CommandError(f"ERR not applied: this is no order of grapevine recover: {error}") from None

    async def enter() -> Reply:
        enter_recovered(member.health, order)
        await member.service.save()
        return OK

    return member.background_jobs.start(session, enter)


def shape(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER SHAPE: replies with the wanted shape (0 shards: none is set) and the remaining work.

    SHAPE shards replicas sets the wanted shape. SHAPE NONE clears it, and leaves the cluster as it is.
    After the numbers, WITHOUT [id ...] names all members that are to hand over their data and votes.
    """
    member = _member(session)
    match args[2:]:
        case []:
            wish = member.topology.wish
            return {
                b"shards": 0 if wish is None else wish.shape.shards,
                b"replicas": 0 if wish is None else wish.shape.replicas,
                b"to-do": to_do(member.topology).encode(),
            }
        case [word] if word.lower() == b"none":
            change = wanting(None)
        case [shards, replicas]:
            change = wanting(_wanted_shape(session, shards, replicas))
        case [shards, replicas, word, *ids] if word.lower() == b"without":
            if (wish := member.topology.wish) is not None and wish.asked is not None:
                raise CommandError("ERR Kubernetes decides which pods leave: use kubectl drain, or scale")
            spare = {shown(each).lower() for each in ids}
            if unknown := spare - member.topology.members.keys():
                raise CommandError(f"ERR Unknown node {min(unknown)}")
            change = wanting_without(_wanted_shape(session, shards, replicas), spare)
        case _:
            raise CommandError("ERR syntax error")

    async def decide() -> Reply:
        await member.service.propose(SHAPE_REGISTER, change)
        return OK

    return member.background_jobs.start(session, unless_removed(session, decide))


def _wanted_shape(session: Session, shards: bytes, replicas: bytes) -> Shape:
    try:
        wanted = Shape(integer(shards), integer(replicas))
    except ShapeError as error:
        raise CommandError(f"ERR {str(error).removeprefix('--')}") from None
    if not session.engine.cluster and wanted.shards != 1:
        raise CommandError("ERR cluster mode is disabled here, so there is one shard")
    return wanted


def reset(session: Session, args: list[bytes]) -> Reply:
    node = _node(session, "RESET")
    mode = "soft" if len(args) == 2 else shown(args[2]).lower()
    if len(args) > 3 or mode not in ("soft", "hard"):
        raise CommandError("ERR syntax error")
    if mode == "hard":
        raise CommandError(
            "ERR CLUSTER RESET HARD would change this member's id, which its votes depend on: "
            "stop the node and start it with an empty directory"
        )
    if not node.is_replica and node.holds_keys:
        raise CommandError("ERR CLUSTER RESET can't be called with master nodes containing keys")
    return node.background_jobs.start(session, node.reset)


def saveconfig(session: Session, _args: list[bytes]) -> Reply:
    """CLUSTER SAVECONFIG does nothing: every change is on disk before it is acknowledged."""
    _member(session)
    return OK


def set_config_epoch(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER SET-CONFIG-EPOCH does nothing, since the voters assign epochs. Tools send it to new nodes."""
    _member(session)
    if integer(args[2]) < 0:
        raise CommandError(f"ERR Invalid config epoch specified: {shown(args[2])}")
    return OK


def bumpepoch(session: Session, _args: list[bytes]) -> Reply:
    node = _node(session, "BUMPEPOCH")
    if not node.election.leads:
        raise CommandError("ERR only the primary of a shard can raise its epoch")
    return node.background_jobs.start(session, node.bump_epoch)


# -- slots
# -----------------------------------------------------------------------------------------------------


def _listed(args: list[bytes]) -> list[int]:
    return [read_slot(word) for word in args[2:]]


def _ranges(args: list[bytes]) -> list[int]:
    if len(args) % 2:
        raise CommandError(f"ERR wrong number of arguments for 'cluster|{shown(args[1]).lower()}' command")
    wanted: list[int] = []
    for at in range(2, len(args), 2):
        first, last = read_range(args[at], args[at + 1])
        wanted += range(first, last + 1)
        if len(wanted) > SLOT_COUNT:
            raise CommandError(f"ERR Slot {first} specified multiple times")
    return wanted


def _once(wanted: list[int]) -> None:
    is_seen = bytearray(SLOT_COUNT)
    for slot in wanted:
        if is_seen[slot]:
            raise CommandError(f"ERR Slot {slot} specified multiple times")
        is_seen[slot] = True


def add_slots(session: Session, args: list[bytes], *, read: Callable[[list[bytes]], list[int]]) -> Reply:
    node = _node(session, shown(args[1]).upper())
    wanted = read(args)
    if not session.may_block:
        # redis-cli --cluster fix sends DELSLOTS, ADDSLOTS and BUMPEPOCH in one transaction, and needs only
        # ADDSLOTS to succeed. So take the slots in the background, once their owner has freed them.
        if not node.background_jobs.start_own(partial(node.take_slots, wanted)):
            raise CommandError("ERR not applied: too many changes are under way on this node; try again")
        return OK
    for slot in wanted:
        if node.topology.slot_owner(slot):
            raise CommandError(f"ERR Slot {slot} is already busy")
    _once(wanted)
    return node.background_jobs.start(session, partial(node.add_slots, wanted))


def add_shard(session: Session, _args: list[bytes]) -> Reply:
    node = _node(session, "ADDSHARD")
    return node.background_jobs.start(session, node.add_shard)


def assign_slots(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER ASSIGNSLOTS id first last [id first last ...]: a whole slot map in one decision."""
    node = _node(session, "ASSIGNSLOTS")
    if len(args) % 3 != 2:
        raise CommandError("ERR wrong number of arguments for 'cluster|assignslots' command")
    bounds = [args[at + 1 : at + 3] for at in range(2, len(args), 3)]
    _once(_ranges([*args[:2], *chain.from_iterable(bounds)]))
    wanted: dict[str, list[int]] = {}
    for word, pair in zip(args[2::3], bounds, strict=True):
        wanted.setdefault(_other(node, word).id, []).extend(_ranges([*args[:2], *pair]))
    return node.background_jobs.start(session, partial(node.assign_slots, wanted))


def del_slots(session: Session, args: list[bytes], *, read: Callable[[list[bytes]], list[int]]) -> Reply:
    node = _node(session, shown(args[1]).upper())
    wanted = read(args)
    _once(wanted)
    free = [slot for slot in wanted if not node.topology.slot_owner(slot)]
    if free:
        raise CommandError(f"ERR Slot {free[0]} is already unassigned")
    # Other shards' slots are ignored. Redis would briefly forget their owner; redis-cli --cluster fix expects
    # OK.
    mine = [slot for slot in wanted if node.topology.slot_owner(slot) == node.election.shard.id]
    if not mine or not node.election.leads:
        return OK
    return node.background_jobs.start(session, partial(node.release_slots, mine))


def flushslots(session: Session, _args: list[bytes]) -> Reply:
    node = _node(session, "FLUSHSLOTS")
    if node.holds_keys:
        raise CommandError("ERR DB must be empty to perform CLUSTER FLUSHSLOTS.")
    if not node.election.leads:
        return OK
    ranges = node.topology.ranges_of(node.election.shard.id)
    wanted = [slot for first, last in ranges for slot in range(first, last + 1)]
    if not wanted:
        return OK
    return node.background_jobs.start(session, partial(node.release_slots, wanted))


def setslot(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER SETSLOT slot IMPORTING|MIGRATING|NODE id, or STABLE: the steps of redis-cli's resharding."""
    node = _node(session, "SETSLOT")
    args, timeout_ms = _split_timeout(args)
    slot = read_slot(args[2])
    if not node.election.leads and node.election.state != ElectionState.ALONE:
        raise CommandError("ERR You can use SETSLOT only with masters.")
    mine = bool(node.election.shard.id) and node.topology.slot_owner(slot) == node.election.shard.id
    moves = node.shard_role.manual_moves
    moves.check(slot)
    match [shown(word).lower() for word in args[3:4]], args[4:]:
        case ["migrating"], [target]:
            if not mine:
                raise CommandError(f"ERR I'm not the owner of hash slot {slot}")
            moves.mark(MIGRATING, slot, _other(node, target).id)
        case ["importing"], [source]:
            if mine:
                raise CommandError(f"ERR I'm already the owner of hash slot {slot}")
            if not node.election.leads:
                return node.background_jobs.start(
                    session, partial(node.import_slot, slot, _other(node, source).id)
                )
            moves.mark(IMPORTING, slot, _other(node, source).id)
        case ["stable"], []:
            moves.mark(STABLE, slot)
        case ["node"], [target]:
            view = _known(node, target)
            if view.id != node.id and not leads(node.topology, view):
                raise CommandError("ERR Target node is not a master")
            if mine and view.id != node.id and slot_size(session.engine.keyspace, slot):
                raise CommandError(SLOT_HAS_KEYS.format(slot=slot))
            if moves.assign_soon(slot, view.id):
                return OK
            return node.background_jobs.start(session, partial(node.move_slot, slot, view.id))
        case _:
            raise CommandError("ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP")
    return OK if timeout_ms is None else _when_replicated(session, node, timeout_ms)


def _split_timeout(args: list[bytes]) -> tuple[list[bytes], int | None]:
    """Splits a final TIMEOUT ms off SETSLOT's arguments. Returns the other arguments and the timeout."""
    if len(args) > 4 and args[-1].lower() == b"timeout":
        raise CommandError("ERR Missing timeout value")
    if len(args) < 6 or args[-2].lower() != b"timeout":
        return args, None
    return args[:-2], timeout(args[-1])


def _when_replicated(session: Session, node: ClusterNode, timeout_ms: int) -> Reply:
    """OK once the in-sync replicas have the stream so far. `timeout_ms` 0: no limit."""
    feeder = node.replication.feeder

    def poll(offset: int) -> tuple[bool, Reply]:
        if all(each == node.id or feeder.is_drained(offset, each) for each in node.election.shard.in_sync):
            return True, OK
        return False, Failure(b"NOREPLICAS Not enough good replicas to write.")

    return feeder.wait(session, timeout_ms, poll) if session.may_block else OK


def _other(node: ClusterNode, word: bytes) -> MemberView:
    view = node.topology.members.get(shown(word).lower())
    if view is None:
        raise CommandError(f"ERR I don't know about node {shown(word)}")
    if view.kind != "node" or not leads(node.topology, view):
        raise CommandError("ERR Target node is not a master")
    return view


# -- the connection
# --------------------------------------------------------------------------------------------


def set_readonly(session: Session, _args: list[bytes], *, on: bool) -> Reply:
    if session.redirect is None:  # after CLIENT CAPA redirect it has a meaning without cluster mode too
        _member(session)
    session.readonly_mode = on
    return OK


def asking(session: Session, _args: list[bytes]) -> Reply:
    _member(session)
    session.asking = True
    return OK


_cluster = partial(command, group="cluster", since="3.0.0")
_ANY_ORDER: Final = "nondeterministic_output"
_ADMIN: Final = "admin stale no_async_loading"
_READS: Final = "stale"

_SUBCOMMANDS = (
    _cluster(
        "cluster|addslots", -3, _ADMIN, handler=partial(add_slots, read=_listed), audit=True,
        arguments="slot:integer...", complexity="O(N) in the number of slots",
        summary="Gives free slots to this node.",
    ),
    _cluster(
        "cluster|addslotsrange", -4, _ADMIN, handler=partial(add_slots, read=_ranges), since="7.0.0",
        audit=True,
        arguments="start-slot_end-slot=(start-slot:integer end-slot:integer)...",
        complexity="O(N) in the number of slots",
        summary="Gives free ranges of slots to this node.",
    ),
    _cluster(
        "cluster|addshard", 2, _ADMIN, handler=add_shard, since="9.0.0", audit=True,
        summary="Makes this node the primary of a new shard without slots.",
    ),
    _cluster(
        "cluster|assignslots", -5, _ADMIN, handler=assign_slots, since="9.0.0", audit=True,
        arguments="range=(node-id:string start-slot:integer end-slot:integer)...",
        complexity="O(N) in the number of slots",
        summary="Gives free ranges of slots to several primaries, all or none.",
    ),
    _cluster(
        "cluster|bumpepoch", 2, _ADMIN, handler=bumpepoch, tips=_ANY_ORDER,
        summary="Raises the epoch of this node's shard.",
    ),
    _cluster(
        "cluster|count-failure-reports", 3, "admin stale", handler=count_failure_reports,
        arguments="node-id:string", complexity="O(N) in the number of accusers", tips=_ANY_ORDER,
        console="run",
        summary="Returns how many members suspect a member.",
    ),
    _cluster(
        "cluster|countkeysinslot", 3, _READS, handler=countkeysinslot, arguments="slot:integer",
        internal_flags="unprefixed_database",
        proxy="named_slot",
        summary="Returns the number of keys in a slot.",
    ),
    _cluster(
        "cluster|delslots", -3, _ADMIN, handler=partial(del_slots, read=_listed), audit=True,
        arguments="slot:integer...", complexity="O(N) in the number of slots",
        summary="Makes slots of this node free.",
    ),
    _cluster(
        "cluster|delslotsrange", -4, _ADMIN, handler=partial(del_slots, read=_ranges), since="7.0.0",
        audit=True,
        arguments="start-slot_end-slot=(start-slot:integer end-slot:integer)...",
        complexity="O(N) in the number of slots",
        summary="Makes ranges of slots of this node free.",
    ),
    _cluster(
        "cluster|failover", -2, _ADMIN + " loading", handler=failover, audit=True,
        arguments="[options=(FORCE | TAKEOVER)]",
        summary="Makes this replica the primary of its shard.",
    ),
    _cluster(
        "cluster|failover-log", -2, "admin stale", handler=failover_log, since="7.2.0",
        arguments="[count:integer]", complexity="O(N) in the number of elections asked for",
        console="run",
        summary="Lists the elections in which this node was a candidate.",
    ),
    _cluster(
        "cluster|flushslots", 2, _ADMIN, handler=flushslots, audit=True,
        summary="Makes all slots of this node free.",
    ),
    _cluster(
        "cluster|forget", 3, _ADMIN, handler=forget, arguments="node-id:string", audit=True,
        summary="Removes a member from the cluster.",
    ),
    _cluster(
        "cluster|getkeysinslot", 4, _READS, handler=getkeysinslot, internal_flags="unprefixed_database",
        arguments="slot:integer count:integer", complexity="O(N) in the number of keys asked for",
        tips=_ANY_ORDER, proxy="named_slot",
        summary="Returns names of keys in a slot.",
    ),
    help_row(_cluster, "cluster", since="5.0.0"),
    _cluster(
        "cluster|info", 2, _READS, handler=_as_assigned(info), tips=_ANY_ORDER,
        internal_flags="while_halted",
        summary="Reports the state of the cluster.",
    ),
    _cluster(
        "cluster|keyslot", 3, _READS, handler=keyslot, arguments="key:string",
        complexity="O(N) in the length of the key", summary="Returns the slot of a key.",
    ),
    _cluster(
        "cluster|links", 2, _READS, handler=links, since="7.0.0", tips=_ANY_ORDER,
        complexity="O(N) in the number of members", summary="Lists this node's links to other members.",
    ),
    _cluster(
        "cluster|meet", -4, _ADMIN, handler=meet, audit=True,
        arguments="ip:string port:integer [cluster_bus_port:integer]",
        summary="Joins this node's cluster with another node's.",
    ),
    _cluster("cluster|myid", 2, _READS, handler=myid, summary="Returns the id of this member."),
    _cluster(
        "cluster|myshardid", 2, _READS, handler=myshardid, since="7.2.0", tips=_ANY_ORDER,
        summary="Returns the id of this node's shard.",
    ),
    _cluster(
        "cluster|nodes", 2, _READS, handler=_as_assigned(nodes), tips=_ANY_ORDER,
        internal_flags="while_halted",
        complexity="O(N) in the number of members", summary="Describes every node in a line.",
    ),
    _cluster(
        "cluster|recovery", -3, "admin noscript loading stale", handler=recovery, since="9.0.0",
        audit=lambda words: words[:3] if words[2].lower() == b"apply" else None,
        arguments="step=(REPORT | APPLY order:string)", secrets=all_from(3),
        complexity="O(N) in the number of members and registers",
        summary="Reports this member's state to grapevine recover, or moves it into the recovered cluster.",
    ),
    _cluster(
        "cluster|replicas", 3, "admin stale", handler=replicas, since="5.0.0", tips=_ANY_ORDER,
        arguments="node-id:string", complexity="O(N) in the number of replicas",
        console="run",
        summary="Describes the replicas of a primary.",
    ),
    _cluster(
        "cluster|replicate", -3, _ADMIN, handler=replicate, audit=True,
        arguments="primary=(node-id:string | no-one=(NO ONE))",
        summary="Makes this node a replica of a primary, or detaches it.",
    ),
    _cluster(
        "cluster|reset", -2, "admin noscript stale", handler=reset, audit=True,
        arguments="[hard_soft=(HARD | SOFT)]", complexity="O(N) in the number of keys",
        summary="Drops this node's slots and stops it replicating.",
    ),
    _cluster(
        "cluster|saveconfig", 2, _ADMIN, handler=saveconfig,
        summary="Saves what this node knows of the cluster.",
    ),
    _cluster(
        "cluster|set-config-epoch", 3, _ADMIN, handler=set_config_epoch, arguments="config-epoch:integer",
        summary="Accepted for tools; epochs are decided by the voters.",
    ),
    _cluster(
        "cluster|setslot", -4, _ADMIN, handler=setslot, audit=if_word(3, b"node"),
        arguments="slot:integer subcommand=(IMPORTING node-id:string | MIGRATING node-id:string"
        " | NODE node-id:string | STABLE) [TIMEOUT timeout:integer]",
        summary="Marks a slot as on the move, or moves it.",
    ),
    _cluster(
        "cluster|shape", -2, _ADMIN, handler=shape, since="9.0.0", audit=if_word(2),
        arguments="[shape=(wanted=(shards:integer replicas:integer [WITHOUT] [node-id:string]...) | NONE)]",
        complexity="O(N) in the number of members",
        summary="Returns or sets the desired number of shards and replicas.",
    ),
    _cluster(
        "cluster|shards", 2, "loading stale", handler=_as_assigned(shards), since="7.0.0", tips=_ANY_ORDER,
        internal_flags="while_halted",
        complexity="O(N) in the number of members", summary="Describes every shard: slots and members.",
    ),
    _cluster(
        "cluster|slaves", 3, "admin stale", handler=replicas, tips=_ANY_ORDER,
        arguments="node-id:string", complexity="O(N) in the number of replicas",
        deprecated_since="5.0.0", replaced_by="`CLUSTER REPLICAS`",
        console="run",
        summary="Describes the replicas of a primary.",
    ),
    _cluster(
        "cluster|slots", 2, "loading stale", handler=_as_assigned(slots), tips=_ANY_ORDER,
        internal_flags="while_halted",
        complexity="O(N) in the number of ranges", deprecated_since="7.0.0", replaced_by="`CLUSTER SHARDS`",
        summary="Lists which node serves which slots.",
    ),
)  # fmt: skip

COMMANDS: tuple[CommandSpec, ...] = (
    _cluster(
        "cluster", -2, "", subcommands=(*_SUBCOMMANDS, *SUBCOMMANDS, MIGRATION),
        summary="Container of commands about the cluster.",
    ),
    CLUSTERSCAN,
    command(
        "grapevine", -3, "admin loading stale", group="cluster", since="7.2.0", handler=for_members,
        audit=_inner_audited,
        secrets=_inner_secrets,
        arguments="CLUSTER subcommand:string [argument:string...]", complexity="As of the CLUSTER command",
        summary="CLUSTER for a group's launcher and tools, also where cluster mode is disabled.",
    ),
    command(
        "memcached", -2, "noscript fast no_multi may_replicate skip_monitor skip_slowlog",
        group="cluster", since="7.2.0", internal_flags="wraps_request", keys=(KeySpec("not_key", begin=2),),
        arguments="request:string [key:key]", complexity="As of the request",
        proxy="memcached",
        summary="Runs a memcached client's request that a router forwards.",
    ),
    _cluster(
        "asking", 1, "fast", handler=asking, categories="connection",
        console="terminal",
        internal_flags="changes_connection",
        summary="Lets the next command use a slot that is being imported.",
    ),
    _cluster(
        "readonly", 1, "loading stale fast", handler=partial(set_readonly, on=True), categories="connection",
        internal_flags="while_halted changes_connection",
        console="terminal",
        summary="Lets this connection read from a replica.",
    ),
    _cluster(
        "readwrite", 1, "loading stale fast", handler=partial(set_readonly, on=False),
        categories="connection", internal_flags="while_halted changes_connection",
        console="terminal",
        summary="Ends READONLY.",
    ),
)  # fmt: skip
