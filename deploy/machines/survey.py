"""Finds the members of a running cluster that are on one machine, including the dead ones."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

import trio

from client.errors import Failed
from client.inspection.app_hosts import app_routers
from client.inspection.discovery import members_at
from client.inspection.health import HEALTH, judge, majority_trouble, summarize
from client.inspection.node_view import NodeView, Views
from client.slot_moves import Interrupted
from client.topology import Address, parse_address
from deploy.local.reshaping import dead_nodes
from deploy.operations.rolling import HEALTHY_S, POLL_S, LoadingWatch

if TYPE_CHECKING:
    from deploy.local.report import Reporter

ROUTERS_DOWN: Final = "grapevine_routers_down"
LOST: Final = "grapevine_members_lost"


@dataclass(frozen=True, slots=True)
class Survey:
    """A cluster, divided into one machine and the rest.

    Attributes:
        here, elsewhere: the members that answer.
        dead: the machine's members that gossip has declared dead, by id.
        lost: those that have been dead for too long to be listed.
        obstacles: why the machine cannot be taken out now. Its own faults are none: they may be the motive.
    """

    here: list[NodeView]
    elsewhere: list[NodeView]
    dead: dict[str, Address]
    lost: dict[str, Address]
    obstacles: list[str]

    @property
    def views(self) -> list[NodeView]:
        return [*self.here, *self.elsewhere]

    @property
    def down_nodes(self) -> list[Address]:
        """The dead and the lost members, except those that are known to be routers."""
        routers = listed_members(self.views, ROUTERS_DOWN)
        return [at for member_id, at in (self.dead | self.lost).items() if member_id not in routers]

    def remembering(self, member_id: str) -> list[NodeView]:
        """The members that stay and know this lost one. Those that have joined since do not."""
        return [each for each in self.elsewhere if member_id in listed_members([each], LOST)]

    @property
    def is_whole_machine(self) -> bool:
        """Whether members run here, and none stays beside them."""
        return bool(
            {each.place.machine for each in self.here} - {each.place.machine for each in self.elsewhere}
        )

    @property
    def has_all_routers(self) -> bool:
        return "router" in {each.role for each in self.here} - {each.role for each in self.elsewhere}


async def survey_when_ready(
    address: Address,
    machine: str,
    reporter: Reporter,
    stop: trio.Event,
    *,
    even_former: bool = False,
    nodes: Collection[Address] = (),
) -> Survey:
    """Waits until there is no obstacle, as after the reboot of another machine.

    Args:
        address: of any member.
        machine: its name in the cluster, its IP address, or a DNS name for that.
        even_former: also accept a machine whose members are all removed, or lost long ago.
        nodes: take these for the machine, which is then only their name in messages.
    Raises:
        Failed: there is no such machine, or no other one, or an obstacle stays for HEALTHY_S.
        Interrupted: `stop` was set.
    """
    seen = await members_at(address)
    names = set() if nodes else await _names_of(machine, seen, even_former)
    deadline_s = trio.current_time() + HEALTHY_S
    loading = LoadingWatch()
    while (found := divide(seen, names, nodes)).obstacles:
        if loading.sees_progress(seen):
            deadline_s = trio.current_time() + HEALTHY_S
        if trio.current_time() > deadline_s:
            raise Failed(f"the cluster cannot do without {machine} now: {'; '.join(found.obstacles)}")
        if stop.is_set():
            raise Interrupted
        reporter.progress(f"waiting: {found.obstacles[0]}")
        await trio.sleep(POLL_S)
        seen = await members_at(address)
    if all(each.role == "router" for each in found.elsewhere):
        raise Failed(f"all nodes run on {machine}: add another machine first")
    return found


def divide(seen: Views, names: Collection[str], nodes: Collection[Address] = ()) -> Survey:
    """The survey for the machine that has any of these names or IP addresses, or for `nodes`. No I/O."""
    views = [each for each in seen.values() if isinstance(each, NodeView) and not each.removed]
    machines = {*names, *(each.place.machine for each in views if each.address.host in names)}
    here = [each for each in views if each.place.machine in machines or each.address in nodes]
    elsewhere = [each for each in views if each not in here]
    hosts = {*names, *(each.address.host for each in here)} - {each.address.host for each in elsewhere}

    def is_here(at: Address) -> bool:
        return at in nodes if nodes else at.host in hosts

    lines = dead_nodes(views)
    dead = {line.id: line.address for line in lines if is_here(line.address)}
    dead |= {router: at for router, at in listed_members(views, ROUTERS_DOWN).items() if is_here(at)}
    listed = {*(each.id for each in views), *dead}
    lost = {
        each: at for each, at in listed_members(views, LOST).items() if is_here(at) and each not in listed
    }
    silent = [at for at, each in seen.items() if isinstance(each, str) and is_here(at)]
    unheard = app_routers(seen) & {at for each in views for at in each.routers} - seen.keys()
    silent += sorted(at for at in unheard if is_here(at))

    optional = app_routers(seen)
    servers = {at: each for at, each in seen.items() if at not in optional}
    obstacles = [trouble] if (trouble := majority_trouble(servers)) else []
    obstacles += [
        f"{at} does not answer here, but the members have not declared it dead"
        for at in silent
        if at not in dead.values()
    ]
    obstacles += [  # wherever that primary is, its last copy may be on this machine's disk
        f"no replica has taken over from {line.address}, which is down (docs/operate/failover.md)"
        for line in lines
        if line.slots
    ]
    if here:  # a dead machine helps nobody, however ill the others are
        own = {str(at) for at in (*silent, *optional, *(each.address for each in here))}
        problems = [
            each for each in judge(servers, HEALTH) if each.row is None or each.row.address not in own
        ]
        obstacles += summarize(problems, len(servers))
    return Survey(here, elsewhere, dead, lost, obstacles)


def listed_members(views: Collection[NodeView], field: str) -> dict[str, Address]:
    """The members that any view has in this field of INFO, by id."""
    entries = (entry.partition("@") for entry in _entries(views, field))
    return {member_id: parse_address(address) for member_id, _, address in entries}


def _entries(views: Collection[NodeView], field: str) -> list[str]:
    return [entry for each in views for entry in each.info.get(field, "").split(",") if entry]


async def _names_of(machine: str, seen: Views, even_former: bool) -> set[str]:
    """What the members call this machine. Raises Failed unless it is exactly one of theirs."""
    views = [each for each in seen.values() if isinstance(each, NodeView)]
    if not any(each.cluster and each.ranges and not each.removed for each in views):
        raise Failed(f"{views[0].address} is no member of a cluster with slots: ask another member")
    known = {at.host for at in (*seen, *app_routers(seen), *listed_members(views, ROUTERS_DOWN).values())}
    known |= {each.place.machine for each in views}
    former: set[str] = set()
    if even_former:
        former.update(at.host for at in listed_members(views, LOST).values())
        former.update(map(unquote, _entries(views, "grapevine_removed_from")))
    names = {machine} & known
    if not names:
        with suppress(OSError, UnicodeError):  # it is no DNS name either
            hosts = {str(each[4][0]) for each in await trio.socket.getaddrinfo(machine.strip("[]"), None)}
            names = hosts & known or hosts & former
    # This comes last, because only its address leads to the dead members that a machine still has.
    names = names or {machine} & former
    if not names:
        raise Failed(f"the cluster has no member on {machine}. It knows {', '.join(sorted(known))}")
    meant = {each.place.machine for each in views if each.address.host in names}
    if len(names) > 1 or len(meant) > 1:
        raise Failed(
            f"{machine} stands for several machines: name one of {', '.join(sorted(meant or names))}"
        )
    return names
