"""Tells a service manager that the process is ready, or is stopping [supervised].

Source: sd_notify(3), and `expect stop` in upstart's init(5).
"""

from __future__ import annotations

import logging
import os
import signal
import socket
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.config.config import Config

log = logging.getLogger("grapevine.node")

READY: Final = "STATUS=Ready to accept connections\nREADY=1\n"
STOPPING: Final = "STOPPING=1\n"
_VARIABLES: Final = {"upstart": "UPSTART_JOB", "systemd": "NOTIFY_SOCKET"}
_SEND_TIMEOUT_S: Final = 0.1  # well within a lease


def supervisor_of(config: Config) -> str:
    """The service manager that `supervised` allows and that has started this process; '' for none."""
    wanted = config.text("supervised")
    found = (name for name, variable in _VARIABLES.items() if os.environ.get(variable))
    return next((name for name in found if wanted in (name, "auto")), "")


def report_ready(config: Config) -> None:
    """Reports that clients are served. Under upstart the process stops until upstart continues it."""
    supervisor, wanted = supervisor_of(config), config.text("supervised")
    if supervisor == "systemd":
        notify(os.environ["NOTIFY_SOCKET"], READY)
    elif supervisor == "upstart":
        signal.raise_signal(signal.SIGSTOP)
    elif wanted in _VARIABLES:
        log.warning("supervised %s: %s is not set, so nobody is notified", wanted, _VARIABLES[wanted])


def report_stopping(config: Config) -> None:
    """Reports that the process will exit. That must be certain, because systemd kills it if it does not."""
    if supervisor_of(config) == "systemd":
        notify(os.environ["NOTIFY_SOCKET"], STOPPING)


def notify(path: str, state: str) -> None:
    """Sends a state to systemd's socket. A failure is logged."""
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(_SEND_TIMEOUT_S)
            sender.sendto(state.encode(), "\0" + path[1:] if path.startswith("@") else path)
    except OSError as error:
        log.warning("cannot notify systemd at %s: %s", path, error.strerror or error)
