"""The files in a cluster's directory, mainly cluster.json and the launcher's lock.

    DIR/cluster.json        shape of the cluster, the launcher's process, every process it started
    DIR/cluster.opened      clients could write, even if the first start did not complete (first_start.py)
    DIR/cluster.lock        locked while the launcher runs; the kernel releases it when the launcher dies
    DIR/launcher.log        output of a detached launcher
    DIR/processes.conf      parameters and users of every process (optional)
    DIR/node-7000/          one directory per process: its state file and node.log
    DIR/router-6379/

Only the lock proves that a launcher runs. A record can outlive its launcher, so its processes are verified by
pid and start time before they are signalled. The record in a copied directory names the original's processes,
so `read_record` omits all processes if one of them holds the lock of another directory.
"""

import errno
import fcntl
import json
import os
import time
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Final, Self

from client.errors import Failed
from client.topology import EndpointPorts
from deploy.local.access.password import read_processes_conf
from deploy.processes import ProcessKey, is_alive, open_files
from deploy.spec.plan import ClusterPlan, ClusterSettings
from deploy.spec.settings import SharedSettings
from foundation.durable_files import replace_file
from gossip.state import LOCK_FILE
from node.config.siblings import LAUNCHER_LOCK

FORMAT: Final = 1
FORMAT_WITH_OWN_PORTS: Final = 2
LAST_STEPS_S: Final = 3  # for a launcher whose nodes have ended
LOCK_POLL_S: Final = 0.05


class RecordError(Failed):
    """The directory cannot be used; the text names the file and what to do."""


@dataclass(frozen=True, slots=True)
class Started:
    """A process that a launcher started, and its last known role."""

    name: str
    kind: str
    port: int
    role: str
    key: ProcessKey


@dataclass(frozen=True, slots=True)
class ClusterRecord(ClusterSettings):
    """The content of cluster.json.

    `formed` means that slots and replicas have been assigned once. From then on the nodes' state files hold
    the roles, and a launcher only starts the processes.
    """

    formed: bool = False
    launcher: ProcessKey | None = None  # None after an orderly end; otherwise it may have died
    started: tuple[Started, ...] = ()  # the latest run of each process, which may have ended

    def plan(self, directory: Path) -> ClusterPlan:
        """With processes.conf as it is now. Raises PlanError for an impossible cluster."""
        return ClusterPlan(directory=directory, processes_conf=read_processes_conf(directory), **self.shape())

    def is_supervised(self) -> bool:
        """Whether its launcher still runs."""
        return self.launcher is not None and is_alive(self.launcher)

    def with_started(self, new: Started) -> Self:
        """The record with this process in place of an earlier one of the same name."""
        others = [each for each in self.started if each.name != new.name]
        return replace(self, started=(*others, new))


def _path(directory: Path) -> Path:
    return directory / "cluster.json"


def read_record(directory: Path) -> ClusterRecord | None:
    """The record, or None when there is none.

    Raises:
        RecordError: the file exists but is unreadable or damaged.
    """
    path = _path(directory)
    try:
        fields = json.loads(path.read_text())
        if fields.pop("format") not in (FORMAT, FORMAT_WITH_OWN_PORTS):
            raise RecordError(f"{path} was written by another version of Grapevine: choose another --dir")
        fields["launcher"] = _key(fields["launcher"])
        fields["endpoints"] = EndpointPorts(**fields["endpoints"]) if fields.get("endpoints") else None
        fields["started"] = tuple(Started(**{**each, "key": _key(each["key"])}) for each in fields["started"])
        fields["settings"] = SharedSettings(fields.get("settings", ()))
        for name in ("zones", "ports", "own_ports"):
            fields[name] = tuple(fields.get(name, ()))
        record = ClusterRecord(**fields)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise RecordError(f"cannot read {path}: {error.strerror}") from None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise RecordError(
            f"{path} is damaged ({error}): stop what still runs, then remove the directory or choose another"
        ) from None

    copied = _locks_another(record.launcher, directory / LAUNCHER_LOCK)
    if copied or any(_locks_another(each.key, directory / each.name / LOCK_FILE) for each in record.started):
        return replace(record, launcher=None, started=())
    return record


