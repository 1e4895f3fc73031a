"""DIR/redis-conf.json: what a drop-in has last read from its owner's redis.conf.

The launcher writes it, to tell a deleted line from a setting of --set. Routers read it for CONFIG and INFO.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from client.errors import Failed
from gossip.state import replace_file

RECORD_FILE: Final = "redis-conf.json"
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
        own: its ports, its `dir`, and the parameters OF_THE_LAUNCHER.
        rewritten: the cluster's settings that CONFIG REWRITE has written to it. The next start resets them.
        edited: the keys of the lines that no start has compared with the cluster's decisions yet.
    """

    path: str
    settings: list[str]
    own: dict[str, str]
    rewritten: dict[str, str] = field(default_factory=dict)
    edited: list[str] = field(default_factory=list)


def read_conf_record(directory: Path) -> ConfRecord | None:
    """None if the cluster in `directory` follows no file. Raises Failed if the record cannot be read."""
    path = directory / RECORD_FILE
    try:
        fields = json.loads(path.read_bytes())
        if fields.pop("format") != FORMAT:
            raise ValueError("another version of Grapevine wrote it")
        return ConfRecord(**fields)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Failed(f"cannot read {path}: {error.strerror}") from None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Failed(f"cannot use {path} ({error}): remove it, and start again with --config") from None


def write_conf_record(directory: Path, record: ConfRecord | None) -> None:
    """None removes it. Raises OSError; the old record then stays."""
    path = directory / RECORD_FILE
    if record is None:
        path.unlink(missing_ok=True)
    else:
        replace_file(path, json.dumps({"format": FORMAT, **asdict(record)}, indent=1).encode())
