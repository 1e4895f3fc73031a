"""The proxy's memcached port and its cluster-wide commands.

Ordinary requests take the compiled path: node/engine/proxy/memcached_client.pyx.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import encode_bulk, encode_command
from node.context import process_of
from node.engine.proxy.memcached_client import MemcachedClient
from node.memcached.endpoint import ConfigurationEndpoint
from node.memcached.listener import configured_memcached
from router.proxy import fan_out

if TYPE_CHECKING:
    from node.acl.users import Users
    from node.config.config import Config
    from node.engine.requests.engine import Engine
    from router.proxy.fan_out import Join
    from router.proxy.node_connections import NodeConnections
    from router.proxy.proxy import Proxy

AskAll = Callable[["NodeConnections", bytes, "Join"], Awaitable[bytes]]
AskAboutKeys = Callable[["NodeConnections", bytes, "Join", bool], Awaitable[bytes]]  # True: it is a flush

LIMIT_MIN_MB: Final = 8  # of `cache_memlimit`

# The `stats` fields that are summed over all primaries. The other fields are taken from one node.
COUNTED: Final = frozenset(
    b"cmd_get cmd_set cmd_flush cmd_touch cmd_meta get_hits get_misses delete_misses delete_hits incr_misses"
    b" incr_hits decr_misses decr_hits cas_misses cas_hits cas_badval touch_hits touch_misses"
    b" store_too_large store_no_memory bytes_read bytes_written limit_maxbytes maxbytes curr_items"
    b" total_items bytes evictions reclaimed active_slabs total_malloced".split()
)


class MemcachedProxyPort:
    """The memcached port's `protocol` for Pump.listen."""

    def __init__(self, proxy: Proxy, engine: Engine, config: Config, users: Users) -> None:
        self._proxy = proxy
        self._memcached = configured_memcached(engine, config, users)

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
            sessions = process_of(client).pump.sessions.values()
            join = partial(added_up, connections=sum(isinstance(each, MemcachedClient) for each in sessions))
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
        return reply if reply.startswith(b"-") else _inside(reply)


def added_up(replies: Sequence[bytes], connections: int = 0) -> bytes:
    """Merges the `stats` replies of several nodes. `connections`: the router's memcached clients."""
    if error := fan_out.first_error(replies):
        return error

    figures: dict[bytes, bytes] = {}
    prefixes: dict[bytes, list[int]] = {}
    for reply in replies:
        for line in _inside(reply).split(b"\r\n"):
            if line.startswith(b"PREFIX "):
                prefix, *counts = line.removeprefix(b"PREFIX ").rsplit(b" ", 8)
                sums = prefixes.setdefault(prefix, [0] * 4)
                prefixes[prefix] = [
                    total + int(count) for total, count in zip(sums, counts[1::2], strict=True)
                ]
                continue

            stat, _, figure = line.partition(b" ")
            if stat != b"STAT":
                continue
            name, _, value = figure.partition(b" ")
            is_counter = (name in COUNTED or b":" in name) and value.isdigit()
            if is_counter and name in figures:
                value = b"%d" % (int(figures[name]) + int(value))
                figures[name] = value
            figures.setdefault(name, value)

    if b"curr_connections" in figures:
        figures[b"curr_connections"] = b"%d" % connections
    text = b"".join(b"STAT %b %b\r\n" % figure for figure in figures.items())
    text += b"".join(
        b"PREFIX %b " % prefix + b"get %d hit %d set %d del %d\r\n" % tuple(counts)
        for prefix, counts in prefixes.items()
    )
    text = text + b"END\r\n" if text else _inside(replies[0])
    return encode_bulk(text)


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
