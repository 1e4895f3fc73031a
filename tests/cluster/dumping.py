"""A drop-in whose data is the name of a day, and the dumps of such data."""

import shutil
import subprocess
from pathlib import Path

from redis import Redis

from client.ports import free_ports
from deploy.local.adoption import find_running
from deploy.local.record import existing_record
from deploy.processes import is_alive, send_signal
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
        self.marker = home / "dump.rdb.taken-over"
        self.original = dump_of_redis(self.old_dump, "move")
        self.configure()

    def configure(self, *lines):
        (self.home / "redis.conf").write_text(
            "\n".join([f"port {self.port}", f"dir {self.home}", *lines, ""])
        )

    @property
    def words(self):
        return ("up", "--drop-in", "--config", str(self.home / "redis.conf"), "--port", str(self.node_port))

    def run(self, *words):
        return grapevine(*words, "--dir", str(self.directory))

    def up(self, *options):
        return self.run(*self.words, "--detach", "--fork", *options)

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

    def refusal(self, *options):
        """The message of a start that must refuse, and change no data."""
        before = self._data()
        done = self.up(*options)
        assert done.returncode == 1, done.stdout + done.stderr
        assert self._data() == before
        return " ".join(done.stderr.split())

    def _data(self):
        files = (each for end in ("rdb", "aof") for each in self.home.rglob(f"*.{end}*"))
        return {each: each.read_bytes() for each in files if each.is_file()}
