"""`grapevine bench NAME` starts every benchmark."""

import sys
from pathlib import Path

import pytest

from bench import registry
from bench.registry import BENCHMARKS, main

# `python -m` runs these too, but they measure nothing, or only on behalf of another module.
NO_BENCHMARKS = {"results", "results_page", "timing"}


@pytest.mark.parametrize("name", BENCHMARKS)
def test_each_benchmark_has_help(name, capsys, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])
    with pytest.raises(SystemExit) as ended:
        main([name, "--help"])
    assert ended.value.code == 0
    assert (
        f"usage: grapevine bench {name if BENCHMARKS[name].module else 'all'} "
        in capsys.readouterr().out.replace("\n", " ")
    )


def test_every_program_is_registered():
    programs = [
        path
        for path in (registry.ROOT / "bench").glob("*.py")
        if '__name__ == "__main__"' in path.read_text()
    ]
    programs += [
        path for path in (registry.ROOT / "tests").rglob("*figures.py") if not path.name.startswith("test_")
    ]
    modules = {
        ".".join(path.relative_to(registry.ROOT).with_suffix("").parts)
        for path in programs
        if path.stem not in NO_BENCHMARKS
    }
    assert modules == {each.module for each in BENCHMARKS.values()} - {""}


def test_what_cannot_run_is_refused_in_one_line(capsys, monkeypatch, tmp_path: Path):
    monkeypatch.setattr(registry, "ROOT", tmp_path)
    assert (main(["fastest"]), main(["kubernetes"])) == (2, 2)
    unknown, installed = capsys.readouterr().err.splitlines()
    assert "unknown benchmark fastest" in unknown
    assert "only in a checkout" in installed
