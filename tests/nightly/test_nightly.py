"""The release check leaves no test out and resumes. Both runs say how to repeat a failure."""

import itertools
import os
import re
import subprocess
import sys

import pytest
import trio

from bench import growth
from bench.harness.sites import Site
from node.lifecycle.system_calls import pidfd_open
from tests.nightly import runner
from tests.nightly.__main__ import choose
from tests.nightly.growth import Finding, findings_in
from tests.nightly.parts import IN_THE_GATE, nightly_parts, release_parts
from tests.nightly.reach import gaps
from tests.nightly.record import RELEASES_MAX, Record
from tests.nightly.runner import Runner
from tests.nightly.steps import (
    ALL_TESTS,
    FAILED_SEEDS,
    GRAPEVINE,
    HUNG_S,
    ROOT,
    SEARCH_MIN_S,
    Command,
    Part,
    Pytest,
    new_test_files,
    suite,
)
from tests.plugins.gate import BEYOND_THE_GATE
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
KNOWN_FAILURES = """
import pytest
ERRORS = dict(known="stuck", mended="", changed="lost", again="stuck", new="lost", sound="")
@pytest.mark.known_failure("it sticks", match="stuck", case=["known", "mended", "changed"])
@pytest.mark.parametrize("case", ERRORS)
def test_it(case):
    if ERRORS[case]: raise ValueError(ERRORS[case])
"""


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """A small project, whose `make long` runs pytest with our plugins."""
    names = ("failures", "known_failures", "resume", "seed", "skips", "time_limit")
    plugins = " ".join(f"-p tests.plugins.{name}" for name in names)
    command = f"{sys.executable} -m pytest -W ignore -p xdist {plugins} -m extended"
    (tmp_path / "conftest.py").write_text(
        "def pytest_addoption(parser): parser.addoption('--hypothesis-profile')"
    )
    (tmp_path / "Makefile").write_text(f"long:\n\t@{command} $(ARGS)\n")

    monkeypatch.setattr(runner, "ROOT", tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    return tmp_path


async def run_steps(directory, *steps, record=None):
    """Returns whether the run has passed, and the lines of its summary."""
    has_passed = await Runner("a run", directory, 3600, record).run([Part("all", 1, [steps])])
    return has_passed, (directory / "summary.txt").read_text().splitlines()


@pytest.fixture
def logs(checkout):
    """Makes the checkout a repository, and returns its directory for the record."""
    (checkout / "tests").mkdir()
    (checkout / "CHANGELOG.md").write_text("# Changelog\n")
    (checkout / ".gitignore").write_text("build\n__pycache__\n")
    git = "git init -q && git -c user.name=t -c user.email=t commit -q --allow-empty -m first"
    subprocess.run(git, shell=True, cwd=checkout, check=True)
    return checkout / "build"


def steps_of(parts):
    return [step for part in parts for step in part.steps]


def test_each_test_has_one_step_in_the_release_check_and_each_seeded_one_at_night():
    def count(steps, markers):
        plain = [step for step in steps if isinstance(step, Pytest) and step.target != suite("jitter")]
        return sum(step.selects("tests/node/test_a.py::test", markers) for step in plain)

    left_out = re.search(r"^LONG := (.*)", (ROOT / "Makefile").read_text(), re.MULTILINE)[1]
    assert IN_THE_GATE.markers == f"gate or not ({left_out})"
    names = [*left_out.split(" or "), "gate", "seeded"]
    release, nightly = [IN_THE_GATE, *steps_of(release_parts())], steps_of(nightly_parts(1))

    for chosen in itertools.product((False, True), repeat=len(names)):
        markers = set(itertools.compress(names, chosen))
        if "gate" in markers and markers & BEYOND_THE_GATE:
            continue  # the plugin gives no test both
        assert (count(release, markers), count(nightly, markers)) == (1, "seeded" in markers), markers


def test_a_test_without_a_step_and_a_step_without_a_test_are_found():
    steps = [Pytest("long", "long", "long"), Pytest("cuts", "partitions", "partitions", ("tests/cuts",))]
    tests = {"tests/test_a.py::plain": {"long"}, "tests/test_a.py::astray": {"long", "partitions"}}

    assert gaps(tests, steps) == ["no step runs tests/test_a.py::astray", "the step cuts has no test"]


def test_no_two_steps_share_a_name():
    names = [step.name for step in steps_of(release_parts())]
    assert len(names) == len(set(names))


def test_the_tests_of_the_failed_seeds_exist():
    for file, name in re.findall(r"(tests/\S+)::(\w+)", (ROOT / FAILED_SEEDS).read_text()):
        assert f"def {name}(" in (ROOT / file).read_text()


def test_parts_and_steps_are_chosen_by_name():
    chosen = choose(release_parts(), ["debian", "owner"], without=["debian-12"])

    assert [step.name for step in steps_of(chosen)] == ["owner", "debian-13"]
    with pytest.raises(SystemExit, match="no part or step debain"):
        choose(release_parts(), [], without=["debain"])


def test_the_core_is_short_and_comes_first():
    parts = release_parts()
    core = choose(parts, ["core"], without=[])

    assert [part.name for part in core] == [part.name for part in parts[: len(core)]]
    assert {"gate", "random", "partitions"} < {part.name for part in core}
    assert sum(part.minutes for part in core) <= 150


async def test_a_step_is_due_when_what_it_follows_has_changed(checkout, logs):
    steps = [
        Command("core", "true"),
        Command("bad", "false", folders=("none",)),
        Command("gate", "true", tests=ALL_TESTS),
        Command("recipe", "true", folders=("deploy",), reads=("README.md",)),
        Command("console", "true", folders=("console",)),
    ]
    await run_steps(logs, *steps, record=Record(logs, checkout))

    def due_after(path, text=""):
        (checkout / path).parent.mkdir(exist_ok=True)
        (checkout / path).write_text(text)
        record = Record(logs, checkout)
        return {step.name: reason for step in steps if (reason := record.why_due(step))}

    due = {"bad": "FAILED"}
    assert due_after("docs/page.md") == due
    due["gate"] = "its tests changed"
    assert due_after("tests/test_new.py") == due
    due["recipe"] = "its folders changed"
    assert due_after("README.md") == due
    due["core"] = due["gate"] = "the product changed"
    assert due_after("node/server.py") == due
    assert due_after("CHANGELOG.md", "\n## 1" * (RELEASES_MAX - 1)) == due
    assert due_after("changelogs/0.md", "\n## 0")["console"] == "3 releases ago"
    assert due_after("console/page.js")["console"] == "its folders changed"

    record = Record(logs, checkout)
    assert record.why_due(Command("new", "true")) == "never run"
    assert record.why_due(Command("core", "true again")) == "its command changed"


async def test_a_changed_recipe_of_a_suite_makes_the_core_due(checkout, logs):
    step = Command("core", "true")
    await run_steps(logs, step, record=Record(logs, checkout))
    assert Record(logs, checkout).why_due(step) == ""

    (checkout / "tests/suites.mk").write_text(".suite-jitter:")
    assert Record(logs, checkout).why_due(step) == "the product changed"


def test_the_files_that_steps_follow_exist():
    assert all(
        any(ROOT.glob(path)) for step in steps_of(release_parts()) for path in step.reads + step.folders
    )


@pytest.mark.extended
async def test_a_file_that_is_edited_during_its_run_runs_again(checkout, logs):
    edits = "def test_a(): open(__file__, 'w').write('def test_a(): assert False')"
    (checkout / "tests/test_a.py").write_text(edits)
    step = Pytest("tests", "long", "")

    assert (await run_steps(logs, step, record=Record(logs, checkout)))[0]
    assert not (await run_steps(logs, step, record=Record(logs, checkout)))[0]


@pytest.mark.extended
async def test_a_step_resumes_with_the_files_that_have_not_passed(checkout, logs):
    async def counts():
        _, summary = await run_steps(logs, Pytest("tests", "long", ""), record=Record(logs, checkout))
        return summary[1].partition(" s  ")[2]

    (checkout / "tests/test_a.py").write_text("def test_a(): pass")
    lacking = "def test_c(): os.path.exists('build/tool') or pytest.skip('no tool')"
    (checkout / "tests/test_b.py").write_text(f"import os, pytest\ndef test_b(): pass\n{lacking}")
    assert await counts() == "1 failed, 2 passed"

    (logs / "tool").touch()
    assert await counts() == "2 passed, 1 deselected"
    (checkout / "tests/test_a.py").write_text("def test_a(): assert True")
    assert await counts() == "1 passed, 2 deselected"
    (checkout / "product.py").touch()
    assert await counts() == "3 passed"


async def test_a_step_that_went_on_without_a_tool_fails(checkout):
    has_passed, summary = await run_steps(checkout, Command("frameworks", "echo 'rust: no cargo here'"))

    assert not has_passed
    assert summary[1].endswith("rust: no cargo here")


@pytest.mark.extended
@pytest.mark.parametrize(("seed", "unexcused"), [(7, set()), (None, {"again"})])
async def test_only_a_new_failure_or_a_mended_one_fails(checkout, seed, unexcused):
    (checkout / "test_a.py").write_text(KNOWN_FAILURES)

    _, summary = await run_steps(checkout, Pytest("tests", "long", "", seed=seed))

    assert set(re.findall(r"test_it\[(\w+)", str(summary))) == {"mended", "changed", "new"} | unexcused
    assert FAILED_SEEDS in summary[3]


def test_another_seed_changes_every_step_of_the_night():
    def commands(seed):
        return {step.line for step in steps_of(nightly_parts(seed))}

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

    has_passed, summary = trio.run(run_steps, checkout, Pytest("tests", "long", "long", seed=7))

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

    has_passed, summary = await run_steps(checkout, Pytest("tests", "long", "long", seed=7))

    assert not has_passed
    assert summary[-1] == 'make long ARGS="--seed=7 --strict-skips -m long"'


def test_a_search_gets_some_time_even_if_none_is_left(tmp_path):
    step = Pytest("tests", "long", "long", seed=1, time_share=1)

    assert f"--time-limit={SEARCH_MIN_S} " in step.command(tmp_path / "log", left_s=-1)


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


def test_each_cost_that_a_timed_sweep_lists_is_counted(capsys):
    names = ("client|list", "ft.search", growth.REST)
    chosen = [each for each in growth.cases() if each.name in names]
    sweep = growth.Sweep(chosen, growth.PROCESSOR, shows_all=False)
    for case in chosen:
        sweep._report(
            case, "keys-elsewhere", Site("the proxy, whole", 1, 1, 1), growth.Growth("router", 9, 90), None
        )

    listed = {Finding("keys-elsewhere", "the proxy, whole", name, "router") for name in names}
    assert findings_in(capsys.readouterr().out) == listed
