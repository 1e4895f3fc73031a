"""Finds the source's ACL users that would not work after the switch."""

from __future__ import annotations

from functools import cache
from typing import Final

import trio

from client.inspection.finding import Finding
from client.login import MEMBER_USER, WAY_BACK_PREFIX
from deploy.following.acceptance import named
from deploy.following.side import Layout
from deploy.following.switch_checks import config_of
from node.acl.foreign_rules import Translation, parse_acl_list, translate
from node.acl.rules import Account, CommandCatalogue
from node.commands import all_commands

COPY_S: Final = 3.0  # the nodes copy users once a second
POLL_S: Final = 0.2


@cache
def _catalogue() -> CommandCatalogue:
    return CommandCatalogue(all_commands(), lambda _name: 0)


class _Unlisted(Exception):
    """A side refuses ACL LIST."""


async def _listed(side: Layout) -> dict[str, str]:
    """The rules of each user, without the users that each side has for itself."""
    (lines,) = await side.side.pipeline(side.primaries[0].address, [("ACL", "LIST")])
    if isinstance(lines, list):
        users = parse_acl_list([line for line in lines if isinstance(line, bytes)])
        return {
            name: rules
            for name, rules in users.items()
            if name not in ("default", MEMBER_USER) and not name.startswith(WAY_BACK_PREFIX)
        }
    if "unknown command" in str(lines):  # Redis 5 has no users
        return {}
    raise _Unlisted(f"{side.side} refuses ACL LIST, so its users may not be copied")


async def user_findings(cluster: Layout | None, source: Layout, login: str, *, copied: bool) -> list[Finding]:
    """The problems with the source's users. Raises Failed if a side does not answer.

    Args:
        cluster: None if there is none yet.
        login: the user that the nodes log in as at the source.
        copied: the cluster already follows, so each user must match the source's.
    """
    deadline = trio.current_time() + COPY_S
    while True:
        try:
            found, stale = await _compare(cluster, source, login, copied=copied)
        except _Unlisted as reason:
            return [Finding(str(reason), name="users", blocks=True, only_switch=True)]
        if not stale or trio.current_time() > deadline:
            return found + stale
        await trio.sleep(POLL_S)


async def extra_users(cluster: Layout, source: Layout) -> list[Finding]:
    """A warning about the users that only the cluster has. A returning region may keep revoked ones."""
    try:
        names = (await _listed(cluster)).keys() - (await _listed(source)).keys()
    except _Unlisted:  # `user_findings` reports that
        return []
    text = f"{cluster.side} keeps users that the source lacks: {', '.join(sorted(names))}"
    return [Finding(f"{text}. Delete any that were revoked", name="extra-users")] if names else []


async def _compare(
    cluster: Layout | None, source: Layout, login: str, *, copied: bool
) -> tuple[list[Finding], list[Finding]]:
    """Returns the permanent findings, and those that the next round of copying may fix."""
    theirs = await _listed(source)
    if not theirs:
        return [], []
    ours = await _listed(cluster) if cluster and copied else {}
    masteruser = await config_of(cluster, "masteruser") if cluster else None
    version = source.primaries[0].info.get("redis_version", "")
    lasting, stale = [], []
    for name, rules in theirs.items():
        problem, copy = named("user", name), translate(rules, _catalogue(), version)
        if name in (login, masteruser):
            if name not in ours:
                text = f"user {name!r} is a login for replication, and is not copied"
                lasting.append(Finding(text, name=problem))
        elif cluster and copied and copy.rules and ours.get(name) != _described(copy):
            text = f"user {name!r} {'has other rules' if name in ours else 'is missing'} at {cluster.side}"
            stale.append(Finding(text, name=problem, blocks=True, only_switch=True))
        elif copy.problem:
            lasting.append(
                Finding(f"user {name!r} {copy.problem}", name=problem, blocks=True, only_switch=True)
            )
    return lasting, stale


def _described(copy: Translation) -> str:
    return Account("").changed(copy.rules, _catalogue()).describe()
