"""Takes both clusters through the troubles, on the run's private machine, and prints the tables."""

import json
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Self

import trio

from chaos.hiccups import table
from chaos.hiccups.clients import Client
from chaos.hiccups.clusters import MACHINES, PEER, Cluster, start_grapevine, start_peer
from chaos.hiccups.trial import Rows, measure
from chaos.hiccups.troubles import TROUBLES
from chaos.hiccups.verdict import (
    ROUTER_TIMEOUT_S,
    Habit,
    accepted_loss,
    faults,
    without_known_faults,
    without_own_timeouts,
)
from chaos.hosts import HUB, bridged, inside
from chaos.launching import ServerFailed
from chaos.lifecycle import machine
from chaos.peers import PeerMissing
from chaos.scenarios.watch import NotWhole
from client.call import Refused
from client.connection import NoAnswer


@dataclass(frozen=True, slots=True)
class Plan:
    """The keys of TROUBLES to run, the two programs, Grapevine's settings as `NAME=VALUE`, the clients."""

    kinds: list[str]
    program: list[str]
    peer: str
    settings: list[str]
    clients: list[Client]

    @classmethod
    def from_json(cls, text: str) -> Self:
        fields = json.loads(text)
        clients = [Client(**each | {"habit": Habit(each["habit"])}) for each in fields.pop("clients")]
        return cls(**fields, clients=clients)


@dataclass(slots=True)
class Result:
    """How many troubles have begun, those in which Grapevine was worse and why, and what ended the run."""

    begun: int = 0
    worse: list[str] = field(default_factory=list)
    reasons: list[str] = field(default_factory=list)
    failure: str = ""


async def _versions(ours: Cluster, peer: Cluster) -> str:
    version = (await ours.healthy()).nodes[ours.nodes[0]].version
    info = (await peer.healthy()).nodes[peer.nodes[0]].info
    name = info.get("server_name", "redis")
    return f"Grapevine {version}; the peer is {name.title()} {info[f'{name}_version']}."


async def _compare(plan: Plan, directory: Path, result: Result) -> None:
    peer = await start_peer(directory, plan.peer)
    ours = await start_grapevine(directory, plan.program, plan.settings)
    first, *others = plan.clients
    _show(f"{await _versions(ours, peer)}\n{_heading(first)}")

    # The first client's table grows as the run goes. The others follow it, also after an early end.
    tables = {client.name: _heading(client) for client in others}
    try:
        for kind in plan.kinds:
            result.begun += 1
            trouble = TROUBLES[kind]
            usual = await ours.configure(trouble.settings)
            rows = await measure(trouble, (ours, peer), plan.clients, directory)
            await ours.configure(usual)

            _show(table.lines(trouble.title, rows[first.name]))
            for name in tables:
                tables[name] += table.lines(trouble.title, rows[name])
            judge(kind, plan.clients, rows, result)
    finally:
        _show("".join(tables.values()))


def judge(kind: str, clients: Sequence[Client], rows: Rows, result: Result) -> None:
    """Adds this trouble's faults to the result. Known faults and accepted losses are only named."""
    trouble = TROUBLES[kind]
    is_long = (trouble.lasts_s or 0) > ROUTER_TIMEOUT_S
    ours = [(client, way, row) for client in clients for way, row in rows[client.name].items() if way != PEER]
    raced_shards = len(MACHINES) if trouble.ends_on_timeout else 0

    reasons = []
    for client, way, row in ours:
        where = f"{kind}, {client.name}, {way}"
        judged, known = without_known_faults(row, client.habit, raced_shards)
        result.reasons += [f"{where}: known fault: {fault}" for fault in known]
        if trouble.outlasts_retry and way == "proxy":
            judged = without_own_timeouts(judged, client.habit, len(MACHINES))

        times_out = is_long and way == "proxy"
        found = faults(judged, rows[client.name][PEER], client.habit, trouble.severity, times_out=times_out)
        reasons += [f"{where}: {fault}" for fault in found]
        if row.harm.lost and not found:
            result.reasons.append(f"{where}: {accepted_loss(row, rows[client.name][PEER], client.habit)}")

    if reasons:
        result.worse.append(kind)
        result.reasons += reasons


def _heading(client: Client) -> str:
    return f"\n`{client.name}`: {client.title}\n\n{table.heading()}"


def _show(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


def main(directory: Path) -> None:
    """Reads plan.json in the directory, and writes result.json and the servers' logs there."""
    plan = Plan.from_json((directory / "plan.json").read_text())
    result = Result()
    machine.prepare_for_hosts()
    try:
        with bridged(len(MACHINES)), inside(HUB):
            trio.run(_compare, plan, directory, result)
    except* (
        machine.Unavailable,
        ServerFailed,
        PeerMissing,
        NotWhole,
        Refused,
        NoAnswer,
        KeyboardInterrupt,
    ) as group:
        error: BaseException = group
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        result.failure = str(error) or "interrupted"
    (directory / "result.json").write_text(json.dumps(asdict(result)))
