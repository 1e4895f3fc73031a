"""`enable-cluster` meets every fault at every step, on a new group each time, while a client writes.

`make suite NAME=interruptions` runs this file. Its name keeps it out of the other runs.
"""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from threading import Event

import pytest
import redis

from chaos.lifecycle.interruption import FAULTS, HIT, Interruption
from deploy.local.record import read_record
from tests.cluster.access import connect
from tests.cluster.group import group_with_a_key
from tests.cluster.local import HERE, grapevine, kill_leftovers
from tests.support.waiting import wait_until


def write(group, ended):
    """Returns the acknowledged keys."""
    keys = ["k"]
    for number in count():
        if ended.wait(0.02):
            break
        with suppress(redis.RedisError), connect(group.primary) as client:
            client.set(f"{{k}}{number}", "precious")
            keys.append(f"{{k}}{number}")
    return keys


def check(group, keys):
    """Every node has cluster mode and every key."""

    def is_whole(port):
        with suppress(redis.ConnectionError), connect(port, single_connection_client=True) as client:
            assert client.info("cluster")["cluster_enabled"] == 1
            with suppress(redis.ResponseError):  # until the node knows its shard
                client.execute_command("READONLY")
                return client.mget(keys) == [b"precious"] * len(keys)
        return False

    wait_until(lambda: is_whole(group.nodes[0]) and is_whole(group.nodes[1]), "both nodes have all keys")


def interrupt(directory, fault, step):
    """Returns whether the command has that step."""
    group = group_with_a_key(
        directory, "appendonly=yes", "write-durability=fsync", "write-quorum=1", replicas=1
    )
    group.call("SAVE")  # so that there is a snapshot to renew
    words, ended = ("enable-cluster", "--dir", str(group.directory), "--yes"), Event()
    (victim,) = [each.key.pid for each in read_record(directory).started if each.port == group.nodes[0]]
    with ThreadPoolExecutor() as pool:
        written = pool.submit(write, group, ended)
        try:
            line = [*Interruption(fault, step, victim).program(), *words]
            first = done = subprocess.run(line, cwd=HERE, capture_output=True, text=True, check=False)
            assert "Traceback" not in first.stderr, first.stderr
            if first.returncode:
                done = grapevine(*words)
            assert done.returncode == 0, (step, first.stdout, first.stderr, done.stderr)
        finally:
            ended.set()
    assert len(written.result()) > 1, "no write was acknowledged"
    check(group, written.result())
    assert grapevine("down", "--dir", str(group.directory)).returncode == 0
    group.up()
    check(group, written.result())
    return HIT in first.stdout


@pytest.mark.parametrize("fault", FAULTS)
def test_enable_cluster_succeeds_or_finishes_when_it_runs_again(tmp_path, fault):
    for step in count(1):
        try:
            if not interrupt(tmp_path / str(step), fault, step):
                break
        finally:
            kill_leftovers(tmp_path / str(step))
    assert step > 5
