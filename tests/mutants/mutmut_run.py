"""Runs mutmut on one module, in a copy of the checkout and in a process group of its own.

mutmut has no option for samples, more operators or timeouts that allow for load. This file adds them through
its internals, so pyproject.toml pins its version.
"""

from __future__ import annotations

import contextlib
import json
import multiprocessing
import os
import resource
import shutil
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import libcst as cst
from mutmut.__main__ import cli
from mutmut.configuration import config
from mutmut.mutation import file_mutation
from mutmut.mutation.trampoline_templates import mangle_function_name
from mutmut.runners.harness import PytestRunner
from mutmut.state import state
from mutmut.stats import status_by_exit_code
from mutmut.utils.format_utils import get_mutant_name

from tests.mutants.operators import OPERATORS
from tests.mutants.selection import Mutant, Selection, diagnostic_lines

DATA_BYTES_MAX = 3 << 30  # a mutant may allocate in an endless loop
HANG_FACTOR, HANG_EXTRA_S = 2, 2  # a mutant hangs after this multiple of its tests' time, plus this
_TIMEOUT_STATUS = 36  # mutmut's
_INDEX = "mutants.json"
_LOG = "mutmut.log"


class RunFailed(Exception):
    """mutmut gave up, usually because a test fails without any mutant. The text is the end of its output."""


def copy_checkout(root: Path, copy: Path) -> None:
    """Compiled modules are large and never mutated, so they are linked."""

    def copy_file(source: str, target: str) -> None:
        (os.symlink if source.endswith(".so") else shutil.copy2)(source, target)

    ignored = shutil.ignore_patterns(".*", "build", "dist", "corpus", "results", "*.c", "*-pytest-*.pyc")
    shutil.copytree(root, copy, ignore=ignored, copy_function=copy_file)


def run_module(
    copy: Path, module: str, tests: Sequence[str], selection: Selection, jobs: int, limit_s: float | None
) -> dict[Mutant, str]:
    """mutmut's verdict on each mutant that was tried within the limit: `killed`, `survived`, `no tests`, ...

    Raises:
        RunFailed: there are no verdicts.
    """
    with tempfile.TemporaryDirectory(prefix="mutmut-", ignore_cleanup_errors=True) as name:
        work = Path(name)
        (work / module).parent.mkdir(parents=True, exist_ok=True)
        for file in (module, "pyproject.toml"):
            shutil.copy2(copy / file, work / file)
        process = multiprocessing.get_context("fork").Process(
            target=_run_mutmut, args=(work, copy, module, tests, selection, jobs)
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
            shutil.copy2(work / module, copy / module)
        index = _take_json(work / _INDEX)
        codes = (_take_json(copy / f"{module}.meta") or {}).get("exit_code_by_key", {})
        stats = _take_json(copy / "mutmut-stats.json")
        if status and index != {}:
            output = (work / _LOG).read_text(errors="replace")
            if stats or "could not find any test case for any mutant" not in output:
                raise RunFailed(output[-3000:])
            return {Mutant(**each): "no tests" for each in index.values()}
        return {
            Mutant(**index[key]): status_by_exit_code[code] for key, code in codes.items() if code is not None
        }


def _take_json(file: Path) -> dict | None:
    """Reads and deletes a file; None if the run was stopped before it was complete."""
    try:
        return json.loads(file.read_text())
    except (FileNotFoundError, ValueError):
        return None
    finally:
        file.unlink(missing_ok=True)


def _run_mutmut(
    work: Path, copy: Path, module: str, tests: Sequence[str], selection: Selection, jobs: int
) -> None:
    os.chdir(work)
    with (work / _LOG).open("w") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    resource.setrlimit(resource.RLIMIT_DATA, (DATA_BYTES_MAX, DATA_BYTES_MAX))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    multiprocessing.set_start_method("fork", force=True)  # mutmut's workers must inherit the hooks below
    tempfile.tempdir = str(work)
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # pytest starts once for each mutant
    settings = config()
    settings.mutants_dir, settings.also_copy = copy, []
    settings.source_paths, settings.resolved_mutated_source_paths = [Path(module)], [copy / module]
    settings.pytest_add_cli_args_test_selection = list(tests)
    create_all = file_mutation.create_mutations

    def create_selected(filename: str, source: str, *more: object) -> tuple:
        tree, mutations, *rest = create_all(filename, source, *more)
        chosen, index = _select(module, tree, mutations, selection)
        (work / _INDEX).write_text(json.dumps(index))
        if not chosen:
            raise SystemExit("no mutants are selected")
        return tree, chosen, *rest

    file_mutation.mutation_operators = [*file_mutation.mutation_operators, *OPERATORS]
    file_mutation.create_mutations = create_selected
    _stop_hanging_mutants()
    cli(["run", "--max-children", str(jobs)])


def _stop_hanging_mutants() -> None:
    """Waiting for a processor is not hanging: on a busy machine, survivors would count as killed."""
    run_tests = PytestRunner.run_tests

    def run_limited(self: PytestRunner, *, mutant_name: str | None, tests: Sequence[str]) -> int:
        if mutant_name is not None:
            usual_s = sum(state().duration_by_test[test] for test in tests)
            end_s = _own_time_s() + HANG_FACTOR * usual_s + HANG_EXTRA_S
            signal.signal(signal.SIGALRM, lambda *_: _own_time_s() > end_s and os._exit(_TIMEOUT_STATUS))
            signal.setitimer(signal.ITIMER_REAL, HANG_EXTRA_S, 0.25)
        return run_tests(self, mutant_name=mutant_name, tests=tests)

    PytestRunner.run_tests = run_limited


def _own_time_s() -> float:
    """A clock that stops while this process waits for a processor, if the kernel counts that."""
    now_s, file = time.monotonic(), Path("/proc/self/schedstat")
    return now_s - (int(file.read_text().split()[1]) / 1e9 if file.exists() else 0)


def _select(
    module: str, tree: cst.Module, mutations: Sequence[file_mutation.Mutation], selection: Selection
) -> tuple[list[file_mutation.Mutation], dict[str, dict]]:
    """The selected mutations, and their descriptions by the key that mutmut will give them."""
    classes = {
        method: each.name.value
        for each in tree.body
        if isinstance(each, cst.ClassDef)
        for method in each.body.body
    }
    diagnostic = diagnostic_lines(tree.code)
    counts: Counter[str] = Counter()
    chosen, index = [], {}
    for mutation in mutations:
        function, line = mutation.contained_by_top_level_function, mutation.source_span.start_line
        if not isinstance(function, cst.FunctionDef) or line in diagnostic:
            continue
        before, after = (_show(tree, node) for node in (mutation.original_node, mutation.mutated_node))
        name = f"{module}: {function.name.value}: {before} => {after}"
        counts[name] += 1
        mutant = Mutant(name if counts[name] == 1 else f"{name} #{counts[name]}", module, line)
        if selection.includes(mutant):
            mangled = mangle_function_name(name=function.name.value, class_name=classes.get(function))
            counts[mangled] += 1
            index[get_mutant_name(Path(module), f"{mangled}__mutmut_{counts[mangled]}")] = vars(mutant)
            chosen.append(mutation)
    return chosen, index


def _show(tree: cst.Module, node: cst.CSTNode) -> str:
    """One line of code, without the bodies of branches."""
    if isinstance(node, cst.If):
        return f"if {_show(tree, node.test)}"
    if isinstance(node, cst.Match):
        return " ".join(f"case {_show(tree, case.pattern)}" for case in node.cases)
    return " ".join(tree.code_for_node(node).split())
