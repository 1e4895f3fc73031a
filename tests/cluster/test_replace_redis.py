"""The steps of docs/start/replace-redis.md, with the redis.conf of real packages."""

import os
import re
import shlex
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest
from redis import Redis

from client.ports import free_ports
from deploy.local.spawn import grapevine_argv
from tests.support.pages import blocks_of, section_of
from tests.support.peers import SYSTEM, needs, program
from tests.support.processes import ServerProcess, has_loaded

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.oracle, needs(SYSTEM, "redis-cli")]

PAGE = "docs/start/replace-redis.md"
DEBIANS_FILE = Path("/etc/redis/redis.conf")


class Home:
    """A copy of a package's redis.conf, with other ports and paths."""

    def __init__(self, directory, peer, *lines):
        self.redis = program(peer)
        original = (
            DEBIANS_FILE if peer == SYSTEM else Path(self.redis).resolve().parents[1] / "etc/redis.conf"
        )
        if not os.access(original, os.R_OK):
            pytest.skip(f"{original} cannot be read")

        self.directory, self.data, self.file = directory, directory / "data", directory / "redis.conf"
        self.port, self.other_port, self.node_port, *_ = free_ports(6)
        self.data.mkdir()
        ours = [f"port {self.port}", f"dir {self.data}", "daemonize no", "logfile log", "pidfile pid", *lines]
        self.file.write_text("\n".join([re.sub(r"(?m)^dir .*", "", original.read_text()), *ours, ""]))

    def here(self, command):
        return command.replace(str(DEBIANS_FILE), str(self.file)).replace("6380", str(self.other_port))

    def words(self, command):
        return grapevine_argv(shlex.split(self.here(command))[1:])

    def run(self, command):
        done = subprocess.run(
            self.words(command), cwd=self.directory, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr

    @contextmanager
    def serving(self, words, port=0):
        port = port or self.port
        with ServerProcess("the server", words, self.directory / f"{port}.log", cwd=self.directory) as server:
            server.wait_ready(lambda: has_loaded(port))
            with Redis(port=port, db=3) as client:
                yield client
            server.terminate()
            assert server.wait(60) == 0

    def node(self):
        (command,) = blocks_of(section_of(PAGE, "Replace Redis"), "sh")
        return self.serving(self.words(command))

    def data_files(self):
        return {
            each: each.read_bytes() for each in self.data.rglob("*") if each.is_file() and each.name != "log"
        }


@pytest.mark.parametrize(("peer", "appendonly"), [(SYSTEM, "no"), ("redis-8.8", "yes")])
def test_a_trial_the_move_and_the_way_back(tmp_path, peer, appendonly):
    home = Home(tmp_path, peer, f"appendonly {appendonly}", "repl-diskless-sync-delay 0")
    copy, start = blocks_of(section_of(PAGE, "Try it first"), "sh")[0].splitlines()

    with home.serving([home.redis, str(home.file)]) as redis:
        redis.incr("starts")
        redis.config_rewrite()
        subprocess.run(
            home.here(copy).replace("-cli", f"-cli -p {home.port}"), shell=True, cwd=tmp_path, check=True
        )
        before = home.data_files()
        with home.serving(home.words(start), home.other_port) as trial:
            assert trial.incr("starts", 100) == 101
        assert home.data_files() == before

    with home.node() as node:
        assert node.incr("starts") == 2
        for command in blocks_of(section_of(PAGE, "Every day"), "sh")[0].splitlines():
            home.run(command.partition("#")[0].replace("6379", str(home.port)))
        home.run(f"grapevine config set timeout=500 --port {home.port}")
        node.config_set("hz", 20)
        node.config_rewrite()

    with home.serving([home.redis, str(home.file)]) as redis:
        assert redis.incr("starts") == 3
        assert redis.config_get("timeout", "hz") == {"timeout": "500", "hz": "20"}


@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_it_grows_into_a_drop_in_after_a_stop(tmp_path, appendonly):
    home = Home(tmp_path, SYSTEM, f"appendonly {appendonly}")
    with home.node() as node:
        node.set("key", "value")
        node.execute_command("NAMESPACE SET jobs PREFIX job: EVICT no")

    home.run(f"grapevine up --drop-in --config {DEBIANS_FILE} --port {home.node_port} --detach")
    try:
        with Redis(port=home.port, db=3) as drop_in:
            assert drop_in.get("key") == b"value"
            assert "jobs" in repr(drop_in.execute_command("NAMESPACE LIST"))
    finally:
        home.run("grapevine down")


def test_a_cluster_takes_its_writes_over_without_a_stop(tmp_path):
    """`grapevine apply` takes the same steps."""
    home = Home(tmp_path, SYSTEM)
    source = f"redis://127.0.0.1:{home.port}"
    with home.node() as node:
        home.run(f"grapevine up --drop-in --router-port {home.other_port} --port {home.node_port} --detach")
        try:
            node.incr("count")
            home.run(f"grapevine follow {source} --dir .cluster")
            node.incr("count")
            home.run(f"grapevine follow {source} --dir .cluster --finish")
            with Redis(port=home.other_port, db=3) as cluster:
                assert cluster.incr("count") == 3
        finally:
            home.run("grapevine down")
