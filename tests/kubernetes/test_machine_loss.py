"""Each architecture on unevenly used machines, of which each stops in turn. Needs local_cluster.py."""

import json
import time
from contextlib import closing

import pytest

from tests.kubernetes.machines import machines_of
from tests.kubernetes.namespace import Namespace
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

USED_PERCENT = (20, 45, 70)  # of each machine's processors
SMALL = "resources.requests.cpu=50m,router.resources.requests.cpu=50m"
RELEASES = {  # values, and the routers' port for plain clients
    "drop_in": ("dropIn=true", 6379),
    "replication": ("architecture=replication", 6380),
    "proxy": ("architecture=proxy,shards=2", 6379),
    "cluster": ("architecture=cluster", 6378),
}
KEYS = [f"key:{number}" for number in range(12)]  # some on each shard


@pytest.fixture
def space(kubeconfig, tmp_path):
    if not machines_of(kubeconfig):
        pytest.skip("these tests stop machines, so they need the cluster of local_cluster.py")
    with closing(Namespace(kubeconfig, tmp_path)) as made:
        yield made


def use_unevenly(space):
    for machine, percent in zip(machines_of(space.kubeconfig), USED_PERCENT, strict=True):
        cores = int(space.kubectl("get", "node", machine.name, "-o", "jsonpath={.status.allocatable.cpu}"))
        space.occupy(machine.name, cpu=f"{cores * percent * 10}m")


def router_beside(space, machine):
    chosen = (
        "--selector=app.kubernetes.io/component=router",
        f"--field-selector=spec.nodeName!={machine.name}",
    )
    return space.kubectl("get", "pods", *chosen, "-o", "jsonpath={.items[0].metadata.name}")


def write_all(space, router, port, value):
    """Returns the keys' former values, once each shard has taken a write."""
    ask = f"timeout 5 redis-cli -p {port}"
    read = f'until old=$({ask} -e get $key); do sleep 0.2; done; echo "$old"'
    write = f'until [ "$({ask} set $key {value})" = OK ]; do sleep 0.2; done'
    line = f"for key in {' '.join(KEYS)}; do {read}; {write}; done"
    return space.kubectl("exec", router, "--", "sh", "-c", line, within_s=30).splitlines()


def wait_for_new_pods(space):
    """The router of a lost machine has been deleted. It may serve again for some seconds before it ends."""
    ending = ("get", "pods", "-o", "jsonpath={..deletionTimestamp}")
    wait_until(
        lambda: not space.kubectl(*ending), "the end of that pod", within_s=120, describe=space.troubles
    )
    space.wait_ready()


def wait_healthy(space, router):
    def is_healthy():
        time.sleep(1)
        status = (
            "report=$(grapevine status --port 6379) && echo $report | grep -q 'machine? yes: any one of 3'"
        )
        return space.succeeds("exec", router, "--", "sh", "-c", status)

    wait_until(is_healthy, "a healthy cluster", within_s=240, describe=space.troubles)


@pytest.mark.parametrize("release", RELEASES)
def test_each_machine_can_stop(space, release):
    values, port = RELEASES[release]
    use_unevenly(space)
    space.install(SMALL, values)
    space.wait_ready()
    wait_healthy(space, "grapevine-router-0")
    said = space.helm_test()
    assert "can I lose a machine? yes" in said
    assert "can I lose a zone? yes" in said

    written = "first"
    write_all(space, "grapevine-router-0", port, written)
    for machine in machines_of(space.kubeconfig):
        router = router_beside(space, machine)
        with machine.down():
            began_s = time.monotonic()
            assert write_all(space, router, port, machine.name) == [written] * len(KEYS)
            print(
                f"{release} without {machine.name}: all shards serve after {time.monotonic() - began_s:.1f} s"
            )
        written = machine.name
        wait_for_new_pods(space)
        wait_healthy(space, router)


@pytest.mark.parametrize(
    ("machines", "answer"), [(1, "no: all members that answer run on one"), (2, "no: without worker-")]
)
def test_fewer_machines_install_and_hear_what_they_cannot_survive(space, machines, answer):
    names = [machine.name for machine in machines_of(space.kubeconfig)[:machines]]
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": names}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    notes = space.install(
        "dropIn=true", options=(f"--set-json=affinity.nodeAffinity={json.dumps(required)}",)
    )
    assert "only if its pods fit on three machines" in notes

    space.wait_ready()
    said = space.helm_test()
    assert f"can I lose a machine? {answer}" in said
    assert "can I lose a zone? no" in said
