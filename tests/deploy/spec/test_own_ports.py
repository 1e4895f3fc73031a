"""The plan and the record of several routers behind the same ports."""

import json
from dataclasses import replace

import pytest

from deploy.local.record import ClusterRecord, read_record, write_record
from deploy.spec.arguments import node_arguments
from deploy.spec.own_ports import with_router_count, with_routers_at_start
from deploy.spec.plan import PlanError
from tests.support.specs import Machine, settings

ONE = ClusterRecord(1, 1, 7000, 6379, settings=settings("http-port=8000", "unixsocket=/run/cache"))
THREE = replace(ONE, own_ports=(6400, 6401, 6402))


def arguments(record, directory):
    plan = record.plan(directory)
    return {each.name: node_arguments(plan, each) for each in plan.processes()}


def test_further_routers_change_no_node_and_take_nothing_from_the_first(tmp_path):
    one, three = arguments(ONE, tmp_path), arguments(THREE, tmp_path)
    first, second, third = (three.pop(f"router-{port}") for port in (6379, 6401, 6402))
    assert first == [*one.pop("router-6379"), "--set", "router-own-port=6400"]
    assert three == one
    assert second[:3] == ["router", "--port", "6379"]
    assert {"router-votes=no", "cluster-port=16401", "http-port=7999"} <= set(second)
    assert {"router-own-port=6402", "http-port=7998"} <= set(third)
    assert "unixsocket=/run/cache" not in second


@pytest.mark.parametrize(("record", "number"), [(ONE, 1), (THREE, 2)])
def test_only_several_routers_need_the_new_format(tmp_path, record, number):
    write_record(tmp_path, record)
    stored = json.loads((tmp_path / "cluster.json").read_text())
    assert (stored["format"], "own_ports" in stored, read_record(tmp_path)) == (number, number == 2, record)


@pytest.mark.parametrize(
    ("record", "count", "text"),
    [
        (ONE, 0, "choose 1 to 32"),
        (ONE, 33, "choose 1 to 32"),
        (replace(ONE, router_port=0), 2, "has no router"),
        (replace(ONE, routers=2), 2, "--threads"),
    ],
)
def test_an_impossible_number_is_refused(tmp_path, record, count, text):
    with pytest.raises(PlanError, match=text):
        with_router_count(record.plan(tmp_path), count, Machine())


def test_up_leaves_the_removal_of_routers_to_scale(tmp_path):
    three = THREE.plan(tmp_path)
    assert with_router_count(three, 2, Machine()).own_ports == (6400, 6401)
    assert with_routers_at_start(three, None, Machine(), runs=False) == three
    with pytest.raises(PlanError, match="grapevine scale --routers 2"):
        with_routers_at_start(three, 2, Machine(), runs=False)


def test_a_lone_router_gives_up_its_own_port_at_the_next_start(tmp_path):
    left = replace(ONE, own_ports=(6400,)).plan(tmp_path)
    assert with_routers_at_start(left, None, Machine(), runs=True) == left
    assert with_routers_at_start(left, None, Machine(), runs=False) == ONE.plan(tmp_path)
