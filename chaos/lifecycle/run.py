"""Runs one list of events on a new cluster. cli.py starts this module in namespaces of its own."""

from __future__ import annotations

import json
import shutil
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random
from typing import Final

import trio

from chaos.lifecycle import machine
from chaos.lifecycle.clients import Writers
from chaos.lifecycle.clock import CLOCK
from chaos.lifecycle.events import EVENTS, WALKS, RestartFromLog, Upgrade
from chaos.lifecycle.kinds import items_of
from chaos.lifecycle.model import STALE_CLOCK_MS, Failure, Model
from chaos.lifecycle.operator.owner import Owner
from chaos.lifecycle.operator.run import Operator
from chaos.lifecycle.region import Region
from chaos.lifecycle.world import COMPRESSING, FULL, MAXMEMORY, TIERING, World
from client.connection import NoAnswer
from client.tls import take_detour

COLD_SHARE: Final = 0.75  # of the events begin with all values on disk


@dataclass(frozen=True, slots=True)
class Plan:
    """Attributes:
    events: each as `name:number`; the number seeds the event's choices.
    released: the program that runs until the first upgrade, if the events have one.
    until_s: Unix time after which no event starts.
    is_full: every event begins with all shards at maxmemory.
    person: `operator` or `owner` if the events are that person's steps (operator/); else ''.
    restart_share: of the events are followed by a restart of every node from its files, and a second check.
    """

    seed: int
    events: list[str]
    program: list[str]
    released: list[str]
    settings: list[str]
    until_s: float = float("inf")
    is_full: bool = False
    restart_share: float = 1.0
    person: str = ""


@dataclass(slots=True)
class Result:
    """Attributes:
    begun: how many events began.
    failure: empty if all checks passed.
    """

    begun: int = 0
    failure: str = ""
    acknowledged: int = 0
    unknown: int = 0


def _world(plan: Plan, directory: Path) -> World:
    durability = [f"write-durability={'fsync' if plan.seed % 2 else 'quorum'}"]
    roomy = TIERING if COMPRESSING.isdisjoint(plan.settings) else (f"maxmemory={MAXMEMORY}",)
    settings = [*durability, *(FULL if plan.is_full else roomy), *plan.settings]
    upgrades = plan.released and any(each.partition(":")[0] == Upgrade.name for each in plan.events)
    first = (plan.released, durability) if upgrades else (plan.program, settings)
    disk, model = directory / "disk", Model(items_of("key", "shard", "cluster"), is_full=plan.is_full)
    writers = Writers(model, Region(disk / "east", 7000, *first), plan.seed)
    return World(directory, disk, model, writers, Region(disk / "west", 8000, *first), plan.program, settings)


async def _live(world: World, plan: Plan, result: Result) -> None:
    await world.region.up()
    await world.fill(Random(plan.seed), "key", "cluster", "shard")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.writers.run)
        await world.check()
        for event in plan.events:
            if time.time() > plan.until_s:
                break
            name, _, number = event.partition(":")
            rng, began_s = Random(f"{plan.seed} {number}"), time.monotonic()
            result.begun += 1
            await world.fill(rng, "shard")
            await world.fill_up(rng)
            chosen, wanted = (EVENTS | WALKS)[name], world.model.outcomes.acknowledged + 100
            async with world.application(chosen.harm, Random(f"{plan.seed} {event} application")):
                await world.writers.progress(wanted - world.model.outcomes.acknowledged)
                if Random(f"{plan.seed} {number} cold").random() < COLD_SHARE:
                    await world.move_to_disk()
                await chosen.happen(world, rng)
            await world.region.healthy()
            await world.check()
            if Random(f"{plan.seed} {number} restart").random() < plan.restart_share:
                await RestartFromLog().happen(world, rng)
                await world.check()
            took_s, count = time.monotonic() - began_s, world.model.outcomes.acknowledged
            sys.stdout.write(f"  {event:22} {took_s:5.1f} s {count:8} writes acknowledged\n")
            sys.stdout.flush()
        nursery.cancel_scope.cancel()
    if CLOCK.steps_ms > STALE_CLOCK_MS:
        sys.stdout.write(f"  the clock has jumped: expiry was allowed {CLOCK.steps_ms // 1000} s of error\n")


async def _operate(disk: Path, plan: Plan, result: Result) -> None:
    operator = (
        Owner(plan.program, disk, plan.seed, plan.events)
        if plan.person == "owner"
        else Operator(plan.program, disk, plan.seed)
    )
    await operator.start()
    for event in plan.events:
        if time.time() > plan.until_s:
            break
        result.begun += 1
        await operator.take(event)
    await operator.finish()


def main(directory: Path) -> None:
    """Reads plan.json in the directory. Writes result.json, and after a failure the clusters' logs."""
    plan, result = Plan(**json.loads((directory / "plan.json").read_text())), Result()
    world = _world(plan, directory)
    machine.prepare(world.disk)
    take_detour(machine.connect_as_client)
    try:
        if plan.person:
            trio.run(_operate, world.disk, plan, result)
        else:
            trio.run(_live, world, plan, result)
    except* (Failure, NoAnswer) as group:
        error: BaseException = group
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        result.failure = str(error)
        for log in world.disk.rglob("*.log"):
            shutil.copy(log, directory / "-".join(log.relative_to(world.disk).parts))
    result.acknowledged, result.unknown = world.model.outcomes.acknowledged, world.model.outcomes.unknown
    (directory / "result.json").write_text(json.dumps(asdict(result)))
