"""Compares the `user` lines of a redis.conf with the cluster's users, which ACL SETUSER may have changed."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from client.call import call_ok
from client.errors import Failed
from client.login import MEMBER_USER
from deploy.local.access.password import read_password, shared_config
from node.config.config_file import ConfigFile, UnreadableFile

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.local.plan import ClusterPlan
    from node.config.config import Config


async def users_at(address: Address) -> dict[str, str]:
    """The clients' users by name, each as `NAME RULES`. Raises Failed."""
    reply = await call_ok(address, "ACL", "LIST")
    assert isinstance(reply, list)
    lines = [each.decode(errors="surrogateescape") for each in reply if isinstance(each, bytes)]
    users = {line.split()[1]: line.removeprefix("user ") for line in lines}
    users.pop(MEMBER_USER, None)
    return users


def default_in(aclfile: str) -> str | None:
    """The line of the user `default`, or ''. None if the file cannot be read, which the processes report."""
    try:
        lines = ConfigFile.read(Path(aclfile)).lines
    except UnreadableFile:
        return None
    return next((line for line in lines if line.split()[:2] == ["user", "default"]), "")


def config_of_members(plan: ClusterPlan, *changes: str) -> Config:
    """The shared configuration, with the password of --auth. Raises ConfigError or OSError."""
    password = f"requirepass={read_password(plan.directory)}"
    return shared_config(plan.directory, [password, *plan.settings, *changes])


def users_in(config: Config) -> dict[str, str]:
    """What `users_at` finds at a process that has only this configuration. Raises Failed for a wrong rule."""
    # These load the whole engine, which most launchers never need.
    from node.acl.rules import Account, CommandCatalogue, RuleError, joined_selectors  # noqa: PLC0415
    from node.acl.users import RULE_FOR_ABSENT  # noqa: PLC0415
    from node.commands import all_commands  # noqa: PLC0415

    catalogue = CommandCatalogue(list(all_commands()), lambda _: 0)
    all_channels = config.text("acl-pubsub-default") == "allchannels"
    accounts = {"default": Account.default()}
    for line in config.user_lines:
        name, *rules = RULE_FOR_ABSENT.sub("", line).split()
        try:
            accounts[name] = Account(name, all_channels=all_channels).changed(
                joined_selectors(rules), catalogue
            )
        except RuleError as error:
            raise Failed(f"user {name}: {error}") from None

    if (password := config.text("requirepass")) and not accounts["default"].passwords:
        accounts["default"] = accounts["default"].changed([f">{password}"], catalogue)
    return {name: f"{name} {each.describe()}" for name, each in accounts.items() if name != MEMBER_USER}
