"""A command in the nodes' container lowers no ceiling, and fits even when they are full."""

import resource
import shutil
from bisect import bisect
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.memory import guests
from node.memory.budget import Budget, Usage
from node.memory.guests import ROOM_BYTES, Guests

MB = 1 << 20


@pytest.mark.parametrize("limit_mb", [256, 512, 4096])
@pytest.mark.parametrize("has_maxmemory", [False, True])
def test_a_guest_fits_beside_a_full_node(limit_mb, has_maxmemory):
    budget = Budget(limit_mb * MB, has_maxmemory=has_maxmemory, guest_room_bytes=ROOM_BYTES)
    keys = budget.free_bytes(Usage(outside=80 * MB))

    for guest_bytes, lack_bytes in ((0, 0), (ROOM_BYTES, 0), (ROOM_BYTES + MB, MB)):
        budget.guest_bytes = guest_bytes
        usage = Usage(keys=keys, outside=80 * MB + guest_bytes)
        assert budget.limits(usage).data == keys - lack_bytes
        assert not budget.at_brink(usage)


def test_loaded_keys_stay_in_the_slack_and_new_ones_do_not_take_it():
    budget = Budget(320 * MB, has_maxmemory=True, guest_room_bytes=ROOM_BYTES)
    empty = Usage(outside=80 * MB)
    keys = budget.free_bytes(empty) - budget.slack_bytes // 2

    budget.limits(empty._replace(keys=keys // 2), is_copying=True)
    assert budget.limits(empty._replace(keys=keys)).data == keys


def test_a_cache_that_replaces_its_keys_regains_its_slack():
    budget = Budget(320 * MB, has_maxmemory=True, guest_room_bytes=ROOM_BYTES)
    keys = full = budget.free_bytes(Usage(outside=80 * MB))

    for evicted_bytes, wanted in ((1000, full), (MB, full - budget.slack_bytes)):
        for _ in range(100):
            keys = budget.limits(Usage(keys=keys, outside=80 * MB)).data
            budget.evicted(evicted_bytes)
        assert keys == wanted


def test_members_may_grow_into_what_a_command_leaves_of_its_room():
    budget = Budget(320 * MB, has_maxmemory=True, guest_room_bytes=ROOM_BYTES)
    keys = budget.free_bytes(Usage(outside=80 * MB))
    budget.guest_bytes = 41 * MB

    for lack_bytes in (0, MB):
        usage = Usage(keys=keys, outside=80 * MB + ROOM_BYTES + lack_bytes)
        assert budget.limits(usage).data == keys - lack_bytes


@given(
    limit_mb=st.integers(320, 8192),
    node_count=st.integers(2, 8),
    guest_bytes=st.integers(ROOM_BYTES - 4 * MB, ROOM_BYTES + 3 * MB),
)
def test_a_restart_may_use_what_the_nodes_leave_each_other(limit_mb, node_count, guest_bytes):
    """The command and a dump's converter fill the guests' room together, while a node saves."""
    budget = Budget(limit_mb * MB, has_maxmemory=True, node_count=node_count, guest_room_bytes=ROOM_BYTES)

    def usage(keys, added_bytes=0):
        return Usage(keys=keys, outside=80 * MB + (node_count - 1) * keys + added_bytes)

    keys = bisect(range(limit_mb * MB), 0, key=lambda size: -budget.free_bytes(usage(size))) - 1
    budget.guest_bytes = guest_bytes

    saving = usage(keys, min(guest_bytes, ROOM_BYTES) + 4 * MB)
    assert budget.limits(saving).data == keys

    deep_in_the_reserve = budget.limit_bytes - budget.share_bytes // 2 + 1
    assert budget.limits(usage(keys, deep_in_the_reserve - usage(keys).total)).data < keys

    # Beside a far larger guest, long commands and large writes need the reserve.
    budget.guest_bytes = ROOM_BYTES + limit_mb * MB // 16
    assert budget.limits(usage(keys, ROOM_BYTES + MB)).data < keys


class Machine:
    """The files of /proc and of a cgroup."""

    def __init__(self, folder):
        self.folder = folder
        self.now_s = 0
        self.guests = Guests()

    def run(self, pid, line, size_mb, score=0):
        files = {
            "cmdline": "".join(f"{word}\0" for word in line.split()),
            "statm": f"0 {size_mb * MB // resource.getpagesize()} 0",
            "stat": f"{pid} (name) R",
            "oom_score_adj": f"{score}\n",
        }
        (self.folder / str(pid)).mkdir(exist_ok=True)
        for name, text in files.items():
            (self.folder / str(pid) / name).write_text(text)

    def guests_mb(self, total_mb):
        """Each look is a minute after the last."""
        self.now_s += 60
        (self.folder / "cgroup.procs").write_text(" ".join(each.name for each in self.folder.glob("[0-9]*")))
        return self.guests.used_bytes(self.folder, total_mb * MB) / MB


@pytest.fixture
def machine(tmp_path, monkeypatch):
    made = Machine(tmp_path)
    monkeypatch.setattr(guests, "PROC", tmp_path)
    monkeypatch.setattr(guests, "time", SimpleNamespace(monotonic=lambda: made.now_s))
    made.run(1, "python /bin/grapevine up", 100)
    assert made.guests_mb(100) == 0
    return made


@pytest.mark.parametrize(
    ("line", "score"),
    [("python /bin/grapevine status", 0), ("python -P /a/grapevine.py down", 0), ("python check.py", 1000)],
)
def test_a_command_counts_however_late_it_begins(machine, line, score):
    machine.run(2, "sh check.sh", 1)
    assert [machine.guests_mb(101), machine.guests_mb(101)] == [1, 0]

    for size_mb in (5, 40):
        machine.run(2, line, size_mb, score)
        assert machine.guests_mb(100 + size_mb) == size_mb


@pytest.mark.parametrize("line", ["python app.py", "python -P /a/grapevine.py node", "su grapevine"])
def test_a_process_that_stays_gives_the_room_back(machine, line):
    machine.run(2, line, 30)
    assert [machine.guests_mb(total_mb) for total_mb in (130, 130, 131)] == [30, 0, 0]


def test_a_command_counts_until_the_cgroup_has_its_memory_back(machine):
    machine.run(2, "grapevine status", 40)
    assert machine.guests_mb(140) == 40

    machine.run(2, "", 0)  # it exits, while the nodes grow
    assert [machine.guests_mb(total_mb) for total_mb in (141, 142, 143)] == [40, 40, 40]

    shutil.rmtree(machine.folder / "2")
    assert [machine.guests_mb(total_mb) for total_mb in (143, 143, 123, 105, 106)] == [40, 40, 20, 2, 0]
