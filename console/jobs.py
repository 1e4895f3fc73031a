"""Background jobs for long actions, and their progress."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import count
from typing import Any, Final, TypeAlias

import trio

from client.inspection.cluster_view import Row
from client.units import percent
from console.actions import ActionFailed, ConfirmedAction
from node.network.boundary import boundary

log = logging.getLogger("grapevine.console")

JOBS_MAX: Final = 5

Json: TypeAlias = dict[str, Any]


class Jobs:
    """Runs actions and lists the latest jobs. Start `run` as a task first."""

    def __init__(self) -> None:
        self._jobs: deque[Json] = deque(maxlen=JOBS_MAX)
        self._ids = count(1)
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
            return {"ask": action.text, "type": action.typed}
        if action.typed and arguments.get("typed") != action.typed:
            raise ActionFailed(f"nothing has changed: type {action.typed} to confirm")
        if not action.long:
            return {"done": await action.do(JobReporter({}))}
        job: Json = {"id": next(self._ids), "text": f"The {name} job is running.", "state": "running"}
        self._jobs.appendleft(job)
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
