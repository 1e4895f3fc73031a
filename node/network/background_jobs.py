"""Runs commands that wait for other members as background jobs.

A command handler cannot await. It passes a coroutine function to `start`, which returns BLOCKED. The client's
session stays blocked until the job passes its reply to `unblock`; other clients are served meanwhile. Jobs
run in one nursery, at most `limit` at a time. Further jobs are refused, because each holds a client and
perhaps a voting round.

Jobs get their pauses, deadlines and connections from `BackgroundJobs`, so the same jobs run under virtual
time in the simulator.
"""

from __future__ import annotations

import logging
import os
import socket
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Final, Protocol

import trio

from client.host_names import resolving
from client.tls import Stream, close_at_once, open_stream, present_tls, server_name
from foundation.waiting_clients import serve_waiting_clients
from gossip.register import ChangeRefused, NoMajority
from node.engine.requests.reply import BLOCKED, OUTCOME_NOTE, CommandError, Failure, Reply
from node.network.boundary import boundary
from node.network.connection_pool import ConnectionPool

if TYPE_CHECKING:
    from node.engine.requests.session import Session

log = logging.getLogger("grapevine.jobs")

type Job = Callable[[], Awaitable[Reply]]

JOBS_MAX: Final = 64
URGENT_MAX: Final = 16  # more urgent jobs at once would be a bug

IDLE_MS: Final = 5_000  # a kept connection is closed after one to two such periods without use
ANSWER_BYTES_MAX: Final = 64 << 10
LINE_BYTES_MAX: Final = 4 << 10
PIECE_BYTES: Final = 1 << 20  # sending this much of a request counts as progress


async def pause(pause_ms: int) -> None:
    """Sleeps for `pause_ms`. Trio's order is random, so it alone could run two steps of a job in a row."""
    await serve_waiting_clients()
    await trio.sleep(pause_ms / 1000)
    await serve_waiting_clients()


async def _finish(work: Awaitable[None]) -> None:
    await work


class PeerConnection(Protocol):
    """An ordinary client connection to another node."""

    async def ask(self, request: bytes, last: bytes, lines: int = 1) -> bytes:
        """Sends `request`, and reads until the replies end with `last` and have at least `lines` lines.

        Raises:
            OSError: the connection broke, or the reply is not the expected one.
        """

    async def close(self) -> None: ...

    def abandon(self) -> None:
        """Closes it without waiting for anything."""


