"""A client that asks a hundred times a second through restarts, and tells how long it has waited."""

import threading
import time
from bisect import bisect_left
from contextlib import suppress
from itertools import pairwise
from typing import Final, Self

from bench.harness.client import Client, CommandRefused
from bench.harness.load import LoadFailed
from client.resp import encode_command

INTERVAL_S: Final = 0.01


class SteadyClient:
    """Increments one key in its own thread while a `with` block runs. An error counts as waiting.

    Attributes:
        lost: the acknowledged increments that the server has forgotten.
    """

    def __init__(self, port: int, database: int, key: str) -> None:
        self.lost = 0
        self._port = port
        self._select = encode_command("SELECT", database)
        self._key = key.encode()
        self._count = 0
        self._replies_s: list[float] = []
        self._replied = threading.Condition()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def longest_wait_s(self, began_s: float, ended_s: float, within_s: float) -> float:
        """The longest time without a reply, from `began_s` to the first reply after `ended_s`.

        Raises:
            LoadFailed: that reply does not come within `within_s`.
        """
        replies_s = self._replies_s
        with self._replied:
            if not self._replied.wait_for(lambda: replies_s and replies_s[-1] >= ended_s, within_s):
                raise LoadFailed(f"port {self._port} has not answered for {within_s:.0f} s")

        times_s = [began_s, *replies_s[bisect_left(replies_s, began_s) : bisect_left(replies_s, ended_s) + 1]]
        return max(later - earlier for earlier, later in pairwise(times_s))

    def _run(self) -> None:
        while not self._ended.wait(INTERVAL_S):
            with suppress(OSError, CommandRefused), Client(self._port) as client:
                client.ask([self._select])
                while not self._ended.is_set():
                    self._note(client.integer(b"INCR", self._key))
                    self._ended.wait(INTERVAL_S)

    def _note(self, count: int) -> None:
        self.lost += max(0, self._count + 1 - count)
        self._count = count
        with self._replied:
            self._replies_s.append(time.monotonic())
            self._replied.notify_all()
