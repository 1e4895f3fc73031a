"""The logs of slow and large commands, and latency samples by event.

The engine times commands with a cheap counter. It reports only those that reach the lower of the two
thresholds, the slow log's and the latency monitor's. The slow log is bounded by its parameter, and an event
keeps as many samples as in Redis.

A core without I/O: durations, Unix time and thresholds come from outside.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from node.engine.requests.reply import HOST_NOTE, POLL_NAME, ROUTER_NAME
from node.engine.requests.routers import send_notice

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.requests.registry import Command
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump

SAMPLES_KEPT: Final = 160  # per event; the same as in Redis, so that graphs look alike
# What the console asks on connections with the name POLL_NAME.
POLLED: Final = frozenset({
    "hello", "info", "client|id", "client|list", "cluster|info", "cluster|nodes", "cluster|failover-log",
    "latency|histogram", "slowlog|get",
})  # fmt: skip
UNNAMED_MAX: Final = 1_024  # entries for which a router has yet to name the client


@dataclass(slots=True)
class LoggedCall:
    """One entry of a log. `amount` is microseconds in the slow log, and bytes in the others."""

    id: int
    unix_s: int
    amount: int
    words: tuple[bytes, ...]
    address: bytes
    client_name: bytes


class CommandLog:
    """The last calls whose amount was at least `threshold`, newest first."""

    def __init__(self) -> None:
        self.threshold = -1  # -1: nothing is kept
        self.length_max = 0
        self._calls: deque[LoggedCall] = deque()
        self._next_id = 0

    def add(
        self, unix_s: int, amount: int, words: Sequence[bytes], address: bytes, client_name: bytes
    ) -> LoggedCall | None:
        """Logs a call if it reaches the threshold, and drops the oldest entries if the log is full."""
        if not 0 <= self.threshold <= amount:
            return None
        call = LoggedCall(self._next_id, unix_s, amount, tuple(words), address, client_name)
        self._calls.appendleft(call)
        self._next_id += 1
        self.trim()
        return call

    def trim(self) -> None:
        """Drops the oldest entries beyond `length_max`."""
        while len(self._calls) > self.length_max:
            self._calls.pop()

    def newest(self, count: int) -> list[LoggedCall]:
        """At most `count` calls; -1 for all."""
        return list(islice(self._calls, None if count < 0 else min(count, sys.maxsize)))

    def reset(self) -> None:
        """Clears the log. Ids keep counting, so that a reader never mistakes a new entry for a known one."""
        self._calls.clear()

    def __len__(self) -> int:
        return len(self._calls)


@dataclass(slots=True)
class Series:
    """Samples of one event: (Unix seconds, ms), oldest first, the worst of each second."""

    worst_ms: int = 0
    samples: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=SAMPLES_KEPT))

    def add(self, unix_s: int, duration_ms: int) -> None:
        self.worst_ms = max(self.worst_ms, duration_ms)
        if self.samples and self.samples[-1][0] == unix_s:
            _, before_ms = self.samples.pop()
            duration_ms = max(duration_ms, before_ms)
        self.samples.append((unix_s, duration_ms))


class LatencyMonitor:
    """Events that took at least `threshold_ms`; 0 switches it off and keeps what was seen."""

    def __init__(self) -> None:
        self.threshold_ms = 0
        self.events: dict[str, Series] = {}

    def add(self, event: str, unix_s: int, duration_ms: int) -> None:
        if 0 < self.threshold_ms <= duration_ms:
            self.events.setdefault(event, Series()).add(unix_s, duration_ms)

    def reset(self, names: Iterable[str] = ()) -> int:
        """Forgets these events, or all if none is named; returns how many there were."""
        wanted = set(names) or set(self.events)
        found = wanted & self.events.keys()
        for name in found:
            del self.events[name]
        return len(found)


def with_user(name: bytes, user: bytes) -> bytes:
    """An entry's client name with the user. Redis clients would stumble over a further field."""
    return name if user == b"default" and b"user=" not in name else (name + b" user=" + user).lstrip()


