"""A single shard or a drop-in in Redis Sentinel's terms: instances, their fields, and events. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from gossip.topology import MemberView, Topology
from node.network.endpoints import client_port, endpoint
from router.single_shard import only_shard

ELECTION_LEASES: Final = 5  # an election takes one or two


@dataclass(frozen=True, slots=True)
class Instance:
    """A primary, replica or Sentinel. `down` means that gossip has declared it dead."""

    id: str
    host: str
    port: int
    down: bool = False
    offset: int = 0
    promotable: bool = True

    @property
    def place(self) -> str:
        return f"{self.host} {self.port}"


@dataclass(frozen=True, slots=True)
class MonitoredGroup:
    """The group that clients ask a Sentinel about, under its configured name.

    Attributes:
        quorum: how many voters a decision needs.
        voters: how many voters are alive.
        successor: the nominated replica during a planned failover; otherwise ''.
        down_after_ms: how long a primary may be silent.
        names_router: `primary` is a drop-in's router.
    """

    name: str
    primary: Instance
    replicas: Mapping[str, Instance]
    epoch: int
    quorum: int
    voters: int
    successor: str = ""
    down_after_ms: int = 0
    sentinels: Mapping[str, Instance] = field(default_factory=dict)
    names_router: bool = False


def instance_of(member: MemberView, preferred: str, *, secure: bool) -> Instance:
    """The member as clients reach it. The other arguments are those of `group_of`."""
    host = endpoint(member, preferred) or member.host
    port = client_port(member, secure=secure)
    return Instance(member.id, host, port, not member.usable, max(0, member.offset), member.promotable)


def group_of(
    topology: Topology,
    name: str,
    preferred: str = "ip",
    *,
    secure: bool = False,
    reaches_majority: bool = True,
    down_after_ms: int = 0,
) -> MonitoredGroup | None:
    """The group, or None: there is no primary yet, or there are several shards.

    Args:
        preferred: how members are named to clients (node/network/endpoints.py).
        secure: the clients ask over TLS, so they get the TLS ports.
        reaches_majority: if False, this router cannot know the primary, and reports the last one as down.
    """
    shard = only_shard(topology)
    primary = None if shard is None else topology.members.get(shard.primary)
    if shard is None or primary is None:
        return None

    instance = partial(instance_of, preferred=preferred, secure=secure)
    described = instance(primary)
    if not reaches_majority:
        described = Instance(described.id, described.host, described.port, True, described.offset)
    return MonitoredGroup(
        name=name,
        primary=described,
        replicas={
            each.id: instance(each) for each in topology.replicas_of(shard.id) if each.status != "left"
        },
        epoch=shard.epoch,
        quorum=_quorum(topology),
        voters=_live_voters(topology),
        successor=shard.successor,
        down_after_ms=down_after_ms,
    )


def group_of_router(
    topology: Topology, name: str, router: Instance, epoch: int, *, down_after_ms: int = 0
) -> MonitoredGroup:
    """A drop-in's group. It lists no replicas, because clients that check would find each router a master."""
    return MonitoredGroup(
        name=name,
        primary=router,
        replicas={},
        epoch=epoch,
        quorum=_quorum(topology),
        voters=_live_voters(topology),
        down_after_ms=down_after_ms,
        names_router=True,
    )


def _quorum(topology: Topology) -> int:
    return len(topology.voters) // 2 + 1


def _live_voters(topology: Topology) -> int:
    return sum(voter in topology.members and topology.members[voter].usable for voter in topology.voters)


def _common(instance: Instance, name: str, role: str, answered_ms: int) -> dict[str, object]:
    return {
        "name": name,
        "ip": instance.host,
        "port": instance.port,
        "runid": instance.id,
        "flags": role + (",s_down" if instance.down else ""),
        "link-pending-commands": 0,
        "link-refcount": 1,
        "last-ping-sent": 0,
        "last-ok-ping-reply": answered_ms,
        "last-ping-reply": answered_ms,
    }


def expects_successor(group: MonitoredGroup, down_ms: float, patience_ms: int = 0) -> bool:
    """Whether a primary that has been down for `down_ms` is likely to be back, or replaced, soon."""
    candidates = any(not each.down for each in group.replicas.values())
    election_ms = ELECTION_LEASES * group.down_after_ms if candidates else 0
    return group.primary.down and down_ms < patience_ms + election_ms


