"""The suite `mutants` tells killed from surviving mutants, keeps its time limit, and needs no git history."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys

import pytest

from tests.mutants.selection import HERE, ROOT, Mutant, Selection, changed_lines, read_accepted, read_targets

GUARD = """\
def admits(enabled, right):
    return enabled and right
"""
TEST = """\
from guard import admits
def test_guard():
    assert admits(True, True) and not admits(True, False)
"""
CONTEXT_MANAGER = """\
from contextlib import contextmanager
@contextmanager
def admitted(name):
    if not name:
        print(name)
    yield name
"""
TEST_OF_CONTEXT_MANAGER = """\
from guard import admitted
def test_guard(capsys):
    with admitted("name") as name:
        assert (name, capsys.readouterr().out) == ("name", "")
"""
SURVIVOR = "guard.py: admits: enabled and right => right"


@pytest.fixture
def project(tmp_path):
    shutil.copytree(HERE, tmp_path / "tests/mutants")
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "tests/mutants/targets.toml").write_text('"guard.py" = ["tests/test_guard.py"]')
    (tmp_path / "tests/test_guard.py").write_text(TEST)
    (tmp_path / "guard.py").write_text(GUARD)
    return tmp_path


def run(project, *options):
    command = [sys.executable, "-m", "tests.mutants", *options]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=200, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.extended
def test_the_untested_half_of_a_guard_is_reported(project):
    status, output = run(project, "--fail-under", "90")
    assert f"survived, line 2: {SURVIVOR}\nguard.py: 2 of 3 killed" in output
    assert (status, (project / "guard.py").read_text()) == (1, GUARD)


@pytest.mark.extended
def test_a_context_manager_is_mutated_and_a_line_that_no_test_reaches_is_reported(project):
    (project / "guard.py").write_text(CONTEXT_MANAGER)
    (project / "tests/test_guard.py").write_text(TEST_OF_CONTEXT_MANAGER)
    _, output = run(project)
    assert "no tests, line 5: guard.py: admitted: print(name) => pass\nguard.py: 1 of 3 killed" in output


@pytest.mark.extended
def test_a_test_that_passes_only_once_kills_no_mutant(project):
    (project / "tests/test_guard.py").write_text(f"runs = [1]\n{TEST}    runs.pop()\n")
    status, output = run(project)
    assert (status, "test_guard fails in its second run" in output) == (1, True)


@pytest.mark.extended
def test_neither_missing_history_nor_the_time_limit_fails_a_run(project):
    (project / "tests/test_guard.py").write_text("import time; time.sleep(300)")
    seed = next(each for each in range(999) if Selection(10, each).includes(Mutant(SURVIVOR, "", 0)))
    status, output = run(project, "--since", "no-such-commit", "--seconds", "1", "--seed", str(seed))
    assert status == 0, output
    assert "git cannot compare" in output
    assert "no mutants were tried" in output


@pytest.mark.skipif(shutil.which("git") is None, reason="git is not installed")
def test_only_changed_lines_are_selected(project):
    for command in ("init", "add guard.py", "write-tree"):
        tree = subprocess.run(
            ["git", *command.split()], cwd=project, capture_output=True, text=True, check=True
        )
    (project / "guard.py").write_text(f"a = 1\n{GUARD}b = 2\nc = 3\n")
    selection = Selection(lines=changed_lines(project, tree.stdout.strip()))
    assert [line for line in range(9) if selection.includes(Mutant("", "guard.py", line))] == [1, 4, 5]


def test_targets_and_accepted_survivors_exist():
    targets = read_targets()
    assert [
        file for module, tests in targets.items() for file in (module, *tests) if not (ROOT / file).exists()
    ] == []
    for name in read_accepted():
        module, function, _ = name.split(": ", 2)
        assert module in targets, name
        assert re.search(rf"def {function}[(\[]", (ROOT / module).read_text()), name


@pytest.mark.parametrize("folder", ["deploy/backups", "deploy/drop_in", "router/dump"])
def test_every_module_that_guards_the_data_is_a_target(folder):
    modules = {str(each.relative_to(ROOT)) for each in (ROOT / folder).glob("[!_]*.py")}
    assert modules - read_targets().keys() == set()
