"""Gives the members of a local cluster a login of their own, so that no change for clients can part them.

It is among the cluster's settings, where commands and launchers find it. Only a start of all processes adds
it: one that restarts alone must fit those that run.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER, Login
from deploy.local.access.password import shared_config
from deploy.local.member_states import any_state_shows, decided_in, decided_users
from deploy.spec.plan import ClusterKind, ClusterPlan
from deploy.spec.settings import DEFAULT_USER, USER, by_key, key_of
from gossip.follow_setting import FOLLOW_REGISTER, FollowSetting
from node.acl.member_login import password_rule
from node.acl.user_lines import with_hashes

if TYPE_CHECKING:
    from gossip.saved_state import SavedState

LOGIN: Final = frozenset({"masteruser", "masterauth"})
IGNORED: Final = (
    f"masteruser and masterauth are ignored, because the members log in as {MEMBER_USER}. For another login"
    " of theirs, name both with --set"
)
_SHARED: Final = "warning: the members go on using the clients' login, because"


def has_own_login(settings: Sequence[str]) -> bool:
    return by_key(settings).get("masteruser") == MEMBER_USER


def with_member_login(
    plan: ClusterPlan, of_file: Sequence[str], *, is_new: bool
) -> tuple[tuple[str, ...], str]:
    """The settings of a cluster that is about to start, and a note or ''. A typed `masteruser` stays.

    Args:
        of_file: the settings that a configuration file has given. Its login was for a Redis primary.
    Raises:
        ConfigError: processes.conf is wrong.
    """
    values = plan.values
    user = values.get("masteruser")
    if user == MEMBER_USER:  # before 0.12 it could have a `user` line, which an aclfile does not bear
        return _without(plan.settings, *[USER + MEMBER_USER] * bool(values.get("aclfile"))), ""

    # A copy of `requirepass` would not follow a change of it. The processes get one anyway.
    is_copy = not user and f"requirepass={values.get('masterauth')}" in plan.settings
    unchanged = _without(plan.settings, *["masterauth"] * is_copy)
    is_typed = user is not None and user != by_key(of_file).get("masteruser")
    if is_typed or shared_config(plan.directory).text("masteruser"):
        return plan.settings, ""
    if plan.kind is ClusterKind.MEMCACHED and DEFAULT_USER not in values:  # only the launcher logs in
        return unchanged, ""

    password = "" if is_new else _earlier_password(plan)
    if not is_new and (reason := _why_not(plan, knows_password=bool(password))):
        return unchanged, f"{_SHARED} {reason} (docs/operate/security.md#the-members-login)"

    password = password or secrets.token_hex(32)
    login = [f"masteruser={MEMBER_USER}", f"masterauth={password}"]
    if plan.kind is ClusterKind.MEMCACHED:  # only a cluster's members define that user themselves
        login.append(f"user={with_hashes(f'{MEMBER_USER} on >{password} ~* &* +@all')}")
    return (*_without(plan.settings, *LOGIN), *login), "" if LOGIN.isdisjoint(values) else IGNORED


def keeping_login(before: Sequence[str], after: Sequence[str]) -> tuple[str, ...]:
    """The settings to go back to after a failed start. The cluster may have stored a new login by then."""
    if has_own_login(before) or not has_own_login(after):
        return tuple(before)
    return (*before, *(each for each in after if key_of(each) in (*LOGIN, USER + MEMBER_USER)))


def changes_beside_login(
    changes: Sequence[str], before: Sequence[str], of_file: Sequence[str]
) -> tuple[tuple[str, ...], str]:
    """The changes that an existing cluster takes, and a note or ''. Only a whole login replaces its own."""
    named = by_key(changes)
    is_for_members = has_own_login(changes) or "masteruser" not in by_key(of_file)
    if not has_own_login(before) or LOGIN.isdisjoint(named) or (named.keys() >= LOGIN and is_for_members):
        return tuple(changes), ""
    return _without(changes, *LOGIN), IGNORED


def locks_members_out(before: Sequence[str], after: Sequence[str]) -> list[str]:
    """The keys of the changes that members cannot take while they run with the clients' login."""
    old = by_key(before)
    new = by_key(after)
    if new.get("masteruser", "") not in ("", "default"):
        return []
    keys = [DEFAULT_USER, *["rename-command"] * (new.get("router-mode") == "proxy")]
    return [key for key in keys if new.get(key) and new[key] != old.get(key)]


def _earlier_password(plan: ClusterPlan) -> str:
    """One of the members' user that a later login hides among the settings; '' if there is none."""

    def is_stored(password: str) -> bool:
        rule = password_rule(Login(MEMBER_USER, password))
        return any_state_shows(plan, lambda state: rule in decided_users(state).get(MEMBER_USER, ""))

    if f"masteruser={MEMBER_USER}" not in plan.settings:
        return ""
    passwords = (each.partition("=")[2] for each in plan.settings if key_of(each) == "masterauth")
    return next(filter(is_stored, passwords), "")


def _why_not(plan: ClusterPlan, *, knows_password: bool) -> str:
    if not knows_password and any_state_shows(plan, lambda state: MEMBER_USER in decided_users(state)):
        return f"the cluster has a user {MEMBER_USER} whose password is not among its settings"
    if not locks_members_out((), plan.settings) and any_state_shows(plan, _has_sealed_password):
        return "it guards the password of the source that they follow"
    return ""


def _has_sealed_password(state: SavedState) -> bool:
    setting = FollowSetting.from_data(decided_in(state).get(FOLLOW_REGISTER))
    return setting.mode == "following" and bool(setting.sealed_password)


def _without(settings: Sequence[str], *keys: str) -> tuple[str, ...]:
    return tuple(each for each in settings if key_of(each) not in keys)
