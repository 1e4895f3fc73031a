"""Gives the members of a local cluster a login of their own, so that no change for clients can part them.

It is among the cluster's settings, where commands and launchers find it. Only a start of all processes adds
it: one that restarts alone must fit those that run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER, Login
from deploy.spec.settings import DEFAULT_USER, USER, SharedSettings
from node.acl.member_login import password_rule
from node.acl.user_lines import with_hashes
from node.config.config import ConfigError

if TYPE_CHECKING:
    from deploy.spec.facts import Decided
    from deploy.spec.plan import ClusterPlan

LOGIN: Final = frozenset({"masteruser", "masterauth"})
IGNORED: Final = (
    f"masteruser and masterauth are ignored, because the members log in as {MEMBER_USER}. For another login"
    " of theirs, name both with --set"
)
NEEDS_LOGIN: Final = (
    "the members need a login of their own for that, which they get at a start: run grapevine down, and"
    " grapevine up with this setting"
)
_SHARED: Final = "warning: the members go on using the clients' login, because"


def has_own_login(settings: SharedSettings) -> bool:
    return settings.get("masteruser") == MEMBER_USER


def with_member_login(
    plan: ClusterPlan, of_file: SharedSettings, decided: Decided, new_password: str
) -> tuple[SharedSettings, str]:
    """The settings of a cluster that is about to start, and a note or ''. A typed `masteruser` stays.

    Args:
        of_file: the settings that a configuration file has given. Its login was for a Redis primary.
    Raises:
        ConfigError: processes.conf is wrong.
    """
    settings = plan.settings
    user = settings.values.get("masteruser")
    if user == MEMBER_USER:  # an old cluster may have a `user` line for it, which an aclfile does not bear
        return settings.without({USER + MEMBER_USER} if settings.get("aclfile") else ()), ""

    # A copy of `requirepass` would not follow a change of it. The processes get one anyway.
    is_copy = not user and f"requirepass={settings.values.get('masterauth')}" in settings
    unchanged = settings.without({"masterauth"} if is_copy else ())
    is_typed = user is not None and user != of_file.values.get("masteruser")
    if is_typed or plan.config_with(()).text("masteruser"):
        return settings, ""
    if not (plan.has_members or settings.has(DEFAULT_USER)):  # only the launcher logs in
        return unchanged, ""

    password = _earlier_password(settings, decided)
    if reason := _why_not(settings, decided, knows_password=bool(password)):
        return unchanged, f"{_SHARED} {reason} (docs/operate/security.md#the-members-login)"

    password = password or new_password
    login = [f"masteruser={MEMBER_USER}", f"masterauth={password}"]
    if not plan.has_members:  # only a cluster's members define that user themselves
        login.append(f"user={with_hashes(f'{MEMBER_USER} on >{password} ~* &* +@all')}")
    return settings.without(LOGIN).then(*login), IGNORED if settings.only(LOGIN) else ""


def keeping_login(before: SharedSettings, after: SharedSettings) -> SharedSettings:
    """The settings to go back to after a failed start. The cluster may have stored a new login by then."""
    if has_own_login(before) or not has_own_login(after):
        return before
    return before.then(*after.only({*LOGIN, USER + MEMBER_USER}))


def changes_beside_login(
    changes: SharedSettings, before: SharedSettings, of_file: SharedSettings
) -> tuple[SharedSettings, str]:
    """The changes that an existing cluster takes, and a note or ''. Only a whole login replaces its own."""
    named = changes.values.keys()
    is_for_members = has_own_login(changes) or not of_file.has("masteruser")
    if not has_own_login(before) or LOGIN.isdisjoint(named) or (named >= LOGIN and is_for_members):
        return changes, ""
    return changes.without(LOGIN), IGNORED


def without_lockout(
    changes: SharedSettings, before: SharedSettings, *, may_refuse: bool
) -> tuple[SharedSettings, str]:
    """The changes that running members can take, and a note or ''. Raises ConfigError with `may_refuse`."""
    keys = locks_members_out(before, before.then(*changes))
    if may_refuse and "rename-command" in keys:
        raise ConfigError(f"rename-command: {NEEDS_LOGIN}")
    return changes.without(keys), f"warning: {' and '.join(keys)} is ignored: {NEEDS_LOGIN}" if keys else ""


def locks_members_out(before: SharedSettings, after: SharedSettings) -> list[str]:
    """The keys of the changes that members cannot take while they run with the clients' login."""
    if after.get("masteruser") not in ("", "default"):
        return []
    keys = [DEFAULT_USER, *["rename-command"] * (after.get("router-mode") == "proxy")]
    return [key for key in keys if after.get(key) and after.get(key) != before.get(key)]


def _earlier_password(settings: SharedSettings, decided: Decided) -> str:
    """One of the members' user that a later login hides among the settings; '' if there is none."""

    def is_stored(password: str) -> bool:
        rule = password_rule(Login(MEMBER_USER, password))
        return decided.may_have_users(lambda users: rule in users.get(MEMBER_USER, ""))

    if f"masteruser={MEMBER_USER}" not in settings:
        return ""
    passwords = (each.partition("=")[2] for each in settings.only({"masterauth"}))
    return next(filter(is_stored, passwords), "")


def _why_not(settings: SharedSettings, decided: Decided, *, knows_password: bool) -> str:
    if not knows_password and decided.may_have_users(lambda users: MEMBER_USER in users):
        return f"the cluster has a user {MEMBER_USER} whose password is not among its settings"
    may_guard_source = decided.guards_source or decided.is_incomplete
    if may_guard_source and not locks_members_out(SharedSettings(), settings):
        return "it guards the password of the source that they follow"
    return ""
