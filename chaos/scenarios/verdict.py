"""Decides whether a run has shown a broken cluster. No I/O."""

from collections.abc import Iterator
from dataclasses import dataclass

from chaos.scenarios import stutter
from chaos.scenarios.hurt_primary import Fault, Result, RoundResult
from chaos.scenarios.timings import Timings


@dataclass(frozen=True, slots=True)
class Verdict:
    """
    Attributes:
        failures: each promise that the cluster has broken.
        notes: what the run has not tested.
        obstacles: why it is incomplete.
    """

    failures: list[str]
    notes: list[str]
    obstacles: list[str]

    @property
    def status(self) -> int:
        return 1 if self.failures else 3 if self.obstacles else 0


def judge(result: Result | stutter.Result) -> Verdict:
    failures, notes = list(_damage(result)), []
    if isinstance(result, stutter.Result):
        failures += _of_stutter(result)
    else:
        for each in result.rounds:
            broken = list(_of_round(each, result))
            failures += [f"round {each.number}: {text}" for text in broken]
            if not broken and each.promoted == each.victim and each.healed_ms is not None:
                notes.append(f"round {each.number} has tested no failover, because the victim returned first")

    obstacles = [f"Ended early: {result.ended_early}"] if result.ended_early else []
    if result.unread:
        obstacles.append(f"The last check could not be made: {result.unread}")
    if 0 < len(result.losses) <= result.evicted:
        obstacles.append(
            f"The missing writes prove no loss, because the nodes have evicted {result.evicted} keys."
            " Give them more memory, or lower --rate"
        )
    return Verdict(failures, notes, obstacles)


def _damage(result: Result | stutter.Result) -> Iterator[str]:
    if len(result.losses) > result.evicted:
        yield f"{len(result.losses)} acknowledged writes are missing"
    if result.false_refusals:
        yield f"{len(result.false_refusals)} writes were refused, but were applied"


def _too_long(gap_ms: float, where: str, timings: Timings) -> Iterator[str]:
    if gap_ms > timings.gap_ms_max:
        yield f"{where} acknowledged no write for {gap_ms:.0f} ms; the bound is {timings.gap_ms_max:.0f} ms"


def _of_round(each: RoundResult, result: Result) -> Iterator[str]:
    plan, timings = result.plan, result.timings
    yield from _too_long(each.victim_gap.length_ms, "the victim's shard", timings)
    yield from _too_long(each.other_gap.length_ms, "another shard", timings)

    if plan.fault is Fault.HAND_OVER or each.promoted != each.victim:
        return
    if each.replica_ids <= timings.barred:
        yield "no replica may take over: see replica-priority and cluster-replica-no-failover"
    elif plan.fault is Fault.FREEZE and plan.freeze_ms > timings.failover_ms:
        yield f"no replica took over in {plan.freeze_ms:.0f} ms; one was due by {timings.failover_ms:.0f} ms"


def _of_stutter(result: stutter.Result) -> Iterator[str]:
    yield from _too_long(result.gap_ms, "a shard", result.timings)
    if result.failovers:
        yield f"{len(result.failovers)} failovers without cause"
    elif result.epochs[0] != result.epochs[1]:  # a failover was undone between two polls
        yield f"a failover without cause has raised the epoch from {result.epochs[0]} to {result.epochs[1]}"
