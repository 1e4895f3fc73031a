"""Timings and pace of a cluster that has too few cores."""

import subprocess
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import trio

from deploy.local.access.password import own_config
from deploy.local.crowding import crowded_settings, until_caught_up, usable_cores
from deploy.local.process_command import with_present_conf
from deploy.spec.plan import SHARDS_MAX, ClusterPlan
from deploy.spec.settings import SharedSettings
from node.cluster.gossip_config import gossip_config
from node.config.config import Config


def test_only_a_crowded_machine_gets_other_timings_and_nodes_accept_them(tmp_path: Path) -> None:
    assert crowded_settings(ClusterPlan(20, 1, 7000, 0, tmp_path), 2) == []
    assert crowded_settings(ClusterPlan(90, 1, 7000, 0, tmp_path), 16) == []
    settings = crowded_settings(ClusterPlan(SHARDS_MAX, 5, 7000, 0, tmp_path), 1)
    timings = gossip_config(Config.load(None, settings))
    assert (timings.lease_ms, timings.idle_beat_ms) == (8_000, 2_000)


def test_the_users_timings_win(tmp_path: Path) -> None:
    plan = ClusterPlan(90, 1, 7000, 0, tmp_path)
    assert crowded_settings(plan, 2)
    assert crowded_settings(replace(plan, settings=SharedSettings(("lease-ms=1000",))), 2) == []
    own_config(tmp_path).write_text("\nprobe-interval-ms 400\n")
    assert crowded_settings(with_present_conf(plan), 2) == []


def test_the_launcher_waits_while_its_processes_keep_the_cores_busy() -> None:
    async def returns_within(pids: list[int], limit_s: float, patience_s: float) -> bool:
        with trio.move_on_after(patience_s) as patience:
            await until_caught_up(pids, limit_s)
        return not patience.cancelled_caught

    with ExitStack() as stack:
        busy = [
            stack.enter_context(
                subprocess.Popen(["sh", "-c", "echo; while :; do :; done"], stdout=subprocess.PIPE)
            )
            for _ in range(usable_cores())
        ]
        pids = [each.pid for each in busy]
        try:
            for each in busy:
                each.stdout.readline()  # a shell that is starting may wait for the disk
            assert not trio.run(returns_within, pids, 60, 0.3)
            assert trio.run(returns_within, pids, 0.1, 30)
        finally:
            for each in busy:
                each.kill()
    assert trio.run(returns_within, pids, 60, 30)
