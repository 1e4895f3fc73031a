"""The backup process never takes its cgroup to the limit, where the kernel would kill the node too."""

import json
import math
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from node.memory import gauge, keeper
from node.memory.cgroup import CgroupLimit
from tests.support.in_process import pipeline, start_node

MB = 1 << 20
ROOT = Path(__file__).parents[3]


class OwnCgroup:
    """Holds only this process. Its limit is 100 MB above the present size."""

    def __init__(self, directory):
        (directory / "memory.stat").write_text("anon 0\n")
        with open("/proc/self/statm") as file:
            self._limit = CgroupLimit(int(file.read().split()[1]) * gauge.PAGE_BYTES + 100 * MB, directory)

    def limit(self):
        return self._limit


@pytest.mark.extended
def test_keys_give_way_and_a_child_that_cannot_fit_is_refused(tmp_path):
    """In a process of its own, because the budget's shares grow with the size that earlier tests leave."""
    script = f"from {__name__} import *; trio.run(make_room_in, Path({str(tmp_path)!r}))"
    done = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


async def make_room_in(directory: Path):
    gauge.Cgroup = lambda: OwnCgroup(directory)
    async with trio.open_nursery() as nursery:
        await make_room(nursery, directory)
        nursery.cancel_scope.cancel()


async def make_room(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "maxmemory=1gb", "maxmemory-policy=allkeys-lru")
    await pipeline(address, *(f"SETRANGE {number} {MB // 8} x" for number in range(400)))
    (before,) = await pipeline(address, "DBSIZE")
    async with node.memory.room_for(65 * MB) as has_room:
        assert has_room
        assert 0 < (await pipeline(address, "DBSIZE"))[0] < before
    (before,) = await pipeline(address, "DBSIZE")
    async with node.memory.room_for(500 * MB) as has_room:
        assert not has_room
    assert await pipeline(address, "DBSIZE") == [before]


@pytest.mark.parametrize(
    "setting", ["maxmemory=0", "maxmemory-policy=noeviction", "maxmemory-policy=volatile-lru"]
)
async def test_a_node_that_cannot_evict_refuses_the_child_and_no_write(
    nursery, tmp_path, monkeypatch, setting
):
    monkeypatch.setattr(gauge, "Cgroup", lambda: OwnCgroup(tmp_path))
    monkeypatch.setattr(keeper, "MAKE_ROOM_S", math.inf)
    node, address = await start_node(nursery, tmp_path, "maxmemory=1gb", setting)
    await pipeline(address, *(f"SETRANGE {number} {MB // 8} x" for number in range(200)))
    free_bytes = node.memory.budget.limit_bytes - node.memory._gauge.measure().total
    async with node.memory.room_for(free_bytes) as has_room:
        assert not has_room
        assert await pipeline(address, "SET a 1", "DBSIZE") == [b"OK", 201]


@pytest.mark.slow
def test_the_child_ends_by_itself_near_the_limit(tmp_path):
    (tmp_path / "memory.stat").write_text(f"anon {255 * MB}\n")
    script = "from node.backups.offsite_job import *; from node.backups import offsite_job as job\n"
    script += f"job._end_before_the_limit(CgroupLimit({256 * MB}, Path({str(tmp_path)!r})))"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, check=False)
    assert json.loads(done.stdout)["error"] == "the memory limit of 256 MB is too low for a backup"
