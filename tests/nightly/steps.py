"""The kinds of steps that parts.py lists, and the commands that repeat their failures."""

import re
import shlex
import subprocess
from collections.abc import Callable, Container, Sequence, Set
from dataclasses import dataclass, replace
from enum import Flag, auto
from functools import cache
from pathlib import Path

from _pytest.mark.expression import Expression

from tests.plugins.failures import failed_tests
from tests.plugins.resume import is_in_share

ROOT = Path(__file__).resolve().parents[2]
GRAPEVINE = ".venv/bin/grapevine"
LAST_TEST_S = 150  # what a test that begins just before a time limit usually needs at most
SEARCH_MIN_S = 60  # for a step with a time limit, if the earlier steps have used up the time
HUNG_S = 3600  # three times what a part should take
FAILED_SEEDS = "tests/nightly/failed_seeds.txt"
ALL_TESTS = ("tests",)
SUITES = "tests/suites.mk"  # a part of the Makefile, so its change counts like one of the product

LAST_RELEASE = (ROOT / "tests/last_release.txt").read_text().split()[0]
# A test with one of these markers runs only if -m names it.
ON_REQUEST = ("aws_clients", "browser", "kubernetes", "machines", "partitions", "postgresql", "systems")
_compiled = cache(Expression.compile)
_SIMULATOR_REPLAY = re.compile(r"^  again: grapevine (.*)$", re.MULTILINE)


def suite(name: str) -> str:
    """The target that runs this suite of tests/suites.mk."""
    return f"suite NAME={name}"


def make(target: str, *arguments: str) -> str:
    """The shell command. The arguments pass through a shell, through make, and through make's shell."""
    value = shlex.join(arguments).replace("$", "$$")
    quoted = shlex.quote(value) if re.search(r'["$`\\!]', value) else f'"{value}"'
    return f"make {target} ARGS={quoted}"


def new_test_files(root: Path, release: str) -> list[str]:
    """The test files that are uncommitted, or have changed within a day and since `release`."""

    def git(*words: str) -> list[str]:
        # Without the history, git says why, and the seed alone orders the files.
        command = ["git", *words, "--", "tests/*test_*.py"]
        return subprocess.run(
            command, cwd=root, stdout=subprocess.PIPE, text=True, check=False
        ).stdout.split()

    committed = git("log", "--since=25.hours", "--format=", "--name-only", f"{release}..HEAD")
    edited = git("diff", "--name-only", "HEAD")
    untracked = git("ls-files", "--others", "--exclude-standard")
    return sorted({*committed, *edited, *untracked})


def _holds(expression: str, words: Container[str]) -> bool:
    """Evaluates the argument of pytest's -m or -k."""
    return not expression or _compiled(expression).evaluate(lambda word: word in words)


class Run(Flag):
    """The runs that have a step."""

    RELEASE = auto()
    NIGHTLY = auto()
    BOTH = RELEASE | NIGHTLY


@dataclass(frozen=True)
class Command:
    """A step that is one shell command.

    Attributes:
        folders: the part of the product whose change makes it begin afresh. Empty: the whole product.
        reads: the files or folders beside the product whose change does the same.
        tests: those whose change only makes it due.
        is_repeatable: the seed decides what it finds, so a failure belongs in the file of failed seeds.
    """

    name: str
    line: str
    runs: Run = Run.RELEASE
    folders: tuple[str, ...] = ()
    reads: tuple[str, ...] = ()
    tests: tuple[str, ...] = ()
    is_repeatable: bool = True

    def command(self, log: Path, left_s: float) -> str:
        return self.line

    def timeout_s(self, left_s: float) -> float:
        return HUNG_S

    def repeats(self, log: Path, is_complete: bool) -> list[str]:
        """The commands that repeat its failures. `is_complete`: the step has neither crashed nor hung."""
        seeds = [
            f"{GRAPEVINE} {words}" for words in _SIMULATOR_REPLAY.findall(log.read_text(errors="replace"))
        ]
        return seeds if seeds and is_complete else [*seeds, self.line]


