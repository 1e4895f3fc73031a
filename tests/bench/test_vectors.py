"""`grapevine bench vectors`, tiny."""

import json
from pathlib import Path

import pytest

from bench.vectors import main


@pytest.mark.slow
@pytest.mark.long
def test_each_index_is_measured_at_the_required_recall(tmp_path: Path) -> None:
    pytest.importorskip("numpy")
    out, names = tmp_path / "vectors.json", ["vsim", "ft", "index"]
    assert main([*names, "--count", "300", "--seconds", "0.1", "--out", str(out)]) == 0
    results = json.loads(out.read_text())
    assert [each["name"] for each in results["indexes"] if each["recall"] >= 0.95] == names
    assert {each["name"] for each in results["waits"] if each["longest_ms"] > 0} == {"vsim", "ft"}
