"""The commands that go to every primary. fan_out.py merges their replies.

A transaction runs at one primary. Its commands for all primaries reach the others before EXEC is answered,
and get the router's part as they do on their own.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import trio

from client.resp import encode_command
from client.topology import Address
from node.cluster.time_limits import DIAL_S
from node.commands import commands_by_name
from node.context import process_of
from node.engine.proxy.forwarding import Client
from node.engine.sockets.pump import Pump
from node.engine.structures.whole_databases import home_of
from node.removed import as_member
from router.proxy import access_commands, all_keys, config_set, fan_out, namespaces, search
from router.proxy.all_keys import uses_all_keys
from router.proxy.attempts import timed_out
from router.proxy.client_state import ClientStates
from router.proxy.databases import WITHIN, check_flush, flush_whole
from router.proxy.dedicated_connections import DedicatedConnections
from router.proxy.hidden_cluster import hides_cluster
from router.proxy.identity import Identity
from router.proxy.node_connections import LoginRefused, NodeConnections, send_and_wait
from router.proxy.replica_statistics import reset_replicas
from router.proxy.request import FirstReply, Request, run_here
from router.proxy.retries import Retries, gather
from router.proxy.scripts import Scripts
from router.proxy.server_config import followed_conf, rewrite_conf, stand_alone_config
from router.siblings.clients import tell_siblings
from router.siblings.links import SiblingLinks, raise_if_silent


class AllPrimaries:
    """
    Args:
        data_commands: the names of the commands that use a database.
        on_statistics_reset: called when the primaries have run a client's CONFIG RESETSTAT.
        siblings: None if this router shares no ports.
    Attributes:
        changers: the clients that wait for their own change of `spread-databases`.
    """

    def __init__(
        self,
        pump: Pump,
        states: ClientStates,
        retries: Retries,
        dedicated: DedicatedConnections,
        *,
        data_commands: set[str],
        on_statistics_reset: Callable[[], Awaitable[None]],
        siblings: SiblingLinks | None,
    ) -> None:
        self._pump = pump
        self._states = states
        self._retries = retries
        self._dedicated = dedicated
        self._data_commands = data_commands
        self._on_statistics_reset = on_statistics_reset
        self._siblings = siblings
        self._pauser: Identity | None = None  # of the last CLIENT PAUSE
        if siblings is not None:
            siblings.on_unpause = self._end_own_pause
        self.changers: set[Client] = set()

    async def reply(self, request: Request, first: FirstReply | None = None) -> bytes:
        """The encoded reply to a command with the rule `all_primaries`. Raises CommandError or Broken."""
        client, links, name, words = request
        if name in ("script|kill", "function|kill", "function|stats"):
            # A busy node would refuse the other commands that set up a connection.
            login = Identity(links.identity.name, links.identity.password, resp=links.identity.resp)
            return await self._dedicated.tell_all(self._states.links_for(login), words)
        if name.startswith("script|"):
            return await self._ask_of_scripts(links, name, words, first)
        if name in ("flushall", "flushdb"):
            check_flush(words)
        if "write" in commands_by_name()[name].flags:
            for slot in links.routes.shard_slots:
                client.wrote_to(slot)
        if name in WITHIN and links.identity.whole:
            return first.reply if first else await self._ask_whole(links, name, words)
        if uses_all_keys(words) and first:
            return await all_keys.confirm(self._retries, links, first)
        if name not in self._data_commands:
            links = self._states.for_no_database(links)
        return await self._ask_cluster(client, links, name, words, first)

    async def _ask_of_scripts(
        self, links: NodeConnections, name: str, words: list[bytes], first: FirstReply | None
    ) -> bytes:
        """A subcommand of SCRIPT, and what it means for the router's copies."""
        scripts: Scripts = links.pool.scripts
        request = encode_command(*words)
        if name == "script|exists":
            return await self.ask_all(links, request, partial(scripts.join_exists, words[2:]), first)
        if name == "script|load":
            join = partial(scripts.join_loads, words[2], scripts.flush_count)
            return await self.ask_all(links, request, join, first)
        if name == "script|show":
            scripts.doubt(words[2:])

        reply = await self._ask_everybody(links, words, first)
        if name == "script|flush" and reply.startswith(b"+"):
            await gather([partial(self._flush_scripts_at, links, each) for each in links.routes.slotless])
            scripts.flush()
        return reply

    async def _flush_scripts_at(self, links: NodeConnections, address: Address) -> None:
        """A node without slots may get some. It serves nobody yet, so its failure is not the client's."""
        with trio.move_on_after(DIAL_S), suppress(LoginRefused):
            if (backend := await links.open(address, needed=False)) is not None:
                try:
                    await send_and_wait(backend, encode_command("SCRIPT", "FLUSH"))
                finally:
                    self._pump.close(backend, "its node's scripts were flushed")

    async def _ask_cluster(
        self, client: Client, links: NodeConnections, name: str, words: list[bytes], first: FirstReply | None
    ) -> bytes:
        """Runs the command at the primaries, and the router's part of it."""
        if name in namespaces.CHANGES:
            return await search.forward(self._pump, client, links, name, words, self._retries.timeout_ms())

        match name:
            case "client|pause":
                # The router holds its clients, so that no paused write delays reads on a shared connection.
                run_here(client, words)
                self._pauser = links.identity
                outcomes = await tell_siblings(self._siblings, words)
                reply = await self._dedicated.tell_all(links, words)
                raise_if_silent(outcomes)
                return reply
            case "client|unpause":
                outcomes = await tell_siblings(self._siblings, words)
                reply = await self._dedicated.tell_all(links, words)
                run_here(client, words)
                self._pauser = None
                raise_if_silent(outcomes)
                return reply
            case "config|get" if hides_cluster(client):
                reply = await self._ask_everybody(links, words, first)
                return stand_alone_config(reply, process_of(client).config)
            case "config|rewrite" if hides_cluster(client) and followed_conf(process_of(client).config):
                return await rewrite_conf(process_of(client).config)
            case "config|rewrite" if client.is_redirected and process_of(client).config.file is not None:
                run_here(client, words)
            case "config|set":
                return await self._configure(client, links, words, first)
            case "function|load" | "function|restore":
                return await self._load_functions(links, words, first)

        reply = await self._ask_everybody(links, words, first)
        if reply.startswith(b"-"):
            return reply
        if name == "config|resetstat":
            await reset_replicas(process_of(client))
            await self._on_statistics_reset()
        return reply

    async def _load_functions(
        self, links: NodeConnections, words: list[bytes], first: FirstReply | None
    ) -> bytes:
        """While the primaries load, a call may meet either code. So its success counts only afterwards."""
        proven = links.pool.scripts.proven
        proven.forget_functions()
        try:
            return await self._ask_everybody(links, words, first)
        finally:
            proven.forget_functions()

    async def _end_own_pause(self) -> None:
        """A paused node holds a sibling's login. Only the router that paused it has a connection ready."""
        pauser = self._pauser
        self._pauser = None
        if pauser is not None and not pauser.owner:
            with suppress(LoginRefused):  # the sibling tells the primaries too, and reports their errors
                await self._dedicated.tell_all(self._states.links_for(pauser), [b"CLIENT", b"UNPAUSE"])

    async def _configure(
        self, client: Client, links: NodeConnections, words: list[bytes], first: FirstReply | None
    ) -> bytes:
        router = process_of(client)
        if client.is_redirected and first is None:
            config_set.refuse_per_process(router, words)

        with as_member(router):
            words, password = await access_commands.without_logins(client, words)
            reply = await self._set_parameters(client, links, words, first) if words[2:] else b"+OK\r\n"
            if password is not None and reply == b"+OK\r\n":
                await access_commands.set_password(router, password, is_alone=not words[2:])
        return reply

    async def _set_parameters(
        self, client: Client, links: NodeConnections, words: list[bytes], first: FirstReply | None
    ) -> bytes:
        if config_set.sets_databases(words):
            self.changers.add(client)
            try:
                await config_set.set_databases(process_of(client), words)
            finally:
                self.changers.remove(client)
            return b"+OK\r\n"
        if first is None and await config_set.changes_nothing(process_of(client), words):
            return b"+OK\r\n"

        at_primaries = partial(self._ask_everybody, links, words, first)
        return await config_set.set_in_cluster(process_of(client), links.identity, words, at_primaries)

    async def _ask_whole(self, links: NodeConnections, name: str, words: list[bytes]) -> bytes:
        """Runs a command that applies to all keys of the client's whole database."""
        request = encode_command(*words)
        if name == "flushdb":
            return await flush_whole(self._retries, links, request)
        return await self._retries.ask(links, home_of(links.identity.database), request)

    async def _ask_everybody(
        self, links: NodeConnections, words: list[bytes], first: FirstReply | None = None
    ) -> bytes:
        """Sends the command to all primaries, or to one if any can answer it."""
        request = encode_command(*words)
        join = fan_out.join_of(words)
        if join is not None and uses_all_keys(words):
            is_flush = words[0].lower() in (b"flushall", b"flushdb")
            return await all_keys.ask(self._retries, links, request, join, is_flush=is_flush)
        if join is None and first:
            return first.reply
        if join is None and links.routes.slots:
            return await self._retries.ask(links, links.routes.slots[0], request)
        return await self.ask_all(links, request, join or fan_out.all_succeeded, first)

    async def ask_all(
        self, links: NodeConnections, request: bytes, join: fan_out.Join, first: FirstReply | None = None
    ) -> bytes:
        """Sends the request to all primaries that have not run it, and merges their replies with `join`."""
        slots = links.routes.shard_slots
        if not slots:
            return timed_out(0, 0)

        requests = [
            (slot, request) for slot in slots if not first or links.owner(slot) != links.owner(first.slot)
        ]
        replies = await self._retries.ask_each(links, requests, shards_of=links.routes)
        return join([first.reply, *replies] if first else replies)
