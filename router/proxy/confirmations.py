"""WAIT and WAITAOF: counts the copies of a client's unconfirmed writes, wherever those are now.

A planned failover or a slot move takes all writes along, so the present primaries can speak for them. After a
failure nobody can. Redis would have closed the connection. The proxy first replies that there is no copy,
because libraries repeat an unanswered WAIT on a new connection, which has no writes to doubt.

The router may hear of a change late. So each node says in which epoch and under which slot map it answers.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import trio

from client.resp import ReplyParser, encode_command
from node.engine.requests.reply import UNBLOCKED
from node.network.endpoints import member_address
from router.failures import failed_shards
from router.proxy.attempts import Attempts
from router.proxy.dedicated_connections import send_and_watch, shortened
from router.proxy.fan_out import fewest
from router.proxy.node_connections import BROKEN, LoginRefused
from router.proxy.retries import POLL_INTERVAL_S, REFUSALS, gather
from router.proxy.unconfirmed_writes import NOTHING, Demand, UnconfirmedWrites, Writes, groups_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from gossip.topology import Topology
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.forwarding import Client
    from node.engine.sockets.pump import Pump
    from router.proxy.request import Request

WRITES_NOTE: Final = "writes"  # in Session.notes: its UnconfirmedWrites
ASK_EPOCH: Final = encode_command("HELLO", "ROUTER", "EPOCH")
ALL_GROUPS: Final = -1
MAY_BE_LOST: Final = "a primary has failed, and may have lost this connection's unconfirmed writes"
UNCOUNTED: Final = b"-CLUSTERDOWN a primary has not counted its copies within router-timeout-ms\r\n"
NOT_PRIMARY: Final = (
    b"-UNBLOCKED ",
    b"-ERR WAIT cannot be used with replica",
    b"-ERR WAITAOF cannot be used with replica",
)


class Doubtful(Exception):
    """A failure may have lost the client's writes. It gets the encoded `reply`, and is closed."""

    def __init__(self, reply: bytes) -> None:
        super().__init__(MAY_BE_LOST)
        self.reply = reply


class Answer(NamedTuple):
    """A primary's encoded reply, and the slots that it moves key by key, each with its target shard."""

    reply: bytes
    moves: tuple[tuple[int, str], ...] = ()


