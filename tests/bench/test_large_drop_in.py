"""The routine of a large drop-in, tiny."""

import json

import pytest

from bench import large_drop_in, results_page


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.oracle
def test_the_whole_routine_keeps_all_keys_and_becomes_a_part_of_the_page(tmp_path):
    assert large_drop_in.main(["--keys", "3500", "--out", str(tmp_path)]) == 0

    data = json.loads((tmp_path / "large.json").read_text())
    assert tuple(data["grapevine"]) == large_drop_in.STEPS
    assert set(data["redis"]) == {"take-over", "stop", "start", "backup", "flush"}

    assert results_page.main([str(tmp_path), "--page", str(tmp_path / "results.md")]) == 0
    page = (tmp_path / "results.md").read_text()
    assert all(f"| {step} | " in page for step in large_drop_in.STEPS)
