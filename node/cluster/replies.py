"""Formats a topology as the replies of CLUSTER NODES, SLOTS, SHARDS and INFO.

These are pure functions. Formats and wording are Redis's, because every cluster client parses them. The
meaning differs in three points:

- A router is a member but owns no slots. Nodes omit routers, because clients treat every line as a node with
  data. A router lists itself only to tools (router/replica_role.py). It appears as a replica without a
  primary, because they send cluster-wide commands (DBSIZE, FLUSHALL, SCRIPT LOAD) to every master.
- A slot's primary is the decided one, even while it is dead and not yet replaced.
- An epoch rises with every change of the slot map, also at shards that the change does not concern.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import wraps
from typing import Concatenate

from foundation.slots import SLOT_COUNT
from gossip.topology import MemberView, Topology
from node.engine.requests.info_lines import finished
from node.engine.requests.reply import Reply
from node.network.endpoints import client_port, endpoint
from node.slots.shape_planner import due
from node.slots.shard_ids import shard_id_of


def _kept_with_topology[**P, T](
    compute: Callable[Concatenate[Topology, P], T],
) -> Callable[Concatenate[Topology, P], T]:
    """Keeps the results for the last topology, which never changes. Each new client asks the same."""
    last: Topology | None = None
    results: dict[tuple[object, ...], T] = {}

    @wraps(compute)
    def kept(topology: Topology, /, *args: P.args, **options: P.kwargs) -> T:
        nonlocal last
        if topology is not last:
            last = topology
            results.clear()

        key = (*args, *options.items())
        if key not in results:
            results[key] = compute(topology, *args, **options)
        return results[key]

    return kept


def shown_members(topology: Topology, me: str) -> list[MemberView]:
    """The members shown to clients: this one first, then by id."""
    others = [
        topology.members[member_id]
        for member_id in sorted(topology.members)
        if member_id != me and is_shown(topology, topology.members[member_id], me)
    ]
    return [topology.members[me], *others] if me in topology.members else others


def is_shown(topology: Topology, member: MemberView, me: str) -> bool:
    """Whether the member `me` lists this one to clients."""
    return member.id == me or (member.kind == "node" and not is_hidden(topology, member))


def is_hidden(topology: Topology, member: MemberView) -> bool:
    """Whether to omit the member: it has left or was removed, and leads no shard with slots."""
    if member.status != "left":
        return False
    led = topology.shard_led_by(member.id)
    return led is None or not topology.ranges_of(led.id)


def leads(topology: Topology, member: MemberView) -> bool:
    """Whether the member is shown as `master`: primaries and nodes without a shard are. A router never is,
    because clients send cluster-wide commands to every master.
    """
    if member.kind == "router":
        return False
    shard = topology.shards.get(shard_id_of(topology, member.id))
    return shard is None or shard.primary == member.id


def shown_epoch(topology: Topology, epoch: int) -> int:
    """A shard's epoch as clients see it.

    In Redis an epoch also rises when its node gains slots. From that, Valkey GLIDE's cluster scan learns that
    keys may have arrived behind its cursor. A shard's own epoch counts only its primaries.
    """
    return epoch + topology.slots_version


def nodes_text(
    topology: Topology,
    me: str,
    pongs_ms: Mapping[str, int],
    *,
    shown: Iterable[MemberView] | None = None,
    moving: Iterable[str] = (),
    secure: bool = False,
) -> bytes:
    """CLUSTER NODES, one line a member:

        <id> <host:port@bus port[,hostname]> <flags> <primary's id or -> 0 <last pong, unix ms> <epoch> <link>
            <slots...>

    Args:
        pongs_ms: when members last answered us, in Unix ms.
        shown: the members to list; None for all that clients may see.
        moving: our migrating and importing slots, as `[5->-id]` or `[5-<-id]`.
        secure: for a client that speaks TLS.
    """
    lines = []
    for member in shown_members(topology, me) if shown is None else shown:
        shard = topology.shards.get(shard_id_of(topology, member.id))
        master = member.kind != "router" and (shard is None or shard.primary == member.id)

        flags = ["myself"] if member.id == me else []
        flags.append("master" if master else "slave")
        if member.kind == "router" or not member.promotable:
            flags.append("nofailover")
        if member.status == "suspect":
            flags.append("fail?")
        elif member.status in ("dead", "left"):
            flags.append("fail")

        hostname = f",{member.hostname}" if member.hostname else ""
        fields = [
            member.id,
            f"{member.host}:{client_port(member, secure=secure)}@{member.bus_port}{hostname}",
            ",".join(flags),
            "-" if master or shard is None or not shard.primary else shard.primary,
            "0",
            str(pongs_ms.get(member.id, 0)),
            str(0 if shard is None else shown_epoch(topology, shard.epoch)),
            "connected" if member.usable else "disconnected",
        ]

        if master and shard is not None:
            ranges = topology.ranges_of(shard.id)
            fields += [f"{first}-{last}" if first != last else f"{first}" for first, last in ranges]
        if member.id == me:
            fields += moving
        lines.append(" ".join(fields) + "\n")
    return "".join(lines).encode()


@_kept_with_topology
def slots_reply(topology: Topology, preferred: str = "ip", *, secure: bool = False) -> Reply:
    """CLUSTER SLOTS: for each range its primary and the replicas that can be read.

    Args:
        preferred: cluster-preferred-endpoint-type; see node/network/endpoints.py.
        secure: for a client that speaks TLS.
    """
    reply: list[Reply] = []
    for first, last, shard_id in topology.ranges():
        primary = topology.primary_of(shard_id)
        if primary is None:
            continue  # gossip has not delivered the primary's address yet

        # A replica announces an offset of -1 while it has no eligible copy.
        replicas = (replica for replica in topology.replicas_of(shard_id) if replica.offset >= 0)
        readable = [primary, *(replica for replica in replicas if replica.usable)]
        reply.append([first, last, *(_place(each, preferred, secure=secure) for each in readable)])
    return reply


def _place(member: MemberView, preferred: str, *, secure: bool) -> Reply:
    """One node in CLUSTER SLOTS: endpoint, port, id, and a map of its other addresses and its zone."""
    other: dict[bytes, Reply] = {}
    if preferred != "ip":
        other[b"ip"] = member.host.encode()
    if preferred != "hostname" and member.hostname:
        other[b"hostname"] = member.hostname.encode()
    if member.zone:
        other[b"availability-zone"] = member.zone.encode()
    return [_named(member, preferred), client_port(member, secure=secure), member.id.encode(), other]


def _named(member: MemberView, preferred: str) -> bytes | None:
    named = endpoint(member, preferred)
    return None if named is None else named.encode()


@_kept_with_topology
def shards_reply(topology: Topology, me: str, preferred: str = "ip") -> Reply:
    """CLUSTER SHARDS: every shard with its slots and members, those without slots too. `preferred`: as for
    SLOTS."""
    members: dict[str, list[MemberView]] = {}
    for member in shown_members(topology, me):
        if member.kind == "node":
            members.setdefault(shard_id_of(topology, member.id), []).append(member)

    # Shards are in the order of their slots, and those without any come last.
    unowned = ((SLOT_COUNT, SLOT_COUNT),)
    order = sorted(members, key=lambda shard_id: (topology.ranges_of(shard_id) or unowned, shard_id))

    return [
        {
            b"slots": [slot for pair in topology.ranges_of(shard_id) for slot in pair],
            b"nodes": [
                _member(topology, member, preferred) for member in _primary_first(topology, members[shard_id])
            ],
        }
        for shard_id in order
    ]


def _primary_first(topology: Topology, members: list[MemberView]) -> list[MemberView]:
    return sorted(members, key=lambda member: (not leads(topology, member), member.id))


def _member(topology: Topology, member: MemberView, preferred: str) -> Mapping[bytes, Reply]:
    if not member.usable:
        health = b"fail"
    elif member.shard_id in topology.shards and member.offset < 0:
        health = b"loading"
    else:
        health = b"online"

    return {
        b"id": member.id.encode(),
        # A member with only a TLS port announces that as both.
        **({b"port": member.port} if member.port != member.tls_port else {}),
        **({b"tls-port": member.tls_port} if member.tls_port else {}),
        b"ip": member.host.encode(),
        b"endpoint": _named(member, preferred) or b"",
        **({b"hostname": member.hostname.encode()} if member.hostname else {}),
        b"role": b"master" if leads(topology, member) else b"replica",
        b"replication-offset": max(0, member.offset),
        b"health": health,
        **({b"availability-zone": member.zone.encode()} if member.zone else {}),
    }


def info_text(topology: Topology, me: str, *, ok: bool, messages_sent: int, messages_received: int) -> bytes:
    """CLUSTER INFO."""
    of_slots, of_shape = _info_lines(topology, me)
    return (
        b"cluster_state:%b\r\n%bcluster_stats_messages_sent:%d\r\ncluster_stats_messages_received:%d\r\n%b"
        % (b"ok" if ok else b"fail", of_slots, messages_sent, messages_received, of_shape)
    )


@_kept_with_topology
def _info_lines(topology: Topology, me: str) -> tuple[bytes, bytes]:
    """Those before the counts of messages, and those after them."""
    return finished(_slot_fields(topology, me)), finished(_shape_fields(topology, me))


def _slot_fields(topology: Topology, me: str) -> Iterator[tuple[str, object]]:
    suspected = failed = 0
    for first, last, shard_id in topology.ranges():
        primary = topology.primary_of(shard_id)
        if primary is None or primary.status in ("dead", "left"):
            failed += last + 1 - first
        elif primary.status == "suspect":
            suspected += last + 1 - first

    assigned = topology.slots_assigned()
    mine = topology.shards.get(shard_id_of(topology, me))

    yield "cluster_slots_assigned", assigned
    yield "cluster_slots_ok", assigned - suspected - failed
    yield "cluster_slots_pfail", suspected
    yield "cluster_slots_fail", failed
    yield "cluster_known_nodes", len(shown_members(topology, me))
    yield "cluster_size", len(frozenset(shard_id for _, _, shard_id in topology.ranges()))
    yield "cluster_current_epoch", shown_epoch(topology, topology.epoch)
    yield "cluster_my_epoch", 0 if mine is None else shown_epoch(topology, mine.epoch)


def _shape_fields(topology: Topology, me: str) -> Iterator[tuple[str, object]]:
    mine = topology.shards.get(shard_id_of(topology, me))
    yield "total_cluster_links_buffer_limit_exceeded", 0
    yield "cluster_id", topology.cluster_id
    yield "cluster_shard_epoch", 0 if mine is None else mine.epoch  # only a new primary raises this one
    yield "cluster_voters", len(topology.voter_set.voters)  # joining ones cannot stand in for these yet

    if topology.wish is not None:
        yield "cluster_shape_shards", topology.wish.shape.shards
        yield "cluster_shape_replicas", topology.wish.shape.replicas
        yield "cluster_shape_to_do", to_do(topology).replace(":", "%3A")  # redis-py takes one colon a line


def to_do(topology: Topology) -> str:
    """Describes the next step towards the wanted topology, for operators; '' if there is none."""
    wish = topology.wish
    if wish is None:
        return ""
    step = due(topology, wish)
    return "final check" if step.done and not wish.settled else str(step)