def master_fields(
    group: MonitoredGroup, answered_ms: int = 0, *, electing: bool = False
) -> dict[str, object]:
    """SENTINEL MASTER.

    Args:
        answered_ms: how long ago the primary last answered.
        electing: a successor is expected. Clients take `s_down` to mean that there is no primary at all.
    """
    fields = _common(group.primary, group.name, "master", answered_ms)
    fields["flags"] = "master,s_down,o_down" if group.primary.down and not electing else "master"
    if group.successor or electing:
        fields["flags"] = f"{fields['flags']},failover_in_progress"

    return fields | {
        "down-after-milliseconds": group.down_after_ms,
        "info-refresh": answered_ms,
        "role-reported": "master",
        "role-reported-time": answered_ms,
        "config-epoch": group.epoch,
        "num-slaves": len(group.replicas),
        "num-other-sentinels": len(group.sentinels),
        "quorum": group.quorum,
        "failover-timeout": 10 * group.down_after_ms,
        "parallel-syncs": max(1, len(group.replicas)),
    }


def replica_fields(group: MonitoredGroup, replica: Instance, answered_ms: int = 0) -> dict[str, object]:
    """An entry of SENTINEL REPLICAS."""
    fields = _common(replica, f"{replica.host}:{replica.port}", "slave", answered_ms)
    return fields | {
        "down-after-milliseconds": group.down_after_ms,
        "info-refresh": answered_ms,
        "role-reported": "slave",
        "role-reported-time": answered_ms,
        "master-link-down-time": 0,
        "master-link-status": "err" if replica.down or group.primary.down else "ok",
        "master-host": group.primary.host,
        "master-port": group.primary.port,
        "slave-priority": 100 if replica.promotable else 0,
        "slave-repl-offset": replica.offset,
        "replica-announced": 1,
    }


def sentinel_fields(group: MonitoredGroup, sentinel: Instance, answered_ms: int = 0) -> dict[str, object]:
    """An entry of SENTINEL SENTINELS."""
    return _common(sentinel, sentinel.id, "sentinel", answered_ms) | {
        "down-after-milliseconds": group.down_after_ms,
        "last-hello-message": answered_ms,
        "voted-leader": "?",
        "voted-leader-epoch": 0,
    }


def news(before: MonitoredGroup | None, after: MonitoredGroup) -> Iterator[tuple[str, str]]:
    """The events between two states of the group, as (channel, text), in Sentinel's order."""
    primary = after.primary
    master = f"master {after.name} {primary.place}"

    def named(kind: str, each: Instance) -> str:
        name = each.id if kind == "sentinel" else f"{each.host}:{each.port}"
        return f"{kind} {name} {each.place} @ {after.name} {primary.place}"

    if before is None:
        yield "+monitor", f"{master} quorum {after.quorum}"
        before = MonitoredGroup(after.name, primary, {}, after.epoch, after.quorum, after.voters)
    if after.epoch > before.epoch:
        yield "+new-epoch", str(after.epoch)

    moved = before.primary.place != primary.place
    if moved:
        old = before.primary
        if after.names_router:  # node-redis misses +switch-master, and no +slave follows here
            yield "+sdown", f"master {after.name} {old.place}"
        yield "+failover-end", f"master {after.name} {old.place}"
        yield "+switch-master", f"{after.name} {old.place} {primary.place}"
    elif primary.down and not before.primary.down:
        yield "+sdown", master
        yield "+odown", f"{master} #quorum {after.voters}/{after.quorum}"
    elif before.primary.down and not primary.down:
        yield "-sdown", master
        yield "-odown", master

    for replica in after.replicas.values():
        known = None if moved else before.replicas.get(replica.id)
        if known is None or known.place != replica.place:
            yield "+slave", named("slave", replica)

        was_down = known is not None and known.down
        if replica.down and not was_down:
            yield "+sdown", named("slave", replica)
        elif was_down and not replica.down:
            yield "-sdown", named("slave", replica)

    for sentinel in after.sentinels.values():
        if sentinel.id not in before.sentinels:
            yield "+sentinel", named("sentinel", sentinel)
