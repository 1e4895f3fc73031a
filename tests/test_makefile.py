"""`make help` is short, and each target or suite that the tree names exists."""

import re
import subprocess

import pytest

from tests.nightly.parts import nightly_parts, release_parts
from tests.support.pages import ROOT

# In quotes, at the start of a line of code, or as a step of a workflow.
GOAL = re.compile(r"(?m)(?:`|^|run: )make ([a-z][a-z0-9-]+(?: NAME=[a-z-]+)?)(?=`|$| +[A-Z#])")


def make(*words):
    return subprocess.run(["make", "-s", *words], cwd=ROOT, capture_output=True, text=True, check=False)


def test_help_fits_a_glance():
    targets = re.findall(r"(?m)^  make (\S+)", make("help").stdout)

    assert {"up", "test", "suite"} <= set(targets)
    assert len(targets) <= 12


def test_an_unknown_suite_fails_and_says_where_the_list_is():
    done = make("suite", "NAME=jiter")

    assert done.returncode != 0
    assert "there is no suite 'jiter': 'make suite' lists them" in done.stderr


@pytest.mark.slow
def test_what_the_manual_the_workflows_and_the_release_check_run_exists():
    files = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob(".github/workflows/*.yml")]
    texts = [path.read_text() for path in (*files, ROOT / "pyproject.toml")]
    texts += [step.line for part in (*release_parts(), *nightly_parts(1)) for step in part.steps]
    goals = {goal for text in texts for goal in GOAL.findall(text)}
    assert {"up", "machines", "suite NAME=jitter"} <= goals

    rules = (ROOT / "Makefile").read_text() + (ROOT / "tests/suites.mk").read_text()
    existing = set(re.findall(r"(?m)^([a-z0-9.-]+):", rules))
    assert {goal.replace("suite NAME=", ".suite-") for goal in goals} - existing == set()
