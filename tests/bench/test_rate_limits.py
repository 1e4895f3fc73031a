"""The benchmark of rate limits, tiny."""

import pytest

from bench import rate_limits


@pytest.mark.long
def test_a_limited_flood_is_measured_on_both_routes(tmp_path, monkeypatch):
    monkeypatch.setattr(rate_limits, "FLOODS", rate_limits.FLOODS[:2])
    monkeypatch.setattr(rate_limits, "PHASE_S", 0.3)
    rows = rate_limits.measure(tmp_path, 1)
    assert all(0 < row["per_s"][0] < 5 * rate_limits.LIMIT_PER_S for row in rows[1::2])
    assert sum(line.endswith("| 1.00 |") for line in rate_limits.page_lines({"rows": rows})) >= 2
