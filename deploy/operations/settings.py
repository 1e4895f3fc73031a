"""Reads, sets and resets the parameters of a whole cluster."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.node_view import NodeView, Views, ask_each
from client.settings import (
    check_at,
    cluster_settings,
    member_with_file,
    member_with_settings,
    reset_in_cluster,
    set_in_cluster,
    values_at,
    write_to_file,
)
from client.text import some
from client.topology import Address
from deploy.advice.parameter_checks import check_parameters
from deploy.advice.unknown_users import unknown_users_in
from node.config.cluster_parameters import shared_parameter, shared_values
from node.config.config import SetError, describe_unknown
from node.config.redis_conf import BY_ANY_NAME
from node.databases import SETTING
from node.version import GRAPEVINE_VERSION, is_at_least

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

SECRET: Final = "(secret)"
_MAJOR, _MINOR = map(int, GRAPEVINE_VERSION.split(".")[:2])
_NEXT_VERSION: Final = (_MAJOR, _MINOR + 1)


class Setting(NamedTuple):
    """The value that the cluster has set, if any, and the members that use each value."""

    decided: str | None
    places: dict[str, list[str]]


async def read_settings(members: Views, names: Sequence[str]) -> tuple[dict[str, Setting], dict[str, str]]:
    """These parameters, or all that the cluster has set. Also returns why members gave no values.

    Raises:
        Failed: the cluster's settings cannot be read.
    """
    decided = await cluster_settings(members) if member_with_settings(members) else {}
    present: dict[Address, dict[str, str]] = {}
    silent = {str(at): each for at, each in members.items() if isinstance(each, str)}

    async def ask(view: NodeView) -> None:
        try:
            present[view.address] = await values_at(view)
        except Failed as error:
            silent[str(view.address)] = str(error)

    await ask_each(members, ask)
    found = {name: Setting(decided.get(name), _by_value(name, present)) for name in names or sorted(decided)}
    return found, silent


def change_settings(
    members: Views,
    pairs: Sequence[tuple[str, str]],
    resets: Sequence[str],
    reporter: InteractiveReporter,
    *,
    dry_run: bool,
) -> int:
    """Sets `pairs` of name and value, or else resets the names in `resets`. Returns 1 if the user declines.

    Raises:
        Failed: a name or value is wrong, or a member refuses it.
    """
    names = [name for name, _ in pairs] or list(resets)
    versions = {each.version for each in members.values() if isinstance(each, NodeView)}
    is_newer = any(is_at_least(each, _NEXT_VERSION) for each in versions)
    values = _stored(pairs, names, is_newer=is_newer and not dry_run)
    drop_in = member_with_file(members)
    unchecked = trio.run(_check, members, values) if dry_run or drop_in else []
    if dry_run and unchecked:
        reporter.warn(f"{some(unchecked)} cannot check a change beforehand, and may refuse it")
    for text in trio.run(unknown_users_in, members, values):
        reporter.warn(text)
    if not reporter.accepts(trio.run(check_parameters, members, values)):
        return 1
    if dry_run:
        verb = "set" if pairs else "reset"
        reporter.note(f"would {verb} {', '.join(names)}: no member that answers refuses that")
        return 0

    in_place = {} if drop_in is None else trio.run(_write_first, drop_in, values)
    try:
        if pairs:
            notes = [f"the cluster has set {', '.join(names)}", *trio.run(set_in_cluster, members, pairs)]
        else:
            notes = [f"each member uses its own configuration for {', '.join(names)}"]
            notes += trio.run(reset_in_cluster, members, names)
        if in_place:
            notes += trio.run(set_in_cluster, members, list(in_place.items()))
    except Failed as error:
        if drop_in is not None:
            raise Failed(
                f"{error}. The drop-in's file may have the change already: run this again, or edit it"
            ) from None
        raise

    for line in notes:
        reporter.note(line)
    return 0


async def _write_first(member: Address, values: Mapping[str, str | None]) -> dict[str, str]:
    """`write_to_file`. Raises Failed."""
    try:
        return await write_to_file(member, values) if values else {}
    except Failed as error:
        raise Failed(
            f"cannot write the change to the drop-in's file, so nothing has changed: {error}. CONFIG SET at"
            " the drop-in's port changes it until the next start"
        ) from None


def _stored(
    pairs: Sequence[tuple[str, str]], names: Sequence[str], *, is_newer: bool
) -> Mapping[str, str | None]:
    """The change as the cluster would store it. Raises Failed."""
    for name in names:
        if name.lower() not in BY_ANY_NAME:
            if is_newer:  # the cluster may know it
                return {}
            raise Failed(describe_unknown(name))
    try:
        return shared_values(pairs, {}) if pairs else {shared_parameter(name).name: None for name in names}
    except SetError as error:
        raise Failed(str(error)) from None


async def _check(members: Views, values: Mapping[str, str | None]) -> list[str]:
    """Asks the members, as before a vote. Returns those that cannot tell. Raises Failed."""
    unchecked = [str(at) for at, view in members.items() if isinstance(view, str)]
    others = {name: value for name, value in values.items() if name != SETTING}
    for address in [at for at, view in members.items() if isinstance(view, NodeView)]:
        if others and not await check_at(address, others):
            unchecked.append(str(address))
        if SETTING in values:
            wanted = [] if (text := values[SETTING]) is None else [text]
            match await call_ok(address, "GRAPEVINE", "CONFIG", "OBJECTION", *wanted):
                case [int(), bytes(why)] if why:
                    raise Failed(f"{SETTING}: {why.decode().replace('this member', str(address))}")
    return unchecked


def _by_value(name: str, present: Mapping[Address, Mapping[str, str]]) -> dict[str, list[str]]:
    """The members that have each value."""
    is_secret = name in BY_ANY_NAME and BY_ANY_NAME[name].secret
    places: dict[str, list[str]] = {}
    for address, values in sorted(present.items()):
        if is_secret or name in values:
            places.setdefault(SECRET if is_secret else values[name], []).append(str(address))
    return places
