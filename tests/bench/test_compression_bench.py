"""The benchmark of compression, at a small size."""

import pytest

from bench.compression import Entrant, Plan, keys_held, main, pauses, replay
from bench.eviction import DEFAULT_POLICY, our_cache
from bench.harness.traces import zipf_trace
from bench.harness.values import read_values, string
from client.resp import encode_command
from tests.support.records import record


def test_a_file_without_records_starts_nothing(tmp_path, capsys):
    (tmp_path / "empty").touch()
    assert main([str(tmp_path / "empty")]) == 1
    assert "has no records" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("form", "text", "commands"),
    [
        ("", b"one\n", ["SET k one"]),
        ("hashes:", b'{"a": "b", "c": [1]}', ["HSET k a b c [1]"]),
        ("json:", b'{"a":1}', ['JSON.SET k $ {"a":1}']),
        (
            "commands:",
            encode_command("HSET", "old", "a", "b") + encode_command("EXPIRE", "old", 9),
            ["HSET kkk a b", "EXPIRE kkk 9"],
        ),
    ],
)
def test_a_source_becomes_writes_to_other_keys(tmp_path, form, text, commands):
    (tmp_path / "file").write_bytes(text)
    _, [value] = read_values(f"{form}{tmp_path / 'file'}")
    assert value.writes(value.padded(b"k")) == [encode_command(*each.split()) for each in commands]


@pytest.mark.slow
@pytest.mark.long
def test_it_finds_more_keys_and_more_hits_as_advised(tmp_path):
    records, trace = list(map(record, range(6_000))), zipf_trace(20_000, seed=1)
    values = list(map(string, records))
    with our_cache(tmp_path / "off", 0) as off, our_cache(tmp_path / "on", 0) as cache:
        held = keys_held(off, cache, values, 1 << 20)
        plain, compressed = (
            replay([Entrant(each, cache, DEFAULT_POLICY, each)], trace, records)[each]
            for each in ("no", "yes")
        )
    assert held["keys"] > 2
    assert held["advised factor"] == pytest.approx(held["keys"], rel=0.15)
    assert compressed["hits"] > plain["hits"] + 0.03
    [(_, longest)] = pauses(Plan({"records": values}, [], [], 3 << 20))
    assert min(longest.values()) > 0
