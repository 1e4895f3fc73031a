"""The proxy's memcached port and its cluster-wide commands.

Ordinary requests take the compiled path: node/engine/proxy/memcached_client.pyx.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import encode_bulk, encode_command
from node.engine.proxy.memcached_client import MemcachedClient
from node.memcached.endpoint import ConfigurationEndpoint
from node.memcached.listener import configured_memcached
from node.memcached.port_figures import PortFigures
from router.proxy import fan_out
from router.proxy.memcached_stats import RouterStats, added_up

if TYPE_CHECKING:
    from node.config.config import Config
    from node.context import ProcessContext
    from node.engine.requests.engine import Engine
    from router.proxy.fan_out import Join
    from router.proxy.node_connections import NodeConnections
    from router.proxy.proxy import Proxy

AskAll = Callable[["NodeConnections", bytes, "Join"], Awaitable[bytes]]
AskAboutKeys = Callable[["NodeConnections", bytes, "Join", bool], Awaitable[bytes]]  # True: it is a flush

LIMIT_MIN_MB: Final = 8  # of `cache_memlimit`


class MemcachedProxyPort:
    """The memcached port's `protocol` for Pump.listen."""

    def __init__(self, router: ProcessContext, proxy: Proxy, stats: RouterStats) -> None:
        self._proxy = proxy
        self._memcached = configured_memcached(router.engine, router.config, router.users)
        stats.own = PortFigures(router, self._memcached, MemcachedClient)
        router.meter.on_reset.append(stats.own.reset)
        proxy.memcached.stats = stats

    def __call__(self, _engine: Engine, *, address: str, local_address: str) -> MemcachedClient:
        return self._proxy.welcome_memcached(self._memcached, address, local_address)

    def refusal(self, text: bytes) -> bytes:
        """Formats an error for memcached clients."""
        return self._memcached.refusal(text)


class WholeCluster:
    """Answers the memcached commands that concern the whole cluster."""

    def __init__(self, config: Config, ask_all: AskAll, ask_about_keys: AskAboutKeys) -> None:
        """
        Args:
            ask_all: sends a request to all primaries, and joins their replies.
            ask_about_keys: the same, for a request that must meet each key once (all_keys.py).
        """
        self._ask_about_keys = ask_about_keys
        self._endpoint = ConfigurationEndpoint(config)
        self._ask_all = ask_all
        self.stats: RouterStats | None = None  # set with the port

    async def answer(self, client: MemcachedClient, links: NodeConnections, words: Sequence[bytes]) -> bytes:
        """The complete reply to one command line."""
        if words[0] in (b"get", b"gets", b"config"):
            said = self._endpoint.answer(client, words)
            return said if words[0] == b"config" else said + b"END\r\n"

        has_number = len(words) > 1 and words[1].isdigit() and len(words[1]) < 10
        if words[0] == b"cache_memlimit" and has_number:
            total_mb = int(words[1])  # a total that memcached accepts must not be too small for a shard
            share_mb = max(total_mb // max(1, len(links.owners)), min(total_mb, LIMIT_MIN_MB))
            words = [words[0], b"%d" % share_mb, *words[2:]]

        request = encode_command("MEMCACHED", b" ".join(words) + b"\r\n")
        join: Join = fan_out.all_succeeded
        if words[0] == b"stats":
            join = _stats
        if words[1:2] in ([b"cachedump"], [b"metadump"]):
            limited = words[1] == b"cachedump" and len(words) > 3 and words[3].isdigit()
            join = partial(_concatenated, int(words[3][-10:]) if limited else 0)

        is_flush = words[0] == b"flush_all"
        try:
            if is_flush or words[1:2] in ([b"cachedump"], [b"metadump"]):
                reply = await self._ask_about_keys(links, request, join, is_flush)
            else:
                reply = await self._ask_all(links, request, join)
        finally:  # also if the client has left, as after `noreply`
            if is_flush and links.pool.hot is not None:
                links.pool.hot.forget()

        if reply.startswith(b"-"):
            return reply
        if words[0] == b"stats" and self.stats is not None:
            return await self.stats.complete(words, _inside(reply))
        return _inside(reply)


def _stats(replies: Sequence[bytes]) -> bytes:
    return fan_out.first_error(replies) or encode_bulk(added_up([_inside(each) for each in replies]))


def _concatenated(lines_max: int, replies: Sequence[bytes]) -> bytes:
    """Joins the nodes' lists of items. `lines_max`: 0 for all."""
    if error := fan_out.first_error(replies):
        return error
    if refusal := next((each for each in replies if not each.endswith(b"END\r\n\r\n")), None):
        return refusal
    text = b"".join(_inside(each).removesuffix(b"END\r\n") for each in replies)
    if lines_max:
        text = b"".join(text.splitlines(keepends=True)[:lines_max])
    return encode_bulk(text + b"END\r\n")


def _inside(reply: bytes) -> bytes:
    """The content of an encoded bulk string."""
    return reply.partition(b"\r\n")[2][:-2]
