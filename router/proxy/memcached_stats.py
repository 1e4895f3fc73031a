"""Memcached's `stats` at a router: the primaries count items and requests, and the routers their clients.

Routers that share the port are the threads of one memcached. They ask each other with the members' login:

    GRAPEVINE MEMCACHED port general|settings|conns|reset
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from client.connection import NoAnswer
from node.commands.arguments import SYNTAX_ERROR
from node.config.service_parameters import OWN_PORT
from node.engine.requests.reply import CommandError, Reply
from node.memcached.port_figures import Figures, PortFigures, stat_lines
from node.network.endpoints import member_address
from node.network.member_pool import MemberPool
from router.proxy.retries import gather

if TYPE_CHECKING:
    from client.topology import Address
    from gossip.service import Service
    from node.command_table import CommandSpec
    from node.config.config import Config
    from node.engine.requests.session import Session

WAIT_MS: Final = 500

# The fields that are summed. Those of a slab class are too. Any other is taken from the first process.
_SUMMED_NAMES: Final = """
    cmd_get cmd_set cmd_touch cmd_meta get_hits get_misses delete_misses delete_hits incr_misses incr_hits
    decr_misses decr_hits cas_misses cas_hits cas_badval touch_hits touch_misses store_too_large
    store_no_memory limit_maxbytes maxbytes curr_items total_items bytes evictions reclaimed total_malloced
    threads num_threads max_connections maxconns curr_connections total_connections rejected_connections
    connection_structures auth_cmds auth_errors bytes_read bytes_written
"""
SUMMED: Final = frozenset(_SUMMED_NAMES.split())
LARGEST: Final = frozenset({"cmd_flush", "active_slabs", "1:chunk_size", "pid", "uptime"})  # all run a flush
SECONDS: Final = frozenset({"rusage_user", "rusage_system"})

_GROUPS: Final[dict[bytes, Callable[[PortFigures], Figures]]] = {
    b"general": PortFigures.general,
    b"settings": PortFigures.settings,
    b"conns": PortFigures.connections,
}
_RESET: Final = b"reset"


class RouterStats:
    """The routers' part of `stats`.

    Attributes:
        own: None until this router serves memcached clients.
    """

    def __init__(self, config: Config, service: Service) -> None:
        self._service = service
        self._port = b"%d" % (config.integer("memcached-port") or config.integer("memcached-tls-port"))
        self._is_shared = config.flag("memcached-port-shared") or bool(config.integer(OWN_PORT))
        self._pool = MemberPool(config, 1)
        self._last: dict[Address, bytes] = {}  # the others' general figures, which stand in for a late reply
        self.own: PortFigures | None = None

    def on_close(self, session: Session) -> None:
        """Called by the pump when a connection has ended."""
        if self.own is not None:
            self.own.on_close(session)

    async def complete(self, words: Sequence[bytes], of_nodes: bytes) -> bytes:
        """Adds the routers' part to the primaries' joined reply, which may be a refusal."""
        group = words[1] if len(words) > 1 else b"general"
        if group not in (*_GROUPS, _RESET) or not of_nodes.endswith((b"END\r\n", b"RESET\r\n")):
            return of_nodes

        others = self._others()
        self._pool.keep(others)
        self._last = {at: text for at, text in self._last.items() if at in others}

        own = self._run(group)
        of_others = await gather([partial(self._ask, each, group) for each in others])
        texts = [own, *of_others]
        if group == _RESET:
            return of_nodes
        if group == b"conns":
            return stat_lines(_renumbered(texts))

        nodes = dict(_figures(of_nodes))
        routers = _joined(texts)
        seconds = {name: _join(name, nodes[name], routers[name]) for name in SECONDS & nodes.keys()}
        return stat_lines((nodes | routers | seconds).items())

    def _others(self) -> list[Address]:
        host = self._service.core.meta.host
        members = self._service.topology.members.values() if self._is_shared else ()
        beside = (each for each in members if each.kind == "router" and each.usable and each.host == host)
        return [member_address(each) for each in beside if each.id != self._service.id]

    async def _ask(self, address: Address, group: bytes) -> bytes:
        """Empty for a router of another port."""
        try:
            reply = await self._pool.ask(
                address, b"GRAPEVINE", b"MEMCACHED", self._port, group, timeout_ms=WAIT_MS
            )
        except NoAnswer:  # monitoring must work while one of them is stuck
            return self._last.get(address, b"") if group == b"general" else b""

        text = reply if isinstance(reply, bytes) else b""
        if group == b"general":
            self._last[address] = text
        return text

    def _run(self, group: bytes) -> bytes:
        assert self.own is not None
        if group != _RESET:
            return stat_lines(_GROUPS[group](self.own))
        self.own.reset()
        self._last.clear()
        return b""

    def extend(self, spec: CommandSpec) -> CommandSpec:
        """The router's row for a command."""
        otherwise = spec.handler
        if spec.name != "grapevine" or otherwise is None:
            return spec

        def answer(session: Session, args: list[bytes]) -> Reply:
            is_ours = args[1].lower() == b"memcached"
            return self._answer(session, args[2:]) if is_ours else otherwise(session, args)

        return replace(spec, handler=answer)

    def _answer(self, session: Session, words: list[bytes]) -> Reply:
        if session.user.limited and session.user.name != session.engine.members_user:
            raise CommandError("NOPERM only an unrestricted user or masteruser can speak as a router")
        if len(words) != 2 or words[1] not in (*_GROUPS, _RESET):
            raise CommandError(SYNTAX_ERROR)
        if self.own is None or words[0] != self._port:
            raise CommandError("ERR this router does not serve that memcached port")
        return self._run(words[1])


