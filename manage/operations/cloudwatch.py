"""CloudWatch: metrics of cache nodes, and alarms."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from manage.alarm_message import ACTIONS, alarm_message
from manage.alarms import COMPARISONS, by_period, statistic
from manage.cloudwatch_metrics import NAMESPACE, TIER_MARK, unit_of
from manage.metrics_store import PERIOD_S
from manage.operations.request import Handlers, Request, moment, tag_handlers
from manage.state import AlarmEvent, MetricAlarm
from manage.topics import publish
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values

HISTORY_MAX: Final = 2_000
POINTS_MAX: Final = 1_440
DAY_S: Final = 86_400
_ROUNDINGS_S: Final = ((63 * DAY_S, 3_600), (15 * DAY_S, 300))  # of a StartTime that is older than this
_DIMENSIONS: Final = frozenset({"CacheClusterId", "CacheNodeId", "Tier"})
_TREATMENTS: Final = ("breaching", "notBreaching", "ignore", "missing")
_KEPT: Final = (
    "AlarmDescription", "ActionsEnabled", "OKActions", "AlarmActions", "InsufficientDataActions",
    "MetricName", "Namespace", "Statistic", "ExtendedStatistic", "Dimensions", "Period", "Unit",
    "EvaluationPeriods", "DatapointsToAlarm", "Threshold", "ComparisonOperator", "TreatMissingData",
    "EvaluateLowSampleCountPercentile",
)  # fmt: skip


def samples_of(
    request: Request, metric: Mapping[str, Any], start_s: float, end_s: float
) -> Iterator[tuple[int, float]]:
    """The samples that a MetricName, its Dimensions and a Unit select, as `MetricsStore.read` gives them."""
    named = _dimensions_of(metric)
    if not _DIMENSIONS.issuperset(named) or metric.get("Unit") not in (None, unit_of(metric["MetricName"])):
        return iter(())

    name = metric["MetricName"] + (TIER_MARK + named["Tier"] if "Tier" in named else "")
    cluster, node = named.get("CacheClusterId", ""), named.get("CacheNodeId", "")
    return request.reconciler.samples.read(cluster, name, start_s, end_s, node)


def _dimensions_of(metric: Mapping[str, Any]) -> dict[str, str]:
    return {each["Name"]: each["Value"] for each in metric.get("Dimensions") or ()}


def _check_period(period_s: int) -> None:
    if period_s < PERIOD_S or period_s % PERIOD_S:
        raise bad_value(f"Period is {period_s}: choose a multiple of {PERIOD_S} seconds")


def _points(
    request: Request, metric: Mapping[str, Any], start: datetime, end: datetime, period_s: int
) -> tuple[list[tuple[int, float]], int]:
    """What was measured, and where its first period begins."""
    _check_period(period_s)
    if end <= start:
        raise bad_value("EndTime must come after StartTime")
    age_s = request.now_s - start.timestamp()
    step_s = next((step_s for older_s, step_s in _ROUNDINGS_S if age_s > older_s), PERIOD_S)
    first = int(start.timestamp() // step_s * step_s)
    if metric.get("Namespace") != NAMESPACE:
        return [], first
    if not metric.get("MetricName"):
        raise bad_value("a Metric needs a MetricName")
    return list(samples_of(request, metric, first, end.timestamp())), first


def get_statistics(request: Request) -> Values:
    names = [*request.list("Statistics"), *request.list("ExtendedStatistics")]
    if bool(request.list("Statistics")) == bool(request.list("ExtendedStatistics")):
        raise bad_combination("specify either Statistics or ExtendedStatistics")
    period_s = request.number("Period", PERIOD_S)
    start, end = request.arguments["StartTime"], request.arguments["EndTime"]
    points, first = _points(request, request.arguments, start, end, period_s)
    if (end - start).total_seconds() / period_s > POINTS_MAX:
        raise bad_combination(f"more than {POINTS_MAX} datapoints: choose a longer Period, or a shorter time")
    found: dict[int, Values] = {}
    for name in names:
        for beginning, value in _by_period(points, first, period_s, name).items():
            entry = found.setdefault(
                beginning, {"Timestamp": moment(beginning), "Unit": unit_of(request.text("MetricName"))}
            )
            if name.startswith("p"):
                entry.setdefault("ExtendedStatistics", {})[name] = value
            else:
                entry[name] = value
    return {"Label": request.text("MetricName"), "Datapoints": list(found.values())}


def _by_period(points: Sequence[tuple[int, float]], first: int, period_s: int, name: str) -> dict[int, float]:
    try:
        statistic(name, [0.0])  # also where nothing was measured
        return by_period(points, first, period_s, name)
    except ValueError as error:
        raise bad_value(str(error)) from None


def get_data(request: Request) -> Values:
    start, end = request.arguments["StartTime"], request.arguments["EndTime"]
    results = []
    for query in request.list("MetricDataQueries"):
        if "MetricStat" not in query:
            raise bad_value(f"{query['Id']}: Expression is not supported; specify a MetricStat")
        if not query.get("ReturnData", True):
            continue
        asked = query["MetricStat"]
        metric = {name: asked["Metric"].get(name) for name in ("Namespace", "MetricName", "Dimensions")}
        metric["Unit"] = asked.get("Unit")
        points, first = _points(request, metric, start, end, asked["Period"])
        found = list(_by_period(points, first, asked["Period"], asked["Stat"]).items())
        if request.text("ScanBy", "TimestampDescending") == "TimestampDescending":
            found.reverse()
        results.append(
            {
                "Id": query["Id"],
                "Label": query.get("Label") or asked["Metric"].get("MetricName", query["Id"]),
                "Timestamps": [moment(at) for at, _ in found],
                "Values": [value for _, value in found],
                "StatusCode": "Complete",
            }
        )
    return {"MetricDataResults": results}


def list_metrics(request: Request) -> Values:
    wanted = {each["Name"]: each.get("Value") for each in request.list("Dimensions")}
    if request.text("Namespace", NAMESPACE) != NAMESPACE:
        return {"Metrics": []}
    found = []
    for owner, stored_name in request.reconciler.samples.names():
        name, _, tier = stored_name.partition(TIER_MARK)
        cluster, _, node = owner.partition("/")
        dimensions = {"CacheClusterId": cluster} | ({"CacheNodeId": node} if node else {})
        dimensions |= {"Tier": tier} if tier else {}
        fits = all(key in dimensions and value in (None, dimensions[key]) for key, value in wanted.items())
        if fits and request.text("MetricName", name) == name:
            entry = [{"Name": key, "Value": value} for key, value in dimensions.items()]
            found.append({"Namespace": NAMESPACE, "MetricName": name, "Dimensions": entry})
    return {"Metrics": found}


# --- alarms ------------------------------------------------------------------------------------------


def put_alarm(request: Request) -> None:
    name = request.text("AlarmName")
    wanted: Values = {key: request.arguments[key] for key in _KEPT if key in request.arguments}

    missing = {"MetricName", "Namespace", "Period", "Threshold", "ComparisonOperator"} - wanted.keys()
    if missing:
        raise Fault("MissingRequiredParameterException", f"an alarm needs {', '.join(sorted(missing))}")
    if not wanted.get("Statistic") and not wanted.get("ExtendedStatistic"):
        raise Fault("MissingRequiredParameterException", "an alarm needs a Statistic or an ExtendedStatistic")
    if "Statistic" in wanted and "ExtendedStatistic" in wanted:
        raise bad_combination("specify either Statistic or ExtendedStatistic")

    if wanted.get("TreatMissingData", "missing") not in _TREATMENTS:
        raise bad_value(f"TreatMissingData is one of {', '.join(_TREATMENTS)}")
    if wanted["ComparisonOperator"] not in COMPARISONS:
        raise bad_value(f"ComparisonOperator {wanted['ComparisonOperator']} needs anomaly detection")
    _check_period(wanted["Period"])

    wanted.setdefault("EvaluationPeriods", 1)
    wanted.setdefault("ActionsEnabled", True)
    if wanted.get("DatapointsToAlarm", 1) > wanted["EvaluationPeriods"]:
        raise bad_combination("DatapointsToAlarm is more than EvaluationPeriods")
    _by_period([], 0, PERIOD_S, wanted.get("ExtendedStatistic") or wanted["Statistic"])

    before = request.state.alarms.get(name)
    alarm = MetricAlarm(name, wanted, request.now_s, changed_s=request.now_s)
    if before is not None:
        alarm.state, alarm.reason, alarm.changed_s = before.state, before.reason, before.changed_s
    request.state.alarms[name] = alarm

    if request.list("Tags") and before is None:  # an update ignores them
        request.tag("alarm", name)
    _note(request, name, "ConfigurationUpdate", f'Alarm "{name}" {"updated" if before else "created"}')


def _note(request: Request, alarm: str, kind: Any, summary: str) -> None:
    events = request.state.alarm_events
    events.append(AlarmEvent(request.now_s, alarm, kind, summary))
    del events[:-HISTORY_MAX]


def _describe(request: Request, alarm: MetricAlarm) -> Values:
    return {
        "AlarmName": alarm.name,
        "AlarmArn": request.arn("alarm", alarm.name, "cloudwatch"),
        "AlarmConfigurationUpdatedTimestamp": moment(alarm.updated_s),
        "StateValue": alarm.state,
        "StateReason": alarm.reason,
        "StateUpdatedTimestamp": moment(alarm.changed_s),
        "StateTransitionedTimestamp": moment(alarm.changed_s),
        **{name: [] for name in (*ACTIONS.values(), "Dimensions")},
        **alarm.wanted,
    }


def _wants_metric_alarms(request: Request) -> bool:
    return "MetricAlarm" in (request.list("AlarmTypes") or ["MetricAlarm"])


def _tagged(request: Request) -> str:
    name = request.text("ResourceARN").partition(":alarm:")[2]
    if name not in request.state.alarms:
        raise Fault("ResourceNotFoundException", f"there is no alarm {request.text('ResourceARN')}", 404)
    return name


def describe_alarms(request: Request) -> Values:
    names, prefix = request.list("AlarmNames"), request.text("AlarmNamePrefix")
    state, action = request.text("StateValue"), request.text("ActionPrefix")
    if names and prefix:
        raise bad_combination("specify either AlarmNames or AlarmNamePrefix")

    found = [
        alarm
        for _, alarm in sorted(request.state.alarms.items())
        if _wants_metric_alarms(request)
        and (not names or alarm.name in names)
        and alarm.name.startswith(prefix)
        and state in ("", alarm.state)
        and (not action or any(each.startswith(action) for each in _actions_of(alarm)))
    ]
    return {"MetricAlarms": [_describe(request, each) for each in found], "CompositeAlarms": []}


def _actions_of(alarm: MetricAlarm) -> list[str]:
    return [arn for name in ACTIONS.values() for arn in alarm.wanted.get(name, ())]


def describe_for_metric(request: Request) -> Values:
    wanted = {key: request.arguments[key] for key in _KEPT if key in request.arguments}
    wanted.pop("Dimensions", None)
    found = [
        alarm
        for _, alarm in sorted(request.state.alarms.items())
        if wanted.items() <= alarm.wanted.items()
        and _dimensions_of(alarm.wanted) == _dimensions_of(request.arguments)
    ]
    return {"MetricAlarms": [_describe(request, each) for each in found]}


def _known_names(request: Request) -> list[str]:
    """An operation on several alarms passes over those that do not exist."""
    return [name for name in dict.fromkeys(request.list("AlarmNames")) if name in request.state.alarms]


def delete_alarms(request: Request) -> None:
    for name in _known_names(request):
        del request.state.alarms[name]
        request.state.tags.pop(f"alarm:{name}", None)
        _note(request, name, "ConfigurationUpdate", f'Alarm "{name}" deleted')


def set_state(request: Request) -> None:
    if (alarm := request.state.alarms.get(request.text("AlarmName"))) is None:
        raise Fault("ResourceNotFound", f"there is no alarm {request.text('AlarmName')}")
    change_state(request, alarm, request.text("StateValue"), request.text("StateReason"))


def change_state(request: Request, alarm: MetricAlarm, state: Any, reason: str) -> None:
    """Changes an alarm's state, and notifies its topics."""
    if state == alarm.state:
        return
    summary = f"Alarm updated from {alarm.state} to {state}"
    before, alarm.state, alarm.reason, alarm.changed_s = alarm.state, state, reason, request.now_s
    _note(request, alarm.name, "StateUpdate", summary)
    if not alarm.wanted["ActionsEnabled"]:
        return

    own_arn = request.arn("alarm", alarm.name, "cloudwatch")
    subject, message = alarm_message(alarm, before, own_arn, request.reconciler.settings.region)
    for arn in alarm.wanted.get(ACTIONS[state], ()):
        publish(request.state, request.now_s, arn, subject, message)
        _note(request, alarm.name, "Action", f"Successfully executed action {arn}")


