"""A correction of the machine's clock counts at once, and a wrong jump deletes no key."""

import time
from contextlib import ExitStack

import pytest
import redis

from client.ports import free_ports
from node.lifecycle.clock_jumps import Jump, reason_to_follow
from tests.cluster.local import grapevine, process
from tests.support.certificates import Authority
from tests.support.shifted_clock import ShiftedClock
from tests.support.tiering import is_cold, tiering
from tests.support.waiting import wait_until

HOUR_S, HOUR_MS = 3_600, 3_600_000
PASSWORD = "secret"


@pytest.mark.parametrize("offset_ms", [2 * HOUR_MS, -2 * HOUR_MS, 2_000, -50 * 8760 * HOUR_MS])
@pytest.mark.parametrize("at_boot", [False, True])
@pytest.mark.parametrize("has_ttls", [False, True])
def test_what_counts_as_a_correction(offset_ms, at_boot, has_ttls):
    def follows(*others_ms):
        return bool(reason_to_follow(Jump(offset_ms, at_boot, has_ttls, others_ms)))

    assert follows(20)
    assert follows(-20, 20, offset_ms)
    assert not follows(offset_ms + 20)
    assert not follows(20, offset_ms)
    assert follows() == (not has_ttls or (at_boot and offset_ms != -2 * HOUR_MS))


class Machine:
    """A node whose time of day the test shifts."""

    def __init__(self, stack, place, shift_s, *words):
        self.port = free_ports(1).start
        self.clock, self._log = ShiftedClock(place, shift_s), place / f"{self.port}.log"
        words += ("--requirepass", PASSWORD, "--masterauth", PASSWORD, "--dir", str(place / str(self.port)))
        with pytest.MonkeyPatch.context() as patch:
            for name, value in self.clock.environment().items():
                patch.setenv(name, value)
            stack.enter_context(process("node", "--port", str(self.port), *words, log=self._log))
        client = redis.Redis(port=self.port, password=PASSWORD, socket_timeout=60, retry=None)
        self.client = stack.enter_context(client)
        self.wait_for_log("ready")

    def wait_for_log(self, text):
        wait_until(lambda: text in self._log.read_text(), describe=self._log.read_text)

    def has_the_right_time(self):
        self.client.set("at", 1, exat=int(time.time()) + 600)
        return 300 < self.client.ttl("at") <= 600


@pytest.mark.extended
def test_a_standalone_node_forgets_the_time_of_its_start_and_keeps_its_ttls(tmp_path):
    with ExitStack() as stack:
        node = Machine(stack, tmp_path, 2 * HOUR_S)
        node.client.set("session", 1, ex=HOUR_S)
        node.clock.shift(0)
        node.wait_for_log("started with a wrong time")
        assert node.has_the_right_time()
        node.clock.shift(2 * HOUR_S)
        node.wait_for_log("follows slowly")
        assert node.client.exists("session", "at") == 2
        assert node.client.info("server")["grapevine_clock_offset_ms"] < -HOUR_MS


@pytest.mark.extended
def test_a_step_back_puts_off_no_flush_of_the_aof(tmp_path):
    with ExitStack() as stack:
        # The kernel's clock is behind the node's, as it is after a step back just before a wait.
        node = Machine(stack, tmp_path, 2 * HOUR_S, "--appendonly", "yes", "--appendfsync", "everysec")
        for count in range(3):  # all but the first come before the next flush is due
            node.client.set("key", count)
            assert node.client.waitaof(1, 0, 30_000) == [1, 0]


@pytest.mark.extended
def test_a_step_back_lets_no_hanging_disk_stop_the_node(tmp_path):
    tiered = ("--tiering-dir", str(tmp_path / "tier"), "--tiering-max-bytes", "64mb", "--maxmemory", "16mb")
    with ExitStack() as stack:
        client = Machine(stack, tmp_path, 2 * HOUR_S, *tiered).client
        client.hset("hash", mapping={"n": 7, "text": "cold" * 100})
        for mode in ("yes", "no"):
            client.config_set("debug-tiering", mode)
        assert is_cold(client, "hash")
        client.config_resetstat()
        client.config_set("debug-tiering-delay-ms", HOUR_MS)
        client.execute_command("FT.CREATE", "index", "SCHEMA", "n", "NUMERIC")
        wait_until(lambda: tiering(client)["reads"] > 0, "the index waits for the disk")
        assert tiering(client)["state"] == "ok"
        client.config_set("debug-tiering-delay-ms", 0)


@pytest.mark.extended
def test_a_replica_asks_its_primary_as_it_replicates_from_it(tmp_path):
    authority, tls_port = Authority(tmp_path, "ca"), str(free_ports(1).start)
    certificate, key = authority.vouch("node")
    tls = ("--tls-cert-file", certificate, "--tls-key-file", key, "--tls-ca-cert-file", authority.file)
    with ExitStack() as stack:
        primary = Machine(stack, tmp_path, 0, *tls, "--tls-port", tls_port)
        primary.client.set("session", 1, ex=HOUR_S)
        link = ("--tls-replication", "yes", "--replicaof", "127.0.0.1", tls_port)
        replica = Machine(stack, tmp_path, -2 * HOUR_S, *tls, *link)
        wait_until(lambda: replica.client.info("replication")["master_link_status"] == "up")
        replica.clock.shift(0)
        replica.wait_for_log("other nodes have that time")
        assert replica.client.ttl("session") <= HOUR_S


@pytest.mark.long
def test_members_that_start_ahead_or_behind_lose_no_key_in_a_failover(tmp_path):
    with ExitStack() as stack:
        right = Machine(stack, tmp_path, 0, "--cluster")
        joining = ("--cluster", "--join", f"127.0.0.1:{right.port}")
        wrong = [Machine(stack, tmp_path, each * HOUR_S, *joining) for each in (2, -2)]
        url = f"redis://:{PASSWORD}@127.0.0.1:{right.port}"
        assert grapevine("scale", "--shards", "1", "--replicas", "2", "-u", url).returncode == 0

        def lead(machine):
            if machine.client.role()[0] != b"master":
                machine.client.execute_command("CLUSTER", "FAILOVER")
            wait_until(lambda: machine.client.info("cluster").get("grapevine_has_lease"))
            wait_until(lambda: len(machine.client.info("cluster")["grapevine_in_sync"]) == 3)

        lead(right)
        right.client.set("session", 1, ex=HOUR_S)
        for machine in wrong:
            machine.clock.shift(0)
            machine.wait_for_log("other nodes have that time")
        for machine in wrong:
            lead(machine)
            assert HOUR_S - 600 < machine.client.ttl("session") <= HOUR_S
            assert machine.has_the_right_time()
        for machine in (right, *wrong):  # as one wrong time server would
            machine.clock.shift(2 * HOUR_S)
            machine.wait_for_log("follows slowly")
        lead(right)
        newcomer = Machine(stack, tmp_path, 2 * HOUR_S, *joining)  # it knows only the wrong time
        asked = newcomer.client.info("stats")["total_connections_received"]
        wait_until(lambda: newcomer.client.info("stats")["total_connections_received"] > asked + 2)
        assert right.client.exists("session")
