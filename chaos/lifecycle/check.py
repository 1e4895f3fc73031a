"""Reads every item from every copy with ordinary commands, and compares it with the model."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from chaos.lifecycle.clients import memcached
from chaos.lifecycle.clock import CLOCK
from chaos.lifecycle.hosting import STORED_PREFIXES
from chaos.lifecycle.kinds import DATABASES, KINDS, items_of
from chaos.lifecycle.model import Failure, Item, Model, Value
from chaos.lifecycle.region import APP, Region, owns, until
from client.connection import REFUSALS, Connection, NoAnswer
from client.inspection.node_view import NodeView
from client.resp import ErrorReply, encode_command
from client.topology import parse_info

BALLAST: Final = b"ballast:"  # keys that only use up memory
SPREAD_S: Final = 30  # time for gossip to spread users and indexes


class Unsettled(NoAnswer):
    """A node refused a read, because roles or slots changed during the check."""


async def check(region: Region, model: Model) -> None:
    """Checks every copy. Hold the writers first. Raises Failure with the first difference of each kind."""

    async def attempt() -> None:
        await replicated(region)
        copies = [
            (each, primary)
            for primary in region.primaries
            for each in (primary, *region.replicas_of(primary))
        ]
        differences: dict[str, str] = {}
        for node, primary in copies:
            differences = await _check_copy(region, model, node, primary) | differences
        if differences:
            raise Failure("\n  ".join(differences.values()))
        for node, _ in copies:
            await until(partial(_cluster_state_differs, region, model, node), SPREAD_S)
        await _check_flags(region, model)

    await until(attempt)


async def replicated(region: Region) -> None:
    """Waits until the cluster is healthy and each replica has applied all that its primary has now."""

    async def offset(node: NodeView) -> int:
        return int(
            parse_info(await region.call(node, "INFO", "replication"), node.address)["master_repl_offset"]
        )

    async def behind(replica: NodeView, wanted: int) -> str:
        return f"{replica.address} does not catch up" * (await offset(replica) < wanted)

    await region.healthy()
    for primary in region.primaries:
        wanted = await offset(primary)
        for replica in region.replicas_of(primary):
            await until(partial(behind, replica, wanted))


async def _open(region: Region, node: NodeView) -> Connection:
    connection = await region.connect(node.address, APP)
    await connection.request("READONLY")
    return connection


async def _check_copy(region: Region, model: Model, node: NodeView, primary: NodeView) -> dict[str, str]:
    where = f"{node.role} {node.address}"
    connection = await _open(region, node)
    try:
        differences = await _compare(connection, model, items_of("shard"), where)
        for database in range(DATABASES):
            items = [
                each
                for each in items_of("key")
                if each.database == database and owns(primary, each.name.encode())
            ]
            await connection.request("SELECT", database)
            differences = await _compare(connection, model, items, where) | differences
            names: Any = await connection.request("KEYS", "*")
            _check_answered([names])
            for name in set(names) - {each.name.encode() for each in items}:
                if not name.startswith((BALLAST, *STORED_PREFIXES)):
                    differences["surplus"] = f"{where}: key {name!r} does not belong in database {database}"
    finally:
        connection.abandon()
    return differences


async def _compare(connection: Connection, model: Model, items: list[Item], where: str) -> dict[str, str]:
    """Returns a difference per kind. A key's reads form a transaction, so it cannot expire between them."""
    differences: dict[str, str] = {}
    batches = [KINDS[item.kind].reads(item) for item in items]
    batches = [
        [("MULTI",), *batch, ("EXEC",)] if KINDS[item.kind].is_read_atomically else batch
        for item, batch in zip(items, batches, strict=True)
    ]
    sent_ms = CLOCK.earliest_ms()
    replies = await connection.pipeline([encode_command(*words) for batch in batches for words in batch])
    answered_ms, rest = CLOCK.latest_ms(), iter(replies)
    _check_answered(replies)
    for item, batch in zip(items, batches, strict=True):
        own: Any = [next(rest) for _ in batch]
        atomic = KINDS[item.kind].is_read_atomically
        if atomic and not isinstance(own[-1], list):
            raise Failure(f"{where}: {item} cannot be read: {own}")
        seen = KINDS[item.kind].parse(item, own[-1] if atomic else own, model)
        try:
            model.observe(item, seen, sent_ms, answered_ms, where)
        except Failure as failure:
            differences.setdefault(item.kind, str(failure))
    return differences


def _check_answered(replies: list[Any]) -> None:
    for reply in replies:
        if isinstance(reply, ErrorReply) and reply.code in REFUSALS:
            raise Unsettled(reply.text)


async def _cluster_state_differs(region: Region, model: Model, node: NodeView) -> str:
    connection = await _open(region, node)
    try:
        differences = await _compare(connection, model, items_of("cluster"), f"{node.role} {node.address}")
    finally:
        connection.abandon()
    return "; ".join(differences.values())


async def _check_flags(region: Region, model: Model) -> None:
    items = KINDS["memcached"].items()
    reply = await memcached(region, f"get {' '.join(each.name for each in items)}\r\n".encode(), b"END\r\n")
    if not reply.endswith(b"END\r\n"):
        raise Unsettled(reply.decode())
    lines = reply.split(b"\r\n")[:-2]
    found = {
        head.split()[1].decode(): (head.split()[2], text)
        for head, text in zip(lines[::2], lines[1::2], strict=True)
    }
    for item in items:
        flags, text = found.get(item.name, (b"", b""))
        seen = Value(text) if text else None
        model.observe(item, seen, CLOCK.earliest_ms(), CLOCK.latest_ms(), "the memcached port")
        if flags != text.partition(b" ")[0]:
            raise Failure(f"{item} with the value {text!r} has the flags {flags!r}")
