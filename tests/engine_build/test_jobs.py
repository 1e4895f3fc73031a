"""A build on a large host stays within the limits of its container."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.harness.cgroups import entering, memory_cgroup, own_cgroup
from engine_build.jobs import JOB_BYTES, SHARED_BYTES, job_count

CORES = 64
V1 = ("3:cpu,cpuacct:/a", "cgroup cgroup rw,cpu,cpuacct")
V2 = ("0::/a", "cgroup2 cgroup2 rw")
FIVE_JOBS = SHARED_BYTES + 5 * JOB_BYTES
LIMITS = {
    "none": (V2, {"sys/a/cpu.max": "max 100000", "sys/a/memory.max": "max"}, CORES),
    "none in version 1": (V1, {"sys/a/cpu.cfs_quota_us": -1, "sys/a/cpu.cfs_period_us": 100}, CORES),
    "cores": (V2, {"sys/a/cpu.max": "250000 100000"}, 3),
    "cores in version 1": (V1, {"sys/a/cpu.cfs_quota_us": 400, "sys/a/cpu.cfs_period_us": 100}, 4),
    "a tenth of a core": (V2, {"sys/a/cpu.max": "10000 100000"}, 1),
    "an ancestor's cores": (V2, {"sys/a/cpu.max": "800 100", "sys/cpu.max": "200 100"}, 2),
    "more cores than there are": (V2, {"sys/a/cpu.max": "9000 100"}, CORES),
    "memory": (V2, {"sys/a/memory.max": FIVE_JOBS}, 5),
    "memory in use": (V2, {"sys/a/memory.max": FIVE_JOBS, "sys/a/memory.stat": f"anon {JOB_BYTES}"}, 4),
    "too little memory": (V2, {"sys/a/memory.max": 1 << 20}, 1),
    "a small machine": (V2, {"meminfo": f"MemFree: 1 kB\nMemAvailable:   {FIVE_JOBS >> 10} kB"}, 5),
}


@pytest.mark.parametrize("case", LIMITS)
def test_the_lowest_limit_decides(tmp_path, case):
    (own, source), files, jobs = LIMITS[case]
    mounted = {"self/cgroup": own, "self/mountinfo": f"40 36 0:36 / {tmp_path}/sys rw - {source}"}
    for name, text in (mounted | files).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")

    assert job_count(CORES, tmp_path) == jobs


def test_without_proc_every_core_gets_a_job(tmp_path):
    assert job_count(CORES, tmp_path) == CORES


@pytest.mark.extended
@pytest.mark.skipif(own_cgroup() is None, reason="no cgroup can be made here")
def test_a_real_cgroup_limits_the_jobs():
    with memory_cgroup(own_cgroup(), SHARED_BYTES + JOB_BYTES) as group:
        # Without site-packages, as in the environment in which pip builds.
        command = [*entering(group), sys.executable, "-S", "-m", "engine_build.jobs"]
        assert subprocess.check_output(command, cwd=Path(__file__).parents[2]) == b"1\n"
