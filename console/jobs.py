"""Background jobs for long actions, and their progress."""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

import trio

from client.inspection.cluster_view import Row
from client.units import percent
from console.actions import ActionFailed, ConfirmedAction
from node.network.boundary import boundary

log = logging.getLogger("grapevine.console")

JOBS_MAX: Final = 20  # that are done, and as many that have failed

type Json = dict[str, Any]


class Jobs:
    """Runs actions and lists the latest jobs. Start `run` as a task first."""

    def __init__(self) -> None:
        self._jobs: list[Json] = []
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    def to_json(self) -> list[Json]:
        """The latest first."""
        return list(self._jobs)

    def begin(self, work: Callable[[], Awaitable[None]]) -> None:
        assert self._nursery is not None
        self._nursery.start_soon(_safely, work)

    async def act(self, name: str, action: ConfirmedAction, arguments: Json) -> Json:
        """Runs an action, or only describes it unless `sure` is set.

        Raises:
            ActionFailed: it failed, or the typed confirmation is wrong.
        """
        if arguments.get("sure") is not True:
            return {"ask": action.text, "type": action.typed, "pinned": dict(action.pinned)}
        if action.typed and arguments.get("typed") != action.typed:
            raise ActionFailed(f"nothing has changed: type {action.typed} to confirm")
        if not action.long:
            return {"done": await action.do(JobReporter({}))}

        for state in ("done", "failed"):
            for old in [each for each in self._jobs if each["state"] == state][JOBS_MAX:]:
                self._jobs.remove(old)

        job: Json = {
            "id": secrets.token_hex(8),  # browsers remember it, also over a restart
            "name": name, "time_ms": time.time_ns() // 10**6,
            "text": f"The {name} job is running.", "state": "running",
        }  # fmt: skip
        self._jobs.insert(0, job)
        self.begin(partial(_carry_out, action, job))
        return {"done": job["text"], "job": job["id"]}


class JobReporter:
    """Writes progress into a job's entry on the page."""

    def __init__(self, job: Json) -> None:
        self._job = job

    def progress(self, text: str, part: float | None = None) -> None:
        self._job["text"] = text if part is None else f"{text} ({percent(part)})"

    def note(self, text: str) -> None:
        self._job["text"] = text

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        """Unused: no job starts a cluster."""

    def failed(self, text: str) -> None:
        self._job["text"] = text


async def _carry_out(action: ConfirmedAction, job: Json) -> None:
    try:
        job["text"], job["state"] = await action.do(JobReporter(job)), "done"
    except ActionFailed as error:
        job["text"], job["state"] = str(error), "failed"
    finally:
        if job["state"] == "running":  # a bug of ours
            job["text"], job["state"] = f"{job['text']} Internal error: see the log.", "failed"


async def _safely(work: Callable[[], Awaitable[None]]) -> None:
    """Logs a job's exception: a console bug must not stop the router, which is a voter."""
    with boundary(f"the console's job {work}"):
        await work()
