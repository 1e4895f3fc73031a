"""Every offered engine version can be created, and reached in place from Redis 7.1."""

import pytest

from manage.wire.faults import Fault
from tests.manage.groups import MODIFY, PAIR, SHARDED, Prod

OFFERED = [
    ("redis", "7.1", "redis7"),
    ("valkey", "7.2", "valkey7"),
    *(("valkey", version, "valkey8") for version in ("8.0", "8.1", "8.2")),
    *(("valkey", version, "valkey9") for version in ("9.0", "9.1")),
]


def described(prod):
    return {
        (each["Engine"], each["EngineVersion"][:3], each["CacheParameterGroup"]["CacheParameterGroupName"])
        for each in prod.call("DescribeCacheClusters")["CacheClusters"]
    }


@pytest.mark.parametrize(("shape", "suffix"), [(PAIR, ""), (SHARDED, ".cluster.on")])
@pytest.mark.parametrize(("engine", "version", "family"), OFFERED)
def test_a_group_changes_its_engine_without_a_restart(shape, suffix, engine, version, family):
    wanted = {"Engine": engine, "EngineVersion": version}
    expected = {(engine, version, f"default.{family}{suffix}")}
    assert described(Prod(shape | wanted)) == expected
    prod = Prod(shape)
    (listed,) = prod.call("DescribeCacheEngineVersions", **wanted)["CacheEngineVersions"]
    assert listed["CacheParameterGroupFamily"] == family
    pids = dict(prod.world.clusters["prod"].pids)
    prod.ask(MODIFY, ApplyImmediately=True, **wanted)
    prod.settle()
    assert described(prod) == expected
    assert prod.world.clusters["prod"].pids == pids


@pytest.mark.parametrize(("family", "version"), [("valkey7", "7.2"), ("valkey8", "8.2"), ("valkey9", "9.1")])
def test_a_script_that_names_only_a_parameter_group_survives_new_versions(family, version):
    wanted = {"Engine": "valkey", "CacheParameterGroupName": f"default.{family}"}
    changed = Prod(PAIR)
    changed.ask(MODIFY, ApplyImmediately=True, **wanted)
    assert described(Prod(PAIR | wanted)) == described(changed) == {("valkey", version, f"default.{family}")}


def test_a_custom_parameter_group_is_not_dropped_by_an_upgrade():
    prod = Prod(PAIR)
    own = {"CacheParameterGroupName": "own"}
    prod.call("CreateCacheParameterGroup", CacheParameterGroupFamily="redis7", Description="", **own)
    prod.ask(MODIFY, **own)
    prod.settle()
    with pytest.raises(Fault, match="needs valkey9"):
        prod.ask(MODIFY, Engine="valkey", EngineVersion="9.0")


def test_a_serverless_cache_goes_from_redis_to_each_major_version_of_valkey():
    prod = Prod(PAIR)
    name = {"ServerlessCacheName": "easy"}
    prod.call("CreateServerlessCache", Engine="redis", **name)
    for full in ("7.2.6", "8.2.0", "9.1.0"):
        prod.settle()
        prod.call("ModifyServerlessCache", Engine="valkey", MajorEngineVersion=full[0], **name)
        (cache,) = prod.call("DescribeServerlessCaches")["ServerlessCaches"]
        assert (cache["Engine"], cache["FullEngineVersion"]) == ("valkey", full)


@pytest.mark.parametrize(
    ("asked", "version", "family"), [("6.x", "6.2", "redis6.x"), ("7.x", "7.1", "redis7")]
)
def test_a_major_version_selects_its_newest(asked, version, family):
    assert described(Prod(PAIR | {"EngineVersion": asked})) == {("redis", version, f"default.{family}")}


def test_a_group_of_7_x_can_keep_the_parameter_group_that_0_6_demanded():
    prod, own = Prod(PAIR | {"EngineVersion": "7.x"}), {"CacheParameterGroupName": "own"}
    prod.call("CreateCacheParameterGroup", CacheParameterGroupFamily="redis6.x", Description="", **own)
    prod.ask(MODIFY, **own)
    prod.ask(MODIFY, SnapshotRetentionLimit=1)
    assert prod.group.parameter_group == "own"
