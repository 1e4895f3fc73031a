"""The actions behind the page's buttons. Each describes its effect, and runs after the user confirms.

`plan` is called for the description and again on confirmation, because the cluster may have changed.
"""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import trio

from client.connection import TIMEOUT_MS, NoAnswer
from client.errors import Failed
from client.inspection.cluster_view import build_rows, missing_shards, parse_slot_text, slot_text
from client.inspection.health import SPARES_ALLOWED, UNFIT, find_troubles, judge
from client.inspection.node_view import NodeView, Views, call_as_tool
from client.resp import ErrorReply, Reply
from client.settings import REDIS_CONF, member_with_settings, set_in_cluster, values_at
from client.slot_moves import move_slots
from client.topology import Address
from client.units import size
from deploy.local.report import Reporter
from node.backups.local_backup import make_kept
from node.config.cluster_parameters import why_not_shared
from node.config.parameter_kinds import BadValue
from node.config.redis_conf import EFFECTIVE_PARAMETERS
from node.slots.slot_balance import Move, plan_moves

FAILOVER_MS: Final = 10_000
_PARAMETERS: Final = {row.name: row for row in EFFECTIVE_PARAMETERS if not row.secret}


class ActionFailed(Exception):
    """An action is impossible or has failed. The message is one line for the user."""


@dataclass(frozen=True, slots=True)
class ConfirmedAction:
    """An action and the `text` that describes it. `do` runs it, reports progress and returns the result.

    Attributes:
        long: it may take minutes, so it runs as a background job.
        typed: the text that the user must type to confirm; '' for none.
        audited: its words in the audit log; empty for the action's name and fields.
        warned: `text` has its warnings already.
        pinned: fields that the confirmation sends back, so that the second plan is the one that `text` names.
    """

    text: str
    do: Callable[[Reporter], Awaitable[str]]
    long: bool = False
    typed: str = ""
    audited: Sequence[bytes] = ()
    moves: Sequence[Move] = ()  # of slots, which need room at their targets
    warned: bool = False
    pinned: Mapping[str, str] = field(default_factory=dict)


def plan(name: str, fields: Mapping[str, str], members: Views) -> ConfirmedAction:
    """Returns the action behind a button.

    Raises:
        ActionFailed: the action is unknown or impossible now.
    """
    if name == "failover":
        return _failover(fields.get("node", ""), members)
    if name == "backup":
        return _backup(fields, members)
    if name == "rebalance":
        return _rebalance(members)
    if name == "parameter":
        return _parameter(fields.get("name", ""), fields.get("value", ""), members)
    raise ActionFailed(f"unknown action {name!r}")


def primaries(members: Views) -> list[Address]:
    """The primaries that own slots, or the stand-alone nodes."""
    found = [
        where
        for where, each in members.items()
        if isinstance(each, NodeView) and each.role == "primary" and (each.owned or not each.cluster)
    ]
    return sorted(found, key=str)


def require_all_shards(members: Views) -> None:
    """Raises ActionFailed if an action on all keys would count or reach only a part of them."""
    if missing := missing_shards(members):
        raise ActionFailed(f"{missing} Try again when all shards answer.")


def _failover(node: str, members: Views) -> ConfirmedAction:
    rows = build_rows(members)
    chosen = next((row for row in rows if row.address == node), None)
    if chosen is None or chosen.role != "replica":
        raise ActionFailed(f"{node} is not a replica, so it cannot take over")
    if chosen.state != "ok":
        raise ActionFailed(f"{node} cannot take over: {chosen.state}")
    for problem in judge(members, UNFIT):
        if problem.row == chosen:
            raise ActionFailed(f"{node} cannot take over: it {problem.kind.value}: {problem.reason}")
    old = next((row for row in rows if row.shard == chosen.shard and row.role == "primary"), None)
    if old is None:
        raise ActionFailed(f"shard {chosen.shard} has no primary that could hand over")
    address = next(where for where in members if str(where) == node)

    async def do(_reporter: Reporter) -> str:
        reply = await _request(address, "CLUSTER", "FAILOVER", timeout_ms=FAILOVER_MS)
        if isinstance(reply, ErrorReply):
            raise ActionFailed(f"{address}: {_why(reply)}")
        return f"Failover of shard {chosen.shard} to {node} has started. The map shows it within a second."

    return ConfirmedAction(
        f"{node} becomes the primary of shard {chosen.shard}, and {old.address} its replica. Writes"
        " to this shard pause for tens of milliseconds. Nothing is lost, and clients see no error.",
        do,
    )


