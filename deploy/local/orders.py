"""How commands give orders to the launcher of a local cluster. owner_requests.py carries them out.

A launcher of 0.12 outlives a rolling upgrade, and knows none of them. It takes signals, a file and locks:

    SIGUSR1          enables cluster mode
    SIGUSR2          carries out DIR/cluster.wanted
    byte 0 of DIR    locked while `down --force` runs, so that the stop is not called off
    byte N of DIR    the launcher's present or next stop is its Nth
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
import signal
import struct
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final, Self

import trio

from client.errors import Failed
from client.login import Login
from deploy.local.record import ClusterRecord, existing_record
from deploy.processes import ProcessKey, command_line, send_signal
from gossip.state import replace_file
from node.lifecycle.launcher_link import LauncherLink

UNKNOWN_ORDER: Final = "ERR the launcher is older than the router: stop and start grapevine up"
STEP_S: Final = 60.0  # for the launcher to stop or start processes, which may save their data first
POLL_S: Final = 0.05
_FLOCK: Final = struct.Struct("hhqqi4x")  # struct flock: type, whence, start, length, pid


@dataclass(frozen=True, slots=True)
class WantedNodes:
    """An order for the launcher to supervise the nodes at `ports`.

    New nodes start empty, and the data of removed nodes is deleted. `settings` apply from each node's next
    start; None keeps the current ones. With `own_ports`, only the routers change.
    """

    shards: int
    replicas: int
    ports: tuple[int, ...]
    settings: tuple[str, ...] | None = None
    own_ports: tuple[int, ...] = ()

    @classmethod
    def from_json(cls, text: str) -> Self:
        fields: dict[str, Any] = json.loads(text)
        fields |= {name: tuple(each) for name, each in fields.items() if isinstance(each, list)}
        return cls(**fields)

    def is_in(self, record: ClusterRecord) -> bool:
        if self.own_ports:
            return record.own_ports == self.own_ports
        has_shape = (record.shards, record.replicas, record.ports) == (self.shards, self.replicas, self.ports)
        return has_shape and self.settings in (None, record.settings)


def supervised_record(directory: Path) -> ClusterRecord:
    """The record of a cluster whose launcher takes orders. Raises Failed or RecordError."""
    record = existing_record(directory)
    if not record.is_supervised():
        raise Failed(
            f"no launcher supervises the cluster in {directory}: start it with grapevine up --dir {directory}"
        )
    if not record.formed:
        raise Failed(f"the cluster in {directory} is still starting: try again when it is ready")
    return record


def restarts_processes(record: ClusterRecord) -> bool:
    """Whether the launcher runs without --no-restart."""
    words = [] if record.launcher is None else command_line(record.launcher.pid)
    return not any(word.startswith("--no-re") for word in words)


async def order(directory: Path, *words: str) -> bool:
    """False if the launcher is too old for this order. Raises Failed if it refuses, or does not answer."""
    try:
        with closing(LauncherLink.connect(directory)) as link, trio.fail_after(STEP_S):
            refusal = await link.ask(Login(), *words)
    except ConnectionResetError, BrokenPipeError:  # 0.12 reads only short messages, and none from root
        return False
    except (OSError, trio.TooSlowError) as error:
        raise Failed(
            f"no launcher of {directory} answers ({error}): run this on its machine, as root or as the user"
            " of grapevine up"
        ) from None

    if refusal and refusal != [UNKNOWN_ORDER]:
        raise Failed(refusal[0].removeprefix("ERR "))
    return not refusal


async def reshape(directory: Path, wanted: WantedNodes) -> None:
    """Returns when cluster.json has the change. Raises Failed, RecordError or OSError."""
    launcher = supervised_record(directory).launcher
    text = json.dumps(asdict(wanted))
    if not await order(directory, "reshape", text) and launcher is not None:
        write_wanted(directory, text)
        send_signal(launcher, signal.SIGUSR2)
    await _until_recorded(directory, wanted.is_in)


async def enable_cluster_mode(directory: Path) -> None:
    """It applies to each node from its next start on. Raises Failed or RecordError."""
    launcher = supervised_record(directory).launcher
    if not await order(directory, "enable-cluster") and launcher is not None:
        send_signal(launcher, signal.SIGUSR1)
    await _until_recorded(directory, lambda record: not record.plain)


async def _until_recorded(directory: Path, holds: Callable[[ClusterRecord], bool]) -> None:
    own_ports, deadline_s = None, 0.0
    while not holds(record := supervised_record(directory)):
        if record.own_ports != own_ports:  # routers change one at a time
            own_ports, deadline_s = record.own_ports, trio.current_time() + STEP_S
        if trio.current_time() > deadline_s:
            raise Failed(
                f"the launcher has not recorded the change within {STEP_S:.0f} s: see"
                f" {directory / 'launcher.log'}, and whether the disk is full"
            )
        await trio.sleep(POLL_S)


async def stop(directory: Path, launcher: ProcessKey, *, force: bool) -> None:
    """Stops the cluster. Returns only if the launcher calls that off, so cancel it when that has exited."""
    with suppress(OSError), closing(LauncherLink.connect(directory)) as link:
        if not await link.ask(Login(), "stop", "force" if force else "gently"):
            await link.receive()
            return

    with ExitStack() as stack, suppress(OSError):  # the file system may have no such locks
        descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
        stack.callback(os.close, descriptor)
        if force:
            fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, 0, 1, 0))

        attempt = max(1, _attempt_of_old_launcher(descriptor))
        send_signal(launcher, signal.SIGTERM)
        while _attempt_of_old_launcher(descriptor) <= attempt:  # noqa: ASYNC110  another process
            await trio.sleep(POLL_S)
        return

    send_signal(launcher, signal.SIGTERM)
    await trio.sleep_forever()


def _attempt_of_old_launcher(descriptor: int) -> int:
    request = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 1, 0, 0)
    kind, _, byte, _, _ = _FLOCK.unpack(fcntl.fcntl(descriptor, fcntl.F_OFD_GETLK, request))
    return 0 if kind == fcntl.F_UNLCK else int(byte)


def write_wanted(directory: Path, text: str) -> None:
    """For a launcher of 0.12. Raises OSError."""
    path = directory / "cluster.wanted"
    try:
        replace_file(path, text.encode(), beside=directory / "wanted.tmp")  # the launcher writes cluster.tmp
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        replace_file(path, text.encode())  # borrows the launcher's reserve, because a scale-in frees space
