"""A drop-in whose data is the name of a day, and the dumps of such data."""

import shlex
import shutil
import subprocess
from pathlib import Path

from redis import Redis

from client.ports import free_ports
from deploy.local.adoption import find_running
from deploy.local.processes import is_alive, send_signal
from deploy.local.record import existing_record
from tests.cluster.asking import ask, last
from tests.cluster.local import grapevine
from tests.support.oracle import RedisServer
from tests.support.redis_files import redis_on
from tests.support.waiting import wait_until

READ = "GET day|SELECT 5|GET day"


def write_day(port, day):
    assert ask(port, f"SET day {day}|SELECT 5|SET day {day}") == ["OK"] * 3


def day_at(port):
    first, _, second = ask(port, READ)
    assert first == second
    return first


def day_in(path):
    with redis_on(path) as port:
        return day_at(port)


def dump_of_redis(path, day):
    with RedisServer() as server:
        write_day(server.port, day)
        shutil.copyfile(Path(last(server.port, "SAVE|CONFIG GET dir")[1], "dump.rdb"), path)
    return path.read_bytes()


class DropIn:
    """It replaces a Redis that has saved the day `move`."""

    def __init__(self, home):
        self.port, self.node_port, *_ = free_ports(8)
        self.home = home
        self.directory = home / "cluster"
        self.old_dump = home / "dump.rdb"
        self.own_dump = self.directory / "for-redis/dump.rdb"
        self.original = dump_of_redis(self.old_dump, "move")
        self.configure()

    def configure(self, *lines):
        (self.home / "redis.conf").write_text(
            "\n".join([f"port {self.port}", f"dir {self.home}", *lines, ""])
        )

    def run(self, *words):
        return grapevine(*words, "--dir", str(self.directory))

    def up(self, *options):
        config = ("--config", str(self.home / "redis.conf"), "--port", str(self.node_port))
        return self.run("up", "--detach", "--fork", "--drop-in", *config, *options)

    def start(self, *options):
        done = self.up(*options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def stop(self):
        done = self.run("down")
        assert done.returncode == 0, done.stderr

    def signal_all(self, number):
        record = existing_record(self.directory)
        keys = [record.launcher, *find_running(record.plan(self.directory), record).values()]
        for key in keys:
            send_signal(key, number)
        wait_until(lambda: not any(map(is_alive, keys)))

    @property
    def snapshots(self):
        return [each / "dump.rdb" for each in sorted(self.directory.glob("node-*"))]

    def has_file_with(self, content):
        return any(each.read_bytes() == content for each in self.home.rglob("*.rdb*"))

    def fetch_dump(self, path):
        subprocess.run(["redis-cli", "-p", str(self.port), "--rdb", path], capture_output=True, check=True)

    def info(self):
        with Redis(port=self.port) as client:
            return client.info("persistence")

    def obey_refusal(self, path):
        """The start must leave this file alone, and name a command that works."""
        content = path.read_bytes()
        refused = self.up()
        assert "run: grapevine" in refused.stderr, refused.stdout + refused.stderr
        assert path.read_bytes() == content
        done = grapevine(*shlex.split(refused.stderr.partition("run: grapevine")[2]), "--detach", "--fork")
        assert done.returncode == 0, done.stderr
