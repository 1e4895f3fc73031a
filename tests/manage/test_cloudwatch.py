"""Details of CloudWatch's API, as the documentation in botocore's model of it gives them."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from manage.metrics_collector import ring
from manage.operations.request import Request
from manage.settings import ManagerSettings
from manage.wire.faults import Fault
from tests.manage.world import CLOUDWATCH, Driver, World

TOPIC = "arn:aws:sns:us-east-2:000000000000:alerts"
NODE = [{"Name": "CacheClusterId", "Value": "prod-001"}, {"Name": "CacheNodeId", "Value": "0001"}]
METRIC = {"Namespace": "AWS/ElastiCache", "MetricName": "CPUUtilization", "Dimensions": NODE}
ALARM = METRIC | {
    "Statistic": "Average", "Period": 60, "EvaluationPeriods": 1, "Threshold": 80.0,
    "ComparisonOperator": "GreaterThanThreshold",
}  # fmt: skip
HOUR_S = 1_800_000_000


@pytest.fixture
def driver():
    made = Driver(World(), ManagerSettings(Path("/nowhere"), "secret", region="us-east-2"))
    made.now_s = HOUR_S + 7_200.25
    for minute in range(120):
        made.samples.add(HOUR_S // 60 + minute, {"prod-001": {"CPUUtilization": float(minute)}})
    return made


@pytest.fixture
def call(driver):
    return lambda operation, **arguments: driver.call(operation, CLOUDWATCH, **arguments)


def maxima(call, start_s, **more):
    """Those of an hour, by their seconds after HOUR_S. Both operations must agree."""
    span = {
        name: datetime.fromtimestamp(HOUR_S + at_s, UTC)
        for name, at_s in (("StartTime", start_s), ("EndTime", start_s // 60 * 60 + 3_600))
    }
    points = call("GetMetricStatistics", **METRIC | more, **span, Period=3_600, Statistics=["Maximum"])
    found = {each["Timestamp"].timestamp() - HOUR_S: each["Maximum"] for each in points["Datapoints"]}

    unit = {"Unit": more.pop("Unit")} if "Unit" in more else {}
    query = {"Id": "a", "MetricStat": {"Metric": METRIC | more, "Period": 3_600, "Stat": "Maximum", **unit}}
    (data,) = call("GetMetricData", MetricDataQueries=[query], **span)["MetricDataResults"]
    assert (
        dict(zip((at.timestamp() - HOUR_S for at in data["Timestamps"]), data["Values"], strict=True))
        == found
    )
    return found


def names(call, **arguments):
    return [each["AlarmName"] for each in call("DescribeAlarms", **arguments)["MetricAlarms"]]


@pytest.mark.parametrize(
    ("age_days", "expected"), [(0, {1_920: 91}), (16, {1_800: 89, 5_400: 91}), (64, {0: 59, 3_600: 91})]
)
def test_periods_begin_at_the_start_time_which_is_rounded_by_its_age(driver, call, age_days, expected):
    driver.now_s += age_days * 86_400
    assert maxima(call, 32 * 60 + 34) == expected


def test_another_unit_or_dimension_is_another_metric(call):
    assert maxima(call, 0, Unit="Percent") == {0: 59}
    assert maxima(call, 0, Unit="Bytes") == {}
    assert maxima(call, 0, Dimensions=[*NODE, {"Name": "Role", "Value": "Primary"}]) == {}


def test_the_message_of_an_alarm_has_cloudwatchs_form(driver, call):
    call("PutMetricAlarm", AlarmName="high", AlarmActions=[TOPIC], **ALARM)
    call("SetAlarmState", AlarmName="high", StateValue="ALARM", StateReason="a test")
    (message,) = driver.reconciler.state.messages
    assert message.subject == 'ALARM: "high" in US East (Ohio)'
    assert json.loads(message.text) == {
        "AlarmName": "high", "AlarmDescription": None, "AWSAccountId": "000000000000",
        "AlarmConfigurationUpdatedTimestamp": "2027-01-15T10:00:00.250+0000",
        "NewStateValue": "ALARM", "NewStateReason": "a test", "OldStateValue": "INSUFFICIENT_DATA",
        "StateChangeTime": "2027-01-15T10:00:00.250+0000", "Region": "US East (Ohio)",
        "AlarmArn": "arn:aws:cloudwatch:us-east-2:000000000000:alarm:high",
        "OKActions": [], "AlarmActions": [TOPIC], "InsufficientDataActions": [],
        "Trigger": {
            "MetricName": "CPUUtilization", "Namespace": "AWS/ElastiCache", "StatisticType": "Statistic",
            "Statistic": "AVERAGE", "Unit": None, "Period": 60, "EvaluationPeriods": 1, "Threshold": 80.0,
            "Dimensions": [{"name": each["Name"], "value": each["Value"]} for each in NODE],
            "ComparisonOperator": "GreaterThanThreshold", "TreatMissingData": "",
            "EvaluateLowSampleCountPercentile": "",
        },
    }  # fmt: skip


def test_an_alarm_outlasts_two_minutes_without_samples(driver, call):
    call("PutMetricAlarm", AlarmName="high", **ALARM)
    states = []
    for minutes in range(4):
        ring(Request(driver.reconciler, {}, driver.now_s + 60 * minutes))
        states.append(driver.reconciler.state.alarms["high"].state)
    assert states == ["ALARM", "ALARM", "ALARM", "INSUFFICIENT_DATA"]


def test_an_unknown_name_stops_no_change_of_other_alarms(call):
    call("PutMetricAlarm", AlarmName="high", **ALARM)
    call("DisableAlarmActions", AlarmNames=["gone", "high"])
    assert call("DescribeAlarms")["MetricAlarms"][0]["ActionsEnabled"] is False
    call("DeleteAlarms", AlarmNames=["gone", "high", "high"])
    assert names(call) == []
    assert call("DescribeAlarmHistory")["AlarmHistoryItems"][0]["HistorySummary"] == 'Alarm "high" deleted'


def test_alarms_are_found_by_any_action_and_by_all_their_dimensions(call):
    call("PutMetricAlarm", AlarmName="b", OKActions=[TOPIC], **ALARM)
    call("PutMetricAlarm", AlarmName="a", **ALARM | {"Dimensions": NODE[:1]})
    assert (names(call), names(call, ActionPrefix=TOPIC)) == (["a", "b"], ["b"])
    found = call("DescribeAlarmsForMetric", **METRIC | {"Dimensions": NODE[::-1]})["MetricAlarms"]
    assert [each["AlarmName"] for each in found] == ["b"]

    page = CLOUDWATCH.page("DescribeAlarms", {"MaxRecords": 1}, call("DescribeAlarms"))
    rest = CLOUDWATCH.page("DescribeAlarms", {"NextToken": page["NextToken"]}, call("DescribeAlarms"))
    assert [[alarm["AlarmName"] for alarm in each["MetricAlarms"]] for each in (page, rest)] == [["a"], ["b"]]


def test_an_update_keeps_an_alarms_tags(call):
    for value in ("first", "second"):
        call("PutMetricAlarm", AlarmName="a", Tags=[{"Key": "k", "Value": value}], **ALARM)
    arn = call("DescribeAlarms")["MetricAlarms"][0]["AlarmArn"]
    assert call("ListTagsForResource", ResourceARN=arn)["Tags"] == [{"Key": "k", "Value": "first"}]


@pytest.mark.parametrize(
    ("operation", "arguments"),
    [
        ("PutMetricAlarm", ALARM | {"AlarmName": "a", "ExtendedStatistic": "p90"}),
        ("PutMetricAlarm", ALARM | {"AlarmName": "a", "TreatMissingData": "notbreaching"}),
        ("DescribeAlarms", {"AlarmNames": ["a"], "AlarmNamePrefix": "a"}),
    ],
)
def test_what_cloudwatch_refuses_is_refused(call, operation, arguments):
    with pytest.raises(Fault, match=r"either|one of"):
        call(operation, **arguments)
