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
from router.proxy.unconfirmed_writes import NOTHING, Demand, UnconfirmedWrites, groups_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from client.topology import Address
    from gossip.topology import Topology
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.forwarding import Client
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from router.proxy.request import Request

WRITES_NOTE: Final = "writes"  # in Session.notes: its UnconfirmedWrites
ASK_EPOCH: Final = encode_command("HELLO", "ROUTER", "EPOCH")
ALL_GROUPS: Final = -1
MAY_BE_LOST: Final = "a primary has failed, and may have lost this connection's unconfirmed writes"
UNCOUNTED: Final = b"-CLUSTERDOWN a primary has not counted its copies within router-timeout-ms\r\n"
NOT_PRIMARY: Final = (  # Redis's words, which have no code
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


class _Count:
    """One WAIT or WAITAOF, over all its attempts.

    Attributes:
        runs_alone: it is no question that is asked anew, among other requests.
        groups: the slots whose shards are asked.
        asked: the shards of the last attempt.
        answers: by shard.
        limit: the client's timeout and the router's together, for a frozen primary.
        attempts: the router's timeout, for one that refuses.
        stop: breaks off the attempts under way.
    """

    def __init__(self, request: Request, timeout_ms: int) -> None:
        client, links, _, words = request
        self.request = request
        self.runs_alone = not client.retry_count
        self._input_bytes = client.input_bytes
        self.demand = _demand_of(words[1:-1])
        self._record = _writes_of(client)
        self.writes = self._record.lacking(self.demand)
        self.groups = self.writes.groups or self._record.groups or ALL_GROUPS
        self.asked: list[str] = []
        self.answers: dict[str, Answer] = {}

        self.wait = client.begin_wait(words)
        self.begun_s = trio.current_time()
        self.limit = Attempts(links, (_number(words[-1]) or inf) + timeout_ms)
        self.attempts = Attempts(links, timeout_ms)
        self.stop: Callable[[], None] = lambda: None

    def conclude(self) -> bytes:
        """The lowest count among the answers. If it meets the demand, the client's writes are confirmed."""
        reply = fewest([each.reply for each in self.answers.values()])
        counts = [line[1:] for line in reply.split(b"\r\n") if line.startswith(b":")]
        if _demand_of(counts).covers(self.demand):
            self._record.confirm(self.demand)
            client, _, _, words = self.request
            if counts and self.runs_alone and not reply.startswith(b"-"):
                client.last_answer = words, reply, self._input_bytes
        return reply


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
        self._counts: dict[Session, _Count] = {}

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
        for count in list(self._counts.values()):
            if count.writes.is_doubtful:
                count.stop()

    def end_overdue(self) -> None:
        """Ends the waits that are late by the router's timeout. Call it every second."""
        for count in list(self._counts.values()):
            if not count.limit.left_s:
                count.stop()

    def try_count(self, request: Request) -> bool:
        """Makes the first attempt without a task. Returns False unless each shard has an idle connection.

        Unless the replies settle it, `count_copies` goes on from them.
        """
        client, links, _, words = request
        if self._topology is None or client.leaves or client.lead is not None:
            return False

        count = self._counts[client] = _Count(request, self._timeout_ms())
        count.asked = self._unasked(count)
        addresses = [self._address_of(each) for each in count.asked]
        backends = [] if count.writes.is_doubtful else links.spares.borrow_idle(addresses)
        if not backends:
            del self._counts[client]
            return False

        count.wait.backends.extend(backends)
        count.stop = partial(self._close_all, count)
        client.on_resume = partial(self._abandon, count)
        question = ASK_EPOCH + encode_command(*words)
        for shard_id, backend in zip(count.asked, backends, strict=True):
            backend.ask(question, partial(self._on_first_reply, count, shard_id, backend, []), 2, client.id)
        return True

    def _close_all(self, count: _Count) -> None:
        for backend in list(count.wait.backends):
            self._pump.close(backend, "its wait has ended")

    def _abandon(self, count: _Count, client: Session) -> None:
        """The client has disconnected during the first attempt."""
        self._counts.pop(client, None)
        self._close_all(count)

    def _on_first_reply(
        self, count: _Count, shard_id: str, backend: Backend, replies: list[bytes], reply: bytes
    ) -> None:
        client, links, name, words = count.request
        replies.append(reply)
        if len(replies) < 2:
            return

        self._take_replies(count, shard_id, backend, replies, count.begun_s)
        if count.wait.backends or self._counts.get(client) is not count:
            return

        has_error = any(each.reply.startswith(b"-") for each in count.answers.values())
        if self._unasked(count) or count.writes.is_doubtful or has_error:
            links.pool.on_failed_attempt(client, name, words)
        else:
            del self._counts[client]
            client.finish(count.conclude())

    async def count_copies(self, request: Request) -> bytes:
        """The encoded reply to WAIT or WAITAOF. Raises Doubtful."""
        client = request.client
        count = self._counts.get(client) or _Count(request, self._timeout_ms())
        self._counts[client] = count
        is_counted = False
        try:
            with trio.CancelScope() as scope:
                count.stop = scope.cancel
                if count.limit.left_s and not count.writes.is_doubtful:
                    is_counted = await self._ask_holders(count)
        finally:
            self._counts.pop(client, None)
            if not count.runs_alone:  # otherwise its reply ends the wait
                client.end_wait()

        if count.writes.is_doubtful:
            return _without_copies(request.words, count.demand)
        return count.conclude() if is_counted else UNCOUNTED

    async def _ask_holders(self, count: _Count) -> bool:
        """Asks the shards that have the client's writes. Returns whether all have answered."""
        while count.answers.keys() >= set(count.asked) or await count.attempts.again():
            count.asked = self._unasked(count)
            if not count.asked or count.writes.is_doubtful:
                return bool(count.answers)
            await gather([partial(self._ask, count, each) for each in count.asked])
        return False

    def _unasked(self, count: _Count) -> list[str]:
        """The shards that have keys of its slots, and have not answered. Tells its writes of them all."""
        held = dict(self._owned)
        for answer in count.answers.values():
            for slot, target in answer.moves:
                held[target] = held.get(target, 0) | groups_of([(slot, slot)])

        for shard_id, slots in held.items():
            count.writes.note_holder(shard_id, slots)
        return [each for each, slots in held.items() if slots & count.groups and each not in count.answers]

    def _address_of(self, shard_id: str) -> Address | None:
        primary = None if self._topology is None else self._topology.primary_of(shard_id)
        return None if primary is None else member_address(primary)

    async def _ask(self, count: _Count, shard_id: str) -> None:
        """One attempt at the shard's primary. CLIENT UNBLOCK and the client's close break it off."""
        client, links, _, words = count.request
        address = self._address_of(shard_id)
        try:
            backend = None if address is None else await links.borrow(address)
        except LoginRefused as error:
            count.answers[shard_id] = Answer(error.reply)
            return
        if backend is None:
            return

        if client.node_wait is None or count.wait.unblocked_with_error:
            links.give_back(backend)
            count.answers[shard_id] = Answer(b"-%b\r\n" % UNBLOCKED.text)
            return

        sent_s = trio.current_time()
        words = shortened(words, inf if _is_stopped(client) else sent_s - count.begun_s)
        count.wait.backends.append(backend)
        replies = await send_and_watch(self._pump, links, backend, ASK_EPOCH + encode_command(*words), 2)
        self._take_replies(count, shard_id, backend, replies, sent_s)

    def _take_replies(
        self, count: _Count, shard_id: str, backend: Backend, replies: list[bytes], sent_s: float
    ) -> None:
        """Ends one attempt, given the replies to ASK_EPOCH and to the command, and records its answer."""
        client, links, _, _ = count.request
        standing, reply = replies
        has_lost_primary = reply in BROKEN or reply.startswith(NOT_PRIMARY)

        count.wait.backends.remove(backend)
        if _is_stopped(client) or has_lost_primary:
            self._pump.close(backend, "its wait has ended")
        else:
            links.give_back(backend)

        if trio.current_time() - sent_s > POLL_INTERVAL_S and standing not in BROKEN:  # it was let wait
            count.attempts.restart()
        if has_lost_primary or reply.startswith(REFUSALS):
            return
        if answer := self._judge(shard_id, standing, reply):
            count.answers[shard_id] = answer

    def _judge(self, shard_id: str, standing: bytes, reply: bytes) -> Answer | None:
        """None if the node does not lead in the epoch that we know, or knows of later slot moves."""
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
    client.last_answer = None  # only the slots that were just taken could tell that it is outdated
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
