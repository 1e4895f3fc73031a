"""In a small container, an upgrade costs no keys and no writes, or stops before it changes anything."""

import random
import re
from contextlib import ExitStack

import pytest
import redis

from bench.harness.cgroups import entering, kill_count
from tests.cluster.two_versions import NEW, OLD, DropIn, needs_release, output_of
from tests.support.container import real_container
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, needs_release]

CACHE = ("maxmemory 1gb", "maxmemory-policy allkeys-lru")


class Contained(DropIn):
    """Its commands run in its container, and all versions are installed in one place."""

    old_options = ("--no-dump",)  # with a dump, it must be stopped and started

    def __init__(self, stack, folder, replicas, limit_mb=320):
        self.group = stack.enter_context(real_container(limit_mb))
        super().__init__(stack, folder, replicas)
        self.code = folder / "code"

    def run(self, version, *words, status=0):
        return output_of([*entering(self.group), *version.argv(*words, "--dir", self.home)], status)

    def fill(self, share):
        """Up to this share of the ceiling, or to the first eviction."""
        value = random.Random(0).randbytes(2000)
        with redis.Redis(*self.router) as client:
            for batch in range(10_000):
                client.mset({f"{batch}:{number}": value for number in range(100)})
                client.wait(len(self.nodes) - 1, 0)
                info = self.ask("INFO", self.nodes[0])
                if info["evicted_keys"] or info["used_memory"] > share * info["memory_limit_for_data"]:
                    break
            client.config_set("script-memory-limit", "255mb")  # the nodes judge their room now

        def has_made_room():
            info = self.ask("INFO", self.nodes[0])
            return info["used_memory"] <= info["memory_limit_for_data"]

        wait_until(has_made_room, "the writes' evictions have ended")
        self.keys = self.ask("DBSIZE")

    def check_unharmed(self, version):
        assert self.field("grapevine_version") == {version.number}
        assert self.ask("DBSIZE") == self.keys
        assert (self.ask("SET a 1"), self.ask("DEL a")) == (True, 1)
        assert kill_count(self.group) == 0
        self.keys = self.ask("DBSIZE")  # a full cache evicts for that write


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


@pytest.mark.parametrize("remedy", ["higher limit", "cold start"])
@pytest.mark.parametrize(
    ("replicas", "lines", "share"), [(1, CACHE, 1), (0, (), 0.8)], ids=["cache", "store"]
)
def test_a_full_container_refuses_and_each_remedy_works(stack, tmp_path, replicas, lines, share, remedy):
    cluster = Contained(stack, tmp_path / "a", replicas)
    cluster.create(OLD.install(cluster.code), *lines)
    cluster.fill(share)
    new = NEW.install(cluster.code)

    refusal = cluster.run(new, "restart", status=1)
    cluster.check_unharmed(OLD)

    if remedy == "cold start":
        assert "grapevine down" in refusal
        cluster.run(new, "down")
        cluster.up(new)
    else:
        assert "warning: the restart lacks" in cluster.run(new, "restart", "--force", "--dry-run")
        limit = next(cluster.group.glob("memory.max"), cluster.group / "memory.limit_in_bytes")
        limit.write_text(re.search(r"limit to (\d+) MB", refusal)[1] + "M")
        cluster.run(new, "restart")
    cluster.check_unharmed(NEW)


@pytest.mark.parametrize(
    ("replicas", "limit_mb", "options"), [(0, 192, ()), (1, 256, ("--fork",))], ids=["plain", "fork"]
)
def test_a_full_cache_keeps_its_keys_in_a_cold_upgrade(stack, tmp_path, replicas, limit_mb, options):
    cluster = Contained(stack, tmp_path / "a", replicas, limit_mb)
    cluster.create(OLD.install(cluster.code), *CACHE, options=options)
    cluster.fill(1)
    new = NEW.install(cluster.code)

    assert "grapevine down" in cluster.run(new, "restart", status=1)
    cluster.run(new, "down")
    cluster.up(new)
    cluster.check_unharmed(NEW)


def test_a_full_cache_restarts_in_its_own_version(stack, tmp_path):
    cluster = Contained(stack, tmp_path / "a", 1)
    new = NEW.install(cluster.code)
    cluster.create(new, *CACHE)
    cluster.fill(1)

    cluster.run(new, "restart")
    cluster.check_unharmed(NEW)
