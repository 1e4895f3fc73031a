"""A simulated fleet for the planner: hosts with files and processes, a cluster, and a source.

Each step is a series of small effects, so a run can end between any two. A step asserts what its real
operation needs, and `check` asserts what must hold at every moment.
"""

from dataclasses import dataclass, field
from functools import cached_property

from client.topology import Address
from deploy.apply import steps
from deploy.apply.facts import Cluster, Fleet, Goal, Host, Process, Source, Unit
from deploy.machines.layout import Layout, Member
from gossip.shape import Shape


@dataclass
class Wish:
    """A file. `revision` stands for its parameters and its wheel."""

    layout: Layout
    shape: Shape
    revision: int = 0
    source_host: str = ""
    has_source: bool = False

    @cached_property
    def members(self):
        return self.layout.members({host: host for host in self.layout.hosts})

    def goal(self, *, switches):
        return Goal(self.members, self.shape, self.source_host, switches and self.has_source)


@dataclass
class Installed:
    member: Member
    files: tuple
    started_with: tuple | None = None
    is_removed: bool = False


@dataclass
class World:
    installed: dict[Address, Installed] = field(default_factory=dict)
    folders: set[str] = field(default_factory=set)
    off: set[str] = field(default_factory=set)
    members: dict[Address, Member] = field(default_factory=dict)
    copies: set[Address] = field(default_factory=set)  # the nodes with a role
    is_formed: bool = False
    shape: Shape | None = None
    follow_mode: str = "none"
    has_keys: bool = False
    source: Source = Source.NONE
    restarts: int = 0

    def answers(self, at):
        unit = self.installed.get(at)
        return at.host not in self.off and unit is not None and unit.started_with is not None

    def on(self, host):
        return {at: each for at, each in self.installed.items() if at.host == host}

    def has_majority(self):
        voting = {at.host for at, each in self.members.items() if each.is_on_voting_host}
        return 2 * len({at.host for at in self.members if self.answers(at)} & voting) > len(voting)

    def check(self):
        assert all(at in self.installed or at.host in self.off for at in self.copies), "a copy is deleted"
        assert self.source is not Source.SILENT or self.has_keys, "the source has stopped before its copy"

    # --- looking

    def look(self, wish):
        hosts = {host: self._host(host, wish) for host in (*wish.layout.hosts, *sorted(self.folders))}
        source = self.source if wish.has_source else Source.NONE
        if not (self.is_formed and any(map(self.answers, self.members))):
            return Fleet(hosts, source=source)

        members = {
            at: Process(each.kind, self.answers(at), each.is_on_voting_host)
            for at, each in self.members.items()
        }
        trouble = "" if self.has_majority() else "no majority"
        return Fleet(hosts, Cluster(members, self.shape, trouble, self.follow_mode, self.has_keys), source)

    def _host(self, host, wish):
        if host in self.off:
            return Host(host, "it is off", is_off=True)

        wanted = {each.address: files_of(each, wish) for each in wish.members if each.address.host == host}
        here = self.on(host)
        units = [
            Unit(
                each.member.unit, each.member.kind, at, self.answers(at), self.answers(at),
                self.answers(at) and each.started_with != wanted.get(at),
                each.is_removed and self.answers(at),
            )
            for at, each in here.items()
        ]  # fmt: skip
        differs = any(at not in here or here[at].files != files for at, files in wanted.items())
        differs |= bool(wanted) and any(
            each.member.kind == "router" for at, each in here.items() if at not in wanted
        )
        return Host(host, differences=["configuration"] * differs, units=units)

    # --- acting

    def effects(self, step, wish):
        """Yields after each effect."""
        match step:
            case steps.Provision(host):
                yield from self._provision(host, wish)
            case steps.Restart():
                yield from self._restart(wish)
            case steps.RemoveHost(host):
                yield from self._remove({at for at in self.members if at.host == host}, wish)
            case steps.RemoveNodes(addresses):
                yield from self._remove(set(addresses), wish)
            case steps.ForgetRouters():
                for at in [at for at in self.members if at not in self.installed and at.host not in self.off]:
                    del self.members[at]
                    yield
            case steps.Clear(host, units):
                for at in [at for at, each in self.on(host).items() if each.member.unit in units]:
                    assert at not in self.members, "a member is cleared"
                    del self.installed[at]
                    yield
            case steps.DropFolder(host):
                assert host in self.off or not self.on(host), "a host is forgotten with its processes"
                self.folders.remove(host)
            case steps.Scale():
                yield from self._reshape(set(), wish)
            case _:
                yield from self._take_over(step, wish)
        yield

    def _provision(self, host, wish):
        assert host not in self.off
        wanted = {each.address: each for each in wish.members if each.address.host == host}
        for at in [
            at for at, each in self.on(host).items() if each.member.kind == "router" and at not in wanted
        ]:
            del self.installed[at]
            yield
        for at, member in wanted.items():
            unit = self.installed.setdefault(at, Installed(member, ()))
            unit.member = member
            unit.files = files_of(member, wish)
        yield
        for at in wanted:
            if not self.answers(at):
                self._start(at)
                yield

    def _start(self, at):
        unit = self.installed[at]
        unit.started_with = unit.files
        if not unit.is_removed:
            self.members[at] = unit.member

    def _restart(self, wish):
        assert self.is_formed
        for member in wish.members:
            at = member.address
            if self.answers(at) and self.installed[at].started_with != files_of(member, wish):
                voters = [at for at, each in self.members.items() if each.is_on_voting_host]
                assert [at for at in voters if not self.answers(at)] == [], "a member is down"
                self.installed[at].started_with = None
                self.restarts += 1
                yield
                self._start(at)
                yield

    def _remove(self, leaving, wish):
        assert self.is_formed
        assert leaving
        yield from self._reshape(leaving, wish)
        for at in sorted(leaving):
            del self.members[at]
            if at in self.installed:
                self.installed[at].is_removed = True
            yield

    def _reshape(self, leaving, wish):
        assert self.has_majority()
        nodes = [at for at, each in self.members.items() if each.kind == "node" and at not in leaving]
        able = sorted(filter(self.answers, nodes))
        assert len(able) >= wish.shape.nodes, "the shape lacks nodes"
        self.is_formed = True
        self.shape = None
        yield
        self.copies = set(able[: wish.shape.nodes])
        yield
        self.shape = wish.shape

    def _take_over(self, step, wish):
        match step:
            case steps.Follow():
                assert (self.shape, self.has_keys, self.source) == (wish.shape, False, Source.WRITABLE)
                self.follow_mode = "following"
                self.has_keys = True
            case steps.Switch():
                assert self.follow_mode == "following"
                assert not wish.source_host or self.on(wish.source_host), "the applications have no router"
                self.follow_mode = "none"
                self.source = Source.FENCED
                if step.host:
                    yield
                    self.source = Source.SILENT
            case steps.StopSource():
                assert (self.follow_mode, self.source) == ("none", Source.FENCED)
                self.source = Source.SILENT

    def recover(self):
        """What systemd does by itself: it starts a process that a restart has ended."""
        for at, unit in self.installed.items():
            if at in self.members and unit.started_with is None and at.host not in self.off:
                self._start(at)


def files_of(member, wish):
    return wish.revision, member.local_port, member.is_on_voting_host, member.own_port
