"""The part of memcached's `stats` that only the process with the clients' sockets knows."""

from __future__ import annotations

import os
import resource
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.context import ProcessContext
    from node.engine.memcached.conversation import Memcached
    from node.engine.requests.session import Session

type Figures = Iterable[tuple[str, object]]

_LOGINS: Final = ("auth_cmds", "auth_errors")


class PortFigures:
    """Counts the memcached clients of a node or a router, and none of its other connections.

    Args:
        kind: the class of their sessions.
    """

    def __init__(self, process: ProcessContext, memcached: Memcached, kind: type[Session]) -> None:
        self._process = process
        self._memcached = memcached
        self._kind = kind
        self._closed = Counter[str]()
        self._at_reset = Counter[str]()

    def on_close(self, session: Session) -> None:
        """Called by the pump. Adding up only here and in `stats` costs a request nothing."""
        if isinstance(session, self._kind):
            self._closed["bytes_read"] += session.input_bytes
            self._closed["bytes_written"] += session.output_bytes

    def reset(self) -> None:
        """Counts from zero, as do the counters of requests."""
        self._memcached.reset_statistics()
        self._at_reset = self._totals(self._sessions())

    def general(self) -> Figures:
        """For `stats`."""
        process, sessions = self._process, self._sessions()
        counted = self._memcached.statistics()
        usage = resource.getrusage(resource.RUSAGE_SELF)
        yield "pid", os.getpid()
        yield "uptime", (process.engine.monotonic_now_ms - process.started_ms) // 1000
        yield "rusage_user", f"{usage.ru_utime:.6f}"
        yield "rusage_system", f"{usage.ru_stime:.6f}"
        yield "threads", 1

        yield "max_connections", process.pump.max_clients
        yield "curr_connections", len(sessions)
        yield "total_connections", counted["connections"]
        yield "connection_structures", len(sessions)
        for name in _LOGINS:
            yield name, counted[name]
        for name, total in self._totals(sessions).items():
            yield name, total - self._at_reset[name]

    def settings(self) -> Figures:
        """For `stats settings`."""
        config = self._process.config
        yield "maxconns", self._process.pump.max_clients
        yield "tcpport", config.integer("memcached-port") or config.integer("memcached-tls-port")
        yield "udpport", 0
        yield "inter", config.text("bind")
        yield "num_threads", 1
        yield "tcp_backlog", config.integer("tcp-backlog")
        yield "idle_timeout", config.integer("timeout")

    def connections(self) -> Iterator[tuple[str, object]]:
        """For `stats conns`."""
        now_ms = self._process.engine.monotonic_now_ms
        for session in self._sessions():
            yield f"{session.fd}:addr", f"tcp:{session.address}"
            yield f"{session.fd}:listen_addr", f"tcp:{session.local_address}"
            yield f"{session.fd}:state", "conn_parse_cmd" if session.active_ms == now_ms else "conn_read"
            yield f"{session.fd}:secs_since_last_cmd", (now_ms - session.active_ms) // 1000

    def _sessions(self) -> list[Session]:
        return [each for each in self._process.pump.sessions.values() if isinstance(each, self._kind)]

    def _totals(self, sessions: list[Session]) -> Counter[str]:
        return Counter(
            rejected_connections=self._process.engine.statistics()["rejected_connections"],
            bytes_read=self._closed["bytes_read"] + sum(each.input_bytes for each in sessions),
            bytes_written=self._closed["bytes_written"] + sum(each.output_bytes for each in sessions),
        )


def stat_lines(figures: Figures) -> bytes:
    """A reply to `stats`."""
    lines = (f"STAT {name} {value}\r\n".encode(errors="replace") for name, value in figures)
    return b"".join(lines) + b"END\r\n"
