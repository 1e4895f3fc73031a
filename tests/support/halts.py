"""Feeds a session so that it halts at every checkpoint, while other clients try to get in."""

import itertools
import socket
import weakref

from node.engine.memory.checkpoints import Job, set_debug_halts
from node.engine.requests.session import Session
from node.engine.scripts.long_work import LongWork
from tests.support.protocol import request
from tests.support.waiting import wait_until

WHILE_HALTED = (
    "PING", "INFO everything", "CLIENT LIST", "ECHO a", "TIME", "SELECT 0", "HELLO 2", "CLIENT INFO",
    "FUNCTION STATS", "SLOWLOG GET", "CONFIG GET max*", "UNWATCH", "RESET",
)  # fmt: skip


class Intruders:
    """Two clients of `ours`. In each halt one sends a command without data. The other's FLUSHALL waits.

    Attributes:
        halt_count: so far.
    """

    def __init__(self, ours):
        self._ours, self._lines = ours, itertools.cycle(WHILE_HALTED)
        self.halt_count = 0
        wait_until(ours.pump.measure_ticks)
        self._asking, self._flushing = self._connect(), self._connect()
        self._flushing.send(request([b"FLUSHALL"]))

    def _connect(self):
        near, far = socket.socketpair()
        near.setblocking(False)
        far.setblocking(False)
        self._ours.pump.adopt(far.detach(), Session(self._ours.engine, address="127.0.0.1:3"))
        weakref.finalize(self, near.close)
        return near

    def feed(self, session, data):
        """As `session.feed`. The pump has turns only during the halts, so FLUSHALL never runs."""
        turns = LongWork(self._ours.pump)
        set_debug_halts(1)
        try:
            job = Job(lambda: session.feed(data))
            while turns.halted:
                self.halt_count += 1
                if not self._unanswered():
                    self._asking.send(request(next(self._lines).encode().split()))
                turns.run(0, 0)
            assert not _received(self._flushing)
            return job.result()
        finally:
            set_debug_halts(0)
            turns.close()

    def _unanswered(self):
        """Nobody is served beside a script."""
        reply = _received(self._asking)
        assert not reply.startswith(b"-"), reply
        return not reply and self.halt_count > 1


def _received(connection):
    try:
        return connection.recv(1 << 20)
    except BlockingIOError:
        return b""
