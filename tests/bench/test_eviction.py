"""The hit ratio benchmark: its trace files, and a small run on a real full cluster."""

import gzip
import lzma
import struct
from pathlib import Path

import pytest

from bench.eviction import Case, compare_shapes, main
from bench.harness.traces import exact_lru_ratio, read_trace, zipf_trace

KEYS = [7, 2**31, 7, 9, 2**31]


@pytest.mark.parametrize(
    ("name", "form", "data"),
    [
        ("t.txt", "", b"a\nb\r\n\na\nc\nb\n"),
        ("t.trace.xz", ":int32", lzma.compress(struct.pack(">5I", *KEYS))),
        ("t.gz", ":int64", gzip.compress(struct.pack(">5Q", *KEYS))),
    ],
    ids=["text", "int32", "int64"],
)
def test_each_format_gives_the_same_trace(tmp_path: Path, name: str, form: str, data: bytes) -> None:
    (tmp_path / name).write_bytes(data)
    trace = read_trace(f"{tmp_path / name}{form}", 4)
    assert (trace.name, trace.requests, trace.object_count) == ("t", [0, 1, 0, 2], 3)
    assert (exact_lru_ratio(trace, 1), exact_lru_ratio(trace, 2)) == (0, 0.25)


@pytest.mark.parametrize(
    ("word", "said"),
    [("none", "No such file"), ("odd:int32", "as int32"), ("odd", "is not text"), ("empty", "no requests")],
)
def test_a_bad_trace_starts_nothing(tmp_path: Path, capsys, word: str, said: str) -> None:
    (tmp_path / "odd").write_bytes(b"\0\0\0\1\0")
    (tmp_path / "empty").touch()
    assert main([f"{tmp_path}/{word}"]) == 1
    assert said in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.long
def test_real_clusters_hit_within_one_point_of_one_node(tmp_path: Path) -> None:
    (row,) = compare_shapes(tmp_path, [Case(zipf_trace(40_000, seed=1), 5)]).values()
    assert row["one node"] > 0.5
    assert row == pytest.approx(dict.fromkeys(row, row["one node"]), abs=0.01)
