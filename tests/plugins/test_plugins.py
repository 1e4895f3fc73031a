"""The plugins that decide which tests run, and what counts as a pass."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.plugins.gate import GATE_PATHS

ROOT = Path(__file__).resolve().parents[2]


def run(directory: Path, source: dict[str, str], *words: str) -> subprocess.CompletedProcess[str]:
    for name, text in source.items():
        (directory / name).write_text(text)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "ignore", f"--basetemp={directory}/tmp", *words],
        cwd=directory, env={**environment, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True, text=True, check=False,
    )  # fmt: skip


SKIPPING = {
    "test_a.py": """
import pytest
def test_runs(): pass
@pytest.mark.parametrize("case", range(2))
def test_peer(case): pytest.skip("redis-server is not on PATH")
@pytest.mark.skipif(True, reason="valkey-server-8 is not on PATH (make peers)")
def test_old_peer(): pass
""",
    "test_b.py": "import pytest; pytest.skip('no namespaces', allow_module_level=True)",
}


@pytest.mark.slow
def test_the_last_line_says_what_was_skipped(tmp_path: Path) -> None:
    done = run(tmp_path, SKIPPING, "-p", "tests.plugins.skips")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (
        0,
        "Skipped: redis-server is not on PATH (2); no namespaces (1);"
        " valkey-server-8 is not on PATH (make peers) (1)",
    )


@pytest.mark.slow
def test_in_ci_a_missing_peer_or_namespace_fails(tmp_path: Path) -> None:
    words = ("-p", "tests.plugins.skips", "--strict-skips", "--continue-on-collection-errors")
    done = run(tmp_path, SKIPPING, *words)
    assert done.returncode == 1
    assert "2 failed, 1 passed, 1 skipped, 1 error" in done.stdout


@pytest.mark.extended
def test_the_times_of_files_add_up_over_runs(tmp_path: Path) -> None:
    source = "import time\ndef test_a(): time.sleep(0.1)\ndef test_b(): time.sleep(0.1)"
    for name in ("test_a.py", "test_b.py"):
        run(tmp_path, {name: source}, name, "-p", "tests.plugins.file_times", "--file-times=times")
    rows = map(str.split, (tmp_path / "times").read_text().splitlines())
    assert [(float(seconds) >= 0.2, name) for seconds, name in rows] == [
        (True, "test_a.py"),
        (True, "test_b.py"),
    ]


@pytest.mark.extended
def test_nothing_runs_beside_a_test_that_is_alone(tmp_path: Path) -> None:
    source = """
import pathlib, time, pytest
@pytest.mark.parametrize("kind", ["any"] * 9 + [pytest.param("alone", marks=pytest.mark.alone)] * 2 + ["any"])
def test_notes(kind):
    began = time.monotonic()
    time.sleep(0.02)  # the work of a test
    with open("spans", "a") as file:
        file.write(f"{began} {time.monotonic()} {kind}\\n")
"""
    files = {f"test_{name}.py": source for name in "abcd"}
    done = run(tmp_path, files, "-p", "xdist", "-p", "tests.plugins.alone", "-n", "2", "--dist", "loadfile")
    assert "48 passed" in done.stdout, done.stdout + done.stderr
    rows = map(str.split, (tmp_path / "spans").read_text().splitlines())
    spans = [(float(began), float(ended), kind) for began, ended, kind in rows]
    for began, ended, kind in spans:
        beside = sum(first < ended and began < last for first, last, _ in spans) - 1
        assert kind != "alone" or beside == 0


def test_the_paths_of_the_gate_exist() -> None:
    assert [path for path in GATE_PATHS if not (ROOT / path).exists()] == []


DRAWING = {
    "test_examples.py": """
from hypothesis import given, strategies
@given(strategies.integers())
def test_it(number): print("\\nexample", number)
def test_without_a_seed(): assert False
""",
    **{
        f"test_{name}.py": f"""
