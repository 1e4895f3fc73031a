"""A group without cluster mode, of real processes on this machine, as a user would start it."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import redis

from client.ports import free_ports
from deploy.processes import ProcessKey, identify, send_signal
from tests.cluster.access import connect
from tests.cluster.local import grapevine, launched
from tests.support.waiting import wait_until


@dataclass
class Group:
    """A running one, by its ports."""

    directory: Path
    nodes: list[int]
    router: int
    primary: int
    reader: int
    sentinel: int

    def client(self, port: int, **options: object) -> redis.Redis:
        return connect(port, socket_timeout=30, **options)

    def up(self, *words: str) -> None:
        done = grapevine("up", "--detach", "--fork", "--dir", str(self.directory), *words)
        assert done.returncode == 0, done.stdout + done.stderr

    def call(self, *words: str) -> object:
        """Asks the first node."""
        with self.client(self.nodes[0]) as client:
            return client.execute_command(*words)

    def info(self, port: int) -> dict[str, object]:
        with self.client(port) as client:
            return client.info()

    def hurt_primary(self, number: signal.Signals) -> tuple[int, ProcessKey]:
        """Signals it; returns its port and who it is."""
        info = self.info(self.primary)
        key = identify(int(info["process_id"]))
        assert key is not None
        assert send_signal(key, number)
        return int(info["tcp_port"]), key

    def whole(self) -> None:
        """Waits until all replicas are there again."""
        wait_until(
            lambda: not self._status().returncode,
            "the group is whole",
            describe=lambda: self._status().stdout,
        )

    def _status(self):
        return grapevine("status", "--port", str(self.router))


@contextmanager
def running_group(directory: Path, *words: str, replicas: int = 2) -> Iterator[Group]:
    """Starts a group detached and ends it, whatever happens. `words`: more options of `grapevine up`."""
    group, options = _on_free_ports(directory, replicas)
    with launched(directory, "--fork", *options, *words):
        yield group


def group_with_a_key(directory: Path, *settings: str, replicas: int = 0) -> Group:
    """Starts a group for a test that stops it by itself."""
    group, options = _on_free_ports(directory, replicas)
    group.up(*options, *(word for each in settings for word in ("--set", each)))
    group.call("SET", "k", "precious")
    return group


def _on_free_ports(directory: Path, replicas: int) -> tuple[Group, list[str]]:
    first, *ports = free_ports(5 + replicas)
    group = Group(directory, [first, *ports[:replicas]], *ports[replicas:])
    options = ["--cluster-mode", "disabled", "--replicas", str(replicas), "--port", str(first)]
    for name in ("router", "primary", "reader", "sentinel"):
        options += [f"--{name}-port", str(getattr(group, name))]
    return group, options