@dataclass(frozen=True)
class Pytest:
    """A step that runs the tests with these markers through a target of the Makefile.

    Attributes:
        seed: None gives the tests their fixed seeds, and lets the step resume.
        keyword: pytest's -k, with words of the tests' ids.
        share: only this share of the files, such as 2/3.
        time_share: the part of the remaining time in which tests may begin, up to 1. None: all tests run.
        is_repeatable, folders, reads: as in `Command`.
    """

    name: str
    target: str
    markers: str
    paths: tuple[str, ...] = ()
    runs: Run = Run.RELEASE
    seed: int | None = None
    keyword: str = ""
    share: str = ""
    options: tuple[str, ...] = ()
    time_share: float | None = None
    is_repeatable: bool = True
    folders: tuple[str, ...] = ()
    reads: tuple[str, ...] = ()

    @property
    def tests(self) -> tuple[str, ...]:
        return self.paths or ALL_TESTS

    @property
    def line(self) -> str:
        return self._make(*self._choice())

    def command(self, log: Path, left_s: float) -> str:
        options = ["-q", "--durations=20", f"--failures={log.with_suffix('.failures')}"]
        if self.time_share is not None:
            options.append(f"--time-limit={self._time_limit_s(left_s)}")
            options.append(f"--first={','.join(new_test_files(ROOT, LAST_RELEASE))}")
        elif self.seed is None:
            options.append(f"--resume={log.with_suffix('.passed')}")
        return self._make(*options, *self._choice())

    def timeout_s(self, left_s: float) -> float:
        """pytest itself ends a single test that hangs."""
        return HUNG_S + (HUNG_S if self.time_share is None else self._time_limit_s(left_s))

    def repeats(self, log: Path, is_complete: bool) -> list[str]:
        """The commands that repeat its failures. `is_complete`: the step has neither crashed nor hung."""
        failed = failed_tests(log.with_suffix(".failures"))
        # Even an empty -m replaces the target's own choice of markers.
        markers = self.markers if any(name in self.markers for name in ON_REQUEST) else ""
        tests = [self._make("-n0", "-m", markers, test) for test in failed]
        return tests if tests and is_complete else [*tests, self.line]

    def selects(self, test: str, markers: Set[str]) -> bool:
        """Whether the step runs the test with this id and these markers."""
        file = test.partition("::")[0]
        is_found = "/test_" in file and any(file.startswith(f"{path}/") for path in self.paths or ["tests"])
        return (
            (file in self.paths or (is_found and is_in_share(file, self.share or "1/1")))
            and _holds(self.keyword, test)
            and all(name in self.markers for name in ON_REQUEST if name in markers)
            and _holds(self.markers, markers)
        )

    def _choice(self) -> list[str]:
        keyword = ["-k", self.keyword] if self.keyword else []
        share = [f"--share={self.share}"] if self.share else []
        return ["-m", self.markers, *keyword, *share, *self.paths]

    def _make(self, *arguments: str) -> str:
        seed = "--hypothesis-profile=repeatable" if self.seed is None else f"--seed={self.seed}"
        return make(self.target, seed, "--strict-skips", *self.options, *arguments)

    def _time_limit_s(self, left_s: float) -> int:
        return max(SEARCH_MIN_S, int((self.time_share or 0) * (left_s - LAST_TEST_S)))


Step = Command | Pytest
Lane = Sequence[Step]  # its steps run one after the other


@dataclass(frozen=True)
class Part:
    """Lanes that run side by side. `minutes` is an estimate for two cores and warm caches."""

    name: str
    minutes: int
    lanes: Sequence[Lane]

    @property
    def steps(self) -> list[Step]:
        return [step for lane in self.lanes for step in lane]

    @property
    def is_core(self) -> bool:
        """Whether any change of the product makes it due."""
        return not any(step.folders for step in self.steps)


def only(parts: Sequence[Part], is_wanted: Callable[[Step], bool]) -> list[Part]:
    """The parts that have a wanted step, without their other steps."""
    thinned = [replace(part, lanes=[list(filter(is_wanted, lane)) for lane in part.lanes]) for part in parts]
    return [part for part in thinned if part.steps]
