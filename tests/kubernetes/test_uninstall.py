"""`helm uninstall` in each state in which a terminating pod waits for others."""

import json
import time
from contextlib import closing

import pytest

from tests.kubernetes.namespace import Namespace
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

END_S = 90  # DNS may know the deleted Service for 30 s
FILL = ("sh", "-c", "redis-benchmark -p 6378 -t set -n 20000 -r 9999999 -d 1000 -P 20 -q")  # 20 MB


def surplus_pods_hand_over(space):
    """The shard that stays has no room for the keys, so the others wait for it."""
    space.install("shards=2,allowEviction=true,maxmemory=16mb,config.maxmemory-policy=noeviction")
    space.wait_ready()
    space.kubectl("exec", "grapevine-router-0", "--", *FILL)
    space.upgrade("shards=1")
    space.said("grapevine-3", "cannot leave yet", within_s=120)


def a_step_is_held_back(space):
    space.install("shards=2,replicasPerShard=0,maxmemory=16mb")
    space.wait_ready()
    space.kubectl("exec", "grapevine-router-0", "--", *FILL)
    space.kubectl("patch", "configmap/grapevine", "-p", json.dumps({"data": {"SHARDS": "1"}}))
    space.kubectl("scale", "statefulset/grapevine", "--replicas=1")
    space.said("grapevine-1", "Holds the change back")


def too_few_pods_stay(space):
    space.install("shards=3,replicasPerShard=0")
    space.wait_ready()
    space.kubectl("scale", "statefulset/grapevine", "--replicas=1")
    space.said("grapevine-2", "cannot leave yet")


def the_last_copy_and_a_router_wait(space):
    space.install("dropIn=true")
    space.wait_ready()
    space.upgrade("image.tag=mistyped,image.pullPolicy=Never")
    space.said("grapevine-router-1", "not stopping yet")
    wait_until(lambda: time.sleep(1) or "ErrImage" in space.kubectl("get", "pod", "grapevine-1"), within_s=60)
    space.kubectl("delete", "pod", "grapevine-0", "--wait=false")
    space.said("grapevine-0", "not stopping yet")


STATES = (surplus_pods_hand_over, a_step_is_held_back, too_few_pods_stay, the_last_copy_and_a_router_wait)


@pytest.mark.parametrize("state", STATES, ids=lambda state: state.__name__)
def test_all_pods_end_soon(kubeconfig, tmp_path, state):
    with closing(Namespace(kubeconfig, tmp_path)) as space:
        state(space)

        began_s = time.monotonic()
        space.helm("uninstall", "grapevine")
        wait_until(
            lambda: time.sleep(1) or not space.pods(), "no pod", within_s=END_S, describe=space.troubles
        )
        print(f"{state.__name__}: the last pod ended after {time.monotonic() - began_s:.0f} s")