def backup_name(fields: Mapping[str, str], prefix: str) -> str:
    """The name that the dialog has shown, or a new one. Raises ActionFailed for any other name."""
    name = fields.get("backup") or f"{prefix}-{time.strftime('%Y-%m-%d-%H%M%S', time.gmtime())}"
    if not re.fullmatch(rf"{re.escape(prefix)}-[0-9]{{4}}-[0-9]{{2}}-[0-9]{{2}}-[0-9]{{6}}", name):
        raise ActionFailed(f"the console does not name a backup {name!r:.80}")
    return name


def _backup(fields: Mapping[str, str], members: Views) -> ConfirmedAction:
    found = primaries(members)
    if not found:
        raise ActionFailed("no primary serves slots, so there is nothing to back up")
    require_all_shards(members)
    name = backup_name(fields, "console")
    used = sum(
        each.data_bytes for where, each in members.items() if isinstance(each, NodeView) and where in found
    )

    async def do(_reporter: Reporter) -> str:
        try:
            manifest = await make_kept(found, name)
        except Failed as error:
            raise ActionFailed(f"backup {name}: {error}") from None
        return f"Backup {name}: {manifest.keys:,} keys, {size(manifest.bytes)}."

    return ConfirmedAction(
        f"All {len(found)} primaries pause writes for up to half a second, so that backup {name}"
        " captures one point in time. Each then writes its part to its own disk (at most"
        f" {size(used)} in total) while it serves clients. The backup is kept until BACKUP DROP;"
        " `grapevine backups --copy` copies it elsewhere.",
        do,
        long=True,
        pinned={"backup": name},
    )


def _rebalance(members: Views) -> ConfirmedAction:
    views = {
        each.id: each
        for each in members.values()
        if isinstance(each, NodeView) and each.role == "primary" and each.cluster
    }
    troubles = find_troubles(members, SPARES_ALLOWED)
    if troubles or any(view.plain for view in views.values()):
        raise ActionFailed(
            f"rebalancing needs a healthy cluster: {'; '.join(troubles) or 'cluster mode is disabled'}"
        )
    moves = plan_moves(
        {key: tuple(parse_slot_text(slot_text(view.owned))) for key, view in views.items()}, list(views)
    )
    if not moves:
        raise ActionFailed(f"all {len(views)} shards are already balanced")
    new = sum(not view.owned for view in views.values())
    count = sum(len(move.slots) for move in moves)

    async def do(reporter: Reporter) -> str:
        try:
            await move_slots(
                moves, {key: view.address for key, view in views.items()}, reporter, trio.Event()
            )
        except Failed as error:
            raise ActionFailed(str(error)) from None
        return f"{count:,} slots have moved: the {len(views)} shards are balanced."

    return ConfirmedAction(
        f"{count:,} slots move with their keys, so that all {len(views)} shards own the same"
        f" number{f'; {new} of them have none yet' if new else ''}. The cluster stays available.",
        do,
        long=True,
        moves=moves,
    )


def describe_value(name: str, value: str) -> str:
    """A parameter's typed value for a dialog.

    Raises:
        ActionFailed: it is invalid. That includes a size without a number, which CONFIG SET takes for 0.
    """
    row = _PARAMETERS.get(name)
    if row is None:
        return value or "empty"
    try:
        parsed = row.kind.parse(value, row.default)
    except BadValue as error:
        raise ActionFailed(f"{name}: {error}") from None

    is_zero = parsed == 0 and not isinstance(parsed, bool)
    if (is_zero and "0" not in value) or (not value and row.kind.show(parsed)):
        raise ActionFailed(f"{name} needs a {'number' if is_zero else 'value'}")
    return f"{value} (no limit)" if is_zero and name == "maxmemory" else value or "empty"


