"""Servers that are ended and started again in the same directory, and data of all kinds for them."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from client.ports import free_port
from client.topology import parse_fields
from tests.support.collections_oracle import Rolled, families
from tests.support.oracle import Wire
from tests.support.peers import program
from tests.support.processes import ServerProcess, has_loaded
from tests.support.protocol import parse_reply

ROOT = Path(__file__).parents[3]


class Lasting:
    """A server process whose directory outlives it."""

    def __init__(self, directory: Path, *settings: str) -> None:
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self.settings = settings
        self.environment: dict[str, str] = {}
        self.port = free_port()
        self._process: ServerProcess | None = None

    def command(self) -> list[str]:
        command = [sys.executable, "-m", "node", "--port", str(self.port), "--dir", str(self.directory)]
        for setting in ("enable-debug-command=yes", *self.settings):
            command += ["--set", setting]
        return command

    def spawn(self) -> ServerProcess:
        """Starts it and waits for nothing."""
        environment = {**os.environ, **self.environment}
        self._process = ServerProcess(
            "the server", self.command(), self.directory / "log", cwd=ROOT, env=environment
        )
        return self._process

    def start(self) -> Self:
        """Returns when its data is there."""
        self.spawn().wait_ready(lambda: has_loaded(self.port))
        return self

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    @contextmanager
    def wire(self) -> Iterator[Wire]:
        with socket.create_connection(("127.0.0.1", self.port), timeout=30) as connection:
            yield Wire(connection)

    def call(self, *words: bytes) -> object:
        """The value that one command answers."""
        with self.wire() as wire:
            return parse_reply(wire.call(*words))[0]

    def info(self, field: str) -> str:
        text = self.call(b"INFO", b"everything")
        assert isinstance(text, bytes)
        return parse_fields(text)[field]

    def kill(self) -> None:
        assert self._process is not None
        self._process.kill_and_wait()

    def terminate(self) -> int:
        assert self._process is not None
        self._process.terminate()
        return self._process.wait(30)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        if self._process is not None and self._process.poll() is None:
            self.kill()


class LastingRedis(Lasting):
    """A real redis-server; its settings are written as ours."""

    def command(self) -> list[str]:
        command = [program(), "--port", str(self.port), "--dir", str(self.directory)]
        command += ["--enable-debug-command", "yes", "--save", ""]
        for setting in self.settings:
            name, _, value = setting.partition("=")
            command += [f"--{name}", value]
        return command


def write_everything(server: Lasting, seed: int, steps: int = 400) -> None:
    """Random commands of every family, each in a database of its own, and some large values."""
    with server.wire() as wire:
        for number, (name, family) in enumerate(families().items()):
            if name in ("transactions", "dump"):
                continue
            chooser = Rolled(seed + number)
            commands = [family.command(chooser) for _ in range(steps)]
            words = [list(each) for each in commands if not isinstance(each, int)]
            kept = [each for each in words if _is_asked([word.upper() for word in each])]
            wire.pipeline([[b"SELECT", b"%d" % number], *kept])
            keys = parse_reply(wire.call(b"KEYS", b"*"))[0]
            assert isinstance(keys, list)
            wire.pipeline([[b"PERSIST", key] for key in keys] or [[b"PING"]])  # none goes while we look
        wire.call(b"SELECT", b"15")
        wire.call(b"SET", b"large", b"abcdefgh" * 20_000)
        wire.call(b"SET", b"packs well", b"0123456789" * 30)
        wire.call(b"SET", b"mortal", b"x", b"PX", b"100000000")
        wire.call(b"RPUSH", b"long list", *(b"element %d" % each for each in range(5_000)))
        wire.call(b"HSET", b"long hash", *(b"%d" % each for each in range(6_000)))
        wire.call(b"SADD", b"long set", *(b"member-%d" % each for each in range(5_000)))
        wire.call(
            b"ZADD",
            b"long zset",
            *(word for each in range(5_000) for word in (b"%d.5" % each, b"m%d" % each)),
        )
        for each in range(500):
            wire.call(b"XADD", b"stream", b"%d-1" % (each + 1), b"field", b"%d" % each)
        wire.call(b"XGROUP", b"CREATE", b"stream", b"group", b"0")
        wire.call(b"XREADGROUP", b"GROUP", b"group", b"me", b"COUNT", b"100", b"STREAMS", b"stream", b">")


# They would move the data between databases, wait, or take it all away.
NOT_ASKED = frozenset(
    {
        b"FLUSHALL",
        b"FLUSHDB",
        b"SWAPDB",
        b"SELECT",
        b"MOVE",
        b"BLPOP",
        b"BRPOP",
        b"BLMOVE",
        b"BRPOPLPUSH",
        b"BLMPOP",
    }
    | {b"BZPOPMIN", b"BZPOPMAX", b"BZMPOP", b"MULTI", b"EXEC", b"CLIENT", b"RESET", b"QUIT"}
)


def _is_asked(words: list[bytes]) -> bool:
    if not words or words[0] in NOT_ASKED or b"BLOCK" in words:
        return False
    return not words[0].startswith((b"HEXP", b"HPEXP", b"HSETEX", b"HGETEX"))  # fields go, too
