"""How a pod finds the nodes of its cluster, whose addresses change with each start."""

from __future__ import annotations

import logging
import math
from typing import Final

import trio

from deploy.kubernetes.events import Record
from gossip.errors import PeerError
from gossip.service import BUS_PORT_OFFSET, MeetRefused, Service
from gossip.transport import resolve

log = logging.getLogger("grapevine.pod")

PAUSE_S: Final = 0.1  # after a node has come or gone; it grows with each round that changes nothing
PAUSE_MAX_S: Final = 5.0
GROWTH: Final = 2.0
FORMING_GROWTH: Final = 1.1  # nothing is served yet, so a late pod should be found soon
REPORT_INTERVAL_S: Final = 30.0


class PeerSearch:
    """Finds the nodes that are not members yet and meets them, for as long as the process runs.

    It resolves the pods' names, such as `grapevine-0.grapevine`, not the Service's own name. That name would
    also match the pods of another cluster with the same labels.

    Args:
        nodes: the name of the Service, which is also the StatefulSet's, and the client port.
        count: the number of the nodes' pods at our start.
    """

    def __init__(self, service: Service, nodes: tuple[str, int], count: int, record: Record) -> None:
        self._service, self._record = service, record
        self._domain, port = nodes
        self._count = count
        self._bus_port = port + BUS_PORT_OFFSET
        self._refusals: dict[str, str] = {}  # of the last round, by host
        self._reported_s = -math.inf
        self._belongs = False  # most pods have been members of our cluster
        # Pods meet in any order, so several groups may form at first. They all merge into one.
        service.forming = lambda: not service.topology.ranges()

    @property
    def _names(self) -> list[str]:
        """The pods' names. Pods follow a new shape without a restart."""
        wish = self._service.topology.wish
        count = wish.shape.nodes if wish is not None and self._belongs else self._count
        return [f"{self._domain.partition('.')[0]}-{number}.{self._domain}" for number in range(count)]

    async def run(self) -> None:
        service, pause_s, known = self._service, PAUSE_S, set[str]()
        while True:
            await self._search()
            before, known = known, self._member_hosts()
            growth = FORMING_GROWTH if service.forming() else GROWTH
            pause_s = min(PAUSE_MAX_S, growth * pause_s) if known == before else PAUSE_S
            await trio.sleep(pause_s)
            while self._is_complete():
                await service.wait_changed(service.topology.version)

    def _is_complete(self) -> bool:
        is_settled = self._belongs and not self._refusals and not self._service.forming()
        return is_settled and len(self._member_hosts()) >= len(self._names)

    def _member_hosts(self) -> set[str]:
        nodes = (each for each in self._service.topology.members.values() if each.kind == "node")
        return {each.host for each in nodes if each.usable and each.bus_port == self._bus_port}

    async def _search(self) -> None:
        service, hosts = self._service, await self._resolve_all()
        strangers = hosts - self._member_hosts() - {service.core.meta.host}
        if service.misplaced:  # a new pod that we met would join the wrong cluster
            strangers.intersection_update(self._refusals)
        self._refusals = {host: text for host in sorted(strangers) if (text := await self._meet(host))}
        # The state file of a foreign volume may list these addresses too, so only messages count.
        heard = {service.core.meta.host, *(each.address[0] for each in service.links() if each.heard_ms)}
        self._belongs |= 2 * len(hosts & heard) > len(self._names)
        was_misplaced, service.misplaced = service.misplaced, self._is_outvoted()
        service.join_error = min(self._refusals.values()) if service.misplaced else None
        is_due = trio.current_time() - self._reported_s >= REPORT_INTERVAL_S
        if self._refusals and (is_due or service.misplaced != was_misplaced):
            self._report()

    async def _resolve_all(self) -> set[str]:
        found: set[str] = set()

        async def look_up(name: str) -> None:
            try:
                # A pod has one address of each family, and its bus listens in the family that ours does.
                found.add((await resolve(name, like=self._service.core.meta.host))[0])
            except OSError as error:  # the pod does not exist, or is not in DNS yet
                log.debug("%s: %s", name, error)

        async with trio.open_nursery() as nursery:
            for name in self._names:
                nursery.start_soon(look_up, name)
        return found

    async def _meet(self, host: str) -> str:
        """Returns the reason if the node there belongs to another cluster; else ''."""
        try:
            await self._service.meet(host, self._bus_port)
        except MeetRefused as error:
            return str(error)
        except (OSError, trio.TooSlowError, trio.BrokenResourceError, PeerError) as error:
            log.debug("cannot meet %s yet: %r", host, error)
        return ""

    def _is_outvoted(self) -> bool:
        """Whether ours is the foreign volume. A refusal looks the same from both sides, so numbers decide."""
        if len(self._refusals) >= len(self._names):  # a router whose nodes have all begun anew
            return True
        excess = 2 * len(self._refusals) - len(self._names)
        is_alone = sum(each.usable for each in self._service.topology.members.values()) == 1
        return not self._belongs and (excess > 0 or (excess == 0 and is_alone))

    def _report(self) -> None:
        self._reported_s = trio.current_time()
        host, reason = min(self._refusals.items())
        if not self._service.misplaced:
            log.warning("the pod at %s belongs to another cluster, and stays outside: see its log", host)
            return
        text = (
            f"{host} belongs to another cluster than this volume. To join, this pod needs an empty"
            f" volume: delete its PersistentVolumeClaim and the pod. ({reason})"
        )
        log.error("%s", text)
        self._record("JoinRefused", text)
