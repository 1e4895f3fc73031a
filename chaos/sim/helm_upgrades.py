"""A release whose shards, replicas and memory go up and down, under the clients and checkers of cluster.py.

    python -m chaos.sim.helm_upgrades --seeds 20

The nodes, the pods' rules and the hook's verdict are the real ones. This module plays Kubernetes: it puts
pods on a few machines, in one zone or three, and starts and stops them. Memory is only reckoned: each slot
weighs the same, and no primary may ever own more slots than it can hold.
"""

from __future__ import annotations

import argparse
import logging
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from chaos.sim.checkers import Violation
from chaos.sim.checkers.terms import MovingKeys
from chaos.sim.clock import Clock
from chaos.sim.cluster import EMPTY, Cluster, Machine
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from chaos.sim.process import Process
from chaos.sim.scenario import draw_from
from client.inspection.node_view import NodeView, parse_view
from client.topology import Address, parse_nodes
from deploy.advice.room import NodeSize, resize_shortages
from deploy.kubernetes.pod_rules import Change, PodRules, Stated
from foundation.slots import SLOT_COUNT
from gossip.shape import SHAPE_REGISTER, Shape
from gossip.topology import Topology
from node.cluster.replies import nodes_text, to_do

PLANTED: Final = {"count-pods": "fits", "no-hook": "fits", "no-machine": "apart"}
"""The bugs that can be planted, each with the checker that must fire."""
SHAPES: Final = tuple(
    Shape(*each) for each in ((1, 2), (2, 1), (2, 2), (3, 0), (3, 1), (3, 2), (4, 0), (4, 1))
)
"""Each has three nodes or more, because no routers vote here."""
MEMORIES: Final = (4_500, 6_000, 9_000, 18_000)  # in slots; they suit four shards down to one
STEPS: Final = 4
POLL_INTERVAL_MS: Final = 250
LIMIT_MS: Final = 90_000
NOTICE_MS: Final = 3_000  # a pod starts, or learns of a change, within this time
SETTINGS: Final = ("write-quorum=1", "cluster-allow-replica-migration=yes")


@dataclass(slots=True)
class _Pod:
    """One ordinal. `volume` is what cluster.py calls a machine, and `machine` is the Kubernetes node."""

    volume: Machine
    started_with: Shape
    machine: int = 0
    memory: int = 0
    notices_ms: int = 0
    is_counted: bool = False


