"""The rules of a rolling restart. The launcher, systemd or Docker starts each process again."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import trio

from client.call import call_ok
from client.connection import TIMEOUT_MS
from client.errors import Failed, Obstacle, obstacle_of
from client.inspection.health import HEALTH, find_troubles, judge
from client.inspection.member_health import ProblemKind, disk_failure
from client.inspection.node_view import NodeView, observe_all
from client.settings import as_dict
from client.topology import Address, parse_info
from node.config.redis_conf import EFFECTIVE_PARAMETERS, UNPRINTED

POLL_S: Final = 0.2
HEALTHY_S: Final = 60.0  # for the cluster to recover; loading and copying data do not count
DISK_S: Final = 10.0  # for a node to try its disk again; after that only an operator can help
SETTLE_S: Final = 10.0  # for troubles to pass by themselves, before a restart may be their remedy
END_S: Final = 600.0  # for a process to save its data and end
LOADS_MAX: Final = 6  # by one member in one wait; a start can take two: its files, then a full sync
RESTARTS_MAX: Final = 3  # of one member in one wait; with more, it keeps crashing
ORDER: Final = ("replica", "primary", "router")


class Unhealthy(Failed):
    """The cluster has not become healthy in time. `troubles` says what is wrong."""

    def __init__(self, troubles: Sequence[str]) -> None:
        self.troubles = "; ".join(troubles)
        super().__init__(f"the cluster is not healthy, so no other node is stopped: {self.troubles}")


@dataclass(slots=True)
class _Loads:
    """One member's loads in one wait. `began_s` is None between two loads."""

    count: int = 0
    began_s: float | None = None
    longest_s: float = 0.0
    run_ids: set[str] = field(default_factory=set)

    def is_progress(self, view: NodeView | str, now_s: float) -> bool:
        """Notes one poll. Returns whether it shows one of the first loads, or the longest so far."""
        if isinstance(view, NodeView) and (run_id := view.info.get("run_id", "")) not in self.run_ids:
            self.run_ids.add(run_id)
            self.began_s = None
        if not is_loading(view):
            if obstacle_of(view) is not Obstacle.TIMEOUT:  # a slow member may still be loading
                self.began_s = None
            return False

        if self.began_s is None:
            self.count += 1
            self.began_s = now_s
        is_longest = now_s - self.began_s > self.longest_s
        self.longest_s = max(self.longest_s, now_s - self.began_s)
        return self.count <= LOADS_MAX or is_longest


class LoadingWatch:
    """Tells one wait whether a member is loading, which extends its time limit.

    A member that dies of its data, or whose primary dies of sending it, begins again and again. That would
    extend the limit for ever. So after LOADS_MAX loads, one counts only once it outlasts all earlier ones.
    """

    def __init__(self) -> None:
        self._loads = defaultdict[Address, _Loads](_Loads)

    def sees_progress(self, seen: Mapping[Address, NodeView | str]) -> bool:
        """Whether a member's load or full sync counts as progress. Give it each poll."""
        now_s = trio.current_time()
        verdicts = [self._loads[address].is_progress(view, now_s) for address, view in seen.items()]
        return any(verdicts)

    def crashing(self) -> list[Address]:
        """The members that have restarted more than RESTARTS_MAX times in the polls so far."""
        return [at for at, loads in self._loads.items() if len(loads.run_ids) > 1 + RESTARTS_MAX]


async def wait_healthy(
    addresses: Collection[Address],
    check: Callable[[], None] = lambda: None,
    *,
    limit_s: float | None = None,
    only_answers: bool = False,
    borne: Counter[ProblemKind] | None = None,
) -> dict[Address, NodeView]:
    """Waits until every shard takes writes and each replica could take over. Returns their views.

    Args:
        addresses: of all processes. One that the cluster has removed is left out.
        check: called before each poll; it may raise.
        limit_s: None for HEALTHY_S.
        only_answers: any state will do.
        borne: so many problems of each kind may stay (`count_problems`).
    Raises:
        Unhealthy: not in time.
    """
    limit_s = HEALTHY_S if limit_s is None else limit_s
    deadline_s = trio.current_time() + limit_s
    kinds = {ProblemKind.NO_ANSWER} if only_answers else HEALTH
    disks_worked_s = trio.current_time()
    loading = LoadingWatch()
    while True:
        check()
        seen = await observe_all(addresses, TIMEOUT_MS)
        seen = {at: view for at, view in seen.items() if isinstance(view, str) or not view.removed} or seen
        views = {at: view for at, view in seen.items() if isinstance(view, NodeView)}
        troubles = find_troubles(seen, kinds)
        if not troubles or (borne and count_problems(seen) <= borne):
            return views
        if loading.sees_progress(seen):
            deadline_s = trio.current_time() + limit_s
        if only_answers or not any(disk_failure(view.info) for view in views.values()):
            disks_worked_s = trio.current_time()
        if trio.current_time() > min(deadline_s, disks_worked_s + DISK_S):
            raise Unhealthy(troubles)
        await trio.sleep(POLL_S)


def count_problems(seen: Mapping[Address, NodeView | str]) -> Counter[ProblemKind]:
    """By kind and not by member, because a failover moves them."""
    return Counter(each.kind for each in judge(seen, HEALTH))


def is_loading(view: NodeView | str) -> bool:
    """Whether a member loads or copies data. One that reads its own files answers LOADING, so has no view."""
    return "LOADING" in view if isinstance(view, str) else view.loading


async def wait_out_leases(address: Address) -> None:
    """Waits for one lease. A restarted voter refuses a takeover until its earlier leases have expired."""
    reply = await call_ok(
        address, "GRAPEVINE", "CONFIG", "USED", "lease-ms"
    )  # a router needs no primary then
    assert isinstance(reply, list)
    await trio.sleep(int(as_dict(reply)["lease-ms"]) / 1000)


async def is_in_sync(replica: NodeView) -> bool:
    """Whether the voters count this replica as one that could take over."""
    info = parse_info(await call_ok(replica.address, "INFO", "cluster"), replica.address)
    return replica.id in info.get("grapevine_in_sync", "").split(",")


def is_led(replica: NodeView, views: Mapping[Address, NodeView]) -> bool:
    """Whether its primary has slots and keys."""
    return any(each.id == replica.primary_id and each.owned and each.keys for each in views.values())


def describe_changes(before: Mapping[str, str], after: Mapping[str, str]) -> str:
    """Describes the parameters that a restart has changed, including any CONFIG SET that it has undone."""
    names = [each.name for each in EFFECTIVE_PARAMETERS if each.name in before and each.name in after]
    return "".join(
        f"; {name} changed" if name in UNPRINTED else f"; {name} {before[name]!r} -> {after[name]!r}"
        for name in names
        if before[name] != after[name] and name != "masterauth"  # no member tells it
    )
