"""INFO and the other reports, which join the router's figures and those of the primaries."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

import trio

from client.resp import encode_bulk, encode_command
from client.topology import Address
from client.user_figures import user_fields
from node.commands import commands_by_name
from node.context import ProcessContext
from node.engine.data.database_layout import DatabaseLayout
from node.engine.proxy.backends import SILENT
from node.engine.proxy.forwarding import Client
from node.engine.proxy.gathering import Patience
from node.engine.proxy.info_join import stand_alone_cluster, with_values
from node.engine.proxy.reply_values import read_values
from node.engine.reports.info_sections import text_reply
from node.engine.reports.kept import Kept
from node.engine.requests.info_lines import finished
from node.engine.requests.phrases import ErrorCause
from node.engine.requests.reply import POLL_NAME, CommandError, Reply
from node.engine.requests.steps import SharedSteps, Steps, at_once, in_slices
from node.monitoring.info import LOCAL, Choice, choose, collect_at_once, collect_lines, format_sections
from node.network.endpoints import info_for
from router.proxy import info, reports
from router.proxy.attempts import timed_out
from router.proxy.client_state import ClientStates
from router.proxy.gatherers import Gatherer
from router.proxy.hidden_cluster import hides_cluster
from router.proxy.loading import LoadingWatch
from router.proxy.node_connections import (
    NodeConnections,
)
from router.proxy.request import Request, run_here
from router.proxy.retries import Broken, Retries, gather
from router.proxy.server_config import followed_conf_path
from router.proxy.slot_map import show_members_to
from router.proxy.slot_owners import SlotOwners
from router.proxy.user_figures import ClusterUserFigures
from router.replica_role import OWN_SECTIONS, with_role
from router.siblings.figures import SiblingFigures
from router.siblings.links import SiblingLinks
from router.siblings.logs import SiblingLogs

INFO_SECTIONS_MAX: Final = 64  # more arguments than that can only repeat a section
# A join without a task holds all clients, and each is computed for one client alone.
GATHERED_REPLIES_MAX: Final = 32
GATHERED_BYTES_MAX: Final = 8_192
GATHERED_COMMANDS_MAX: Final = 32  # each has its percentiles computed
GATHERED_ENTRIES_MAX: Final = 64  # of the router's own log; more would hardly fit in those bytes
SHORT_REPORTS: Final = frozenset(
    {"total", "latest", "history", "newest_calls", "newest_entries", "denials", "memory_stats"}
)
RUN_AT_NODES: Final = frozenset({"exec", "publish", "spublish"})  # besides the data commands
OUTAGES: Final = (b"-CLUSTERDOWN ", b"-BUSY ", SILENT)
OUTAGE_CAUSES: Final = (ErrorCause.NODE_SILENT, ErrorCause.NODE_FAILED, ErrorCause.NO_CONNECTION)


def _is_outage(reply: bytes) -> bool:
    """Whether this is an error about the node's state, and not about the request or its user."""
    return reply.startswith(OUTAGES) or any(cause.explains(reply) for cause in OUTAGE_CAUSES)


class _Question(NamedTuple):
    """All that makes one client's INFO differ from another's. The last is a whole section."""

    names: frozenset[str]
    layout: DatabaseLayout
    is_loading: bool
    hides_cluster: bool
    is_redirected: bool
    users: bytes


class _Unjoined(NamedTuple):
    """The primaries' replies to a gathered report, which its client's task is about to join."""

    words: list[bytes]
    of_primaries: Mapping[Address, bytes]
    expires_ms: int


def _info_steps(client: Client, text: SharedSteps[bytes]) -> Steps[Reply]:
    yield  # the other clients of this turn join before the text is begun
    return _info_reply(client, (yield from text.follow()))


def _info_reply(client: Client, text: bytes) -> Reply:
    return text_reply(info_for(client, with_role(client, text) if client.is_redirected else text))


