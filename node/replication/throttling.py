"""Measures how far replicas and slot moves lag, and pauses writing clients as write_throttle.py decides."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from node.engine.requests.engine import Engine
from node.engine.requests.routers import send_throttle_notices
from node.replication.feeder import Feeder
from node.replication.sessions import Sessions
from node.replication.settings import ReplicationSettings
from node.replication.write_throttle import Lag, WriteThrottle

log = logging.getLogger("grapevine.replication")

POLL_INTERVAL_MS: Final = 2  # while writers wait; no event reports that a reader has taken some bytes
NOTICE_INTERVAL_MS: Final = 50  # below any router-timeout-ms, so that waiting writers do not time out
LOG_INTERVAL_MS: Final = 60_000


class Throttling:
    """Throttles the writers of one node.

    Args:
        wake: called when `check` must run earlier than it last returned.

    Attributes:
        moves: the slot moves under way, each with the function that measures its lag.
    """

    def __init__(
        self,
        engine: Engine,
        pump: Sessions,
        feeder: Feeder,
        settings: Callable[[], ReplicationSettings],
        clock_ms: Callable[[], int],
        wake: Callable[[], None],
    ) -> None:
        self.throttle = WriteThrottle()
        self.moves: dict[object, Callable[[], Lag]] = {}
        self._engine = engine
        self._pump = pump
        self._feeder = feeder
        self._settings = settings
        self._clock_ms = clock_ms
        self._wake = wake
        self._next_notice_ms = self._next_log_ms = 0
        self._awaits_copy = False
        pump.on_stream_check = feeder.on_new_reader = self.review

    def await_copy(self, awaits: bool) -> None:
        """Begins or ends a wait of all writers for a replica that is away (node/cluster/durability.py)."""
        self._awaits_copy = awaits
        self.review()

    def review(self) -> None:
        """Decides at once, because the stream has grown, or the readers or their limit have changed."""
        if self.check(self._clock_ms()) is not None:
            self._wake()

    def check(self, now_ms: int) -> int | None:
        """Pauses or resumes the writers. Returns the next call's time; None if the pump will ask for it."""
        settings, throttle, pump = self._settings(), self.throttle, self._pump
        lags: dict[object, Lag] = {}
        if settings.throttles and not self._feeder.is_replica():
            lags = self._feeder.lags()
            lags.update((move, measure()) for move, measure in self.moves.items())
        held, was_spent = pump.throttled, throttle.is_spent
        throttle.decide(
            lags,
            limit_bytes=settings.window_bytes,
            offset=self._engine.effects.offset,
            now_ms=now_ms,
            replicas_needed=settings.replicas_needed,
            patience_ms=settings.timeout_ms,
        )
        if throttle.is_spent and not was_spent:
            log.warning(
                "writers have waited %d s for replicas (repl-timeout), and go on at full speed. A replica"
                " that cannot keep up is dropped at client-output-buffer-limit",
                settings.timeout_ms // 1000,
            )
        pump.stream_check_offset = throttle.check_offset
        pump.throttled = throttle.holds or self._awaits_copy
        if (throttle.is_near or self._awaits_copy) and now_ms >= self._next_notice_ms:
            self._next_notice_ms = now_ms + NOTICE_INTERVAL_MS
            send_throttle_notices(list(pump.sessions.values()))
        if not pump.throttled:
            if held:
                self._engine.throttle(False)
                pump.resume_stalled()
            return None
        self._engine.throttle(True)
        if not throttle.holds:
            return self._next_notice_ms
        if now_ms >= self._next_log_ms:
            self._next_log_ms = now_ms + LOG_INTERVAL_MS
            log.warning(
                "slowing down writes until %s has caught up (repl-throttling-enabled)",
                throttle.waits_for(now_ms),
            )
        return now_ms + POLL_INTERVAL_MS