class SlowCommands:
    """Records the slow and large commands that the engine reports, for SLOWLOG, COMMANDLOG and LATENCY."""

    def __init__(self, pump: Pump, clock_us: Callable[[], int]) -> None:
        self._pump, engine = pump, pump.engine
        self.slow_log = CommandLog()
        self.large_requests = CommandLog()
        self.large_replies = CommandLog()
        self.latency = LatencyMonitor()
        self._engine = engine
        self._clock_us = clock_us
        self._unnamed: dict[int, tuple[int, bytes, LoggedCall]] = {}  # by token: the session's id, the user
        self._next_token = 0
        engine.on_slow = self.on_command
        engine.on_large = self.on_large
        engine.on_cycle = self.on_cycle

    def watch(self, config: Config) -> None:
        """Applies the parameters, now and at each change."""

        def thresholds() -> None:
            self.slow_log.threshold = config.integer("slowlog-log-slower-than")
            self.latency.threshold_ms = config.integer("latency-monitor-threshold")
            wanted = [self.slow_log.threshold] if self.slow_log.threshold >= 0 else []
            if self.latency.threshold_ms:
                wanted.append(min(self.latency.threshold_ms * 1000, (1 << 63) - 1))
            self._engine.set_slow_us(min(wanted, default=-1))
            self._engine.set_cycle_us(wanted[-1] if self.latency.threshold_ms else -1)

        large_logs = {"request": self.large_requests, "reply": self.large_replies}

        def sizes() -> None:
            for kind, log in large_logs.items():
                log.threshold = config.integer(f"commandlog-{kind}-larger-than")
            wanted = [log.threshold for log in large_logs.values() if log.threshold >= 0]
            self._engine.set_large_bytes(min(wanted, default=-1))

        config.watch((f"commandlog-{kind}-larger-than" for kind in large_logs), sizes)
        config.watch(["slowlog-log-slower-than", "latency-monitor-threshold"], thresholds)
        for name, log in (
            ("slowlog-max-len", self.slow_log),
            ("commandlog-large-request-max-len", self.large_requests),
            ("commandlog-large-reply-max-len", self.large_replies),
        ):
            config.on_change(name, partial(setattr, log, "length_max"))
            config.after_change(name, log.trim)
        config.on_change("latency-tracking", partial(setattr, self._engine, "latency_tracking"))

    def on_command(self, session: Session, command: Command, duration_us: int, words: list[bytes]) -> None:
        """Records a command that reached one of the time thresholds.

        Args:
            words: the command as sent, with long arguments and long argument lists shortened.
        """
        unix_s = self._clock_us() // 1_000_000
        flags = command.spec.flags
        self.latency.add("fast-command" if "fast" in flags else "command", unix_s, duration_us // 1000)
        if "skip_slowlog" not in flags:
            self._add(self.slow_log, session, command, duration_us, command.spec.redacted(words))

    def _add(
        self, log: CommandLog, session: Session, command: Command, amount: int, words: list[bytes]
    ) -> None:
        if session.name == POLL_NAME and command.name in POLLED:
            return
        if session.name == ROUTER_NAME and command.name == "hello":  # the answer to a notice, for one
            return
        if session.notes is not None and HOST_NOTE in session.notes:
            session = self._pump.sessions.get(session.notes[HOST_NOTE], session)
        address = session.address.encode("utf-8", "surrogateescape")
        call = log.add(self._clock_us() // 1_000_000, amount, words, address, session.name)
        if call is not None and session.name == ROUTER_NAME:
            call.client_name = with_user(ROUTER_NAME, session.user.name)
            self._unnamed[self._next_token] = session.id, session.user.name, call
            self._unnamed.pop(self._next_token - UNNAMED_MAX, None)
            send_notice(session, command, self._next_token)
            self._next_token += 1

    def name_client(self, router: Session, token: int, address: bytes, name: bytes) -> None:
        """Puts a proxy's client in the place of the proxy, in the entry that a notice has announced."""
        if token in self._unnamed and self._unnamed[token][0] == router.id:
            _, user, call = self._unnamed.pop(token)
            call.address, call.client_name = address, with_user(name, user)

    def on_large(
        self, session: Session, command: Command, request_bytes: int, reply_bytes: int, words: list[bytes]
    ) -> None:
        """A request or its reply reached one of the thresholds. The command may have been refused."""
        spec = command.spec
        known = spec.subcommand(words[1]) if spec.subcommands and len(words) > 1 else spec
        words = words[:2] if known is None else known.redacted(words)  # a mistyped ACL SETUSER has passwords
        for log, size_bytes in ((self.large_requests, request_bytes), (self.large_replies, reply_bytes)):
            if size_bytes:  # a blocking command reports its request and its reply separately
                self._add(log, session, command, size_bytes, words)

    def on_cycle(self, event: str, duration_us: int) -> None:
        """Records background work that delayed all clients for `duration_us`.

        Args:
            event: Redis's `expire-cycle` or `eviction-cycle`; or `turn`, the longest time between two polls
                of the clients since the last beat, whatever its cause.
        """
        if self.latency.threshold_ms:
            self.latency.add(event, self._clock_us() // 1_000_000, duration_us // 1000)
