"""Asks the hosts, the cluster and the source for the planner's facts. It changes nothing."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Final

import trio

from client.errors import Failed, Obstacle, obstacle_of
from client.inspection.app_hosts import app_routers
from client.inspection.discovery import BUSY_TIMEOUT_MS, discover
from client.inspection.health import majority_trouble
from client.inspection.node_view import NodeView, Views, observe_all
from client.topology import Address
from deploy.apply.cluster_file import ClusterFile
from deploy.apply.facts import Cluster, Fleet, Host, Process, Source, Unit
from deploy.apply.host_files import HostFolder, is_node, port_of
from deploy.apply.ssh import Ssh, Unreachable
from deploy.following.side import Side, survey
from deploy.following.switch_checks import is_fenced, is_held
from deploy.machines.survey import LOST, ROUTERS_DOWN, listed_members
from deploy.operations.rolling import is_loading, overridden
from deploy.operations.stopping import finds_data_again, is_last_copy
from gossip.shape import Shape
from node.config.cluster_parameters import why_not_shared
from node.config.config import Config
from node.config.redis_conf import BY_ANY_NAME

SSH_AT_ONCE: Final = 8  # an sshd that is a jump host drops connections above 10


async def look(
    file: ClusterFile, folders: Mapping[str, HostFolder], source: Side | None, before: Config | None
) -> tuple[Fleet, list[str]]:
    """Returns the facts, and the hosts' notes for the user. The task has the cluster's login.

    Args:
        folders: as the file wants them, and those of the hosts that it has lost.
        before: a router's configuration from the last run.
    """
    hosts, notes = await look_at_hosts(file, folders)
    seen = await observe_all(
        (each.address for host in hosts.values() for each in host.units), BUSY_TIMEOUT_MS
    )
    hosts = {name: _with_answers(host, seen) for name, host in hosts.items()}
    fleet = Fleet(hosts)

    views = (
        each for each in seen.values() if isinstance(each, NodeView) and each.ranges and not each.removed
    )
    if asked := min(views, key=lambda each: (not each.serving, each.role == "router"), default=None):
        obstacles = [*await _overrides(file, asked.address), *_hidden_keys(file, before)]
        fleet = replace(fleet, cluster=await _cluster_at(asked), obstacles=obstacles)
    else:
        fleet = replace(fleet, obstacles=list(_locked_out(seen))[:1])

    if source is None:
        return fleet, notes
    try:
        return replace(fleet, source=await _state_of(source, fleet.cluster)), notes
    except Failed as error:
        return replace(fleet, source=Source.SILENT, source_silence=str(error)), notes


async def look_at_hosts(
    file: ClusterFile, folders: Mapping[str, HostFolder]
) -> tuple[dict[str, Host], list[str]]:
    """What only `ssh` tells: each host by its name, and their notes."""
    ssh = Ssh(file.ssh_user, file.variables)
    turns = trio.CapacityLimiter(SSH_AT_ONCE)
    hosts: dict[str, Host] = {}
    notes: list[str] = []

    async def ask(name: str, folder: HostFolder) -> None:
        script = ("provision.sh", "check") if name in file.layout.hosts else ("installed.sh",)
        try:
            async with turns:
                lines = await ssh.run(folder.path, *script)
        except Failed as error:
            hosts[name] = Host(folder.address, str(error), isinstance(error, Unreachable) and error.is_off)
            return

        units = [_unit(folder, *line.split()) for line in _after("unit", lines)]
        hosts[name] = Host(folder.address, differences=_after("differs", lines), units=units)
        notes.extend(f"{name}: {line}" for line in _after("note", lines))

    async with trio.open_nursery() as nursery:
        for name, folder in folders.items():
            nursery.start_soon(ask, name, folder)
    return {name: hosts[name] for name in folders}, sorted(notes)


def _after(word: str, lines: Collection[str]) -> list[str]:
    """The rest of the lines that begin with this word. A login script may print others."""
    return list(dict.fromkeys(line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")))


def _unit(folder: HostFolder, name: str, state: str = "") -> Unit:
    runs = state != "stopped"
    address = Address(folder.address, port_of(name))
    is_stale = runs and state != folder.digests.get(name)
    return Unit(name, "node" if is_node(name) else "router", address, runs, is_stale=is_stale)


def _with_answers(host: Host, seen: Views) -> Host:
    def told(unit: Unit) -> Unit:
        view = seen[unit.address]
        if isinstance(view, str):
            return replace(unit, answers=False)
        return replace(unit, is_removed=view.removed)

    return replace(host, units=[told(each) for each in host.units])


def _locked_out(seen: Views) -> Iterator[str]:
    """Without a cluster in sight, a process that runs must tell that it has none."""
    for address, view in seen.items():
        if isinstance(view, str) and obstacle_of(view) is not Obstacle.REFUSED:
            remedy = "Open its port to this machine, and check the password and the CA in the directory"
            yield f"{address} does not answer here ({view}). {'Wait for it' if is_loading(view) else remedy}"


async def _cluster_at(asked: NodeView) -> Cluster:
    _, seen = await discover(asked.address)
    views = [each for each in seen.values() if isinstance(each, NodeView) and not each.removed] or [asked]
    of_apps = app_routers(seen)
    routers = {*of_apps, *asked.routers, *listed_members(views, ROUTERS_DOWN).values()}

    members = {at: Process("router", answers=False, votes=at not in of_apps) for at in routers}
    for at in listed_members(views, LOST).values():
        members.setdefault(at, Process("lost", answers=False, votes=False))
    followed = {each.primary_id for each in views}
    for line in asked.lines:
        is_only_copy = bool(line.slots) and line.id not in followed
        members[line.address] = Process("node", answers=False, is_only_copy=is_only_copy)

    for each in views:
        kind = "router" if each.role == "router" else "node"
        is_only_copy = is_last_copy(each, views) and not await finds_data_again(each.address, None)
        members[each.address] = Process(kind, votes=each.address not in of_apps, is_only_copy=is_only_copy)

    wanted = asked.shape
    is_reached = wanted is not None and not wanted.to_do and not asked.leaving
    return Cluster(
        members,
        shape=Shape(wanted.shards, wanted.replicas) if wanted and is_reached else None,
        no_majority=majority_trouble({at: each for at, each in seen.items() if at not in of_apps}),
        follow_mode=asked.info.get("grapevine_follow_mode", "none"),
        has_keys=any(each.keys for each in views if each.role != "router"),
    )


async def _overrides(file: ClusterFile, address: Address) -> list[str]:
    names = sorted(name for name in file.named if not why_not_shared(BY_ANY_NAME[name]))
    return await overridden(address, [f"{name}={file.shared.show(name)}" for name in names])


def _hidden_keys(file: ClusterFile, before: Config | None) -> Iterator[str]:
    """The change after which clients would look for their keys elsewhere."""
    if before is not None and before.show("spread-databases") != file.shared.show("spread-databases"):
        yield (
            "the file changes drop-in or spread-databases, which would hide keys: undo that, and move the"
            " keys with grapevine database"
        )


async def _state_of(source: Side, cluster: Cluster | None) -> Source:
    found = await survey(source)
    if found.is_grapevine:
        refuses_writes = found.primaries[0].info["grapevine_follow_mode"] != "none"
    else:
        refuses_writes = found.is_sealed or await is_fenced(found)
    if not refuses_writes and cluster is not None and cluster.follow_mode == "none":
        refuses_writes = await is_held(found)
    return Source.FENCED if refuses_writes else Source.WRITABLE
