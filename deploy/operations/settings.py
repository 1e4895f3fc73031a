"""Reads, sets and resets the parameters of a whole cluster."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.node_view import NodeView, Views, ask_each
from client.settings import (
    REDIS_CONF,
    check_at,
    cluster_settings,
    member_with_settings,
    reset_in_cluster,
    set_in_cluster,
    values_at,
)
from client.text import some
from client.topology import Address
from deploy.advice.parameter_checks import check_parameters
from deploy.advice.unknown_users import unknown_users_in
from deploy.local.orders import order
from node.config.cluster_parameters import shared_parameter, shared_values
from node.config.config import SetError, describe_unknown
from node.config.redis_conf import BY_ANY_NAME
from node.databases import SETTING
from node.version import GRAPEVINE_VERSION, is_at_least
from router.conf_record import read_conf_record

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
    drop_in = trio.run(directory_with_conf, members)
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

    is_written = drop_in is not None and trio.run(write_to_conf, drop_in, values)
    try:
        if pairs:
            notes = [f"the cluster has set {', '.join(names)}", *trio.run(set_in_cluster, members, pairs)]
        else:
            notes = [f"each member uses its own configuration for {', '.join(names)}"]
            notes += trio.run(reset_in_cluster, members, names)
    except Failed as error:
        if is_written:
            raise Failed(
                f"{error}. redis.conf may have the change already: run this again, or edit it"
            ) from None
        raise

    for line in notes:
        reporter.note(line)
    return 0


async def directory_with_conf(members: Views) -> Path | None:
    """That of a drop-in that follows a redis.conf, or may do so for all we can see. Raises Failed."""
    views = [each for each in members.values() if isinstance(each, NodeView) and each.cluster]
    if router := next((each for each in views if REDIS_CONF in each.info), None):
        return Path((await values_at(router, "dir"))["dir"]).parent
    if not views or not all(each.number("grapevine_local_drop_in") for each in views):  # only nodes say so
        return None

    own = Path((await values_at(views[0], "dir"))["dir"])
    is_visible = await trio.to_thread.run_sync(os.path.isdir, own)
    return None if is_visible and read_conf_record(own.parent) is None else own.parent


async def write_to_conf(directory: Path, values: Mapping[str, str | None]) -> bool:
    """Has the launcher write a change into its redis.conf. One of 0.12 need not. Raises Failed."""
    changes = [name if value is None else f"{name}={value}" for name, value in values.items()]
    try:
        return await order(directory, "write", *changes)
    except Failed as error:
        raise Failed(
            f"cannot write the change to the drop-in's redis.conf, so nothing has changed: {error}. CONFIG"
            " SET at the drop-in's port changes it until the next start"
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
