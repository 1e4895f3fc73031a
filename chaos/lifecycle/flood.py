"""A user that floods the proxy under a rate limit, while something else happens to the cluster."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from chaos.lifecycle.check import BALLAST
from chaos.lifecycle.model import Failure
from chaos.lifecycle.region import Region, until
from client.connection import REFUSALS
from client.login import Login
from client.resp import ErrorReply, Reply, encode_command
from client.topology import parse_info
from client.user_figures import UserFigures, parse_users
from node.config.rate_limits import RATE_LIMITS

FLOODER: Final = Login("flooder", "password-of-flooder")
LIMIT_PER_S: Final = 200
DEFAULT_PER_S: Final = 2_000  # of the application and of the operator, who must be able to lift it
CONNECTIONS: Final = 4
PIPELINE: Final = 25


class _Flood:
    def __init__(self, region: Region) -> None:
        self._region = region
        self.requests = 0
        self.goes_on = True

    async def send(self, key: bytes) -> None:
        connection = await self._region.connect(self._region.router, FLOODER)
        self.requests += 1  # its AUTH
        try:
            while True:
                replies = await connection.pipeline([encode_command("INCR", key)] * PIPELINE)
                self.requests += PIPELINE
                _judge(replies)
                if not self.goes_on:
                    return
        finally:
            connection.abandon()

    async def figures(self) -> UserFigures:
        connection = await self._region.connect(self._region.router)
        try:
            info = parse_info(await connection.request("INFO", "users"), connection.address)
        finally:
            connection.abandon()
        return parse_users(info).get(FLOODER.user, UserFigures())


def _judge(replies: list[Reply]) -> None:
    """A busy machine can cause a failover, which the application's own judge reports."""
    for reply in replies:
        if (
            isinstance(reply, ErrorReply)
            and reply.code not in REFUSALS
            and "unknown" not in reply.text.lower()
        ):
            raise Failure(f"a limited user gets the error {reply.text}")
    counts = [each for each in replies if isinstance(each, int)]
    if counts != sorted(set(counts)):
        raise Failure(f"a limited user's writes are lost or out of order: {counts}")


@asynccontextmanager
async def limited_flood(region: Region) -> AsyncIterator[None]:
    """Floods during the block. Raises Failure if it exceeds its limit, or its requests do not count once."""
    rules = ("on", f">{FLOODER.password}", "~*", "+@all")
    limits = f"{FLOODER.user}={LIMIT_PER_S} default={DEFAULT_PER_S}"
    await region.send_to(region.nodes[:1], "ACL", "SETUSER", FLOODER.user, *rules)
    await region.command("config", "set", RATE_LIMITS, limits, *region.access)
    flood = _Flood(region)

    async def is_unlimited() -> str:
        return "the router lacks the limit" * (not (await flood.figures()).rate_limit)

    await until(is_unlimited)
    began_s = trio.current_time()
    async with trio.open_nursery() as nursery:
        for number in range(CONNECTIONS):
            nursery.start_soon(flood.send, b"%bflood:%d" % (BALLAST, number))
        yield
        flood.goes_on = False

    took_s, counted = trio.current_time() - began_s, (await flood.figures()).requests
    if flood.requests > LIMIT_PER_S * (took_s + 0.1):
        raise Failure(f"{flood.requests} requests in {took_s:.1f} s exceed a limit of {LIMIT_PER_S}")
    if counted != flood.requests:
        raise Failure(f"INFO users counts {counted} of {flood.requests} requests")
    await region.command("config", "reset", RATE_LIMITS, *region.access)
    await region.send_to(region.nodes[:1], "ACL", "DELUSER", FLOODER.user)
