"""Every field of botocore's model is read by its operation, refused, or listed as one without effect.

As a program it prints the tables for docs/reference/aws-compatibility.md, and the counts by operation.
"""

from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

import botocore.session
import pytest

from manage.operations import OPERATIONS, unsupported
from manage.operations.fields import REFUSED, WITHOUT_EFFECT, Arguments, reason_for
from manage.operations.request import Request
from manage.operations.updates import UPDATE
from manage.scaling import NODE_GROUPS
from manage.settings import ManagerSettings
from manage.state import ScalingActivity, decode
from manage.wire.faults import Fault
from manage.wire.model import AwsService
from tests.manage.served import served
from tests.manage.world import Driver, World

service_of = cache(AwsService)
NEVER = {*unsupported.HANDLERS}
PAGING = {"Marker", "MaxRecords", "NextToken", "MaxResults"}  # wire/model.py reads them
# Kept or compared as a whole, and read when alarms ring or groups scale; Filter contains itself.
WHOLE = (
    *("PutMetricAlarm.Dimensions", "DescribeAlarmsForMetric.Dimensions", "GetCostAndUsage.Filter"),
    *("*.ScaleOutCooldown", "*.ScaleInCooldown", "*.DisableScaleIn"),
)
TOPIC = "arn:aws:sns:local:000000000000:topic"
METRIC = {"Namespace": "AWS/ElastiCache", "MetricName": "CPUUtilization"}
STATISTIC = {"Metric": METRIC, "Period": 60, "Stat": "Sum"}
PREDEFINED = {"PredefinedMetricType": "ElastiCachePrimaryEngineCPUUtilization"}
# Values with which a request goes through, by field and by operation. Other texts are "old".
VALUES = {
    "ReplicationGroupId": "group", "CacheClusterId": "single", "ServerlessCacheName": "serverless",
    "Engine": "redis", "CacheParameterGroupFamily": "redis7", "AccessString": "on", "NodeGroupId": "0001",
    "ServerlessCacheSnapshotName": "moment", "SourceServerlessCacheSnapshotName": "moment",
    "TargetSnapshotName": "new", "TargetServerlessCacheSnapshotName": "new", "ServiceUpdateName": UPDATE,
    "ResourceName": "arn:aws:elasticache:local:0:user:old", "TopicArn": TOPIC, "ResourceArn": TOPIC,
    "Protocol": "http", "Endpoint": "http://127.0.0.1:1/", "Period": 60, **METRIC, "MetricStat": STATISTIC,
    "StartTime": datetime(2026, 1, 1, tzinfo=UTC), "EndTime": datetime(2026, 1, 2, tzinfo=UTC),
    "ServiceNamespace": "elasticache", "ResourceId": "replication-group/group",
    "Start": "2026-01-01", "End": "2026-01-02", "Metrics": ["BlendedCost"], "Key": "SERVICE",
    "Metric": METRIC, "Name": "user-id", "ScalableDimension": NODE_GROUPS,
    "PredefinedMetricSpecification": PREDEFINED, "GlobalReplicationGroupId": "gvine-old",
    "PrimaryReplicationGroupId": "group",
}  # fmt: skip
TYPE = {"CacheNodeType": "cache.t4g.micro"}
BASES = {
    "CreateReplicationGroup": {"ReplicationGroupId": "new", "TransitEncryptionEnabled": True, **TYPE},
    "CreateGlobalReplicationGroup": {"GlobalReplicationGroupIdSuffix": "new"},
    "StartMigration": {"ReplicationGroupId": "group"},
    "CompleteMigration": {"ReplicationGroupId": "group"},
    "CreateCacheCluster": {"CacheClusterId": "new", **TYPE},
    "CreateServerlessCache": {"ServerlessCacheName": "new"},
    "CreateServerlessCacheSnapshot": {"ServerlessCacheSnapshotName": "new"},
    "CreateSnapshot": {"SnapshotName": "new", "ReplicationGroupId": "group"},
    "CreateCacheParameterGroup": {"CacheParameterGroupName": "new"},
    "CreateCacheSubnetGroup": {"CacheSubnetGroupName": "new"},
    "CreateCacheSecurityGroup": {"CacheSecurityGroupName": "new"},
    "CreateUser": {"UserId": "new", "NoPasswordRequired": True},
    "CreateUserGroup": {"UserGroupId": "new", "UserIds": ["default"]},
    "IncreaseReplicaCount": {"NewReplicaCount": 2},
    "DecreaseReplicaCount": {"NewReplicaCount": 0},
    "GetMetricStatistics": {"Statistics": ["Sum"]},
    "GetMetricData": {"MetricDataQueries": [{"Id": "a", "MetricStat": STATISTIC}]},
    "PutMetricAlarm": {
        **METRIC, "Period": 60, "Threshold": 1, "Statistic": "Sum", "ComparisonOperator": "LessThanThreshold",
        "AlarmName": "new",
    },
    "Subscribe": {"Endpoint": VALUES["Endpoint"]},
    "Publish": {"TargetArn": TOPIC},
    "PutScalingPolicy": {
        "TargetTrackingScalingPolicyConfiguration": {
            "TargetValue": 1, "PredefinedMetricSpecification": PREDEFINED,
        },
    },
}  # fmt: skip


