"""The part of a cluster member that nodes and routers share, as CLUSTER commands use it.

A router uses this class directly. A node extends it in member_node.py.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import Protocol
from urllib.parse import quote

import trio

from client.inspection.placement import Place, failure_domains, shared_domains
from gossip.former_members import LOST, REMOVED
from gossip.machine import machine_of
from gossip.members import MemberStatus
from gossip.service import Service
from gossip.topology import Topology
from node.cluster.health import ClusterHealth
from node.engine.reports.kept import checked, do_not_keep, keep_before, keep_until_changed
from node.engine.requests.reply import Reply
from node.engine.requests.session import Session
from node.network.background_jobs import BackgroundJobs
from node.network.endpoints import client_port
from node.network.shown_topology import shown_topology


class TagInvalidator(Protocol):
    """Invalidates tags in all shards (tags.py)."""

    @property
    def serves(self) -> bool:
        """Whether this member is a primary that can confirm an invalidation."""

    async def invalidate(self, tags: list[bytes], *, stale: bool) -> Reply:
        """Returns the client's reply once every shard has confirmed."""


class ClusterMember:
    """A member's gossip service and its background jobs.

    Args:
        service: the gossip service. The caller must start it before `run`.
        health: the state of the cluster as this member sees it.
        background_jobs: runs commands that wait for other members.
    """

    def __init__(self, service: Service, health: ClusterHealth, background_jobs: BackgroundJobs) -> None:
        self.service = service
        self.health = health
        self.background_jobs = background_jobs

        self.preferred_endpoint = "ip"
        self.awaits_name = False  # its host name may not lead clients to it yet
        self.meeting: Callable[[str], AbstractContextManager[object]] = nullcontext  # around a CLUSTER MEET
        self.myself_for: Callable[[Session], str] = lambda _: self.id  # whose view CLUSTER NODES shows
        self.tags: TagInvalidator | None = None
        self.on_handover: Callable[[], Awaitable[Reply]] | None = None  # of a router with a primary endpoint

        self._described: Topology | None = None  # the source of the next two
        self._about_routers: list[tuple[str, object]] = []
        self._about_nodes: list[tuple[str, object]] = []

    def prefer_endpoint(self, preferred: str) -> None:
        """Sets cluster-preferred-endpoint-type: how replies to clients name members."""
        self.preferred_endpoint = preferred

    @property
    def id(self) -> str:
        return self.service.id

    @property
    def topology(self) -> Topology:
        return self.service.topology

    def hosts(self) -> set[str]:
        """The hosts of all members."""
        return {each.host for each in self.topology.members.values()}

    def lost_machines(self) -> set[str]:
        """The machines of the nodes that are dead for so long that the topology lacks them."""
        lost = self.service.core.detector.members.former.with_status(LOST)
        return {machine_of(each.meta.machine, each.meta.host) for each in lost if each.meta.kind == "node"}

    async def meet(self, host: str, _port: int, bus_port: int) -> None:
        """Joins our cluster with another member's cluster. Raises as `Service.meet`."""
        with self.meeting(host):
            await self.service.meet(host, bus_port)

    def gossip_fields(self) -> list[tuple[str, object]]:
        """Fields for INFO cluster about the cluster bus."""
        statistics, topology = self.service.statistics(), shown_topology(self.service)
        if (owners := self.service.statistics_owners()) is None:
            checked(self.service.statistics)
        else:
            keep_until_changed(*owners)

        fields: list[tuple[str, object]] = [
            ("grapevine_gossip_sealed", int(statistics.sealed)),
            ("grapevine_gossip_accepts_plain", int(statistics.accepts_plain)),
            ("grapevine_gossip_keys", ",".join(self.service.keyring.ids)),
            ("grapevine_gossip_awareness", statistics.awareness),
            ("grapevine_gossip_bytes_sent", statistics.bytes_out),
        ]
        if statistics.is_open:
            fields.append(("grapevine_gossip_open", 1))
        if statistics.without_udp:
            hosts = sorted({host for host, _ in statistics.without_udp})
            fields.append(("grapevine_gossip_no_udp_from", ",".join(hosts)))

        if topology is not self._described:  # these fields walk all members
            self._about_routers = list(self._router_fields())
            self._about_nodes = [*self._voter_fields(), *self._placement_fields()]
            self._described = topology
        fields += self._about_routers

        members = self.service.core.detector.members
        keep_until_changed(members, members.former)
        if members.former.revision or members.all_gone():  # most clusters have lost nobody
            do_not_keep()
            fields += self._former_fields()
        if self.health.is_removed:
            do_not_keep()
            fields.append(("grapevine_removed", 1))

        # A removal that was killed leaves its members spare, and operators must be able to see that.
        wish = topology.wish
        if wish is not None and wish.spare and wish.asked is None:
            fields.append(("grapevine_leaving", ",".join(wish.spare)))

        fields.append(("grapevine_reaches_majority", self._shown_majority()))
        fields += self._about_nodes
        dropped = [f"{reason}={count}" for reason, count in sorted(statistics.dropped.items())]
        fields.append(("grapevine_gossip_dropped", ",".join(dropped)))
        return fields

    def _shown_majority(self) -> int:
        """The last noted contact usually proves it, and then no voter is visited."""
        if self.service.now_ms() <= (ends_ms := self.health.noted_majority_ends_ms):
            keep_before(ends_ms + 1)
            return int(not self.topology.replaced)
        do_not_keep()
        return int(self.health.reaches_majority)

    def _router_fields(self) -> Iterator[tuple[str, object]]:
        # Only here does a node list routers: operators need their addresses, and clients never read this.
        routers = [member for member in self.topology.members.values() if member.kind == "router"]
        there = [router for router in routers if router.usable]
        yield "grapevine_routers", ",".join(sorted(f"{each.host}:{each.port}" for each in there))

        if any(each.tls_port for each in there):
            named = sorted(f"{each.host}:{client_port(each, secure=True)}" for each in there)
            yield "grapevine_routers_tls", ",".join(named)

        down = sorted(f"{each.id}@{each.host}:{each.port}" for each in routers if each.status == "dead")
        yield "grapevine_routers_down", ",".join(down)

        # A router on a host without a possible voter belongs to an application. Tools must know those,
        # because they go on while such a host is off.
        servers = {
            each.host for each in self.topology.members.values() if each.may_vote and each.status != "left"
        }
        of_apps = [each for each in routers if each.host not in servers and each.status != "left"]
        if of_apps:
            for suffix, secure in (("", False), ("_tls", True)):
                named = sorted(f"{each.host}:{client_port(each, secure=secure)}" for each in of_apps)
                yield f"grapevine_app_routers{suffix}", ",".join(named)

    def _former_fields(self) -> Iterator[tuple[str, object]]:
        """For `grapevine remove`: the members that it can still remove, and where it has begun."""
        members = self.service.core.detector.members
        if lost := members.former.with_status(LOST):
            named = sorted(f"{each.member}@{each.meta.host}:{each.meta.port}" for each in lost)
            yield "grapevine_members_lost", ",".join(named)
        if machines := self.lost_machines():
            yield "grapevine_lost_machines", ",".join(sorted(quote(name, safe=":") for name in machines))

        removed = [each.meta for each in members.all_gone() if each.status is MemberStatus.LEFT]
        removed += [each.meta for each in members.former.with_status(REMOVED)]
        if names := {name for each in removed for name in (each.host, each.machine) if name}:
            yield "grapevine_removed_from", ",".join(sorted(quote(name, safe=":") for name in names))

    def _placement_fields(self) -> Iterator[tuple[str, object]]:
        """At a primary with slots: whether one machine or zone has all copies of its shard."""
        topology = self.topology
        shard = topology.shard_led_by(self.id)
        if shard is None or not topology.ranges_of(shard.id):
            return

        nodes = [each for each in topology.members.values() if each.kind == "node" and each.usable]
        copies = [each for each in nodes if each.shard_id == shard.id or each.id == self.id]

        domains = failure_domains([Place(each.machine, each.zone) for each in nodes])
        shared = shared_domains([Place(each.machine, each.zone) for each in copies], domains)
        yield "grapevine_copies_together", int(bool(shared))

    def _voter_fields(self) -> Iterator[tuple[str, object]]:
        topology = self.topology
        yield "grapevine_voters", len(topology.voters)
        yield "grapevine_is_voter", int(self.id in topology.voters)

        voters = (topology.members.get(each) for each in topology.voters)
        down = [each for each in voters if each is not None and each.status != "alive"]
        yield "grapevine_voters_down", ",".join(sorted(f"{each.host}:{each.port}" for each in down))
        if any(each.tls_port for each in down):
            named = sorted(f"{each.host}:{client_port(each, secure=True)}" for each in down)
            yield "grapevine_voters_down_tls", ",".join(named)

        if topology.recovery is not None:
            name = "grapevine_replaced_at" if topology.replaced else "grapevine_recovered_at"
            yield name, topology.recovery.unix_ms // 1000

    def pongs_ms(self, member_ids: Iterable[str]) -> dict[str, int]:
        """When these members last answered us, in Unix ms. Members that never answered are omitted."""
        # The service's clock is monotonic, and does not count from 1970.
        ahead_ms = time.time_ns() // 1_000_000 - self.service.now_ms()
        return {
            member_id: ahead_ms + answered_ms
            for member_id in member_ids
            if (answered_ms := self.service.answered_ms(member_id)) > 0
        }

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs background jobs until cancelled."""
        await self.background_jobs.run(task_status=task_status)
