"""One shard of three copies and two routers, each in a network namespace of its own. All five vote."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from bench.harness.writer import Writer
from chaos.hosts import host, inside, set_firewall
from tests.cluster.local import process
from tests.cluster.namespaces import PORT, connect, holds
from tests.support.waiting import wait_until

PRIMARY: Final = 1
REPLICAS: Final = (2, 3)
ROUTERS: Final = (4, 5)
COPIES: Final = (PRIMARY, *REPLICAS)
WRITE_PAUSE_S: Final = 0.02
LIMIT_S: Final = 30


class Write(NamedTuple):
    acknowledged_s: float
    sent_s: float
    node: int
    key: str


@contextmanager
def cut(machine: int, peers: Sequence[int], rules: Sequence[str]) -> Iterator[None]:
    """Firewall rules in the namespace of `machine`, each for every `{peer}`; set and removed in one step."""
    set_firewall(machine, (rule.format(peer=host(peer)) for rule in rules for peer in peers))
    try:
        yield
    finally:
        set_firewall(machine, ())


class Shard:
    """Started and in sync; ended with `stack`. Use it inside the hub's namespace."""

    def __init__(self, stack: ExitStack, directory: Path, *settings: str) -> None:
        self._stack, self._directory, self._settings = stack, directory, settings
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._keys = count()
        self.writes: list[Write] = []
        self.start(PRIMARY)
        self.wait(lambda: self.info(PRIMARY).get("loading") == 0, "the first node answers")
        self.ask(PRIMARY, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        self.start(*REPLICAS, *ROUTERS)
        for number in (*COPIES, *ROUTERS):
            connection = connect(stack, host(number))
            self.wait(partial(holds, connection, "CLUSTER", "INFO", wanted="cluster_voters:5"), "five voters")
        self.wait_whole()

    def start(self, *numbers: int) -> None:
        seed = f"{host(PRIMARY)}:{PORT}"
        for number in numbers:
            home = self._directory / str(number)
            home.mkdir(exist_ok=True)
            words = ["router"] if number in ROUTERS else ["node", "--cluster"]
            words += ["--bind", host(number), "--port", str(PORT), "--dir", str(home), "--join", seed]
            words += ["--replica-of", seed] if number in REPLICAS else []
            words += [f"--set={setting}" for setting in ("protected-mode=no", "save=", *self._settings)]
            with inside(number):
                child = self._stack.enter_context(process(*words, log=home / "log"))
            self._stack.callback(child.kill)  # an ordered end would hand the shard over first
            self._processes[number] = child

    def kill(self, *numbers: int) -> None:
        for number in numbers:
            self._processes[number].kill()
        for number in numbers:
            self._processes[number].wait()

    def ask(self, number: int, *words: str | int) -> Any:
        with redis.Redis(host(number), PORT, socket_timeout=5, retry=Retry(NoBackoff(), 0)) as client:
            return client.execute_command(*words)

    def info(self, number: int) -> dict[str, Any]:
        """Empty while the node starts."""
        try:
            return dict(self.ask(number, "INFO"))
        except redis.ConnectionError, redis.TimeoutError:
            return {}

    def in_sync(self, number: int) -> int:
        """The size of the in-sync set, as that node knows it."""
        return len(str(self.info(number).get("grapevine_in_sync", "")).replace(",", " ").split())

    def links_up(self) -> int:
        return sum(self.info(number).get("master_link_status") == "up" for number in COPIES)

    def wait(self, condition: Any, what: str) -> float:
        """Returns the seconds that it took."""
        began_s = time.monotonic()
        wait_until(condition, what, within_s=LIMIT_S, describe=self.logs)
        return time.monotonic() - began_s

    def wait_whole(self) -> None:
        self.wait(lambda: self.links_up() == 2 and {*map(self.in_sync, COPIES)} == {3}, "three copies")

    def wait_writes(self, more: int) -> float:
        wanted = len(self.writes) + more
        return self.wait(lambda: len(self.writes) >= wanted, "writes are acknowledged")

    def logs(self) -> str:
        return "".join(f"\n--- {n}\n{(self._directory / str(n) / 'log').read_text()[-3000:]}" for n in COPIES)

    @contextmanager
    def writing(self) -> Iterator[None]:
        """One client for each copy writes new keys, from before the block until the shard is whole again."""

        def write(connection: redis.Connection, node: int, _number: int) -> None:
            key, sent_s = f"{{k}}{next(self._keys)}", time.monotonic()
            if holds(connection, "SET", key, 1, wanted="OK"):
                self.writes.append(Write(time.monotonic(), sent_s, node, key))

        with ExitStack() as stack:
            for node in COPIES:
                connection = connect(stack, host(node))
                stack.enter_context(Writer(partial(write, connection, node), every_s=WRITE_PAUSE_S))
            self.wait_writes(50)
            yield
            self.wait_whole()
            self.wait_writes(100)  # an election that the end of a cut sets off would show here

    def longest_gap_s(self) -> float:
        return max(new.acknowledged_s - old.acknowledged_s for old, new in pairwise(sorted(self.writes)))

    def missing(self, writes: Sequence[Write]) -> int:
        """How many of these the present primary lacks."""
        return len(writes) - int(self.ask(max(self.writes).node, "EXISTS", *(each.key for each in writes)))

    def check_one_primary(self) -> None:
        """No node acknowledged a write that was sent after a later primary's first acknowledgement."""
        first_s: dict[int, float] = {}
        for write in sorted(self.writes):
            mine_s = first_s.setdefault(write.node, write.acknowledged_s)
            assert not any(mine_s < other_s < write.sent_s for other_s in first_s.values()), self.logs()
