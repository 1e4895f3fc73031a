"""A pod that is told to stop with the last copy of its shard."""

import socket
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from deploy.kubernetes import last_copy, removal
from deploy.kubernetes.last_copy import MARKER, LastCopy
from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.stateful_set import StatefulSet
from node.config.config import Config
from node.snapshots.disk import Files
from tests.deploy.kubernetes.loopback_pods import LoopbackPods
from tests.support.views import topology_of


@pytest.mark.extended
def test_a_shard_survives_its_primary_with_a_late_replica_and_with_none(tmp_path):
    with LoopbackPods(tmp_path, 1) as pods:
        for number in (0, 1):
            pods.start(number)
        first = pods.wait_in_sync()
        second = 1 - first
        pods.wait(lambda: pods.call(first, "SET", "key", "value"), "a write")
        pods.kill(second)
        pods.processes[first].terminate()
        pods.wait(lambda: "not stopping yet" in pods.log(), "the primary waits")
        pods.start(second, grace_s=2)
        pods.wait(lambda: pods.processes[first].poll() == 0, "the primary hands over")
        assert not (tmp_path / str(first) / "dump.rdb").exists()

        pods.processes[second].terminate()
        pods.wait(lambda: pods.processes[second].poll() == 0, "the last copy is saved")
        for number in (first, second):  # the empty one first
            pods.start(number)
        primary = pods.primary()
        assert pods.wait(lambda: pods.call(primary, "GET", "key"), "the key") == b"value"
        pods.wait(lambda: not (tmp_path / str(second) / MARKER).exists(), "the snapshot is deleted")
        assert not (tmp_path / str(second) / "dump.rdb").exists()


class World:
    """The member `a` of the shard `s`, its node, the Kubernetes API and DNS. Each case changes attributes."""

    id, namespace, reaches_majority, shutdown_requested = "a", "caches", True, False
    has_file = True
    primary, in_sync, successor, dead, slots = "a", "a", "", "", True
    replicas, promotable, complete, link, settings = 1, True, "1", "down", ()
    wanted, api_status, api_grace_s, dns_errno, grace_s = 2, 200, 0, 0, 3600

    def __init__(self, directory, **changes):
        vars(self).update(changes)
        self.config = Config.load(None, [f"dir={directory}", "save=", *self.settings])
        self.cluster = self.election = self.health = self.persistence = self.shard_role = self
        self.files, self.save_at_end, self.save_soon, self.loaded = Files(), Mock(), Mock(), trio.Event()
        self.loaded.set()
        self.info_sections = {
            "replication": lambda: [
                ("grapevine_data_complete", self.complete),
                ("master_link_status", self.link),
            ]
        }

    @property
    def leads(self):
        return self.primary == "a"

    @property
    def shard(self):
        return SimpleNamespace(
            id="s", primary=self.primary, in_sync=tuple(self.in_sync), successor=self.successor
        )

    @property
    def topology(self):
        ranges = topology_of(shards={"s": "a"}, ranges=((0, 16383, "s"),) * self.slots).ranges_of
        status = {name: "dead" if name in self.dead else "alive" for name in "ab"}
        members = {
            name: SimpleNamespace(status=each, usable=each == "alive", promotable=self.promotable)
            for name, each in status.items()
        }
        return SimpleNamespace(ranges_of=ranges, members=members, wish=None)

    async def get(self, path, limit_s):
        if self.api_status != 200:
            raise ApiError(self.api_status, "no")
        template = {"spec": {"terminationGracePeriodSeconds": self.api_grace_s}}
        return {"spec": {"replicas": self.wanted, "template": template}}

    async def resolve(self, name):
        if self.dns_errno:
            raise socket.gaierror(self.dns_errno, "no")

    async def hand_over(self, shard_role):
        self.primary, self.link = "b", "up"


NEVER, GONE = 600 - 300, socket.EAI_NONAME
REPLICA = {"primary": "b", "in_sync": "ab"}


@pytest.mark.parametrize(
    ("at_first", "after_a_minute", "stops_s", "saves"),
    [
        ({"in_sync": "ab"}, {}, 0, False),
        ({}, {"in_sync": "ab"}, 60, False),
        ({"in_sync": "ab", "dead": "b"}, {"dead": ""}, 60, False),
        ({"in_sync": "ab", "promotable": False}, {"promotable": True}, 60, False),
        ({"in_sync": "ab", "promotable": False}, {}, NEVER, True),
        ({}, {}, NEVER, True),
        ({"settings": ["appendonly=yes"]}, {}, NEVER, False),
        ({"api_grace_s": 100}, {}, 50, True),
        ({"replicas": 0}, {}, 0, True),
        ({"slots": False}, {}, 0, False),
        ({"grace_s": 0}, {}, 0, False),
        ({}, {"shutdown_requested": True}, 60, False),
        # The whole cluster stops, or only seems to.
        ({"wanted": 0}, {}, 0, False),
        ({"wanted": 0, "replicas": 0}, {}, 0, False),
        ({}, {"api_status": 404}, 60, False),
        ({}, {"api_status": 403, "dns_errno": GONE}, 65, False),
        ({}, {"dns_errno": GONE}, NEVER, True),
        ({}, {"api_status": 503, "dns_errno": socket.EAI_AGAIN}, NEVER, True),
        ({"api_status": 403, "dns_errno": GONE}, {}, NEVER, True),
        # A replica can have the last copy too.
        (REPLICA | {"link": "up"}, {}, 0, False),
        (REPLICA | {"complete": "0", "dead": "b"}, {}, 0, False),
        (REPLICA, {}, 10, False),
        (REPLICA | {"dead": "b"}, {"primary": "a", "in_sync": "a"}, NEVER, True),
        (REPLICA | {"reaches_majority": False}, {"link": "up"}, 60, False),
        (REPLICA | {"link": "up", "successor": "a"}, {"successor": ""}, 60, False),
    ],
)
async def test_when_a_pod_stops(
    tmp_path, monkeypatch, autojump_clock, at_first, after_a_minute, stops_s, saves
):
    world = World(tmp_path, **{"grace_s": 600} | at_first)
    monkeypatch.setattr(removal, "resolve", world.resolve)
    for name, value in (("hand_over", world.hand_over), ("POLL_INTERVAL_S", 2)):
        monkeypatch.setattr(last_copy, name, value)
    # The clock would jump while a thread works.
    monkeypatch.setattr(trio.to_thread, "run_sync", AsyncMock(side_effect=lambda work: work()))
    stateful_set = StatefulSet(world, "pods")
    watch = removal.Removal(stateful_set, "pods")
    guard = LastCopy(world, stateful_set, watch, world.replicas, world.grace_s, Mock())
    await stateful_set.stated()
    await watch._is_service_missing()  # as at its start
    terminated_s = trio.current_time()

    async def change():
        await trio.sleep(60)
        vars(world).update(after_a_minute)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(change)
        await guard.protect(terminated_s)
        stopped_s = trio.current_time() - terminated_s
        nursery.cancel_scope.cancel()
    assert stops_s - 2 <= stopped_s <= stops_s + 4
    assert world.save_at_end.called == (tmp_path / MARKER).exists() == saves
