"""Chooses a stand-alone node's primary at startup, and makes a change of primary survive a restart.

    `replicaof` in the file     CONFIG REWRITE updates the line, as with Redis
    on the command line         it cannot be rewritten, so the node notes each change in its directory

Without the note, a promoted node would replicate from its old primary after a restart, and lose its own
writes.
"""

from __future__ import annotations

import json
import logging
from typing import TYPE_CHECKING

from foundation.durable_files import replace_file
from node.config.config import StartError
from node.config.own_paths import REPLICA_OF_FILE, own_path
from node.replication.events import ReplicationListener

if TYPE_CHECKING:
    from node.config.config import Config
    from node.replication.manager import ReplicationManager

log = logging.getLogger("grapevine.replication")


class ReplicaOf(ReplicationListener):
    """Keeps the parameter `replicaof` up to date. Create it after the node has locked its files.

    Args:
        option: host and port of --replica-of, or None.
    Raises:
        StartError: the note in the directory cannot be used.
    """

    def __init__(
        self, config: Config, replication: ReplicationManager, option: tuple[str, int] | None
    ) -> None:
        self._config = config
        self._replication = replication
        self._path = own_path(config, REPLICA_OF_FILE)
        primary = config.text("replicaof") if option is None else f"{option[0]} {option[1]}"
        self._command_line = primary if option is not None or "replicaof" in config.on_command_line else ""
        if (noted := self._read_note()) not in (None, primary):
            log.warning(
                "the command line names the primary %s, but this node received REPLICAOF %s since then, and"
                " that takes precedence. To go back, send REPLICAOF %s",
                primary,
                noted or "NO ONE",
                primary,
            )
        config.record("replicaof", primary if noted is None else noted)
        replication.report_to(self)

    @property
    def primary(self) -> tuple[str, int] | None:
        """The host and port of our primary; None if this node is a primary."""
        host, _, port = self._config.text("replicaof").rpartition(" ")
        return (host, int(port)) if host else None

    def primary_changed(self) -> None:
        target = self._replication.target
        primary = "" if target is None else f"{target.host} {target.port}"
        if primary == self._config.text("replicaof"):
            return
        self._config.record("replicaof", primary)
        if not self._command_line:
            return
        try:
            note = {"command_line": self._command_line, "replicaof": primary}
            replace_file(self._path, json.dumps(note).encode())
        except OSError as error:  # a full disk must not prevent a failover
            log.error(
                "cannot write %s (%s): change --replica-of before the next start, or the node follows %s"
                " again",
                self._path,
                error.strerror,
                self._command_line,
            )

    def _read_note(self) -> str | None:
        """Returns the saved replacement for the command line's primary. A new command line deletes it."""
        try:
            note = json.loads(self._path.read_text())
            if note["command_line"] == self._command_line:
                return str(note["replicaof"])
            self._path.unlink()
        except FileNotFoundError:
            return None
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise StartError(
                f"cannot use {self._path} ({error}): check which primary this node should follow, then"
                " remove the file"
            ) from error
        return None