def added_up(texts: Sequence[bytes]) -> bytes:
    """Merges the nodes' replies to a `stats` request."""
    prefixes: dict[bytes, list[int]] = {}
    for line in b"".join(texts).split(b"\r\n"):
        if line.startswith(b"PREFIX "):
            prefix, *counts = line.removeprefix(b"PREFIX ").rsplit(b" ", 8)
            sums = prefixes.get(prefix, [0] * 4)
            prefixes[prefix] = [total + int(count) for total, count in zip(sums, counts[1::2], strict=True)]

    if prefixes:
        line = b"PREFIX %b get %d hit %d set %d del %d\r\n"
        return b"".join(line % (prefix, *counts) for prefix, counts in prefixes.items()) + b"END\r\n"
    figures = _joined(texts)
    return stat_lines(figures.items()) if figures else texts[0]


def _figures(text: bytes) -> Iterable[tuple[str, str]]:
    for line in text.decode(errors="replace").split("\r\n"):
        if line.startswith("STAT "):
            name, _, value = line.removeprefix("STAT ").partition(" ")
            yield name, value


def _joined(texts: Iterable[bytes]) -> dict[str, str]:
    figures: dict[str, str] = {}
    for text in texts:
        for name, value in _figures(text):
            figures[name] = _join(name, figures[name], value) if name in figures else value
    return figures


def _join(name: str, first: str, second: str) -> str:
    if name in SECONDS:
        return f"{float(first) + float(second):.6f}"
    if name in LARGEST:
        return max(first, second, key=int)
    is_count = first.isdecimal() and second.isdecimal()  # `evictions` is also a setting
    return str(int(first) + int(second)) if is_count and (name in SUMMED or ":" in name) else first


def _renumbered(texts: Iterable[bytes]) -> Figures:
    """The connections of several routers, whose descriptors collide."""
    numbers: dict[tuple[int, str], int] = {}
    for router, text in enumerate(texts):
        for name, value in _figures(text):
            descriptor, _, field = name.partition(":")
            number = numbers.setdefault((router, descriptor), len(numbers) + 1)
            yield f"{number}:{field}", value
