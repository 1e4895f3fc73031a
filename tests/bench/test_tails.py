"""The time without a poll, at real servers and from a known histogram."""

import pytest

from bench import tails
from bench.harness.stretches import STEP_US, Stretches
from tests.support.peers import SYSTEM, needs


def stretches(counts_by_us: dict[int, int]) -> Stretches:
    counts = [counts_by_us.get(step * STEP_US, 0) for step in range(200)]
    return Stretches(tuple((count, count * step * STEP_US * 1000) for step, count in enumerate(counts)))


def test_only_long_stretches_count_as_time_without_a_poll():
    earlier = stretches({30: 1_000, 500: 1})
    assert stretches({30: 3_000, 90: 5, 100: 2, 500: 5}).since(earlier).long_ms == pytest.approx(2.2)


def test_a_wait_is_the_rest_of_the_stretch_that_a_request_meets():
    # In 1 ms of the second, more than 400 us are left of a stretch: in the first fifth of each long one.
    assert stretches({30: 2_000, 500: 10}).wait_us(0.001, 1) == 400
    assert stretches({500: 1}).wait_us(0.001, 1) == 0


@pytest.mark.oracle
@pytest.mark.long
@needs(SYSTEM)
def test_a_node_a_primary_and_redis_take_turns(tmp_path, monkeypatch):
    monkeypatch.setattr(tails, "TURN_S", 1)
    rows = tails.measure(list(tails.BESIDE), tmp_path, rounds=1, key_count=20_000)

    assert list(rows) == list(tails.BESIDE)
    assert all(list(row) == [tails.REDIS, "node", "primary"] for row in rows.values())
    for tail in rows["exporter"].values():
        assert 0 < tail.unpolled_ms < tail.cpu_ms
        assert 0 < tail.p99_us <= tail.p999_us


def test_a_wrong_option_is_refused(capsys):
    with pytest.raises(SystemExit):
        tails.main(["--rounds=0"])
    assert "at least 1" in capsys.readouterr().err
