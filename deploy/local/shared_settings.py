"""Turns the user's configuration into the settings that all processes of a local cluster share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from deploy.local.plan import last_settings
from node.config.config import ConfigError

if TYPE_CHECKING:
    from node.config.config import Config


def settings_of(config: Config) -> tuple[str, ...]:
    """The file's shared parameters, as `name=value`.

    Raises:
        ConfigError: the file defines users. Without them the cluster could be open to everybody.
    """
    if names := [line.split()[0] for line in config.user_lines if not _changes_nothing(line, config)]:
        raise ConfigError(
            f"{config.file}: a local cluster takes no user lines ({', '.join(names)}). Remove them, set"
            " requirepass, and create the users with ACL SETUSER once it runs"
        )
    return config.shared()


def with_changes(before: Sequence[str], changes: Sequence[str]) -> tuple[str, ...]:
    """A cluster's settings after `changes`. Those that the changes do not name stay."""
    # The last value wins. Earlier ones stay, because client-output-buffer-limit may be set in parts.
    return (*(each for each in before if each not in changes), *reversed(dict.fromkeys(reversed(changes))))


def without_member_login(settings: Sequence[str]) -> tuple[str, ...]:
    """Removes a `masterauth` that only repeats `requirepass`, so that it follows a change of that."""
    last = last_settings(settings)
    if last.get("masteruser") or last.get("masterauth") != last.get("requirepass"):
        return tuple(settings)
    return tuple(each for each in settings if "masterauth" not in last_settings([each]))


def with_member_login(settings: Sequence[str]) -> tuple[str, ...]:
    """Adds `masterauth` to a lone `requirepass`, because the launcher and the members must log in too."""
    last = last_settings(settings)
    if last.get("requirepass") and not (last.get("masterauth") or last.get("primaryauth")):
        return (*settings, f"masterauth={last['requirepass']}")
    return tuple(settings)


def _changes_nothing(line: str, config: Config) -> bool:
    """Whether the line describes `default` as it is anyway. Redis's CONFIG REWRITE writes such a line."""
    from node.acl.rules import Account, CommandCatalogue, RuleError  # noqa: PLC0415  loads the engine

    name, *rules = line.split()
    catalogue, usual = CommandCatalogue((), lambda _: 0), Account.default()
    try:
        described = Account(name).changed(rules, catalogue).describe()
    except RuleError:  # also for any single command, which the empty catalogue lacks
        return False
    password = config.text("requirepass")
    protected = usual.changed([f">{password}"], catalogue) if password else usual
    return name == usual.name and described in (usual.describe(), protected.describe())