def switch_actions(request: Request, *, enabled: bool) -> None:
    for name in _known_names(request):
        request.state.alarms[name].wanted["ActionsEnabled"] = enabled


def describe_history(request: Request) -> Values:
    name, kind = request.text("AlarmName"), request.text("HistoryItemType")
    start, end = request.arguments.get("StartDate"), request.arguments.get("EndDate")
    found = [
        {
            "AlarmName": each.alarm,
            "AlarmType": "MetricAlarm",
            "Timestamp": moment(each.at_s),
            "HistoryItemType": each.kind,
            "HistorySummary": each.summary,
        }
        for each in request.state.alarm_events
        if _wants_metric_alarms(request)
        and name in ("", each.alarm)
        and kind in ("", each.kind)
        and (start is None or each.at_s >= start.timestamp())
        and (end is None or each.at_s <= end.timestamp())
    ]
    if request.text("ScanBy") != "TimestampAscending":
        found.reverse()
    return {"AlarmHistoryItems": found}


HANDLERS: Final[Handlers] = {
    **tag_handlers("alarm", _tagged),
    "GetMetricStatistics": get_statistics,
    "GetMetricData": get_data,
    "ListMetrics": list_metrics,
    "PutMetricAlarm": put_alarm,
    "DescribeAlarms": describe_alarms,
    "DescribeAlarmsForMetric": describe_for_metric,
    "DescribeAlarmHistory": describe_history,
    "DeleteAlarms": delete_alarms,
    "SetAlarmState": set_state,
    "EnableAlarmActions": lambda request: switch_actions(request, enabled=True),
    "DisableAlarmActions": lambda request: switch_actions(request, enabled=False),
}
