"""Asks the running members what they have, and compares that with their new files. It changes nothing."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from client.call import Refused
from client.errors import Failed
from client.inspection.discovery import BUSY_TIMEOUT_MS
from client.inspection.node_view import NodeView, Views, ask_each, observe_all
from client.resp import as_bytes
from client.settings import changed_at, check_at, configured_at, own_parameters, values_at
from client.topology import Address
from deploy.apply.cluster_file import ClusterFile
from deploy.apply.facts import CERTIFICATES, GOSSIP_KEYS, Change, Host, Unit, UserChange
from deploy.apply.parameter_drift import TAKEN_BACK, can_reload, parameter_changes
from deploy.apply.user_drift import FileUsers, User, user_changes
from deploy.local.user_edits import users_at
from deploy.machines.layout import Member
from node.acl.rules import password_digest
from node.acl.users import DEFAULT
from node.config.cluster_parameters import why_not_shared
from node.config.config import Config, ConfigError
from node.config.config_file import ConfigFile
from node.config.redis_conf import BY_ANY_NAME
from node.version import is_at_least


@dataclass(slots=True)
class Comparison:
    """The methods raise Failed, ConfigError or OSError.

    Attributes:
        directory: has the new files.
        seen: the members, at their own addresses.
        settings: the cluster's.
        keys: the ids of the wanted gossip keys.
        wanted_users: the same in each member's file.
        obstacles: the values that a member would refuse.
    """

    file: ClusterFile
    directory: Path
    seen: Views
    settings: Mapping[str, str]
    keys: tuple[str, ...]
    wanted_users: FileUsers
    obstacles: list[str] = field(default_factory=list)

    async def with_changes(self, hosts: Mapping[str, Host]) -> dict[str, Host]:
        """The hosts, with what a reload or a restart would change at each of their processes."""
        units = {unit.address: unit for host in hosts.values() for unit in host.units}
        members = {each.own_address: each for each in self.file.members if each.address in units}

        # The others may not list a process that runs, as behind a firewall. It must not pass for done.
        running = (at for at, each in members.items() if _is_current(units[each.address]))
        unlisted = await observe_all(
            [at for at in running if not isinstance(self.seen.get(at), NodeView)], BUSY_TIMEOUT_MS
        )
        silent = [
            f"cannot compare {at} with the file: {why}"
            for at, why in unlisted.items()
            if isinstance(why, str)
        ]

        async def ask(view: NodeView) -> None:
            try:
                if member := members.get(view.address):
                    units[member.address] = await self._compared(units[member.address], member, view, hosts)
                elif view.address in units and view.role != "router":
                    units[view.address] = replace(units[view.address], changes=await self._reliefs(view))
            except Failed as error:
                silent.append(f"cannot compare {view.address} with the file: {error}")

        await ask_each({**self.seen, **unlisted}, ask)
        self.obstacles += sorted(silent)[:1]
        return {
            name: replace(host, units=[units[each.address] for each in host.units])
            for name, host in hosts.items()
        }

    async def _compared(self, unit: Unit, member: Member, view: NodeView, hosts: Mapping[str, Host]) -> Unit:
        path = self.directory / member.host / "etc" / member.config_name
        try:
            present = await values_at(view)
        except Refused:
            if unit.is_stale or not can_reload(path.read_bytes()):  # its digest covers all of its file
                return unit
            raise

        # What lies under a setting counts, because a reset brings it back. So does a CONFIG SET above it.
        covered = [
            name
            for name, value in self.settings.items()
            if name in BY_ANY_NAME and (name not in self.file.named or present.get(name) == value)
        ]
        if covered:
            present |= await configured_at(view.address, covered)
        wanted = Config.load(path)
        if not self._has_only(wanted.text("requirepass")):  # it would replace the passwords of `default`
            present.pop("requirepass", None)

        changes = [
            replace(each, relieves=False)
            if each.name in self.settings
            else each  # the setting stays in force
            for each in parameter_changes(present, wanted, restarts=unit.is_stale)
        ]
        if not unit.is_stale:
            await self._check(view.address, changes)
        if not unit.is_stale and is_at_least(view.version, (0, 14)):
            changes += map(Change, await changed_at(view.address, TAKEN_BACK))

        keys = keys_of(view)
        changes += self._further_changes(hosts[member.host], view, keys, restarts=unit.is_stale)
        return replace(unit, changes=tuple(changes), keys=keys)

    async def _reliefs(self, leaving: NodeView) -> tuple[Change, ...]:
        changes = parameter_changes(await own_parameters(leaving), self.file.shared, restarts=False)
        return tuple(each for each in changes if each.relieves and each.name not in self.settings)

    def _has_only(self, password: str) -> bool:
        return self.wanted_users.by_name[DEFAULT].passwords == {f"#{password_digest(as_bytes(password))}"}

    async def _check(self, address: Address, changes: Sequence[Change]) -> None:
        shared = (each for each in changes if not why_not_shared(BY_ANY_NAME[each.name]))
        values = {each.name: each.after for each in shared if each.name not in self.settings}
        try:
            if values:
                await check_at(address, values)
        except Refused as error:
            self.obstacles[:1] = [str(error)]

    def _further_changes(
        self, host: Host, view: NodeView, keys: tuple[str, ...], *, restarts: bool
    ) -> Iterator[Change]:
        if keys and keys != self.keys:
            yield Change(GOSSIP_KEYS, ", ".join(keys), ", ".join(self.keys))
        if CERTIFICATES in host.differences:
            yield Change(CERTIFICATES)
        if restarts and self.file.wheel_version not in ("", view.version):
            yield Change("version", view.version, self.file.wheel_version)

    async def users(self, hosts: Mapping[str, Host], earlier: Sequence[FileUsers]) -> list[UserChange]:
        """`earlier`: see `user_changes`."""
        present: dict[Address, Mapping[str, User]] = {}
        errors: list[str] = []

        async def ask(view: NodeView) -> None:
            try:
                listed = await users_at(view.address)
                present[view.address] = {name: User.parse(line) for name, line in listed.items()}
            except Failed as error:
                errors.append(str(error))

        await ask_each(self.seen, ask)
        if errors and not all("NOPERM" in each or "unknown command" in each for each in errors):
            self.obstacles.append(f"cannot compare the users with the file: {min(errors)}")

        # If the owner has taken ACL from the members' login, an edit must fail, and not pass for done.
        told = [present[at] for at in sorted(present)]
        told = told or [each.by_name for each in users_of(host.lines for host in hosts.values())]
        return list(user_changes(told, self.wanted_users, earlier))


def _is_current(unit: Unit) -> bool:
    """Whether it has answered, and neither restarts nor is cleared."""
    return unit.runs and unit.answers and not (unit.is_stale or unit.is_removed)


def users_of(files: Iterable[Sequence[str]]) -> Iterator[FileUsers]:
    """`files`: the lines of members' files."""
    for lines in dict.fromkeys(map(tuple, filter(None, files))):
        with suppress(ConfigError, Failed):  # no member has got its users from such a file
            yield FileUsers.parse(lines)


def keys_of(view: NodeView) -> tuple[str, ...]:
    """The ids of a member's gossip keys; none before 0.14."""
    return tuple(filter(None, view.info.get("grapevine_gossip_keys", "").split(",")))


def lines_of(config: Config) -> Sequence[str]:
    """Those of its file."""
    assert config.file is not None
    return ConfigFile.read(config.file).lines
