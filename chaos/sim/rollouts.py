"""Routine work on a simulated cluster of nodes and routers, under the clients and checkers of cluster.py.

    python -m chaos.sim.rollouts --seeds 100

The seed chooses a topology and a series of routines. Each routine sends SIGTERM to members, together or
shortly after each other, and leaves every shard a copy. The rest must keep serving, however long those stay
away.
"""

from __future__ import annotations

import argparse
import logging
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from chaos.sim.checkers import Violation
from chaos.sim.cluster import Cluster, Machine
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from chaos.sim.process import Process
from chaos.sim.run import DRAIN_MS
from chaos.sim.scenario import draw_from
from node.cluster.election import ElectionState
from node.cluster.manual_failover import fail_over
from node.engine.requests.gate import Gate
from node.lifecycle.graceful_shutdown import Departure

ROUTINES: Final = ("fewer-routers", "drain", "wrong-image", "rollout", "all-but-one-copy", "rollback")
SHAPES: Final = ((1, 1, 1), (1, 1, 2), (1, 1, 5), (1, 2, 0), (1, 2, 2), (2, 1, 3), (3, 1, 2), (5, 1, 4))
"""Shards, replicas of each, routers."""
SPREADS_MS: Final = (0, 5, 400, 1_500)  # between the first signal and the last
STOP_MS: Final = 4_000  # enough for a primary whose successor stops too; no roll call may time out
AWAY_MS: Final = 2_500  # outlasts every lease
WRITE_GAP_MS: Final = 900  # less than a lease: no routine may wait for one to expire
RETURN_MS: Final = 15_000
POLL_INTERVAL_MS: Final = 20


def _check_answered(gate: Gate) -> None:
    if not gate.settled:
        raise Violation("routine: the primary has exited with writes that have run and have no reply")


