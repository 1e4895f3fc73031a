"""How commands give orders to the launcher of a local cluster. owner_requests.py carries them out.

A launcher outlives a rolling upgrade, so it may be of the last release, or of any earlier one.
"""

from __future__ import annotations

import json
import signal
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from enum import Enum
from pathlib import Path
from typing import Any, Final, Self

import msgspec
import trio

from client.errors import Failed
from client.login import Login
from deploy.local.record import ClusterRecord, existing_record
from deploy.processes import ProcessKey, children_of, command_line, is_forked, send_signal
from node.lifecycle.launcher_link import LauncherLink

UNKNOWN_ORDER: Final = "ERR the launcher is older than the router: stop and start grapevine up"
STEP_S: Final = 60.0  # for the launcher to stop or start processes, which may save their data first
POLL_S: Final = 0.05


class LauncherTooOld(Failed):
    """The launcher does not know an order."""

    def __init__(self, directory: Path) -> None:
        super().__init__(
            f"the launcher of {directory} is too old for this, and needs a down and up: run grapevine down,"
            " and then grapevine up"
        )


class Forking(Enum):
    """The state of a launcher's fork server."""

    NONE = "none"
    CURRENT = "current"  # it forks the code that it has loaded
    OUTDATED = "outdated"  # new processes load the installed code, and share no memory


@dataclass(frozen=True, slots=True)
class LauncherFacts:
    """How a launcher would start its next process. `restarts`: it runs without --no-restart."""

    restarts: bool
    forking: Forking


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


async def launcher_facts(directory: Path) -> LauncherFacts:
    """Ask this before any change, because it refuses a launcher that takes no orders.

    Raises:
        Failed, RecordError: no launcher supervises the cluster, or it is older than 0.13.
    """
    launcher = supervised_record(directory).launcher
    assert launcher is not None
    try:
        return msgspec.json.decode((await _ask(directory, "describe"))[0], type=LauncherFacts)
    except LauncherTooOld:
        await _ask(directory, "write")  # it changes nothing, and no launcher before 0.13 knows it
        return _facts_of_0_13(launcher)


def _facts_of_0_13(launcher: ProcessKey) -> LauncherFacts:
    """It cannot describe itself, and only its command line has --no-restart. An upgrade has outdated it."""
    forks = any(is_forked(each.pid) for each in children_of(launcher.pid))
    restarts = not any(word.startswith("--no-re") for word in command_line(launcher.pid))
    return LauncherFacts(restarts, Forking.OUTDATED if forks else Forking.NONE)


async def order(directory: Path, *words: str) -> None:
    """Raises Failed if the launcher refuses, or does not answer."""
    if refusal := await _ask(directory, *words):
        raise Failed(refusal[0].removeprefix("ERR "))


async def _ask(directory: Path, *words: str) -> list[str]:
    """The launcher's answer. Raises LauncherTooOld, or Failed if there is none."""
    try:
        with closing(LauncherLink.connect(directory)) as link, trio.fail_after(STEP_S):
            answer = await link.ask(Login(), *words)
    except (OSError, trio.TooSlowError) as error:
        raise Failed(
            f"no launcher of {directory} answers ({error}): run this on its machine, as root or as the user"
            " of grapevine up. A launcher that is older than 0.13 needs a down and up"
        ) from None

    if answer == [UNKNOWN_ORDER]:
        raise LauncherTooOld(directory)
    return answer


async def reshape(directory: Path, wanted: WantedNodes) -> None:
    """Returns when cluster.json has the change. Raises Failed or RecordError."""
    supervised_record(directory)
    await order(directory, "reshape", json.dumps(asdict(wanted)))
    await _until_recorded(directory, wanted.is_in)


async def enable_cluster_mode(directory: Path) -> None:
    """It applies to each node from its next start on. Raises Failed or RecordError."""
    supervised_record(directory)
    await order(directory, "enable-cluster")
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

    send_signal(launcher, signal.SIGTERM)  # every release knows that
    await trio.sleep_forever()
