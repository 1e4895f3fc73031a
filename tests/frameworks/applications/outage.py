"""Workers with their default settings run the next job after all nodes of a drop-in were away for 30 s.

The nodes stall (SIGSTOP), or are killed and come back. The router runs throughout.
Beside redis-server, all four do.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from redis import Redis, RedisError

from chaos.launching import ServerProcess, answers, grapevine
from deploy.local.record import existing_record
from tests.frameworks.applications.application import Application
from tests.frameworks.languages import INSTALLED, command
from tests.support.waiting import wait_until

AWAY_S: Final = 30
RECOVERY_S: Final = 90  # the libraries' pauses between attempts grow during the outage

_CELERY: Final = command("python", "-m", "celery", "--workdir", f"{INSTALLED}/python", "-A", "outage_tasks")
_RQ: Final = command("python", "-m", "rq.cli")
_SIDEKIQ_TASKS: Final = f"{INSTALLED}/ruby/outage_tasks.rb"
_BULLMQ: Final = command("node", f"{INSTALLED}/node/outage_tasks.js")
# The worker's command, and that of a producer. The job creates the directory that stands for {}.
QUEUES: Final = {
    "celery": ([*_CELERY, "worker"], [*_CELERY, "call", "mark", "--args", '["{}"]']),
    "rq": ([*_RQ, "worker"], [*_RQ, "enqueue", "os.mkdir", "{}"]),
    "sidekiq": (["sidekiq", "-r", _SIDEKIQ_TASKS], command("ruby", _SIDEKIQ_TASKS, "{}")),
    "bullmq": (_BULLMQ, [*_BULLMQ, "{}"]),
}


class Worker(Application):
    unit = "jobs"

    def __init__(self, library: str, home: Path) -> None:
        super().__init__(INSTALLED, home)
        self.library = library

    def start(self) -> None:
        self.process = self.spawn(self.library, *QUEUES[self.library][0])

    def submit(self, name: str) -> None:
        self.run(*(word.replace("{}", str(self._mark(name))) for word in QUEUES[self.library][1]))

    def count_done(self, names: set[str]) -> int:
        return sum(self._mark(name).exists() for name in names)

    def _mark(self, name: str) -> Path:
        return self.home / f"{self.library}-{name}"

    def runs(self, name: str) -> bool:
        """Whether it runs one more job, rather than exit."""
        self.submit(name)
        wait_until(
            lambda: self.count_done({name}) or self.process.poll() is not None,
            f"{self.library}'s job {name}",
            within_s=RECOVERY_S,
        )
        return bool(self.count_done({name}))


def _stall(pids: list[int]) -> None:
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    time.sleep(AWAY_S)
    for pid in pids:
        os.kill(pid, signal.SIGCONT)


def _drop_in(home: Path, fault: str) -> Callable[[], None]:
    """Starts the server, and returns its outage."""
    grapevine(["up", "--drop-in", "--detach", "--dir", str(home / "cluster")])
    record = existing_record(home / "cluster")
    nodes = [each.key.pid for each in record.started if each.kind == "node"]
    assert len(nodes) == 2

    def kill() -> None:
        os.kill(record.launcher.pid, signal.SIGSTOP)  # or it restarts them at once
        for pid in nodes:
            os.kill(pid, signal.SIGKILL)
        _stall([record.launcher.pid])

    return kill if fault == "kill" else lambda: _stall(nodes)


def _peer(home: Path, fault: str) -> Callable[[], None]:
    def start() -> ServerProcess:
        server = ServerProcess("redis-server", ["redis-server"], home / "redis.log", cwd=home)
        server.wait_ready(lambda: answers(6379))
        return server

    def kill() -> None:
        server.kill_and_wait()
        time.sleep(AWAY_S)
        start()

    server = start()
    return kill if fault == "kill" else lambda: _stall([server.pid])


def _takes_writes() -> bool:
    try:
        with Redis() as client:
            return client.set("back", "yes")
    except RedisError as error:
        print(f"not back yet: {error!r}", flush=True)
        return False


def story(fault: str, home: Path, mode: str) -> None:
    outage = (_peer if mode == "peer" else _drop_in)(home, fault)
    workers = [Worker(library, home) for library in QUEUES]
    for worker in workers:
        worker.start()
    for worker in workers:
        assert worker.runs("before"), f"{worker.library} has exited"

    outage()
    wait_until(_takes_writes, "the server's return")
    exited = [worker.library for worker in workers if not worker.runs("after")]
    assert not exited, f"exited: {', '.join(exited)}"
