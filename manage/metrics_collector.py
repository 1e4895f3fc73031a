"""Collects node metrics each minute, records usage, and evaluates alarms."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.inspection.node_view import POLL_TIMEOUT_MS
from client.tls import speak_tls_in_task
from client.topology import Address, BadView, parse_info
from deploy.local.record import RecordError, read_record
from deploy.spec.plan import MEMCACHED, ClusterPlan
from manage.alarms import SPARE_PERIODS, by_period, judge
from manage.catalogue import GIB
from manage.cloudwatch_metrics import NAMESPACE, node_metrics
from manage.group_reconciler import GroupReconciler
from manage.groups import CacheNode, members_of, plan_of
from manage.memcached import BadStats, ask_stats, memcached_metrics
from manage.metrics_store import PERIOD_S
from manage.operations.cloudwatch import change_state, samples_of
from manage.operations.request import Request
from manage.settings import ManagerSettings
from manage.state import Group
from manage.step_executor import StepExecutor

log = logging.getLogger("grapevine.manage")

AT_ONCE: Final = 16
MONTH_MINUTES: Final = 30 * 24 * 60

Info = Mapping[str, str]


class MetricsCollector:
    """Keeps each node's previous counters to compute rates."""

    def __init__(self, settings: ManagerSettings, executor: StepExecutor) -> None:
        self._settings = settings
        self._executor = executor
        self._before: dict[str, tuple[float, Info]] = {}

    async def measure(self, reconciler: GroupReconciler, minute: int) -> None:
        """Polls all nodes, and stores their metrics for this minute (Unix time / 60)."""
        members = [
            (group, member)
            for group in reconciler.state.groups.values()
            if group.formed and not group.deleting
            for member in members_of(group, plan_of(group, self._settings))
        ]
        infos: dict[str, Info] = {}
        limit = trio.CapacityLimiter(AT_ONCE)
        platform = self._executor.platform
        reach = platform.reach

        async def ask(group: Group, member: CacheNode) -> None:
            self._executor.use_access_of(plan_of(group, self._settings))
            async with limit:
                if group.engine == MEMCACHED:
                    info = await _stats(reach(member.address), plan_of(group, self._settings))
                else:
                    info = await _info(reach(member.asked))
            if info is not None:
                infos[member.measured_as] = info

        async with trio.open_nursery() as nursery:
            for group, member in members:
                nursery.start_soon(ask, group, member)
        now_s = trio.current_time()
        measured = {name: self._metrics(name, info, now_s) for name, info in infos.items()}
        names = {reach(member.asked): member.measured_as for _, member in members}
        for name, lag in _lags(names, infos):
            measured[name]["ReplicationLag"] = lag
        for name, each in measured.items():
            each.update(platform.memory_metrics(infos[name]))
        self._before = {name: (now_s, info) for name, info in infos.items()}
        day = datetime.fromtimestamp(minute * PERIOD_S, UTC).date().isoformat()
        used = list(_used(reconciler, members, measured))

        def keep() -> None:
            reconciler.samples.add(minute, measured)
            reconciler.samples.use(day, used)

        await trio.to_thread.run_sync(keep)

    def _metrics(self, name: str, info: Info, now_s: float) -> dict[str, float]:
        before_s, before = self._before.get(name, (now_s, None))
        work_out = node_metrics if "redis_version" in info else memcached_metrics
        return work_out(info, before, max(1.0, now_s - before_s))


async def _stats(address: Address, plan: ClusterPlan) -> Info | None:
    """A memcached node's `stats`, or None if it does not answer."""
    with trio.move_on_after(POLL_TIMEOUT_MS / 1000):
        try:
            record = read_record(plan.directory)
            if record is None or not record.memcached_tls:  # that port may be plain where others are not
                speak_tls_in_task(None)
            return await ask_stats(address)
        except (BadStats, RecordError, OSError, trio.BrokenResourceError) as error:
            log.info("cannot collect metrics: %s", error)
    return None


async def _info(address: Address) -> Info | None:
    """A node's INFO, or None if it does not answer."""
    try:
        reply = await call(address, "INFO", "default", "commandstats", timeout_ms=POLL_TIMEOUT_MS)
        return parse_info(reply, address)
    except (NoAnswer, BadView) as error:
        log.info("cannot collect metrics: %s", error)
        return None


def _lags(names: Mapping[Address, str], infos: Mapping[str, Info]) -> Iterator[tuple[str, float]]:
    """Each replica's lag in seconds, as its primary reports it. `names`: metric keys by address."""
    for info in infos.values():
        for field, value in info.items():
            if not (field.startswith("slave") and field[5:].isdigit()):
                continue
            parts = dict(each.split("=", 1) for each in value.split(",") if "=" in each)
            name = names.get(Address(parts.get("ip", ""), int(parts.get("port", 0))))
            if name is not None and name in infos and parts.get("lag", "").isdigit():
                yield name, float(parts["lag"])


def _used(
    reconciler: GroupReconciler,
    members: list[tuple[Group, CacheNode]],
    measured: Mapping[str, Mapping[str, float]],
) -> Iterator[tuple[str, str, str, float]]:
    """What this minute adds to the bill: node hours, GiB of snapshots for a month, GiB between zones."""
    for group, member in members:
        yield "node", group.node_type, group.id, PERIOD_S / 3600
        others = [each for owner, each in members if owner is group and each.shard == member.shard]
        away = sum(each.zone != member.zone for each in others)
        sent_bytes = measured.get(member.measured_as, {}).get("ReplicationBytes", 0.0)
        if away and sent_bytes:
            yield "traffic", "", group.id, sent_bytes / GIB * away / (len(others) - 1)
    for snapshot in reconciler.state.snapshots.values():
        if snapshot.shard_bytes:
            yield "backup", "", snapshot.group.id, sum(snapshot.shard_bytes) / GIB / MONTH_MINUTES


def ring(request: Request) -> None:
    """Evaluates all alarms."""
    end_s = int(request.now_s // PERIOD_S * PERIOD_S)
    for alarm in request.state.alarms.values():
        wanted = alarm.wanted
        if wanted["Namespace"] != NAMESPACE:
            continue
        period_s, count = wanted["Period"], wanted["EvaluationPeriods"]
        start_s = end_s - (count + SPARE_PERIODS) * period_s
        points = samples_of(request, wanted, max(0, start_s), end_s)
        found = by_period(points, start_s, period_s, wanted.get("ExtendedStatistic") or wanted["Statistic"])
        if verdict := judge(wanted, {(end_s - at_s) // period_s: value for at_s, value in found.items()}):
            change_state(request, alarm, *verdict)
