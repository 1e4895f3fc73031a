"""Serves the console of a running cluster: static files, JSON state and actions.

GET changes nothing. POST needs the session's CSRF token (see sessions.py).
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

import trio

from client.errors import Failed
from client.inspection.discovery import strangers_among
from client.inspection.node_view import NodeView, Views
from client.login import Login, acting_as, present_login
from client.topology import Address
from console import actions
from console.actions import ActionFailed, ConfirmedAction
from console.authentication import SAFE, Authentication, Json, Work
from console.cluster import GETS, POSTS, ClusterPages
from console.jobs import Jobs
from console.members import observe_cluster
from console.scaling import plan_scale
from console.sessions import LoginSession, is_here
from deploy.backups.kept_backups import find_kept
from node.command_table import CommandSpec
from node.monitoring.http import HttpRequest, HttpResponse, Page
from node.network.boundary import boundary
from node.recorders.audit_log import AuditLog

STATIC: Final = Path(__file__).parent / "static"
TYPES: Final = {
    ".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml",
    ".txt": "text/plain",
}  # fmt: skip
FIRST_POLL_S: Final = 2.0  # a router starts its console before it opens its own port
RETRY_S: Final = 60.0  # after a poll that broke
SPARE_SEEDS: Final = 3  # members of the last poll, for the time when no seed answers
_REFUSED: Final = re.compile("NOAUTH|WRONGPASS|NOPERM")  # the other members would refuse this login too


class RunningCluster:
    """A cluster that the console accesses directly. Implements console.cluster.Cluster.

    Args:
        seeds: client addresses of members; the first that answers names the others.
    """

    def __init__(self, seeds: Sequence[Address]) -> None:
        self._seeds = seeds
        self._spare_seeds: list[Address] = []
        self._last_member: NodeView | None = None

    async def observe(self) -> Views:
        found = await observe_cluster(self._seeds)
        if all(isinstance(each, str) and not _REFUSED.search(each) for each in found.values()):
            found |= await observe_cluster(self._spare_seeds)
        elif self._last_member is not None and strangers_among(found, self._last_member):
            # Another cluster has the seed's port. Stay with ours for as long as it answers.
            ours = await observe_cluster(self._spare_seeds)
            found = ours if any(isinstance(each, NodeView) for each in ours.values()) else found

        answered = (each for each in found.values() if isinstance(each, NodeView))
        self._last_member = next(answered, self._last_member)
        others = [at for at, each in found.items() if isinstance(each, NodeView) and at not in self._seeds]
        self._spare_seeds = others[:SPARE_SEEDS] or self._spare_seeds
        return found

    async def plan(self, name: str, fields: Mapping[str, str], members: Views) -> ConfirmedAction:
        if name == "scale":
            return await plan_scale(fields, members)
        return actions.plan(name, fields, members)

    async def backups(self, members: Views) -> list[Json]:
        first = next(address for address, each in members.items() if isinstance(each, NodeView))
        try:
            found = (await find_kept(first)).backups
        except Failed as error:
            raise ActionFailed(str(error)) from None
        return [
            {
                "name": name, "time_ms": kept.manifest.time_ms, "keys": kept.manifest.keys,
                "bytes": kept.manifest.bytes, "missing": [part.place for part in kept.missing],
            }
            for name, kept in reversed(found.items())
        ]  # fmt: skip

    def why_not(self, spec: CommandSpec | None) -> str:
        """Refuses nothing: the nodes apply the user's ACL."""
        del spec
        return ""


class Console:
    """The console of one cluster. Start `run` as a task, and pass `pages` to `serve_http`.

    Args:
        seeds: see RunningCluster.
        names, admits: see Authentication.
        has_password: whether a user has one. None: the nodes are asked, which adds an entry to ACL LOG.
        own_login: returns the credentials with which the history is recorded.
        audit: see ClusterPages.
    """

    def __init__(
        self,
        seeds: Sequence[Address],
        names: Collection[str] = (),
        admits: Callable[[str], bool] = is_here,
        own_login: Callable[[], Login] = present_login,
        has_password: Callable[[str], bool] | None = None,
        audit: AuditLog | None = None,
    ) -> None:
        self._cluster = RunningCluster(seeds)
        self._authentication = Authentication(self._check, names, admits, proves=self._proves)
        self._has_password = has_password
        self._jobs = Jobs()
        self._pages = ClusterPages(self._cluster, self._jobs, audit)
        self._own_login = own_login

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs background jobs and records the history until cancelled."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._jobs.run)
            task_status.started()
            await trio.sleep(FIRST_POLL_S)
            while True:
                due_s = trio.current_time() + RETRY_S
                with boundary("a poll for the console's history"), acting_as(self._own_login()):
                    due_s = await self._pages.record_history()
                await trio.sleep_until(due_s)

    def pages(self) -> dict[str, Page]:
        handlers, guard = self._pages.handlers, self._authentication.guard
        return {
            **static_pages(),
            **{f"/console/{name}": guard(_as_user(handlers[name])) for name in GETS},
            **{f"POST /console/{name}": guard(_as_user(handlers[name]), changes=True) for name in POSTS},
            **self._authentication.pages(),
        }

    async def _check(self, login: Login) -> str:
        """Tries the login on the nodes. Returns the reason for a failure, or ''."""
        with acting_as(login):
            found = await self._cluster.observe()
        if any(isinstance(each, NodeView) for each in found.values()):
            return ""
        return "; ".join(str(each) for each in found.values())

    async def _proves(self, login: Login) -> bool:
        if self._has_password is not None:
            return self._has_password(login.user)
        return "WRONGPASS" in await self._check(Login(login.user, secrets.token_hex(16)))


def _as_user(work: Work) -> Work:
    """Runs a handler with the session's credentials."""

    async def do(session: LoginSession, arguments: Json) -> Json:
        with acting_as(session.login):
            return await work(session, arguments)

    return do


def static_pages() -> dict[str, Page]:
    """The page itself, at /console, and what it loads."""
    files = {f"/console/{path.name}": _file(path) for path in STATIC.iterdir() if path.suffix in TYPES}
    return {"/": _to_console, "/console": files.pop("/console/index.html"), **files}


def _file(path: Path) -> Page:
    text = path.read_text(encoding="utf-8")

    async def page(_request: HttpRequest) -> HttpResponse:
        return HttpResponse(text, 200, f"{TYPES[path.suffix]}; charset=utf-8", SAFE)

    return page


async def _to_console(_request: HttpRequest) -> HttpResponse:
    return HttpResponse("the console is at /console\n", 302, headers=(("Location", "/console"),))
