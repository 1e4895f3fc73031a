"""What an ordinary cache does beside the checked clients: it is full, keys expire, and replicas are read.

*Pages* have a TTL, and the policy evicts only such keys, so the other clients' keys stay. No checker follows
a single page. Their expiry and eviction move the stream, and copies at one offset must be equal.

An *anchor* is a key that every copy gets before the first fault, and that nobody changes. A replica may be
stale or refuse a read, but it may never say that an anchor does not exist.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.sim.checkers import Violation
from chaos.sim.histories import Key
from client.resp import encode_command
from node.engine.requests.session import Session

if TYPE_CHECKING:
    from chaos.sim.cluster import Cluster
    from chaos.sim.process import Process

STEP_MS: Final = 200
FIRST_PAGES: Final = 120  # more than a node has room for
PAGES_PER_STEP: Final = 4
NAME_BYTES: Final = 100  # so that the deletions of a second outweigh the other clients' writes
PAGE_BYTES: Final = 200
LASTS_MS: Final = ((300, 3_000), (2_000, 8_000), (60_000, 90_000))


class CacheWorkload:
    """Runs from `start` to `stop`.

    Args:
        flushes: an operator flushes the cluster, so no key is certain to exist.
    """

    def __init__(self, cluster: Cluster, *, flushes: bool) -> None:
        self._cluster, self._rng = cluster, cluster.rng("cache")
        self._pages = 0
        self._over = False
        self._anchors = [] if flushes else list(cluster.keys)

    def start(self) -> None:
        """Call it while every shard serves, and all replicas are in sync."""
        self._cluster.foreign_keys = True
        for process in self._running():
            self._write(process, [encode_command(b"SET", _anchor(key), b"1") for key in self._owned(process)])
            self._write_pages(process, FIRST_PAGES)
        self._plan()

    def stop(self) -> None:
        self._over = True

    def _plan(self) -> None:
        self._cluster.events.at(self._cluster.events.now_ms + STEP_MS, self._step)

    def _step(self) -> None:
        if self._over:
            return
        self._cluster.check_digests()
        self._anchors = [key for key in self._anchors if self._is_certain(key)]
        for process in self._running():
            if process.leadership is None:
                self._read_anchors(process)
            else:
                self._write_pages(process, PAGES_PER_STEP)
        self._plan()

    def _running(self) -> list[Process]:
        return [each for each in self._cluster.processes() if not each.machine.paused]

    def _owned(self, process: Process) -> list[Key]:
        return [key for key in self._cluster.keys if process.owner_of(key.slot) == process.id]

    def _write_pages(self, process: Process, count: int) -> None:
        owned, rng, requests = self._owned(process), self._rng, []
        for _ in range(count if owned else 0):
            self._pages += 1
            name = (b"{%b}page:%d" % (rng.choice(owned).name, self._pages)).ljust(NAME_BYTES, b".")
            lasts_ms = rng.randint(*rng.choice(LASTS_MS))
            requests.append(encode_command(b"SET", name, b"p" * PAGE_BYTES, b"PX", b"%d" % lasts_ms))
        self._write(process, requests)

    def _write(self, process: Process, requests: list[bytes]) -> None:
        """Sends a pipeline, and does not wait for the replies."""
        if requests:
            here, there = self._cluster.connect_at_once(process)
            there.on_message(b"".join(requests))
            here.close()

    def _is_certain(self, key: Key) -> bool:
        """False once a primary lacks the anchor, which the other checkers judge, or its slot is divided."""
        cluster = self._cluster
        if cluster.operator is not None and cluster.operator.is_divided(key.slot):
            return False
        leaders = (each for each in cluster.processes() if each.leadership is not None)
        owners = (each for each in leaders if each.owner_of(key.slot) == each.id)
        return all(each.node.engine.keyspace.exists(0, _anchor(key)) for each in owners)

    def _read_anchors(self, process: Process) -> None:
        process.node.update_time()
        if process.node.engine.paused:
            return
        session = Session(process.node.engine)
        session.feed(encode_command(b"READONLY"))
        for key in self._anchors:
            if session.feed(encode_command(b"GET", _anchor(key))) == b"$-1\r\n":
                raise Violation(f"replica-reads: {process.life} answers for slot {key.slot} without its keys")


def _anchor(like: Key) -> bytes:
    return b"{%b}anchor" % like.name
