"""A router on an application's host that has just been switched off holds up no setting."""

import signal

import pytest
import redis

from client.ports import free_port
from tests.cluster.local import bus_key_of, process, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

PROXY = "router-mode=proxy"


@pytest.mark.parametrize(
    "command",
    [
        "CONFIG SET slowlog-max-len 50",
        "CONFIG SET masterauth secret",
        "CONFIG SET spread-databases 1",
        "ACL SETUSER reader on >secret",
    ],
)
def test_a_setting_changes_before_gossip_knows_that_the_host_is_off(tmp_path, command):
    with running_cluster(tmp_path / "cluster", shards=1, secured=False, settings=(PROXY,)) as cluster:
        port = free_port()
        words = f"router --port {port} --join 127.0.0.1:{cluster.port} --dir {tmp_path}".split()
        settings = ("--set=router-votes=no", f"--set={PROXY}", bus_key_of(cluster.directory))

        with (
            process(*words, *settings, log=tmp_path / "log") as router,
            redis.Redis(port=cluster.router_port, socket_timeout=20) as client,
        ):
            wait_until(lambda: f":{port}" in str(client.info("everything")), "the router has joined")
            router.send_signal(signal.SIGSTOP)
            try:
                assert client.execute_command(*command.split()) == b"OK"
            finally:
                router.send_signal(signal.SIGCONT)
