"""What a drop-in has last read from its redis.conf, or from the file in its directory.

The launcher writes it, to tell a deleted line from a setting of --set. Routers read it for CONFIG and INFO.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from foundation.durable_files import replace_file
from node.config.json_record import file_in, read_json_record, write_json_record
from node.config.siblings import CONF_RECORD, OWN_CONF_RECORD

FORMAT: Final = 1
OF_THE_LAUNCHER: Final = ("pidfile", "logfile", "daemonize", "supervised")
TLS_FILES: Final = (
    "tls-cert-file",
    "tls-key-file",
    "tls-key-file-pass",
    "tls-ca-cert-file",
    "tls-ca-cert-dir",
)
KEPT_BY_LAUNCHER: Final = (
    "requirepass",
    *TLS_FILES,
)  # after CONFIG SET, because the cluster cannot store them


@dataclass(frozen=True, slots=True)
class ConfRecord:
    """
    Attributes:
        path: of the file; absolute.
        settings: the `name=value` that the file has given to all processes. The last of a name is the newest.
        own: the ports, the `dir` and the parameters OF_THE_LAUNCHER of a redis.conf; else empty.
        rewritten: the cluster's settings that were written to it. They are due at the next start or restart.
        edited: further keys that are due then. In DIR/drop-in.conf, those whose earlier line is still in use.
    """

    path: str
    settings: list[str]
    own: dict[str, str]
    rewritten: dict[str, str] = field(default_factory=dict)
    edited: list[str] = field(default_factory=list)


def read_drop_in_record(directory: Path) -> ConfRecord | None:
    """None if the cluster in `directory` is no drop-in with a file. Raises as `read_conf_record`."""
    return read_conf_record(directory, CONF_RECORD) or read_conf_record(directory, OWN_CONF_RECORD)


def read_conf_record(directory: Path, name: str) -> ConfRecord | None:
    """None if there is none. Raises Failed if the record cannot be read."""
    return read_json_record(file_in(directory, name), ConfRecord, FORMAT, "start again with --config")


def write_conf_record(directory: Path, record: ConfRecord | None, name: str) -> None:
    """None removes it. Raises OSError; the old record then stays."""
    path = directory / name
    if record is None:
        path.unlink(missing_ok=True)
    else:
        write_json_record(path, record, FORMAT, replace_file)
