"""The loss of a majority of the voters, and `grapevine recover`, under virtual time.

    loss        the victims are killed, frozen, or cut off and go on among themselves
    recovery    an operator runs the command until it succeeds; runs are interrupted, and survivors restart
    return      the victims come back with their disks: they must stop serving, and stay apart
    renewal     their machines join with empty disks

Clients never reach a victim again, because nothing can stop it from serving them until it learns of the
recovery. The other checkers stay active, so a new primary must have every acknowledged write that a survivor
had.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from chaos.sim.checkers import Violation
from chaos.sim.cluster import Cluster, Machine
from chaos.sim.network import OUTSIDE
from chaos.sim.process import Process
from chaos.sim.scenario import Options
from gossip.recovery_messages import RecoveryOrder, SurvivorReport
from gossip.recovery_plan import RecoveryPlan, RecoveryRefused, RecoveryUnclear, plan_recovery
from gossip.recovery_register import generation
from gossip.register import ChangeRefused
from gossip.topology import SHARD_PREFIX, ShardView, is_shard_register
from gossip.votes import Value
from node.cluster.recovery import enter_recovered, survivor_report

STEP_MS: Final = 100
RECOVERY_MS: Final = 60_000
BETWEEN_ORDERS_MS: Final = (0, 40)
BETWEEN_RUNS_MS: Final = (0, 5_000)
INTERRUPTED: Final = 0.15  # the probability of an interruption before each order
RESTARTED: Final = 0.3  # the probability that a survivor restarts, in each run
NOTICE_MS: Final = 15_000


class Disaster:
    """One loss and its recovery. `run` raises Violation."""

    def __init__(self, cluster: Cluster, options: Options, bugs: frozenset[str]) -> None:
        self._cluster, self._events, self._options, self._bugs = cluster, cluster.events, options, bugs
        self._rng = cluster.rng("disaster")
        self._moving = any(fault.kind == "migrate" for fault in options.faults)

    def run(self) -> None:
        cluster = self._cluster
        self._expect_refusal()
        victims = self._choose_victims()
        self._lose(victims)
        self._recover()
        cluster.ids.append(cluster.processes()[0].cluster_id)
        self._wait(self._options.liveness_ms, "the recovered cluster does not serve", self._unserved)
        self._bring_back(victims)
        for machine in victims:
            cluster.end_for_good(machine)
            machine.abandoned = False
        cluster.network.heal()
        for machine in victims:
            cluster.restart(machine, lose_disk=False)

    def _expect_refusal(self) -> None:
        try:
            self._plan()
        except RecoveryRefused:
            return
        raise Violation("recovered: a recovery is planned although every member answers")

    def _choose_victims(self) -> list[Machine]:
        """A majority of the voters, and perhaps more, but one node of each shard survives."""
        cluster = self._cluster
        voters, shards = cluster.voters(), len(cluster.shards)
        while True:
            spared = {self._rng.choice(cluster.machines[home::shards]) for home in range(shards)}
            victims = [each for each in cluster.machines if each not in spared and self._rng.random() < 0.7]
            if 2 * sum(each in voters for each in victims) > len(voters):
                return victims

    def _lose(self, victims: list[Machine]) -> None:
        cluster, numbers = self._cluster, [each.number for each in victims]
        self._events.trace(f"machines {numbers} are lost")
        others = [each.number for each in cluster.machines if each not in victims]
        cluster.network.part(numbers, [*others, OUTSIDE])
        if self._options.durability == "fsync":  # fsync promises nothing about lost disks
            cluster.terms.excused |= set(cluster.shards)
        fate = self._rng.choice((cluster.kill, cluster.pause, None, None))
        for machine in victims:
            machine.abandoned = True
            if fate is not None:
                fate(machine)

    # -- the operator

    def _plan(self) -> RecoveryPlan:
        processes = self._cluster.processes()
        self._rng.shuffle(processes)
        reports = [SurvivorReport.decode(survivor_report(each.node.cluster).encode()) for each in processes]
        return plan_recovery(reports, {}, f"{self._rng.getrandbits(160):040x}", self._events.now_ms)

    def _recover(self) -> None:
        events, deadline_ms = self._events, self._events.now_ms + RECOVERY_MS
        while not self._is_recovered():
            try:
                self._carry_out(self._plan())
            except RecoveryUnclear as reason:
                if events.now_ms > deadline_ms:
                    raise Violation(f"liveness: no recovery begins: {reason}") from None
                events.run_until(events.now_ms + 5 * STEP_MS)
                continue
            except RecoveryRefused as reason:
                raise Violation(f"recovered: the recovery is refused: {reason}") from None
            events.run_until(events.now_ms + self._rng.randint(*BETWEEN_RUNS_MS))

    def _is_recovered(self) -> bool:
        ids = {each.cluster_id for each in self._cluster.processes()}
        return len(ids) == 1 and self._cluster.ids[0] not in ids

    def _carry_out(self, plan: RecoveryPlan) -> None:
        order = self._planted(plan.order)
        self._cluster.ids.append(order.recovery.cluster_id)
        self._events.trace(f"recover {'resumes' if plan.resumes else 'begins'}")
        for target in plan.targets:
            process = next(each for each in self._cluster.processes() if each.id == target.id)
            if self._rng.random() < INTERRUPTED:
                self._events.trace("recover is interrupted")
                return
            try:
                enter_recovered(process.node.cluster, RecoveryOrder.decode(order.encode()))
            except ChangeRefused as error:
                raise Violation(f"recovered: {process.life} refuses the order: {error}") from None
            self._events.trace(f"{process.life} enters the recovered cluster")
            process.settle()
            self._events.run_until(self._events.now_ms + self._rng.randint(*BETWEEN_ORDERS_MS))
            if not self._moving and self._rng.random() < RESTARTED / len(plan.targets):
                self._cluster.kill(process.machine)  # perhaps before its state file has the order
                self._cluster.restart(process.machine, lose_disk=False)
                return
            order = replace(order, begun=True)

    def _planted(self, order: RecoveryOrder) -> RecoveryOrder:
        """With `same-generation`, the epochs stay in the old cluster's generation."""
        if "same-generation" not in self._bugs:
            return order
        decided = dict(order.decided)
        for name in filter(is_shard_register, order.decided):
            shard = ShardView.from_data(name.removeprefix(SHARD_PREFIX), decided[name].data)
            if generation(shard.epoch):
                shard = replace(shard, epoch=shard.epoch % 1_000 + 1_000)
            decided[name] = Value(decided[name].version, shard.to_data())
        return replace(order, decided=decided)

    def _unserved(self) -> str:
        cluster = self._cluster
        served = (any(each.serves(shard) for each in cluster.processes()) for shard in cluster.shards)
        return "" if all(served) else "a shard has no primary with a lease"

    # -- the victims

    def _bring_back(self, victims: list[Machine]) -> None:
        cluster, numbers = self._cluster, [each.number for each in victims]
        self._events.trace(f"machines {numbers} come back")
        cluster.network.part(numbers, [each.number for each in cluster.machines], mend=True)
        for machine in victims:
            cluster.resume(machine)
            cluster.restart(machine, lose_disk=False)

        def unaware() -> str:
            returned = [each.process for each in victims if each.process is not None]
            self._check_apart(returned)
            acting = [
                each.life
                for each in returned
                if not each.topology.replaced or any(map(each.serves, cluster.shards))
            ]
            return ", ".join(acting)

        self._wait(NOTICE_MS, "members of the replaced cluster go on", unaware)
        for _ in range(20):
            self._events.run_until(self._events.now_ms + STEP_MS)
            if acting := unaware():
                raise Violation(f"recovered: {acting} serves again in the replaced cluster")

    def _check_apart(self, returned: list[Process]) -> None:
        for process in self._cluster.processes():
            fed = {each.member_id for each in process.node.replication.feeder.source.attached()}
            for other in returned:
                if other.id in fed or other.id in process.topology.members:
                    raise Violation(f"recovered: {process.life} takes {other.life} for a member")

    def _wait(self, limit_ms: int, what: str, trouble: Callable[[], str]) -> None:
        deadline_ms = self._events.now_ms + limit_ms
        while found := trouble():
            if self._events.now_ms > deadline_ms:
                raise Violation(f"recovered: {what} after {limit_ms} ms: {found}")
            self._events.run_until(self._events.now_ms + STEP_MS)
