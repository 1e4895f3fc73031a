"""Takes one application through a kill, a restart and a scale, and counts the work that it has done.

    python -m tests.frameworks.applications NAME INSTALLED MODE

The names `stall` and `kill` run outage.py instead, and `spring` runs spring.py.
It uses the usual ports, so `make frameworks` runs it in namespaces of its own, with only loopback.
"""

from __future__ import annotations

import os
import signal
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from redis import Redis

from chaos.launching import grapevine
from deploy.processes import identify
from tests.frameworks.applications import outage, spring
from tests.frameworks.applications.application import Application, Disconnected
from tests.frameworks.applications.gitea import Gitea
from tests.frameworks.applications.mediawiki import MediaWiki
from tests.frameworks.applications.ray import Ray
from tests.frameworks.applications.rspamd import Rspamd
from tests.frameworks.applications.search_stacks import STACKS, SearchStack
from tests.frameworks.applications.synapse import Synapse
from tests.support.waiting import wait_until

APPLICATIONS: Final[dict[str, type[Application]]] = {
    "mediawiki": MediaWiki, "rspamd": Rspamd, "gitea": Gitea, "synapse": Synapse, "ray": Ray,
}  # fmt: skip
PACE_S: Final = 0.1


class User:
    """Submits work, and remembers what the application has accepted."""

    def __init__(self, application: Application) -> None:
        self._application = application
        self._names = (f"work{number}" for number in count())
        self.accepted: set[str] = set()

    def submit(self) -> None:
        name = next(self._names)
        self._application.submit(name)
        self.accepted.add(name)

    def work_during(self, operation: Callable[[], object], closes_connections: bool = False) -> None:
        """A request can cross a server's close. Then one piece of work fails, and is not accepted."""
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(operation)
            while wait([running], PACE_S).not_done:
                try:
                    self.submit()
                except Disconnected as error:
                    if not closes_connections:
                        raise
                    closes_connections = False
                    print(error, flush=True)
            running.result()

    def check(self, step: str) -> None:
        """The application takes more work, and finishes all that it has accepted."""
        self.submit()
        application, accepted = self._application, self.accepted
        wait_until(
            lambda: application.count_done(accepted) == len(accepted),
            f"{len(accepted)} {application.unit} after the {step}",
            describe=lambda: application.count_done(accepted),
        )
        print(f"{step}: {len(accepted)} {application.unit}", flush=True)


def on_drop_in(application: Application, user: User) -> None:
    cluster = ("--dir", str(application.home / "cluster"))
    grapevine(["up", "--drop-in", "--detach", *cluster])
    application.start()
    user.check("start")

    user.submit()  # it may still be queued
    _kill_primary()
    user.check("kill")

    if application.reconnects:
        user.work_during(lambda: _restart(cluster), closes_connections=True)
    else:
        _restart(cluster)
        application.restart()
    user.check("restart")

    user.work_during(lambda: grapevine(["scale", "--shards", "3", *cluster]))
    application.restart()
    user.check("scale")


def on_peer(application: Application, user: User) -> None:
    """One Redis has only the restart, in which it serves nobody."""
    server = application.serve(6379, "redis-server")
    application.start()
    user.check("start")

    server.terminate()
    server.wait()
    application.serve(6379, "redis-server")
    application.restart()
    user.check("restart")


def _kill_primary() -> None:
    """Lets the replica catch up first, because replication is asynchronous.

    Returns when the process is gone. A write that still reached it would close its client's connection.
    """
    with Redis(port=7000) as primary, Redis(port=7001) as replica:
        info = primary.info()
        assert info["role"] == "master"
        wait_until(lambda: replica.info()["slave_repl_offset"] >= info["master_repl_offset"])
    os.kill(info["process_id"], signal.SIGKILL)
    wait_until(lambda: identify(info["process_id"]) is None, "the primary's end")


def _restart(cluster: tuple[str, str]) -> None:
    with Redis(port=7001) as primary:
        wait_until(lambda: primary.info().get("slave0", {}).get("state") == "online", "the killed node")
    grapevine(["restart", *cluster])


def _tell(name: str, installed: Path, home: Path, mode: str) -> None:
    if name in ("stall", "kill"):
        outage.story(name, home, mode)
    elif name == "spring":
        spring.story(home)
    else:
        make = partial(SearchStack, STACKS[name][1]) if name in STACKS else APPLICATIONS[name]
        application = make(installed, home)
        story = on_peer if mode == "peer" else on_drop_in
        story(application, User(application))


def main(name: str, installed: str, mode: str) -> None:
    if os.getppid() != 1:
        raise SystemExit("this needs namespaces of its own: run it by make frameworks")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        try:
            _tell(name, Path(installed), Path(home), mode)
        except BaseException:
            for log in Path(home).glob("*.log"):
                print(f"--- {log.name}\n{log.read_text(errors='replace')[-1500:]}", flush=True)
            raise


if __name__ == "__main__":
    main(*sys.argv[1:])
