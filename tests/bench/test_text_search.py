"""`grapevine bench text`, tiny."""

import json
from pathlib import Path

import pytest

from bench.text_search import main


@pytest.mark.extended
def test_the_ranking_is_timed_and_equals_an_exact_computation(tmp_path: Path) -> None:
    pytest.importorskip("numpy")
    out = tmp_path / "text.json"
    assert main(["--count", "2000", "--queries", "5", "--out", str(out)]) == 0
    ours = json.loads(out.read_text())["engines"]["grapevine"]
    assert (ours["wrong answers"], ours["index, MB"] > 0) == (0, True)
