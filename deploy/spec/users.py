"""The users of a local cluster: those that its configuration defines, and those that it has."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from client.call import call_ok
from client.errors import Failed
from client.login import MEMBER_USER
from deploy.local.access.password import password_settings, shared_config
from deploy.local.member_states import from_readable_states, registers_in
from deploy.spec.settings import USER, by_key, with_changes
from gossip.topology import USER_PREFIX
from node.acl.rules import Account, CommandCatalogue, RuleError
from node.acl.user_lines import OF_SHARDS, lines_by_name, read_aclfile, read_users
from node.acl.user_lists import all_users
from node.config.config_file import split_rules
lazy from node.commands import all_commands  # the whole engine, which few launchers need

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.spec.plan import ClusterPlan
    from node.config.config import Config


async def users_at(address: Address) -> dict[str, str]:
    """The clients' users by name, each as `NAME RULES`. Raises Failed."""
    reply = await call_ok(address, "ACL", "LIST")
    assert isinstance(reply, list)
    lines = [each.decode(errors="surrogateescape") for each in reply if isinstance(each, bytes)]
    users = {split_rules(line)[1]: line.removeprefix("user ") for line in lines}
    users.pop(MEMBER_USER, None)
    return users


def stored_users(plan: ClusterPlan) -> dict[str, str]:
    """The newest rules in the readable state files, by name; '' for a deleted user."""
    registers = [each for found in from_readable_states(plan, registers_in) for each in found.items()]
    registers.sort(key=lambda each: each[1].version)
    users = (each for each in registers if each[0].startswith(USER_PREFIX))
    return all_users({name.removeprefix(USER_PREFIX): str(value.data or "") for name, value in users})


def configured_lines(plan: ClusterPlan) -> tuple[Sequence[str], str]:
    """The `user` lines, and the aclfile that has them or ''. Raises Failed if that cannot be read."""
    aclfile = config_of_members(plan).text("aclfile")
    if not Path(aclfile).is_absolute():  # with a relative path, each process has a file of its own
        return list(lines_in(plan.settings).values()), ""
    try:
        return read_aclfile(Path(aclfile)), aclfile
    except RuleError as error:
        raise Failed(
            f"aclfile: {error}. Restore it, or create an empty file to start without users"
        ) from None


def configured_users(plan: ClusterPlan) -> dict[str, str]:
    """What `users_at` finds before any command. Raises Failed, ConfigError or OSError."""
    config = config_of_members(plan)
    lines, aclfile = configured_lines(plan)
    if not aclfile:  # processes.conf may define further users
        lines = [f"user {line}" for line in config.user_lines]
    return users_in(config, lines, aclfile or "the configuration")


def default_in(aclfile: str) -> str | None:
    """The line of the user `default`, or ''. None if the file cannot be read, which the processes report."""
    try:
        lines = read_aclfile(Path(aclfile))
    except RuleError:
        return None
    return next((line for line in lines if split_rules(line)[:2] == ["user", "default"]), "")


def config_of_members(plan: ClusterPlan, *changes: str) -> Config:
    """The shared configuration, with the password of --auth. Raises ConfigError or OSError."""
    return shared_config(plan.directory, [*password_settings(plan.directory), *plan.settings, *changes])


def keeps_out(rules: str) -> bool:
    """Whether a user with these rules is off, or needs a password. The last rule of each kind counts."""
    words = split_rules(rules.lower())
    switches = [each for each in words if each in ("on", "off", "reset")]
    passwords = [each for each in words if each in ("nopass", "resetpass", "reset") or each[0] in ">#"]
    return bool(words) and (switches[-1:], passwords[-1:]) != (["on"], ["nopass"])


def with_one_aclfile(plan: ClusterPlan) -> tuple[str, ...]:
    """The settings, with an absolute path if all processes find the aclfile in the current directory."""
    name = plan.values.get("aclfile", "")
    has_own = any((plan.process_directory(each) / name).is_file() for each in plan.processes())
    if has_own or not Path(name).is_file():
        return plan.settings
    return with_changes(plan.settings, [f"aclfile={Path(name).absolute()}"])


def lines_in(settings: Sequence[str]) -> dict[str, str]:
    """The `user` lines among these settings, as from `lines_by_name`."""
    return lines_by_name(f"user {line}" for key, line in by_key(settings).items() if key.startswith(USER))


def users_in(config: Config, lines: Sequence[str], where: str) -> dict[str, str]:
    """What `users_at` finds at a process that has only these lines. Raises Failed for a wrong rule."""
    catalogue = CommandCatalogue((), lambda _: 0)
    if lines:
        catalogue = CommandCatalogue(list(all_commands()), lambda _: 0, OF_SHARDS)
    try:
        accounts = {"default": Account.default()} | read_users(lines, where, config, catalogue)
    except RuleError as error:
        raise Failed(str(error)) from None

    if (password := config.text("requirepass")) and accounts["default"].nopass:
        accounts["default"] = accounts["default"].changed([f">{password}"], catalogue)
    return {name: f"{name} {each.describe()}" for name, each in accounts.items() if name != MEMBER_USER}
