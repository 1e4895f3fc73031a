"""Cost Explorer: estimates the costs of clusters from a price list.

DIR/prices.json overrides the built-in prices: `node_gib_hour` for the memory of node types, `nodes` for
types with a price of their own, `backup_gib_month`, `traffic_gib` between zones, `currency`.
"""

from __future__ import annotations

import calendar
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import Any, Final

import msgspec

from manage.catalogue import CATALOGUE
from manage.operations.request import Handlers, Request
from manage.settings import ACCOUNT
from manage.wire.faults import Fault
from manage.wire.model import Values

SERVICE: Final = "Amazon ElastiCache"
COSTS: Final = ("BlendedCost", "UnblendedCost", "AmortizedCost", "NetAmortizedCost", "NetUnblendedCost")
QUANTITIES: Final = ("UsageQuantity", "NormalizedUsageAmount")
DAYS_MAX: Final = 120_000  # of a daily report, which holds up the manager; the calendar has as many months


@dataclass(frozen=True, slots=True)
class Prices:
    node_gib_hour: float = 0.016
    nodes: dict[str, float] = field(default_factory=dict)
    backup_gib_month: float = 0.085
    traffic_gib: float = 0.01
    currency: str = "USD"

    def of(self, kind: str, what: str) -> float:
        """Of one hour of a node, of a GiB of backups for a month, or of a GiB between zones."""
        if kind == "node":
            return self.nodes.get(what, self.node_gib_hour * CATALOGUE.node_types.get(what, 0.0))
        return self.backup_gib_month if kind == "backup" else self.traffic_gib


def read_prices(directory: Path) -> Prices:
    """Reads prices.json. Raises a Fault if it is invalid."""
    path = directory / "prices.json"
    try:
        return msgspec.json.decode(path.read_bytes(), type=Prices)
    except FileNotFoundError:
        return Prices()
    except (msgspec.MsgspecError, OSError) as error:
        raise Fault("DataUnavailableException", f"{path} cannot be used: {error}") from None


@dataclass(frozen=True, slots=True)
class Used:
    """A line of the bill, with its dimensions for grouping."""

    dimensions: Mapping[str, str]
    cost: float
    amount: float


def get_cost_and_usage(request: Request) -> Values:
    period = request.arguments["TimePeriod"]
    try:
        start, end = date.fromisoformat(period["Start"][:10]), date.fromisoformat(period["End"][:10])
    except ValueError:
        raise _invalid("TimePeriod: write days as 2026-12-01") from None
    if end <= start:
        raise _invalid("TimePeriod: End must come after Start")
    metrics = request.list("Metrics")
    if not metrics or set(metrics) - {*COSTS, *QUANTITIES}:
        raise _invalid(f"Metrics: choose from {', '.join((*COSTS, *QUANTITIES))}")
    granularity = request.text("Granularity", "MONTHLY")
    if granularity == "HOURLY":
        raise _invalid("Granularity: choose DAILY or MONTHLY")
    monthly = granularity == "MONTHLY"
    if not monthly and (end - start).days > DAYS_MAX:
        raise _invalid(f"TimePeriod has over {DAYS_MAX} days: shorten it, or choose Granularity MONTHLY")
    groups = request.list("GroupBy")
    known = _dimensions("node", "", request)
    for each in groups:
        if each.get("Type", "DIMENSION") != "DIMENSION" or each.get("Key") not in known:
            raise _invalid(f"GroupBy: choose from {', '.join(known)}")
    prices = read_prices(request.reconciler.settings.directory)
    wanted, today = request.arguments.get("Filter"), datetime.fromtimestamp(request.now_s, UTC).date()
    results = []
    for first, last in _periods(start, end, monthly=monthly):
        within = [each for each in _lines(request, prices, first, last) if _passes(wanted, each)]
        response: Values = {
            "TimePeriod": {"Start": first.isoformat(), "End": last.isoformat()},
            "Total": {} if groups else _sums(within, metrics, prices),
            "Groups": [],
            "Estimated": last > today,
        }
        by_key = defaultdict(list)
        for line in within if groups else ():
            by_key[tuple(line.dimensions[group["Key"]] for group in groups)].append(line)
        for key, members in sorted(by_key.items()):
            response["Groups"].append({"Keys": list(key), "Metrics": _sums(members, metrics, prices)})
        results.append(response)
    return {"ResultsByTime": results, "GroupDefinitions": list(groups), "DimensionValueAttributes": []}


