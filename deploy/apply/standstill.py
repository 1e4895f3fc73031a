"""Brings a cluster to rest for its stop, and keeps it there while its processes end. It needs no ssh.

1. The primaries hold writes back.
2. Their replicas catch up. So it does not matter which copy comes back first.
3. The primaries save.

Until then, a failure or Ctrl-C calls the stop off, and the cluster serves on. Afterwards the stop goes to its
end. If it dies all the same, the primaries refuse writes until their replicas are back.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused, call_ok
from client.errors import Failed
from client.inspection.discovery import BUSY_TIMEOUT_MS
from client.inspection.member_health import disk_failure
from client.inspection.node_view import NodeView, observe_all
from client.settings import parameters, set_at_process
from client.topology import Address
from deploy.local.stopping import AT_SIGTERM, fails_last_snapshot
from deploy.operations.rolling import POLL_S

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

PAUSE_MS: Final = 15_000  # it is renewed, so that writes go on soon after a command that was killed
RENEW_S: Final = 2
STALLED_S: Final = 30
_MIN_REPLICAS: Final = "min-replicas-to-write"


def object_to_stop(objections: Sequence[str], reporter: InteractiveReporter, *, force: bool) -> None:
    """Raises Failed if there is one. With `force` it only warns."""
    if objections and not force:
        raise Failed("\n".join([*objections, "nothing was stopped. To risk the data, add --force"]))
    for each in objections:
        reporter.warn(each)


class Standstill:
    """One stop. `nodes`: all that answer. `force`: also if that loses data."""

    def __init__(self, nodes: Collection[NodeView], reporter: InteractiveReporter, *, force: bool) -> None:
        self._nodes = [each.address for each in nodes]
        self._primaries = [each.address for each in nodes if each.owned]
        self._replica_counts = {
            primary.address: sum(each.primary_id == primary.id for each in nodes)
            for primary in nodes
            if primary.owned
        }
        self._reporter = reporter
        self._force = force
        self._unable: dict[Address, str] = {}
        self._settling = trio.CancelScope()
        self._is_ending = False

    async def run(self, end: Callable[[], Awaitable[None]], interrupt: trio.Event) -> int:
        """Calls `end` once the cluster is at rest. Returns the exit status. Raises Failed."""
        failure = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._heed, interrupt)
            for address in self._primaries:
                nursery.start_soon(_renew_pause, address)
            try:
                with self._settling:
                    await self._settle()
                if not interrupt.is_set():
                    self._is_ending = True
                    await self._prepare_end()
                    await end()
            except Failed as error:  # the nursery would wrap it
                failure = error
            nursery.cancel_scope.cancel("the stop is over")

        # After a failed end the pause runs out, because a primary needs a moment to miss its replicas.
        for address in () if self._is_ending else self._primaries:
            with suppress(Refused):  # the pause ends by itself
                await call_ok(address, "CLIENT", "UNPAUSE")
        if failure is not None:
            raise failure
        return 0 if self._is_ending else 130

    async def _heed(self, interrupt: trio.Event) -> None:
        await interrupt.wait()
        if self._is_ending:
            self._reporter.note("the processes are ending, so the stop goes on. A second Ctrl-C leaves it")
        self._settling.cancel("interrupted")

    def _object(self, objections: Sequence[str]) -> None:
        object_to_stop(objections, self._reporter, force=self._force)

    async def _settle(self) -> None:
        for address in self._primaries:
            try:
                await _pause(address)
            except Refused as error:
                self._object([str(error)])

        self._reporter.progress("waiting for the replicas")
        self._object(await _catch_up(self._nodes, self._primaries))

        self._reporter.progress("saving the data")
        async with trio.open_nursery() as nursery:
            for address in self._primaries:
                nursery.start_soon(self._save, address)
        self._object([f"{at} cannot save its data: {why}" for at, why in self._unable.items()])

    async def _save(self, address: Address) -> None:
        has_failed = await fails_last_snapshot(address)
        (view,) = (await observe_all([address], BUSY_TIMEOUT_MS)).values()
        if isinstance(view, str):
            self._unable[address] = view
        elif why := disk_failure(view.info) or ("its snapshot fails" if has_failed else ""):
            self._unable[address] = f"{why}. Free or repair its disk"

    async def _prepare_end(self) -> None:
        for address, count in self._replica_counts.items():
            # systemd would wait ten minutes for a primary that stays because it cannot save.
            values = [(AT_SIGTERM, "force")] if address in self._unable else []
            try:
                # A stopped replica would lack later writes, and may be the copy that comes back first.
                if count > int((await parameters(address, _MIN_REPLICAS))[_MIN_REPLICAS]):
                    values.append((_MIN_REPLICAS, str(count)))
                if values:
                    await set_at_process(address, values)
            except Refused as error:
                self._reporter.warn(f"{error}. If this stop is interrupted, run it again at once")


async def _pause(address: Address) -> None:
    await call_ok(address, "CLIENT", "PAUSE", PAUSE_MS, "WRITE")


async def _renew_pause(address: Address) -> None:
    while True:
        await trio.sleep(RENEW_S)
        with suppress(Refused):  # it has ended, or is busy and gets the next one in time
            await _pause(address)


async def _catch_up(nodes: Collection[Address], primaries: Collection[Address]) -> list[str]:
    """Waits until the running replicas have all writes of these primaries. Returns objections."""
    seen = await observe_all(nodes, BUSY_TIMEOUT_MS)
    views = [each for each in seen.values() if isinstance(each, NodeView)]
    if silent := [f"{at} has ceased to answer: {view}" for at, view in seen.items() if isinstance(view, str)]:
        return silent
    if {each.address for each in views if each.owned} != set(primaries):
        return ["a shard has just changed its primary: run this again"]

    ends = {each.id: each.offset for each in views if each.owned}
    behind = {each.address: each for each in views if each.primary_id in ends}
    deadline_s = trio.current_time() + STALLED_S
    while behind := {at: each for at, each in behind.items() if _lags(each, ends)}:
        if trio.current_time() > deadline_s:
            break
        await trio.sleep(POLL_S)
        for at, view in (await observe_all(behind)).items():
            if isinstance(view, NodeView):
                if (view.offset, view.keys) != (behind[at].offset, behind[at].keys):
                    deadline_s = trio.current_time() + STALLED_S
                behind[at] = view
    return [f"the replica {each} does not catch up: see grapevine status" for each in behind]


def _lags(replica: NodeView, ends: Mapping[str, int]) -> bool:
    end = ends.get(replica.primary_id)
    return end is None or not replica.link_up or replica.offset < end
