"""A pod that is told to stop with the last copy of its shard."""

import os
import signal
import socket
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from deploy.kubernetes import last_copy, removal
from deploy.kubernetes.last_copy import MARKER, LastCopy
from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.stateful_set import StatefulSet
from node.config.config import Config
from node.replication.local_copy import LocalCopy
from node.snapshots.disk import Files
from tests.deploy.kubernetes.loopback_pods import LoopbackPods
from tests.support.views import topology_of

NO_ROOM = "maxmemory=1000000gb"  # on no volume, so these pods have no `save` rules


@pytest.mark.extended
def test_a_shard_survives_its_primary_with_a_late_replica_and_with_none(tmp_path):
    with LoopbackPods(tmp_path, 1, NO_ROOM) as pods:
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


@pytest.mark.extended
def test_a_primary_that_hands_over_at_shutdown_saves_nothing(tmp_path):
    with LoopbackPods(tmp_path, 1, NO_ROOM) as pods:
        for number in (0, 1):
            pods.start(number)
        primary = pods.wait_in_sync()
        pods.wait(lambda: pods.call(primary, "SET", "key", "value"), "a write")

        pods.call(primary, "SHUTDOWN")
        pods.processes[primary].wait(60)
        assert pods.wait(lambda: pods.call(1 - primary, "GET", "key"), "the key") == b"value"
        assert list(tmp_path.glob("*/dump.rdb")) == [], pods.log()


@pytest.mark.extended
def test_a_shard_survives_a_stop_of_all_its_pods(tmp_path):
    def start():
        for number in (0, 1):
            pods.start(number, grace_s=2)
        return pods.wait_in_sync()

    def snapshots():
        return list(tmp_path.glob("*/dump.rdb"))

    with LoopbackPods(tmp_path, 1, NO_ROOM) as pods:
        primary = start()
        for stop in ("the primary first", "the replica first", "SHUTDOWN"):
            pods.wait(partial(pods.call, primary, "SET", "key", stop), "a write")
            for number in (primary, 1 - primary) if stop == "the primary first" else (1 - primary, primary):
                if stop == "SHUTDOWN":
                    pods.call(number, "SHUTDOWN")
                else:
                    pods.processes[number].terminate()
            pods.wait(lambda: all(each.poll() is not None for each in pods.processes.values()), "the end")
            assert snapshots(), pods.log()

            primary = start()
            assert pods.call(primary, "GET", "key") == stop.encode(), pods.log()
            pods.wait(lambda: not snapshots(), "the snapshots are deleted")


@pytest.mark.extended
def test_the_snapshot_outlasts_a_crash_and_a_stop_before_the_shard_is_back(tmp_path):
    with LoopbackPods(tmp_path, 2, NO_ROOM, "shutdown-timeout=1") as pods:
        for number in range(3):
            pods.start(number, grace_s=2)
        primary = pods.wait_in_sync()
        others = {0, 1, 2} - {primary}
        pods.wait(lambda: pods.call(primary, "CLUSTER INFO")["cluster_voters"] == "3", "the voters")
        pods.wait(lambda: pods.call(primary, "SET", "key", "value"), "a write")
        for number in others:
            pods.kill(number)
        pods.processes[primary].terminate()
        pods.processes[primary].wait(60)

        for count, end in enumerate((signal.SIGKILL, signal.SIGTERM), 1):
            pods.start(primary)
            pods.wait(lambda count=count: pods.log().count("loaded 2 keys") == count, "the loading")
            os.kill(pods.processes[primary].pid, end)
            pods.processes[primary].wait(60)

        for number in range(3):
            pods.start(number)
        assert pods.call(pods.primary(), "GET", "key") == b"value"


