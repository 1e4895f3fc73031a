"""Short trouble in which nothing dies. It may cost clients time, and nothing else.

Each kind is a function that begins the trouble, and returns the function that ends it.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import permutations
from random import Random
from typing import Final

from chaos.sim.cluster import Cluster, Machine
from chaos.sim.cuts import Cut
from chaos.sim.process import Process
from chaos.sim.scenario import BETWEEN, CutOptions

type Heal = Callable[[], None]


def begin_hiccup(cluster: Cluster, target: Machine, rng: Random) -> Heal:
    """Begins a random kind of hiccup. Those that concern one machine strike `target`."""
    return rng.choice(KINDS)(cluster, target, rng)


def pause(cluster: Cluster, machines: Sequence[Machine]) -> Heal:
    """Pauses these machines together."""
    for machine in machines:
        cluster.pause(machine)

    def heal() -> None:
        for machine in machines:
            cluster.resume(machine)

    return heal


def _pause_one(cluster: Cluster, target: Machine, _rng: Random) -> Heal:
    return pause(cluster, [target])


def _pause_several(cluster: Cluster, _target: Machine, rng: Random) -> Heal:
    return pause(cluster, rng.sample(cluster.machines, rng.randint(2, len(cluster.machines))))


def _pause_before_reply(cluster: Cluster, target: Machine, _rng: Random) -> Heal:
    def strike(process: Process) -> bool:
        target.strike = None
        cluster.pause(target)
        target.put_off.append(process.end_turn)
        return True

    def heal() -> None:
        target.strike = None
        cluster.resume(target)

    target.strike = strike
    return heal


def _cut_one(cluster: Cluster, target: Machine, rng: Random) -> Heal:
    options = CutOptions(rng.choice(BETWEEN), directions=("both", "both", "in", "out"))
    return Cut(cluster, options, target, rng).mend


def _cut_links(cluster: Cluster, _target: Machine, rng: Random, *, share: float) -> Heal:
    numbers = [machine.number for machine in cluster.machines]
    links = [link for link in permutations(numbers, 2) if rng.random() < share]
    cluster.events.trace(f"no packets pass on {links}")
    for link in links:
        cluster.network.cut(*link)

    def heal() -> None:
        cluster.events.trace("packets pass again")
        for link in links:
            cluster.network.mend(*link)

    return heal


KINDS: Final[Sequence[Callable[[Cluster, Machine, Random], Heal]]] = (
    _pause_one,
    _pause_several,
    _pause_before_reply,
    _cut_one,
    _cut_one,
    partial(_cut_links, share=0.5),
    partial(_cut_links, share=1.0),
)
