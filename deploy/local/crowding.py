"""Slower timings for a cluster with far more processes than this machine has cores.

The default timings assume that a process gets a core within tens of milliseconds. With a hundred processes on
two cores it does not: members suspect each other, and the resulting gossip uses up the remaining processor
time. Longer timings cost little on one machine, because its kernel reports a dead process at once. Only a
frozen primary is replaced later.

A restart is paced too. The voters get no more processor time than other processes, so they fall behind first.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from math import ceil
from typing import Final

import trio

from deploy.processes import is_runnable
from deploy.spec.plan import ClusterPlan
from gossip.config import GossipConfig
from node.config.config import ConfigError

NODES_PER_CORE: Final = 22
GROWTH: Final = 1.5  # more members also bring each member more news, so the timings outgrow their number
FACTOR_MAX: Final = 8  # a frozen primary then takes 20 to 30 s to replace
CATCH_UP_S: Final = 6.0  # 180 members wait 10 s for the next start before they accuse (gossip/arrivals.py)
CATCH_UP_POLL_S: Final = 0.1


def usable_cores() -> int:
    return len(os.sched_getaffinity(0))


def crowded_settings(plan: ClusterPlan, cores: int) -> list[str]:
    """The slower timings as `name=value`. Empty if the defaults suffice, or the user has set any of them."""
    factor = min(FACTOR_MAX, ceil((plan.node_count / (NODES_PER_CORE * cores)) ** GROWTH))
    if factor == 1 or not plan.has_members:
        return []

    default = GossipConfig()
    timings_ms = {
        "lease-ms": default.lease_ms,
        "probe-interval-ms": default.probe_interval_ms,
        "probe-timeout-ms": default.probe_timeout_ms,
    }

    with suppress(ConfigError):  # the process reports it
        if not plan.config.given.isdisjoint(timings_ms):
            return []
    return [f"{name}={factor * value_ms}" for name, value_ms in timings_ms.items()]


async def until_caught_up(pids: Sequence[int], limit_s: float = CATCH_UP_S) -> None:
    """Returns at a moment when none of these processes waits for a core, or after `limit_s`."""
    with trio.move_on_after(limit_s):
        while sum(map(is_runnable, pids)) >= usable_cores():  # noqa: ASYNC110 (the kernel has no such event)
            await trio.sleep(CATCH_UP_POLL_S)
