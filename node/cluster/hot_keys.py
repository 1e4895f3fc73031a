"""Detects a primary's hot keys and announces them to its replicas, which then serve reads of them.

The primary samples up to 256 reads ten times a second. A key becomes hot when it makes up a quarter of a full
sample. It stays hot until it almost vanishes from the samples, because the replicas now take most of its
reads. Each announcement lists the keys that a replica may serve, and for how long
(node/engine/requests/hot_keys.pyx).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final

import trio

from node.engine.reports.kept import keep_until_changed, live
from node.engine.requests.hot_keys import hot_word
from node.engine.sockets.pump import boottime_ms

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.requests.engine import Engine
    from node.replication.manager import ReplicationManager

TICK_INTERVAL_MS: Final = 100
SAMPLED_KEYS_MAX: Final = 256
HOT: Final = 64  # reads in a sample: at least 640 a second, and a quarter of all reads
COLD: Final = 4  # low, because five replicas leave the primary only a sixth of the reads
COLD_TICKS: Final = 5  # a key is no longer hot after this many consecutive samples below COLD
KEYS_MAX: Final = 16
KEY_BYTES_MAX: Final = 1 << 10  # longer names are not worth keeping
PAUSE_MS_MIN: Final = 10
WORDS: Final = 5  # announcements per validity period, so that a late one does no harm


class HotKeys:
    """Computes the hot keys from samples of reads. No I/O."""

    def __init__(self) -> None:
        self.cold_ticks: dict[bytes, int] = {}  # in the order in which the keys became hot

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.cold_ticks)

    def __len__(self) -> int:
        return len(self.cold_ticks)

    def tick(self, sampled_keys: Iterable[bytes]) -> None:
        """Processes the keys sampled in the last TICK_INTERVAL_MS, at most SAMPLED_KEYS_MAX."""
        counted = Counter(sampled_keys)

        for key in list(self.cold_ticks):
            ticks = 0 if counted[key] >= COLD else self.cold_ticks[key] + 1
            if ticks < COLD_TICKS:
                self.cold_ticks[key] = ticks
            else:
                del self.cold_ticks[key]

        for key, count in counted.items():
            fits = len(self) < KEYS_MAX and len(key) <= KEY_BYTES_MAX
            if count >= HOT and fits:
                self.cold_ticks.setdefault(key, 0)

    def forget(self) -> None:
        self.cold_ticks.clear()


class HotKeyNews:
    """Announces hot keys to a node's replicas [hot-key-replica-ms]. Start `run` as a task when the node is a
    member.

    Args:
        serves: whether we lead a shard and may answer for it.
    """

    def __init__(
        self, engine: Engine, replication: ReplicationManager, config: Config, serves: Callable[[], bool]
    ) -> None:
        self.keys = HotKeys()
        self._engine = engine
        self._replication = replication
        self._serves = serves
        self._keep_ms = 0
        self._wanted = trio.Event()
        config.on_change("hot-key-replica-ms", lambda _: self._keep(config.integer("hot-key-replica-ms")))

    def _keep(self, keep_ms: int) -> None:
        self._keep_ms = keep_ms
        self._wanted.set()

    def info_fields(self) -> list[tuple[str, object]]:
        """Fields for INFO cluster."""
        keep_until_changed(self.keys, self.keys.cold_ticks)
        return [
            ("grapevine_hot_keys", len(self.keys)),
            ("grapevine_hot_key_answers", live(getattr, self._engine.observer, "answered")),
        ]

    async def run(self) -> None:
        """Samples reads and announces hot keys until cancelled."""
        tick_ms = 0
        while True:
            if not self._keep_ms or not self._has_helpers:
                self._rest()
                # Nothing tells us of a new replica, so we poll for one. The parameter has an event.
                with trio.move_on_after(TICK_INTERVAL_MS / 1000 if self._keep_ms else float("inf")):
                    self._wanted = trio.Event()
                    await self._wanted.wait()
                continue

            now_ms = boottime_ms()
            if now_ms - tick_ms >= TICK_INTERVAL_MS:
                tick_ms = now_ms
                self.keys.tick(self._engine.observer.sample_keys(SAMPLED_KEYS_MAX))

            # The announcement travels in the stream, so a replica that reads it has all earlier writes.
            if self.keys:
                word = hot_word(list(self.keys), self._engine.now_ms, self._keep_ms)
                self._engine.effects.append(0, [b"PING", word])
                self._replication.pump.interrupt()

            pause_ms = max(PAUSE_MS_MIN, self._keep_ms // WORDS) if self.keys else TICK_INTERVAL_MS
            await trio.sleep(min(TICK_INTERVAL_MS, pause_ms) / 1000)

    @property
    def _has_helpers(self) -> bool:
        attached = self._replication.feeder.source.attached()
        return self._serves() and any(True for _ in attached)

    def _rest(self) -> None:
        """Stops sampling, because no replica can help or the feature is off."""
        if self.keys:
            self.keys.forget()
        self._engine.observer.sample_keys(0)
