"""A redis-server, a node or a drop-in, as its owner sees it: a command, a redis.conf, a pid and a port."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from chaos.launching import ServerProcess, run_command
from chaos.lifecycle.model import Failure
from client.call import connect
from client.connection import NoAnswer
from client.login import Login, acting_as
from client.ports import LOCAL_HOST
from client.resp import ErrorReply, Reply
from client.topology import Address
from deploy.processes import PROC, ProcessKey, identify, is_alive, send_signal
from node.config.config_file import split_words

REDIS: Final = "redis-server"
DATABASES: Final = (0, 1, 9)
WAIT_S: Final = 60  # only a failure takes that long
POLL_INTERVAL_S: Final = 0.02


class NoStart(Failure):
    """The server has exited before it answered."""


class Owned:
    """
    Args:
        home: a new directory. The processes that work in it are this server's.
        first_port: edits may choose one of the next few.
    Attributes:
        command: the words before the path of redis.conf.
        options: the words after it.
        program: the words that start `grapevine`; none for Redis.
        data: the `dir` of redis.conf.
        cluster: a drop-in's `--dir`; None for Redis and the node.
        keeps_rules: no step puts `save ""` into redis.conf. A cluster would then drop its last snapshot.
    """

    def __init__(self, name: str, home: Path, first_port: int) -> None:
        self.name = name
        self.home = home
        self.first_port = first_port
        self.command = [REDIS]
        self.options: list[str] = []
        self.program: Sequence[str] = ()
        self.conf = home / "redis.conf"
        self.data = home / "data"
        self.cluster: Path | None = None
        self.keeps_rules = False
        self.port = first_port
        self.password = ""
        self._process: ServerProcess | None = None
        self._starts = 0
        self._places = 0

        self.data.mkdir(parents=True)
        self.conf.write_text(f"port {first_port}\ndir {self.data}\nappendfsync always\nprotected-mode no\n")

    # ---- redis.conf --------------------------------------------------------------------------------------

    def edit(self, start: str, rest: str | None) -> None:
        """Replaces the lines that begin with these words. None deletes them."""
        lines = [each for each in self.conf.read_text().splitlines() if not each.startswith(f"{start} ")]
        added = [] if rest is None else [f"{start} {rest}"]
        self.conf.write_text("\n".join([*lines, *added, ""]))

    def line(self, name: str) -> str:
        """The first word of a parameter's value; '' without a line."""
        lines = map(split_words, self.conf.read_text().splitlines())
        return next((words[1] for words in lines if words[:1] == [name]), "")

    # ---- directories -------------------------------------------------------------------------------------

    @property
    def dump(self) -> Path:
        return self.data / (self.line("dbfilename") or "dump.rdb")

    def use_dir(self, data: Path) -> None:
        self.data = data
        self.edit("dir", str(data))

    def new_place(self) -> Path:
        """An empty directory."""
        self._places += 1
        place = self.home / f"place-{self._places}"
        place.mkdir()
        return place

    # ---- processes ---------------------------------------------------------------------------------------

    @property
    def process(self) -> ServerProcess:
        assert self._process is not None
        return self._process

    @property
    def output(self) -> str:
        return self.process.log.read_text(errors="replace")

    def spawn(self) -> None:
        self._starts += 1
        self.port = int(self.line("port"))
        self.password = self.line("requirepass")

        words = [*self.command, str(self.conf), *self.options]
        log = self.home / f"start-{self._starts}.log"
        self._process = ServerProcess(self.name, words, log, cwd=self.home)

    async def start(self) -> None:
        """Returns at the first PONG, so the next step may meet a start that is not complete."""
        self.spawn()

        async def is_healthy() -> bool:
            if self.process.poll() is not None:
                raise NoStart(f"{self.name} does not start: {self.output[-600:]}")
            with suppress(NoAnswer):
                return not isinstance(await self.ask("PING"), ErrorReply)
            return False

        await self.until(is_healthy, f"answer at port {self.port}")

    async def stop(self) -> int:
        self.process.terminate()
        return await self.ended()

    async def save_and_stop(self) -> None:
        await self.cli(["shutdown", "save"])
        await self.ended()

    async def ended(self) -> int:
        """Waits until none of its processes is left. Returns the exit status."""

        async def has_ended() -> bool:
            return self.process.poll() is not None and not self._processes()

        await self.until(has_ended, "end")
        return self.process.returncode

    def signal_all(self, number: signal.Signals) -> None:
        for key in self._processes():
            send_signal(key, number)

    async def kill(self) -> None:
        """As a power failure: no process sees another one end."""
        while self._processes():
            self.signal_all(signal.SIGSTOP)
            self.signal_all(signal.SIGKILL)
            await trio.sleep(POLL_INTERVAL_S)
        await self.ended()

    def _processes(self) -> list[ProcessKey]:
        found = []
        for each in PROC.glob("[0-9]*"):
            with suppress(OSError):  # it has ended
                if (each / "cwd").readlink().is_relative_to(self.home):
                    found.append(identify(int(each.name)))
        return [key for key in found if key is not None and is_alive(key)]

    async def until(self, holds: Callable[[], Awaitable[bool]], what: str) -> None:
        with trio.move_on_after(WAIT_S):
            while not await holds():  # noqa: ASYNC110  another process
                await trio.sleep(POLL_INTERVAL_S)
            return
        raise Failure(f"{self.name} does not {what}: {self.output[-600:]}")

    async def tool(self, *words: str) -> tuple[int | None, str]:
        """The exit status and the output of a grapevine command."""
        target = ["--dir", str(self.cluster)]
        if self.cluster is None:
            target = ["--port", str(self.port), *self._login_options]
        return await run_command([*self.program, *words, *target], within_s=3 * WAIT_S)

    async def until_healthy(self) -> str:
        """The output of `grapevine status`, once all processes run and the replicas are in sync."""
        output = ""
        with trio.move_on_after(WAIT_S):
            while True:
                status, output = await self.tool("status")
                if status == 0 and (self.cluster is None or "stop it" in self.output):
                    return output
        raise Failure(f"grapevine status says: {output[-600:]}")

    # ---- as a client -------------------------------------------------------------------------------------

    async def ask(self, *words: bytes | str | int, database: int = 0, login: Login | None = None) -> Reply:
        """Raises NoAnswer, also for a wrong password."""
        with acting_as(login or Login(password=self.password)):
            async with connect(Address(LOCAL_HOST, self.port), WAIT_S * 1000) as connection:
                if database:
                    await connection.request("SELECT", database)
                return await connection.request(*words)

    async def parameter(self, name: str) -> str:
        match await self.ask("CONFIG", "GET", name):
            case [_, bytes(value)]:
                return value.decode()
            case reply:
                raise Failure(f"{self.name} answers CONFIG GET {name} with {reply!r}")

    @property
    def _login_options(self) -> list[str]:
        return ["--no-auth-warning", "-a", self.password] if self.password else []

    async def cli(self, words: Sequence[str]) -> int | None:
        """The exit status of redis-cli."""
        status, _ = await run_command(
            ["redis-cli", "-e", "-p", str(self.port), *self._login_options, *words], within_s=WAIT_S
        )
        return status

    async def read(self) -> dict[str, object]:
        """All its data. The steps write only strings."""
        found: dict[str, object] = {}
        for database in DATABASES:
            keys = await self.ask("KEYS", "*", database=database)
            if not isinstance(keys, list):
                raise Failure(f"{self.name} answers KEYS with {keys!r}")
            for key in keys:
                assert isinstance(key, bytes)
                found[f"{database} {key.decode()}"] = await self.ask("GET", key, database=database)
        return found
