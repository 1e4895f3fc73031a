"""Network partitions between a primary and chosen peers, and how replication must react."""

from __future__ import annotations

from random import Random

from chaos.sim.checkers import Violation
from chaos.sim.cluster import Cluster, Machine
from chaos.sim.scenario import CutOptions


class Cut:
    """One cut, in force from its creation until `mend`. Its checks raise Violation from the event queue."""

    def __init__(self, cluster: Cluster, options: CutOptions, target: Machine, rng: Random) -> None:
        self._cluster, self._options, self._target = cluster, options, target
        self._replicas = cluster.replicas_of(target)
        everybody = [machine for machine in cluster.machines if machine is not target]
        others = [machine for machine in everybody if machine not in self._replicas]
        near, far = {
            "replicas": ([target], self._replicas),
            "others": ([target], others),
            "everybody": ([target], everybody),
            "replicas-from-all": (self._replicas, [target, *others]),
        }[options.between]
        direction = rng.choice(options.directions)
        outgoing = [(one.number, other.number) for one in near for other in far]
        incoming = [(other, one) for one, other in outgoing]
        self._pairs = {"out": outgoing, "in": incoming, "both": outgoing + incoming}[direction]
        events = cluster.events
        events.trace(f"cut at machine {target.number}: {options.between}, {direction}, {options.traffic}")
        for pair in self._pairs:
            cluster.network.cut(*pair, options.traffic, reject=options.reject)
        if options.noticed_ms_max:
            events.at(events.now_ms + options.noticed_ms_max, self._check_noticed)

    def mend(self) -> None:
        """Ends the cut."""
        events = self._cluster.events
        events.trace(f"the cut at machine {self._target.number} ends")
        for pair in self._pairs:
            self._cluster.network.mend(*pair, self._options.traffic)
        if self._options.caught_up_ms_max and self._target.process is not None:
            replication = self._target.process.node.replication
            position = replication.history.id, replication.offset
            events.at(events.now_ms + self._options.caught_up_ms_max, lambda: self._check_copies(*position))

    def _check_noticed(self) -> None:
        primary, network = self._target.process, self._cluster.network
        for machine in self._replicas:
            replica = machine.process
            if primary is None or replica is None or network.connected(machine.number, self._target.number):
                continue
            attached = {each.member_id for each in primary.node.replication.feeder.source.attached()}
            if replica.id in attached or replica.node.replication.link_up:
                unaware = primary if replica.id in attached else replica
                raise Violation(
                    f"links: {unaware.life} is unaware of a partition after {self._options.noticed_ms_max} ms"
                )

    def _check_copies(self, history: str, offset: int) -> None:
        for machine in self._replicas:
            if machine.process is not None and not machine.process.node.holds(history, offset):
                raise Violation(
                    f"links: {machine.process.life} lags {self._options.caught_up_ms_max} ms after healing"
                )