def _parameter(name: str, value: str, members: Views) -> ConfirmedAction:
    row = _PARAMETERS.get(name)
    if row is None:
        raise ActionFailed(f"parameter {name!r} is unknown or cannot be changed in the console")
    if not row.runtime:
        raise ActionFailed(f"{name} cannot change while servers run: set it at startup")
    shown = describe_value(name, value)

    is_cluster, why = member_with_settings(members) is not None, why_not_shared(row)
    if is_cluster and why and (name == "zone" or "announce-" in name or name.endswith("-port")):
        raise ActionFailed(f"{name} cannot be set for a whole cluster: {why}")  # it tells the members apart
    if is_cluster and not why:
        has_file = any(REDIS_CONF in each.info for each in members.values() if isinstance(each, NodeView))
        how_long = "also after restarts and on later ones"
        if has_file and not row.grapevine_only:
            how_long = "until the drop-in stops. CONFIG REWRITE makes it last"
        return ConfirmedAction(
            f"{name} becomes {shown} on all members, {how_long}."
            f" grapevine config reset {name} takes that back.",
            partial(_set_in_cluster, name, value, members),
        )

    silent = [str(where) for where, each in members.items() if isinstance(each, str)]
    targets = [where for where, each in members.items() if isinstance(each, NodeView)]
    text = (
        f"{name} becomes {shown} on all {len(targets)} members until they restart. To make"
        " it permanent, add it to their configuration."
    )
    if silent:
        text += f" These members do not answer and keep their value: {', '.join(silent)}."
    return ConfirmedAction(text, partial(_set_everywhere, name, value, targets))


async def _set_in_cluster(name: str, value: str, members: Views, _reporter: Reporter) -> str:
    try:
        notes = await set_in_cluster(members, [(name, value)])
    except Failed as error:
        raise ActionFailed(str(error)) from None
    return ". ".join([f"{name} is {value or 'empty'} in the whole cluster", *notes]) + "."


async def _set_everywhere(name: str, value: str, targets: Sequence[Address], _reporter: Reporter) -> str:
    """For what a cluster cannot store: sets a parameter on all, and rolls it back if one refuses."""
    before: dict[Address, bytes] = {}
    for address in targets:
        match await _request(address, "CONFIG", "GET", name):
            case [_, bytes(old)]:
                before[address] = old
            case other:
                raise ActionFailed(f"{address}: {_why(other)}")
    changed: list[Address] = []
    for address in targets:
        reply = await _request(address, "CONFIG", "SET", name, value)
        if isinstance(reply, ErrorReply):
            stuck = [
                str(earlier)
                for earlier in changed
                if isinstance(await _request(earlier, "CONFIG", "SET", name, before[earlier]), ErrorReply)
            ]
            outcome = (
                f"{name} could not be rolled back on {', '.join(stuck)}" if stuck else "nothing has changed"
            )
            raise ActionFailed(f"{outcome}: {address}: {_why(reply)}")
        changed.append(address)
    return f"{name} is {value or 'empty'} on {len(targets)} members."


async def _request(address: Address, *words: str | bytes, timeout_ms: float = TIMEOUT_MS) -> Reply:
    """Sends one command. A connection error becomes an error reply."""
    try:
        return await call_as_tool(address, *words, timeout_ms=timeout_ms)
    except NoAnswer as error:
        return ErrorReply(str(error))


def _why(reply: Reply) -> str:
    return (
        reply.text.removeprefix("ERR ")
        if isinstance(reply, ErrorReply)
        else f"unexpected reply {reply!r:.80}"
    )


async def parameters(members: Views) -> list[dict[str, object]]:
    """All parameters except secrets, with each member's value.

    Raises:
        ActionFailed: the user may not read them, or no member tells them.
    """
    found: dict[str, dict[str, list[str]]] = {}
    failures: list[str] = []

    async def ask(view: NodeView) -> None:
        try:
            values = await values_at(view)
        except Failed as error:
            failures.append(str(error))
            return
        for name, value in values.items():
            shown = value.encode(errors="surrogateescape").decode(errors="replace")
            found.setdefault(name, {}).setdefault(shown, []).append(str(view.address))

    async with trio.open_nursery() as nursery:
        for each in members.values():
            if isinstance(each, NodeView):
                nursery.start_soon(ask, each)

    # A router answers another command than the nodes, and its values alone would pass for theirs.
    denials = [each for each in failures if "NOPERM" in each and "config|get" in each]
    if denials or (failures and not found):
        raise ActionFailed(min(denials or failures))
    return [
        {
            "name": row.name, "unit": row.unit, "doc": row.doc, "runtime": row.runtime,
            "default": row.kind.show(row.default),
            "values": {value: sorted(places) for value, places in found[row.name].items()},
        }
        for row in _PARAMETERS.values()
        if row.name in found
    ]  # fmt: skip