class HelmUpgrades:
    """One run. `bug`: a key of PLANTED, or ''.

    Attributes:
        steps: what the operator has done so far.
    """

    def __init__(self, seed: int, bug: str = "", trace_to: Callable[[str], None] | None = None) -> None:
        self._events, self._bug = Events(f"helm upgrades {seed}", trace_to), bug
        self._rng = rng = self._events.rng("kubernetes")
        self._zones, self._machines = 3 if seed % 2 else 1, rng.choice((3, 3, 4))
        self._shape = shape = rng.choice(SHAPES)
        self._memory = _memory_for(shape)
        self.steps = [f"{shape} on {self._machines} machines in {self._zones} zones"]
        self._cluster = Cluster(
            self._events, Network(self._events, Weather((1, 3))), nodes=shape.nodes, shards=shape.shards,
            voters=3, settings=SETTINGS, durability="quorum", moving=True, reshaping=True,
        )  # fmt: skip
        self._cluster.terms = MovingKeys("async")  # one copy may acknowledge; the histories allow no loss
        self._pods = [_Pod(volume, shape, machine=-1) for volume in self._cluster.machines]
        for pod in rng.sample(self._pods, len(self._pods)):
            self._start(pod)

    def run(self) -> None:
        """Raises Violation."""
        cluster = self._cluster
        self._settle()
        scenario = {"safety_ms": 1, "liveness_ms": 1, "clients": {"count": 2, "rest_ms": [100, 200]}}
        cluster.start_clients(draw_from("helm upgrades", scenario, self._events.rng("options")))
        for _ in range(STEPS):
            self._rng.choice((self._upgrade, self._upgrade, self._upgrade, self._drain))()
            self._settle()
        cluster.stop_clients()
        self._events.run_until(self._events.now_ms + 2_000)
        cluster.check_owners()
        cluster.check_histories()

    # -- the operator

    def _upgrade(self) -> None:
        rng = self._rng
        shape = rng.choice(SHAPES)
        memory = rng.choice(MEMORIES) if rng.random() < 0.4 else self._memory
        if not self._apply(shape, memory):  # the hook's advice: room is added first, and taken away last
            enough = _memory_for(shape)
            for step in ((self._shape, max(enough, self._memory)), (shape, max(enough, self._memory))):
                self._apply(*step)
                self._settle()
            self._apply(shape, enough)

    def _apply(self, shape: Shape, memory: int) -> bool:
        """Returns False if the hook stops the upgrade."""
        found = resize_shortages(self._views(), shape.shards, NodeSize(memory), [1.0] * SLOT_COUNT)
        self.steps.append(f"{shape}, memory {memory}{' (does not fit)' * bool(found)}")
        if found and min(memory, self._memory) * min(shape.shards, self._shape.shards) > SLOT_COUNT:
            raise Violation(f"refused: the data fits, but the hook says that {found[0]}")
        if found and self._bug != "no-hook":
            return False
        self._shape, self._memory = shape, memory
        while len(self._pods) < shape.nodes:
            volume = Machine(len(self._pods), EMPTY, Clock(self._events))
            self._cluster.machines.append(volume)
            self._pods.append(_Pod(volume, shape))
        for pod in self._pods:
            pod.notices_ms = self._events.now_ms + self._rng.randrange(NOTICE_MS)
        return True

    def _drain(self) -> None:
        """Moves a pod to any other machine. Without replicas, the disruption would lose its data."""
        if self._shape.replicas:
            pod = self._rng.choice(self._pods[: self._shape.nodes])
            self.steps.append(f"pod {pod.volume.number} moves")
            self._cluster.kill(pod.volume)
            self._events.run_until(self._events.now_ms + self._rng.randrange(2 * NOTICE_MS))
            self._start(pod, avoided=pod.machine)

    # -- Kubernetes and the pods

    def _start(self, pod: _Pod, avoided: int = -1) -> None:
        load = Counter(each.machine for each, _ in self._running())
        machines = [each for each in range(self._machines) if each != avoided]
        pod.machine = min(self._rng.sample(machines, len(machines)), key=load.__getitem__)
        pod.memory, pod.started_with, pod.is_counted = self._memory, self._shape, False
        self._cluster.restart(pod.volume, lose_disk=False)
        process = pod.volume.process
        assert process is not None
        name = "" if self._bug == "no-machine" else f"m{pod.machine}"
        process.update_self(zone=f"z{pod.machine % self._zones}", machine=name)
        process.settle()

    def _tick(self, pod: _Pod) -> None:
        """What deploy/kubernetes/pod_shape.py does with the rules."""
        process, ordinal = pod.volume.process, pod.volume.number
        has_noticed = self._events.now_ms >= pod.notices_ms
        if process is None:
            if has_noticed and ordinal < self._shape.nodes:
                self._start(pod)
            return
        topology = process.topology
        if topology.slots_assigned() < SLOT_COUNT:
            return
        rules, stated = (
            PodRules(process.id, ordinal, pod.started_with),
            Stated(self._shape.nodes, self._shape),
        )
        pod.memory = self._memory if has_noticed else pod.memory
        if not pod.is_counted:
            pod.is_counted = self._decide(process, rules.on_start(stated, topology))
        elif has_noticed and rules.is_removed(stated, topology):
            if self._bug == "count-pods":
                stated = Stated(stated.pods, scales_by_pod_count=True)
            if self._decide(process, rules.on_removal(stated, topology)) and not rules.why_needed(topology):
                self._remove(pod, process)
        elif change := rules.on_topology(topology):
            self._decide(process, change)
        elif has_noticed and ordinal == 0:
            self._decide(process, rules.on_stated(self._shape, topology))

    def _decide(self, process: Process, change: Change) -> bool:
        """Proposes the change, until the process knows a shape that has it. Returns whether it does."""
        wish = process.topology.wish
        if wish is not None and change(wish.to_data()) == wish.to_data():
            return True
        process.ask(SHAPE_REGISTER, change)
        return False

    def _remove(self, pod: _Pod, process: Process) -> None:
        process.leave()
        self._events.run_until(self._events.now_ms + 50)
        if self._rng.random() < 0.5:  # a StatefulSet keeps the volume, unless the operator deletes it
            self._cluster.kill(pod.volume)
        else:
            self._cluster.end_for_good(pod.volume)

    def _running(self) -> list[tuple[_Pod, Process]]:
        return [(pod, pod.volume.process) for pod in self._pods if pod.volume.process is not None]

    def _views(self) -> list[NodeView]:
        """The nodes as the hook sees them."""
        views, topology = [], self._cluster.newest_topology()
        for pod, process in self._running():
            address = Address(*process.client_address)
            info = {
                "role": "master" if process.leadership else "slave",
                "used_memory": str(_slots_of(process, topology)),
                "maxmemory": str(pod.memory),
            }
            lines = parse_nodes(nodes_text(topology, process.id, {}), address)
            views.append(parse_view(address, info, {}, (), lines))
        return views

    # -- the checkers

    def _settle(self) -> None:
        ends_ms, calm = self._events.now_ms + LIMIT_MS, 0
        while calm < 4:
            self._events.run_until(self._events.now_ms + POLL_INTERVAL_MS)
            for pod in self._pods:
                self._tick(pod)
            topology = self._cluster.newest_topology()
            for pod, process in self._running():
                if (slots := _slots_of(process, topology)) > pod.memory:
                    raise Violation(f"fits: {process.life} has {slots} slots, and memory for {pod.memory}")
            trouble = self._unfinished(topology) or self._crowded(topology)
            calm = 0 if trouble else calm + 1
            if trouble and self._events.now_ms > ends_ms:
                raise Violation(trouble)

    def _unfinished(self, topology: Topology) -> str:
        running, shape = self._running(), self._shape
        if topology.wish is None or topology.wish.shape != shape:
            return f"shape: the cluster wants {topology.wish}, not {shape}"
        if what := to_do(topology):
            return f"shape: {what}"
        copies = Counter(process.core.meta.shard_id for _, process in running)
        if list(copies.values()) != [1 + shape.replicas] * shape.shards:
            return f"shape: the shards have {list(copies.values())} copies"
        for pod, process in running:
            if pod.memory != self._memory or not (process.leadership or process.node.replication.in_sync):
                return f"shape: {process.life} is not ready"
        return "" if self._cluster.voters_whole() else "shape: the voters still change"

    def _crowded(self, topology: Topology) -> str:
        """Names a machine whose loss would stop a shard or the voters, although that can be avoided."""
        running = self._running()
        load = Counter(pod.machine for pod, _ in running)
        for machine in load:
            left = [process for pod, process in running if pod.machine != machine]
            shards = len({process.core.meta.shard_id for process in left})
            if self._shape.replicas and shards < self._shape.shards <= len(running) - max(load.values()):
                return f"apart: machine {machine} has all copies of a shard"
            if len(load) > 2 and 2 * sum(each.id in topology.voters for each in left) <= len(topology.voters):
                return f"apart: machine {machine} has most voters"
        return ""


def _memory_for(shape: Shape) -> int:
    """The least that is enough, so that the shards are well filled."""
    return min(each for each in MEMORIES if each * shape.shards > SLOT_COUNT)


def _slots_of(process: Process, topology: Topology) -> int:
    shard = topology.shard_led_by(process.id)
    return sum(last + 1 - first for first, last in topology.ranges_of(shard.id)) if shard else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=20, help="how many runs (%(default)s)")
    parser.add_argument("--first", type=int, default=0, help="the first seed (%(default)s)")
    parser.add_argument("--plant", choices=list(PLANTED), default="", help="a bug that a checker must find")
    parser.add_argument("--trace", action="store_true", help="print the events")
    options, failed = parser.parse_args(), 0
    logging.disable()
    for seed in range(options.first, options.first + options.seeds):
        world = HelmUpgrades(seed, options.plant, print if options.trace else None)
        try:
            world.run()
        except Violation as violation:
            failed += 1
            print(f"seed {seed}: {violation}, after {'; '.join(world.steps)}", flush=True)
    print(f"{options.seeds - failed} of {options.seeds} passed")
    return int(failed > 0)


if __name__ == "__main__":
    raise SystemExit(main())