class _SocketLine:
    """A `PeerConnection` over a real socket."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream

    async def ask(self, request: bytes, last: bytes, lines: int = 1) -> bytes:
        answer = b""
        try:
            if rest := request[self._send_now(request) :]:
                await self._stream.send_all(rest)
            while not answer.endswith(last) or answer.count(b"\n") < lines:
                data = await self._stream.receive_some(ANSWER_BYTES_MAX)
                if not data or len(answer) > max(ANSWER_BYTES_MAX, LINE_BYTES_MAX * lines):
                    raise OSError("it sent an unexpected reply")
                answer += data
        except trio.BrokenResourceError as error:
            raise OSError("the connection broke") from error
        return answer

    def _send_now(self, request: bytes) -> int:
        """Writes as much as the kernel accepts without blocking, and returns the byte count.

        That saves a pass through trio's scheduler, which matters for thousands of MIGRATE commands.
        """
        if not isinstance(self._stream, trio.SocketStream):
            return 0
        try:
            return os.write(self._stream.socket.fileno(), request)
        except BlockingIOError:
            return 0

    async def close(self) -> None:
        await self._stream.aclose()

    def abandon(self) -> None:
        close_at_once(self._stream)


def _connected(host: str, port: int, limit_s: float) -> socket.socket:
    with resolving(host):
        plain = socket.create_connection((host, port), limit_s)
    context = present_tls()
    if context is None:
        return plain
    try:
        return context.wrap_socket(plain, server_hostname=server_name(context, host))
    except BaseException:
        plain.close()
        raise


type _Order = "tuple[Session, Job] | tuple[None, Callable[[], Awaitable[None]]]"


class BackgroundJobs:
    """Runs background jobs. Start `run` with `nursery.start` before calling `start`."""

    def __init__(self, limit: int = JOBS_MAX) -> None:
        self._limit = limit
        self._running = 0
        self.lines = ConnectionPool[PeerConnection]()  # resharding tools call MIGRATE many times in a row
        self._expires_lines = False
        # The keys of MIGRATE, with their databases, and the expiry of each sent copy; 0 before it is sent.
        self.keys_in_transit: dict[tuple[int, bytes], int] = {}
        self._on_outcome: dict[Session, Callable[[Reply], None]] = {}  # for the audit log
        self._nursery: trio.Nursery | None = None
        self._send, self._receive = trio.open_memory_channel[_Order](limit + URGENT_MAX)

    @property
    def running(self) -> int:
        return self._running

    @property
    def full(self) -> bool:
        return self._running >= self._limit

    def has_room_for(self, count: int) -> bool:
        """Whether `count` more jobs can start now."""
        return self._running + count <= self._limit

    def start(self, session: Session, job: Job) -> Reply:
        """Starts `job` and blocks the client until it ends. The command handler must return this result.

        Raises:
            CommandError: inside MULTI, or when too many run already; nothing was started.
        """
        if not session.may_block:
            raise CommandError("ERR a command that changes the cluster cannot run inside a transaction")
        if self.full:
            raise CommandError(
                f"ERR not applied: {self._limit} changes of the cluster are under way on this node; try again"
            )
        self._running += 1
        if session.notes is not None and OUTCOME_NOTE in session.notes:
            self._on_outcome[session] = session.notes.pop(OUTCOME_NOTE)
        self._launch((session, job))
        return BLOCKED

    def start_own(self, job: Callable[[], Awaitable[None]], *, urgent: bool = False) -> bool:
        """Starts a job that belongs to no client. Returns False if the job limit is reached.

        Args:
            urgent: ignores the limit. Use it for rare jobs that must not be skipped.
        """
        if self.full and not urgent:
            return False
        self._running += 1
        self._launch((None, job))
        return True

    async def pause(self, pause_ms: int) -> None:
        """Sleeps for `pause_ms`."""
        await pause(pause_ms)

    async def within(self, limit_ms: int, work: Awaitable[None]) -> bool:
        """Awaits `work`. Cancels it and returns False if it takes longer than `limit_ms`."""
        with trio.move_on_after(limit_ms / 1000) as scope:
            await work
        return not scope.cancelled_caught

    async def together(self, works: Iterable[Awaitable[None]]) -> None:
        """Awaits all `works` concurrently."""
        async with trio.open_nursery() as nursery:
            for work in works:
                nursery.start_soon(_finish, work)

    async def dial(self, host: str, port: int) -> PeerConnection:
        """Connects to a node's client port. Raises OSError if that fails."""
        return _SocketLine(await open_stream(host, port))

    def expire_lines(self) -> None:
        """Call it after a use of `lines`. It closes them when they are idle, or now if no job can start."""
        self._expires_lines = self._expires_lines or self.start_own(self._close_idle_lines)
        if not self._expires_lines:
            self.lines.close_all()

    async def _close_idle_lines(self) -> None:
        try:
            self.lines.close_unused()
            while not self.lines.is_empty:
                await self.pause(IDLE_MS)
                self.lines.close_unused()
        finally:  # also at shutdown
            self._expires_lines = False
            self.lines.close_all()

    async def ask_until_idle(self, line: PeerConnection, request: bytes, lines: int, idle_ms: int) -> bytes:
        """Sends `request` and reads `lines` lines of replies. Returns b'' after `idle_ms` without progress.

        Raises:
            OSError: the connection broke.
        """
        said, at = b"", 0
        with trio.CancelScope() as scope:
            while said.count(b"\n") < lines:
                if at:  # a write that the kernel accepts at once gives no other task a turn
                    await trio.lowlevel.cancel_shielded_checkpoint()
                scope.deadline = trio.current_time() + idle_ms / 1000
                piece, at = request[at : at + PIECE_BYTES], at + PIECE_BYTES
                said += await line.ask(piece, b"", 0 if at < len(request) else 1)
        return b"" if scope.cancelled_caught else said

    def ask_at_once(self, host: str, port: int, request: bytes, lines: int, limit_ms: int) -> bytes:
        """Sends `request` and reads `lines` lines of replies. This blocks the whole process.

        Raises:
            OSError: the connection broke or timed out.
        """
        deadline = time.monotonic() + limit_ms / 1000
        said = b""
        with _connected(host, port, limit_ms / 1000) as there:
            there.sendall(request)
            while said.count(b"\n") < lines:
                there.settimeout(max(0.001, deadline - time.monotonic()))
                more = there.recv(LINE_BYTES_MAX)
                if not more:
                    raise OSError("it closed the connection")
                said += more
        return said

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs jobs until cancelled. That also cancels running jobs, and their clients get no reply."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                task_status.started()
                async for order in self._receive:
                    self._launch(order)
            finally:
                self._nursery = None

    def _launch(self, order: _Order) -> None:
        """Starts the job now, or queues it if `run` has not started yet."""
        if self._nursery is None:
            self._send.send_nowait(order)
        elif order[0] is None:
            self._nursery.start_soon(self._do_own, order[1])
        else:
            self._nursery.start_soon(self._do, *order)

    async def _do_own(self, job: Callable[[], Awaitable[None]]) -> None:
        try:
            await job()
        finally:
            self._running -= 1

    async def _do(self, session: Session, job: Job) -> None:
        try:
            reply = await job()
        except CommandError as error:
            reply = error.failure
        except ChangeRefused as refusal:
            reply = CommandError(f"ERR {refusal}").failure
        except NoMajority as error:
            log.warning("%s", error)
            reply = CommandError(f"CLUSTERDOWN {error}").failure
        except Exception as error:
            # Jobs connect to addresses that a client chooses. An unexpected error must not crash the node and
            # lose its data.
            log.exception("a command failed")
            reply = Failure(f"ERR internal error ({type(error).__name__}): see this node's log".encode())
        finally:
            self._running -= 1
        with boundary("the reply to a command", session.close_after_reply):
            if session in self._on_outcome:
                self._on_outcome.pop(session)(reply)
            session.unblock(reply)
