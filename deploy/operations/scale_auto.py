"""`grapevine scale --auto`: polls a cluster and applies the decisions of deploy/operations/autoscaling.py.

Stopping it leaves the cluster as it is. It stores no state, so its waiting periods restart with it.
"""

from __future__ import annotations

import math
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.inspection.node_view import NodeView, observe_all
from deploy.local.access.own_login import enter_own
from deploy.local.child import now_ms
from deploy.local.interrupts import until_interrupted
from deploy.local.own_members import own_views
from deploy.operations.autoscaling import Autoscaler, Bounds, Decision, ScalingPolicy
from deploy.operations.scale_local import scalable, scale
from gossip.shape import SHARDS_MAX
from node.config.config import ConfigError

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

POLL_INTERVAL_MS: Final = 5_000
POLLS_PER_WAIT: Final = 5  # the minimum, so that one poll cannot decide a short wait
SHRINK_FACTOR: Final = 10  # scaling in waits this many times longer than scaling out
MEGABYTE: Final = 1 << 20
MEMORY: Final = Bounds(30, 75)
LOAD: Final = Bounds(20, 70)
INTERRUPTED: Final = 130


@dataclass(frozen=True, slots=True)
class AutoscaleOptions:
    """The options of `grapevine scale --auto`. `memory`: None for the default percentages of maxmemory.

    Raises:
        ValueError: an option is out of range.
    """

    shards_min: int = 1
    shards_max: int = SHARDS_MAX
    memory: Bounds | None = None
    load: Bounds = LOAD
    after_s: float = 60.0
    cool_down_s: float = 300.0

    def __post_init__(self) -> None:
        durations = self.after_s, self.cool_down_s
        if self.shards_max > SHARDS_MAX or not all(0 <= each < math.inf for each in durations):
            raise ValueError(f"choose at most {SHARDS_MAX} shards, and no negative or infinite durations")
        self.policy({})

    def policy(self, bounds: Mapping[str, Bounds]) -> ScalingPolicy:
        """The policy with the load bounds, plus these `bounds`."""
        after_ms = round(self.after_s * 1000)
        return ScalingPolicy(
            {**bounds, "load": self.load}, self.shards_min, self.shards_max, after_ms,
            SHRINK_FACTOR * after_ms, round(self.cool_down_s * 1000),
        )  # fmt: skip


def autoscale(
    directory: Path, options: AutoscaleOptions, reporter: InteractiveReporter, *, dry_run: bool
) -> int:
    """Scales the cluster until it is interrupted. The exit status is never 0.

    Args:
        dry_run: only print the planned changes.
    """
    record = scalable(directory)
    if record.plain:
        raise Failed("cluster mode is disabled here, so there is one shard: see grapevine enable-cluster")
    enter_own(record.plan(directory))
    return trio.run(until_interrupted, _Keeper(directory, options, reporter, dry_run=dry_run).run)


class _Keeper:
    """Polls the primaries, and scales the cluster when the autoscaler decides so."""

    def __init__(
        self, directory: Path, options: AutoscaleOptions, reporter: InteractiveReporter, *, dry_run: bool
    ) -> None:
        self._directory = directory
        self._dry_run = dry_run
        self._options = options
        self._reporter = reporter
        self._scaler: Autoscaler | None = None
        self._busy: dict[tuple[str, int], tuple[float, float]] = {}  # (time, busy_s) by node id and pid

    async def run(self, stop: trio.Event) -> int:
        pause_ms = min(POLL_INTERVAL_MS, self._options.after_s * 1000 / POLLS_PER_WAIT)
        while not stop.is_set():
            primaries = await self._primaries()
            if self._scaler is None and all(primaries):
                self._scaler = Autoscaler(self._policy([each for each in primaries if each is not None]))
            if self._scaler is not None:
                decision = self._scaler.tick(now_ms(), self._read(primaries))
                if decision.stays:
                    self._report(decision)
                else:
                    await self._act(decision, stop)
                    self._scaler.acted(now_ms())
            with trio.move_on_after(pause_ms / 1000):
                await stop.wait()
        return INTERRUPTED

    async def _act(self, decision: Decision, stop: trio.Event) -> None:
        """A failure is only shown, and a later decision tries again."""
        reporter = self._reporter
        reporter.note(decision.reason)
        try:
            await scale(
                self._directory, decision.shards, None, reporter, stop, dry_run=self._dry_run, may_lose=False
            )
        except (Failed, ConfigError, OSError) as error:
            reporter.failed(str(error))
        self._busy.clear()  # the cost of scaling must not count as load

    def _report(self, decision: Decision) -> None:
        hint = ""
        if decision.uneven:
            by = "memory" if decision.uneven == "memory" else "ops"
            hint = f"; one shard has too much {decision.uneven}: grapevine rebalance --by {by}"
        self._reporter.progress(decision.reason + hint)

    async def _primaries(self) -> list[NodeView | None]:
        """The primary of each shard with slots; None for one that does not answer."""
        plan = scalable(self._directory).plan(self._directory)
        seen = await observe_all([plan.address_of(port) for port in plan.node_ports])
        views = {view.id: view for view in own_views(plan, seen)}
        newest = max(views.values(), key=lambda view: view.slots_served, default=None)
        if newest is None:
            return [None]
        return [views.get(line.id) for line in newest.lines if line.slots]

    def _policy(self, primaries: Sequence[NodeView]) -> ScalingPolicy:
        """
        Raises:
            Failed: the memory bounds are percentages, but maxmemory is 0.
        """
        options = self._options
        limited = all(each.data_bytes_max for each in primaries)
        if options.memory is not None and options.memory.unit == MEMORY.unit and not limited:
            raise Failed(
                "a memory percentage needs a limit, but maxmemory is 0: set it, or pass sizes, such as"
                " --memory 1gb-3gb"
            )
        return options.policy({"memory": options.memory or MEMORY} if options.memory or limited else {})

    def _read(self, primaries: Sequence[NodeView | None]) -> list[Mapping[str, float] | None]:
        now_s = time.monotonic()
        before, self._busy = self._busy, {}
        readings: list[Mapping[str, float] | None] = []
        for view in primaries:
            if view is None:
                readings.append(None)
                continue
            life = view.id, view.pid
            self._busy[life] = now_s, view.busy_s
            then_s, busy_s = before.get(life, (now_s, view.busy_s))
            if now_s <= then_s:
                readings.append(None)  # the load needs two polls
                continue
            readings.append(
                {"load": 100 * (view.busy_s - busy_s) / (now_s - then_s), "memory": self._memory(view)}
            )
        return readings

    def _memory(self, view: NodeView) -> float:
        if self._options.memory is not None and self._options.memory.unit != MEMORY.unit:
            return view.data_bytes / MEGABYTE
        return 100 * view.fullness
