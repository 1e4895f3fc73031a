"""What the release check remembers of each step, and why a step is due."""

import hashlib
import json
import subprocess
from dataclasses import asdict, dataclass, field
from pathlib import Path

from tests.nightly.steps import SUITES, Part, Step

RELEASES_MAX = 3  # a pass lasts so many releases, because a step also runs code outside its folders
_PRODUCT = (":!tests", ":!docs", ":!*.md", ":!.github", ":!.ci")


def describe_commit(root: Path) -> str:
    """The commit of the git checkout at `root`, with a mark if files differ from it."""
    return _git(root, "describe", "--always", "--dirty").strip()


def _git(root: Path, *words: str) -> str:
    return subprocess.check_output(["git", *words], cwd=root, text=True)


@dataclass
class Entry:
    """A step's tries since it last began afresh.

    Attributes:
        code: a digest of its folders and of what it reads. With another, it begins afresh.
        release: the number of versions in the changelogs when it began.
        commits: those of all tries, because a later try leaves out the test files that have passed.
        tests: a digest of its tests. With another, only the changed test files run again.
    """

    line: str
    code: str
    release: int
    commits: list[str] = field(default_factory=list)
    tests: str = ""
    verdict: str = "not run"
    took_s: float = 0
    failures: int = 0


class Record:
    """A file for each step in `directory`, for the git checkout at `root`."""

    def __init__(self, directory: Path, root: Path) -> None:
        self._directory = directory
        self._root = root
        self._digests: dict[tuple[str, ...], str] = {}

    def why_due(self, step: Step) -> str:
        """Empty if the step has passed, and that still counts."""
        entry = self._read(step)
        if entry is None:
            return "never run"
        if reason := self._why_outdated(step, entry):
            return reason

        if entry.verdict != "passed":
            return "FAILED" if entry.verdict == "FAILED" else "unfinished"
        return "" if entry.tests == self._digest(step.tests) else "its tests changed"

    def forget(self, step: Step) -> None:
        for suffix in ("json", "passed"):
            (self._directory / f"{step.name}.{suffix}").unlink(missing_ok=True)

    def begin(self, step: Step) -> None:
        """Notes the code first, so that even a killed step can be resumed."""
        self._digests.clear()
        entry = self._read(step)
        if entry is None or self._why_outdated(step, entry):
            self.forget(step)
            entry = Entry(step.line, self._code(step), self._release())

        entry.verdict = "begun"
        entry.commits.append(describe_commit(self._root))
        entry.tests = self._digest(step.tests)
        self._write(step, entry)

    def end(self, step: Step, verdict: str, took_s: float) -> None:
        self._digests.clear()  # a file that was edited meanwhile makes the step due again
        entry = self._read(step)
        assert entry is not None, step.name

        entry.verdict = verdict
        entry.took_s += took_s
        if verdict == "FAILED":
            entry.failures += 1
        self._write(step, entry)

    def describe(self, part: Part) -> str:
        """The part's row in the table of `--list`."""
        reasons = dict.fromkeys(filter(None, map(self.why_due, part.steps)))
        state = f"due: {', '.join(reasons)}" if reasons else "passed"
        row = f"{part.name:20}{'core' if part.is_core else '':5}{part.minutes:3} min  {state}"

        if entries := [*filter(None, map(self._read, part.steps))]:
            commits = ", ".join(dict.fromkeys(commit for entry in entries for commit in entry.commits))
            row += f"; took {sum(entry.took_s for entry in entries):.0f} s at {commits}"
        if failures := sum(entry.failures for entry in entries):
            row += f"; failed tries: {failures}"
        return row

    def _why_outdated(self, step: Step, entry: Entry) -> str:
        if entry.line != step.line:
            return "its command changed"
        if entry.code != self._code(step):
            return "its folders changed" if step.folders else "the product changed"
        if self._release() - entry.release >= RELEASES_MAX:
            return f"{RELEASES_MAX} releases ago"
        return ""

    def _code(self, step: Step) -> str:
        reads = step.reads if step.folders else (*step.reads, SUITES)
        return self._digest(step.folders or _PRODUCT) + self._digest(reads)

    def _release(self) -> int:
        files = [self._root / "CHANGELOG.md", *self._root.glob("changelogs/*.md")]
        return sum(file.read_text().count("\n## ") for file in files)

    def _digest(self, paths: tuple[str, ...]) -> str:
        """Of these files as they are now, committed or not."""
        if paths and paths not in self._digests:
            listed = _git(self._root, "ls-files", "-zco", "--exclude-standard", "--", *paths)
            total = hashlib.sha256()
            for name in sorted(listed.split("\0")):
                if (self._root / name).is_file():
                    total.update(f"{name}\0".encode() + (self._root / name).read_bytes())
            self._digests[paths] = total.hexdigest()[:8]
        return self._digests.get(paths, "")

    def _read(self, step: Step) -> Entry | None:
        file = self._directory / f"{step.name}.json"
        return Entry(**json.loads(file.read_text())) if file.exists() else None

    def _write(self, step: Step, entry: Entry) -> None:
        draft = self._directory / f"{step.name}.new"
        draft.write_text(json.dumps(asdict(entry), indent=1))
        draft.replace(draft.with_suffix(".json"))
