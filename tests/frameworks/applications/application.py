"""What the story needs of an application, and the means to run one."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import urllib.request
from abc import ABC, abstractmethod
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final

from tests.support.waiting import wait_until

LIMIT_S: Final = 120
PASSWORD: Final = "only-for-this-test"
# Some programs refuse to run as root. This user owns the same files.
NOT_AS_ROOT: Final = ("unshare", "--map-user=65534", "--map-group=65534")


class Refused(Exception):
    """The application has told its user of a failure."""


class Disconnected(Refused):
    """The failure is a connection that the server has closed."""


class Application(ABC):
    """Its processes end with the namespace.

    Args:
        installed: the copy of its folder, with its packages.
        home: an empty directory for its data and logs.
    """

    unit: str  # what `count_done` counts
    reconnects = True  # otherwise it needs `restart` after any server has closed its connection

    def __init__(self, installed: Path, home: Path) -> None:
        self.installed = installed
        self.home = home
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "LANG": "C.UTF-8"}
        self.headers = {"Content-Type": "application/json"}

    @abstractmethod
    def start(self) -> None:
        """Returns when it takes work."""

    @abstractmethod
    def submit(self, name: str) -> None:
        """Gives it one piece of work, as a user does. Raises Refused."""

    @abstractmethod
    def count_done(self, names: set[str]) -> int:
        """How many of these pieces are done, by its own account."""

    def restart(self) -> None:  # noqa: B027 - most applications keep no such copy
        """Drops its own copy of what it has stored in Redis, and connects again."""

    def run(self, *words: str | Path, text: str = "") -> str:
        """The output of a command with this input. Raises Refused."""
        done = subprocess.run(
            words, input=text, env=self.environment, cwd=self.home, capture_output=True, text=True,
            timeout=LIMIT_S, check=False,
        )  # fmt: skip
        if done.returncode:
            raise Refused(f"{words}: {done.stdout[-1000:]}{done.stderr[-1000:]}")
        return done.stdout

    def spawn(self, log_name: str, *words: str | Path) -> subprocess.Popen[bytes]:
        """Starts a process in the background."""
        with (self.home / f"{log_name}.log").open("ab") as log:
            return subprocess.Popen(
                words, env=self.environment, cwd=self.home, stdout=log, stderr=log, start_new_session=True
            )

    def serve(self, port: int, *words: str | Path) -> subprocess.Popen[bytes]:
        """Starts a server, and waits until it listens."""
        server = self.spawn(str(port), *words)
        wait_until(lambda: listens(port) or server.poll() is not None, f"port {port}", within_s=LIMIT_S)
        assert server.returncode is None, f"{words} has ended"
        return server

    def request(self, port: int, path: str, body: object = None) -> Any:
        """The JSON reply to a GET, or to a POST of `body`. Raises Refused."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, self.headers)
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with without_proxy.open(request, timeout=LIMIT_S) as reply:
                return json.load(reply)
        except (OSError, HTTPException) as error:
            raise Refused(f"{path}: {error}") from None


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
