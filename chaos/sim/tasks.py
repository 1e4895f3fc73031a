"""Runs the node's background jobs under virtual time, without trio.

A coroutine runs until it awaits a `Pending`, and resumes when that is settled. In the simulator, only an
event of the member's own process settles it, so a coroutine ends with its process.
"""

from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable
from typing import Any

from chaos.sim.streams import End
from node.engine.requests.reply import BLOCKED, Reply
from node.engine.requests.session import Session
from node.network.background_jobs import BackgroundJobs, Job, PeerConnection


class Pending[T]:
    """A future. Only one coroutine may await it."""

    def __init__(self) -> None:
        self._value: T | None = None
        self._error: Exception | None = None
        self.settled = False
        self._go_on: Callable[[], None] | None = None

    def settle(self, value: T) -> None:
        self._value = value
        self._end()

    def fail(self, error: Exception) -> None:
        self._error = error
        self._end()

    def _end(self) -> None:
        self.settled = True
        if self._go_on is not None:
            self._go_on()

    def __await__(self) -> Generator[Callable[[Callable[[], None]], None], None, T]:
        if not self.settled:
            yield self._then
        if self._error is not None:
            raise self._error
        return self._value  # type: ignore[return-value]  # settled without an error: it is a T

    def _then(self, go_on: Callable[[], None]) -> None:
        self._go_on = go_on


def run_task(coroutine: Coroutine[Any, Any, None]) -> Callable[[], None]:
    """Runs a coroutine up to its first wait. Returns a function that cancels it."""
    over = False

    def go_on() -> None:
        nonlocal over
        if over:
            return
        try:
            wait = coroutine.send(None)
        except StopIteration:
            over = True
            return
        wait(go_on)

    def give_up() -> None:
        nonlocal over
        over = True
        coroutine.close()

    go_on()
    return give_up


class SimulatedLine:
    """A connection of a job under virtual time; implements PeerConnection."""

    def __init__(self, end: End, soon: Callable[[Callable[[], None]], None]) -> None:
        self._end, self._soon = end, soon
        self._received = b""
        self._last = b""
        self._lines = 1
        self._answer: Pending[bytes] | None = None
        end.on_message = self._on_message
        end.gone = self._gone

    async def ask(self, request: bytes, last: bytes, lines: int = 1) -> bytes:
        if not self._end.open:
            raise OSError("the connection broke")
        self._received, self._last, self._lines = b"", last, lines
        self._answer = Pending()
        self._end.send(request)
        return await self._answer

    async def close(self) -> None:
        self.abandon()

    def abandon(self) -> None:
        self._answer = None
        self._end.close()

    def _on_message(self, data: bytes) -> None:
        self._received += data
        whole = self._received.endswith(self._last) and self._received.count(b"\n") >= self._lines
        if self._answer is not None and whole:
            answer, self._answer, received = self._answer, None, self._received
            self._soon(lambda: answer.settle(received))

    def _gone(self, _reset: bool) -> None:
        if self._answer is not None:
            answer, self._answer = self._answer, None
            self._soon(lambda: answer.fail(OSError("the connection broke")))


class SimulatedJobs(BackgroundJobs):
    """Runs the node's own jobs and those of its clients, each started through `later`.

    Args:
        later: runs a function after a delay in ms, unless the process has exited by then.
        dial: makes a connection, as `Process.dial`.
    """

    def __init__(
        self,
        later: Callable[[int, Callable[[], None]], None],
        dial: Callable[[str, int, Callable[[End | None], None]], None],
    ) -> None:
        super().__init__()
        self._later, self._dial = later, dial

    def start(self, session: Session, job: Job) -> Reply:
        self._running += 1
        self._later(0, lambda: self._begin(self._do(session, job)))
        return BLOCKED

    def start_own(self, job: Callable[[], Awaitable[None]], *, urgent: bool = False) -> bool:
        del urgent
        self._later(0, lambda: self._begin(job()))
        return True

    def _begin(self, work: Awaitable[None]) -> None:
        async def do() -> None:
            await work

        run_task(do())

    async def pause(self, pause_ms: int) -> None:
        over: Pending[None] = Pending()
        self._later(pause_ms, lambda: over.settle(None))
        await over

    async def within(self, limit_ms: int, work: Awaitable[None]) -> bool:
        done: Pending[bool] = Pending()

        async def do() -> None:
            try:
                await work
            except Exception as error:  # noqa: BLE001  (passed on to the waiting coroutine)
                if not done.settled:
                    done.fail(error)
                return
            if not done.settled:
                done.settle(True)

        give_up = run_task(do())

        def late() -> None:
            if not done.settled:
                give_up()
                done.settle(False)

        self._later(limit_ms, late)
        return await done

    async def ask_until_idle(self, line: PeerConnection, request: bytes, lines: int, idle_ms: int) -> bytes:
        """A simulated request is one message, so the limit applies to all of it."""
        said: list[bytes] = []

        async def ask() -> None:
            said.append(await line.ask(request, b"\r\n", lines))

        await self.within(idle_ms, ask())
        return b"".join(said)

    async def together(self, works: Iterable[Awaitable[None]]) -> None:
        left = list(works)
        done: Pending[None] = Pending()

        async def do(work: Awaitable[None]) -> None:
            await work
            left.remove(work)
            if not left:
                done.settle(None)

        for work in list(left):
            run_task(do(work))
        if left:
            await done

    async def dial(self, host: str, port: int) -> PeerConnection:
        answer: Pending[End | None] = Pending()
        self._dial(host, port, lambda end: self._soon(lambda: answer.settle(end)))
        end = await answer
        if end is None:
            raise OSError("refused")
        return SimulatedLine(end, self._soon)

    def ask_at_once(self, host: str, port: int, request: bytes, lines: int, limit_ms: int) -> bytes:
        del request, lines, limit_ms
        raise OSError(f"no process stands still for answers of {host}:{port} in a simulation")

    def _soon(self, do: Callable[[], None]) -> None:
        self._later(0, do)
