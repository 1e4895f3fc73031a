"""The plugins that decide which tests run, and what counts as a pass."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.plugins.long_share import CHANGED_MAX, DRAWN_ONE_IN, FILE_MAX, choose

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = ("tests", "tests/cluster", "tests/node", "tests/node/engine", "tests/router")
TESTS = [
    f"{folder}/test_{file}.py::test[{case}]" for folder in FOLDERS for file in "ab" for case in range(10)
]


def run(directory: Path, source: dict[str, str], *words: str) -> subprocess.CompletedProcess[str]:
    for name, text in source.items():
        (directory / name).write_text(text)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "ignore", f"--basetemp={directory}/tmp", *words],
        cwd=directory, env={**environment, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True, text=True, check=False,
    )  # fmt: skip


def test_a_row_of_commits_runs_every_long_test() -> None:
    shares = [choose(TESTS, f"commit {number}", []) for number in range(10 * DRAWN_ONE_IN)]
    assert {len(share) for share in shares} == {10}
    assert set().union(*shares) == set(TESTS)
    assert choose(TESTS[::-1], "commit 0", []) == shares[0]


def test_a_large_table_gives_other_cases_for_each_commit() -> None:
    tests = [f"tests/test_a.py::test[{case}]" for case in range(3 * FILE_MAX)]
    shares = [choose(tests, f"commit {number}", []) for number in range(40)]
    assert {len(share) for share in shares} == {FILE_MAX}
    assert set().union(*shares) == set(tests)


@pytest.mark.parametrize(
    ("changed", "folders"),
    [
        ("router/server.py", ["tests/router", "tests/cluster"]),
        ("router/proxy/retries.py", ["tests/router", "tests/cluster"]),
        ("node/engine/data/entries.pyx", ["tests/node/engine", "tests/cluster"]),
        ("gossip/lease.py", ["tests/cluster"]),
        ("tests/node/conftest.py", ["tests/node"]),
        ("setup.py", ["tests"]),
        ("docs/use/tags.md", []),
    ],
)
def test_the_long_tests_of_a_changed_folder_run(changed: str, folders: list[str]) -> None:
    tests = TESTS[::2]
    near = {test for test in tests if test.rpartition("/")[0] in folders}
    assert choose(tests, "commit", [changed]) == choose(tests, "commit", []) | near


def test_a_wide_change_is_bounded_and_changed_tests_come_first() -> None:
    chosen = choose(TESTS, "commit", ["router/a.py", "node/a.py", "tests/cluster/test_b.py"])
    assert CHANGED_MAX <= len(chosen) - 10 < CHANGED_MAX + 10
    assert chosen >= {test for test in TESTS if test.startswith("tests/cluster/test_b.py")}


@pytest.mark.extended
def test_every_commit_of_a_change_draws_the_same_share(tmp_path: Path) -> None:
    def git(*words: str) -> None:
        subprocess.run(["git", "-c", "user.name=t", "-c", "user.email=t", *words], cwd=tmp_path, check=True)

    def share_after_a_commit(since: str) -> list[str]:
        git("commit", "-q", "--allow-empty", "-m", "step")
        words = ("-p", "tests.plugins.long_share", "--collect-only", f"--long-share={since}")
        return [line for line in run(tmp_path, files, *words).stdout.splitlines() if "::" in line]

    source = "import pytest\n@pytest.mark.long\ndef test_it(): pass"
    files = {f"test_{number}.py": source for number in range(3 * DRAWN_ONE_IN)}
    git("init", "-q")
    first = share_after_a_commit("HEAD")
    assert len(first) == 3
    assert share_after_a_commit("HEAD~1") == first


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
