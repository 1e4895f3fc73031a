"""Changes to one key. Like all actions, each is described first and runs after the user confirms.

No change creates a key, and an edit is refused if the value is no longer the one that the user saw.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from client.inspection.node_view import Views
from client.resp import Reply
from client.text import plain
from console.actions import ActionFailed, ConfirmedAction
from console.authentication import Json
from console.data_connection import (
    DataConnection,
    Words,
    accepted,
    as_list,
    bytes_argument,
    database_argument,
    number_argument,
    open_key,
)
from console.json_tree import JSON_TYPE, path_argument
from console.key_expiry import KeyExpiry, read_expiry
from console.text import differing_parts
from deploy.local.report import Reporter

TTL_S_MAX: Final = 100 * 365 * 86_400
CHANGED: Final = "nothing has changed: the value is no longer the one shown, so reload it"
REMOVALS: Final = {
    "hash": ("HDEL", "Field"), "set": ("SREM", "Member"), "zset": ("ZREM", "Member"),
    "stream": ("XDEL", "Entry"), "vectorset": ("VREM", "Element"),
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Change:
    """A command and its description.

    Attributes:
        check, expected: a command to run first, and the reply that it must get.
        watched: the item has only a position, which other clients can shift, so a transaction is needed.
        counts: the reply 0 means that the command found nothing to change.
    """

    text: str
    write: Words
    check: Words = ()
    expected: Reply = None
    watched: bool = False
    counts: bool = True


async def plan_change(members: Views, arguments: Json) -> ConfirmedAction:
    """The action for `change`: delete, expire (`seconds`), edit (`item`, `old`, `value`) or remove (`item`).

    Raises:
        HttpRefusal: bad arguments, no such key, or no access to it.
        ActionFailed: the key's type has no such change.
    """
    database, key = database_argument(arguments), bytes_argument(arguments, "key")
    async with open_key(members, database, key) as (node, kind):
        expiry = await read_expiry(node, database, key)
    change = _change(kind, key, f"{plain(key)} in database {database}", expiry, arguments)

    async def do(_reporter: Reporter) -> str:
        async with open_key(members, database, key) as (node, _):
            await _apply(node, key, change)
            if arguments["change"] == "delete":
                return f"{plain(key)} is deleted."
            (ttl_s,) = await node.pipeline([("TTL", key)])
        expires = f", and expires in {ttl_s:,} seconds" if isinstance(ttl_s, int) and ttl_s >= 0 else ""
        return f"{plain(key)} is changed{expires}."

    return ConfirmedAction(change.text, do)


def _change(kind: str, key: bytes, named: str, expiry: KeyExpiry, arguments: Json) -> Change:
    if arguments.get("type", kind) != kind:
        raise ActionFailed(CHANGED)
    match arguments.get("change"):
        case "delete":
            return Change(f"The {kind} {named} is deleted permanently.", ("UNLINK", key))
        case "expire" if arguments.get("seconds") == "":
            return Change(expiry.after_persist(named), ("PERSIST", key), counts=False)
        case "expire":
            if not (seconds := number_argument(arguments, "seconds", TTL_S_MAX)):
                raise ActionFailed("a TTL is at least 1 second; leave it empty for none")
            return Change(expiry.after_expire(named, seconds), ("EXPIRE", key, seconds))
        case "edit":
            edit = _edit(kind, key, named, arguments)
            return replace(edit, text=edit.text + expiry.after_write())
        case "remove" if kind in REMOVALS:
            (command, noun), item = REMOVALS[kind], bytes_argument(arguments, "item")
            text = f"{noun} {plain(item)} of {named} is deleted permanently."
            return Change(text + expiry.after_write(), (command, key, item))
    raise ActionFailed(f"a {kind} has no change {arguments.get('change')!r:.40}")


def _edit(kind: str, key: bytes, named: str, arguments: Json) -> Change:
    old, value = bytes_argument(arguments, "old"), bytes_argument(arguments, "value")
    if value == old:
        raise ActionFailed("the value is the same as before: change it, or cancel")
    effect = "changes from\n\n{}\n\nto\n\n{}".format(*differing_parts(old, value))
    if kind == "string":
        return Change(f"{named} {effect}", ("SET", key, value, "IFEQ", old, "KEEPTTL"))
    if kind == JSON_TYPE:
        path = path_argument(arguments, "item")
        write, check = ("JSON.SET", key, path, value, "XX"), ("JSON.GET", key, path)
        return Change(f"{plain(path)} of {named} {effect}", write, check, b"[%b]" % old, watched=True)
    item = bytes_argument(arguments, "item")
    if kind == "hash":
        command = ("HSETEX", key, "FXX", "KEEPTTL", "FIELDS", 1, item, value)
        return Change(f"Field {plain(item)} of {named} {effect}", command, ("HGET", key, item), old)
    if kind == "zset":
        text = f"The score of {plain(item)} in {named} {effect}"
        return Change(text, ("ZADD", key, "XX", value, item), ("ZSCORE", key, item), old, counts=False)
    if kind == "list":
        text = f"Element {plain(item)} of {named} {effect}"
        return Change(text, ("LSET", key, item, value), ("LINDEX", key, item), old, watched=True)
    raise ActionFailed(f"the items of a {kind} cannot be edited")


async def _apply(node: DataConnection, key: bytes, change: Change) -> None:
    if change.watched:
        if node.asking:
            raise ActionFailed("nothing has changed: the key's slot is moving, so try again")
        await node.ask("WATCH", key)
    if change.check and await node.ask(*change.check) != change.expected:
        raise ActionFailed(CHANGED)
    if change.watched:
        await node.ask("MULTI")
        await node.ask(*change.write)
        reply = accepted(next(iter(as_list(await node.ask("EXEC"))), None))
    else:
        reply = await node.ask(*change.write)
    if reply is None or (change.counts and reply == 0):
        raise ActionFailed(CHANGED)
