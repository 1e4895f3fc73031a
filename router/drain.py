"""Ends a router's clients without losing a reply, and without running a request that gets none.

    1. New connections are refused, and no new blocking pop is taken.
    2. The pops that still wait are withdrawn. All else is served for a while, because a worker records
       a job that it has just got, and loses it if that fails.
    3. Each client is closed in its next pause between requests, because a client repeats its whole pipeline
       if a part of it is unanswered. Rate limits are suspended, so that the pause comes soon.
       A gap between two pieces of a long pipeline looks like a pause. So such a client gets no reply until it
       has stopped sending. It cannot begin its next pipeline before that.
    4. Nothing more is read. The remaining clients are closed when their requests so far are answered.

A closed socket stays until its client has the replies. Unread input would otherwise reset the connection.
When the whole cluster stops, its last save waits for this. So a client then has little time to read.
"""

from __future__ import annotations

import logging
import math
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from node.commands import all_commands
from node.engine.proxy.backends import Backend, Pool
from node.engine.proxy.forwarding import Client, uses_proxy
from node.engine.proxy.pump import undelivered_bytes, unread_bytes
from node.engine.proxy.tcp_relay import Carried, CarriedNode
from node.engine.requests.rate_limits import suspend_limits
from router.time_limits import NEWCOMERS_S, NEWCOMERS_SHARE, PAUSE_S, POPS_S, RECORD_S, drain_scale

if TYPE_CHECKING:
    from node.engine.proxy.pump import ProxyPump
    from node.engine.requests.session import Session
    from router.endpoints import Endpoints

log = logging.getLogger("grapevine.router")

STEP_S: Final = 0.02
READ_S: Final = 0.2  # for a client that sends on, and that may discard its unread replies at a reset
WITHHELD_BYTES_MAX: Final = 1 << 20  # with more, the client's requests would soon wait for its replies
STOPPING: Final = "the server is stopping"
POPS: Final = frozenset(spec.name for spec in all_commands() if {"blocking", "write"} <= set(spec.flags))
AFTER_WRITES: Final = frozenset({"wait", "waitaof"})  # a retry would repeat the write ahead of them

type Holds = Callable[[Client, str, bool], bool]