def _ready(reply: Reply) -> Steps[Reply]:
    yield from ()
    return reply


class Monitoring:
    """
    Args:
        start: starts a task that may run as long as the router.
        data_commands: the names of the commands that use a database.
        siblings: None if this router shares no ports.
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
        self._forwarded = data_commands | RUN_AT_NODES
        self._texts: WeakValueDictionary[_Question, SharedSteps[bytes]] = WeakValueDictionary()
        self._reports = info.PrimaryReports(start)
        self._joined_sections: set[str] = set()  # the first join of each finds its rules, and needs steps
        self._waiting_count = 0  # of the clients whose INFO waits for a round of questions
        self._last_gatherer_id = 0  # of the client whose INFO was last sent without a task
        self._info_patience = Patience(round(1000 * info.WAIT_S))
        self._report_patience = Patience(round(1000 * reports.WAIT_S))
        self._unjoined: dict[int, _Unjoined] = {}  # by the client's id
        self._users = ClusterUserFigures(router, start)
        self._router = router
        self._conf_path = Kept(partial(followed_conf_path, router.config))
        self.loading = LoadingWatch(router)
        self._sibling_logs = None if siblings is None else SiblingLogs(siblings)
        self._siblings: SiblingFigures | None = None
        if siblings is not None:
            self._siblings = SiblingFigures(router, siblings, states.figures, self._reset_own)

    async def reply(self, request: Request) -> Steps[Reply]:
        """Asks the other members about a command with the rule `report`.

        Returns:
            The steps that build the reply.
        Raises:
            CommandError: the steps may raise it too.
        """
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

    async def _info(self, client: Client, links: NodeConnections, words: list[bytes]) -> Steps[Reply]:
        names = choose(words[1 : 1 + INFO_SECTIONS_MAX]).names
        is_local = LOCAL in names
        if is_local:
            show_members_to(client)

        # Get fresh reports of the primaries and the siblings.
        is_loading = "persistence" in names and not is_local and await self.loading.is_loading()
        layout = self._states.layout_of(links.identity)
        if not is_local and not names.isdisjoint(info.SUMMED_SECTIONS):
            links = self._states.for_no_database(links)
            self._waiting_count += 1
            try:
                await self._reports.refresh(lambda: links.routes, names, partial(self._retries.ask, links))
            finally:
                self._waiting_count -= 1
        if not is_local and self._siblings is not None:
            await self._siblings.refresh(names)
        users = user_fields(await self._users.total()) if "users" in names and not is_local else []

        # A crowd shares one text. It is begun after all of them have asked, so it is current for each.
        question = _Question(
            names, layout, is_loading, hides_cluster(client), client.is_redirected, finished(users)
        )
        text = self._texts.get(question)
        if text is None or text.has_begun:
            text = self._texts[question] = SharedSteps(lambda: in_slices(self._info_text(question)))
        return _info_steps(client, text)

    def _info_text(self, question: _Question) -> Steps[bytes]:
        sections = yield from collect_lines(self._router, question.names)
        return (yield from self._joined_text(question, sections))

    def _joined_text(self, question: _Question, sections: info.SectionTexts) -> Steps[bytes]:
        """Joins the other members' reports with the router's own `sections`."""
        is_local = LOCAL in question.names

        # A drop-in shows the file of the one server that it stands for.
        has_server = "server" in sections and (is_local or not question.is_redirected)
        if has_server and (path := self._conf_path.get()):
            name = "config_file" if question.hides_cluster else "grapevine_redis_conf"
            sections["server"] = with_values(sections["server"], {name: path})

        if not is_local:
            yield from self._join_sections(sections, question)
        elif "replication" in sections:
            sections["replication"] = with_values(sections["replication"], {"role": "master"})

        if "cluster" in sections and question.hides_cluster:
            sections["cluster"] = stand_alone_cluster(sections["cluster"])
        return format_sections(sections)

    def _join_sections(self, sections: info.SectionTexts, question: _Question) -> Steps[None]:
        kept = sections.keys() & OWN_SECTIONS if question.is_redirected else ()
        own = {name: sections[name] for name in kept}
        if self._siblings is not None:
            self._siblings.add_to(sections)

        known: dict[str, object] = {"loading": question.is_loading}
        if "clients" in sections or "stats" in sections:
            known.update(self._states.figures() if self._siblings is None else self._siblings.clients())
        yield from self._reports.apply_rules(
            sections, known=known, layout=question.layout, forwarded=self._forwarded
        )

        self._joined_sections.update(sections)
        sections |= own
        if "users" in sections:
            sections["users"] = question.users

    async def _report(
        self, client: Client, links: NodeConnections, name: str, words: list[bytes]
    ) -> Steps[Reply]:
        """A command with a `report`. The router runs it first, and so checks its arguments."""
        unjoined = self._unjoined.pop(client.id, None)
        own = b""
        try:
            reply = run_here(client, words)
            if client.name == POLL_NAME:  # the console asks each member
                return _ready(reply)
            own = client.encoded(reply)
        except CommandError as error:
            if not error.failure.text.startswith(reports.NO_SAMPLES.encode()):
                raise

        changes = _changes(name, words)
        if unjoined is not None and unjoined.words == words:
            of_primaries = unjoined.of_primaries
        else:
            of_primaries = await self._ask_primaries(links, words, changes=changes)

        logs = self._sibling_logs
        of_siblings = {} if logs is None else await logs.reports(name, words, changes=changes)
        return in_slices(_joined_report(client, name, words, own, of_siblings, of_primaries))

    async def _ask_primaries(
        self, links: NodeConnections, words: list[bytes], *, changes: bool
    ) -> Mapping[Address, bytes]:
        plain = replace(self._states.for_no_database(links).identity, resp=2, tracking=(), owner=0)
        links = self._states.links_for(plain)
        request = encode_command(*words)
        routes = links.routes

        async def ask(slot: int) -> bytes:
            with trio.move_on_after(math.inf if changes else reports.WAIT_S):
                try:
                    return await self._retries.ask(links, slot, request)
                except Broken:
                    if changes:
                        raise
            return timed_out(slot, 0)

        replies = await gather([partial(ask, slot) for slot in routes.slots])
        return dict(zip(routes.owners, replies, strict=True))

    # --- first attempts without a task (gatherers.py) -------------------------------------------------

    def gatherers(self) -> dict[str, Gatherer]:
        """For the reports that are short, and that the primaries alone can complete."""
        if self._siblings is not None:
            return {}
        names = [name for name, spec in commands_by_name().items() if spec.report in SHORT_REPORTS]
        return {"info": self._gather_info} | {name: partial(self._gather_report, name) for name in names}

    def tick(self, now_ms: int) -> None:
        """Answers the clients that have waited long enough for a primary."""
        self._info_patience.tick(now_ms)
        self._report_patience.tick(now_ms)

        # A client may leave before its task has begun.
        self._unjoined = {each: kept for each, kept in self._unjoined.items() if now_ms < kept.expires_ms}

    def _gather_info(self, client: Client, words: list[bytes]) -> bool:
        choice = choose(words[1 : 1 + INFO_SECTIONS_MAX])
        names = choice.names
        if "users" in names or LOCAL in names or not names <= self._joined_sections:
            return False  # the section `users` needs all members, and not only the primaries
        if "latencystats" in names and len(self._router.engine.registry.used()) > GATHERED_COMMANDS_MAX:
            return False
        if "persistence" in names and self.loading.seems_loading():
            return False

        links: NodeConnections = client.pool.links
        layout = self._states.layout_of(links.identity)
        question = _Question(names, layout, False, hides_cluster(client), client.is_redirected, b"")
        if names.isdisjoint(info.SUMMED_SECTIONS):
            return client.gather((), partial(self._join_info, client, choice, question, (), names))

        # A crowd shares the rounds of `refresh`, which also finds out whether a silent primary is back.
        routes = links.routes
        follows_another = len(self._info_patience) > 0 and client.id != self._last_gatherer_id
        is_crowd = self._waiting_count > 0 or follows_another
        if is_crowd or self._reports.silent or not _may_gather(routes, self._info_patience):
            return False

        self._last_gatherer_id = client.id
        asked = self._reports.needed_for(routes, names)
        join = partial(self._join_info, client, choice, question, routes.owners, asked)
        return client.gather(routes.slots, join, info.request_for(asked)[0], 1, self._info_patience)

    def _join_info(
        self,
        client: Client,
        choice: Choice,
        question: _Question,
        primaries: Sequence[Address],
        asked: frozenset[str],
        replies: list[bytes],
    ) -> bytes:
        for address, reply in zip(primaries, replies, strict=True):
            self._reports.take(address, asked, reply)
        text = at_once(self._joined_text(question, collect_at_once(self._router, choice)))
        return client.encoded(_info_reply(client, text))

    def _gather_report(self, name: str, client: Client, words: list[bytes]) -> bool:
        routes: SlotOwners = client.pool.links.routes
        if (
            client.name == POLL_NAME
            or _changes(name, words)
            or not _may_gather(routes, self._report_patience)
        ):
            return False

        try:
            reply = run_here(client, words)
        except CommandError:  # `_report` gets it again, and replies with it
            return False
        if isinstance(reply, list) and len(reply) > GATHERED_ENTRIES_MAX:
            return False

        join = partial(self._join_report, client, name, words, client.encoded(reply), routes.owners)
        return client.gather(routes.slots, join, None, 1, self._report_patience)

    def _join_report(
        self,
        client: Client,
        name: str,
        words: list[bytes],
        own: bytes,
        primaries: Sequence[Address],
        replies: list[bytes],
    ) -> bytes | None:
        """None for what needs steps, or the counting of an error. `_report` goes on with these replies."""
        of_primaries = dict(zip(primaries, replies, strict=True))
        if len(own) + sum(map(len, replies)) <= GATHERED_BYTES_MAX:
            with suppress(CommandError):
                return client.encoded(at_once(_joined_report(client, name, words, own, {}, of_primaries)))

        expires_ms = self._router.engine.monotonic_now_ms + round(1000 * reports.WAIT_S)
        self._unjoined[client.id] = _Unjoined(words, of_primaries, expires_ms)
        return None


def _changes(name: str, words: list[bytes]) -> bool:
    return name.endswith(("|reset", "|purge")) or words[-1].lower() == b"reset"


def _may_gather(routes: SlotOwners, patience: Patience) -> bool:
    return bool(routes.slots) and (len(patience) + 1) * len(routes.slots) <= GATHERED_REPLIES_MAX


def _joined_report(
    client: Client,
    name: str,
    words: list[bytes],
    own: bytes,
    of_siblings: Mapping[str, object],
    of_primaries: Mapping[Address, bytes],
) -> Steps[Reply]:
    """Joins the encoded replies of the router, if it has one, and of the primaries. Raises CommandError."""
    join = commands_by_name()[name].report
    assert join is not None, name
    found: dict[str, object] = {"router": (yield from read_values(own))} if own else {}
    found |= of_siblings

    for address, encoded in of_primaries.items():
        if encoded != SILENT and not encoded.startswith(b"-"):
            yield
            found[f"primary {address}"] = yield from read_values(encoded)
        elif _is_outage(encoded) and not _changes(name, words):  # monitoring must work in an outage
            if join == "texts":
                found[f"primary {address}"] = b"It does not answer.\n"
        elif not encoded[1:].decode("latin-1").startswith((reports.NO_SAMPLES, reports.DISABLED)):
            raise CommandError(encoded[1:-2])

    return (yield from reports.join_in_steps(join, found, words)) if found else run_here(client, words)
