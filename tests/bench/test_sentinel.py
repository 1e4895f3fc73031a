"""A drop-in beside Redis with Sentinel: the outcomes that the comparison claims, and their table."""

import json

import pytest

from bench import results_page, suite
from bench.sentinel_table import DROP_IN, TITLES, Fault, Trial, cell


def trial(gap_s, lost=0, *, is_healed=True):
    return Trial(DROP_IN, Fault.KILLED.value, gap_s, 100, 0, lost, is_healed)


def test_a_cell_hides_no_bad_round():
    down = trial(None, None, is_healed=False)

    assert cell([trial(0.1), trial(0.2), trial(9.0)]) == "0.2"
    assert cell([trial(1.0), trial(1.0, lost=2_000), trial(1.0)]) == "1.0; 2,000 lost"
    assert cell([trial(1.0), trial(1.0, is_healed=False)]) == "1.0; no replica"
    assert cell([trial(1.0), down]) == "1.0; down in 1 of 2"
    assert cell([down, down]) == "down"


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.oracle
@pytest.mark.failure_detection
def test_a_drop_in_heals_after_more_faults_than_sentinel(tmp_path):
    assert suite.main(["sentinel", "--quick", "--out", str(tmp_path)]) == 0

    data = json.loads((tmp_path / "sentinel.json").read_text())
    trials = [Trial(**each) for each in data["trials"]]
    ours = {Fault(each.fault): each for each in trials if each.setup == DROP_IN}
    theirs = {Fault(each.fault): each for each in trials if each.setup != DROP_IN}

    # Replication is asynchronous, so a kill may take the write that was under way.
    assert [fault for fault in Fault if ours[fault].gap_s is None or ours[fault].lost > 1] == []
    # As in Redis, a node with a corrupt AOF waits for its owner.
    assert [fault for fault in Fault if not ours[fault].is_healed] == [Fault.DAMAGED]

    assert theirs[Fault.KILLED].is_healed
    assert theirs[Fault.EMPTIED].lost >= data["keys"]
    assert theirs[Fault.MOVED].gap_s is None
    assert not theirs[Fault.DAMAGED].is_healed

    assert results_page.main([str(tmp_path), "--page", str(tmp_path / "results.md")]) == 0
    page = (tmp_path / "results.md").read_text()
    assert all(f"| {title} | " in page for title in TITLES.values())
