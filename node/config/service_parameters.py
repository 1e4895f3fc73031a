"""Parameters for what surrounds a process: Unix sockets, service managers, syslog and signals."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from node.config.parameter_kinds import BadValue, Choice, Kind, Parameter, Value, YesNo

_TEXT: Final = Kind()
SYSLOG_FACILITIES: Final = {"user": 1, "daemon": 3, **{f"local{number}": 16 + number for number in range(8)}}
UNIX_SOCKETS: Final = ("unixsocket", "memcached-unixsocket")
LOCAL_CONFIG: Final = "router-local-config"
LOCAL_PORT: Final = "router-local-port"
OWN_PORT: Final = "router-own-port"


@dataclass(frozen=True, slots=True)
class FileMode(Kind):
    """Permissions in octal, as for chmod."""

    def parse(self, text: str, _before: Value, /) -> Value:
        if not re.fullmatch("0*[0-7]{1,3}", text):
            raise BadValue("argument must be an octal number between 0 and 777")
        return int(text, 8)

    def show(self, value: Value) -> str:
        return f"{value:o}"


@dataclass(frozen=True, slots=True)
class ShutdownOptions(Choice):
    """Any of the options of SHUTDOWN, separated by spaces."""

    words: tuple[str, ...] = ("default", "save", "nosave", "now", "force", "safe", "failover")

    def parse(self, text: str, before: Value, /) -> Value:
        given = {Choice.parse(self, word, before) for word in text.split() or [""]}
        if given >= {"save", "nosave"}:
            raise BadValue("shutdown options SAVE and NOSAVE can't be used simultaneously")
        return " ".join(word for word in self.words[1:] if word in given) or "default"


SERVICE_PARAMETERS: Final = (
    Parameter(
        "unixsocket", _TEXT, "", runtime=False,
        doc="Path of a Unix socket for clients. With `port 0` a stand-alone node opens no plain TCP port."
        " `grapevine up` gives the socket to the router.",
    ),
    Parameter(
        "unixsocketperm", FileMode(), 0, runtime=False,
        doc="Permissions of `unixsocket` and `memcached-unixsocket`, such as `770`. 0: by the umask.",
    ),
    Parameter(
        "unixsocketgroup", _TEXT, "", runtime=False,
        doc="Name of the group that owns the Unix sockets. Empty: the process's group.",
    ),
    Parameter(
        "supervised", Choice(("upstart", "systemd", "auto", "no")), "no", runtime=False, per_process=True,
        doc="Tell this service manager when the data is loaded and clients are served (systemd:"
        " `Type=notify`). `auto` goes by the environment. A supervised process ignores `daemonize`.",
    ),
    Parameter(
        "syslog-enabled", YesNo(), False, runtime=False,
        doc="Send the log to syslog too. Lines that syslog does not take at once are dropped.",
    ),
    Parameter("syslog-ident", _TEXT, "redis", runtime=False, doc="Program name in syslog."),
    Parameter(
        "syslog-facility", Choice(tuple(SYSLOG_FACILITIES)), "local0", runtime=False,
        doc="Facility in syslog.",
    ),
    Parameter(
        "syslog-socket", _TEXT, "/dev/log", runtime=False, grapevine_only=True,
        doc="Unix datagram socket of syslog.",
    ),
    Parameter(
        "shutdown-on-sigterm", ShutdownOptions(), "default", compared=False,
        doc="Options of SHUTDOWN that a node applies at SIGTERM, such as `nosave now`.",
    ),
    Parameter("shutdown-on-sigint", ShutdownOptions(), "default", compared=False, doc="The same for SIGINT."),
)  # fmt: skip
