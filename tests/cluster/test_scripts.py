"""Scripts and functions on a real cluster: they take long, and reach replicas as what they did."""

import threading

import pytest
from redis.exceptions import ResponseError

from client.topology import Address
from tests.cluster.access import connect
from tests.cluster.local import LocalCluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

SPIN = "local stop = os.clock() + %s while os.clock() < stop do end return redis.call('INCR', KEYS[1])"


def slot_owner(cluster: LocalCluster, key: str) -> Address:
    with cluster.client() as client:
        node = client.get_node_from_key(key)
        assert node is not None
        return Address(node.host, node.port)


def replicas_of(cluster: LocalCluster, primary: Address) -> list[int]:
    return [
        port
        for port in cluster.ports
        if cluster.node(port).info("replication").get("master_port") == primary.port
    ]


@pytest.mark.failure_detection
@pytest.mark.long
def test_a_script_of_three_seconds_causes_no_failover(own_cluster: LocalCluster) -> None:
    cluster = own_cluster
    before = cluster.primaries()
    owner = slot_owner(cluster, "long")
    others = [port for port in cluster.ports if port != owner.port]
    answers: list[object] = []

    def run() -> None:
        with connect(owner.port, socket_timeout=30) as client:
            answers.append(client.eval(SPIN % 3, 1, "long"))

    script = threading.Thread(target=run)
    script.start()
    while script.is_alive():
        for port in others:
            flags = [node["flags"] for node in cluster.node(port).execute_command("CLUSTER NODES").values()]
            assert not [each for each in flags if "fail" in each], flags
        script.join(0.1)
    assert answers == [1]
    assert cluster.primaries() == before


def test_replicas_have_functions_and_what_scripts_did(cluster: LocalCluster) -> None:
    owner = slot_owner(cluster, "done")
    primary = cluster.node(owner.port)
    primary.function_load(
        "#!lua name=mine\nredis.register_function('put', function(keys, args)"
        " return redis.call('SET', keys[1], args[1] .. math.random(1000)) end)\n"
        "redis.register_function{function_name = 'look', flags = {'no-writes'},"
        " callback = function(keys) return redis.call('GET', keys[1]) end}",
        replace=True,
    )
    assert primary.fcall("put", 1, "done", "x") == b"OK"
    assert primary.eval("redis.call('APPEND', KEYS[1], redis.call('TIME')[1])", 1, "done") is None
    (port,) = replicas_of(cluster, owner)
    replica = cluster.node(port)
    replica.readonly()
    wait_until(lambda: replica.get("done") == primary.get("done"), "the replica has what the script wrote")
    assert replica.function_list() == primary.function_list()
    assert replica.fcall_ro("look", 1, "done") == primary.get("done")


def test_keys_of_other_slots_are_refused(cluster: LocalCluster) -> None:
    owner = slot_owner(cluster, "{own}key")
    names = [f"name:{number}" for number in range(50)]
    near = next(name for name in names if slot_owner(cluster, name) == owner)
    far = next(name for name in names if slot_owner(cluster, name) != owner)
    read = "return redis.call('GET', ARGV[1])"
    with cluster.client() as client:
        assert client.eval("return redis.call('SET', ARGV[1], 'x')", 1, "{own}key", "{own}other") == b"OK"
        assert client.eval(read, 1, "{own}key", near) is None
        with pytest.raises(ResponseError, match="non local key"):
            client.eval(read, 1, "{own}key", far)
        with pytest.raises(ResponseError, match="do not hash to the same slot"):
            client.eval(f"#!lua\n{read}", 1, "{own}key", near)
