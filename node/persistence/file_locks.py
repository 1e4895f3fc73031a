"""Keeps two stand-alone nodes in one `dir` from using the same files.

lock                                          held by
grapevine.lock                                all stand-alone nodes together, or else one member
grapevine-dump.rdb.lock                       the node with that snapshot
grapevine-appendonlydir-appendonly.aof.lock   the node that has used that AOF since its start
"""

from __future__ import annotations

import contextlib
import fcntl
import logging
import os
from collections.abc import Iterator
from pathlib import Path

from gossip.state import LOCK_FILE
from node.config.config import Config, StartError
from node.config.own_paths import (
    BACKUPS_DIRECTORY,
    NAMESPACES_FILE,
    REPLICA_OF_FILE,
    USUAL_SNAPSHOT,
    own_path,
    snapshot_name,
)
from node.snapshots.disk import Files

log = logging.getLogger("grapevine.persistence")


def lock_name(name: str) -> str:
    """Of the lock for this file. A backup job's `dump*` must not match it."""
    return f"grapevine-{name}.lock"


class FileLocks:
    """A stand-alone node's locks. A member needs none, because its gossip service locks the directory."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._descriptors: dict[str, int] = {}

    @contextlib.contextmanager
    def held(self) -> Iterator[None]:
        """For the time in which the node runs.

        Raises:
            StartError: another node has these files, or the directory cannot be used.
        """
        try:
            if not self._config.is_member:
                self._take_at_start()
            yield
        finally:
            while self._descriptors:
                os.close(self._descriptors.popitem()[1])

    def take_log(self) -> None:
        """Call it before the AOF is touched. Raises ValueError if that is not allowed."""
        if self._descriptors:
            directory, name = map(self._config.text, ("appenddirname", "appendfilename"))
            self._take(lock_name(f"{directory}-{name}"), f"{directory}/{name}", "appenddirname")

    def _take_at_start(self) -> None:
        snapshot = snapshot_name(self._config)
        try:
            self._take(LOCK_FILE, "all its files", "dir", fcntl.LOCK_SH)
            self._take(lock_name(snapshot), snapshot, "dbfilename or dir")
            if self._config.flag("appendonly"):
                self.take_log()
        except ValueError as reason:
            raise StartError(str(reason)) from None
        _adopt_plain_names(self._config)

    def _take(self, name: str, files: str, parameters: str, kind: int = fcntl.LOCK_EX) -> None:
        if name in self._descriptors:
            return
        directory = Path(self._config.text("dir"))
        try:
            directory.mkdir(parents=True, exist_ok=True)
            descriptor = _open_lock(directory / name)
        except OSError as error:
            raise ValueError(
                f"cannot use the directory {directory}: {error.strerror}. Choose another with --dir, or make"
                " it writable"
            ) from None

        try:
            fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
        except OSError as error:
            holder = os.pread(descriptor, 32, 0).decode("ascii", "replace").strip() or "unknown"
            os.close(descriptor)
            if not isinstance(error, BlockingIOError):
                raise ValueError(f"cannot lock {directory / name}: {error.strerror}") from None
            raise ValueError(
                f"a node is already running in {directory} (process {holder}), and uses {files}. Stop it, or"
                f" give this one another {parameters}"
            ) from None

        self._descriptors[name] = descriptor
        with contextlib.suppress(OSError):  # the lock holds without our pid too
            os.ftruncate(descriptor, os.pwrite(descriptor, b"%d\n" % os.getpid(), 0))


def _open_lock(path: Path) -> int:
    """A file that a trial as root has left must not keep the service's user out, so reading is enough."""
    flags = os.O_CLOEXEC | os.O_NOFOLLOW | os.O_CREAT
    try:
        descriptor = os.open(path, flags | os.O_RDWR, 0o644)
    except PermissionError:
        return os.open(path, flags | os.O_RDONLY, 0o644)
    with contextlib.suppress(OSError):  # whatever the umask is; a volume may have no modes
        os.fchmod(descriptor, 0o644)
    return descriptor


def _adopt_plain_names(config: Config) -> None:
    """Up to 0.13, a directory had one node, whose files had the plain names with any `dbfilename`."""
    directory, snapshot = Path(config.text("dir")), snapshot_name(config)
    if snapshot == USUAL_SNAPSHOT:
        return

    files = Files()
    present = set(files.names(directory))
    # Beside a dump.rdb, a node that has no snapshot yet is the newcomer.
    if lock_name(USUAL_SNAPSHOT) in present or (USUAL_SNAPSHOT in present and snapshot not in present):
        return

    names = [NAMESPACES_FILE, REPLICA_OF_FILE]
    if any((directory / BACKUPS_DIRECTORY).glob("*/manifest.json")):  # otherwise it is the owner's
        names.append(BACKUPS_DIRECTORY)
    for name in names:
        path = own_path(config, name)
        if name not in present or path.name in present:
            continue
        try:
            files.replace(directory / name, path)
            files.sync_directory(directory)
        except OSError as error:
            raise StartError(f"cannot rename {directory / name} to {path.name}: {error.strerror}") from error
        log.warning("%s is renamed to %s, so that other nodes can share the directory", name, path)
