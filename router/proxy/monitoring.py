"""INFO and the other reports, which join the router's figures and those of the primaries."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

import trio

from client.resp import ErrorReply, ReplyParser, encode_bulk, encode_command
from client.user_figures import user_fields
from node.commands import commands_by_name
from node.commands.arguments import shown
from node.context import ProcessContext, process_of
from node.engine.proxy.forwarding import Client
from node.engine.requests.reply import POLL_NAME, CommandError, Reply, Verbatim
from node.monitoring.info import LOCAL, collect, format_sections, section_names
from node.network.endpoints import info_for
from router.proxy import info, reports
from router.proxy.attempts import timed_out
from router.proxy.client_state import ClientStates
from router.proxy.hidden_cluster import hides_cluster, stand_alone_info
from router.proxy.loading import LoadingWatch
from router.proxy.node_connections import (
    NodeConnections,
)
from router.proxy.refusals import CONNECTING
from router.proxy.request import Request, run_here
from router.proxy.retries import Broken, Retries, gather
from router.proxy.server_config import followed_conf
from router.proxy.slot_map import show_members_to
from router.proxy.user_figures import ClusterUserFigures
from router.siblings.figures import SiblingFigures
from router.siblings.links import SiblingLinks
from router.siblings.logs import SiblingLogs

INFO_SECTIONS_MAX: Final = 64  # more arguments than that can only repeat a section
RUN_AT_NODES: Final = frozenset({"exec", "publish", "spublish"})  # besides the data commands
OUTAGES: Final = (b"-CLUSTERDOWN ", b"-BUSY ", b"-ERR the node ")  # the last: it is silent, or has failed


def _is_outage(reply: bytes) -> bool:
    """Whether this is an error about the node's state, and not about the request or its user."""
    return reply.startswith(OUTAGES) or (reply.startswith(b"-") and CONNECTING.encode() in reply)


