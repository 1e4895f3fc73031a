"""Asks the hosts, the cluster and the source for the planner's facts. It changes nothing."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from client.errors import Failed, Obstacle, obstacle_of
from client.inspection.app_hosts import app_routers
from client.inspection.discovery import BUSY_TIMEOUT_MS, discover
from client.inspection.health import majority_trouble
from client.inspection.node_view import NodeView, Views, observe_all
from client.settings import settings_at
from client.topology import Address
from deploy.apply.cluster_file import ClusterFile
from deploy.apply.comparison import Comparison, keys_of, lines_of, users_of
from deploy.apply.earlier_users import read_earlier_users
from deploy.apply.facts import Change, Cluster, Fleet, Host, Process, Source, Unit
from deploy.apply.harms import harms_by_files, harms_by_leaving, harms_to_members
from deploy.apply.host_files import HostFolder, is_node, port_of
from deploy.apply.installations import DOWN, NOT_RUNNING
from deploy.apply.parameter_drift import change_of
from deploy.apply.rotation import gossip_keys
from deploy.apply.ssh import SSH_AT_ONCE, Ssh, Unreachable, lines_after
from deploy.apply.user_drift import FileUsers, unsettled
from deploy.following.side import Layout, Side, survey
from deploy.following.switch_checks import is_fenced, is_held
from deploy.local.stopping import finds_data_again, is_last_copy
from deploy.machines.survey import LOST, ROUTERS_DOWN, listed_members
from deploy.operations.rolling import is_loading
from gossip.releases import release_conflict
from gossip.shape import Shape
from node.config.config import Config, ConfigError
from node.config.redis_conf import BY_ANY_NAME
from node.config.retired import PREFIX_DATABASES, decides_keys
from node.databases import SETTING
from node.version import GRAPEVINE_VERSION, numbers_of


async def look(
    file: ClusterFile,
    folders: Mapping[str, HostFolder],
    source: Side | None,
    before: Config | None,
    after: Config,
) -> tuple[Fleet, list[str]]:
    """Returns the facts, and the hosts' notes for the user. The task has the cluster's login.

    Args:
        folders: as the file wants them, and those of the hosts that it has lost.
        before, after: a router's configuration from the last run, and from this one.
    """
    hosts, notes = await look_at_hosts(file, folders)
    seen = await observe_all(
        (each.address for host in hosts.values() for each in host.units), BUSY_TIMEOUT_MS
    )
    hosts = {name: _with_answers(host, seen) for name, host in hosts.items()}

    directory = folders[file.members[0].host].path.parent
    fleet = Fleet(hosts, obstacles=[*_release_conflicts(file, seen)][:1], keys=gossip_keys(directory).ids)
    installed = _installed(hosts) or before
    replaced = [*(each.lines for each in hosts.values()), lines_of(before) if before else ()]
    earlier = [*read_earlier_users(directory), *users_of(replaced)]

    views = (
        each for each in seen.values() if isinstance(each, NodeView) and each.ranges and not each.removed
    )
    if asked := min(views, key=lambda each: (not each.serving, each.role == "router"), default=None):
        fleet = await _with_members(fleet, file, directory, asked, after, earlier)
    else:
        fleet = replace(fleet, obstacles=[*fleet.obstacles, *[*_locked_out(hosts, seen)][:1]])

    wanted, members_match = FileUsers.parse(lines_of(after)), asked is not None and not fleet.users
    fleet = replace(fleet, earlier_users=unsettled(earlier, wanted, members_match=members_match))

    is_stopped = asked is None and not all(isinstance(each, NodeView) for each in seen.values())
    if installed and (asked or is_stopped):  # a stopped cluster has its keys
        settings = await settings_at(asked.address) if asked else {}
        obstacles = [*fleet.obstacles, *_hidden_keys(file, installed, settings)]
        is_down = any(each.is_down for host in hosts.values() for each in host.units)  # it starts as it was
        harms = [*fleet.harms, *harms_by_files(installed, after, is_stopped=is_stopped and not is_down)]
        fleet = replace(fleet, obstacles=obstacles, harms=harms)
    return fleet if source is None else await _with_source(fleet, source), notes


async def _with_members(
    fleet: Fleet,
    file: ClusterFile,
    directory: Path,
    asked: NodeView,
    router: Config,
    earlier: Sequence[FileUsers],
) -> Fleet:
    """Adds the cluster, and how its members differ from the file. `earlier`: see `user_changes`."""
    _, seen = await discover(asked.address)
    settings = await settings_at(asked.address)
    cluster = await _cluster_at(asked, seen, file.shared)
    overrides = list(_overrides(file, settings))
    comparison = Comparison(file, directory, seen, settings, fleet.keys, FileUsers.parse(lines_of(router)))
    fleet = replace(
        fleet,
        hosts=await comparison.with_changes(fleet.hosts),
        cluster=cluster,
        settings=overrides,
        matching_settings=sorted(
            (file.named & settings.keys()) - {SETTING, *(each.name for each in overrides)}
        ),
        users=await comparison.users(fleet.hosts, earlier),
    )

    grows_first = fleet.grows_first(file.shape)
    harms = await harms_to_members(file, router, seen, settings, grows_first=grows_first)
    harms += await harms_by_leaving(file, cluster, seen)
    lockouts = [f"{each}. Then no run could take that back" for each in harms if each.blocks]
    return replace(fleet, obstacles=[*fleet.obstacles, *comparison.obstacles, *lockouts], harms=harms)


def _installed(hosts: Mapping[str, Host]) -> Config | None:
    """A router's configuration, as some host has it."""
    for host in hosts.values():
        with suppress(ConfigError):  # somebody has edited it there
            if host.lines:
                return Config.load(None, lines=host.lines, is_stored=True)
    return None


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

        units = [_unit(folder, *line.split()) for line in lines_after("unit", lines)]
        differences, installed = lines_after("differs", lines), lines_after("line", lines)
        hosts[name] = Host(folder.address, differences=differences, units=units, lines=installed)
        notes.extend(f"{name}: {line}" for line in lines_after("note", lines))

    async with trio.open_nursery() as nursery:
        for name, folder in folders.items():
            nursery.start_soon(ask, name, folder)
    return {name: hosts[name] for name in folders}, sorted(notes)


