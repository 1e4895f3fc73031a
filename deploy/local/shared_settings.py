"""Turns the user's configuration into the settings that all processes of a local cluster share."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from deploy.local.plan import last_settings
from node.config.config import ConfigError

if TYPE_CHECKING:
    from node.config.config import Config


MEMBER_USER: Final = "grapevine-member"
_DEFAULT_USER: Final = "user=default "


def settings_of(config: Config) -> tuple[str, ...]:
    """The file's shared parameters as `name=value`, and its users as `user=NAME RULES` with hashed passwords.

    Raises:
        ConfigError: a user's rules are wrong.
    """
    users = (_described(line, config) for line in config.user_lines)
    return (*config.shared(), *(f"user={each}" for each in users if each))


def without_default_user(changes: Sequence[str], before: Sequence[str]) -> tuple[tuple[str, ...], str]:
    """The changes for a cluster that exists, and a message if one is left out.

    Such a cluster has its user `default` already, and its members may log in as that.
    """
    kept = tuple(each for each in changes if not each.startswith(_DEFAULT_USER) or each in before)
    left_out = "the line for the user default is ignored, because the cluster has that user: use ACL SETUSER"
    return kept, left_out if len(kept) < len(changes) else ""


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
    """Adds `masterauth` to a lone `requirepass`, because the launcher and the members must log in too.

    If the settings change the user `default`, which may then lack a right or a known password, the members
    get a user of their own instead.
    """
    last = last_settings(settings)
    if not last.get("masteruser") and any(each.startswith(_DEFAULT_USER) for each in settings):
        password = secrets.token_hex(32)
        rules = f"on #{hashlib.sha256(password.encode()).hexdigest()} ~* &* +@all"
        return (
            *settings,
            f"user={MEMBER_USER} {rules}",
            f"masteruser={MEMBER_USER}",
            f"masterauth={password}",
        )
    if last.get("requirepass") and not (last.get("masterauth") or last.get("primaryauth")):
        return (*settings, f"masterauth={last['requirepass']}")
    return tuple(settings)


def _described(line: str, config: Config) -> str:
    """The user as ACL LIST shows it; '' for the usual `default`, which Redis's CONFIG REWRITE writes."""
    from node.acl.rules import Account, CommandCatalogue, RuleError, joined_selectors  # noqa: PLC0415  slow
    from node.commands import all_commands  # noqa: PLC0415

    name, *rules = line.split()
    catalogue, usual = CommandCatalogue(all_commands(), lambda _: 0), Account.default()
    try:
        described = Account(name).changed(joined_selectors(rules), catalogue).describe()
    except RuleError as reason:
        raise ConfigError(f"{config.file}: user {name}: {reason}") from None
    password = config.text("requirepass")
    protected = usual.changed([f">{password}"], catalogue) if password else usual
    unchanged = name == usual.name and described in (usual.describe(), protected.describe())
    return "" if unchanged else f"{name} {described}"
