"""Sends EXISTS and RESTORE for many keys to their primaries, through failovers and slot moves.

Both commands are safe to repeat, because RESTORE is sent without REPLACE.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import trio

from client.call import connect
from client.connection import REFUSALS, TIMEOUT_MS, Connection, NoAnswer
from client.errors import Failed, NotYet, reason_of
from client.inspection.databases import enter_database, layout_of, selection_of
from client.inspection.discovery import explain_no_answer
from client.inspection.node_view import observe
from client.resp import ErrorReply, Reply, encode_command
from client.topology import Address, BadView, SlotMap, SlotRange, moved_target
from deploy.backups.backup import Members, find_slot_ranges
from foundation.slots import SLOT_COUNT, slot_of
from node.engine.commands.key_picker import PickedKey
from node.engine.data.database_layout import DatabaseLayout
from node.engine.structures.whole_databases import database_of

PATIENCE_S: Final = 60.0  # for one batch
RETRY_S: Final = 0.2
PROXY_ERRORS_MAX: Final = 3  # for one batch. Each failover causes one, because the proxy holds the repetition
REPLY_MS: Final = 60_000  # a node decodes a large value for seconds
REPLICAS_WAIT_MS: Final = 2_000
BULK_LIMIT_BYTES_MIN: Final = 1 << 20  # the lowest proto-max-bulk-len
_PASSING: Final = (REFUSALS | {"UNBLOCKED", "TIMEOUT", "UNKNOWN"}) - {"OOM", "NOPERM", "NOAUTH", "MISCONF"}
_ASKING: Final = encode_command("ASKING")


@dataclass(slots=True)
class _Request:
    """`importer`: the node that an ASK has named. `reply`: None until there is a final one."""

    key: PickedKey
    command: bytes
    importer: Address | None = None
    reply: Reply = None


class KeyClient:
    """A client of the cluster at `address`: a member of any kind, or a stand-alone node.

    Its methods raise Failed if a node refuses a command as such, or a shard is away for PATIENCE_S.

    Attributes:
        layout: that of the databases, after `find_cluster`; None without cluster mode, or at a proxy.
    """

    def __init__(self, address: Address, progress: Callable[[str], None]) -> None:
        self.layout: DatabaseLayout | None = None
        self._members = Members(address)
        self._progress = progress
        self._is_proxy = False
        self._proxy_errors = 0
        self._slots = SlotMap()
        self._replica_counts: dict[Address, int] = {}
        self._prefixes: dict[int, bytes] = {}
        self._connections: dict[tuple[Address, int], Connection] = {}

    def close(self) -> None:
        while self._connections:
            self._connections.popitem()[1].abandon()

    async def find_cluster(self) -> None:
        """Call it first."""
        address = self._members.known[0]
        try:
            view = await observe(address, TIMEOUT_MS)
            async with connect(address) as node:
                selection = await selection_of(node)
                is_sharded = await _is_sharded(node)
        except (NoAnswer, BadView) as error:
            raise Failed(explain_no_answer(address, reason_of(error))) from None
        if view.role == "replica" and not view.cluster:
            raise Failed(f"{address} is a replica: use the address of its primary")

        # The nodes behind a proxy may be out of our reach, as those of a drop-in on another machine are.
        self._is_proxy = view.role == "router" and not is_sharded and not view.endpoints.primary
        if is_sharded:
            self.layout = replace(layout_of(view), isolated=bool(selection and selection.layout))

    async def enter(self, database: int) -> None:
        """Call it for each database before its keys."""
        await self._insist(lambda: self._connection(self._owner(0), database))

    async def exists(self, keys: Sequence[PickedKey]) -> list[Reply]:
        """1 or 0 for each key, or an error that concerns only that key."""
        requests = [_Request(key, encode_command("EXISTS", key.name)) for key in keys]
        await self._insist(partial(self._send_all, requests, writes=False))
        return [each.reply for each in requests]

    async def restore(self, keys: Sequence[PickedKey]) -> list[Reply]:
        """OK for each key, or an error that concerns only that key, such as BUSYKEY, NOPERM or OOM."""
        requests = [_Request(key, encode_command("RESTORE", key.name, *key.arguments)) for key in keys]
        await self._insist(partial(self._send_all, requests, writes=True))
        return [each.reply for each in requests]

    async def _insist(self, attempt: Callable[[], Awaitable[object]]) -> None:
        give_up_s = trio.current_time() + PATIENCE_S
        self._proxy_errors = 0
        while True:
            try:
                if not self._replica_counts:
                    await self._find_primaries()
                await attempt()
            except (NoAnswer, BadView, NotYet) as error:
                if trio.current_time() > give_up_s:
                    raise Failed(f"{error}; gave up after {PATIENCE_S:.0f} s") from None
                self._progress(f"waiting: {error}")
                self.close()
                self._replica_counts = {}
                await trio.sleep(RETRY_S)
            else:
                return

    async def _find_primaries(self) -> None:
        if self._is_proxy:
            proxy = self._members.known[0]
            view = await observe(proxy, TIMEOUT_MS)
            self._slots.learn([SlotRange(0, SLOT_COUNT - 1, proxy, ())])
            self._replica_counts = {proxy: view.number("connected_slaves")}
        else:
            ranges = await find_slot_ranges(self._members)
            self._slots.learn(ranges)
            self._replica_counts = {each.primary: len(each.replicas) for each in ranges}

    def _owner(self, slot: int) -> Address:
        if (owner := self._slots.owner(slot)) is None:
            raise NotYet(f"slot {slot} has no primary: see grapevine status")
        return owner

    async def _connection(self, address: Address, database: int) -> Connection:
        if (address, database) not in self._connections:
            node = self._connections[address, database] = await Connection.open(address)
            reply, self._prefixes[database] = await enter_database(
                node, database, sharded=self.layout is not None
            )
            if isinstance(reply, ErrorReply) and reply.code not in _PASSING:
                raise Failed(f"{address} has no database {database} for the backup's keys: {reply.text}")
            await self._check(address, reply)
            if self.layout is not None and database >= self.layout.count:
                raise Failed(f"{address} has no database {database} for the backup's keys: raise databases")
        return self._connections[address, database]

    async def _send_all(self, requests: Sequence[_Request], *, writes: bool) -> None:
        """Sends those without a reply, and once more after an ASK. Raises NotYet if some are left."""
        for _ in range(2):
            groups = defaultdict[tuple[Address, int], list[_Request]](list)
            for each in requests:
                if each.reply is None:
                    slot = slot_of(self._prefixes[each.key.database] + each.key.name)
                    groups[each.importer or self._owner(slot), each.key.database].append(each)

            for (address, database), group in groups.items():
                await self._send(await self._connection(address, database), group, writes=writes)

        if any(each.reply is None for each in requests):
            raise NotYet("slots are moving")

    async def _send(self, node: Connection, group: Sequence[_Request], *, writes: bool) -> None:
        """One pipeline. Its replies count only when the replicas have had their time to follow."""
        for each in group:
            if len(each.command) > BULK_LIMIT_BYTES_MIN:
                each.reply = await _refusal_of_size(node, each.key)
        group = [each for each in group if each.reply is None]

        commands: list[bytes] = []
        places: list[int] = []
        for each in group:
            commands += [_ASKING, each.command] if each.importer else [each.command]
            places.append(len(commands) - 1)
            each.importer = None
        replies = await node.pipeline(commands, timeout_ms=REPLY_MS)
        if writes:
            await self._wait_for_replicas(node)

        failures: list[ErrorReply] = []
        for each, place in zip(group, places, strict=True):
            reply = replies[place]
            if not isinstance(reply, ErrorReply) or _concerns_one_key(reply, each.key):
                each.reply = reply
            elif reply.code == "ASK":
                each.importer = moved_target(reply.text, node.address)[1]
            else:
                failures.append(reply)
        for reply in failures:
            await self._check(node.address, reply)

    async def _wait_for_replicas(self, node: Connection) -> None:
        """Otherwise a failover could lose keys that we have reported as restored."""
        if not (count := self._replica_counts.get(node.address)):
            return
        reply = await node.request("WAIT", count, REPLICAS_WAIT_MS, timeout_ms=REPLY_MS)
        await self._check(node.address, reply)
        if isinstance(reply, int) and reply < count:
            await node.request("PING")  # a proxy has closed the connection if a failover may have lost keys
            self._replica_counts[node.address] = reply  # one that is away does not delay every batch

    async def _check(self, address: Address, reply: Reply) -> None:
        """Raises NotYet for an error that may pass, and Failed for any other."""
        if not isinstance(reply, ErrorReply):
            return

        if reply.code == "READONLY":  # a proxy waits for a failover by itself
            may_pass = not self._is_proxy and not await _writes_elsewhere(address)
        elif reply.code == "ERR" and self._is_proxy:  # it has no other code for a node that has not answered
            self._proxy_errors += 1
            may_pass = self._proxy_errors <= PROXY_ERRORS_MAX
        elif reply.code == "ERR":
            may_pass = reply.text.startswith("ERR WAIT cannot be used with replica")
        else:
            may_pass = reply.code in _PASSING
        raise (NotYet if may_pass else Failed)(f"{address}: {reply.text}")


async def _writes_elsewhere(address: Address) -> bool:
    """Whether this node's cluster follows another one, or is fenced."""
    return (await observe(address, TIMEOUT_MS)).info.get("grapevine_follow_mode", "none") != "none"


async def _is_sharded(node: Connection) -> bool:
    match await node.request("HELLO"):
        case list(fields):
            return dict(zip(fields[::2], fields[1::2], strict=True))[b"mode"] == b"cluster"
        case reply:
            raise BadView(f"{node.address} answers HELLO with {reply!r}")


async def _refusal_of_size(node: Connection, key: PickedKey) -> ErrorReply | None:
    """The node would close the connection at an argument that is too long, and so refuse other keys too."""
    size_bytes = max(map(len, key.arguments))
    match await node.request("CONFIG", "GET", "proto-max-bulk-len"):
        case [_, bytes(limit)] if size_bytes > int(limit):
            return ErrorReply(f"its {size_bytes} bytes exceed proto-max-bulk-len")
    return None


def _concerns_one_key(reply: ErrorReply, key: PickedKey) -> bool:
    if reply.code == "NOPERM":
        return "to run the" not in reply.text
    is_reserved = reply.code == "ERR" and database_of(key.name) >= 0  # for the keys of a whole database
    return is_reserved or reply.code in ("BUSYKEY", "OOM")
