"""Sends log lines to the machine's syslog [syslog-enabled].

Rejected: syslog(3) and logging's SysLogHandler. Both block while the daemon does not read, and a primary that
blocks for a second loses its lease.
"""

from __future__ import annotations

import logging
import socket
from typing import TYPE_CHECKING, Final

from node.config.service_parameters import SYSLOG_FACILITIES

if TYPE_CHECKING:
    from node.config.config import Config

log = logging.getLogger("grapevine.node")

_SEVERITIES: Final = {logging.DEBUG: 7, logging.INFO: 5, logging.WARNING: 4, logging.ERROR: 3}
_CRITICAL: Final = 2
_LINE_BYTES_MAX: Final = 8192  # what rsyslog takes by default


class SyslogHandler(logging.Handler):
    """Sends one datagram per record. When sending begins to fail, it warns in the regular log."""

    def __init__(self, config: Config) -> None:
        super().__init__()
        self._config = config
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setblocking(False)
        self._failing = False

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._send(record)
        except Exception:  # noqa: BLE001  as in logging's own handlers: the code that logs must go on
            self.handleError(record)

    def _send(self, record: logging.LogRecord) -> None:
        config = self._config
        priority = 8 * SYSLOG_FACILITIES[config.text("syslog-facility")]
        priority += _SEVERITIES.get(record.levelno, _CRITICAL)
        plain = config.text("log-format") == "legacy"  # syslog adds the time and the level
        text = logging.Formatter().format(record) if plain else self.format(record)
        line = f"<{priority}>{config.text('syslog-ident')}[{record.process}]: {text}"
        path = config.text("syslog-socket")
        try:  # the socket is unconnected, so it survives a restart of the daemon
            self._socket.sendto(line.encode("utf-8", "backslashreplace")[:_LINE_BYTES_MAX], path)
        except OSError as error:
            if not self._failing:
                self._failing = True
                log.warning("syslog at %s misses lines: %s", path, error.strerror or error)
        else:
            self._failing = False

    def close(self) -> None:
        self._socket.close()
        super().close()