class Drain:
    """The stop of one router. The pump and the proxy must run until `run` returns.

    Args:
        patience_s: how long replies may wait for their client to read them.
    """

    def __init__(self, pump: ProxyPump, endpoints: Endpoints, patience_s: float = math.inf) -> None:
        self._pump = pump
        self._endpoints = endpoints
        self._patience_s = patience_s
        self._behind: dict[Session, float] = {}  # the clients whose sockets take no more, and since when
        self._reads = True  # until the last step
        self._pools: set[Pool] = set()  # they take no pops
        self._held: set[Client] = set()  # their next request is a pop
        self._withheld: set[Client | Carried] = set()  # their pipeline may go on
        self._relayed_workers: set[Carried] = set()
        self._relayed_bytes: dict[Carried, int] = {}  # each relayed client's input at the last look
        self._hung_up: dict[socket.socket, float] = {}  # and since when

    async def relay_newcomers(self, timeout_s: float) -> float:
        """Lets the endpoints' new clients reach their node, because `run` would reset them.

        Call it after leaving shared ports. Returns the seconds that it has taken of `timeout_s`.
        """
        self._pump.refuse_connections()
        began_s = trio.current_time()
        with trio.move_on_after(min(NEWCOMERS_S, NEWCOMERS_SHARE * timeout_s)):
            while self._endpoints.is_accepting():  # noqa: ASYNC110 - a nursery has no event for its tasks
                await trio.sleep(STEP_S)
        return trio.current_time() - began_s

    async def run(self, timeout_s: float) -> None:
        """Returns when all clients have their replies and are closed, or after `timeout_s`."""
        self._endpoints.refuse_connections()
        self._pump.refuse_connections()
        self._pump.on_hang_up = self._hang_up

        scale = drain_scale(timeout_s)
        try:
            with trio.move_on_after(timeout_s):
                await self._repeat(self._hold_pops, scale * POPS_S)
                self._relayed_workers = await self._endpoints.clients_after(POPS)
                await self._repeat(self._withdraw_pop, scale * RECORD_S)
                await self._repeat(self._end, scale * PAUSE_S)
                self._reads = False
                self._pump.stop_reading_clients()
                await self._repeat(self._end, math.inf)
        finally:
            self._pump.on_hang_up = None
            if count := len(self._clients()):
                log.warning("stopping with %d clients that await replies; see shutdown-timeout", count)
            self._answer_begun_pipelines()
            for sock in self._hung_up:
                sock.close()

    def _clients(self) -> list[Session]:
        """The sender of SHUTDOWN is left out: it gets no reply, and its close tells it that all is over."""
        return [
            each
            for each in self._pump.sessions.values()
            if not isinstance(each, (Backend, CarriedNode))
            and not (each.blocked and each.last_command == "shutdown")
        ]

    async def _repeat(self, treat: Callable[[Client | Carried], None], duration_s: float) -> None:
        """Treats each client again and again, for this time or until none is left."""
        with trio.move_on_after(duration_s):
            while (clients := self._clients()) or self._hung_up:
                for client in (each for each in clients if not each.closing):
                    if isinstance(client, Carried) or uses_proxy(client):
                        treat(client)
                    else:  # it is only redirected
                        client.close_after_reply(STOPPING)
                self._send_withheld()
                await trio.sleep(STEP_S)
                self._close_slow_readers()
                self._close_sockets()

    # --- workers --------------------------------------------------------------------------------------

    def _hold_pops(self, client: Client | Carried) -> None:
        if isinstance(client, Client) and (pool := client.pool) not in self._pools:
            self._pools.add(pool)
            pool.changing = {client: None}  # a pool asks `holds` only while somebody changes
            pool.holds = partial(self._holds, pool.holds)

    def _holds(self, otherwise: Holds, client: Client, name: str, may_write: bool) -> bool:
        if name in POPS:
            self._held.add(client)
        return name in POPS or otherwise(client, name, may_write)

    def _withdraw_pop(self, client: Client | Carried) -> None:
        if isinstance(client, Carried):
            if client in self._relayed_workers and not client.input_ended:
                self._pump.end_input(client)
        elif client.last_command in POPS and _is_blocked(client):
            self._end_wait(client)

    def _end_wait(self, client: Client) -> None:
        """Ends a blocking command: with the connection, or as at its timeout if that would repeat a write."""
        wait = client.node_wait
        if wait is None or not client.would_repeat_write:
            self._pump.end_input(client)
        elif wait.unblocked_with_error is None:  # a second time would cut off the reply
            wait.unblock(False)

    # --- all clients ----------------------------------------------------------------------------------

    def _end(self, client: Client | Carried) -> None:
        if isinstance(client, Carried):
            self._end_relayed(client)
            return

        may_wait_on = self._reads and client.last_command in AFTER_WRITES
        if _is_blocked(client) and not may_wait_on:
            self._end_wait(client)
        else:
            client.on_drained = self._close_in_pause
            self._close_in_pause(client)

    def _close_in_pause(self, client: Session) -> None:
        assert isinstance(client, Client)
        if client.waits_for_limit:
            suspend_limits(client.engine)
            return
        if self._awaits_piece(client):
            self._withhold(client)
            return

        if client in self._held or client.stalled:  # the request that waits has not begun
            if not (client.in_flight or client.retry_count):
                self._pump.dismiss(client, STOPPING)
            return

        has_begun = client.in_transaction or client.is_watching or client.query_buffered_bytes
        goes_on = self._reads and (has_begun or unread_bytes(client.fd))
        if not (goes_on or self._pump.works_for(client)):
            client.close_after_reply(STOPPING)

    def _end_relayed(self, client: Carried) -> None:
        """The node answers what it has received, withdraws a waiting pop, and closes."""
        pauses = self._relayed_bytes.get(client) == client.input_bytes and not unread_bytes(client.fd)
        self._relayed_bytes[client] = client.input_bytes
        if self._awaits_piece(client):
            self._withhold(client)
        elif (pauses or not self._reads) and not client.input_ended:
            self._pump.end_input(client)

    def _awaits_piece(self, client: Client | Carried) -> bool:
        return self._reads and client.may_send_more and not client.closing

    def _withhold(self, client: Client | Carried) -> None:
        if client.output_pending_bytes <= WITHHELD_BYTES_MAX:
            self._withheld.add(client)
            self._pump.withhold_replies(client)

    def _send_withheld(self) -> None:
        """Sends the replies to each pipeline that has ended, once its client can begin no other."""
        for client in list(self._withheld):
            if isinstance(client, Carried):  # only the end of its input keeps it from its next pipeline
                goes_on = not (client.input_ended or client.closing)
            else:
                goes_on = self._awaits_piece(client) and not client.leaves
            if not goes_on or client.output_pending_bytes > WITHHELD_BYTES_MAX:
                self._withheld.remove(client)
                self._pump.send_withheld(client)

    def _answer_begun_pipelines(self) -> None:
        """The router stops now. Where a write has run, the requests that still wait get errors."""
        for client in self._clients():
            if uses_proxy(client) and client.would_repeat_write:
                self._pump.give_up(client, STOPPING)
        self._pump.send_now()

    def _close_slow_readers(self) -> None:
        now_s = trio.current_time()
        behind = (
            each for each in self._clients() if each.output_pending_bytes and each not in self._withheld
        )
        self._behind = {each: self._behind.get(each, now_s) for each in behind}

        for client, since_s in self._behind.items():
            if now_s - since_s > self._patience_s:
                log.warning("closing %s, which is slow to read, for the last save", client.address)
                self._pump.close(client, STOPPING, b"")

    def _hang_up(self, fd: int) -> None:
        sock = socket.socket(fileno=fd)
        with suppress(OSError):  # the client has reset the connection
            sock.shutdown(socket.SHUT_WR)
        self._hung_up[sock] = trio.current_time()

    def _close_sockets(self) -> None:
        for sock, since_s in list(self._hung_up.items()):
            waited_s = trio.current_time() - since_s
            is_reading = unread_bytes(sock.fileno()) and waited_s < READ_S
            lacks_replies = undelivered_bytes(sock.fileno()) and waited_s <= self._patience_s
            if not (is_reading or lacks_replies):
                del self._hung_up[sock]
                sock.close()


def _is_blocked(client: Client) -> bool:
    """Whether it is in a blocking command that has not been withdrawn."""
    return not client.leaves and (state := client.state_at_nodes) is not None and state.is_blocked