@pytest.mark.extended
def test_the_file_of_rules_that_more_memory_has_ended_makes_room_for_the_last_copy(tmp_path):
    with LoopbackPods(tmp_path, 0, "maxmemory=20mb") as pods:
        pods.start(0)
        assert pods.call(pods.primary(), "SAVE")
        assert pods.call(0, "CONFIG SET", *NO_ROOM.split("="))
        assert pods.call(0, "SET", "key", "value")
        pods.wait(lambda: list(tmp_path.glob("0/dump.rdb.unkept-*")), "the file is marked")

        pods.processes[0].terminate()
        assert pods.processes[0].wait(60) == 0
        assert "is from before save was turned off" in pods.log()
        assert [each.name for each in tmp_path.glob("0/dump.rdb*")] == ["dump.rdb"]

        pods.settings = (NO_ROOM,)
        pods.start(0)
        assert pods.call(pods.primary(), "GET", "key") == b"value"


class World:
    """The member `a` of the shard `s`, its node, the Kubernetes API and DNS. Each case changes attributes."""

    id, namespace, reaches_majority, shutdown_requested = "a", "caches", True, False
    has_file, must_save, discards, epoch, failover_records, is_removed = True, False, False, 1, (), False
    primary, in_sync, successor, dead, slots = "a", "a", "", "", True
    replicas, promotable, complete, link, settings = 1, True, "1", "down", ()
    wanted, api_status, api_grace_s, dns_errno, grace_s = 2, 200, 0, 0, 3600

    def __init__(self, directory, **changes):
        self.offsets = {}
        vars(self).update(changes)
        self.config = Config.load(None, [f"dir={directory}", "save=", *self.settings])
        self.cluster = self.election = self.health = self.persistence = self.shard_role = self
        self.files, self.save_at_end, self.save_soon, self.loaded = Files(), Mock(), Mock(), trio.Event()
        self.loaded.set()
        self.path, self.copy = directory / "dump.rdb", LocalCopy()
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
            id="s",
            epoch=self.epoch,
            primary=self.primary,
            in_sync=tuple(self.in_sync),
            successor=self.successor,
        )

    @property
    def topology(self):
        ranges = topology_of(shards={"s": "a"}, ranges=((0, 16383, "s"),) * self.slots).ranges_of
        status = {name: "dead" if name in self.dead else "alive" for name in "ab"}
        members = {
            name: SimpleNamespace(
                status=each,
                usable=each == "alive",
                promotable=self.promotable,
                offset=self.offsets.get(name, -1),
            )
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
        self.epoch += 1


@pytest.fixture
def guard_of(monkeypatch):
    """Makes the LastCopy of a World, as it is after the pod's start."""
    monkeypatch.setattr(last_copy, "POLL_INTERVAL_S", 2)
    # The clock would jump while a thread works.
    monkeypatch.setattr(trio.to_thread, "run_sync", AsyncMock(side_effect=lambda work: work()))

    async def make(world):
        monkeypatch.setattr(removal, "resolve", world.resolve)
        monkeypatch.setattr(last_copy, "hand_over", world.hand_over)
        stateful_set = StatefulSet(world, "pods")
        watch = removal.Removal(stateful_set, "pods")
        await stateful_set.stated()
        await watch._is_service_missing()
        return LastCopy(world, stateful_set, watch, world.replicas, world.grace_s, Mock())

    return make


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
        # SHUTDOWN: plain, with NOSAVE, and with SAVE, whose file is not temporary.
        ({}, {"shutdown_requested": True}, 60, True),
        ({"settings": ["shutdown-on-sigterm=save"]}, {"shutdown_requested": True}, 60, True),
        ({}, {"shutdown_requested": True, "discards": True}, 60, False),
        ({}, {"shutdown_requested": True, "must_save": True}, 60, False),
        (REPLICA | {"link": "up", "shutdown_requested": True}, {}, 0, False),
        # The whole cluster stops, or only seems to.
        ({"wanted": 0}, {}, 0, True),
        ({"wanted": 0, "replicas": 0}, {}, 0, True),
        ({"wanted": 0, "grace_s": 0}, {}, 0, False),
        ({"is_removed": True}, {}, 0, True),
        (REPLICA | {"is_removed": True, "link": "up"}, {}, 0, False),
        (REPLICA | {"wanted": 0}, {}, 0, True),
        ({}, {"api_status": 404}, 60, True),
        ({}, {"api_status": 403, "dns_errno": GONE}, 65, True),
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
async def test_when_a_pod_stops(tmp_path, autojump_clock, guard_of, at_first, after_a_minute, stops_s, saves):
    world = World(tmp_path, **{"grace_s": 600} | at_first)
    world.copy.found("s", 1, 7)
    guard = await guard_of(world)
    terminated_s = trio.current_time()

    async def change():
        await trio.sleep(60)
        vars(world).update(after_a_minute)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(change)
        await guard.protect(terminated_s, is_removed=world.is_removed)
        stopped_s = trio.current_time() - terminated_s
        nursery.cancel_scope.cancel()
    await guard.request_snapshot()

    assert stops_s - 2 <= stopped_s <= stops_s + 4
    assert world.save_at_end.called == (tmp_path / MARKER).exists() == saves


def won(epoch):
    return [SimpleNamespace(won=True, new_epoch=epoch)]


@pytest.mark.parametrize(
    ("after_its_wait", "saves"),
    [
        pytest.param({"primary": "a", "epoch": 2, "failover_records": won(2)}, True, id="it leads"),
        pytest.param({"epoch": 3, "failover_records": won(2)}, True, id="it has led and handed on"),
        pytest.param({"successor": "a"}, True, id="it may have been elected"),
        pytest.param({"epoch": 2, "failover_records": won(1)}, False, id="it led before"),
        pytest.param({"link": "down", "dead": "b"}, False, id="its primary has stopped too"),
    ],
)
async def test_a_replica_that_gets_the_shard_while_it_stops_saves(
    tmp_path, autojump_clock, guard_of, after_its_wait, saves
):
    world = World(tmp_path, **REPLICA, link="up")
    guard = await guard_of(world)
    await guard.protect(trio.current_time())

    vars(world).update(after_its_wait)
    await guard.request_snapshot()
    assert world.save_at_end.called == (tmp_path / MARKER).exists() == saves


@pytest.mark.parametrize(
    ("later", "stays"),
    [({}, True), ({"primary": "a"}, False), ({"offsets": {"b": 7}}, False)],
    ids=["no primary has data", "it leads", "another member leads"],
)
async def test_the_snapshot_stays_until_the_shard_has_a_primary(
    tmp_path, autojump_clock, guard_of, later, stays
):
    world = World(tmp_path, **REPLICA)
    world.copy.found("s", 1, 7)
    files = world.path, tmp_path / MARKER
    for each in files:
        each.touch()
    guard = await guard_of(world)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(guard.run)
        while not guard._has_snapshot:  # the clock would jump while its threads look at the files
            await trio.lowlevel.checkpoint()
        await trio.sleep(1)
        assert all(each.exists() for each in files)

        vars(world).update(later)
        nursery.cancel_scope.relative_deadline = 60
    assert [each.exists() for each in files] == [stays, stays]


@pytest.mark.parametrize(
    ("settings", "stays"), [([], False), (["save=60 1"], True), (["shutdown-on-sigterm=save"], True)]
)
async def test_without_persistence_a_snapshot_is_loaded_only_once(tmp_path, guard_of, settings, stays):
    world = World(tmp_path, settings=settings)
    world.path.touch()
    await (await guard_of(world)).run()
    assert world.path.exists() == stays


@pytest.mark.parametrize(
    ("changes", "saves"),
    [({}, False), ({"offsets": {}}, True), ({"dead": "b"}, True), ({"reaches_majority": False}, True)],
)
async def test_a_replica_that_stops_at_once_saves_unless_its_primary_serves(
    tmp_path, guard_of, changes, saves
):
    world = World(tmp_path, **REPLICA, **{"offsets": {"b": 7}} | changes)
    world.copy.found("s", 1, 7)
    await (await guard_of(world)).request_snapshot()
    assert world.save_at_end.called == saves


async def test_a_new_snapshot_is_not_deleted_in_place_of_the_old_one(tmp_path, autojump_clock, guard_of):
    world = World(tmp_path, **REPLICA)
    world.copy.found("s", 1, 7)
    (tmp_path / MARKER).touch()
    guard = await guard_of(world)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(guard.run)
        await wait_all_tasks_blocked()
        world.primary = "a"
        await guard.request_snapshot()
        world.path.touch()
    assert world.path.exists()
    assert (tmp_path / MARKER).exists()
