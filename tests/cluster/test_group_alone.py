"""A group without cluster mode that has lost what it needs: clear answers, and never a second primary."""

import signal
import time
from pathlib import Path

import pytest
import redis
from redis.exceptions import ResponseError
from redis.sentinel import MasterNotFoundError, Sentinel

from deploy.processes import identify, send_signal
from tests.cluster.group import running_group
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]


@pytest.mark.alone
def test_without_replicas_and_then_without_a_majority(tmp_path: Path) -> None:
    with running_group(tmp_path, "--no-restart", "--set", "cluster-node-timeout=4000", replicas=1) as group:
        replica = identify(int(group.info(group.reader)["process_id"]))
        assert replica is not None
        send_signal(replica, signal.SIGKILL)
        wait_until(lambda: group.info(group.reader)["role"] == "master", "the primary has the readers")
        watch = Sentinel([("127.0.0.1", group.sentinel)], socket_timeout=5)
        asked = watch.sentinels[0]
        wait_until(
            lambda: asked.sentinel_slaves("mymaster")[0]["is_sdown"], "the replica is known to be dead"
        )
        assert asked.execute_command("SENTINEL", "CKQUORUM", "mymaster").startswith(b"OK 2 usable")
        with pytest.raises(ResponseError, match="No suitable replica to promote"):
            asked.execute_command("SENTINEL", "FAILOVER", "mymaster")
        with pytest.raises(ResponseError, match="No such master with that name"):
            asked.sentinel_master("shop")

        group.hurt_primary(signal.SIGKILL)
        wait_until(lambda: _misses_majority(asked), "the router misses the majority")
        began_s = time.monotonic()
        with (
            group.client(group.primary, retry=None) as client,
            pytest.raises(ResponseError, match="majority"),
        ):
            client.set("a", 1)
        assert time.monotonic() - began_s < 8
        with pytest.raises(MasterNotFoundError):
            watch.discover_master("mymaster")
        assert asked.sentinel_master("mymaster")["is_odown"]
        asked.close()


def _misses_majority(asked: redis.Redis) -> bool:
    try:
        asked.execute_command("SENTINEL", "CKQUORUM", "mymaster")
    except ResponseError as error:
        return "NOQUORUM" in str(error)
    return False