def example(name, shape, known):
    """The least that a field can be."""
    if known.get(name) is not None:
        return known[name]
    if shape.type_name == "structure":
        names = {*shape.required_members, *({"Key"} & shape.members.keys())}
        return {each: example(each, shape.members[each], known) for each in names}
    if shape.type_name == "list":
        return [example("", shape.member, known)]
    if shape.type_name == "string":
        return (shape.enum or ["old"])[0]
    return {"boolean": True, "map": {}, "timestamp": known["EndTime"]}.get(shape.type_name, 1)


def base_of(service, operation, known=VALUES):
    shape = service_of(service).operation(operation).input_shape
    return example("", shape, known) | BASES.get(operation, {})


@cache
def furnished():
    """A manager with one of everything, and the names that only it knows."""
    driver = Driver(World(), ManagerSettings(Path("/nowhere"), "secret", s3=True))

    def make(operation, service="elasticache", **fields):
        made = driver.call(operation, service_of(service), **base_of(service, operation) | fields)
        driver.settle()
        return made

    make("CreateReplicationGroup", ReplicationGroupId="group", ClusterMode="enabled", ReplicasPerNodeGroup=1)
    make("CreateReplicationGroup", ReplicationGroupId="first", ClusterMode="enabled")
    make(
        "CreateGlobalReplicationGroup",
        GlobalReplicationGroupIdSuffix="old",
        PrimaryReplicationGroupId="first",
    )
    make("CreateCacheCluster", CacheClusterId="single")
    make("CreateServerlessCache", ServerlessCacheName="serverless")
    make("CreateServerlessCacheSnapshot", ServerlessCacheSnapshotName="moment")
    for kind in ("Snapshot", "CacheParameterGroup", "CacheSubnetGroup", "CacheSecurityGroup"):
        make(f"Create{kind}", **{f"{kind}Name": "old"})
    make("CreateUser", UserId="old")
    make("CreateUserGroup", UserGroupId="old")
    make("CreateTopic", "sns", Name="topic")
    make("PutMetricAlarm", "cloudwatch", AlarmName="old")
    target = make("RegisterScalableTarget", "application-autoscaling", MinCapacity=1, MaxCapacity=2)
    make("PutScalingPolicy", "application-autoscaling")
    activity = ScalingActivity("1", VALUES["ResourceId"], NODE_GROUPS, "", "", 1.0, 2.0)
    driver.reconciler.state.scaling_activities.append(activity)
    driver.samples.add(1, {"single": {"CPUUtilization": 1.0}})
    return driver, {
        "sns": make("Subscribe", "sns"),
        "cloudwatch": {"ResourceARN": "arn:aws:cloudwatch:local:0:alarm:old"},
        "application-autoscaling": {"ResourceARN": target["ScalableTargetARN"]},
    }


def inner(shape):
    return inner(shape.member) if shape.type_name == "list" else shape