def _unit(folder: HostFolder, name: str, state: str = "") -> Unit:
    runs = state not in NOT_RUNNING
    address = Address(folder.address, port_of(name))
    is_stale = runs and state != folder.digests.get(name)
    kind = "node" if is_node(name) else "router"
    return Unit(name, kind, address, runs, is_stale=is_stale, is_down=state == DOWN)


def _with_answers(host: Host, seen: Views) -> Host:
    def told(unit: Unit) -> Unit:
        view = seen[unit.address]
        if isinstance(view, str):
            return replace(unit, answers=False)
        return replace(unit, is_removed=view.removed, keys=keys_of(view))

    return replace(host, units=[told(each) for each in host.units])


def _locked_out(hosts: Mapping[str, Host], seen: Views) -> Iterator[str]:
    """Without a cluster in sight, a process that runs must tell that it has none."""
    for unit in (each for host in hosts.values() for each in host.units):
        view = seen[unit.address]
        if isinstance(view, str) and (unit.runs or obstacle_of(view) is not Obstacle.REFUSED):
            remedy = "Open its port to this machine, and check the password and the CA in the directory"
            if is_loading(view):
                remedy = "Wait for it"
            yield f"{unit.address} does not answer here ({view}). {remedy}"


def _release_conflicts(file: ClusterFile, seen: Views) -> Iterator[str]:
    """The files and the units are those of this release, so an older one cannot start with them."""
    running = [each for each in seen.values() if isinstance(each, NodeView)]
    versions = [file.wheel_version] if file.wheel else [each.version for each in running]
    for version in versions:
        if numbers_of(version)[:2] < numbers_of(GRAPEVINE_VERSION)[:2]:
            yield (
                f"the hosts would run Grapevine {version} with the files of {GRAPEVINE_VERSION}: name the"
                f" wheel of {GRAPEVINE_VERSION} in the file"
            )

    for each in running:
        if conflict := release_conflict(file.wheel_version, each.version, *each.address):
            yield conflict


async def _cluster_at(asked: NodeView, seen: Views, then: Config) -> Cluster:
    """`then`: the parameters with which its nodes would restart."""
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
        is_only_copy = is_last_copy(each, views) and not await finds_data_again(
            each.address, then.shown(), ()
        )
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


def _overrides(file: ClusterFile, settings: Mapping[str, str]) -> Iterator[Change]:
    for name in sorted(file.named & settings.keys()):
        # A setting may give only a part of a value.
        value = BY_ANY_NAME[name].kind.show(file.shared.from_cluster(name, settings[name]).value)
        if value != file.shared.show(name):
            yield change_of(name, value, file.shared.show(name) or "")


def _hidden_keys(file: ClusterFile, before: Config, settings: Mapping[str, str]) -> Iterator[str]:
    """The change after which clients would look for their keys elsewhere."""
    if decides_keys(PREFIX_DATABASES, before.shown() | before.retired):
        return  # the setting must take the place of that parameter
    if file.shared.show(SETTING) not in (before.show(SETTING), settings.get(SETTING)):
        yield (
            "the file changes drop-in or spread-databases, which would hide keys: undo that, and move the"
            " keys with grapevine database"
        )


async def _with_source(fleet: Fleet, source: Side) -> Fleet:
    try:
        found = await survey(source)
        state = await _state_of(found, fleet.cluster)
    except Failed as error:
        (view,) = (await source.observe(source.seeds)).values()
        is_gone = obstacle_of(view) in (Obstacle.REFUSED, Obstacle.TIMEOUT)
        return replace(fleet, source=Source.SILENT if is_gone else Source.LOCKED, source_silence=str(error))
    return replace(fleet, source=state, source_is_empty=not any(each.keys for each in found.primaries))


async def _state_of(found: Layout, cluster: Cluster | None) -> Source:
    if found.is_grapevine:
        refuses_writes = found.primaries[0].info["grapevine_follow_mode"] != "none"
    else:
        refuses_writes = found.is_sealed or await is_fenced(found)
    if not refuses_writes and cluster is not None and cluster.follow_mode == "none":
        refuses_writes = await is_held(found)
    return Source.FENCED if refuses_writes else Source.WRITABLE
