"""Takes the applications through each loss, on a new private machine, and prints a table for it."""

import json
import math
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

import trio

from chaos.hiccups.clusters import MACHINES
from chaos.hosts import HUB, bridged, inside
from chaos.lifecycle import machine
from tests.frameworks.lost_machine.roles import Application
from tests.frameworks.lost_machine.servers import Servers, wait_for

WATCH_S: Final = 60
BOOT_S: Final = 20
TARGET_S: Final = 8  # with a router on the application's host
COLUMNS: Final = {
    "peer": "the peer with Sentinel",
    "own": "a router on the application's host",
    "haproxy": "HAProxy",
    "sentinel": "our Sentinel port",
    "remote": "one remote router",
}

type Recoveries = Mapping[str, Mapping[str, float]]  # seconds, by library and then by column


@dataclass(frozen=True, slots=True)
class Loss:
    """What happens to the machine of the clients' router."""

    title: str
    has_primary: bool = True
    reboots: bool = False


LOSSES: Final = {
    "lose-primary": Loss("the machine of the clients' router and the primary loses power"),
    "lose-replica": Loss("the machine of the clients' router and a replica loses power", has_primary=False),
    "reboot": Loss(f"the machine of the clients' router and the primary is off for {BOOT_S} s", reboots=True),
}


@dataclass(frozen=True, slots=True)
class Plan:
    """A key of LOSSES, the two programs, Grapevine's settings as `NAME=VALUE`, each library's command."""

    kind: str
    program: Sequence[str]
    peer: str
    settings: Sequence[str]
    commands: Mapping[str, Sequence[str]]


def table(recoveries: Recoveries) -> str:
    """In Markdown."""
    lines = [f"| library | {' | '.join(COLUMNS.values())} |", "|---" * (1 + len(COLUMNS)) + "|"]
    for library, row in recoveries.items():
        cells = (f"{row[way]:.1f}" if row[way] < math.inf else f"over {WATCH_S}" for way in COLUMNS)
        lines.append(f"| {library} | {' | '.join(cells)} |")
    return "\n".join(lines)


def too_late(recoveries: Recoveries) -> list[str]:
    """The libraries that miss the target at their own router, or that HAProxy does not bring back."""
    return [name for name, row in recoveries.items() if row["own"] > TARGET_S or row["haproxy"] == math.inf]


def compare(plan: Plan, *, keeps_logs: bool) -> int:
    """Runs one loss, and returns an exit status as `grapevine chaos hiccups` does."""
    directory = Path(tempfile.mkdtemp(prefix="grapevine-hiccups-"))
    (directory / "plan.json").write_text(json.dumps(asdict(plan)))
    try:
        machine.run_privately(__name__, directory)
    except machine.Unavailable as error:
        print(f"{plan.kind}: {error}; the logs are in {directory}", file=sys.stderr)
        return 3

    recoveries = json.loads((directory / "result.json").read_text())
    late = too_late(recoveries)
    print(f"Seconds until all three roles work again:\n\n{table(recoveries)}\n")
    print(f"On {os.cpu_count()} cores, at load {os.getloadavg()[0]:.1f}.", end=" ")
    print(f"Too late: {', '.join(late) or 'none'}", flush=True)
    if late or keeps_logs:
        print(f"{plan.kind}: the logs are in {directory}", file=sys.stderr)
    else:
        shutil.rmtree(directory)
    return int(bool(late))


async def _measure(plan: Plan, directory: Path) -> Recoveries:
    loss = LOSSES[plan.kind]
    servers = Servers(directory)
    await servers.start_drop_in(plan.program, plan.settings)
    await servers.start_peer(plan.peer, await servers.place_primary(at_victim=loss.has_primary))
    await servers.start_haproxy()
    print(f"\n`{plan.kind}`: {loss.title}. {await servers.versions()}.", flush=True)

    applications: list[Application] = []

    async def idle_roles() -> str:
        return ", ".join(role for each in applications for role in each.idle_roles())

    async with trio.open_nursery() as nursery:
        # One at a time, or the libraries' own starts would run into their timeouts on a small machine.
        for library, command in plan.commands.items():
            applications.append(Application(library, command, servers.entrances()))
            nursery.start_soon(applications[-1].run, directory)
            await wait_for(idle_roles)

        servers.cut_power()
        lost_s = time.time()
        ended_s = lost_s + WATCH_S
        if loss.reboots:
            await trio.sleep(BOOT_S)
            await trio.to_thread.run_sync(servers.boot)
        await trio.sleep(ended_s - time.time())
        nursery.cancel_scope.cancel()

    pauses = (line for each in applications for line in each.pauses(lost_s, ended_s))
    (directory / "pauses.log").write_text("".join(pauses))
    return {
        each.library: {way: each.recovery_s(way, lost_s, ended_s) for way in COLUMNS} for each in applications
    }


def main(directory: Path) -> None:
    """On the private machine: reads plan.json in the directory, and writes result.json and the logs there."""
    plan = Plan(**json.loads((directory / "plan.json").read_text()))
    machine.prepare_for_hosts()
    with bridged(len(MACHINES)), inside(HUB):
        recoveries = trio.run(_measure, plan, directory)
    (directory / "result.json").write_text(json.dumps(recoveries))
