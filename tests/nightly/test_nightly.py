"""`make nightly` leaves no test out, goes on after a failure, and says how to repeat it."""

import itertools
import os
import re
import subprocess
import sys

import pytest
import trio
from _pytest.mark.expression import Expression

from node.lifecycle.system_calls import pidfd_open
from tests.nightly import runner
from tests.nightly.runner import Runner
from tests.nightly.steps import (
    GRAPEVINE,
    HUNG_S,
    ROOT,
    Command,
    Pytest,
    new_test_files,
    stages,
    stages_of_the_hour,
)
from tests.plugins.gate import NIGHTLY_MARKERS
from tests.support.waiting import until

ODD_IDS = ("plain", "two words - more", "it's", '"$HOME" $(ARGS) `id` !x #y', "back\\slash;*")
FAILING_TESTS = f"""
import pytest
from tests.support.seeds import one_seed
@pytest.mark.long
@pytest.mark.parametrize("case", {ODD_IDS})
def test_fails(case): assert one_seed(0) != 7
@pytest.mark.long
def test_passes(): pass
"""


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """A small project, whose `make long` runs pytest with our plugins."""
    plugins = " ".join(f"-p tests.plugins.{name}" for name in ("failures", "seed", "skips", "time_limit"))
    command = f"{sys.executable} -m pytest -W ignore -p xdist {plugins} -m extended"
    (tmp_path / "Makefile").write_text(f"long:\n\t@{command} $(ARGS)\n")

    monkeypatch.setattr(runner, "ROOT", tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    return tmp_path


async def run_steps(directory, *steps, budget_s=3600):
    """Returns whether the run has passed, and the lines of its summary."""
    has_passed = await Runner("a run", directory, budget_s).run([[[step]] for step in steps])
    return has_passed, (directory / "summary.txt").read_text().splitlines()


def selects(expression, markers):
    return Expression.compile(expression).evaluate(lambda name: name in markers)


def test_each_test_outside_the_gate_and_each_seeded_one_runs_in_one_step():
    left_out = re.search(r"^LONG := (.*)", (ROOT / "Makefile").read_text(), re.MULTILINE)[1]
    names = [*left_out.split(" or "), "gate", "seeded"]
    steps = [step for stage in stages(1) for lane in stage for step in lane]
    plain = [step for step in steps if isinstance(step, Pytest) and step.target == "long"]

    for chosen in itertools.product((False, True), repeat=len(names)):
        markers = set(itertools.compress(names, chosen))
        if "gate" in markers and markers & NIGHTLY_MARKERS:
            continue  # the plugin gives no test both
        is_wanted = selects(f"seeded or ({left_out}) and not gate", markers)
        assert sum(selects(step.markers, markers) for step in plain) == is_wanted, markers


def test_another_seed_changes_every_step_of_the_hour(tmp_path):
    def commands(seed):
        return {
            step.command(tmp_path, 3600)
            for stage in stages_of_the_hour(seed)
            for lane in stage
            for step in lane
        }

    assert commands(100) == commands(100)
    assert not commands(100) & commands(200)


async def test_a_run_goes_on_after_a_failure_and_ends_with_its_command(checkout):
    has_passed, summary = await run_steps(checkout, Command("first", "exit 3"), Command("second", "true"))

    assert not has_passed
    assert [line.split()[:2] for line in summary[1:3]] == [["first", "FAILED"], ["second", "passed"]]
    assert summary[-1] == "exit 3"


async def test_a_run_without_a_failure_passes(checkout):
    has_passed, summary = await run_steps(checkout, Command("only", "true"))

    assert has_passed
    assert len(summary) == 2


@pytest.mark.extended
def test_each_printed_command_repeats_one_failed_test(checkout):
    (checkout / "test_a.py").write_text(FAILING_TESTS)

    has_passed, summary = trio.run(run_steps, checkout, Pytest("tests", "long", 7, "long"))

    assert not has_passed
    assert summary[1].endswith(f"{len(ODD_IDS)} failed, 1 passed")
    repeats = {line for line in summary if line.startswith("make ")}
    assert len(repeats) == len(ODD_IDS)
    for line in repeats:
        again = subprocess.run(line, shell=True, cwd=checkout, capture_output=True, text=True, check=False)
        assert "= 1 failed in " in again.stdout, line


@pytest.mark.extended
async def test_a_step_whose_pytest_dies_is_repeated_whole(checkout):
    (checkout / "test_a.py").write_text("import os; os._exit(1)")
    (checkout / "tests.failures").write_text('{"test": "of an earlier run"}\n')

    has_passed, summary = await run_steps(checkout, Pytest("tests", "long", 7, "long"))

    assert not has_passed
    assert summary[-1] == 'make long ARGS="--seed=7 --strict-skips -m long"'


@pytest.mark.extended
async def test_a_step_without_time_for_any_test_fails(checkout):
    (checkout / "test_a.py").write_text(FAILING_TESTS)

    has_passed, summary = await run_steps(
        checkout, Pytest("tests", "long", 1, "long", time_share=1), budget_s=1
    )

    assert not has_passed
    assert summary[1].endswith(f"not reached within --time-limit ({len(ODD_IDS) + 1})")
    assert "Unfinished files: test_a.py" in (checkout / "tests.log").read_text()


async def test_a_crash_after_a_failure_gets_a_command_too(checkout):
    line = "echo '  again: grapevine chaos sim'; exit 1"

    _, summary = await run_steps(checkout, Command("swarm", line))

    assert summary[-2:] == [f"{GRAPEVINE} chaos sim", line]


def test_new_test_files_are_those_of_today_that_the_release_lacks(tmp_path):
    def git(*words, **variables):
        command = ["git", "-c", "user.name=t", "-c", "user.email=t", *words]
        subprocess.run(command, cwd=tmp_path, env=os.environ | variables, check=True)

    def commit(name, **variables):
        (tmp_path / "tests" / name).touch()
        git("add", ".")
        git("commit", "-qm", name, **variables)

    git("init", "-q")
    (tmp_path / "tests").mkdir()
    commit("test_released.py")
    commit("test_old.py", GIT_COMMITTER_DATE="2020-01-01T00:00:00Z")
    commit("test_today.py")
    (tmp_path / "tests/test_untracked.py").touch()

    assert new_test_files(tmp_path, "HEAD~2") == ["tests/test_today.py", "tests/test_untracked.py"]


@pytest.mark.extended
async def test_the_summary_names_the_simulators_failing_seed(tmp_path):
    words = "chaos sim --scenario row-10-long-pause --seed 2"

    _, summary = await run_steps(tmp_path, Command("swarm", f"{GRAPEVINE} {words} --plant skip-lease"))

    assert summary[1].endswith("1 seeds, 1 with a violation")
    assert summary[-1] == f"{GRAPEVINE} {words} --trace --plant skip-lease"


async def test_a_hung_step_ends_with_its_servers_and_the_run_goes_on(checkout, mock_clock):
    hung = Command("hung", "setsid sh -c 'echo $$ > new; mv new pid; exec sleep 600' & wait")
    mock_clock.rate = 1

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_steps, checkout, hung, Command("next", "true"))
        await until((checkout / "pid").exists)
        server = pidfd_open(int((checkout / "pid").read_text()))
        mock_clock.jump(HUNG_S)

    with trio.fail_after(30):
        await trio.lowlevel.wait_readable(server)
    os.close(server)
    summary = (checkout / "summary.txt").read_text().splitlines()
    assert [line.split()[:2] for line in summary[1:3]] == [["hung", "STOPPED"], ["next", "passed"]]


async def test_an_interrupted_run_fails_and_says_what_is_missing(checkout):
    interrupting = Command("first", f"kill -TERM {os.getpid()}; exec sleep 600")

    has_passed, summary = await run_steps(checkout, interrupting, Command("second", "true"))

    assert not has_passed
    assert summary[2] == "not finished: second"