class Rollouts:
    """One run. Its methods raise Violation.

    Args:
        shape: as in SHAPES; None lets the seed choose.
        durability: the value of `write-durability`.
        write_quorum: the parameter. With 1, a copy that is left alone may acknowledge writes.
        overdue_ms: `write-quorum-timeout-ms`, for which writes wait for a copy that has stopped.
        keeps_votes: members stop without a roll call, which is a bug unless they all stop.
    """

    def __init__(
        self,
        seed: int,
        shape: tuple[int, int, int] | None = None,
        *,
        durability: str = "async",
        write_quorum: int = 1,
        overdue_ms: int = 500,
        keeps_votes: bool = False,
    ) -> None:
        self.events = Events(f"rollouts {seed}")
        self._rng = rng = self.events.rng("routines")
        self._keeps_votes = keeps_votes
        self._overdue_ms = overdue_ms

        shards, replicas, routers = shape or rng.choice(SHAPES)
        nodes = shards * (1 + replicas)
        network = Network(self.events, Weather(rng.choice(((1, 3), (1, 10))), loss=rng.choice((0, 0.02))))
        self._network = network
        self.cluster = Cluster(
            self.events,
            network,
            nodes=nodes,
            shards=shards,
            voters=1,
            routers=routers,
            durability=durability,
            settings=(f"write-quorum={write_quorum}", f"write-quorum-timeout-ms={overdue_ms}"),
            checked_as="async",
        )

        self._nodes = self.cluster.machines[:nodes]
        self._routers = self.cluster.machines[nodes:]
        self._copies = [self._nodes[number::shards] for number in range(shards)]
        self._start_all()

    def run(self, routines: Sequence[str] = ()) -> None:
        """Runs these of ROUTINES under clients, or three that the seed chooses."""
        cluster = self.cluster
        self._start_clients()
        for routine in routines or self._rng.choices(ROUTINES, k=3):
            if routine == "rollback":
                self._roll_out_and_back()
                continue
            for machines in self._steps(routine):
                self._stop(machines, self._rng.choice(SPREADS_MS))
                if routine != "rollout":
                    self.events.run_until(self.events.now_ms + AWAY_MS)
                    self._wait(f"service after {routine}", cluster.all_lead, AWAY_MS)
                self._start_all()
        self._check_clients()

    def stop_primary_and_successor(self, delay_ms: int) -> None:
        """The first shard's primary stops, and its successor `delay_ms` after the nomination."""
        self._start_clients()
        primary, *replicas = self._first_shard()
        successor = self._stop_until_nominated(primary, replicas)
        successor.later(delay_ms, partial(self._terminate, successor))

        self._check_service_without(successor)

    def stop_primary_and_bystander(self, delay_ms: int) -> None:
        """The first shard's primary stops. After `delay_ms`, another replica stops, dies or freezes."""
        self._start_clients()
        primary, *replicas = self._first_shard()
        successor = self._stop_until_nominated(primary, replicas)
        bystander = next(each for each in replicas if each is not successor)

        faults = (
            partial(self._terminate, bystander),
            partial(self.cluster.kill, bystander.machine),
            partial(self.cluster.pause, bystander.machine),
        )
        bystander.later(delay_ms, faults[delay_ms % len(faults)])

        self._check_service_without(primary)

    def stop_replica_then_primary(self, delay_ms: int) -> None:
        """A replica of the first shard stops, and its primary `delay_ms` later."""
        self._start_clients()
        primary, replica, *_ = self._first_shard()

        replica.later(0, partial(self._terminate, replica))
        primary.later(delay_ms, partial(self._terminate, primary))

        self._check_service_without(primary)

    def stop_all_copies(self, delay_ms: int) -> None:
        """The first shard's replicas stop, and its primary `delay_ms` later. No reply may stay held."""
        self._start_clients()
        primary, *replicas = self._first_shard()
        gate = primary.node.engine.gate

        for replica in replicas:
            replica.later(0, partial(self._terminate, replica))
        primary.later(delay_ms, partial(self._terminate, primary))
        self._wait("the exit", lambda: not primary.alive, STOP_MS)

        _check_answered(gate)

    def kill_replica_then_stop_primary(self, delay_ms: int) -> None:
        """A replica of the first shard is killed, and its primary stops `delay_ms` later."""
        self._start_clients()
        primary, replica, *_ = self._first_shard()
        gate = primary.node.engine.gate

        replica.later(0, partial(self.cluster.kill, replica.machine))
        primary.later(delay_ms, partial(self._terminate, primary))
        self._wait("the exit", lambda: not primary.alive, STOP_MS)

        _check_answered(gate)

    def stop_joining_replica(self, delay_ms: int) -> None:
        """A replica returns with a new disk while writes are refused, and stops during the vote on it."""
        primary, replica, *_ = self._first_shard()
        durability = primary.node.cluster.durability
        self._stop([replica.machine], 0)
        self._start_clients(gap_ms=4 * RETURN_MS)
        self.events.run_until(self.events.now_ms + RETURN_MS)

        self.cluster.restart(replica.machine, lose_disk=True)
        joining = replica.machine.process
        assert joining is not None
        self._wait(
            "the vote", lambda: joining.id in durability.required_copies, RETURN_MS, poll_interval_ms=1
        )
        joining.later(delay_ms, partial(self._terminate, joining))

        self.events.run_until(self.events.now_ms + RETURN_MS)
        self._check_clients()

    def stop_copies_in_turn(self, primary_turn: int, gap_ms: int) -> None:
        """The first shard's copies stop `gap_ms` apart. None may exit with a write unanswered."""
        self._start_clients()
        primary, *copies = self._first_shard()
        copies.insert(primary_turn, primary)
        engines = [each.node.engine for each in copies]

        for turn, each in enumerate(copies):
            each.later(turn * gap_ms, partial(self._terminate, each))
        self._wait("the exits", lambda: not any(each.alive for each in copies), STOP_MS)

        inherited_offset = 0  # a successor counts these writes as uncommitted, but owes no reply for them
        for engine in engines:
            is_owing = engine.gate.written > max(engine.gate.copied, inherited_offset)
            if is_owing or self.cluster.unknown_replies:
                raise Violation("routine: a primary has exited with writes that have run and have no reply")
            inherited_offset = max(inherited_offset, engine.effects.offset)

    def cut_off_bystander(self) -> None:
        """A replica loses its link to the primary, and another one gets CLUSTER FAILOVER."""
        self._start_clients()
        primary, successor, bystander, *_ = self._first_shard()

        self._network.part([primary.machine.number], [bystander.machine.number])
        self._invite(primary, successor)

        self._wait("the handover", lambda: bool(successor.leadership), self._overdue_ms + WRITE_GAP_MS)
        self._check_clients()

    def _stop_until_nominated(self, primary: Process, replicas: list[Process]) -> Process:
        """Signals the primary, and returns the successor as soon as it is chosen."""
        duties = primary.node.cluster.duties
        primary.later(0, partial(self._terminate, primary))
        self._wait("a nomination", lambda: duties.successor != "", STOP_MS, poll_interval_ms=1)
        return next(each for each in replicas if each.id == duties.successor)

    def stop_invited_successor(self, delay_ms: int) -> None:
        """A replica of the first shard gets CLUSTER FAILOVER, and stops `delay_ms` into the handover."""
        self._start_clients()
        primary, successor, *_ = self._first_shard()

        self._invite(primary, successor)
        self._wait("a handover", lambda: primary.node.cluster.handing_over, STOP_MS, poll_interval_ms=1)
        successor.later(delay_ms, partial(self._terminate, successor))

        self._check_service_without(successor)

    def cut_off_invited_successor(self, delay_ms: int) -> None:
        """A replica gets CLUSTER FAILOVER, and loses its link to the primary `delay_ms` after that."""
        self._start_clients()
        primary, successor, *_ = self._first_shard()

        self._invite(primary, successor)
        primary.later(
            delay_ms, partial(self._network.part, [primary.machine.number], [successor.machine.number])
        )

        self.events.run_until(self.events.now_ms + AWAY_MS)
        self._check_clients()

    def switch_to_quorum_in_handover(self, delay_ms: int) -> None:
        """A replica gets CLUSTER FAILOVER, and `write-durability` changes `delay_ms` after that."""
        self._start_clients()
        primary, successor, *_ = copies = self._first_shard()

        self._invite(primary, successor)
        for each in copies:
            each.later(delay_ms, partial(each.node.config.set_many, [("write-durability", "quorum")]))

        self._wait("the handover", lambda: bool(successor.leadership), WRITE_GAP_MS)
        self._check_clients()

    def stop_primary_whose_disk_fails(self) -> None:
        """Its nomination of a successor is the first write that fails."""
        self._start_clients()
        primary, *_ = self._first_shard()

        primary.machine.disk_fails = True
        primary.later(0, partial(self._terminate, primary))

        self._wait("the handover", lambda: not primary.node.cluster.election.leads, 2 * STOP_MS)

    def _invite(self, primary: Process, successor: Process) -> None:
        """Sends CLUSTER FAILOVER, and returns when the primary knows of it."""

        def invite() -> None:
            successor.node.jobs.start_own(partial(fail_over, successor.node.cluster, ""))

        duties = primary.node.cluster.duties
        successor.later(0, invite)
        self._wait("a nomination", lambda: duties.successor != "", STOP_MS, poll_interval_ms=1)

    def stop_candidate(self, delay_ms: int) -> None:
        """The first shard's primary is killed, and a replica stops `delay_ms` into its campaign."""
        primary, *replicas = self._first_shard()

        def standing() -> list[Process]:
            return [each for each in replicas if each.node.cluster.election.state is ElectionState.STANDING]

        # The primary began as the only voter, so it is needed until the replicas know that this has changed.
        self._wait(
            "the voters", lambda: not any(each.topology.voter_set.joining for each in replicas), STOP_MS
        )
        self.cluster.kill(primary.machine)
        self._wait("a campaign", lambda: bool(standing()), STOP_MS, poll_interval_ms=1)
        self._start_clients()
        candidate = standing()[0]
        candidate.later(delay_ms, partial(self._terminate, candidate))

        self._check_service_without(candidate)

    def _first_shard(self) -> list[Process]:
        """Its processes, with the primary first."""
        return sorted(
            (each.process for each in self._copies[0] if each.process), key=lambda each: not each.leadership
        )

    def _check_service_without(self, stopping: Process) -> None:
        self._wait("the exit", lambda: not stopping.alive, STOP_MS)
        self.events.run_until(self.events.now_ms + AWAY_MS)
        self._check_clients()

    def _start_clients(self, gap_ms: int = WRITE_GAP_MS) -> None:
        gap_ms += 0 if self.cluster.durability == "async" else self._overdue_ms
        clients = {"count": 3, "rest_ms": [10, 30], "write_gap_ms_max": gap_ms}
        if self.cluster.durability != "async":
            clients["patience_ms"] = [RETURN_MS, RETURN_MS]  # or they would leave before a late UNKNOWN
        scenario = {"safety_ms": 1, "liveness_ms": 1, "clients": clients}
        self.cluster.start_clients(draw_from("rollouts", scenario, self.events.rng("options")))

    def _check_clients(self) -> None:
        cluster = self.cluster
        cluster.stop_clients()
        self.events.run_until(self.events.now_ms + DRAIN_MS)  # a read may have seen a write that is under way
        cluster.check_histories()
        if cluster.terms.lost:
            raise Violation(f"routine: {cluster.terms.lost} acknowledged writes are lost")
        if cluster.unknown_replies:  # a pop would have lost its job
            raise Violation(f"routine: a write has run, and got {cluster.unknown_replies[0]!r}")

    def stop_and_start_all(self, limit_ms: int = STOP_MS) -> None:
        """The whole cluster stops within the limit, and comes back with the voters that it had."""
        voters = self.cluster.voters()
        self._stop(self.cluster.machines, 100, limit_ms)
        self.cluster.terms.excused |= set(self.cluster.shards)  # no node saves its data
        self._start_all()
        if self.cluster.voters() != voters:
            raise Violation("routine: a stop of the whole cluster has changed its voters")

    def return_last_node(self) -> None:
        """The node that stopped last has a majority alone, while the other machines are switched off."""
        last = self._rng.choice(self._nodes)
        self._stop([each for each in self.cluster.machines if each is not last], 5)
        self._stop([last], 0)
        self._return_only([last])

    def return_without_last_router(self) -> None:
        """The nodes stop, and then each router. The cluster does not depend on the last of several."""
        self._stop(self._nodes, 5)
        for router in self._routers:
            self._stop([router], 0)
        self._return_only([*self._nodes, *self._routers[:-1]])

    def _return_only(self, machines: list[Machine]) -> None:
        """These must have a majority after a stop of all. Then the others return too."""
        cluster = self.cluster
        cluster.terms.excused |= set(cluster.shards)  # no node saves its data
        away = [each.number for each in cluster.machines if each not in machines]
        self._network.part([each.number for each in machines], away)  # no kernel refuses for them
        for machine in machines:
            cluster.restart(machine, lose_disk=False)
        self.events.run_until(self.events.now_ms + AWAY_MS)
        running = {each.id for each in cluster.processes()}
        if not all(each.topology.voter_set.has_quorum(running) for each in cluster.processes()):
            raise Violation("liveness: the members that have returned are no majority")
        self._network.part([each.number for each in machines], away, mend=True)
        self._start_all()

    def _roll_out_and_back(self) -> None:
        """Nodes and routers restart twice, each kind at its own pace, as two StatefulSets do."""
        rolls = [self._roll(machines[::-1] * 2) for machines in (self._nodes, self._routers)]
        limit_ms = 2 * len(self.cluster.machines) * RETURN_MS
        self._wait("the rollback", lambda: sum(next(each, False) for each in rolls) == 0, limit_ms)
        self._start_all()

    def _roll(self, machines: list[Machine]) -> Iterator[bool]:
        """Restarts each member when the one before is ready. Yields True whenever it has to wait."""
        for machine in machines:
            old = machine.process
            assert old is not None
            old.later(self._rng.randint(0, max(SPREADS_MS)), partial(self._terminate, old))
            while old.alive:
                yield True
            yield from [True] * (self._rng.choice(SPREADS_MS) // POLL_INTERVAL_MS)
            self.cluster.restart(machine, lose_disk=False)
            new = machine.process
            assert new is not None
            while new.forgetful() or (machine.kind == "node" and not new.node.replication.in_sync):
                yield True

    def _steps(self, routine: str) -> list[list[Machine]]:
        """The groups of members that stop together. Each is back before the next one stops."""
        rng, nodes, routers = self._rng, self._nodes[::-1], self._routers[::-1]
        pairs = [nodes[at : at + 1] + routers[at : at + 1] for at in range(max(len(nodes), len(routers)))]
        some_routers = rng.sample(routers, rng.randint(len(routers) // 2, len(routers)))
        other_copies = [each for copies in self._copies for each in rng.sample(copies, len(copies) - 1)]
        return {
            "fewer-routers": [routers[:-1]],
            "drain": [[*map(rng.choice, self._copies), *some_routers]],
            "wrong-image": pairs[:1],
            "rollout": pairs,
            "all-but-one-copy": [[*other_copies, *routers]],
        }[routine]

    def _stop(self, machines: list[Machine], spread_ms: int, limit_ms: int = STOP_MS) -> None:
        for process in self.cluster.processes():
            if process.machine in machines:
                signal = partial(self._terminate, process)
                process.later(self._rng.randint(0, spread_ms), signal)
        self._wait("the exits", lambda: all(each.process is None for each in machines), spread_ms + limit_ms)

    def _terminate(self, process: Process) -> None:
        node = process.node

        async def depart() -> None:
            await Departure(node.engine, node.replication, node.cluster).run(keeps_vote=self._keeps_votes)
            process.later(0, partial(self.cluster.kill, process.machine))

        self.events.trace(f"{process.life} gets SIGTERM")
        node.jobs.start_own(depart)

    def _start_all(self) -> None:
        for machine in self.cluster.machines:
            self.cluster.restart(machine, lose_disk=False)
        self._wait("a whole cluster", self._is_whole, RETURN_MS)

    def _is_whole(self) -> bool:
        cluster = self.cluster
        if cluster.trouble() or any(each.forgetful() for each in cluster.processes()):
            return False
        shards = [shard for each in cluster.processes() for shard in each.topology.shards.values()]
        is_in_sync = all(len(shard.in_sync) == len(self._copies[0]) for shard in shards)
        voters = 5 if len(cluster.machines) >= 5 else 3
        return is_in_sync and cluster.voters_whole() and len(cluster.voters()) == voters

    def _wait(
        self,
        what: str,
        condition: Callable[[], bool],
        limit_ms: int,
        poll_interval_ms: int = POLL_INTERVAL_MS,
    ) -> None:
        end_ms = self.events.now_ms + limit_ms
        while not condition():
            if self.events.now_ms >= end_ms:
                raise Violation(f"liveness: waited {limit_ms} ms for {what}: {self.cluster.trouble()}")
            self.events.run_until(self.events.now_ms + poll_interval_ms)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=100, help="how many runs (%(default)s)")
    parser.add_argument("--keep-votes", action="store_true", help="plant a bug: no vote is handed over")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)  # nodes log every refusal
    failed = 0
    for seed in range(options.seeds):
        try:
            rollouts = Rollouts(seed, keeps_votes=options.keep_votes)
            rollouts.run()
            rollouts.stop_and_start_all()
            rollouts.return_last_node()
            rollouts.return_without_last_router()
        except Violation as violation:
            failed += 1
            print(f"seed {seed}: {violation}")
    print(f"{failed} of {options.seeds} runs failed")
    return int(failed > 0)


if __name__ == "__main__":
    raise SystemExit(main())