class Monitoring:
    """
    Args:
        start: starts a task that may run as long as the router.
        data_commands: the names of the commands that use a database.
        siblings: None if this router shares no ports.
    Attributes:
        dump_fields: returns the fields of INFO persistence that describe a drop-in's dump.
    """

    def __init__(
        self,
        router: ProcessContext,
        states: ClientStates,
        retries: Retries,
        start: Callable[..., None],
        data_commands: set[str],
        siblings: SiblingLinks | None,
    ) -> None:
        self._states = states
        self._retries = retries
        self._data_commands = data_commands
        self._reports = info.PrimaryReports(start)
        self._forecasts = info.PrimaryReports(start, info.FORECAST_REQUEST)
        self._users = ClusterUserFigures(router, start)
        self._router = router
        self.loading = LoadingWatch(router)
        self.dump_fields: Callable[[], dict[str, object]] = dict
        self._sibling_logs = None if siblings is None else SiblingLogs(siblings)
        self._siblings: SiblingFigures | None = None
        if siblings is not None:
            self._siblings = SiblingFigures(router, siblings, states.figures, self._reset_own)

    async def reply(self, request: Request) -> Reply:
        """The reply to a command with the rule `report`. Raises CommandError."""
        client, links, name, words = request
        if name == "info":
            return await self._info(client, links, words)
        return await self._report(client, links, name, words)

    async def ping(self, request: Request) -> bytes:
        """The encoded reply to a PING that the compiled path has passed on. Raises CommandError."""
        if error := await self.loading.ping_error():
            raise CommandError(error)

        _, *message = request.words
        if len(message) > 1:
            raise CommandError("ERR wrong number of arguments for 'ping' command")
        return encode_bulk(message[0]) if message else b"+PONG\r\n"

    async def reset_statistics(self) -> None:
        """The routers' part of CONFIG RESETSTAT."""
        self._reset_own()
        if self._siblings is not None:
            await self._siblings.reset_siblings()
        await self._users.reset()

    def _reset_own(self) -> None:
        self._router.engine.reset_statistics()
        self._router.meter.reset_statistics()
        self._router.users.reset_statistics()
        self._reports.reset()

    async def _info(self, client: Client, links: NodeConnections, words: list[bytes]) -> Verbatim:
        names = section_names([shown(word) for word in words[1 : 1 + INFO_SECTIONS_MAX]])
        if LOCAL in names:
            show_members_to(client)

        # Get fresh reports of the primaries and the siblings.
        is_loading = "persistence" in names and LOCAL not in names and await self.loading.is_loading()
        layout = self._states.layout_of(links.identity)
        summed = LOCAL not in names and not names.isdisjoint(info.SUMMED_SECTIONS)
        if summed:
            links = self._states.for_no_database(links)
            await self._reports.refresh(links.routes, partial(self._retries.ask, links))
        siblings = None if LOCAL in names else self._siblings
        if siblings is not None:
            await siblings.refresh(names)

        # Join them with the router's own figures.
        sections = collect(process_of(client), names)
        if siblings is not None:
            siblings.add_to(sections)
        if LOCAL not in names:
            self._reports.apply_rules(
                sections,
                clients=self._states.figures if siblings is None else siblings.clients,
                layout=layout,
                forwarded=self._data_commands | RUN_AT_NODES,
            )
            if "persistence" in sections:
                fields = dict(sections["persistence"]) | self.dump_fields() | {"loading": int(is_loading)}
                sections["persistence"] = list(fields.items())
        elif "replication" in sections:
            sections["replication"] = list((dict(sections["replication"]) | {"role": "master"}).items())

        # A drop-in shows one stand-alone server.
        if "server" in sections and hides_cluster(client) and (conf := followed_conf(self._router.config)):
            sections["server"] = list((dict(sections["server"]) | {"config_file": conf.path}).items())
        if "cluster" in sections and hides_cluster(client):
            sections["cluster"] = stand_alone_info(sections["cluster"])

        # These sections need requests of their own.
        if "hitratio" in names and LOCAL not in names:
            links = self._states.for_no_database(links)
            await self._forecasts.refresh(links.routes, partial(self._retries.ask, links))
            sections["hitratio"] = self._forecasts.forecast(links.routes)
        if "users" in names and LOCAL not in names:
            sections["users"] = user_fields(await self._users.total())

        return Verbatim(
            b"txt", info_for(client, format_sections(sections).encode("utf-8", "surrogateescape"))
        )

    async def _report(self, client: Client, links: NodeConnections, name: str, words: list[bytes]) -> Reply:
        """A command with a `report`. The router runs it first, and so checks its arguments."""
        join = commands_by_name()[name].report
        assert join is not None, name
        found: dict[str, object] = {}
        try:
            own = run_here(client, words)
            if client.name == POLL_NAME:  # the console asks each member
                return own
            found["router"] = reports.as_resp2(own)
        except CommandError as error:
            if not error.failure.text.startswith(reports.NO_SAMPLES.encode()):
                raise

        plain = replace(self._states.for_no_database(links).identity, resp=2, tracking=(), owner=0)
        links = self._states.links_for(plain)
        request = encode_command(*words)
        routes = links.routes
        changes = name.endswith(("|reset", "|purge")) or words[-1].lower() == b"reset"

        async def ask(slot: int) -> bytes:
            with trio.move_on_after(math.inf if changes else reports.WAIT_S):
                try:
                    return await self._retries.ask(links, slot, request)
                except Broken:
                    if changes:
                        raise
            return timed_out(slot, 0)

        replies = await gather([partial(ask, slot) for slot in routes.slots])
        if self._sibling_logs is not None:
            found |= await self._sibling_logs.reports(name, words, changes=changes)

        for address, encoded in zip(routes.owners, replies, strict=True):
            if _is_outage(encoded) and not changes:  # monitoring must work in an outage
                if join == "texts":
                    found[f"primary {address}"] = b"It does not answer.\n"
                continue
            [reply] = ReplyParser().feed(encoded)
            if not isinstance(reply, ErrorReply):
                found[f"primary {address}"] = reply
            elif not reply.text.startswith((reports.NO_SAMPLES, reports.DISABLED)):
                raise CommandError(encoded[1:-2])
        return reports.JOINS[join](found, words) if found else run_here(client, words)
