"""The benchmark of compression, at a small size."""

import pytest

from bench.compression import Entrant, keys_held, main, pauses, replay
from bench.eviction import DEFAULT_POLICY, our_cache
from bench.harness.traces import zipf_trace
from tests.support.records import record


def test_a_file_without_records_starts_nothing(tmp_path, capsys):
    (tmp_path / "empty").touch()
    assert main([str(tmp_path / "empty")]) == 1
    assert "has no records" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.long
def test_it_finds_more_keys_and_more_hits_as_advised(tmp_path):
    records, trace = list(map(record, range(6_000))), zipf_trace(20_000, seed=1)
    with our_cache(tmp_path, 0) as cache:
        held = keys_held(cache, records, 1 << 20)
        plain, compressed = (
            replay([Entrant(each, cache, DEFAULT_POLICY, each)], trace, records)[each]
            for each in ("no", "yes")
        )
    assert held["keys"] > 2
    assert held["advised factor"] == pytest.approx(held["keys"], rel=0.15)
    assert compressed["hits"] > plain["hits"] + 0.03
    assert min(pauses([records], 1 << 20).values()) > 0
