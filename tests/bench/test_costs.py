"""The benchmarks of processor time run from end to end, with next to no load."""

import json
import sys
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from bench import readme_table, shape_tables
from bench.failover import FAST_REDIS
from bench.harness.mixes import APPLICATIONS, MIXES
from bench.harness.servers import grapevine_kind
from bench.registry import main
from bench.shape_rows import PUBLISHED, Cost, kept_costs, select
from bench.shapes import save
from tests.support.peers import SYSTEM, needs

pytestmark = needs(SYSTEM, "redis-benchmark")


def costs(output: str) -> dict[str, list[float]]:
    rows = [line.split(" | ") for line in output.splitlines()[1:] if " | " in line]
    return {name: [float(each.rstrip("?")) for each in figures] for name, *figures in rows}


@pytest.mark.extended
def test_short_connections_log_in_and_resume_their_tls_session(capsys):
    assert main(["short_connections", "--count", "3", "--rounds", "1", "hello", "tls-resumed"]) == 0
    found = costs(capsys.readouterr().out)
    assert found.keys() == {"hello", "tls-resumed"}
    assert all(figures[0] > 0 for figures in found.values())


def measured(directory: Path, *words: str, status: int = 0) -> dict[str, Cost]:
    assert main(["shapes", "--seconds", "0.01", "--rounds", "2", "--out", str(directory), *words]) == status
    return {
        each["name"]: Cost(**each) for each in json.loads((directory / "shapes.json").read_text())["costs"]
    }


@pytest.mark.long
def test_the_production_shape_runs_on_every_server(tmp_path):
    also = str(Path(sys.executable).with_name("grapevine"))
    found = measured(tmp_path, "--also", also, "--loads", "one,half", "production")
    assert found.keys() == {"production/set/one", "production/set/half"}
    for cost in found.values():
        assert cost.cpu_us.keys() >= {"grapevine", "redis", "grapevine-other"}
        assert all(
            min(rounds) > 0 and cost.openssl[name][0].isdigit() for name, rounds in cost.cpu_us.items()
        )


@pytest.mark.long
def test_every_shard_evicts_and_a_peer_without_json_is_named(tmp_path):
    sets, documents = measured(tmp_path, "shard/set/pipelined", "shard/json/fifty").values()
    assert min(sets.evictions.values()) > 0
    assert documents.absent["redis"] == "no JSON"
    assert documents.hit_ratio["grapevine"] > 0.5


@pytest.mark.extended
def test_a_node_answers_every_mix_and_both_clients(tmp_path, monkeypatch):
    monkeypatch.setattr("bench.harness.mixes.DRAWS", 1_000)
    for name, mix in MIXES.items():
        monkeypatch.setitem(MIXES, name, replace(mix, held=100))
    rows = [f"bare/{name}/batch" for name in APPLICATIONS]
    rows += ["bare/connect/one", "bare/info/one/redis-benchmark"]
    found = measured(tmp_path, "--alone", *rows)
    assert [*found] == rows
    assert all(min(cost.cpu_us["grapevine"]) > 0 for cost in found.values())


@pytest.mark.extended
def test_an_error_reply_fails_its_row_and_the_run(tmp_path, monkeypatch, capsys):
    nested = ["EVAL", "return {1, {'a', redis.error_reply('MOVED 1 elsewhere')}, 2}", "0"]
    for name, words in (("get", nested), ("set", ["INCR", "KEY"])):
        monkeypatch.setitem(
            MIXES, name, replace(MIXES[name], held=1, shares=[(100, lambda _, words=words: words)])
        )
    rows = "bare/get/one", "bare/set/one/redis-benchmark", "bare/wait/one"
    found = measured(tmp_path, "--alone", *rows, status=1)
    assert [bool(found[row].cpu_us) for row in rows] == [False, False, True]
    said = capsys.readouterr().err
    assert "MOVED 1 elsewhere" in said
    assert "not an integer" in said


def test_rows_are_chosen_by_shape_name_or_pattern():
    assert select([]) == [*PUBLISHED]
    rows = select(["aof", "shard/lim*", "aof/get/half"], ["one"])
    assert [row.name for row in rows] == [
        "aof/set/one",
        "aof/get/half",
        "shard/limiter/fifty",
        "shard/limiter/pipelined",
    ]
    for wrong in ("fast", "bare/set/slow", "shard/set/one/redis-benchmark", "bare/connect/half"):
        with pytest.raises(ValueError, match=wrong):
            select([wrong])


