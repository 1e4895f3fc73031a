"""Which modules are mutated, which tests judge them, and which of their mutants a run tries."""

from __future__ import annotations

import ast
import hashlib
import re
import subprocess
import tomllib
from collections.abc import Mapping, Set
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
GIT_TIMEOUT_S = 10
_HUNK = re.compile(r"@@ -\S+ \+(\d+)(?:,(\d+))? @@")


@dataclass(frozen=True)
class Mutant:
    """`name` is `module: function: before => after`: it stays the same when lines move."""

    name: str
    module: str
    line: int


@dataclass(frozen=True)
class Selection:
    """
    Attributes:
        percent: of all mutants, 1 to 100. A seed picks the same ones in every version of a module.
        lines: by module; None for all lines.
        skipped: names of mutants that are not tried.
    """

    percent: int = 100
    seed: int = 1
    lines: Mapping[str, Set[int]] | None = None
    skipped: Set[str] = frozenset()

    def includes(self, mutant: Mutant) -> bool:
        if self.lines is not None and mutant.line not in self.lines.get(mutant.module, ()):
            return False
        digest = hashlib.sha256(f"{self.seed} {mutant.name}".encode()).digest()
        return mutant.name not in self.skipped and int.from_bytes(digest) % 100 < self.percent


def read_targets() -> dict[str, list[str]]:
    """Test files by module."""
    return tomllib.loads((HERE / "targets.toml").read_text())


def read_accepted() -> dict[str, str]:
    """Reasons by the name of the surviving mutant."""
    entries = tomllib.loads((HERE / "survivors.toml").read_text()).get("accepted", ())
    return {name: entry["reason"] for entry in entries for name in entry["mutants"]}


def changed_lines(root: Path, since: str) -> dict[str, set[int]] | None:
    """Lines of Python files that differ from a commit; None if git or the commit is missing."""
    command = [
        "git",
        "diff",
        "--unified=0",
        "--no-prefix",
        "--no-color",
        "--no-ext-diff",
        since,
        "--",
        "*.py",
    ]
    try:
        diff = subprocess.run(
            command, cwd=root, capture_output=True, check=True, timeout=GIT_TIMEOUT_S
        ).stdout
    except OSError, subprocess.SubprocessError:
        return None
    found: dict[str, set[int]] = {}
    lines: set[int] = set()
    for line in diff.decode(errors="replace").split("\n"):
        if line.startswith("+++ "):
            lines = found.setdefault(line[4:], set())
        elif hunk := _HUNK.match(line):
            lines.update(range(int(hunk[1]), int(hunk[1]) + int(hunk[2] or 1)))
    return found


def diagnostic_lines(source: str) -> set[int]:
    """Lines that only log or assert. They decide nothing, so they are not mutated."""

    def is_diagnostic(node: ast.AST) -> bool:
        match node:
            case ast.Assert() | ast.Expr(ast.Call(ast.Attribute(ast.Name("log")))):
                return True
            case ast.If():
                acts = any(isinstance(each, ast.Await) for each in ast.walk(node.test))
                return not acts and all(map(is_diagnostic, [*node.body, *node.orelse]))
        return False

    nodes = filter(is_diagnostic, ast.walk(ast.parse(source)))
    return {line for node in nodes for line in range(node.lineno, node.end_lineno + 1)}
