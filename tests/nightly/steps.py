"""The steps of `make nightly`, and the commands that repeat their failures."""

import re
import shlex
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.plugins.failures import failed_tests

ROOT = Path(__file__).resolve().parents[2]
GRAPEVINE = ".venv/bin/grapevine"
LAST_TEST_S = 150  # what a test that begins just before a time limit usually needs at most
HUNG_S = 1800  # more than twice the time of any step without a time limit

LAST_RELEASE = (ROOT / "tests/last_release.txt").read_text().split()[0]
TIMED = "alone or failure_detection"
_SIMULATOR_REPLAY = re.compile(r"^  again: grapevine (.*)$", re.MULTILINE)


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


@dataclass(frozen=True)
class Command:
    """A step that is one shell command."""

    name: str
    line: str
    hung_s: float = HUNG_S

    def command(self, log: Path, left_s: float) -> str:
        return self.line

    def timeout_s(self, left_s: float) -> float:
        return self.hung_s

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
        time_share: the part of the remaining time in which tests may begin, up to 1. None: all tests run.
    """

    name: str
    target: str
    seed: int
    markers: str
    paths: tuple[str, ...] = ()
    time_share: float | None = None

    def command(self, log: Path, left_s: float) -> str:
        options = ["-q", "--durations=20", f"--failures={log.with_suffix('.failures')}"]
        if self.time_share is not None:
            options.append(f"--time-limit={self._time_limit_s(left_s)}")
            options.append(f"--first={','.join(new_test_files(ROOT, LAST_RELEASE))}")
        return self._make("-m", self.markers, *options, *self.paths)

    def timeout_s(self, left_s: float) -> float:
        return self._time_limit_s(left_s) + HUNG_S

    def repeats(self, log: Path, is_complete: bool) -> list[str]:
        """The commands that repeat its failures. `is_complete`: the step has neither crashed nor hung."""
        failed = failed_tests(log.with_suffix(".failures"))
        # The empty -m replaces the target's own choice of markers.
        tests = [self._make("-n0", "-m", "", test) for test in failed]
        return tests if tests and is_complete else [*tests, self._make("-m", self.markers, *self.paths)]

    def _make(self, *arguments: str) -> str:
        return make(self.target, f"--seed={self.seed}", "--strict-skips", *arguments)

    def _time_limit_s(self, left_s: float) -> int:
        return int((self.time_share or 0) * max(0, left_s - LAST_TEST_S))


Step = Command | Pytest
Lane = Sequence[Step]  # its steps run one after the other
Stage = Sequence[Lane]  # its lanes run side by side


def stages(seed: int) -> list[Stage]:
    """The whole run. The other systems follow the hour, so that they take no time from the long tests."""
    return [*stages_of_the_hour(seed), [_other_systems(seed)]]


def stages_of_the_hour(seed: int) -> list[Stage]:
    """The steps that share the remaining time come last."""
    return [
        [[Pytest("seeded", "long", seed, f"seeded and not (long or {TIMED})")]],
        # The lifecycle test mostly waits, and has ports of its own.
        [_lifecycle_runs(seed), _searches_on_one_core(seed)],
        [[Pytest("timed", "long", seed, TIMED)]],
        [[_growth(seed)]],
        [[Pytest("timed-sanitized", "sanitize", seed, "alone", paths=("tests/node/commands",))]],
        [[Pytest("extended", "long", seed, f"extended and not (gate or seeded or long or {TIMED})")]],
        [[Pytest("jitter", "jitter", seed, "not (long or alone or gate or seeded)", time_share=0.1)]],
        [[Pytest("long", "long", seed, f"long and not ({TIMED})", time_share=1)]],
    ]


def _other_systems(seed: int) -> Lane:
    """Each may have to compile the engine."""
    lines = {
        "debian-12": make("systems", "-q", "--strict-skips", "-k", "debian-12"),
        "debian-13": make("systems", "-q", "--strict-skips", "-k", "debian-13"),
        "image": make(
            "kubernetes", "-q", "--strict-skips", "-k", "not sbom", "tests/kubernetes/test_image.py"
        ),
        "arm64": make("arm64", "-q", "--strict-skips", f"--seed={seed}"),
        "peer-versions": make("peerversions"),
        "own-kernel": "GRAPEVINE_OWN_KERNEL=1 "
        + make("long", "-q", "--strict-skips", "tests/cluster/test_group_in_a_cut.py"),
    }
    return [Command(name, line, hung_s=2 * HUNG_S) for name, line in lines.items()]


def _growth(seed: int) -> Command:
    """The whole sweep takes too long for one night."""
    things = ("keys,blocked,watching", "keys-elsewhere,subscribed,databases", "idle,tracking", "shards")
    return Command("growth", f"{GRAPEVINE} bench growth --seed {seed} --things {things[seed % len(things)]}")


def _lifecycle_runs(seed: int) -> Lane:
    # A seed's parity chooses the durability mode, so each night has both.
    every_event = f"--seed {seed} --shrink-minutes 0 --restarts 8 --set debug-compaction=1000"
    short = f"{GRAPEVINE} chaos lifecycle --seed {seed + 1} --shrink-minutes 0 --restarts 0"
    return [
        Command("lifecycle", make("lifecycle", *every_event.split())),
        Command("lifecycle-halts", f"{short} --set debug-halts=1 --events long-request:1"),
        Command(
            "lifecycle-compressed",
            f"{short} --set debug-compression=yes --events failover,restart-snapshot,scale-out",
        ),
        Command("owner", f"{GRAPEVINE} chaos lifecycle --owner --seed {seed} --minutes 1 --shrink-minutes 0"),
    ]


def _searches_on_one_core(seed: int) -> Lane:
    sequences = (
        f"sh deploy/sanitize.sh python -m tests.support.collections_oracle --sequences 2 --seed {seed}"
    )
    return [
        Command(
            "swarm", f"{GRAPEVINE} chaos sim --scenario swarm --seed {seed} --count 30 --safety-ms 10000"
        ),
        Command(
            "swarm-hiccups",
            f"{GRAPEVINE} chaos sim --scenario swarm-hiccups --seed {seed} --count 50 --safety-ms 15000",
        ),
        Pytest("fuzz", "sanitize", seed, "seeded", paths=("tests/fuzz",)),
        Command("sequences-halts", f"GRAPEVINE_DEBUG_HALTS=1 GRAPEVINE_DEBUG_TIERING=1 {sequences}"),
        Command("sequences-compressed", f"GRAPEVINE_DEBUG_COMPRESSION=1 {sequences}"),
        # These two list their survivors in the log, and fail only if mutmut does.
        Command(
            "mutants-changed", make("mutants", f"--seed={seed}", f"--since={LAST_RELEASE}", "--seconds=90")
        ),
        Command("mutants-sample", make("mutants", f"--seed={seed}", "--sample=10", "--seconds=90")),
    ]
