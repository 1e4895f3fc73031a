"""A drop-in in one of the containers of container.py."""

import subprocess
from contextlib import contextmanager

import redis

from bench.harness.cgroups import entering, kill_count
from client.ports import free_ports
from deploy.local.spawn import grapevine_argv
from tests.cluster.local import kill_leftovers
from tests.support.container import real_container
from tests.support.waiting import wait_until


class DropIn:
    def __init__(self, container, directory):
        self.container = container
        self.directory = directory
        port, first, *_ = free_ports(8)
        self.node_ports = (first, first + 1)
        self.up = f"up --drop-in --detach --router-port {port} --port {first}"
        self.client = redis.Redis(port=port, socket_timeout=60)

    def run(self, line, status=0):
        done = self.container.grapevine(*line.split(), "--dir", self.directory)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def up_in(self, group):
        words = grapevine_argv([*self.up.split(), "--dir", str(self.directory)])
        return subprocess.run(
            [*entering(group), *words], capture_output=True, text=True, check=False, timeout=300
        )


def has_caught_up(drop_in):
    offsets = set()
    for port in drop_in.node_ports:
        with redis.Redis(port=port) as node:
            offsets.add(node.info("replication")["master_repl_offset"])
    return len(offsets) == 1


@contextmanager
def surviving(drop_in, limit_mb=400):
    """Runs the drop-in in a real container. The block must make the kernel kill nothing."""
    with real_container(limit_mb) as group:
        done = drop_in.up_in(group)
        assert done.returncode == 0, done.stderr
        try:
            drop_in.client.set("kept", 1)
            yield
            assert drop_in.client.get("kept") == b"1"
            wait_until(lambda: has_caught_up(drop_in), "the replica has caught up")
        finally:
            kill_leftovers(drop_in.directory)
        assert kill_count(group) == 0
