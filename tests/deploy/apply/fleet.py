"""A simulated fleet for the planner: hosts with files and processes, a cluster, and a source.

Each step is a series of small effects, so a run can end between any two. A step asserts what its real
operation needs, and `check` asserts what must hold at every moment.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property

from client.topology import Address
from deploy.apply import steps
from deploy.apply.facts import GOSSIP_KEYS, Change, Cluster, Fleet, Goal, Host, Process, Source, Unit
from deploy.apply.generations import Generation, Standing, following, newest, standing
from deploy.apply.user_drift import FileUsers, User, unsettled, user_changes
from deploy.machines.layout import Layout, Member
from gossip.shape import Shape

BROKEN = -1  # a revision with which no process starts
HARMFUL = 9  # a value with which a node takes no write, and so no slot


class Stuck(Exception):
    """A step has failed."""


@dataclass
class Wish:
    """A file and its secrets.

    `revision` stands for its wheel and the parameters that need a restart, and `value` for the others.
    """

    layout: Layout
    shape: Shape
    revision: int = 0
    source_host: str = ""
    has_source: bool = False
    value: int = 0
    password: int = 0
    keys: tuple[str, ...] = ("key",)

    @cached_property
    def members(self):
        return self.layout.members({host: host for host in self.layout.hosts})

    def goal(self, *, switches, resets=False):
        return Goal(self.members, self.shape, self.source_host, switches and self.has_source, resets)


@dataclass(frozen=True)
class Files:
    """`start`: what a process reads only then."""

    start: tuple
    value: int
    password: int
    keys: tuple[str, ...]


@dataclass
class Installed:
    """`loaded`: what its process has; None while it has none."""

    member: Member
    files: Files
    loaded: Files | None = None
    is_removed: bool = False


@dataclass
class Directory:
    """A workstation's. `last`: what a run has last written into it."""

    last: Wish | None = None
    folders: set[str] = field(default_factory=set)
    generation: Generation | None = None
    earlier_users: Sequence[FileUsers] = ()

    def copy(self):
        return replace(self, folders=set(self.folders))