def is_read(service, operation, names):
    """Runs the operation with this field set."""
    driver, made = furnished()
    known = VALUES | made.get(service, {})
    shape = service_of(service).operation(operation).input_shape
    holder = arguments = Arguments(base_of(service, operation, known))
    for name in names[:-1]:
        shape = shape.members[name]
        value = holder.get(name) or example(name, shape, known)
        part = Arguments(value[0] if isinstance(value, list) else value)
        holder[name] = [part] if isinstance(value, list) else part
        holder, shape = part, inner(shape)
    holder.setdefault(names[-1], example(names[-1], shape.members[names[-1]], known))
    driver.reconciler.state = decode(driver.disk)
    with suppress(Fault):  # the value may well be a wrong one
        OPERATIONS[service, operation](Request(driver.reconciler, arguments, driver.now_s))
    return names[-1] in holder.read


def verdicts(service, operation, shape=None, names=()):
    """Each field as a path, and what becomes of it."""
    shape = shape or service_of(service).operation(operation).input_shape
    for name, member in inner(shape).members.items():
        path = ".".join((operation, *names, name))
        if operation in NEVER or reason_for(path, REFUSED):
            yield path, "refused"
        elif reason_for(path, WITHOUT_EFFECT):
            yield path, "without effect"
        elif name in PAGING or any(fnmatchcase(path, each) for each in WHOLE):
            yield path, "obeyed"
        elif inner(member).type_name == "structure":
            yield from verdicts(service, operation, member, (*names, name))
        else:
            yield path, "obeyed" if is_read(service, operation, (*names, name)) else "ignored"


@cache
def all_verdicts():
    return {each: dict(verdicts(*each)) for each in OPERATIONS}


def tables():
    lines = []
    for heading, table in (("changes nothing", WITHOUT_EFFECT), ("is refused", REFUSED)):
        lines += [f"| this field {heading} | because |", "|---|---|"]
        for why, patterns in table.items():
            names = ", ".join(f"`{each.removeprefix('*.')}`" for each in patterns.split())
            lines.append(f"| {names} | {why} |")
        lines.append("")
    return "\n".join(lines)


def test_no_field_is_ignored():
    ignored = [path for each in all_verdicts().values() for path in each if each[path] == "ignored"]
    assert not ignored, " ".join(ignored)


def test_the_manual_shows_the_tables():
    assert tables() in (Path(__file__).parents[2] / "docs/reference/aws-compatibility.md").read_text()


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        (
            {"NodeGroupConfiguration": [{"PrimaryOutpostArn": "x"}]},
            "PrimaryOutpostArn: there are no outposts",
        ),
        ({"SnapshotName": "old", "SnapshotArns": ["x"]}, "SnapshotArns would have no effect"),
        ({"TransitEncryptionEnabled": False, "TransitEncryptionMode": "required"}, "would have no effect"),
        ({"MultiAZEnabled": True, "NumCacheClusters": 2, "PreferredCacheClusterAZs": ["a", "a"]}, "zone"),
        ({"ClusterMode": "enabled", "CacheParameterGroupName": "old"}, "ClusterMode is disabled"),
        ({"KmsKeyId": "k", "AtRestEncryptionEnabled": False}, "KmsKeyId"),
        ({"Durability": "sync"}, "needs a replica"),
    ],
)
def test_a_field_that_would_not_be_obeyed_is_refused(fields, reason):
    driver = Driver(World(), furnished()[0].settings, disk=furnished()[0].disk)
    with pytest.raises(Fault, match=reason):
        driver.call("CreateReplicationGroup", **base_of("elasticache", "CreateReplicationGroup") | fields)


def test_every_paginator_of_boto3_comes_to_its_end():
    driver = Driver(World(), furnished()[0].settings, disk=furnished()[0].disk)
    with served(driver) as client:
        client_of, found = cache(client), {}
        for service, operation in OPERATIONS:
            if client_of(service).can_paginate(name := botocore.xform_name(operation)):
                paginator = client_of(service).get_paginator(name)
                found[operation] = list(paginator.paginate(**base_of(service, operation)))
    assert len(found) > 25
    assert len(found["DescribeCacheParameters"]) > 1


if __name__ == "__main__":
    print(tables())
    for (service, operation), each in all_verdicts().items():
        print(service, operation, dict(Counter(each.values())))
