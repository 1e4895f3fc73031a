"""Compares the file with the hosts and the cluster, and lists the steps between them. No I/O.

A plan follows from the facts alone, so the run after an interrupted one plans what is left.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from deploy.apply.facts import GOSSIP_KEY, Change, Cluster, Fleet, Goal, Source, Unit
from deploy.apply.steps import (
    Clear,
    DropFolder,
    Follow,
    ForgetRouters,
    Provision,
    Relieve,
    RelieveSettings,
    Reload,
    RemoveHost,
    RemoveNodes,
    ResetSettings,
    Restart,
    Scale,
    SetUsers,
    Start,
    Step,
    StopSource,
    Switch,
)
from deploy.machines.layout import Member, seeds_of
from node.databases import SETTING

VOTING_HOSTS_MIN: Final = 3  # with fewer, one host holds a majority of the voters


@dataclass(frozen=True, slots=True)
class Plan:
    """With `refusals` it has no steps.

    Attributes:
        awaits_switch: after the steps, the cluster follows its source.
        waiting: the hosts that get their files only at that switch.
    """

    steps: Sequence[Step] = ()
    refusals: Sequence[str] = ()
    warnings: Sequence[str] = ()
    awaits_switch: bool = False
    waiting: Sequence[str] = ()


def make_plan(goal: Goal, fleet: Fleet) -> Plan:
    planner = _Planner(goal, fleet)
    if refusals := list(planner.refusals()):
        return Plan(refusals=refusals)

    steps = list(planner.steps())
    if not steps and (unknown := list(planner.unknown_members())):
        return Plan(refusals=unknown)
    return Plan(steps, (), list(planner.warnings()), planner.awaits_switch(), planner.waiting())


class _Planner:
    def __init__(self, goal: Goal, fleet: Fleet) -> None:
        self._goal = goal
        self._fleet = fleet
        self._cluster = fleet.cluster
        self._members = fleet.cluster.members if fleet.cluster else {}

        self._wanted: dict[str, list[Member]] = {}
        for each in goal.members:
            self._wanted.setdefault(each.host, []).append(each)
        self._addresses = {each.address.host for each in goal.members}
        self._nodes = {each.address for each in goal.members if each.kind == "node"}
        self._voting = {each.host for each in goal.members if each.is_on_voting_host}
        self._former = [name for name in fleet.hosts if name not in self._wanted]

    # --- what stops a run ----------------------------------------------------------------------------

    def refusals(self) -> Iterator[str]:
        if changed := next(self._changed_ports(), ""):  # the other facts were sought at the wrong ports
            yield changed
            return

        for name in self._wanted:
            host = self._fleet.hosts[name]
            if host.obstacle and not self._is_skipped(name):
                way_out = ", or take it out of the file" if host.is_off else ""
                yield f"{name}: {host.obstacle}{way_out}"
        for name in self._former:  # it would be forgotten with its units and the cluster's secrets
            host = self._fleet.hosts[name]
            if host.obstacle and host.address not in self._addresses and self._has_running_member(name):
                yield f"{name} still runs, and cannot be cleared: {host.obstacle}"

        yield from self._fleet.obstacles
        yield from self._cluster_refusals(self._cluster) if self._cluster else self._doubts_about_cluster()
        if not self._down():  # only the running cluster tells whether the writes have moved
            yield from self._source_refusals()
        yield from self._overrides()
        yield from self._secret_refusals()

    def unknown_members(self) -> Iterator[str]:
        """A run without steps says that the members have what the file says, so each must have told."""
        for unit in self._staying(*self._wanted):
            if not unit.answers:
                yield f"{unit.address} runs, and does not answer here: open its port to this machine"

    def _overrides(self) -> Iterator[str]:
        for each in self._fleet.settings:
            wanted = "that" if each.before == each.after else repr(each.after)  # a secret has none
            own = "" if each.before == each.after else f" {each.before!r}"
            line = f"the cluster's setting {each.name}{own} overrides {wanted} of the file"
            if each.name == SETTING:  # a reset would hide keys
                yield f"{line}: write it into the file, or move the keys with grapevine database"
            elif not self._goal.resets:
                yield f"{line}: write it into the file, or add --reset"

        for user in self._fleet.users:
            if user.is_override and not self._goal.resets:
                yield (
                    f"an ACL command has changed the user {user.name}, and overrides the file. Write that"
                    f" change into the file or its directory. Or add --reset, and the user {user.text}"
                )

    def _secret_refusals(self) -> Iterator[str]:
        wanted = self._fleet.keys
        units = (each for host in self._fleet.hosts.values() for each in host.units if not each.is_removed)
        for each in units:
            if each.keys and not (each.keys[0] in wanted and wanted[0] in each.keys):
                yield (
                    f"with the new gossip keys, members could not talk to {each.address}: undo the edit of"
                    " gossip.keys, and use --rotate gossip-key"
                )
                break

        if self._goal.rotates and self._cluster is None:
            yield "--rotate needs the running cluster: first apply the file without it"
        if self._goal.rotates == GOSSIP_KEY:  # a new password reaches a member whenever it returns
            for name in filter(self._is_skipped, self._wanted):
                yield f"{name} is off, and would miss the new key: start it, or take it out of the file"

    def _changed_ports(self) -> Iterator[str]:
        for kind, key in (("router", "router-port"), ("node", "port")):
            port = next(each.address.port for each in self._goal.members if each.kind == kind)
            for name, host in self._fleet.hosts.items():
                ports = [each.address.port for each in host.units if each.kind == kind]
                if name in self._wanted and ports and min(ports) != port and self._keeps(name, kind):
                    yield (
                        f"{name} has {key} {min(ports)}. A port names a process and its data, so it cannot"
                        " change: write that one into the file"
                    )

    def _keeps(self, name: str, kind: str) -> bool:
        return any(each.kind == kind for each in self._wanted[name])

    def _doubts_about_cluster(self) -> Iterator[str]:
        """No member tells of slots. One that does not answer may have them, and the only copy of the data."""
        for name in self._former:
            host = self._fleet.hosts[name]
            if host.obstacle or not all(each.answers for each in host.units):
                yield (
                    f"{name} may have the cluster's data, and no member answers: put it back into the file."
                    " If it never ran, delete its folder in the cluster's directory"
                )

    def _cluster_refusals(self, cluster: Cluster) -> Iterator[str]:
        units = [each for name in self._wanted for each in self._fleet.hosts[name].units]
        may_return = not all(each.answers for each in units)  # provisioning starts them
        if cluster.no_majority and not may_return and not self._may_regain_majority():
            yield cluster.no_majority
            return

        answering = {at.host for at, each in self._members.items() if each.answers}
        answering |= {each.address.host for each in units if not each.is_removed} & self._member_hosts()
        if not any(seed.host in answering for seed in seeds_of(self._goal.members)):
            yield "new members could not find the cluster: keep one of its machines first in the list for now"

        voting = {at.host for at, each in self._members.items() if each.votes}
        if len(self._voting) < min(len(voting), VOTING_HOSTS_MIN):
            yield (
                f"with {len(self._voting)} of {len(voting)} voting hosts left, the loss of one would cost the"
                " majority: add a machine or a witness"
            )
        for name, (first, *_) in self._wanted.items():
            if name not in self._voting and first.address.host in voting:
                yield f"{name} votes: take it out of the file in one run, and add it to app-hosts in the next"

        for at, each in self._members.items():
            if each.is_only_copy and not each.answers and at not in self._nodes:
                yield f"{at} is down, and no replica has its data: bring it back (docs/operate/failover.md)"
        if not self._goal.shape.replicas:
            for at in (each.address for each in self._stale(*self._wanted)):
                if at in self._members and self._members[at].is_only_copy:
                    yield (
                        f"{at} has to restart, and would lose its data: set replicas = 1, or first run"
                        " grapevine config set appendonly yes"
                    )

    def _source_refusals(self) -> Iterator[str]:
        if self._fleet.source is not Source.NONE:
            yield from self._take_over_refusals(self._fleet.source)
        elif self._goal.switches:
            yield "--switch moves the writes from a source, and the file names none"
        elif self._follows() and (name := self._new_application_host()):
            yield (
                f"the cluster follows a source, whose port the router on {name} could take: put the line"
                " source back, or end that with grapevine follow --promote"
            )

    def _take_over_refusals(self, source: Source) -> Iterator[str]:
        cluster = self._cluster
        if cluster and cluster.follow_mode == "fenced":
            yield "the cluster has handed its writes to another one: delete the line source"
            return

        if source in (Source.SILENT, Source.LOCKED) and not self._has_switched():
            yield (
                f"the source cannot be copied: {self._fleet.source_silence}. It must listen at an address"
                " that the machines reach (docs/operate/three-machines.md). If its writes have moved, delete"
                " the line source"
            )

        if source is Source.FENCED and not self._has_switched() and not self._follows():
            yield "the source takes no writes, because another cluster has taken them over: name that one"

        if source is Source.WRITABLE and cluster and cluster.has_keys and not self._follows():
            yield (
                "both the source and the cluster take writes, and the cluster has keys. To keep them, delete"
                " the line source. To discard them, run grapevine follow SOURCE --replace"
            )

    def warnings(self) -> Iterator[str]:
        for name in filter(self._is_skipped, self._wanted):
            yield f"{name} is off, so it is skipped: run this again when it is back"
        for name in self._former:
            if obstacle := self._fleet.hosts[name].obstacle:
                yield f"{name} keeps the cluster's secrets and its units: {obstacle}"

        if self._awaits_stop() and not self._goal.switches:
            yield "the source takes no writes, and still has the applications' port: add --switch to stop it"
        if self._fleet.source is Source.SILENT:
            yield "the source does not answer. If its writes have moved, delete the line source"
        if len({each.zone for each in self._goal.members if each.is_on_voting_host}) < VOTING_HOSTS_MIN:
            yield f"with fewer than {VOTING_HOSTS_MIN} zones, the loss of one can stop the cluster"

    # --- the steps -----------------------------------------------------------------------------------

    def steps(self) -> Iterator[Step]:
        if down := self._down():
            yield Start(down)  # only running members can tell what a change would do to their data
            return

        deferred = self._goal.source_host if self._is_source_host_deferred() else ""
        hosts = [name for name in self._wanted if name != deferred and not self._is_skipped(name)]

        if self._cluster is None:  # what else an interrupted run has left shows only in a cluster with slots
            yield from self._installs(*hosts)
            yield Scale(self._goal.shape, forms=True)
        elif self._may_regain_majority():  # all else needs votes, and shows at the next look
            yield from (*self._installs(*hosts), *self._reloads(hosts), *self._restarts(hosts))
            return
        else:
            yield from self._changes(self._cluster, hosts)
            yield from self._clearings()
        yield from self._take_over()

    def _changes(self, cluster: Cluster, hosts: Sequence[str]) -> Iterator[Step]:
        lost, leaving = self._removals()
        are_all_there = all(at in self._members and self._members[at].answers for at in self._nodes)
        is_in_shape = cluster.shape == self._goal.shape and are_all_there and not (lost or leaving)
        reshapes = leaving if is_in_shape else [*leaving, Scale(self._goal.shape, False, cluster.shape)]

        # A restart needs all members, and a replica for an only copy. New nodes take those places.
        reshapes_first = any(each.is_only_copy for each in self._members.values())
        needs_nodes = bool(lost) or reshapes_first
        new = [name for name in hosts if self._is_new(name)]
        later = [name for name in hosts if self._can_await_trial(name, needs_nodes=needs_nodes)]
        first = [name for name in hosts if name not in new and name not in later]

        yield from self._reliefs()

        # No process may start with a password or a user that the cluster does not have yet.
        votes = list(self._votes(needs_health=not is_in_shape or bool(self._stale(*hosts))))
        installs = list(self._installs(*first))
        yield from (*installs, *votes) if cluster.no_majority else (*votes, *installs)

        # The members may have to admit a new host first.
        grows_first = self._fleet.grows_first(self._goal.shape)
        yield from self._reloads(first, needing_room=False if grows_first else None)
        if needs_nodes:
            yield from self._installs(*new)
        yield from lost
        if any(map(self._has_surplus_routers, hosts)):
            yield ForgetRouters()

        yield from reshapes if reshapes_first else ()
        yield from self._rollout(hosts, later)
        if not needs_nodes:
            yield from self._installs(*new)
        yield from () if reshapes_first else reshapes

        yield from self._reloads(first, needing_room=True) if grows_first else ()
        yield from self._resets()  # last, or a member would fall back on the value of its old file

    def _votes(self, *, needs_health: bool) -> Iterator[Step]:
        if needs_health and (reliefs := tuple(each for each in self._fleet.settings if each.relieves)):
            yield RelieveSettings(reliefs)
        if self._fleet.users:
            yield SetUsers(tuple(self._fleet.users))

    def _resets(self) -> Iterator[Step]:
        """A setting that matches the file may be the relief of an interrupted run."""
        settings = (*self._fleet.settings, *map(Change, self._fleet.matching_settings))
        if settings and self._goal.resets:
            yield ResetSettings(settings)

    def _is_new(self, name: str) -> bool:
        return self._fleet.hosts[name].address not in self._member_hosts() and not self._stale(name)

    def _can_await_trial(self, name: str, *, needs_nodes: bool) -> bool:
        """Whether it has processes to restart, and the restart of another host does not need its files."""
        host = self._fleet.hosts[name]
        answering = {each.name for each in host.units if each.answers and not each.is_removed}
        is_whole = len(answering) == len(host.units) and not self._has_surplus_routers(name)
        is_whole &= all(each.answers for at, each in self._members.items() if at.host == host.address)
        gets_nodes = any(each.kind == "node" and each.unit not in answering for each in self._wanted[name])
        return bool(self._stale(name)) and is_whole and not (needs_nodes and gets_nodes)

    def _rollout(self, hosts: Sequence[str], later: Sequence[str]) -> Iterator[Step]:
        """One host restarts before the `later` ones get their files, with which a reboot might fail."""
        waiting = [name for name in later if any(self._installs(name))]
        stale = [name for name in hosts if self._stale(name)]
        trial = min(stale, key=lambda name: (-len(self._stale_kinds(name)), name in waiting), default="")

        others = [name for name in waiting if name != trial]
        yield from self._installs(trial) if trial in waiting else ()
        if others:
            yield from self._restarts([trial])
            yield from self._installs(*others)
        yield from self._reloads(later)
        yield from self._restarts([name for name in stale if name != trial or not others])

    def _stale_kinds(self, name: str) -> set[str]:
        return {each.kind for each in self._stale(name)}

    def _reloads(self, hosts: Sequence[str], *, needing_room: bool | None = None) -> Iterator[Step]:
        """`needing_room`: only the changes that do so, or only the others."""
        due = {
            unit.address: changes
            for unit in self._staying(*hosts)
            if not unit.is_stale
            and (changes := {each for each in unit.changes if needing_room in (None, each.needs_room)})
        }
        if due:
            yield Reload(tuple(due), frozenset().union(*due.values()))

    def _reliefs(self) -> Iterator[Step]:
        nodes = (each for host in self._fleet.hosts.values() for each in host.units if each.kind == "node")
        due = {
            unit.address: changes
            for unit in nodes
            if unit.is_stale or unit.address not in self._nodes
            if (changes := {each for each in unit.changes if each.relieves})
        }
        if due:
            yield Relieve(tuple(due), frozenset().union(*due.values()))

    def _restarts(self, hosts: Sequence[str]) -> Iterator[Step]:
        if units := self._stale(*hosts):
            changes = frozenset(each for unit in units for each in unit.changes)
            yield Restart(tuple(each.address for each in units), changes)

    def _installs(self, *hosts: str) -> Iterator[Step]:
        for name in hosts:
            yield from self._install(name)

    def _install(self, name: str) -> Iterator[Step]:
        host = self._fleet.hosts[name]
        wanted = {each.unit for each in self._wanted[name]}
        if removed := tuple(each.name for each in host.units if each.is_removed and each.name in wanted):
            yield Clear(name, removed)

        running = {each.name for each in host.units if each.runs and not each.is_removed}
        starts = [
            f"start {each.unit.removesuffix('.service')}"
            for each in self._wanted[name]
            if each.unit not in running
        ]
        if not host.units:
            yield Provision(
                name, (*(each for each in host.differences if each.startswith("version")), *starts)
            )
        elif host.differences or starts:
            yield Provision(name, (*host.differences, *starts))

    def _staying(self, *hosts: str) -> Iterator[Unit]:
        for name in hosts:
            wanted = {each.unit for each in self._wanted[name]}
            yield from (each for each in self._fleet.hosts[name].units if each.name in wanted)

    def _stale(self, *hosts: str) -> list[Unit]:
        return [each for each in self._staying(*hosts) if each.is_stale and not each.is_removed]

    def _removals(self) -> tuple[list[Step], list[Step]]:
        """Those of members that do not answer, and the others."""
        members = self._members
        lost: list[Step] = []
        leaving: list[Step] = []
        for address in sorted({at.host for at in members} - self._addresses):
            is_lost = not all(each.answers for at, each in members.items() if at.host == address)
            (lost if is_lost else leaving).append(RemoveHost(address, is_lost))

        nodes = (at for at, each in members.items() if each.kind == "node" and at.host in self._addresses)
        if surplus := tuple(sorted(at for at in nodes if at not in self._nodes)):
            (leaving if all(members[at].answers for at in surplus) else lost).append(RemoveNodes(surplus))
        return lost, leaving

    def _has_surplus_routers(self, name: str) -> bool:
        address = self._fleet.hosts[name].address
        listed = sum(each.kind == "router" for at, each in self._members.items() if at.host == address)
        return listed > sum(each.kind == "router" for each in self._wanted[name])

    def _clearings(self) -> Iterator[Step]:
        for name, host in self._fleet.hosts.items():
            if name in self._wanted:  # provisioning stops its surplus routers
                units = [
                    each for each in host.units if each.kind == "node" and each.address not in self._nodes
                ]
            else:  # unless the file only has another name for it
                units = [] if host.address in self._addresses else list(host.units)
            if units:
                yield Clear(name, tuple(each.name for each in units))
        yield from map(DropFolder, self._former)

    def _take_over(self) -> Iterator[Step]:
        host = self._goal.source_host
        if self._fleet.source is Source.NONE:
            return
        if self._has_switched():
            if self._awaits_stop() and self._goal.switches:
                yield StopSource(host)
            return

        if not self._follows():
            yield Follow()
        if not self._goal.switches:
            return

        if self._is_source_host_deferred():
            yield from self._installs(host)
        yield Switch(host)

    def awaits_switch(self) -> bool:
        return self._fleet.source is not Source.NONE and not self._has_switched() and not self._goal.switches

    def waiting(self) -> list[str]:
        return [self._goal.source_host] if self.awaits_switch() and self._is_source_host_deferred() else []

    # --- facts ---------------------------------------------------------------------------------------

    def _may_regain_majority(self) -> bool:
        """If all members answer here, a parameter may keep them apart, and the file may mend that."""
        if self._cluster is None or not self._cluster.no_majority:
            return False
        has_changes = any(each.changes or each.is_stale for each in self._staying(*self._wanted))
        return has_changes and all(each.answers for each in self._members.values() if each.votes)

    def _down(self) -> tuple[tuple[str, str], ...]:
        units = ((name, each) for name in self._wanted for each in self._fleet.hosts[name].units)
        return tuple((name, each.name) for name, each in units if each.is_down)

    def _member_hosts(self) -> set[str]:
        return {at.host for at in self._members}

    def _is_skipped(self, name: str) -> bool:
        """Whether it is an application's host that is off."""
        is_needed = name in self._voting or (name == self._goal.source_host and not self._has_switched())
        return self._fleet.hosts[name].is_off and not self._has_running_member(name) and not is_needed

    def _has_running_member(self, name: str) -> bool:
        address = self._fleet.hosts[name].address
        return any(each.answers for at, each in self._members.items() if at.host == address)

    def _new_application_host(self) -> str:
        """One that has no router yet; '' if there is none."""
        names = (each.host for each in self._goal.members if each.local_port)
        hosts = self._fleet.hosts
        return next((name for name in names if not (hosts[name].units or hosts[name].obstacle)), "")

    def _awaits_stop(self) -> bool:
        return bool(self._goal.source_host) and self._fleet.source is Source.FENCED and self._has_switched()

    def _follows(self) -> bool:
        return self._cluster is not None and self._cluster.follow_mode == "following"

    def _is_source_host_deferred(self) -> bool:
        """Its router would take the port if the source restarted, so it comes only just before the switch."""
        name = self._goal.source_host
        if not name or name in self._voting or self._has_switched():
            return False
        return not self._fleet.hosts[name].units

    def _has_switched(self) -> bool:
        if self._cluster is None or self._follows():
            return False
        if self._fleet.source in (Source.WRITABLE, Source.LOCKED):
            return False
        if not (self._cluster.has_keys or self._fleet.source_is_empty):  # it was never copied
            return False

        name = self._goal.source_host
        is_deferred = name and name not in self._voting  # only a run with --switch gives it a router
        return not is_deferred or self._fleet.hosts[name].address in self._member_hosts()