from tests.support.seeds import seeds
SEEDS = seeds(2)
def test_it(): print("\\nfile {name}\\nseeds", *SEEDS)
"""
        for name in "abcde"
    },
}


@pytest.mark.extended
def test_the_seed_alone_decides_examples_seeds_and_order(tmp_path: Path) -> None:
    def drawn(*options: str) -> list[list[str]]:
        plugins = ("-p", "tests.plugins.seed", "-p", "_hypothesis_pytestplugin")
        done = run(tmp_path, DRAWING, *plugins, "-s", "-m", "seeded", *options)
        assert "6 passed, 1 deselected" in done.stdout, done.stdout + done.stderr
        lines = done.stdout.splitlines()
        return [[line for line in lines if line.startswith(kind)] for kind in ("example", "seeds", "file")]

    first = drawn("--seed=100")

    assert drawn("--seed=100", "--hypothesis-profile=ci") == first
    assert [one != other for one, other in zip(first, drawn("--seed=200"), strict=True)] == [True] * 3

    *others, last = first[2]
    assert drawn("--seed=100", f"--first=test_{last[-1]}.py")[2] == [last, *others]


@pytest.mark.extended
@pytest.mark.parametrize("workers", ["0", "1"])
def test_after_the_time_limit_no_test_begins_and_the_run_says_so(tmp_path: Path, workers: str) -> None:
    source = """
import time
def test_takes_an_hour():
    real = time.monotonic
    time.monotonic = lambda: real() + 3600
def test_too_late(): assert False
"""
    plugins = ("-p", "xdist", "-p", "tests.plugins.time_limit", "-p", "tests.plugins.skips")

    done = run(tmp_path, {"test_a.py": source}, *plugins, "-n", workers, "--strict-skips", "--time-limit=900")

    assert done.returncode == 0, done.stdout
    assert done.stdout.splitlines()[-1] == "Skipped: not reached within --time-limit (1)"


@pytest.mark.slow
def test_collecting_does_not_use_up_the_time_limit(tmp_path: Path) -> None:
    source = """
import time
time.monotonic = lambda clock=time.monotonic: clock() + 1000
def test_first(): pass
"""

    done = run(tmp_path, {"test_a.py": source}, "-p", "tests.plugins.time_limit", "--time-limit=900")

    assert "1 passed" in done.stdout


NEEDING_A_PEER = """
import os, pytest
HAS_PEER = os.path.exists("peer")
def test_plain(): pass
def test_fails(): assert HAS_PEER
@pytest.mark.skipif(not HAS_PEER, reason="no peer")
def test_skipped(): pass
@pytest.mark.parametrize("peer", ["old", "new"] if HAS_PEER else ["old"])
def test_each(peer): pass
@pytest.mark.long
def test_long(): pass
"""


@pytest.mark.slow
def test_the_gate_runs_with_the_peers_what_did_not_run_without_them(tmp_path: Path) -> None:
    plugin = ("-p", "tests.plugins.gate")
    run(tmp_path, {"test_a.py": NEEDING_A_PEER}, *plugin, "-m", "not long", "--record-ran=first")
    run(tmp_path, {"peer": ""}, *plugin, "-m", "gate", "--gate-rest=first", "--record-ran=second")

    assert (tmp_path / "second").read_text().split() == [
        "test_a.py::test_skipped",
        "test_a.py::test_each[new]",
    ]


@pytest.mark.extended
def test_a_run_without_time_for_any_test_fails(tmp_path: Path) -> None:
    done = run(
        tmp_path, {"test_a.py": "def test(): pass"}, "-p", "tests.plugins.time_limit", "--time-limit=0"
    )

    assert done.returncode == pytest.ExitCode.NO_TESTS_COLLECTED
    assert "Unfinished files: test_a.py" in done.stdout


@pytest.mark.extended
def test_shares_add_up_to_a_whole_run_and_leave_nothing_to_resume(tmp_path: Path) -> None:
    source = {f"test_{name}.py": "def test(): pass" for name in "abcd"}
    words = ("-p", "xdist", "-n1", "-p", "tests.plugins.resume", "--resume=passed")

    counts = []
    for share in ("1/2", "2/2", "1/1"):
        done = run(tmp_path, source, *words, f"--share={share}")
        assert done.returncode == 0, done.stdout
        counts.append(len((tmp_path / "passed").read_text().splitlines()))

    assert 0 < counts[0] < counts[1] == counts[2] == len(source)
