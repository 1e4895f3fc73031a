"""Real pods that get SIGTERM together."""

import pytest

from tests.deploy.kubernetes.loopback_pods import LoopbackPods

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_a_replica_serves_after_its_primary_and_the_router_have_stopped(tmp_path):
    # The long lease keeps a member on a busy machine from being taken for gone.
    with LoopbackPods(tmp_path, 1, "lease-ms=3000") as pods:

        def start(*numbers):
            for number in numbers:
                pods.start(number, kind="router" if number == 2 else "node")
            pods.wait(lambda: all(pods.page(each, "readyz") for each in range(3)), "ready pods")
            pods.wait(
                lambda: all(pods.call(each, "INFO")["grapevine_voters"] == 3 for each in range(3)),
                "the voters",
            )

        start(0, 1, 2)
        primary = pods.wait_in_sync()
        assert pods.call(primary, "SET", "kept", "1")
        for number in (primary, 2):
            pods.processes[number].terminate()
        assert [pods.processes[number].wait(60) for number in (primary, 2)] == [0, 0]
        assert pods.call(1 - primary, "INFO")["grapevine_voters"] == 1, pods.log()
        assert pods.call(pods.primary(), "GET", "kept") == b"1"
        start(primary, 2)
