"""Clients of the Services while a router's machine gets no packets, and after. Needs local_cluster.py."""

import json
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.kubernetes.cluster_client import Waits
from tests.kubernetes.machines import machines_of
from tests.kubernetes.namespace import Namespace
from tests.kubernetes.plain_client import Experience
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

RELEASES = {  # values, the plain clients' Service and port, and the number of the clients' Services
    "cluster": ("shards=2", "grapevine-client", 6378, 1),
    "drop_in": ("dropIn=true", "grapevine-client", 6379, 2),
    "replication": ("architecture=replication", "grapevine-primary", 6379, 3),
}
SMALL = "resources.requests.cpu=50m,router.resources.requests.cpu=50m"
STAYS, LOST = "grapevine-router-0", "grapevine-router-1"
LEAVES_WITHIN_S = 10
AWAY_S = 25  # Kubernetes itself notices after 40 s or more


@pytest.fixture
def space(kubeconfig, tmp_path):
    if not machines_of(kubeconfig):
        pytest.skip("these tests cut machines off, so they need the cluster of local_cluster.py")
    with closing(Namespace(kubeconfig, tmp_path)) as made:
        yield made


def listed(space):
    """The ready pods of each of the clients' Services."""
    chosen = "--selector=app.kubernetes.io/component=router"
    slices = json.loads(space.kubectl("get", "endpointslices", chosen, "-o", "json"))["items"]
    return [
        {end["targetRef"]["name"] for end in each["endpoints"] if end["conditions"]["ready"]}
        for each in slices
    ]


def field_of(space, pod, path):
    return space.kubectl("get", "pod", pod, "-o", f"jsonpath={{{path}}}")


def wait_until_a_machine_may_go(space):
    def may_go():
        time.sleep(1)
        status = "grapevine status --port 6379 | grep -q 'machine? yes'"
        return space.succeeds("exec", STAYS, "--", "sh", "-c", status)

    wait_until(may_go, "voters and copies on three machines", within_s=120, describe=space.troubles)


@pytest.mark.parametrize("release", RELEASES)
def test_a_lost_router_leaves_the_services_and_returns(space, release):
    values, host, port, services = RELEASES[release]
    space.install(SMALL, values)
    space.wait_ready()
    wait_until_a_machine_may_go(space)

    machines = {each.name: each for each in machines_of(space.kubeconfig)}
    machine, uid = machines[field_of(space, LOST, ".spec.nodeName")], field_of(space, STAYS, ".metadata.uid")
    space.start_client(field_of(space, STAYS, ".spec.nodeName"))
    programs = [("plain_client.py", host, str(port))]
    if release == "cluster":
        programs.append(("cluster_client.py", f"redis://{host}:6379", "busy"))

    with ExitStack() as running:
        words = [(space.copy_program(Path(__file__).with_name(file)), *rest) for file, *rest in programs]
        finishes = [running.enter_context(space.running_python(each, "connected")) for each in words]
        assert listed(space) == [{STAYS, LOST}] * services

        with machine.cut_off():
            began = time.time()
            wait_until(
                lambda: listed(space) == [{STAYS}] * services,
                "its removal",
                within_s=AWAY_S,
                describe=space.troubles,
            )
            removed_s = time.time() - began
            time.sleep(max(0, AWAY_S - removed_s))

        wait_until(
            lambda: listed(space) == [{STAYS, LOST}] * services,
            "its return",
            within_s=120,
            describe=space.troubles,
        )
        returned_s = time.time() - began - AWAY_S
        plain, *others = (json.loads(finish()) for finish in finishes)

    seen, cluster_clients = Experience(**plain), [Waits(**each) for each in others]
    last_failure_s = max(seen.failed, default=began) - began
    print(f"\n{release}: out of the Services after {removed_s:.1f} s, back after {returned_s:.0f} s")
    print(f"{len(seen.failed)} of {seen.attempts} new connections failed, the last at {last_failure_s:.1f} s")
    print(f"redis-py waited {seen.longest_s} s at most, and raised {seen.errors}")
    for each in cluster_clients:
        print(f"RedisCluster waited {each.longest_s()} s at most, and raised {each.errors}")

    assert max(removed_s, last_failure_s) < LEAVES_WITHIN_S
    assert seen.longest_s < AWAY_S - 5
    assert field_of(space, STAYS, ".metadata.uid") == uid
    assert not field_of(space, STAYS, ".metadata.deletionTimestamp")
    assert LOST in space.kubectl("get", "events", "--field-selector=reason=RouterLost")
