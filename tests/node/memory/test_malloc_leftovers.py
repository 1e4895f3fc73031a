"""What a large request has taken goes back to the system, also without a limit."""

import pytest
import redis

from bench.fairness import targets
from bench.harness.servers import grapevine_kind
from node.memory.malloc_leftovers import Leftovers
from tests.support.waiting import wait_until

MB = 1 << 20


def test_only_growth_that_stays_is_returned():
    leftovers = Leftovers(60 * MB)
    sizes_mb = (65, 65, 100, 50, 65, 65)
    assert [leftovers.are_due(each * MB) for each in sizes_mb] == [False] * 5 + [True]


@pytest.mark.slow
@pytest.mark.long
def test_memory_returns_after_a_large_delete(tmp_path):
    with (
        targets(grapevine_kind(), tmp_path / "ours", "--set", "memory-limit=0") as found,
        redis.Redis(port=found["plain"].busy_port) as node,
    ):
        empty_bytes = node.info("memory")["used_memory_rss"]
        for first in range(0, 600_000, 2000):
            node.mset({f"cache:{number}": "value" for number in range(first, first + 2000)})

        assert node.delete(*node.keys()) == 600_000

        wait_until(lambda: node.info("memory")["used_memory_rss"] < empty_bytes + 12 * MB, within_s=60)
