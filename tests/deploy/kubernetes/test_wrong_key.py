"""Each kind of member restarts with keys that cut it off the bus. It must say so, and must not be ready."""

import re
import time

import pytest

from tests.deploy.kubernetes.loopback_pods import LoopbackPods

pytestmark = [pytest.mark.slow, pytest.mark.long]

OLD, NEW = "01" * 32, "02" * 32
ROUTER = 3
WATCH_S = 4  # longer than the wait to vote after a restart
KEYRINGS = {  # of the others, and of the one that restarts
    "other": ([OLD], [NEW]),
    "none": ([OLD], ["none"]),
    "only-one": (["none"], [NEW]),
    "unheard": ([OLD], [NEW, OLD]),
    "deaf": ([NEW, OLD], [OLD]),
}


@pytest.mark.parametrize("keyrings", KEYRINGS)
def test_a_member_off_the_bus_is_not_ready(tmp_path, keyrings):
    right, wrong = KEYRINGS[keyrings]
    keys = tmp_path / "gossip.keys"
    keys.touch(0o600)

    def start(number, keyring):
        keys.write_text("\n".join(keyring))
        pods.start(number, kind="router" if number == ROUTER else "node")

    def has_warned(number, log):
        """All pods share the log. Only the one with the wrong key names the others' addresses."""
        senders = set(re.findall(r"dropped a message from ([\d.]+):.*different gossip keys", log))
        return senders & {pods.host(each) for each in range(4) if each != number}

    with LoopbackPods(tmp_path, 2, f"gossip-key-file={keys}") as pods:
        for number in range(4):
            start(number, right)
        pods.wait(lambda: all(pods.page(number, "readyz") for number in range(4)), "all are ready")
        replica = next(each for each in range(3) if each != pods.wait_in_sync())

        for number in (replica, ROUTER):
            pods.kill(number)
            log_start = len(pods.log())
            start(number, wrong)
            pods.wait(lambda n=number: pods.page(n, "healthz"), "it runs")
            end_s = time.monotonic() + WATCH_S
            while time.monotonic() < end_s:
                assert not pods.page(number, "readyz"), pods.log()
                time.sleep(0.1)
            pods.wait(lambda n=number, at=log_start: has_warned(n, pods.log()[at:]), "its own warning")

            pods.kill(number)
            start(number, right)
            pods.wait(lambda n=number: pods.page(n, "readyz"), "it is ready again")
