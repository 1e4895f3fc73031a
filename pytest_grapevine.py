"""The pytest fixtures `grapevine_node` and `grapevine_cluster` (docs/use/testing.md).

pytest loads this module in every project that has Grapevine installed. It therefore imports nothing of
Grapevine, whose packages have names such as `client` and `manage` that an application may use too. A process
of its own (chaos/fixtures/) runs the servers, and stops them when pytest ends in any way.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

import pytest


class GrapevineError(Exception):
    """The server could not be started, or could not do what the test asked."""


class Grapevine:
    """A running node or cluster.

    A method's `key` chooses the shard that holds this key; the default is the first shard. `db` is the
    key's database. For a whole database, it alone chooses the shard. Each fault first calls `heal`, so the
    replicas have all earlier writes. All methods raise GrapevineError if the server fails to recover within a
    minute.

    Attributes:
        host, port: the address for clients, with or without cluster support.
    """

    host = "127.0.0.1"

    def __init__(self, kind: str) -> None:
        self.port = 0
        self._kind = kind
        self._process: subprocess.Popen[str] | None = None

    def __repr__(self) -> str:
        return f"<Grapevine {self._kind} at {self.url}>"

    @property
    def url(self) -> str:
        """`redis://HOST:PORT`."""
        return f"redis://{self.host}:{self.port}"

    def kill_primary(self, key: str | bytes | None = None, *, db: int = 0, wait: bool = True) -> None:
        """Kills a primary with SIGKILL. Its replica takes over; a stand-alone node restarts empty.

        Args:
            wait: return after the recovery. With False, the test runs during the outage.
        """
        self._request("kill", key=_hex(key), db=db)
        if wait:
            self.heal()

    def freeze_primary(
        self, key: str | bytes | None = None, *, db: int = 0, seconds: float | None = None
    ) -> None:
        """Stops a primary with SIGSTOP, and returns at once. Its connections stay open and get no reply.

        Args:
            seconds: how long it stays frozen, more than 0. None: until `heal` or the end of the test.
        Raises:
            ValueError: `seconds` is out of range.
        """
        if seconds is not None and not seconds > 0:
            raise ValueError(f"seconds={seconds}: give more than 0, or None")
        _frozen.add(self)
        self._request("freeze", key=_hex(key), db=db, seconds=seconds)

    def failover(self, key: str | bytes | None = None, *, db: int = 0) -> None:
        """Makes a primary and its replica swap roles without losing a write, and waits until they have.

        Raises:
            GrapevineError: this is a stand-alone node, which has no replica.
        """
        self._request("failover", key=_hex(key), db=db)

    def heal(self) -> None:
        """Thaws a frozen primary, and waits until every node serves and every replica has caught up."""
        self._request("heal")

    def _use(self) -> Grapevine:
        """Provides the server for one test, empty and as it was started."""
        if self._process is None or not self._request("reset"):
            self.close()
            self._start()
        return self

    def _thaw(self) -> None:
        if self._process is not None:
            self._request("thaw")

    def _start(self) -> None:
        # The variable is meant for the user's own servers.
        environment = {name: value for name, value in os.environ.items() if name != "REDISCLI_AUTH"}
        # In a session of its own, so that Ctrl-C does not interrupt its clean-up.
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", "grapevine", "-m", "chaos.fixtures", self._kind, str(os.getpid())],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment, start_new_session=True,
        )  # fmt: skip
        try:
            self.port = self._request("start")
        except GrapevineError:
            self.close()
            raise

    def _request(self, name: str, **arguments: object) -> Any:
        __tracebackhide__ = True
        process = self._process
        if process is None or process.stdin is None or process.stdout is None:
            raise GrapevineError(f"the Grapevine {self._kind} has been stopped")
        try:
            with suppress(BrokenPipeError):  # the empty reply below reports it
                print(json.dumps({"name": name, **arguments}), file=process.stdin, flush=True)
            line = process.stdout.readline()
        except BaseException:  # Ctrl-C or a test's timeout: the late reply would answer the next request
            self.close()
            raise
        if not line:
            self.close()
            raise GrapevineError(f"the process of the Grapevine {self._kind} ended: see the captured stderr")
        reply = json.loads(line)
        if "error" in reply:
            raise GrapevineError(reply["error"])
        return reply["result"]

    def close(self) -> None:
        """Stops all processes and deletes their files. The next test gets a new server."""
        process, self._process = self._process, None
        if process is not None:
            with suppress(BrokenPipeError), process:
                process.terminate()


_frozen: set[Grapevine] = set()  # during the present test, however it has got them


def _hex(key: str | bytes | None) -> str | None:
    return None if key is None else (key.encode() if isinstance(key, str) else key).hex()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown() -> None:
    """Thaws before any fixture is torn down, because the test's own fixtures may need the server for that."""
    while _frozen:
        _frozen.pop()._thaw()


@pytest.fixture(scope="session")
def _grapevine_servers() -> Iterator[dict[str, Grapevine]]:
    with closing(Grapevine("node")) as node, closing(Grapevine("cluster")) as cluster:
        yield {"node": node, "cluster": cluster}


@pytest.fixture
def grapevine_node(_grapevine_servers: dict[str, Grapevine]) -> Grapevine:
    """An empty stand-alone Grapevine node on a free port."""
    return _grapevine_servers["node"]._use()


@pytest.fixture
def grapevine_cluster(_grapevine_servers: dict[str, Grapevine]) -> Grapevine:
    """An empty Grapevine cluster of three shards with a replica each, behind a proxy on a free port."""
    return _grapevine_servers["cluster"]._use()
