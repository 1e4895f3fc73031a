"""Replies to infrequent memcached requests: `stats`, auto discovery and settings.

Statistics have memcached's names, so that its monitoring tools can read them. Items, bytes and evictions
cover the whole data set. Requests, connections and traffic cover only memcached clients.

Source: https://github.com/memcached/memcached/blob/master/doc/protocol.txt
https://docs.aws.amazon.com/AmazonElastiCache/latest/dg/AutoDiscovery.AddingToYourClientLibrary.html
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from node.config.config import SetError
from node.engine.memcached.conversation import MemcachedSession
from node.engine.memcached.details import Details
from node.engine.requests.authorization import forbids_like
from node.memcached.endpoint import ConfigurationEndpoint
from node.memcached.port_figures import Figures, PortFigures, stat_lines

if TYPE_CHECKING:
    from node.context import NodeContext
    from node.engine.memcached.conversation import Memcached
    from node.engine.requests.session import Session

_BAD_FORMAT: Final = b"CLIENT_ERROR bad command line format\r\n"
_MEGABYTE: Final = 1 << 20
_POLICIES_WITHOUT_EVICTION: Final = "noeviction"

_STATS_COUNT_AS: Final[dict[bytes, tuple[str, list[bytes]]]] = {
    b"detail": ("keys", [b"*"]),
    b"conns": ("client|list", []),
    b"reset": ("config|resetstat", []),
}

# Features that Grapevine lacks. They get the reply of a memcached that has them switched off.
_SWITCHED_OFF: Final = {
    b"slabs": b"CLIENT_ERROR slab reassignment disabled\r\n",
    b"lru_crawler": b"CLIENT_ERROR lru crawler disabled\r\n",
    b"watch": b"CLIENT_ERROR watch commands not allowed\r\n",
    b"shutdown": b"ERROR: shutdown not enabled\r\n",
}


class Answers:
    """Answers one request at a time; called as `Memcached.ask`."""

    def __init__(self, node: NodeContext, memcached: Memcached) -> None:
        self._node = node
        self._memcached = memcached
        self._details = Details(memcached)
        self._verbosity = 0
        self._endpoint = ConfigurationEndpoint(node.config)
        self.port = PortFigures(node, memcached, MemcachedSession)
        self._evicted_at_reset = self._expired_at_reset = 0
        node.meter.on_reset.append(self._reset)

    def __call__(self, session: Session, words: Sequence[bytes]) -> bytes:
        """Returns the whole reply, with its line ends.

        Args:
            words: the words of the request line; or `get` and the key with which older clients discover the
                nodes.
        """
        verb, *rest = words
        if verb == b"stats":
            # These show other clients' keys and addresses, or reset everybody's counts.
            counts_as = _STATS_COUNT_AS.get(b"".join(rest[:1]))
            if counts_as is not None and (refusal := forbids_like(session, *counts_as)) is not None:
                return b"SERVER_ERROR %b\r\n" % refusal.removeprefix(b"ERR ")
            return self._stats(rest)
        if verb in (b"get", b"config"):
            return self._endpoint.answer(session, words)
        if verb == b"verbosity":
            return self._set_verbosity(rest)
        if verb == b"cache_memlimit":
            return self._set_limit(session, rest)
        return _SWITCHED_OFF.get(verb, b"ERROR\r\n")

    # --- settings ---------------------------------------------------------------------------------------

    def _set_verbosity(self, words: Sequence[bytes]) -> bytes:
        quiet = words[-1:] == [b"noreply"]
        if len(words) not in (1, 2):
            return b"ERROR\r\n"
        if not words[0].isdigit():
            return b"" if quiet else _BAD_FORMAT
        self._verbosity = min(int(words[0][:9]), 2)
        return b"" if quiet else b"OK\r\n"

    def _set_limit(self, session: Session, words: Sequence[bytes]) -> bytes:
        if len(words) not in (1, 2) or not words[0].isdigit() or len(words[0]) > 9:
            return b"ERROR\r\n"
        if forbids_like(session, "config|set", [b"maxmemory", words[0]]) is not None:
            return b"CLIENT_ERROR this user may not change settings\r\n"
        if int(words[0]) < 8:
            return b"MEMLIMIT_TOO_SMALL cannot set maxbytes to less than 8m\r\n"
        try:
            self._node.config.set_many([("maxmemory", str(int(words[0]) * _MEGABYTE))])
        except SetError as error:
            return b"MEMLIMIT_ADJUST_FAILED %b\r\n" % str(error).encode()
        return b"" if words[-1] == b"noreply" else b"OK\r\n"

    # --- stats ------------------------------------------------------------------------------------------

    def _stats(self, words: Sequence[bytes]) -> bytes:
        if not words:
            return stat_lines(self._general())
        if words[0] == b"reset":
            self._reset()
            return b"RESET\r\n"
        groups: dict[bytes, Callable[[], Figures]] = {
            b"settings": self._settings,
            b"items": self._items,
            b"slabs": self._slabs,
            b"conns": self.port.connections,
            b"sizes": lambda: [("sizes_status", "disabled")],
        }
        if words[0] in groups:
            return stat_lines(groups[words[0]]())
        if words[0] == b"detail":
            return self._detail(words[1] if len(words) > 1 else b"")
        return b"ERROR\r\n"

    def _reset(self) -> None:
        """INFO goes on counting, unless this is part of CONFIG RESETSTAT."""
        self.port.reset()
        self._details.clear()
        self._evicted_at_reset = self._node.engine.keyspace.evicted
        self._expired_at_reset = self._node.engine.keyspace.expired

    def _detail(self, wanted: bytes) -> bytes:
        match wanted:
            case b"on" | b"off":
                self._details.count(wanted == b"on")
                return b"OK\r\n"
            case b"dump":
                return self._details.dump()
        return b"CLIENT_ERROR usage: stats detail on|off|dump\r\n"

    def _general(self) -> Figures:
        node, engine = self._node, self._node.engine
        ours = self._memcached.statistics()
        yield from self.port.general()
        yield "time", engine.now_ms // 1000
        yield "version", self._memcached.version.decode()
        yield "pointer_size", struct.calcsize("P") * 8
        for name in _COUNTERS:
            yield name, ours[name]
        yield "limit_maxbytes", node.config.integer("maxmemory")
        yield "accepting_conns", 1
        yield "listen_disabled_num", 0
        yield "hash_is_expanding", 0
        yield "curr_items", engine.keyspace.size(0)
        yield "total_items", ours["total_items"]
        yield "bytes", engine.keyspace.memory()["used_bytes"]
        yield "evictions", engine.keyspace.evicted - self._evicted_at_reset
        yield "reclaimed", engine.keyspace.expired - self._expired_at_reset

    def _settings(self) -> Figures:
        config = self._node.config
        yield "maxbytes", config.integer("maxmemory")
        yield from self.port.settings()
        yield "verbosity", self._verbosity
        yield (
            "evictions",
            "off" if config.text("maxmemory-policy") == _POLICIES_WITHOUT_EVICTION else "on",
        )
        yield "cas_enabled", "yes"
        yield "item_size_max", config.integer("item-size-max")
        yield "flush_enabled", "yes"
        yield "dump_enabled", "yes"
        yield "binding_protocol", "auto-negotiate"

    def _items(self) -> Figures:
        """`stats items`. Grapevine has no slab classes, so all items are reported in class 1."""
        keyspace = self._node.engine.keyspace
        if keyspace.size(0):
            yield "items:1:number", keyspace.size(0)
            yield "items:1:evicted", keyspace.evicted - self._evicted_at_reset
            yield "items:1:reclaimed", keyspace.expired - self._expired_at_reset
            yield "items:1:mem_requested", keyspace.memory()["used_bytes"]

    def _slabs(self) -> Figures:
        keyspace, ours = self._node.engine.keyspace, self._memcached.statistics()
        memory = keyspace.memory()
        count = keyspace.size(0)
        if count:
            yield "1:chunk_size", memory["used_bytes"] // count
            yield "1:total_chunks", count
            yield "1:used_chunks", count
            yield "1:get_hits", ours["get_hits"]
            yield "1:cmd_set", ours["cmd_set"]
            yield "1:delete_hits", ours["delete_hits"]
            yield "1:incr_hits", ours["incr_hits"]
            yield "1:decr_hits", ours["decr_hits"]
            yield "1:cas_hits", ours["cas_hits"]
            yield "1:cas_badval", ours["cas_badval"]
            yield "1:touch_hits", ours["touch_hits"]
        yield "active_slabs", 1 if count else 0
        yield "total_malloced", memory["held_bytes"]


_COUNTERS: Final = (
    "cmd_get",
    "cmd_set",
    "cmd_flush",
    "cmd_touch",
    "cmd_meta",
    "get_hits",
    "get_misses",
    "delete_misses",
    "delete_hits",
    "incr_misses",
    "incr_hits",
    "decr_misses",
    "decr_hits",
    "cas_misses",
    "cas_hits",
    "cas_badval",
    "touch_hits",
    "touch_misses",
    "store_too_large",
    "store_no_memory",
)
