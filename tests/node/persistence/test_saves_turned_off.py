"""A snapshot that `save` rules have left does not return after they are turned off."""

import shutil

import pytest

from tests.node.persistence.parts import Lasting
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

OFF = "save="
TURN_OFF = (b"CONFIG", b"SET", b"save", b"")
NEW = (b"SET", b"price", b"new")


def run(directory, settings, *commands):
    """Starts a node, runs the commands, and stops it. Returns the price that it has started with."""
    with Lasting(directory, *settings).start() as node:
        price = node.call(b"GET", b"price")
        for command in commands:
            node.call(*command)
        assert node.terminate() == 0
    return price


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """A directory, and the snapshot that a node with rules has left there."""
    directory = tmp_path_factory.mktemp("node")
    run(directory, [], (b"SET", b"price", b"old"))
    return directory, (directory / "dump.rdb").read_bytes()


@pytest.fixture
def saved(home):
    directory, snapshot = home
    shutil.rmtree(directory)
    directory.mkdir()
    (directory / "dump.rdb").write_bytes(snapshot)
    return directory


def test_a_start_without_rules_loads_it_once_and_deletes_nothing(saved):
    snapshot = (saved / "dump.rdb").read_bytes()
    assert run(saved, [OFF]) == b"old"
    assert run(saved, [OFF]) is None
    assert {each.name: each.read_bytes() for each in saved.glob("dump*")} == {"dump.rdb.outdated": snapshot}


@pytest.mark.extended
@pytest.mark.parametrize(("commands", "price"), [([], b"old"), ([NEW], None), ([(b"FLUSHALL",)], None)])
def test_rules_that_come_back_find_it_only_if_the_data_has_not_changed(saved, commands, price):
    run(saved, [OFF], *commands)
    assert run(saved, []) == price


@pytest.mark.extended
@pytest.mark.parametrize(
    ("commands", "then", "price"),
    [
        ([TURN_OFF, NEW], [OFF], None),
        ([NEW, TURN_OFF], [OFF], None),
        ([TURN_OFF], [OFF], b"old"),
        ([TURN_OFF, NEW], [], b"old"),  # as in Redis, the change has ended with the process
        ([TURN_OFF, NEW, (b"SAVE",)], [OFF], b"new"),
        ([TURN_OFF, NEW, (b"CONFIG", b"SET", b"save", b"3600 1")], [OFF], b"new"),
    ],
)
def test_after_config_set_the_next_start_decides(saved, commands, then, price):
    run(saved, [], *commands)
    assert run(saved, then) == price


@pytest.mark.extended
@pytest.mark.parametrize("is_saved_again", [False, True])
def test_it_does_not_return_after_a_crash_unless_it_was_saved_again(saved, is_saved_again):
    with Lasting(saved).start() as node:
        node.call(*TURN_OFF)
        node.call(*NEW)
        wait_until(lambda: list(saved.glob("dump.rdb.unkept-*")))
        if is_saved_again:
            node.call(b"SAVE")
    assert run(saved, [OFF]) == (b"new" if is_saved_again else None)
    assert not list(saved.glob("dump.rdb.unkept-*"))


@pytest.mark.extended
def test_it_does_not_wait_behind_a_log(saved):
    assert run(saved, [OFF, "appendonly=yes"], NEW) == b"old"
    assert run(saved, [OFF, "appendonly=yes"]) == b"new"
    assert run(saved, [OFF]) is None


@pytest.mark.extended
def test_the_owners_own_files_load_at_every_start(saved, tmp_path):
    shutil.copy(saved / "dump.rdb", tmp_path)
    assert run(tmp_path, [OFF], NEW) == b"old"
    assert run(tmp_path, [OFF], NEW, (b"SAVE",), (b"DEL", b"price")) == b"old"
    assert run(tmp_path, [OFF], (b"DEL", b"price")) == b"new"
    assert run(tmp_path, [OFF]) == b"new"


class ForMemcached(Lasting):
    def command(self):
        return [*super().command(), "--engine", "memcached"]


@pytest.mark.extended
def test_a_node_for_memcached_starts_empty_and_leaves_the_file_alone(saved):
    with ForMemcached(saved).start() as node:
        assert node.call(b"GET", b"price") is None
        node.call(*NEW)
        assert node.terminate() == 0

    with ForMemcached(saved, "save=3600 1").start() as node:
        assert node.call(b"GET", b"price") == b"old"


class InRedissPlace(Lasting):
    def command(self):
        return [*super().command(), "--defaults", "redis"]


@pytest.mark.extended
def test_a_node_in_rediss_place_leaves_the_file_alone(saved):
    with InRedissPlace(saved, OFF).start() as node:
        node.call(*NEW)
        assert node.terminate() == 0

    assert run(saved, []) == b"old"
