"""A small run of the forecast's benchmark on a real cluster."""

import json
from pathlib import Path

import pytest

from bench.forecast import main


@pytest.mark.slow
@pytest.mark.long
def test_the_forecast_of_a_cluster_is_near_its_real_runs(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("bench.forecast.MIX_READS_PER_S", 10**6)  # the mix runs, and is not judged
    assert main(["--requests", "40000", "--json", str(tmp_path / "figures.json")]) == 0
    row = json.loads((tmp_path / "figures.json").read_text())["hit_ratios"]["Zipf 0.9"]
    assert row["real 200"] - row["real 50"] > 0.1
    for percent in (50, 200):
        assert row[f"forecast {percent}"] == pytest.approx(row[f"real {percent}"], abs=0.04)
