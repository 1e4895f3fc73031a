"""Each field of a request is obeyed, refused with a reason, or listed here as one that changes nothing.

A pattern is `Operation.Field.Subfield` with shell wildcards. docs/reference/aws-compatibility.md shows both
tables:

    python -m tests.manage.test_fields
"""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Any, Final

from manage.wire.faults import bad_combination, bad_value

# The reason, and its patterns between blanks.
REFUSED: Final = {
    "there are no outposts": "*Outpost*",
    "a group starts with new nodes; import data with SnapshotName": "CreateReplicationGroup.PrimaryClusterId",
    "migrate into a replication group": "*Migration.ServerlessCacheName",
    "take a snapshot, and create a cache cluster from it": "*.RetainPrimaryCluster",
    "no other AWS service can be reached from here": "*.Integrations",
    "there is one account": "*.AccountId *.OwningAccount *.BillingViewArn",
    "there is no metric math; name one metric": (
        "*.Expression PutMetricAlarm.Metrics *.ThresholdMetricId *.EvaluationCriteria"
    ),
    "an alarm evaluates its last periods once a minute": (
        "*.EvaluationWindow *.EvaluationInterval *.WarmUpConfiguration"
    ),
    "there are plain metric alarms only": "*OfAlarmName *.AlarmContributorId *.ActionConfiguration",
    "a topic delivers each message as it is, in no fixed order, by HTTP": (
        "*.DataProtectionPolicy *.PhoneNumber *.MessageDeduplicationId *.MessageGroupId"
    ),
    "use target tracking with a predefined metric": (
        "*.StepScalingPolicyConfiguration *.PredictiveScalingPolicyConfiguration"
        " *.CustomizedMetricSpecification *.ResourceLabel"
    ),
}
WITHOUT_EFFECT: Final = {
    "a replica always takes over when its primary fails": "*.AutomaticFailoverEnabled",
    "every change begins at once": (
        "ModifyReplicationGroup.ApplyImmediately ModifyCacheCluster.ApplyImmediately *.ScaleConfig"
    ),
    "there is no VPC; limit access with the parameter client-allow or a NetworkPolicy": (
        "*.SubnetIds *.SecurityGroupIds *.CacheSecurityGroupNames *.EC2SecurityGroup* *.ConnectionType"
    ),
    "nodes have IPv4 addresses": "*.NetworkType *.IpDiscovery",
    "logs are files, groups/ID/*/node.log": "*.LogDeliveryConfigurations",
    "snapshots are taken from the primaries": "*.SnapshottingClusterId",
    "a new node gets the next of its group's zones": (
        "*Configuration.PreferredAvailabilityZones *.NewAvailabilityZones *.RegionalConfigurations"
    ),
    "node groups are numbered from 0001": (
        "*.NodeGroupConfiguration.NodeGroupId *.ReshardingConfiguration ModifyReplicationGroup.NodeGroupId"
    ),
    "requests are not limited, and storage is always in GB": "*.ECPUPerSecond *.DataStorage.Unit",
    "the answer is the same either way": (
        "*.ShowNodeGroupConfig *.ShowNodeLevelUpdateStatus *.ServiceUpdateTimeRange *.IncludeLinkedAccounts"
        " *.IncludeNotScaledActivities *.ReturnSubscriptionArn *.RecentlyActive *.MaxDatapoints"
        " *.LabelOptions *.MetricDataQueries.Period *.NextPageToken"
    ),
    "an alarm computes a percentile from the available samples": "*.EvaluateLowSampleCountPercentile",
    "a reset needs the name only": "ResetCacheParameterGroup.*.ParameterValue",
    "only StateReason is kept": "*.StateReasonData",
    "there is no IAM; every access key may do everything": "*.RoleARN *.AuthenticateOnUnsubscribe",
    "there is no scheduled scaling": "*.ScheduledScalingSuspended",
}


class Arguments(dict[str, Any]):
    """The fields of a request. Records which of them the operation has read."""

    def __init__(self, values: Mapping[str, Any]) -> None:
        super().__init__(values)
        self.read: set[str] = set()

    def __getitem__(self, name: str) -> Any:
        self.read.add(name)
        return super().__getitem__(name)

    def get(self, name: str, default: Any = None) -> Any:
        self.read.add(name)
        return super().get(name, default)


def reason_for(path: str, table: Mapping[str, str]) -> str:
    """Why a field stands in one of the tables; '' if it does not."""
    fitting = (why for why, patterns in table.items() for each in patterns.split() if fnmatchcase(path, each))
    return next(fitting, "")


def check_offered(path: str, value: Any) -> None:
    """Raises a Fault if a field of REFUSED asks for something. `path`: at first the operation's name."""
    if value and (why := reason_for(path, REFUSED)):
        raise bad_value(f"{path.partition('.')[2]}: {why}")
    for each in value if isinstance(value, list) else [value]:
        for name, inner in each.items() if isinstance(each, dict) else ():
            if not name.endswith(("Attributes", "Tags")):  # their keys are the user's words
                check_offered(f"{path}.{name}", inner)


def check_all_read(operation: str, arguments: Arguments) -> None:
    """Raises a Fault if an operation that changes something has ignored a field, one of a newer model say."""
    if operation.startswith(("Describe", "List", "Get")):
        return
    for name, value in arguments.items():
        if value and name not in arguments.read and not reason_for(f"{operation}.{name}", WITHOUT_EFFECT):
            raise bad_combination(f"{name} would have no effect in this request: leave it out")