def existing_record(directory: Path) -> ClusterRecord:
    """Like `read_record`, but it also raises RecordError if there is none."""
    record = read_record(directory)
    if record is None:
        raise RecordError(f"there is no cluster in {directory}: pass its directory with --dir")
    return record


def _locks_another(process: ProcessKey | None, lock: Path) -> bool:
    """Whether the process has a lock file of this name open, but not `lock` itself."""
    held = [] if process is None else open_files(process, lock.name)
    try:
        return bool(held) and not any(os.path.samestat(lock.stat(), each) for each in held)
    except FileNotFoundError:
        return True


def _key(fields: dict[str, Any] | None) -> ProcessKey | None:
    return None if fields is None else ProcessKey(**fields)


def write_record(directory: Path, record: ClusterRecord) -> None:
    """Replaces the record atomically: a reader sees the old one or the new one.

    Raises:
        OSError: it could not be written, and is unchanged.
    """
    fields = asdict(record)
    if not record.own_ports:
        del fields["own_ports"]
    number = FORMAT_WITH_OWN_PORTS if record.own_ports else FORMAT
    text = json.dumps({"format": number, **fields}, indent=1) + "\n"
    replace_file(_path(directory), text.encode())


def cannot_write(directory: Path, error: OSError) -> RecordError:
    """The error for a cluster directory that cannot be created or written."""
    if isinstance(error, FileExistsError | NotADirectoryError):
        return RecordError(f"--dir {directory} is not a directory: choose another one")
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return RecordError(f"cannot write to --dir {directory} ({error.strerror}): free some space")
    return RecordError(
        f"cannot write to --dir {directory} ({error.strerror}): choose a directory that you may write to"
    )


class DirectoryLock:
    """The lock of a cluster's directory, held by its launcher from start to end."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    @classmethod
    def take(cls, directory: Path) -> Self | None:
        """The lock, or None when another process holds it. Creates the directory.

        Raises:
            RecordError: the directory cannot be written.
        """
        try:
            directory.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(directory / LAUNCHER_LOCK, os.O_RDWR | os.O_CREAT, 0o644)
        except OSError as error:
            raise cannot_write(directory, error) from None

        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            return None
        return cls(descriptor)

    def release(self) -> None:
        os.close(self._descriptor)


def lock_for_start(directory: Path) -> DirectoryLock:
    """Raises RecordError if another launcher has the directory.

    The sender of SHUTDOWN goes on a moment before the launcher exits, and may start it again at once.
    """
    deadline_s = time.monotonic() + LAST_STEPS_S
    while (lock := DirectoryLock.take(directory)) is None:
        record = read_record(directory)
        has_nodes = record is None or any(
            each.kind == "node" and is_alive(each.key) for each in record.started
        )
        if has_nodes or time.monotonic() > deadline_s:
            raise _already_running(directory, record)
        time.sleep(LOCK_POLL_S)
    return lock


def refuse_supervised(directory: Path) -> None:
    """As `lock_for_start`, for a dry run."""
    record = read_record(directory)
    if record is not None and record.is_supervised():
        raise _already_running(directory, record)


def _already_running(directory: Path, record: ClusterRecord | None) -> RecordError:
    if record is None or record.launcher is None:
        return RecordError(
            f"a cluster is already being started or stopped in {directory}: wait, or choose another --dir and"
            " --port"
        )
    return RecordError(
        f"a cluster is already running in {directory} on port {record.port} and up (launcher: process"
        f" {record.launcher.pid}): see it with grapevine status, stop it with grapevine down --dir"
        f" {directory}"
    )
