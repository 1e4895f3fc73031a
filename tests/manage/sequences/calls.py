"""Random calls of the API, from botocore's model and the nodes' table of parameters."""

import re
from datetime import UTC, datetime

from manage.operations import OPERATIONS, unsupported
from manage.operations.fields import REFUSED, reason_for
from manage.operations.updates import UPDATE
from manage.parameters import OFFERED
from node.config.parameter_kinds import Choice, Integer, YesNo
from tests.manage.world import ELASTICACHE

NAMES = sorted(
    name for service, name in OPERATIONS if service == "elasticache" and name not in unsupported.HANDLERS
)
PASSWORDS = ("a" * 16, "b" * 16, "c" * 16)
USER_NAMES = ("default", "app", "n" * 101)
READS = {"on ~* +@all": True, "on -@all +ping": False, "off ~* +@all": False, "on ~other +get": False}
GROUPS, USERS, TEAMS, SNAPSHOTS = ("one", "two"), ("ann", "bob", "eve"), ("red", "blue"), ("Monday", "last")
ZONES = ("locala", "localb")
# By the end of a field's name. The first that fits counts, and other texts are words.
VALUES = {
    "GlobalReplicationGroupId": ("gvine-word",),
    "ReplicationGroupId": GROUPS,
    "ReplicationGroupIds": GROUPS,
    "ServerlessCacheName": ("easy",),
    "CacheClusterId": ("mem", "mem", "solo", "one-001", "one-002", "extra"),
    "PrimaryClusterId": ("one-001", "one-002"),
    "ReplicasToRemove": ("one-002", "one-003"),
    "CacheNodeIdsToRemove": ("0001", "0002", "0003"),
    "CacheNodeIdsToReboot": ("0001",),
    "NodeGroupId": ("0001",),
    "CacheNodeType": ("cache.t4g.micro", "cache.t4g.small"),
    "Engine": ("redis", "redis", "valkey", "memcached"),
    "MajorEngineVersion": ("7", "8"),
    "EngineVersion": ("7.0", "7.1", "8.0"),
    "CacheParameterGroupName": ("own", "own", "own", "default.redis7"),
    "CacheParameterGroupFamily": ("redis7",),
    "UserId": USERS,
    "UserName": USER_NAMES,
    **dict.fromkeys(("UserIds", "UserIdsToAdd"), (*USERS, "default")),
    "UserIdsToRemove": (*USERS, "default", "app"),  # people take a name for an id
    **dict.fromkeys(("AZs", "AvailabilityZone", "AvailabilityZones"), ZONES),
    **dict.fromkeys(("UserGroupId", "UserGroupIds", "UserGroupIdsToAdd", "UserGroupIdsToRemove"), TEAMS),
    "AppendAccessString": ("-get",),
    "AccessString": tuple(READS),
    **dict.fromkeys(("AuthToken", "Passwords"), PASSWORDS),
    **dict.fromkeys(("SnapshotName", "SnapshotIdentifier"), SNAPSHOTS),
    "SnapshotWindow": ("01:00-02:00", "22:00-23:00"),
    "DailySnapshotTime": ("01:00", "22:00"),
    "MaintenanceWindow": ("tue:01:00-tue:02:00", "wed:01:00-wed:02:00"),
    "NotificationTopicArn": ("arn:aws:sns:local:000000000000:a", "arn:aws:sns:local:000000000000:b"),
    "NotificationTopicStatus": ("active", "inactive"),
    "ResourceName": [f"arn:aws:elasticache:local:0:{each}" for each in ("replicationgroup:one", "user:ann")],
    "ServiceUpdateName": (UPDATE,),
    "Port": (7000, 16380, 26378, 26379, 55535),
    "MaxRecords": (20, 100),
    "MaxResults": (1, 10, 50),
    "ReplicaCount": (0, 1, 2),
    "Maximum": (1, 7, 20),
    "NumCacheNodes": (1, 2, 2, 4),
    "ApplyImmediately": (True,),
}  # fmt: skip
NEEDED = (
    "ReplicationGroupId",
    "CacheNodeType",
    "NewReplicaCount",
    "ApplyImmediately",
    "ResetAllParameters",
    "Port",
)
TEXTS = {
    "namespace": ("jobs PREFIX rq: EVICT no", "pages PREFIX page: MAX-TTL 60", "far DB 99", "b PREFIX rq:"),
    "rename-commands": ("keys blocked", "nosuch other"),
    "reserved-memory-percent": ("25", "99"),
}  # fmt: skip
# The manual says of these that they need something else, or make a node refuse something.
RISKY = sorted({*TEXTS, *(name for name, each in OFFERED.items() if re.search("efuse|needs", each.doc))})


