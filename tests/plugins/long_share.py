"""`--long-share REV` runs a part of the `long` tests, small enough for every CI run.

REV is the commit that the change starts from. It draws one part, so that all commits of a change run the
same tests, and a row of changes runs them all. The other part belongs to the folders that differ from REV.
Both consist of whole files, because the tests of a file may build on one cluster.
Only a file with a large table of cases gives a part of them.
"""

import hashlib
import math
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import PurePosixPath

import pytest

DRAWN_ONE_IN = 16
RUN_IN_CLUSTERS = {"gossip", "node", "router", "client", "deploy"}  # tests/cluster mirrors no folder
FILE_MAX = 16  # tests of one file
CHANGED_MAX = 12  # tests after which no further file is added, or a wide change would exceed CI's time


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--long-share", metavar="REV", help="run only a share of the long tests: see its module")


def choose(tests: Sequence[str], commit: str, changed: Iterable[str]) -> set[str]:
    """Chooses among `tests`, given as pytest's node ids. `changed`: the paths of changed files."""
    files: dict[PurePosixPath, list[str]] = {}

    def lot(name: object) -> bytes:
        return hashlib.sha256(f"{commit} {name}".encode()).digest()

    for test in sorted(tests, key=lot):
        of_file = files.setdefault(PurePosixPath(test.partition("::")[0]), [])
        if len(of_file) < FILE_MAX:
            of_file.append(test)
    drawn = sorted(files, key=lot)
    paths = set(map(PurePosixPath, changed))
    folders = {_test_folder(path, {file.parent for file in files}) for path in paths}
    if any(path.parts[0] in RUN_IN_CLUSTERS for path in paths):
        folders.add(PurePosixPath("tests/cluster"))
    count = math.ceil(len(drawn) / DRAWN_ONE_IN)
    near = [file for file in drawn[count:] if file.parent in folders]
    near.sort(key=lambda file: file not in paths)  # changed files first
    chosen = {test for file in drawn[:count] for test in files[file]}
    limit = len(chosen) + CHANGED_MAX
    for file in near:
        if len(chosen) < limit:
            chosen.update(files[file])
    return chosen


def _test_folder(changed: PurePosixPath, folders: set[PurePosixPath]) -> PurePosixPath | None:
    """The nearest of `folders`, which mirror the source's. tests/ itself is only for the files at the top."""
    mirrored = changed if changed.parts[0] == "tests" else "tests" / changed
    nearest = [folder for folder in mirrored.parents if len(folder.parts) > 1] or [mirrored.parent]
    return next((folder for folder in nearest if folder in folders), None)


def _git(config: pytest.Config, *words: str) -> list[str]:
    done = subprocess.run(["git", *words], cwd=config.rootpath, capture_output=True, text=True, check=False)
    if done.returncode:
        raise pytest.UsageError(f"--long-share: git {' '.join(words)}: {done.stderr.strip()}")
    return done.stdout.splitlines()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (since := config.getoption("long_share")) is None:
        return
    long = {item.nodeid for item in items if item.get_closest_marker("long")}
    (commit,) = _git(config, "rev-parse", "--verify", f"{since}^{{commit}}")
    left_out = long - choose(list(long), commit, _git(config, "diff", "--name-only", since, "--"))
    config.hook.pytest_deselected(items=[item for item in items if item.nodeid in left_out])
    items[:] = [item for item in items if item.nodeid not in left_out]
