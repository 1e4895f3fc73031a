"""Evaluates a CloudWatch alarm from the datapoints of its last periods. Pure."""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, Literal

type AlarmState = Literal["OK", "ALARM", "INSUFFICIENT_DATA"]

SPARE_PERIODS: Final = 2  # older datapoints stand in for missing ones
COMPARISONS: Final[Mapping[str, tuple[Callable[[float, float], bool], str]]] = {
    "GreaterThanThreshold": (operator.gt, "greater than"),
    "GreaterThanOrEqualToThreshold": (operator.ge, "greater than or equal to"),
    "LessThanThreshold": (operator.lt, "less than"),
    "LessThanOrEqualToThreshold": (operator.le, "less than or equal to"),
}


def statistic(name: str, values: Sequence[float]) -> float:
    """Of at least one value. `name`: Average, Sum, Minimum, Maximum, SampleCount, or p99.9.

    Raises:
        ValueError: there is no such statistic.
    """
    match name:
        case "Average":
            return sum(values) / len(values)
        case "Sum":
            return sum(values)
        case "Minimum":
            return min(values)
        case "Maximum":
            return max(values)
        case "SampleCount":
            return float(len(values))
    if not name.startswith("p"):
        raise ValueError(f"there is no statistic {name}")
    percent = float(name[1:])
    if not 0 <= percent <= 100:
        raise ValueError(f"{name}: a percentile is between p0 and p100")
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(percent / 100 * len(ordered)))]


def by_period(
    points: Iterable[tuple[float, float]], start_s: float, period_s: int, name: str
) -> dict[int, float]:
    """A statistic of each period that has a value, by its beginning; `start_s` is that of one."""
    found: dict[int, list[float]] = {}
    for at_s, value in points:
        beginning = int(start_s + (at_s - start_s) // period_s * period_s)
        found.setdefault(beginning, []).append(value)
    return {beginning: statistic(name, values) for beginning, values in sorted(found.items())}


def judge(wanted: Mapping[str, Any], datapoints: Mapping[int, float]) -> tuple[AlarmState, str] | None:
    """Returns an alarm's state and the reason for it, or None if it keeps its state.

    It follows the tables about missing data in CloudWatch's user guide.

    Args:
        wanted: the arguments of PutMetricAlarm.
        datapoints: by their age, from 1 for the last period up to EvaluationPeriods + SPARE_PERIODS.
    """
    compare, words = COMPARISONS[wanted["ComparisonOperator"]]
    threshold, periods = wanted["Threshold"], wanted["EvaluationPeriods"]
    missing = wanted.get("TreatMissingData", "missing")
    needed = wanted.get("DatapointsToAlarm") or periods
    ages = sorted(datapoints)[:periods]
    breaching = sum(compare(datapoints[age], threshold) for age in ages)

    # With too few datapoints that all breach, a good one has `needed` periods from the oldest to follow.
    all_breach = bool(ages) and breaching == len(ages)
    is_overdue = all_breach and breaching < needed and ages[-1] >= needed
    if missing == "ignore" and (is_overdue or not ages):
        return None
    if missing == "missing" and not ages:
        return "INSUFFICIENT_DATA", "Insufficient Data: no datapoints were received."
    if missing == "breaching":
        breaching += periods - len(ages)

    values = ", ".join(f"{datapoints[age]:.6g}" for age in ages) or "none"
    reason = f"Threshold Crossed: {breaching} of the last {periods} datapoints [{values}]"
    if breaching >= needed or (missing == "missing" and is_overdue):
        return "ALARM", f"{reason} were {words} the threshold ({threshold})."
    return "OK", f"{reason} were {words} the threshold ({threshold}), fewer than {needed}."