def parameter_value(rng, name):
    kind, default = OFFERED[name].kind, OFFERED[name].default
    if name in TEXTS:
        return rng.choice(TEXTS[name])
    if isinstance(kind, YesNo | Choice):
        return rng.choice(kind.words if isinstance(kind, Choice) else ("yes", "no"))
    if isinstance(kind, Integer):
        return str(max(kind.low, min(kind.high, 2 * default or 2)))
    return kind.show(default)


class Calls:
    """Each run uses a few operations, fields and parameters, and uses those heavily."""

    def __init__(self, rng, names=NAMES, parameters=tuple(OFFERED)):
        changing = [name for name in names if not name.startswith(("Describe", "List"))]
        self.names = [*rng.sample(changing, 4), *rng.sample(names, 2)]
        subject = rng.choice(
            ("User", "Parameter", "Snapshot", "Serverless", "CacheCluster", "Replica", "Group")
        )
        self.names += [
            name for name in changing if subject in name and ("Global" not in name or subject == "Group")
        ]
        self.names += ["ModifyReplicationGroup"] * 3 + ["ModifyCacheParameterGroup"] * 2
        risky = [name for name in RISKY if name in parameters]
        self.parameters = [*rng.sample(parameters, 2), *rng.sample(risky, 3)]
        self._likes = rng.choice(("User|Token", "Parameter", "Snapshot|Num", "Durab|Limits", "."))

    def draw(self, rng, operation):
        return self._value(rng, operation, ELASTICACHE.operation(operation).input_shape)

    def other_value(self, rng, operation, field):
        shape = ELASTICACHE.operation(operation).input_shape.members[field]
        return self._value(rng, f"{operation}.{field}", shape)

    def _chance(self, path, shape):
        name = path.rpartition(".")[2]
        if reason_for(path, REFUSED) or name in ("Marker", "NextToken"):
            return 0
        if "CacheCluster." in path and name in ("NumCacheNodes", "CacheNodeIdsToRemove"):
            return 0.6
        if name in NEEDED or path.count(".") > 1 or len(shape.members) < 8:
            return 0.3 if path.startswith(("Modify", "CreateCacheC")) and name in NEEDED[:2] else 0.7
        return 0.35 if self._likes != "." and re.search(self._likes, name) else 2 / len(shape.members)

    def _value(self, rng, path, shape):
        if path.endswith("ParameterNameValues"):
            names = rng.choices(self.parameters, k=rng.choice((1, 1, 2)))
            names *= rng.choice((1, 1, 2))
            return [{"ParameterName": each, "ParameterValue": parameter_value(rng, each)} for each in names]
        match shape.type_name:
            case "structure":
                return {
                    name: self._value(rng, f"{path}.{name}", member)
                    for name, member in shape.members.items()
                    if name in shape.required_members or rng.random() < self._chance(f"{path}.{name}", shape)
                }
            case "list" if path.endswith(("AZs", "Zones")):
                return rng.choices(ZONES, k=rng.randint(1, 3))
            case "list":
                drawn = [self._value(rng, path, shape.member) for _ in range(rng.choice((1, 1, 2)))]
                return [each for at, each in enumerate(drawn) if each not in drawn[:at]]
        if known := getattr(shape, "enum", None) or next(
            (values for end, values in VALUES.items() if path.endswith(end)), None
        ):
            return rng.choice(known)
        return rng.choice(
            {
                "boolean": (True, False),
                "string": ("word", "other"),
                "timestamp": (datetime(2026, 1, 1, tzinfo=UTC),),
            }.get(shape.type_name, (1, 2, 3))
        )
