"""The clients of a soak test. Names of keys, scripts, channels and clients keep changing, as over months."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from random import Random
from typing import Final

import trio

from chaos.workloads.history import Outcomes
from client.call import connect
from client.connection import Connection, NoAnswer, WriteOutcome
from client.resp import ErrorReply, encode_command
from client.topology import Address

Words = tuple[bytes | str | int, ...]

TIMEOUT_MS: Final = 30_000
BATCH: Final = 50  # commands in one pipeline
VALUE_BYTES: Final = (60, 150, 400, 1_000, 250, 2_000)
CYCLES: Final = 6  # passes through VALUE_BYTES per run: two in each third
DOCUMENTS: Final = 2_000
WORDS: Final = 5_000
INDEX: Final = "FT.CREATE soak ON HASH PREFIX 1 doc: SCHEMA title TEXT kind TAG price NUMERIC"
SCRIPT: Final = "return redis.call('SET', KEYS[1], cjson.encode({ARGV[1], %d}), 'EX', 60)"
SCRAPE: Final = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


class SoakLoad:
    """Sends all kinds of requests until it is cancelled.

    Args:
        router: a router in proxy mode.
        members, scraped: the client and HTTP addresses of all processes.
        rate: data commands per second.
        duration_s: the length of the run, which sets how fast the value sizes drift.

    Attributes:
        outcomes: by kind of client. A round that ends counts as acknowledged, one that breaks off as unknown,
            and each bad reply as refused.
    """

    def __init__(
        self,
        router: Address,
        members: Sequence[Address],
        scraped: Sequence[Address],
        *,
        rate: float,
        duration_s: float,
        seed: int,
    ) -> None:
        self.outcomes: dict[str, Outcomes] = {}
        self._router, self._members, self._scraped = router, members, scraped
        self._rate = rate
        self._phase_s = duration_s / CYCLES / len(VALUE_BYTES)
        self._random = Random(seed)
        self._began_s = trio.current_time()
        self._kept: dict[str, Connection] = {}

    async def run(self) -> None:
        clients = {
            "writes": (self._write, BATCH / self._rate),
            "scripts": (self._script, 0.5),
            "searches": (self._search, 1.0),
            "short connections": (self._visit, 0.5),
            "subscribers": (self._subscribe, 2.0),
            "scrapes": (self._scrape, 2.0),
        }
        self.outcomes = {kind: Outcomes() for kind in clients}
        try:
            await self._send("searches", [tuple(INDEX.split())])
            async with trio.open_nursery() as nursery:
                for kind, (work, period_s) in clients.items():
                    nursery.start_soon(self._repeat, kind, work, period_s)
        finally:
            for connection in self._kept.values():
                connection.abandon()

    async def _repeat(self, kind: str, work: Callable[[], Awaitable[None]], period_s: float) -> None:
        while True:
            due_s = trio.current_time() + period_s
            try:
                await work()
                self.outcomes[kind].add(WriteOutcome.ACKNOWLEDGED)
            except (NoAnswer, OSError, trio.BrokenResourceError, trio.TooSlowError) as error:
                self.outcomes[kind].add(WriteOutcome.UNKNOWN, type(error).__name__)
            await trio.sleep_until(due_s)

    async def _send(self, kind: str, commands: Sequence[Words]) -> None:
        """Sends commands over the long-lived connection of this kind of client."""
        if kind not in self._kept or not self._kept[kind].usable:
            self._kept[kind] = await Connection.open(self._router, TIMEOUT_MS)
        await self._exchange(kind, self._kept[kind], commands)

    async def _exchange(self, kind: str, connection: Connection, commands: Sequence[Words]) -> None:
        for reply in await connection.pipeline([encode_command(*words) for words in commands]):
            if isinstance(reply, ErrorReply):
                self.outcomes[kind].add(WriteOutcome.NOT_APPLIED, reply.code or "an empty error")

    def _name(self, prefix: str, count: int = 1 << 40) -> str:
        return f"{prefix}:{self._random.randrange(count)}"

    async def _write(self) -> None:
        phase = int((trio.current_time() - self._began_s) / self._phase_s)
        value = self._random.randbytes(VALUE_BYTES[phase % len(VALUE_BYTES)])
        name, items, scores = self._name, self._name("list", 200), self._name("zset", 200)
        commands: list[Words] = [
            ("HSETEX", name("hash", 200), "EX", 60, "FIELDS", 1, name("field"), value),
            ("LPUSH", items, value),
            ("LTRIM", items, 0, 9),
            ("ZADD", scores, self._random.randrange(1000), name("member")),
            ("ZREMRANGEBYRANK", scores, 0, -20),
            ("XADD", name("stream", 20), "MAXLEN", 20, "*", "value", value),
            ("JSON.SET", name("json", 500), "$", f'{{"text":"{"x" * len(value)}"}}'),
            ("SET", name("brief"), value, "EX", 5),
            ("MGET", name("json", 500), name("brief")),
            ("PUBLISH", "news", value),
        ]
        commands += [("SET", name("key"), value) for _ in range(BATCH - len(commands))]
        await self._send("writes", commands)

    async def _script(self) -> None:
        script = SCRIPT % self._random.randrange(1 << 30)
        await self._send("scripts", [("EVAL", script, 1, self._name("script"), "value")])

    async def _search(self) -> None:
        commands: list[Words] = []
        for _ in range(10):
            title = " ".join(f"word{self._random.randrange(WORDS)}" for _ in range(5))
            price = self._random.randrange(100)
            commands.append(
                ("HSET", self._name("doc", DOCUMENTS), "title", title, "kind", f"k{price}", "price", price)
            )
        query = f"word{self._random.randrange(WORDS)} | @price:[{price} {price + 1}]"
        await self._send("searches", [*commands, ("FT.SEARCH", "soak", query, "LIMIT", 0, 5)])

    async def _visit(self) -> None:
        """Connects to any process, and leaves with a transaction open."""
        async with connect(self._random.choice(self._members), TIMEOUT_MS) as connection:
            commands: list[Words] = [("CLIENT", "SETNAME", self._name("client")), ("PING",), ("MULTI",)]
            await self._exchange("short connections", connection, commands)

    async def _subscribe(self) -> None:
        """Waits for one message, and leaves without unsubscribing."""
        connection = await Connection.open(self._random.choice(self._members), TIMEOUT_MS)
        replies = await connection.sample_keys(
            "SUBSCRIBE", "news", self._name("channel"), count=3, timeout_ms=TIMEOUT_MS
        )
        if len(replies) < 3:
            self.outcomes["subscribers"].add(WriteOutcome.NOT_APPLIED, "no message")

    async def _scrape(self) -> None:
        address = self._random.choice(self._scraped)
        page = b""
        with trio.fail_after(TIMEOUT_MS / 1000):
            async with await trio.open_tcp_stream(address.host, address.port) as stream:
                await stream.send_all(SCRAPE)
                with suppress(trio.BrokenResourceError):  # the status below decides
                    async for data in stream:
                        page += data
        if not page.startswith(b"HTTP/1.1 200"):
            self.outcomes["scrapes"].add(WriteOutcome.NOT_APPLIED, "no metrics")
