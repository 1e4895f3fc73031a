"""Formats a chaos result as a table or as JSON."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.table import Table

from chaos.checkers.losses import Loss
from chaos.scenarios import stutter
from chaos.scenarios.hurt_primary import Fault, Result, RoundResult
from chaos.scenarios.verdict import judge
from client.connection import WriteOutcome
from client.topology import Address

SHOWN: Final = 3  # of keys, and of failovers without cause
WIDTH_MAX: Final = 1_000


def as_json(result: Result) -> dict[str, Any]:
    """All measurements as a JSON object. Each name ends with its unit."""
    plan = result.plan
    return {
        "scenario": plan.fault.value,
        "freeze_ms": plan.freeze_ms if plan.fault is Fault.FREEZE else None,
        "seed": plan.seed,
        "entry": str(plan.entry),
        "rounds_planned": plan.rounds,
        "rate_per_shard": plan.load.rate,
        "writers_per_shard": plan.load.writers,
        "op_timeout_ms": plan.op_timeout_ms,
        "acknowledged": result.acknowledged,
        **_checks_json(result),
        "victim_gap_worst_ms": round(
            max((each.victim_gap.length_ms for each in result.rounds), default=0.0), 1
        ),
        "other_gap_worst_ms": round(
            max((each.other_gap.length_ms for each in result.rounds), default=0.0), 1
        ),
        "rounds": [_round_json(each, result) for each in result.rounds],
    }


def _checks_json(result: Result | stutter.Result) -> dict[str, Any]:
    verdict = judge(result)
    return {
        "failures": verdict.failures,
        "notes": verdict.notes,
        "max_gap_ms": round(result.timings.gap_ms_max, 1),
        "missing": len(result.losses),
        "missing_keys": [loss.write.key.decode() for loss in result.losses],
        "evicted": result.evicted,
        "false_refusals": len(result.false_refusals),
        "false_refusal_keys": [write.key.decode() for write in result.false_refusals],
        "unread": result.unread,
        "ended_early": result.ended_early,
    }


def _round_json(each: RoundResult, result: Result) -> dict[str, Any]:
    return {
        "round": each.number,
        "victim": str(each.victim),
        "victim_name": result.names[each.victim],
        "pid": each.pid,
        "slots": each.slot_count,
        "replica_lag_bytes": each.replica_lag_bytes,
        "promoted": str(each.promoted) if each.promoted else None,
        "victim_gap_ms": round(each.victim_gap.length_ms, 1),
        "other_gap_ms": round(each.other_gap.length_ms, 1),
        "healed_ms": None if each.healed_ms is None else round(each.healed_ms, 1),
        "acknowledged": each.counts[WriteOutcome.ACKNOWLEDGED],
        "not_applied": each.counts[WriteOutcome.NOT_APPLIED],
        "unknown": each.counts[WriteOutcome.UNKNOWN],
        "unread": each.unread,
        "missing": [
            {
                "key": loss.write.key.decode(),
                "acknowledged_after_fault_ms": round(loss.write.ended_ms - each.hurt_ms, 1),
                "found": None if loss.found is None else loss.found.decode("utf-8", "replace"),
            }
            for loss in each.losses
        ],
        "false_refusals": len(each.false_refusals),
    }


def print_table(result: Result, console: Console) -> None:
    """The table of rounds, then the verdict."""
    title = f"{result.plan.fault.value}, seed {result.plan.seed}"
    table = Table(
        title=title, title_justify="left", box=SIMPLE_HEAD, pad_edge=False, collapse_padding=True
    )  # fits 80 columns
    table.add_column("round", justify="right", no_wrap=True)
    table.add_column("victim", no_wrap=True)
    table.add_column("took\nover", no_wrap=True)
    for name in ("gap\nms", "others\nms", "whole\ns", "acked", "refused", "unknown", "missing"):
        table.add_column(name, justify="right", no_wrap=True)
    hosts = {address.host for address in result.names}

    def place(address: Address) -> str:
        name = result.names.get(address, str(address))
        return str(address.port) if name == str(address) and hosts == {address.host} else name

    for each in result.rounds:
        took_over = "nobody" if each.promoted is None else place(each.promoted)
        table.add_row(
            str(each.number),
            place(each.victim),
            "itself" if each.promoted == each.victim else took_over,
            f"{each.victim_gap.length_ms:.0f}",
            f"{each.other_gap.length_ms:.0f}",
            "never" if each.healed_ms is None else f"{each.healed_ms / 1000:.1f}",
            str(each.counts[WriteOutcome.ACKNOWLEDGED]),
            str(each.counts[WriteOutcome.NOT_APPLIED]),
            str(each.counts[WriteOutcome.UNKNOWN]),
            "?" if each.unread and result.unread and not each.losses else str(len(each.losses)),
        )
    # Long names must not push the last columns out.
    needed = console.measure(table, options=console.options.update_width(WIDTH_MAX)).maximum
    console.width = max(console.width, needed)
    console.print(table)

    _say(
        console,
        f"{result.acknowledged} writes acknowledged, {len(result.losses)} of them missing afterwards. "
        f"Longest gap in a victim's slots "
        f"{max((each.victim_gap.length_ms for each in result.rounds), default=0.0):.0f} ms, elsewhere "
        f"{max((each.other_gap.length_ms for each in result.rounds), default=0.0):.0f} ms.",
    )
    _print_verdict(result, console)


def _print_verdict(result: Result | stutter.Result, console: Console) -> None:
    verdict = judge(result)
    lines = [*_some_keys(result.losses), *(f"Note: {each}" for each in verdict.notes), *verdict.obstacles]
    lines += [f"FAILED: {each}" for each in verdict.failures]
    if not verdict.status:
        lines.append(f"Passed: no write is missing, and no gap is above {result.timings.gap_ms_max:.0f} ms.")
    _say(console, "\n".join(lines))


def _some_keys(losses: Sequence[Loss]) -> list[str]:
    keys = ", ".join(loss.write.key.decode() for loss in losses[:SHOWN])
    more = f" and {len(losses) - SHOWN} more, which --json names" if len(losses) > SHOWN else ""
    return [f"missing: {keys}{more}"] if losses else []


def _say(console: Console, text: str) -> None:
    console.print(text, highlight=False, markup=False, emoji=False, soft_wrap=True)


def stutter_json(result: stutter.Result) -> dict[str, Any]:
    """All measurements as a JSON object. Each name ends with its unit."""
    plan = result.plan
    return {
        "scenario": "stutter",
        "seconds": plan.seconds,
        "freeze_ms": plan.freeze_ms,
        "pause_ms": plan.pause_ms,
        "seed": plan.seed,
        "entry": str(plan.entry),
        "freezes": result.freezes,
        "frozen_ms": round(result.frozen_ms, 1),
        "failovers": list(result.failovers),
        "epoch_before": result.epochs[0],
        "epoch_after": result.epochs[1],
        "gap_worst_ms": round(result.gap_ms, 1),
        "acknowledged": result.counts[WriteOutcome.ACKNOWLEDGED],
        "not_applied": result.counts[WriteOutcome.NOT_APPLIED],
        "unknown": result.counts[WriteOutcome.UNKNOWN],
        **_checks_json(result),
    }


def print_stutter(result: stutter.Result, console: Console) -> None:
    """Prints the result of the stutter scenario."""
    say = partial(_say, console)
    say(
        f"stutter, seed {result.plan.seed}: {result.freezes} freezes of up to "
        f"{result.plan.freeze_ms:.0f} ms, {result.frozen_ms / 1000:.1f} s in all, "
        f"within {result.plan.seconds:.0f} s"
    )
    say(
        f"failovers without cause: {len(result.failovers)}; "
        f"epoch {result.epochs[0]} before, {result.epochs[1]} after"
    )
    for text in result.failovers[:SHOWN]:
        say(f"  {text}")
    say(
        f"{result.counts[WriteOutcome.ACKNOWLEDGED]} writes acknowledged, "
        f"{len(result.losses)} of them missing afterwards, "
        f"{result.counts[WriteOutcome.NOT_APPLIED]} refused, {result.counts[WriteOutcome.UNKNOWN]} unknown. "
        f"Longest gap {result.gap_ms:.0f} ms."
    )
    _print_verdict(result, console)
