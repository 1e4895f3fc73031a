"""`grapevine bench cores`, with one short round."""

import subprocess
import sys
import time
from dataclasses import replace

import pytest

from bench import cores
from bench.harness.cgroups import cpu_quota, own_cgroup
from bench.harness.measure import cpu_ns
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

needs_cgroup = pytest.mark.skipif(own_cgroup("cpu") is None, reason="needs a CPU cgroup that it may write to")


@needs_cgroup
@pytest.mark.slow
def test_a_quota_slows_a_busy_process_and_leaves_no_cgroup():
    parent = own_cgroup("cpu")
    with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as busy:
        try:
            with cpu_quota(parent, busy.pid, 0.1):
                (group,) = [each for each in parent.glob("grapevine-*/cgroup.procs") if has(each, busy.pid)]
                began_s, before_ns = time.monotonic(), cpu_ns(busy.pid)
                wait_until(lambda: cpu_ns(busy.pid) - before_ns > 50e6, "it has worked for 50 ms")
                assert time.monotonic() - began_s > 0.3
            assert not group.exists()
        finally:
            busy.kill()


def has(members, pid):
    return str(pid) in members.read_text().split()


@needs_cgroup
@pytest.mark.oracle
@pytest.mark.long
@pytest.mark.failure_detection
@needs(SYSTEM, "redis-benchmark")
def test_each_kind_of_row_is_measured_and_shown(tmp_path, monkeypatch):
    names = ["routers-1", "get-16", "result", "scan", "info"]
    monkeypatch.setattr(cores, "QUOTA_REQUESTS", 1_000)
    short = {name: replace(row, count=160) for name, row in cores.ROWS.items()}
    short["get-16"] = replace(short["get-16"], count=16_000)  # redis-benchmark has no rate below 1 ms
    monkeypatch.setattr(cores, "ROWS", short)
    rows = cores.measure(names, tmp_path, rounds=1)
    assert list(rows) == names
    assert [len(row["router_bytes"]) for row in rows.values()] == [1, 1, 1, 1, 0]
    page = "\n".join(cores.page_lines({"rows": rows}))
    assert "stands in for a machine with more cores" in page
    assert all(f"| {cores.ROWS[name].title} |" in page for name in names[1:])


@pytest.mark.parametrize(("words", "reason"), [(["gets"], "no row gets"), (["--rounds=0"], "at least 1")])
def test_a_wrong_option_is_refused(words, reason, capsys):
    with pytest.raises(SystemExit):
        cores.main(words)
    assert reason in capsys.readouterr().err
