"""The SNS message of an alarm that has changed its state, in CloudWatch's form."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from functools import cache
from typing import Any, Final

from botocore.loaders import Loader

from manage.settings import ACCOUNT
from manage.state import MetricAlarm

ACTIONS: Final = {"OK": "OKActions", "ALARM": "AlarmActions", "INSUFFICIENT_DATA": "InsufficientDataActions"}


def alarm_message(alarm: MetricAlarm, old_state: str, arn: str, region: str) -> tuple[str, dict[str, Any]]:
    """Its subject and its content."""
    message = {
        "AlarmName": alarm.name,
        "AlarmDescription": alarm.wanted.get("AlarmDescription"),
        "AWSAccountId": ACCOUNT,
        "AlarmConfigurationUpdatedTimestamp": _timestamp(alarm.updated_s),
        "NewStateValue": alarm.state,
        "NewStateReason": alarm.reason,
        "StateChangeTime": _timestamp(alarm.changed_s),
        "Region": _region_names().get(region, region),
        "AlarmArn": arn,
        "OldStateValue": old_state,
        **{name: alarm.wanted.get(name, []) for name in ACTIONS.values()},
        "Trigger": _trigger(alarm.wanted),
    }
    return f'{alarm.state}: "{alarm.name}" in {message["Region"]}', message


def _trigger(wanted: Mapping[str, Any]) -> dict[str, Any]:
    trigger = {"MetricName": wanted["MetricName"], "Namespace": wanted["Namespace"]}
    if "ExtendedStatistic" in wanted:
        trigger |= {"StatisticType": "ExtendedStatistic", "ExtendedStatistic": wanted["ExtendedStatistic"]}
    else:
        name = wanted["Statistic"].replace("SampleCount", "Sample_Count").upper()
        trigger |= {"StatisticType": "Statistic", "Statistic": name}

    dimensions = [{"value": each["Value"], "name": each["Name"]} for each in wanted.get("Dimensions", ())]
    trigger |= {"Unit": wanted.get("Unit"), "Dimensions": dimensions}
    for name in ("Period", "EvaluationPeriods", "DatapointsToAlarm", "ComparisonOperator", "Threshold"):
        if name in wanted:
            trigger[name] = wanted[name]
    for name in ("TreatMissingData", "EvaluateLowSampleCountPercentile"):
        trigger[name] = wanted.get(name, "")
    return trigger


def _timestamp(at_s: float) -> str:
    return datetime.fromtimestamp(at_s, UTC).isoformat(timespec="milliseconds").replace("+00:00", "+0000")


@cache
def _region_names() -> dict[str, str]:
    """Such as `US East (Ohio)` for us-east-2."""
    partitions = Loader().load_data("partitions")["partitions"]
    return {code: region["description"] for each in partitions for code, region in each["regions"].items()}