@dataclass
class World:
    installed: dict[Address, Installed] = field(default_factory=dict)
    directory: Directory = field(default_factory=Directory)  # of the workstation that is in use
    held: dict[str, Directory] = field(default_factory=dict)  # the state on each host
    off: set[str] = field(default_factory=set)
    members: dict[Address, Member] = field(default_factory=dict)
    copies: set[Address] = field(default_factory=set)  # the nodes with a role
    is_formed: bool = False
    shape: Shape | None = None
    follow_mode: str = "none"
    has_keys: bool = False
    source: Source = Source.NONE
    setting: int | None = None  # overrides the files' value
    stored_password: int | None = None  # and their password
    could_vote: bool = False  # when the run began
    restarts: int = 0

    def answers(self, at):
        unit = self.installed.get(at)
        return at.host not in self.off and unit is not None and unit.loaded is not None

    def on(self, host):
        return {at: each for at, each in self.installed.items() if at.host == host}

    def has_majority(self):
        voting = {at.host for at, each in self.members.items() if each.is_on_voting_host}
        return 2 * len({at.host for at in self.members if self.answers(at)} & voting) > len(voting)

    def check(self):
        assert all(at in self.installed or at.host in self.off for at in self.copies), "a copy is deleted"
        assert self.source is not Source.SILENT or self.has_keys, "the source has stopped before its copy"

        # A process may start from its files at any moment.
        units = [
            self.installed[at] for at in self.members if at in self.installed and at.host not in self.off
        ]
        rings = {each.keys for unit in units for each in (unit.files, unit.loaded) if each}
        assert all(one[0] in other for one in rings for other in rings), "members cannot read each other"

    def hosts_with(self, revision):
        return {at.host for at, each in self.installed.items() if each.files.start[0] == revision}

    def passwords(self):
        """Those that the running members ask for."""
        own = {self.installed[at].loaded.password for at in self.members if self.answers(at)}
        return own if self.stored_password is None else {self.stored_password}

    # --- the hosts' state

    def _reached(self, wish):
        return [host for host in {*wish.layout.hosts, *self.directory.folders} if host not in self.off]

    def _generations(self, wish):
        return [self.held[host].generation for host in self._reached(wish) if host in self.held]

    def is_older(self, wish):
        return standing(self.directory.generation, self._generations(wish)) is not Standing.CURRENT

    def fetch(self, wish):
        latest = newest(self.directory.generation, self._generations(wish))
        self.directory = next(each for each in self.held.values() if each.generation == latest).copy()

    def begin(self, wish, fleet):
        """What a run writes before its first step."""
        self.could_vote = self.is_formed and self.has_majority()
        directory = self.directory
        held = self._generations(wish)
        reserved = max((each.number for each in held), default=0)  # test_generations.py interrupts this
        directory.generation = following(directory.generation, held, reserved, repr(wish), "name")
        directory.earlier_users = fleet.earlier_users
        directory.last = wish
        directory.folders |= wish.layout.hosts.keys()
        self.held |= {host: directory.copy() for host in self._reached(wish) if host in wish.layout.hosts}

    # --- looking

    def look(self, wish):
        is_seen = self.is_formed and any(map(self.answers, self.members))
        names = (*wish.layout.hosts, *sorted(self.directory.folders))
        hosts = {host: self._host(host, wish, is_seen) for host in names}
        fleet = Fleet(hosts, source=self.source if wish.has_source else Source.NONE, keys=wish.keys)
        earlier, wanted = self._earlier_users(), users_with(wish.password)
        if not is_seen:
            return replace(fleet, earlier_users=unsettled(earlier, wanted, members_match=False))

        members = {
            at: Process(each.kind, self.answers(at), each.is_on_voting_host)
            for at, each in self.members.items()
        }
        trouble = "" if self.has_majority() else "no majority"
        cluster = Cluster(members, self.shape, trouble, self.follow_mode, self.has_keys)
        settings = [] if self.setting in (None, wish.value) else [value_change(self.setting, wish.value)]
        users = list(user_changes([users_with(each).by_name for each in self.passwords()], wanted, earlier))
        kept = unsettled(earlier, wanted, members_match=not users)
        matching = ["value"] * (self.setting == wish.value)
        return replace(
            fleet,
            cluster=cluster,
            settings=settings,
            matching_settings=matching,
            users=users,
            earlier_users=kept,
        )

    def _earlier_users(self):
        files = [each.files for at, each in self.installed.items() if at.host not in self.off]
        passwords = {each.password for each in (*files, self.directory.last) if each}
        return [*self.directory.earlier_users, *map(users_with, sorted(passwords))]

    def _host(self, host, wish, is_seen):
        if host in self.off:
            return Host(host, "it is off", is_off=True)

        wanted = {each.address: files_of(each, wish) for each in wish.members if each.address.host == host}
        here = self.on(host)
        units = [self._unit(at, wanted.get(at), wish, is_seen) for at in here]
        differs = any(at not in here or here[at].files != files for at, files in wanted.items())
        differs |= bool(wanted) and any(
            each.member.kind == "router" for at, each in here.items() if at not in wanted
        )
        return Host(host, differences=["configuration"] * differs, units=units)

    def _unit(self, at, wanted, wish, is_seen):
        installed = self.installed[at]
        member, loaded = installed.member, installed.loaded
        if loaded is None:
            return Unit(member.unit, member.kind, at, runs=False, answers=False)

        changes = []
        if wanted and is_seen and at in self.members:
            changes += [value_change(loaded.value, wanted.value)] * (loaded.value != wanted.value)
            changes += [Change(GOSSIP_KEYS, repr(loaded.keys), repr(wanted.keys))] * (
                loaded.keys != wanted.keys
            )
        elif is_seen and at in self.members and loaded.value > wish.value:
            changes.append(value_change(loaded.value, wish.value))
        return Unit(
            member.unit, member.kind, at, is_stale=wanted is None or loaded.start != wanted.start,
            is_removed=installed.is_removed, changes=tuple(changes), keys=loaded.keys,
        )  # fmt: skip

    # --- acting

    def effects(self, step, wish):
        """Yields after each effect."""
        match step:
            case steps.Provision(host):
                yield from self._provision(host, wish)
            case steps.Reload():
                yield from self._reload(step, wish)
            case steps.Relieve(addresses):
                yield from self._relieve(addresses, wish)
            case steps.Restart(addresses):
                yield from self._restart(addresses, wish)
            case steps.SetUsers() | steps.RelieveSettings() | steps.ResetSettings():
                self._vote(step, wish)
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
                self.directory.folders.remove(host)
            case steps.Scale():
                yield from self._reshape(set(), wish)
            case _:
                yield from self._take_over(step, wish)
        yield

    def _vote(self, step, wish):
        assert self.has_majority()
        match step:
            case steps.SetUsers((change,)):
                self.stored_password = int(change.command[-1].removeprefix("#"))
            case steps.RelieveSettings((change,)):
                self.setting = int(change.after)
            case steps.ResetSettings():
                values = {self.installed[at].loaded.value for at in self.members if self.answers(at)}
                assert values == {wish.value}, "a member falls back on an old value"
                self.setting = None

    def _provision(self, host, wish):
        assert host not in self.off
        wanted = {each.address: each for each in wish.members if each.address.host == host}
        for at in [
            at for at, each in self.on(host).items() if each.member.kind == "router" and at not in wanted
        ]:
            del self.installed[at]
            yield
        for at, member in wanted.items():
            unit = self.installed.setdefault(at, Installed(member, files_of(member, wish)))
            unit.member = member
            unit.files = files_of(member, wish)
        yield
        for at in wanted:
            if not self.answers(at):
                if self.could_vote:
                    assert self.passwords() == {wish.password}, "clients get in at some members only"
                self._start(at)
                yield

    def _start(self, at):
        unit = self.installed[at]
        if unit.files.start[0] == BROKEN:
            raise Stuck
        unit.loaded = unit.files
        if not unit.is_removed:
            self.members[at] = unit.member

    def _reload(self, step, wish):
        names = {each.name for each in step.changes}
        for at in step.addresses:
            unit = self.installed[at]
            assert unit.files == files_of(unit.member, wish), "it reloads its old files"
            if "value" in names:
                unit.loaded = replace(unit.loaded, value=unit.files.value)
            if GOSSIP_KEYS in names:
                unit.loaded = replace(unit.loaded, keys=unit.files.keys)
            yield

    def _relieve(self, addresses, wish):
        for at in addresses:
            self.installed[at].loaded = replace(self.installed[at].loaded, value=wish.value)
            yield

    def _restart(self, addresses, wish):
        assert self.is_formed
        for at in addresses:
            unit = self.installed[at]
            assert unit.files == files_of(unit.member, wish), "it restarts with its old files"
            voters = [at for at, each in self.members.items() if each.is_on_voting_host]
            assert [at for at in voters if not self.answers(at)] == [], "a member is down"
            unit.loaded = None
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
        if self.could_vote and wish.value != HARMFUL and all(map(self.answers, leaving)):
            values = (
                {self.installed[at].loaded.value for at in able} if self.setting is None else {self.setting}
            )
            assert HARMFUL not in values, "it scales before it mends"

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
            if at in self.members and unit.loaded is None and at.host not in self.off:
                with suppress(Stuck):
                    self._start(at)


def files_of(member, wish):
    start = wish.revision, member.local_port, member.is_on_voting_host, member.own_port
    return Files(start, wish.value, wish.password, wish.keys)


def value_change(before, after):
    return Change("value", str(before), str(after), needs_room=after > before, relieves=after < before)


def users_with(password):
    return FileUsers({"default": User(frozenset({f"#{password}"}), ())}, describes_default=False)