def costs_by_group(request: Request) -> Values:
    """For the console: what each group has cost this month, deleted ones too, the dearest first.

    Raises:
        Fault: the file of prices cannot be used.
    """
    prices = read_prices(request.reconciler.settings.directory)
    rows: dict[str, Counter[str]] = defaultdict(Counter)
    month = datetime.fromtimestamp(request.now_s, UTC).strftime("%Y-%m")
    for _day, kind, what, owner, amount in request.reconciler.samples.used(f"{month}-01", f"{month}-32"):
        rows[owner].update(dict.fromkeys((kind, "total"), amount * prices.of(kind, what)))
    for group in request.state.groups.values():
        nodes = group.shards * (1 + group.replicas)
        rows[group.id].update({"hourly": nodes * prices.of("node", group.node_type)})
    dearest = sorted(rows, key=lambda name: (-rows[name]["total"], name))
    return {"currency": prices.currency, "groups": [{"id": name, **rows[name]} for name in dearest]}


def _lines(request: Request, prices: Prices, start: date, end: date) -> Iterator[Used]:
    for _, kind, what, owner, amount in request.reconciler.samples.used(start.isoformat(), end.isoformat()):
        yield Used(_dimensions(kind, what, request, owner), amount * prices.of(kind, what), amount)


def _dimensions(kind: str, what: str, request: Request, owner: str = "") -> dict[str, str]:
    usage = {"node": f"NodeUsage:{what}", "backup": "BackupUsage", "traffic": "DataTransfer-Regional-Bytes"}
    return {
        "SERVICE": SERVICE,
        "USAGE_TYPE": usage[kind],
        "INSTANCE_TYPE": what or "NoInstanceType",
        "REGION": request.reconciler.settings.region,
        "RESOURCE_ID": owner,
        "LINKED_ACCOUNT": ACCOUNT,
    }


def _sums(lines: list[Used], metrics: Any, prices: Prices) -> Values:
    return {
        name: {
            "Amount": f"{sum(each.cost if name in COSTS else each.amount for each in lines):.10f}",
            "Unit": prices.currency if name in COSTS else "N/A",
        }
        for name in metrics
    }


def _periods(start: date, end: date, *, monthly: bool) -> Iterator[tuple[date, date]]:
    while start < end:
        days = calendar.monthrange(start.year, start.month)[1] - start.day + 1 if monthly else 1
        after = start + min(end - start, timedelta(days=days))
        yield start, after
        start = after


def _passes(wanted: Mapping[str, Any] | None, line: Used) -> bool:
    """Whether a line fits a Filter."""
    if not wanted:
        return True
    if "Or" in wanted:
        return any(_passes(each, line) for each in wanted["Or"])
    if "And" in wanted:
        return all(_passes(each, line) for each in wanted["And"])
    if "Not" in wanted:
        return not _passes(wanted["Not"], line)
    dimension = wanted.get("Dimensions")
    if dimension is None or dimension.get("Key") not in line.dimensions:
        raise _invalid(f"Filter: choose Dimensions with a Key of {', '.join(line.dimensions)}")
    if set(dimension.get("MatchOptions", ())) - {"EQUALS", "CASE_SENSITIVE"}:
        raise _invalid("Filter: MatchOptions can be EQUALS and CASE_SENSITIVE")
    return line.dimensions[dimension["Key"]] in dimension.get("Values", ())


def _invalid(message: str) -> Fault:
    return Fault("ValidationException", message)


HANDLERS: Final[Handlers] = {"GetCostAndUsage": get_cost_and_usage}
