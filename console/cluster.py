"""The HTTP handlers for one cluster."""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, Protocol

import trio

from client.inspection.cluster_view import missing_shards
from client.inspection.node_view import NodeView, Views
from client.login import Login
from client.resp import ErrorReply
from client.text import format_reply
from client.topology import Address
from console import actions, command_box
from console.actions import ConfirmedAction
from console.audit import action_words, list_audit, record
from console.authentication import HttpRefusal, Json, Work
from console.clients import ClientsView, plan_disconnection
from console.data_connection import database_argument, holders, home_of_database, number_argument
from console.harm import harm_of_action, harm_of_command
from console.history import FROM_HISTOGRAM, KEPT_S, History
from console.indexes import list_indexes, try_query
from console.jobs import Jobs
from console.key_changes import plan_change
from console.key_deletion import plan_deletion
from console.key_search import search_keys
from console.key_viewer import view_key
from console.members import Sample, between, denied_commands, refusals_of, samples_of
from console.namespaces import list_namespaces, plan_namespace
from console.page_state import build_state
from console.sessions import IDLE_S, LoginSession
from console.survey import Survey, survey
from console.text import warnings
from console.users import list_users
from node.command_table import CommandSpec
from node.monitoring.slices import run_in_slices
from node.recorders.audit_log import UNCONFIRMED, AuditLog, result_of

log = logging.getLogger("grapevine.console")

FRESH_S: Final = 0.8  # pages of one user share a poll this recent
CACHE_IDLE_S: Final = 60.0
REFUSED_PAUSE_S: Final = 300.0  # between refused polls for the history, which would crowd the ACL log
GETS: Final = (
    "state",
    "clients",
    "parameters",
    "backups",
    "commands",
    "history",
    "indexes",
    "namespaces",
    "users",
    "audit",
)
"""The names of the handlers that change nothing."""
POSTS: Final = ("act", "run", "survey", "keys", "key", "query")
"""The names of the handlers that need the CSRF token. The last three only read, but keys do not fit a URL."""


class Cluster(Protocol):
    """Access to a cluster: directly, or through `grapevine manage`."""

    async def observe(self) -> Views:
        """Polls all members. An unreachable one maps to the reason."""

    async def plan(self, name: str, fields: Mapping[str, str], members: Views) -> ConfirmedAction:
        """Returns the action behind a button. Raises ActionFailed if it is unknown or impossible now."""

    async def backups(self, members: Views) -> list[Json]:
        """Lists the backups, newest first. Raises ActionFailed if they cannot be listed."""

    def why_not(self, spec: CommandSpec | None) -> str:
        """The reason why the command box refuses a command, or ''."""


@dataclass(slots=True)
class UserView:
    """The cached state of the cluster for one user. Users differ in what they may read."""

    lock: trio.Lock = field(default_factory=trio.Lock)
    members: Views = field(default_factory=dict)
    state: Json = field(default_factory=dict)
    samples: dict[str, Sample] = field(default_factory=dict)
    at_s: float = 0.0
    survey: Survey | None = None
    clients: ClientsView = field(default_factory=ClientsView)


