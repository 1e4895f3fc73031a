"""Tries the mutants of one module, in a copy of the checkout and in a process group of its own.

mutmut writes them all into the module, behind a switch, and trials.py runs the tests. mutmut has no option
for samples or more operators. This file adds them through its internals, so pyproject.toml pins its version.
"""

from __future__ import annotations

import ast
import contextlib
import json
import multiprocessing
import os
import re
import resource
import shutil
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import libcst as cst
import pytest
from mutmut.configuration import config
from mutmut.mutation import file_mutation
from mutmut.mutation.trampoline import set_mutant_under_test
from mutmut.mutation.trampoline_templates import mangle_function_name
from mutmut.utils.format_utils import get_mutant_name

from tests.mutants.operators import OPERATORS
from tests.mutants.selection import ROOT, Mutant, Selection, diagnostic_lines
from tests.mutants.trials import Planted, Trials

DATA_BYTES_MAX = 3 << 30  # a mutant may allocate in an endless loop
HARMLESS_DECORATORS = ("property", "contextmanager", "asynccontextmanager")
_HIDDEN = "# hidden from mutmut: "
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_VERDICTS = "verdicts.jsonl"
_LOG = "pytest.log"


class RunFailed(Exception):
    """Usually a test fails without any mutant. The text is the end of the output."""


def copy_checkout(root: Path, copy: Path) -> None:
    """Compiled modules are large and never mutated, so they are linked."""

    def copy_file(source: str, target: str) -> None:
        (os.symlink if source.endswith(".so") else shutil.copy2)(source, target)

    ignored = shutil.ignore_patterns(".*", "build", "dist", "corpus", "results", "*.c", "*-pytest-*.pyc")
    shutil.copytree(root, copy, ignore=ignored, copy_function=copy_file)


def run_module(
    copy: Path, module: str, tests: Sequence[str], selection: Selection, jobs: int, limit_s: float | None
) -> dict[Mutant, str]:
    """The verdict on each mutant that was tried within the limit: `killed`, `survived`, `no tests`, ...

    Raises:
        RunFailed: there are no verdicts.
    """
    source = (copy / module).read_text()
    with tempfile.TemporaryDirectory(prefix="mutmut-", ignore_cleanup_errors=True) as name:
        work = Path(name)
        (work / _VERDICTS).touch()
        process = multiprocessing.get_context("fork").Process(
            target=_try_mutants, args=(work, copy, module, tests, selection, jobs)
        )
        process.start()
        os.setpgid(process.pid, process.pid)
        try:
            process.join(limit_s)
            status = process.exitcode
        finally:
            with contextlib.suppress(ProcessLookupError):  # all of them have ended already
                os.killpg(process.pid, signal.SIGKILL)
            process.join()
            (copy / module).write_text(source)
        if status:
            raise RunFailed((work / _LOG).read_text(errors="replace")[-3000:])
        lines = (work / _VERDICTS).read_text().splitlines()
        return {Mutant(**fields): verdict for fields, verdict in map(json.loads, lines)}


def _try_mutants(
    work: Path, copy: Path, module: str, tests: Sequence[str], selection: Selection, jobs: int
) -> None:
    def judge(mutant: Mutant, verdict: str) -> None:
        with (work / _VERDICTS).open("a") as file:
            file.write(json.dumps([vars(mutant), verdict]) + "\n")

    os.chdir(copy)
    sys.path[:] = [str(copy), *(each for each in sys.path if Path(each).resolve() != ROOT)]
    with (work / _LOG).open("w") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    resource.setrlimit(resource.RLIMIT_DATA, (DATA_BYTES_MAX, DATA_BYTES_MAX))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    tempfile.tempdir = str(work)
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"  # a mutant may take a path for a URL of a store

    if planted := _plant(module, selection):
        set_mutant_under_test("")
        words = ["--rootdir=.", "-x", "-q", *tests, *config().pytest_add_cli_args]
        status = pytest.main(words, plugins=[Trials(copy / module, planted, jobs, judge)])
        sys.exit(0 if status == pytest.ExitCode.NO_TESTS_COLLECTED else int(status))


def _plant(module: str, selection: Selection) -> list[Planted]:
    """Writes the selected mutants into the module."""
    source = Path(module).read_text()
    file_mutation.mutation_operators = [*file_mutation.mutation_operators, *OPERATORS]
    tree, mutations, *ignored = file_mutation.create_mutations(module, _hide_decorators(source))
    chosen = _select(module, tree, mutations, selection)
    code = file_mutation.combine_mutations_to_source(tree, list(chosen.values()), *ignored).code
    # The function that switches gets its decorator back, and the copies that it calls do not.
    Path(module).write_text(re.sub(rf"{_HIDDEN}(?=.*\n(?!.*__mutmut_\w+\())", "", code))

    classes = {
        method: each.name.value
        for each in tree.body
        if isinstance(each, cst.ClassDef)
        for method in each.body.body
    }
    statements = [each for each in ast.walk(ast.parse(source)) if isinstance(each, ast.stmt)]
    counts: Counter[str] = Counter()
    planted = []
    for mutant, mutation in chosen.items():
        function = mutation.contained_by_top_level_function
        mangled = mangle_function_name(name=function.name.value, class_name=classes.get(function))
        counts[mangled] += 1
        key = get_mutant_name(Path(module), f"{mangled}__mutmut_{counts[mangled]}")

        around = [each for each in statements if each.lineno <= mutant.line <= each.end_lineno]
        def_line = next(each.lineno for each in around if isinstance(each, _FUNCTIONS))
        shift = 1 + code.count("\n", 0, code.index(f"def {mangled}__mutmut_orig")) - def_line
        planted.append(
            Planted(mutant, key, range(around[-1].lineno + shift, around[-1].end_lineno + shift + 1))
        )
    return planted


def _hide_decorators(source: str) -> str:
    """Turns the harmless ones into comments, because mutmut leaves decorated functions out."""
    lines = source.split("\n")
    for node in ast.walk(ast.parse(source)):
        match getattr(node, "decorator_list", None):
            case [ast.Name(name) as decorator] if name in HARMLESS_DECORATORS:
                lines[decorator.lineno - 1] = lines[decorator.lineno - 1].replace("@", f"{_HIDDEN}@", 1)
    return "\n".join(lines)


def _select(
    module: str, tree: cst.Module, mutations: Sequence[file_mutation.Mutation], selection: Selection
) -> dict[Mutant, file_mutation.Mutation]:
    diagnostic = diagnostic_lines(tree.code)
    counts: Counter[str] = Counter()
    chosen = {}
    for mutation in mutations:
        function, line = mutation.contained_by_top_level_function, mutation.source_span.start_line
        if not isinstance(function, cst.FunctionDef) or line in diagnostic:
            continue
        before, after = (_show(tree, node) for node in (mutation.original_node, mutation.mutated_node))
        name = f"{module}: {function.name.value}: {before} => {after}"
        counts[name] += 1
        mutant = Mutant(name if counts[name] == 1 else f"{name} #{counts[name]}", module, line)
        if selection.includes(mutant):
            chosen[mutant] = mutation
    return chosen


def _show(tree: cst.Module, node: cst.CSTNode) -> str:
    """One line of code, without the bodies of branches."""
    if isinstance(node, cst.If):
        return f"if {_show(tree, node.test)}"
    if isinstance(node, cst.Match):
        return " ".join(f"case {_show(tree, case.pattern)}" for case in node.cases)
    return " ".join(tree.code_for_node(node).split())
