"""The limit is found in the layouts of /proc and /sys that hosts and containers have."""

import pytest

from node.memory.cgroup import Cgroup

V1_FILE, V1_NONE = "memory.limit_in_bytes", "9223372036854771712"
V1, V2 = "cgroup cgroup rw,memory", "cgroup2 cgroup2 rw,nsdelegate"
ABOVE = "total_rss 1\nhierarchical_memsw_limit 2\nhierarchical_memory_limit "
LAYOUTS = {
    "a container of version 2": ("0::/", "/", V2, {"memory.max": "500"}, 500),
    "no limit": ("0::/", "/", V2, {"memory.max": "max"}, None),
    "a service in a limited slice": ("0::/a/b", "/", V2, {"a/b/memory.max": "max", "a/memory.max": "7"}, 7),
    "the lower of two": ("0::/a/b", "/", V2, {"a/b/memory.max": "5", "a/memory.max": "7"}, 5),
    "another service's limit": ("0::/a", "/", V2, {"a/memory.max": "max", "b/memory.max": "7"}, None),
    "outside its namespace": ("0::/../a", "/", V2, {"memory.max": "9"}, 9),
    "a container of version 1": ("4:memory:/docker/x\n0::/", "/docker/x", V1, {V1_FILE: "8"}, 8),
    "a host of version 1": ("4:memory:/a", "/", V1, {f"a/{V1_FILE}": "6", V1_FILE: V1_NONE}, 6),
    "version 1 without a limit": ("4:memory:/", "/", V1, {V1_FILE: V1_NONE}, None),
    "memory.high alone": ("0::/a", "/", V2, {"a/memory.max": "max", "a/memory.high": "5"}, 5),
    "a slice's memory.high": ("0::/a/b", "/", V2, {"a/b/memory.max": "9", "a/memory.high": "7"}, 7),
    "memory.high above memory.max": ("0::/", "/", V2, {"memory.max": "5", "memory.high": "7"}, 5),
    "no memory.high": ("0::/", "/", V2, {"memory.max": "5", "memory.high": "max"}, 5),
    "a task of ECS": ("4:memory:/ecs/t/c", "/ecs/t/c", V1, {V1_FILE: V1_NONE, "memory.stat": ABOVE + "7"}, 7),
    "no limit above": ("4:memory:/x", "/x", V1, {V1_FILE: V1_NONE, "memory.stat": ABOVE + V1_NONE}, None),
    "another controller": ("3:cpu:/", "/", "cgroup cgroup rw,cpu", {V1_FILE: "6"}, None),
}  # fmt: skip


def laid_out(directory, own, root, source, files):
    (directory / "cgroup").write_text(own + "\n")
    (directory / "mountinfo").write_text(
        f"22 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n40 36 0:36 {root} {directory}/sys rw - {source}\n"
    )
    for name, text in files.items():
        (directory / "sys" / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / "sys" / name).write_text(text + "\n")
    return Cgroup(directory)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_limit(tmp_path, layout):
    *files, expected = LAYOUTS[layout]
    found = laid_out(tmp_path, *files).limit()
    assert (found and found.limit_bytes) == expected


def test_a_kernel_without_cgroups_has_no_limit(tmp_path):
    assert Cgroup(tmp_path).limit() is None


@pytest.mark.parametrize(
    "stat",
    ["anon 100\nfile 9000\nshmem 20\nsock 3", "rss 1\ntotal_cache 9000\ntotal_rss 100\ntotal_shmem 23"],
)
def test_the_page_cache_does_not_count(tmp_path, stat):
    cgroup = laid_out(tmp_path, "0::/", "/", V2, {"memory.max": "500", "memory.stat": stat})
    assert cgroup.limit().used_bytes() == 123


@pytest.mark.parametrize(
    ("files", "expected_bytes"),
    [
        ({"memory.stat": "total_rss 1"}, 1),
        ({"memory.stat": "total_rss 1", "memory.kmem.usage_in_bytes": "9000"}, 9001),
        ({"memory.stat": "total_rss 1", "memory.kmem.usage_in_bytes": "9000000"}, 40961),
        ({"memory.stat": "anon 1\nslab_reclaimable 9000"}, 9001),
        ({"memory.stat": "anon 1\nslab_reclaimable 9000000"}, 10241),
    ],
)
def test_sockets_count_and_the_kernels_caches_of_files_do_not(tmp_path, files, expected_bytes):
    cgroup = laid_out(tmp_path, "0::/", "/", V2, {"memory.max": "500", **files})
    assert cgroup.limit().used_bytes(socket_count=10) == expected_bytes