class ClusterPages:
    """The handlers for one cluster. The caller sets the login and the TLS context.

    Args:
        audit: the log of the router that serves the console. Other consoles have their own.
    Attributes:
        handlers: by the names in GETS and POSTS.
    """

    def __init__(self, cluster: Cluster, jobs: Jobs, audit: AuditLog | None = None) -> None:
        self._audit = audit or AuditLog(lambda: time.time_ns() // 1000)
        self._cluster = cluster
        self._jobs = jobs
        self._user_views: dict[Login, UserView] = {}
        self._history = History()
        self._history_due_s = 0.0
        self._history_trouble = ""
        self.handlers: Mapping[str, Work] = {
            "state": self._state, "clients": self._clients, "parameters": self._parameters,
            "backups": self._backups, "commands": self._commands, "history": self._past,
            "act": self._act, "run": self._run_line, "survey": self._survey,
            "indexes": partial(self._read, list_indexes), "users": partial(self._read, list_users),
            "keys": partial(self._read, search_keys), "key": partial(self._read, view_key),
            "query": partial(self._read, try_query),
            "audit": partial(self._read, partial(list_audit, self._audit)),
            "namespaces": partial(self._read, list_namespaces),
        }  # fmt: skip

    async def record_history(self) -> float:
        """Polls the cluster for the history if that is due. Returns the trio time of the next poll."""
        if trio.current_time() < self._history_due_s:
            return self._history_due_s
        began_s, refused = trio.current_time(), False
        try:
            found = await self._cluster.observe()
            await run_in_slices(self._history.record(found, time.time()))
            views = [each for each in found.values() if isinstance(each, NodeView)]
            self._history_trouble = "" if views else str(next(iter(found.values()), ""))
            if any(any(refusals_of(each)) for each in views):
                self._history_trouble = "NOPERM for LATENCY HISTOGRAM or CLUSTER FAILOVER-LOG"
            refused = any(code in self._history_trouble for code in ("NOPERM", "WRONGPASS"))
        except actions.ActionFailed as error:  # the cluster was deleted
            self._history_trouble = str(error)
        except Exception as error:  # a console bug must not stop the router, which is a voter
            log.error("the console could not record its history", exc_info=error)
            self._history_trouble, refused = "internal error: see the log", True
        self._history_due_s = began_s + (REFUSED_PAUSE_S if refused else self._history.interval_s)
        return self._history_due_s

    async def _observe(self, session: LoginSession) -> UserView:
        """Returns the user's cached state, refreshed if it is stale."""
        now_s = trio.current_time()
        for login, each in list(self._user_views.items()):
            if now_s - each.at_s > CACHE_IDLE_S and not each.lock.locked():
                del self._user_views[login]
                if each.survey is not None and now_s - each.at_s < IDLE_S:  # a hidden tab does not poll
                    self._user_views[login] = UserView(at_s=each.at_s, survey=each.survey)

        cached = self._user_views.setdefault(session.login, UserView(at_s=now_s))
        async with cached.lock:
            if trio.current_time() - cached.at_s >= FRESH_S or not cached.members:
                found = await self._cluster.observe()
                reasons = [each for each in found.values() if isinstance(each, str)]
                if len(reasons) == len(found):
                    locked = any("NOAUTH" in each or "WRONGPASS" in each for each in reasons)
                    raise HttpRefusal(401 if locked else 502, "; ".join(reasons))

                views = [each for each in found.values() if isinstance(each, NodeView)]
                samples = await run_in_slices(samples_of(views))
                rates = {
                    str(at): between(cached.samples.get(each.run_id), each) for at, each in samples.items()
                }
                may_read = not any(refused for _, refused in map(refusals_of, views))
                elections = self._history.elections(views) if may_read else []

                # Many shards times many namespaces take long, and a router must go on voting and forwarding.
                state = await trio.to_thread.run_sync(build_state, found, rates, elections)
                cached.state = state | {"denied": await denied_commands(found)}
                cached.members = found
                cached.samples = {each.run_id: each for each in samples.values()}
                cached.at_s = trio.current_time()
        return cached

    async def _state(self, session: LoginSession, _arguments: Json) -> Json:
        cached = await self._observe(session)
        return cached.state | {
            "token": session.token,
            "user": session.login.user or ("default" if session.login.password else ""),
            "jobs": self._jobs.to_json(),
            "survey": cached.survey.to_json() if cached.survey is not None else None,
        }

    async def _read(
        self, read: Callable[[Views, Json], Awaitable[Json]], session: LoginSession, arguments: Json
    ) -> Json:
        return await read((await self._observe(session)).members, arguments)

    async def _past(self, session: LoginSession, arguments: Json) -> Json:
        """The history, without the parts that the user's own poll was refused."""
        members = (await self._observe(session)).members
        refusals = [refusals_of(each) for each in members.values() if isinstance(each, NodeView)]
        hidden = [*FROM_HISTOGRAM] if any(histogram for histogram, _ in refusals) else []
        hidden += ["failover"] if any(failovers for _, failovers in refusals) else []
        since_s = time.time() - (number_argument(arguments, "seconds", KEPT_S) or KEPT_S)
        found = self._history.to_json(str(arguments.get("shard", "")), since_s, hidden)
        return found | {"trouble": self._history_trouble}

    async def _clients(self, session: LoginSession, _arguments: Json) -> Json:
        cached = await self._observe(session)
        return await cached.clients.rates(cached.members)

    async def _parameters(self, session: LoginSession, _arguments: Json) -> Json:
        cached = await self._observe(session)
        try:
            return {"parameters": await actions.parameters(cached.members)}
        except actions.ActionFailed as error:
            raise HttpRefusal.of_member(str(error)) from None

    async def _backups(self, session: LoginSession, _arguments: Json) -> Json:
        cached = await self._observe(session)
        try:
            return {"backups": await self._cluster.backups(cached.members)}
        except actions.ActionFailed as error:
            raise HttpRefusal.of_member(str(error)) from None

    async def _commands(self, _session: LoginSession, _arguments: Json) -> Json:
        return {"commands": command_box.hints()}

    async def _act(self, session: LoginSession, arguments: Json) -> Json:
        """Runs an action, or only describes it unless `sure` is set."""
        cached = await self._observe(session)
        name, database = str(arguments.get("name")), database_argument(arguments)
        fields = {key: value for key, value in arguments.items() if isinstance(value, str)}
        try:
            if name == "key":
                action = await plan_change(cached.members, arguments)
            elif name == "deletion":
                action = await plan_deletion(cached.members, arguments)
            elif name == "disconnect":
                action = await plan_disconnection(cached.members, arguments)
            elif name == "namespace":
                action = await plan_namespace(cached.members, arguments)
            else:
                fields["name"] = fields.get("parameter", "")
                action = await self._cluster.plan(name, fields, cached.members)
            if arguments.get("sure") is not True:
                harm = await harm_of_action(name, fields, action, cached.members)
                action = replace(action, text=action.text + harm)
            elif name != "key":
                cached.at_s -= FRESH_S  # the next poll must show the result
            body = await self._jobs.act(name, action, arguments)
            if "done" in body and name != "key":
                words = action.audited or action_words(name, arguments)
                record(self._audit, session, words, database, "started" if action.long else "ok")
            return body
        except actions.ActionFailed as error:
            raise HttpRefusal(409, str(error)) from None

    async def _survey(self, session: LoginSession, arguments: Json) -> Json:
        cached, database = await self._observe(session), database_argument(arguments)
        places = holders(cached.members)
        if cached.survey is None or cached.survey.done:
            cached.survey = Survey(database, failures=list(filter(None, [missing_shards(cached.members)])))
            self._jobs.begin(partial(survey, cached.members, places, cached.survey))
        elif cached.survey.database != database:
            raise HttpRefusal(409, f"wait until the analysis of database {cached.survey.database} has ended")
        return {}

    async def _run_line(self, session: LoginSession, arguments: Json) -> Json:
        """Runs a typed command in database `db`. `node`: an address, 'primaries', or '' for the usual way."""
        try:
            words, spec = command_box.read_line(str(arguments.get("line", "")).encode("utf-8", "replace"))
        except command_box.CannotRun as error:
            raise HttpRefusal(409, str(error)) from None
        if why := self._cluster.why_not(spec):
            raise HttpRefusal(409, why)
        cached = await self._observe(session)
        node, database = str(arguments.get("node", "")), database_argument(arguments)
        home = home_of_database(cached.members, database) if command_box.uses_database(spec) else []
        primaries = actions.primaries(cached.members)
        has_key = spec is not None and spec.accepts(len(words)) and bool(spec.keys_of(words))
        in_cluster = any(isinstance(each, NodeView) and each.cluster for each in cached.members.values())
        if node == "primaries" and has_key and in_cluster:
            node = ""  # each primary would redirect to the key's owner, which would run it as often
        missing = ""
        if not node and (
            proxies := _proxies(cached.members)
        ):  # there, applications and redis-cli send it too
            chosen = proxies[:1]
            missing = missing_shards(cached.members) if command_box.is_for_all_shards(words, spec) else ""
        elif node == "primaries" or (not node and command_box.is_for_all_shards(words, spec)):
            chosen, missing = primaries, missing_shards(cached.members)
        elif node:
            chosen = [each for each in _answering(cached.members) if str(each) == node]
        else:
            chosen = [*home, *primaries, *_answering(cached.members)][:1]  # it redirects to the key's owner
        if not chosen:
            raise HttpRefusal(409, f"{node or 'nobody'} does not answer")
        echo = {"redacted": line} if (line := command_box.redacted_line(words, spec)) else {}
        if arguments.get("sure") is not True and (why := command_box.why_ask(words, spec)):
            where = "the node that has its key" if has_key and not node else ", ".join(map(str, chosen))
            where += f", in database {database}" if database and command_box.uses_database(spec) else ""
            try:
                harm = warnings([missing] if missing else []) + await harm_of_command(words, cached.members)
            except actions.ActionFailed as error:
                raise HttpRefusal(409, str(error)) from None
            return {"ask": f"{why} It goes to {where}.{harm}", **echo}
        replies: dict[Address, str] = {}
        results: set[str] = set()

        async def ask(address: Address) -> None:
            reply = await command_box.ask(words, address, database)
            replies[address] = format_reply(reply)
            results.add(
                result_of(reply.text.encode(errors="replace") if isinstance(reply, ErrorReply) else None)
            )

        async with trio.open_nursery() as nursery:
            for address in chosen:
                nursery.start_soon(ask, address)
        if spec is not None and any(results):
            is_script = spec.console == "script" and bool(spec.key_specs)  # only the node sees what it runs
            if public := [words[0].upper()] if is_script else spec.audited(words):
                record(self._audit, session, public, database, "ok" if results == {"ok"} else UNCONFIRMED)
        shown = [
            {"node": "" if has_key and in_cluster else str(each), "text": replies[each]} for each in chosen
        ]
        return {"replies": shown + [{"node": "", "text": f"(incomplete) {missing}"}] * bool(missing), **echo}


def _proxies(members: Views) -> list[Address]:
    """The routers that stand for one server, as in a drop-in."""
    views = (each for each in members.values() if isinstance(each, NodeView))
    return [each.address for each in views if each.info.get("grapevine_router_mode") == "proxy"]


def _answering(members: Views) -> list[Address]:
    return [address for address, each in members.items() if isinstance(each, NodeView)]
