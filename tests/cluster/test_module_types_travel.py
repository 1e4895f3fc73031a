"""Values of every module type survive each way that data travels between real nodes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import redis
import trio

from deploy.following.sample import choose, differences
from deploy.following.side import Side, survey
from foundation.slots import slot_of
from tests.cluster.local import LocalCluster
from tests.cluster.slot_moves import until_over
from tests.node.follow.clusters import start_ours
from tests.node.persistence.parts import Lasting
from tests.support.in_process import call, pipeline, start_node
from tests.support.module_values import SAMPLES
from tests.support.waiting import until, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KEYS = {f"{{b}}{name}:{count}": (SAMPLES[name], count) for name in SAMPLES for count in (3, 700)}
BUILD = [line.replace("@", key) for key, (sample, count) in KEYS.items() for line in sample.build(count)]
CHANGE = [sample.change(0).replace("@", key) for key, (sample, _) in KEYS.items()]
READ = [sample.read.replace("@", key) for key, (sample, _) in KEYS.items()]


def send(node: redis.Redis, lines: list[str]) -> list[Any]:
    batch = node.pipeline(transaction=False)
    for line in lines:
        batch.execute_command(*line.split())
    return list(batch.execute())


def test_they_survive_a_slot_move_and_a_failover(cluster: LocalCluster) -> None:
    view, slot = cluster.whole(), slot_of(b"b")
    first, second, _ = sorted(view.primaries(), key=lambda each: each.first_slot)
    replica = view.replicas_of(second.id)[0]
    source, target, successor = (cluster.node(each.address.port) for each in (first, second, replica))
    send(source, BUILD)
    wanted = send(source, READ)
    source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", second.id)
    assert until_over(source)["state"] == until_over(target)["state"] == b"success"
    assert send(target, READ) == wanted
    successor.execute_command("CLUSTER", "FAILOVER")
    wait_until(lambda: replica.id in [each.id for each in cluster.whole().primaries()], "it takes over")
    assert send(successor, READ) == wanted
    successor.delete(*KEYS)
    successor.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", first.id)
    assert until_over(successor)["state"] == b"success"


def test_they_survive_a_crash_in_both_parts_of_the_aof(tmp_path: Path) -> None:
    def run(lines: list[str]) -> list[object]:
        return [node.call(*line.encode().split()) for line in lines]

    with Lasting(tmp_path, "appendonly=yes").start() as node:
        run([*BUILD, "BGREWRITEAOF"])
        wait_until(lambda: node.info("aof_rewrite_in_progress") == "0", "the AOF is rewritten")
        run(["CONFIG SET appendfsync always", *CHANGE])
        wanted = run(READ)
        node.kill()
        node.start()
        assert run(READ) == wanted


@pytest.mark.parametrize("command", ["REPLICAOF {0.host} {0.port}", "FOLLOW START {0}"])
async def test_a_replica_or_follower_gets_them(nursery: trio.Nursery, tmp_path: Path, command: str) -> None:
    async def equal() -> bool:
        return await pipeline(new, *READ) == await pipeline(old, *READ)

    old, new = [(await start_node(nursery, tmp_path))[1] for _ in range(2)]
    if command.startswith("FOLLOW"):
        new = (await start_ours(nursery, tmp_path, 1)).address
    await pipeline(old, *BUILD)
    assert await call(new, command.format(old)) == b"OK"
    await until(equal)
    await pipeline(old, *CHANGE)
    await until(equal)


async def test_migrate_copies_them_and_follow_notices_a_difference(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    old, new = [(await start_node(nursery, tmp_path))[1] for _ in range(2)]
    await pipeline(old, *BUILD)
    for key in KEYS:
        assert await call(old, f"MIGRATE {new.host} {new.port} {key} 0 10000 COPY") == b"OK"
    sides = [await survey(Side((each,))) for each in (old, new)]
    keys = await choose(sides[0], 200)
    assert await differences(sides[0], sides[1], keys) == []
    await pipeline(new, *CHANGE)
    found = await differences(sides[0], sides[1], keys)
    assert {f"key '{{b}}{name}:3' differs" for name in SAMPLES} <= set(found)
