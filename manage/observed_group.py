"""The observed state of a group."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class ObservedNode:
    """A process that answers.

    Attributes:
        role: primary, replica or router.
        shard: from 0 in slot order; -1: none.
        version: its Grapevine version.
        secure: it accepts only TLS.
        zone: its actual zone; '': the planned one.
        overflows: it has evicted keys, or has more data than it may keep.
        needed_bytes: the smallest maxmemory that holds its data.
    """

    pid: int
    role: str
    shard: int
    slots: str = ""
    version: str = ""
    secure: bool = False
    zone: str = ""
    overflows: bool = False
    needed_bytes: int = 0


@dataclass(frozen=True, slots=True)
class ObservedGroup:
    """A group's processes and health at one moment.

    Attributes:
        there: it has a directory.
        launched: a launcher supervises or is starting its processes.
        running: at least one process runs.
        nodes, routers: the processes that answer, by address.
        troubles: the reasons why it is not healthy.
        in_sync, link_error: the state of its link, if it follows a source.
        unfit: why replicas could not take over. The group stays available, because scaling or a reboot of
            such a replica may be the cure, but its primaries keep their roles.
    """

    there: bool = False
    launched: bool = False
    running: bool = False
    nodes: Mapping[str, ObservedNode] = field(default_factory=dict)
    troubles: tuple[str, ...] = ()
    routers: Mapping[str, ObservedNode] = field(default_factory=dict)
    in_sync: bool = False
    link_error: str = ""
    unfit: tuple[str, ...] = ()

    def process(self, host: str) -> ObservedNode | None:
        """The node or router at this address."""
        return self.nodes.get(host) or self.routers.get(host)

    @property
    def problems(self) -> tuple[str, ...]:
        """Everything that an operator should hear of."""
        return (*self.troubles, *self.unfit)

    @property
    def healthy(self) -> bool:
        return self.running and not self.troubles