def test_the_tables_show_losses_and_what_is_not_known():
    found = [
        Cost("shard/set/fifty", "", {"grapevine": [1, 1], "redis": [2, 2]}),
        Cost("shard/set/pipelined", "", absent={"grapevine": "failed: a reason"}),
        Cost("shard/json/fifty", "", {"grapevine": [3]}, absent={"redis": "no JSON"}),
        Cost("bare/info/one", "", {"grapevine": [1], "redis": [2]}),
        Cost("bare/info/one/redis-benchmark", "", {"grapevine": [3], "redis": [2]}),
    ]
    data = {"costs": [*map(asdict, found)], "versions": {"redis": "8"}, "machine": {"cpu": "", "cores": 2}}
    lines = shape_tables.page_lines(data)
    assert {
        "| SET 256 B | 50 | 0.50 (0.50-0.50) | - | - |",
        "| SET 256 B | 50, pipeline 16 | failed | - | - |",
        "| INFO on a bare node | 1 | 0.50? | **1.50?** | - |",
    } <= set(lines)
    assert "| 3.0 us; no JSON in this build of Redis |" in "".join(lines)


def test_a_low_rate_keeps_two_digits():
    rates = {"grapevine": 412, "redis": 388, "valkey": 1_020}
    cost = Cost("tls/connect/one", "", {"grapevine": [1], "redis": [1]}, rates)
    assert "| 0.41/0.39/1.02 |" in "".join(shape_tables.page_lines({"costs": [asdict(cost)], "versions": {}}))


def test_a_row_keeps_its_version_when_another_is_measured_again(tmp_path):
    path, ours = tmp_path / "shapes.json", grapevine_kind()
    old, new = (Cost(f"shard/{mix}/fifty", "", {"grapevine": [1], "redis": [2]}) for mix in ("set", "get"))
    path.write_text(json.dumps({"versions": {"grapevine": "0.8.0"}, "costs": [asdict(old), asdict(new)]}))
    save(path, new, [ours])
    data = json.loads(path.read_text())
    assert [cost.version for cost in kept_costs(data)] == ["0.8.0", ours.version]
    assert "| SET 256 B | 50 | 0.50? | - | - | 0.8.0 |" in shape_tables.page_lines(data)


def readme_sections():
    costs = [asdict(Cost(name, "", {"grapevine": [1.38], "redis": [1]})) for name in readme_table.SHAPES]
    sizes = {"grapevine": 120, "redis": 200, "valkey": 150}
    gaps_ms = {"grapevine": 132, FAST_REDIS: 2640}
    outages = {
        part: [
            {"fault": fault, "server": server, "gap_worst_ms": gap_ms}
            for fault in faults
            for server, gap_ms in gaps_ms.items()
        ]
        for part, faults in readme_table.OUTAGES.items()
    }
    return {
        "shapes": {"costs": costs, "versions": {}},
        "cores": {"rows": {name: {"ratios": {"both": {"value": 2.04}}} for name in readme_table.CORES}},
        "exchanges": {"rows": {"celery": {"ratios": {"both": {"value": 3.59}}}}},
        "memory": {"slopes": [{"shape": name, "bytes": sizes} for name in readme_table.MEMORY]},
        "outages": outages,
    }


def test_the_readme_has_plain_ratios():
    assert {
        "| CPU time | GET, 50 clients | 1.4 |",
        "| CPU time | GET through the proxy, 50 clients | 2.0 |",
        "| CPU time | a Celery job through the proxy, 2 clients | 3.6 |",
        "| memory | a hash of five small fields (120 bytes with its key) | 0.8 |",
        "| outage | writes after a primary is killed, on one machine (0.13 s) | 0.05 |",
    } <= set(readme_table.lines(readme_sections()))


@pytest.mark.parametrize(
    ("section", "rows", "first"),
    [
        ("shapes", "costs", "shard/get/fifty"),
        ("cores", "rows", "get-50"),
        ("exchanges", "rows", "celery"),
        ("memory", "slopes", "hash of 5 small fields"),
        ("outages", "outages", "kill-primary"),
        ("outages", "across_machines", "kill-primary"),
    ],
)
def test_the_readme_leaves_out_no_row(section, rows, first):
    sections = readme_sections()
    sections[section][rows].clear()

    with pytest.raises(ValueError, match=f"{first} of grapevine bench {section}"):
        readme_table.lines(sections)
