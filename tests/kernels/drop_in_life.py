"""Takes a drop-in through its life, as its owner would. As a script, it runs inside a sandbox."""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from client.ports import free_ports
from deploy.processes import PROC, command_line, identify, is_alive
from tests.support import timings
from tests.support.waiting import wait_until

ROOT = Path(__file__).resolve().parents[2]
PIECE = b"x" * (2 << 20)  # such a value has its own mapping


def grapevine(environment, *words):
    words = [sys.executable, "-m", "deploy.cli", *map(str, words)]
    return subprocess.run(
        words, env=environment, cwd=ROOT, capture_output=True, text=True, timeout=120, check=False
    )


def connect(port):
    return redis.Redis("127.0.0.1", port, socket_timeout=30, retry=Retry(NoBackoff(), 0))


def kill(pid):
    key = identify(pid)
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not is_alive(key), "the end of a killed process")


class DropIn:
    def __init__(self, home, environment):
        self.port, *self.node_ports = free_ports(8)[:3]
        self.directory = home / "cluster"
        self.environment = environment
        self.config = home / "redis.conf"
        self.config.write_text(f"port {self.port}\ndir {home}\nappendonly yes\n")

    def run(self, *words):
        done = grapevine(self.environment, *words, "--dir", self.directory)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}{self.logs()}"
        assert "Traceback" not in done.stderr
        return done.stdout + done.stderr

    def up(self):
        options = ("--config", self.config, "--port", self.node_ports[0], *timings.options())
        return self.run("up", "--detach", "--drop-in", *options)

    def logs(self):
        return "\n".join(f"--- {path}\n{path.read_text()}" for path in self.directory.rglob("*.log"))

    def primary(self):
        """The primary's pid, once its replica is in sync."""

        def find():
            with suppress(redis.ConnectionError), connect(first) as one, connect(second) as other:
                roles = {info["role"]: info for info in (one.info(), other.info())}
                if len(roles) == 2 and roles["slave"]["master_link_status"] == "up":
                    return roles["master"]["process_id"]
            return None

        first, second = self.node_ports
        return wait_until(find, "a primary with its replica", within_s=60, describe=self.logs)

    def processes(self):
        """Found by their command lines, because a failed start records none."""
        pids = (int(path.name) for path in PROC.glob("[0-9]*"))
        return [pid for pid in pids if any(str(self.directory) in word for word in command_line(pid))]

    def check_data(self):
        with connect(self.port) as client:
            assert client.mget("small", "large") == [b"1", PIECE * 3]
            assert client.rpush("jobs", "job") == 1
            assert client.brpop("jobs") == (b"jobs", b"job")

    def write_and_save(self, *, runs_scripts):
        with connect(self.port) as client:
            assert client.incr("small") == 1
            for _ in range(3):
                client.append("large", PIECE)
            if runs_scripts:
                assert client.eval("return redis.call('GET', KEYS[1])", 1, "small") == b"1"

            assert client.wait(1, 20_000) == 1
            assert client.info("everything")["used_memory_rss"] > 0
            assert client.save()
        assert next(self.directory.glob("node-*/dump.rdb")).read_bytes().startswith(b"REDIS")

    def lose_launcher(self):
        """The next launcher has no record of the processes, and must find them by their locks."""
        path = self.directory / "cluster.json"
        kill(json.loads(path.read_text())["launcher"]["pid"])
        record = json.loads(path.read_text())
        assert record["started"]
        path.write_text(json.dumps(record | {"started": []}))


def live(home, environment, *, is_short=False, runs_scripts=True):
    """Raises AssertionError if a step fails. No process outlives it."""
    drop_in = DropIn(home, environment)
    try:
        assert ("scripts will fail" not in drop_in.up()) == runs_scripts
        drop_in.write_and_save(runs_scripts=runs_scripts)

        kill(drop_in.primary())
        drop_in.primary()
        drop_in.check_data()

        if not is_short:
            drop_in.run("status")
            drop_in.run("restart", "--yes")
            drop_in.check_data()

            drop_in.lose_launcher()
            assert "3 running processes" in drop_in.up()
            kill(drop_in.primary())
            drop_in.primary()

            drop_in.run("down")
            drop_in.up()
            drop_in.check_data()

        drop_in.run("down")
        wait_until(lambda: not drop_in.processes(), "the end of all processes")
        assert "Traceback" not in drop_in.logs(), drop_in.logs()
    finally:
        for pid in sorted(drop_in.processes()):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


if __name__ == "__main__":
    timings.is_patient = True
    live(Path(sys.argv[1]), os.environ)
