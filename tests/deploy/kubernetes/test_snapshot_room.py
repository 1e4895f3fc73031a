"""Pods save by Redis's rules if their volumes have room for it."""

import shutil
from types import SimpleNamespace

import pytest
import trio

from deploy.kubernetes.snapshot_room import POLL_INTERVAL_S, SnapshotRoom
from node.config.config import Config
from node.config.persistence_parameters import DEFAULT_SAVE_RULES as RULES
from tests.deploy.kubernetes.loopback_pods import LoopbackPods

MB = 1 << 20


@pytest.fixture
def volume(monkeypatch):
    made = SimpleNamespace(free=200 * MB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: made)
    return made


def config_of(directory, *settings):
    return Config.load(None, [f"dir={directory}", "maxmemory=100mb", *settings])


@pytest.mark.parametrize(
    ("settings", "free_mb", "rules"),
    [
        ([], 200, RULES),
        ([], 199, ""),
        (["maxmemory=0"], 200, ""),
        (["value-compression=yes"], 799, ""),
        (["value-compression=yes"], 800, RULES),
        (["tiering-dir=tier", "tiering-max-bytes=100mb"], 399, ""),
        (["appendonly=yes"], 399, ""),
        (["save=60 1"], 1, "60 1"),
        (["save="], 200, ""),
    ],
)
def test_the_default_needs_room_for_two_snapshots(tmp_path, volume, settings, free_mb, rules):
    volume.free = free_mb * MB
    config = config_of(tmp_path / "not made yet", *settings)
    SnapshotRoom(config)
    assert config.text("save") == rules


def test_its_own_snapshot_counts_as_room(tmp_path, volume):
    volume.free -= 1000
    (tmp_path / "dump.rdb").write_bytes(bytes(1000))
    config = config_of(tmp_path)
    SnapshotRoom(config)
    assert config.text("save") == RULES


async def test_the_rules_follow_the_memory_and_a_larger_volume(tmp_path, volume, nursery, autojump_clock):
    autojump_clock.autojump_threshold = 0.05  # the volume is measured in a thread
    config, events = config_of(tmp_path), []
    nursery.start_soon(SnapshotRoom(config).run, lambda reason, _text: events.append(reason))

    async def settled():
        await trio.sleep(3 * POLL_INTERVAL_S)
        return config.text("save")

    volume.free = MB  # a full disk is a failure, and no reason to stop saving
    assert (await settled(), events) == (RULES, [])

    config.set_many([("maxmemory", "200mb")])
    assert config.text("save") == ""
    assert (await settled(), events) == ("", ["VolumeTooSmall"])

    volume.free = 400 * MB
    assert await settled() == RULES

    config.set_many([("save", "60 1"), ("maxmemory", "1gb")])
    assert await settled() == "60 1"


@pytest.mark.extended
def test_pods_come_back_from_a_crash_until_their_saves_are_turned_off(tmp_path):
    def restart():
        for number in (0, 1):
            pods.kill(number)
        for number in (0, 1):
            pods.start(number)
        return pods.wait_in_sync()

    with LoopbackPods(tmp_path, 1, "maxmemory=20mb") as pods:
        for number in (0, 1):
            pods.start(number)
        primary = pods.wait_in_sync()
        assert pods.call(primary, "CONFIG GET", "save") == {"save": RULES}
        assert pods.call(primary, "SET", "key", "value")
        assert pods.call(primary, "SAVE")  # in place of a rule
        assert pods.call(restart(), "GET", "key") == b"value"

        pods.settings += ("save=",)
        assert pods.call(restart(), "GET", "key") == b"value"
        pods.wait(lambda: not list(tmp_path.glob("*/dump.rdb")), "the snapshots are deleted")
        assert pods.call(restart(), "EXISTS", "key") == 0
        pods.wait(lambda: not list(tmp_path.glob("*/dump.rdb*")), "no file takes room")
