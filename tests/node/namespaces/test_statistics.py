"""The figures of NAMESPACE STATS and INFO, and their sums over shards."""

import pytest

from node.namespaces.statistics import COUNTERS, namespace_fields, statistics, summed, unprotected_bytes
from tests.support.in_process import start_node
from tests.support.oracle import Ours


def run(node, *lines):
    for line in lines:
        node.value(*line.encode().split())


def test_without_namespaces_default_has_the_figures_of_the_node():
    node = Ours()
    assert set(statistics(node.engine)["default"].values()) == {0}
    run(node, "SET a x", "SET b x", "INCR a", "GET a", "GET c", "GET c")
    node.engine.errors_by_code[b"OOM"] = 1
    node.engine.event_counts["memcached_refusals"] += 2
    figures = statistics(node.engine)["default"]
    assert figures.pop("bytes") == node.engine.keyspace.memory()["used_bytes"]
    assert figures == {
        "keys": 2, "hits": 1, "misses": 2, "writes": 2, "evictions": 0, "expirations": 0, "refusals": 3,
        "maxmemory": 0, "counting": 0,
    }  # fmt: skip
    run(node, "DEL a b")
    assert statistics(node.engine)["default"]["bytes"] == 0
    assert (unprotected_bytes(node.engine), list(namespace_fields(node.engine))) == (None, [])


def test_unprotected_bytes_are_those_outside_namespaces_that_may_not_evict(tmp_path):
    node = Ours(f"dir={tmp_path}", "namespace=cache PREFIX c:")
    run(node, "SET c:1 v", "SET other v")
    assert unprotected_bytes(node.engine) is None
    run(node, "NAMESPACE SET jobs PREFIX j: EVICT no", "SET j:1 v")
    found = statistics(node.engine)
    assert [name for name, line in namespace_fields(node.engine) if ",evict=yes" not in line] == [
        "namespace_jobs"
    ]
    assert unprotected_bytes(node.engine) == found["cache"]["bytes"] + found["default"]["bytes"] > 0
    run(node, "MSET " + " ".join(f"{number} v" for number in range(30_000)), "NAMESPACE SET more PREFIX 1")
    assert (statistics(node.engine)["more"]["counting"], unprotected_bytes(node.engine)) == (1, None)


async def test_a_namespace_is_whole_if_all_its_keys_are_in_whole_databases(nursery, tmp_path):
    lines = ("queue DB 1", "spread DB 2 PREFIX {db1}:", "zero DB 0", "mixed PREFIX {db3}:a PREFIX b")
    settings = ("cluster-enabled=yes", "spread-databases=0 2", *(f"namespace={line}" for line in lines))
    node, _ = await start_node(nursery, tmp_path, "spread-databases-limit=16", *settings)
    assert [name for name, figures in statistics(node.engine).items() if figures.get("whole") == 1] == [
        "queue"
    ]
    assert [name for name, line in namespace_fields(node.engine) if ",whole=1" in line] == ["namespace_queue"]


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ({"maxmemory": 5}, {"maxmemory": 7}, {"maxmemory": 12}),
        ({"maxmemory": 5}, {"counting": 1}, {"counting": 1}),
        ({"maxmemory": 5, "whole": 1}, {"maxmemory": 7}, {"maxmemory": 7, "whole": 1}),
    ],
)
def test_sums_over_shards(first, second, expected):
    def figures(count):
        return dict.fromkeys(("keys", "bytes", *COUNTERS), count) | {"maxmemory": 0, "counting": 0}

    assert summed([figures(1) | first, figures(2) | second]) == figures(3) | expected