class Confirmations:
    """
    Args:
        clients: returns all clients of the proxy.
        timeout_ms: returns the current limit for a request.
    """

    def __init__(
        self, pump: Pump, clients: Callable[[], list[Client]], timeout_ms: Callable[[], int]
    ) -> None:
        self._pump = pump
        self._clients = clients
        self._timeout_ms = timeout_ms
        self._topology: Topology | None = None
        self._owned: dict[str, int] = {}  # the slots of each shard
        self._waits: dict[trio.CancelScope, tuple[Writes, Attempts]] = {}

    def apply_topology(self, topology: Topology) -> None:
        """Notes the failures. Call it before any write takes the new routes."""
        before = self._topology
        owned_before = self._owned
        self._topology = topology
        self._owned = {each: groups_of(topology.ranges_of(each)) for each in topology.shards}
        if before is None:
            return
        for shard_id in failed_shards(before, topology):
            has_same_primary = before.shards[shard_id].primary == topology.shards[shard_id].primary
            if has_same_primary and not owned_before[shard_id]:  # a new shard begins as after a restart
                continue
            for client in self._clients():
                _writes_of(client).note_failure(shard_id, owned_before[shard_id] | self._owned[shard_id])
        for scope, (writes, _) in self._waits.items():
            if writes.is_doubtful:
                scope.cancel()

    def end_overdue(self) -> None:
        """Ends the waits that are late by the router's timeout. Call it every second."""
        for scope, (_, limit) in self._waits.items():
            if not limit.left_s:
                scope.cancel()

    async def count_copies(self, request: Request) -> bytes:
        """The encoded reply to WAIT or WAITAOF. Raises Doubtful."""
        client, links, _, words = request
        demand = _demand_of(words[1:-1])
        record = _writes_of(client)
        writes = record.lacking(demand)
        reply = UNCOUNTED
        client.begin_wait(words)
        limit_ms = (_number(words[-1]) or inf) + self._timeout_ms()  # for a frozen primary
        with trio.CancelScope() as scope:
            self._waits[scope] = writes, Attempts(links, limit_ms)
            try:
                reply = await self._ask_holders(request, writes, writes.groups or record.groups or ALL_GROUPS)
            finally:
                del self._waits[scope]
        if writes.is_doubtful:
            return _without_copies(words, demand)
        counts = [line[1:] for line in reply.split(b"\r\n") if line.startswith(b":")]
        if _demand_of(counts).covers(demand):
            record.confirm(demand)
        return reply

    async def _ask_holders(self, request: Request, writes: Writes, groups: int) -> bytes:
        """The lowest count among the shards that have keys of these slots."""
        attempts = Attempts(request.links, self._timeout_ms())
        begun_s = trio.current_time()
        answers: dict[str, Answer] = {}
        while (missing := self._unasked(writes, groups, answers)) and not writes.is_doubtful:
            got = await gather([partial(self._ask, request, each, begun_s, attempts) for each in missing])
            answers |= {each: answer for each, answer in zip(missing, got, strict=True) if answer}
            if not all(got) and not await attempts.again():
                return UNCOUNTED
        return fewest([each.reply for each in answers.values()]) if answers else UNCOUNTED

    def _unasked(self, writes: Writes, groups: int, answers: dict[str, Answer]) -> list[str]:
        """The shards that have keys of these slots, and have not answered. Tells `writes` of them all."""
        held = dict(self._owned)
        for answer in answers.values():
            for slot, target in answer.moves:
                held[target] = held.get(target, 0) | groups_of([(slot, slot)])
        for shard_id, slots in held.items():
            writes.note_holder(shard_id, slots)
        return [each for each, slots in held.items() if slots & groups and each not in answers]

    async def _ask(
        self, request: Request, shard_id: str, begun_s: float, attempts: Attempts
    ) -> Answer | None:
        """One attempt at the shard's primary. None: it must be asked again."""
        client, links, _, words = request
        primary = None if self._topology is None else self._topology.primary_of(shard_id)
        try:
            backend = None if primary is None else await links.borrow(member_address(primary))
        except LoginRefused as error:
            return Answer(error.reply)
        if backend is None:
            return None
        wait = client.node_wait
        sent_s = trio.current_time()
        if wait is None or wait.unblocked_with_error:
            links.give_back(backend)
            return Answer(b"-%b\r\n" % UNBLOCKED.text)
        words = shortened(words, inf if _is_stopped(client) else sent_s - begun_s)
        standing, reply = await self._send(request, backend, words)
        if trio.current_time() - sent_s > POLL_INTERVAL_S and standing not in BROKEN:  # it was let wait
            attempts.restart()
        if reply in BROKEN or reply.startswith((*REFUSALS, *NOT_PRIMARY)):
            return None
        return self._judge(shard_id, standing, reply)

    async def _send(self, request: Request, backend: Backend, words: list[bytes]) -> list[bytes]:
        """The replies to ASK_EPOCH and to the command. CLIENT UNBLOCK and the client's close break it off."""
        client, links, _, _ = request
        wait = client.node_wait
        assert wait is not None
        wait.backends.append(backend)
        replies = await send_and_watch(self._pump, links, backend, ASK_EPOCH + encode_command(*words), 2)
        wait.backends.remove(backend)

        has_lost_primary = replies[-1] in BROKEN or replies[-1].startswith(NOT_PRIMARY)
        if _is_stopped(client) or has_lost_primary:
            self._pump.close(backend, "its wait has ended")
        else:
            links.give_back(backend)
        return replies

    def _judge(self, shard_id: str, standing: bytes, reply: bytes) -> Answer | None:
        """None if the node does not lead in the epoch that we know, or knows of later slot moves."""
        if standing.startswith(b"-ERR "):  # a node of 0.9 or older
            return Answer(reply)
        if not standing.startswith(b"*") or self._topology is None:
            return None
        [[epoch, slots_version, moves]] = cast(
            "list[tuple[int, int, list[tuple[int, bytes]]]]", ReplyParser().feed(standing)
        )
        shard = self._topology.shards.get(shard_id)
        is_known_epoch = shard is not None and epoch == shard.epoch
        if not is_known_epoch or slots_version > self._topology.slots_version:
            return None
        return Answer(reply, tuple((slot, target.decode()) for slot, target in moves))


def check_transaction(client: Client) -> None:
    """Raises Doubtful if a WAIT in the client's transaction could confirm a lost write."""
    for name, *arguments in client.queued:
        if name.lower() in (b"wait", b"waitaof"):
            demand = _demand_of(arguments[:-1])
            if demand != NOTHING and _writes_of(client).lacking(demand).is_doubtful:
                raise Doubtful(b"-EXECABORT Transaction discarded because of: %b\r\n" % MAY_BE_LOST.encode())


def _is_stopped(client: Client) -> bool:
    wait = client.node_wait
    return client.leaves or wait is None or wait.unblocked_with_error is not None


def _writes_of(client: Client) -> UnconfirmedWrites:
    client.notes = notes = client.notes or {}
    if WRITES_NOTE not in notes:
        notes[WRITES_NOTE] = UnconfirmedWrites()
    record = cast(UnconfirmedWrites, notes[WRITES_NOTE])
    record.add(client.take_written())
    return record


def _number(word: bytes) -> int:
    """0 for a negative number, or a word that the nodes will refuse."""
    return int(word) if word.isdigit() and len(word) < 20 else 0


def _demand_of(counts: list[bytes]) -> Demand:
    """Reads the counts in a request or a reply."""
    match [_number(each) for each in counts]:
        case [replicas]:
            return Demand(replicas)
        case [own_disk, replica_disks]:
            return Demand(replica_disks, own_disk, replica_disks)
    return NOTHING


def _without_copies(words: list[bytes], demand: Demand) -> bytes:
    """The reply for writes that may be lost. Raises Doubtful with it, unless no copy was asked for."""
    reply = b":0\r\n" if len(words) == 3 else b"*2\r\n:0\r\n:0\r\n"
    if demand == NOTHING:
        return reply
    # Without a timeout, a client may take any number for a confirmation.
    raise Doubtful(b"-UNBLOCKED %b\r\n" % MAY_BE_LOST.encode() if words[-1] == b"0" else reply)
