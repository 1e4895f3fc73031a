"""What the release check remembers: how each step ended, on which code, and how long it took."""

import hashlib
import json
import subprocess
from dataclasses import asdict, dataclass, field
from pathlib import Path

from tests.nightly.steps import Part, Step

_PRODUCT = (":!tests", ":!docs", ":!*.md", ":!.github", ":!.ci")


@dataclass(frozen=True)
class Code:
    """A checkout's commit, and digests of its files, committed or not."""

    commit: str
    product: str
    tests: str


def read_code(root: Path) -> Code:
    """The code in the git checkout at `root`, as it is now."""
    commit = _git(root, "describe", "--always", "--dirty").strip()
    return Code(commit, _digest(root, *_PRODUCT), _digest(root, "tests"))


def _git(root: Path, *words: str) -> str:
    return subprocess.check_output(["git", *words], cwd=root, text=True)


def _digest(root: Path, *paths: str) -> str:
    names = _git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *paths)
    total = hashlib.sha256()
    for name in sorted(names.split("\0")):
        if (root / name).is_file():
            total.update(f"{name}\0".encode() + (root / name).read_bytes())
    return total.hexdigest()[:8]


@dataclass
class Entry:
    """A step's tries since it last began afresh. `commits` has one for each digest of the product."""

    line: str
    reads: str = ""  # a digest of the step's own files
    verdict: str = "not run"
    took_s: float = 0
    failures: int = 0
    tests: str = ""
    commits: dict[str, str] = field(default_factory=dict)


class Record:
    """A file for each step in `directory`. With `keeps_older`, a pass on other product code counts too."""

    def __init__(self, directory: Path, root: Path, keeps_older: bool = False) -> None:
        self._directory = directory
        self._root = root
        self._keeps_older = keeps_older
        self.code = read_code(root)

    def has_passed(self, step: Step) -> bool:
        entry = self._read(step)
        has_new_tests = step.follows_tests and entry.tests != self.code.tests
        return entry.verdict == "passed" and self._counts(entry) and not has_new_tests

    def forget(self, step: Step) -> None:
        for suffix in ("json", "passed"):
            (self._directory / f"{step.name}.{suffix}").unlink(missing_ok=True)

    def begin(self, step: Step) -> None:
        """Notes the code first, so that even a killed step can be resumed."""
        self.code = read_code(self._root)
        if not self._counts(self._read(step)):
            self.forget(step)

        entry = self._read(step)
        entry.verdict, entry.tests = "begun", self.code.tests
        entry.commits.setdefault(self.code.product, self.code.commit)
        self._write(step, entry)

    def end(self, step: Step, verdict: str, took_s: float) -> None:
        entry = self._read(step)
        entry.verdict = verdict
        entry.took_s += took_s
        entry.failures += verdict == "FAILED"
        self._write(step, entry)

    def describe(self, part: Part) -> str:
        """The part's row in the table of `--list`."""
        entries = [self._read(step) for step in part.steps]
        verdicts = {entry.verdict for entry in entries}
        start = f"{part.name:20}{part.minutes:4} min  "
        if verdicts == {"not run"}:
            return f"{start}not run"

        if verdicts == {"passed"}:
            state = "passed" if all(map(self.has_passed, part.steps)) else "outdated"
        else:
            state = "FAILED" if "FAILED" in verdicts else "unfinished"

        commits = {product: commit for entry in entries for product, commit in entry.commits.items()}
        code = ", ".join(f"{product} ({commit})" for product, commit in commits.items())
        row = f"{start}{state:11}{sum(entry.took_s for entry in entries):5.0f} s  product {code}"
        failures = sum(entry.failures for entry in entries)
        return f"{row}; failed tries: {failures}" if failures else row

    def _counts(self, entry: Entry) -> bool:
        return bool(entry.commits) and (self._keeps_older or set(entry.commits) == {self.code.product})

    def _read(self, step: Step) -> Entry:
        file = self._directory / f"{step.name}.json"
        entry = Entry(**json.loads(file.read_text())) if file.exists() else None
        reads = _digest(self._root, *step.reads) if step.reads else ""
        return entry if entry and (entry.line, entry.reads) == (step.line, reads) else Entry(step.line, reads)

    def _write(self, step: Step, entry: Entry) -> None:
        draft = self._directory / f"{step.name}.new"
        draft.write_text(json.dumps(asdict(entry), indent=1))
        draft.replace(draft.with_suffix(".json"))
