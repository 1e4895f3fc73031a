"""Judges what a request does to a group, by comparing the group before and after it.

Many operations can take memory or a user from a group, so none of them checks that itself.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from client.inspection.finding import Finding
from client.units import size
from deploy.spec.plan import MEMCACHED
from manage.following import ACCEPT_TAG
from manage.groups import DEFAULT, hidden_users, memory_limit_bytes, users_of
from manage.observed_group import ObservedGroup
from manage.operations.node_checks import problem_of
from manage.operations.request import Request
from manage.operations.responses import UNOBSERVED
from manage.state import Group, ManagerState, User

SCALE_DOWN: Final = "scale-down"  # a word of ACCEPT_TAG

# The groups that were observed for this request, by id. None: the last poll is good enough.
Figures = Mapping[str, ObservedGroup] | None


class NeedsFigures(Exception):
    """The request takes memory from a group, which must be observed first: the last poll may be old."""

    def __init__(self, group_id: str) -> None:
        super().__init__(group_id)
        self.group_id = group_id


@dataclass(frozen=True, slots=True)
class Standing:
    """What a request could take from a group. The defaults are those of a group that does not exist.

    Attributes:
        problem: why its nodes could not start.
        room_bytes: the maxmemory of a node.
        shards: how many of today's node groups it keeps.
        users, hidden: the users that count, and the ids of those that do not.
    """

    problem: str = ""
    node_type: str = ""
    room_bytes: int = 0
    shards: int = 1
    users: tuple[User, ...] = ()
    hidden: frozenset[str] = frozenset()


def standing_of(state: ManagerState, group: Group) -> Standing:
    room_bytes = memory_limit_bytes(state, group)
    shards = min(group.shards, group.wanted_shape[0])
    users, hidden = tuple(users_of(state, group)), frozenset(hidden_users(state, group))
    return Standing(problem_of(state, group), group.node_type, room_bytes, shards, users, hidden)


def check_group(request: Request, group: Group, before: Standing, figures: Figures) -> Iterator[Finding]:
    """Only the harm that the request adds, so that an older one can be mended. Raises NeedsFigures."""
    after = standing_of(request.state, group)
    if after.problem and not before.problem:
        yield Finding(f"{group.id}: {after.problem}", blocks=True)
    yield from _check_users(group, before, after)
    yield from _check_room(request, group, before, after, figures)


def _check_users(group: Group, before: Standing, after: Standing) -> Iterator[Finding]:
    by_name = {each.name: each for each in after.users}
    for user in before.users:
        if user.id in after.hidden and _locks_out(by_name[user.name], user):
            yield Finding(
                f"{by_name[user.name].id} would lock {user.id} out of {group.id}, because both have the"
                f" UserName {user.name}: remove {user.id} or its user group, or give the other its login",
                blocks=True,
            )
    for user_id in sorted(after.hidden - before.hidden):
        yield Finding(f"the user {user_id} has no effect in {group.id}: a later user group has its UserName")


def _locks_out(new: User, old: User) -> bool:
    """Replacing an open default user is how a group gets its first password."""
    if not _is_on(old) or (old.nopass and old.name == DEFAULT):
        return False
    keeps_login = new.nopass or not set(old.passwords).isdisjoint(new.passwords)
    return not (_is_on(new) and keeps_login)


def _is_on(user: User) -> bool:
    switches = [word for word in user.rules.lower().split() if word in ("on", "off")]
    return switches[-1:] == ["on"]


def _needed_bytes(request: Request, group: Group, shards: int, figures: Figures) -> int:
    """What its fullest node would hold with `shards` node groups: its data, and a share of what moves."""
    by_host = dict(
        request.reconciler.observed.get(group.id, UNOBSERVED).nodes
    )  # for nodes that are silent now
    if figures is not None:
        if group.id not in figures:
            raise NeedsFigures(group.id)
        by_host.update(figures[group.id].nodes)

    nodes = by_host.values()
    fullest_bytes = max((node.needed_bytes for node in nodes), default=0)
    others = sorted(node.needed_bytes for node in nodes if node.role == "primary")[:-1]
    if group.engine == MEMCACHED or not others:  # memcached's keys do not move to the nodes that stay
        return fullest_bytes
    moved_bytes = (group.shards - shards) * sum(others) // len(others)
    return fullest_bytes + moved_bytes // shards


def _check_room(
    request: Request, group: Group, before: Standing, after: Standing, figures: Figures
) -> Iterator[Finding]:
    """A node type's name does not show its memory. Every other way to shrink a group says so by itself."""
    if after.room_bytes >= before.room_bytes and after.shards >= before.shards:
        return
    needed_bytes = _needed_bytes(request, group, after.shards, figures)
    if needed_bytes <= after.room_bytes:
        return

    text = (
        f"the data of {group.id} does not fit: a node needs {size(needed_bytes)} and gets"
        f" {size(after.room_bytes)}, so it evicts keys or refuses writes"
    )
    if after.node_type != before.node_type and SCALE_DOWN not in request.tagged(group, ACCEPT_TAG):
        yield Finding(
            f"With {after.node_type}, {text}. Choose a larger CacheNodeType, or give {group.id} the tag"
            f" {ACCEPT_TAG}={SCALE_DOWN}",
            blocks=True,
        )
    else:
        yield Finding(text)
