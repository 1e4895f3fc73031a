"""Turns the user's configuration into the settings that all processes of a local cluster share."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER
from deploy.local.plan import last_settings

if TYPE_CHECKING:
    from node.config.config import Config


_LOGIN: Final = frozenset({"masteruser", "masterauth", "primaryuser", "primaryauth"})
_DEFAULT_USER: Final = "user=default "


def settings_of(config: Config) -> tuple[str, ...]:
    """The file's shared parameters as `name=value`, and its users as `user=NAME RULES` with hashed passwords.

    The processes check the rules when they start.
    """
    users = (line for line in config.user_lines if not _changes_nothing(line, config))
    return (*config.shared(), *(f"user={_with_hashes(line)}" for line in users))


def for_existing_cluster(changes: Sequence[str], before: Sequence[str]) -> tuple[tuple[str, ...], str]:
    """The changes that a cluster can take once it exists, and a message if the user should know of the rest.

    Such a cluster has its user `default` already, and its members may log in as that. A login that was
    generated for them stays, unless the changes name both a user and a password.
    """
    kept = [each for each in changes if not each.startswith(_DEFAULT_USER) or each in before]
    left_out = "the line for the user default is ignored, because the cluster has that user: use ACL SETUSER"
    message = left_out if len(kept) < len(changes) else ""

    named = last_settings(changes)
    if last_settings(before).get("masteruser") == MEMBER_USER and not _replaces_login(named, before):
        kept = [each for each in kept if _LOGIN.isdisjoint(last_settings([each]))]
        if not _LOGIN.isdisjoint(named):
            ignored = (
                f"masteruser and masterauth are ignored, because the members log in as {MEMBER_USER}. For"
                f" another password of theirs, set both masteruser={MEMBER_USER} and masterauth"
            )
            message = "; ".join(filter(None, (message, ignored)))
    return tuple(kept), message


def _replaces_login(named: Mapping[str, str], before: Sequence[str]) -> bool:
    """Whether changes name a whole login. One generated for a `user default` line overrides the file's."""
    overrides_a_file = any(each.startswith(f"user={MEMBER_USER} ") for each in before)
    is_whole = {"masteruser", "masterauth"} <= named.keys()
    return is_whole and (named["masteruser"] == MEMBER_USER or not overrides_a_file)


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


def with_member_login(settings: Sequence[str], *, own: bool = False) -> tuple[str, ...]:
    """Adds a login for the launcher and the members. A lone `requirepass` becomes their `masterauth`.

    If the settings change the user `default`, which may then lack a right or a known password, the members
    get a user of their own instead.

    Args:
        own: they also get one unless the settings name a login. This is for a new cluster with a password.
    """
    last = last_settings(settings)
    if last.get("masteruser") != MEMBER_USER and any(each.startswith(_DEFAULT_USER) for each in settings):
        password = secrets.token_hex(32)
        rules = f"on #{_digest(password)} ~* &* +@all"
        return (
            *settings,
            f"user={MEMBER_USER} {rules}",
            f"masteruser={MEMBER_USER}",
            f"masterauth={password}",
        )

    needs_own_user = (own and _LOGIN.isdisjoint(last)) or disables_for_members(settings)
    if needs_own_user:
        return (*settings, f"masteruser={MEMBER_USER}", f"masterauth={secrets.token_hex(32)}")

    has_member_password = last.get("masterauth") or last.get("primaryauth")
    if last.get("requirepass") and not has_member_password:
        return (*settings, f"masterauth={last['requirepass']}")
    return tuple(settings)


def disables_for_members(settings: Sequence[str]) -> bool:
    """Whether the members lose the commands that a proxy's clients lose. A user of their own keeps them."""
    last = last_settings(settings)
    disables = bool(last.get("rename-command")) and last.get("router-mode") == "proxy"
    return disables and last.get("masteruser", "") in ("", "default")


def _with_hashes(line: str) -> str:
    """A user's line with `#HASH` for each `>PASSWORD`, and `!HASH` for each `<PASSWORD`."""
    name, *rules = line.split() or [""]
    marks = {">": "#", "<": "!"}
    return " ".join(
        [name, *(marks[rule[0]] + _digest(rule[1:]) if rule[0] in marks else rule for rule in rules)]
    )


def _digest(password: str) -> str:
    return hashlib.sha256(password.encode(errors="surrogateescape")).hexdigest()


def _changes_nothing(line: str, config: Config) -> bool:
    """Whether the line describes `default` as it is anyway. Redis's CONFIG REWRITE writes such a line."""
    from node.acl.rules import Account, CommandCatalogue, RuleError  # noqa: PLC0415  loads the engine

    name, *rules = line.split()
    catalogue = CommandCatalogue((), lambda _: 0)
    usual = Account.default()
    try:
        described = Account(name).changed(rules, catalogue).describe()
    except RuleError:  # also for any single command, which the empty catalogue lacks
        return False
    password = config.text("requirepass")
    protected = usual.changed([f">{password}"], catalogue) if password else usual
    return name == usual.name and described in (usual.describe(), protected.describe())
