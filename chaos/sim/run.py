"""One simulation: builds a cluster, injects faults, ends them and checks that the cluster recovers.

setup      no faults; shards are founded and their primaries get leases
safety     faults and a bad network; only the invariants that must always hold are checked
liveness   everything is healed; within a bound, all members must agree on a primary that serves each slot
"""

import gc
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Final

from chaos.sim.aftermath import check_one_death
from chaos.sim.cache_workload import CacheWorkload
from chaos.sim.checkers import Violation
from chaos.sim.cluster import Cluster
from chaos.sim.disaster import Disaster
from chaos.sim.events import Events
from chaos.sim.faults import Faults
from chaos.sim.network import Network, Weather
from chaos.sim.scenario import ANY_NUMBER, MOVING, Options, draw
from chaos.sim.second_region import SecondRegion
from chaos.sim.switches import Switches

PLANTED: Final[Mapping[str, tuple[str, str]]] = {
    "skip-lease": ("row-07-minority", "one-serving"),
    "late-reply": ("row-11-pause-before-reply", "one-serving"),
    "believe-refusals": ("firewall", "one-serving"),
    "any-release": ("row-13-leases-given-back", "one-serving"),
    "skip-epoch": ("row-13-stale-claims", "epochs-rise"),
    "keep-office": ("row-10-long-pause", "one-owner"),
    "same-history": ("row-02-old-primary-returns", "prefix"),
    "empty-serves": ("row-06-empty-restart", "prefix"),
    "cached-read": ("row-10-long-pause", "linearizable"),
    "twice": ("row-10-long-pause", "linearizable"),
    "early-reply": ("row-21-quorum-lost", "acknowledged"),
    "jumping-clock": ("row-12-time-to-live", "lapses"),
    "never-stand": ("row-15-half-the-primaries", "liveness"),
    "hold-nobody": ("planned-failover", "calm"),
    "trust-fsync": ("row-26-flipped-bits", "acknowledged"),
    "drop-early": ("row-18-migration-failover", "linearizable"),
    "show-early": ("row-18-migration-failover", "linearizable"),
    "keep-arrived": ("flush-in-handover", "deleted"),
    "forget-marks": ("reshard", "linearizable"),
    "forget-stored-marks": ("half-moved", "kept"),
    "all-strays": ("called-off", "deleted"),
    "trust-link": ("old-snapshot", "acknowledged"),
    "expire-waiting": ("full-restarts", "only-leader"),
    "keep-history": ("full-restarts", "prefix"),
    "read-empty": ("full-restarts", "replica-reads"),
    "serve-unheard": ("tags", "invalidated"),
    "end-early": ("wanted-shape", "one-owner"),
    "give-bare": ("wanted-shape", "linearizable"),
    "take-copies": ("wanted-shape", "linearizable"),
    "old-checkpoint": ("second-region", "followed"),
    "any-link": ("switches", "switched"),
    "no-replica-wait": ("switches", "switched"),
    "any-fence": ("switches", "switched"),
    "no-notice": ("recovery", "recovered"),
    "same-generation": ("recovery", "recovered"),
}
"""For each bug that can be planted: the scenario that shows it, and the checker that must fire."""
BUGS: Final = tuple(PLANTED)
SETUP_MS: Final = 5_000
SETTLE_MS: Final = 2_000
"""Time for every member to save which shard it belongs to."""
TICK_INTERVAL_MS: Final = 100
DRAIN_MS: Final = 2_000
"""Time for requests in flight to finish after the clients stop."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """Attributes:
    violation: '' if every invariant held.
    digest: a hash of the whole trace.
    acknowledged: the number of successful client operations.
    lost: the acknowledged writes that a failover lost.
    converged_ms: the time from healing until everything worked.
    write_gap_ms: the longest time that a shard went without an acknowledged write.
    """

    seed: int
    violation: str
    digest: str
    simulated_ms: int
    converged_ms: int
    events: int
    acknowledged: int
    faults: int
    failovers: int
    lost: int
    write_gap_ms: int


def options_of(scenario: str, seed: int, *, safety_ms_max: int = ANY_NUMBER) -> Options:
    """The options that this seed draws for a scenario.

    Args:
        safety_ms_max: limits how long faults last; the run is otherwise the same up to then. A scenario that
            bounds the number of failovers is not shortened.
    Raises:
        BadScenario: the scenario does not exist, or its file is invalid.
    """
    options = draw(scenario, Events(f"{scenario}/{seed}").rng("options"))
    if options.failovers_max != ANY_NUMBER:
        return options
    return replace(options, safety_ms=min(options.safety_ms, safety_ms_max))


def run(
    options: Options,
    seed: int,
    *,
    bugs: frozenset[str] = frozenset(),
    trace_to: Callable[[str], None] | None = None,
) -> Outcome:
    """Runs one simulation. The same options, seed and bugs give the same outcome and digest.

    Raises:
        ValueError: an unknown bug is named.
    """
    if not bugs <= frozenset(BUGS):
        raise ValueError(f"planted bugs are {', '.join(BUGS)}, not {', '.join(sorted(bugs))}")
    gc.disable()  # finalizers must not run at random times; it is also 10 % faster
    gc.freeze()  # the collection after the run can skip all older objects
    try:
        return _run(options, seed, bugs, trace_to)
    finally:
        gc.collect()
        gc.unfreeze()
        gc.enable()


def _run(
    options: Options, seed: int, bugs: frozenset[str], trace_to: Callable[[str], None] | None
) -> Outcome:
    events = Events(f"{options.scenario}/{seed}", trace_to)
    began_ms = events.now_ms
    network = Network(events, Weather(options.weather.delay_ms))
    cluster = Cluster(
        events,
        network,
        nodes=options.nodes,
        shards=options.shards,
        voters=options.voters,
        settings=options.settings,
        clocks=options.clocks,
        durability=options.durability,
        one_machine=options.one_machine,
        moving=bool(options.kinds & MOVING or options.followers),
        reshaping="reshape" in options.kinds,
        checked_as=_weakest_durability(options),
        deletes=options.deletes,
        bugs=bugs,
    )
    faults = Faults(cluster, options.faults)
    second = SecondRegion(cluster, options, bugs) if options.follower_shards else None
    switches = Switches(cluster, options, bugs) if options.followers else None
    cache = CacheWorkload(cluster, flushes="flush" in options.kinds)
    violation, healed_ms, converged_ms = "", 0, -1
    try:
        if not _works_within(events, cluster, SETUP_MS):
            raise Violation(f"liveness: the cluster never began to work: {cluster.trouble()}")
        events.run_until(events.now_ms + SETTLE_MS)
        if options.cache:
            cache.start()
            events.run_until(events.now_ms + SETTLE_MS)  # until every disk has the first keys
        if second is not None:
            second.start()
        network.weather = options.weather
        if switches is None:
            cluster.start_clients(options)
        else:  # Switches has its own clients, which write to whichever side takes writes
            switches.start()
        first_syncs = _full_syncs(cluster)
        faults.start()
        events.run_until(events.now_ms + options.safety_ms)
        faults.stop()
        if options.recovery:
            _works_within(events, cluster, events.rng("lull").choice((0, options.liveness_ms)))
            Disaster(cluster, options, bugs).run()
        if second is not None:
            second.heal()
        if switches is not None:
            switches.heal()
        healed_ms = events.now_ms
        if not _works_within(events, cluster, options.liveness_ms):
            raise Violation(f"liveness: {options.liveness_ms} ms after healing: {cluster.trouble()}")
        converged_ms = events.now_ms - healed_ms
        _check_calm(options, cluster.failed_over, _full_syncs(cluster) - first_syncs)
        if cluster.operator is not None:
            cluster.operator.check_served(options.liveness_ms)
        cluster.stop_clients()
        cache.stop()
        events.run_until(events.now_ms + DRAIN_MS)
        cluster.check_owners()
        cluster.check_copies()
        cluster.check_histories()
        if second is not None:
            second.check_promotion()
        if switches is not None:
            switches.check_recovery()
        if options.then_death:
            check_one_death(cluster)
    except Violation as broken:
        violation = str(broken)
        events.trace(violation)
    return Outcome(
        seed=seed,
        violation=violation,
        digest=events.digest,
        simulated_ms=events.now_ms - began_ms,
        converged_ms=converged_ms,
        events=events.count,
        acknowledged=cluster.histories.count
        + cluster.invalidations.count
        + cluster.ledger.count
        + (switches.writes if switches else 0),
        faults=faults.injected + (switches.kills if switches else 0),
        failovers=cluster.failed_over,
        lost=cluster.terms.lost,
        write_gap_ms=cluster.write_gaps.longest_ms,
    )


def _full_syncs(cluster: Cluster) -> int:
    return sum(each.node.replication.feeder.full_sync_count for each in cluster.processes())


def _check_calm(options: Options, failovers: int, full_syncs: int) -> None:
    if failovers > options.failovers_max:
        raise Violation(f"calm: {failovers} failovers, at most {options.failovers_max} are needed")
    if full_syncs > options.full_syncs_max:
        raise Violation(f"calm: {full_syncs} full syncs, at most {options.full_syncs_max} are needed")


def _weakest_durability(options: Options) -> str:
    if "durability" in options.kinds:
        return "async"
    return "quorum" if options.durability == "fsync" and "restart-changed" in options.kinds else ""


def _works_within(events: Events, cluster: Cluster, bound_ms: int) -> bool:
    """Runs until everything works. Returns False if that takes longer than `bound_ms`."""
    end_ms = events.now_ms + bound_ms
    while events.now_ms < end_ms:
        events.run_until(events.now_ms + TICK_INTERVAL_MS)
        if not cluster.trouble():
            return True
    return False
