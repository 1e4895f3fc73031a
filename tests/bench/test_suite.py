"""`grapevine bench all` and the page made from it, tiny."""

from __future__ import annotations

import json
import re
import shutil
import xml.etree.ElementTree
from pathlib import Path

import pytest

from bench import commands, compare, cores, exchanges, failover, results_page, slot_migration
from bench.commands import LIST
from bench.harness import plots
from bench.harness.load import Case, Sample
from bench.registry import DEFAULT_SECTIONS, SECTIONS
from bench.sections import Workspace, proxy_costs
from bench.suite import build_parser, main
from tests.support.peers import SYSTEM, needs


def test_every_section_has_a_part_of_the_page() -> None:
    assert [name for name, _, _ in results_page.PARTS] == [*SECTIONS]
    assert sum(section.about_s for section in DEFAULT_SECTIONS.values()) <= 4_200


def test_the_list_is_redis_benchmarks() -> None:
    assert len(LIST) == 20
    taken = {name: before for name, _, before in LIST if before}
    assert set(taken) == {"LPOP", "RPOP", "SPOP", "ZPOPMIN"} | {f"LRANGE_{n}" for n in (100, 300, 500, 600)}


def test_a_section_that_is_not_there_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as end:
        main(["nonsense"])
    assert end.value.code == 2
    assert "no section nonsense" in capsys.readouterr().err
    assert "a million keys" in build_parser().format_help()


def test_the_proxy_is_shown_beside_twemproxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    samples = [Sample(1_000, 50_000.0, 0.4, 1.0, 2.0, 12.0)]
    beside = [compare.Comparison(Case("get", 1, 1), {"grapevine": samples})]
    monkeypatch.setattr("bench.proxies.measure_proxies", lambda *_, quick: beside)
    figures = proxy_costs(Workspace(tmp_path, [], quick=True))
    assert any("GET" in line for line in results_page.proxies_part(figures)[0])


@pytest.mark.oracle
@needs(SYSTEM, "redis-benchmark", "cc")
@pytest.mark.long
def test_a_benchmark_run_becomes_the_results_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands, "LIST", [row for row in LIST if row[0] in ("GET", "LPOP", "XADD")])
    monkeypatch.setattr("bench.compare.FILL_ROUNDS", 1)
    monkeypatch.setattr("bench.compare.PILOT_REQUESTS", 1_000)
    # The sections that take longest even when quick are left out: their parts are tested alone.
    chosen = ["commands", "scripts", "pauses", "storm", "peers", "timing"]
    assert main([*chosen, "--quick", "--out", str(tmp_path / "out")]) == 0
    for name in chosen:
        data = json.loads((tmp_path / "out" / f"{name}.json").read_text())
        assert data["quick"]
        assert data["versions"]["redis"]
    assert results_page.main([str(tmp_path / "out"), "--page", str(tmp_path / "results.md")]) == 0
    page = (tmp_path / "results.md").read_text()
    for name, heading, _ in results_page.PARTS:
        assert (f"## {heading}" in page) == (name in chosen)
    assert page.count("a quick run, too noisy to quote") == len(chosen)
    for picture in (tmp_path / "results").glob("*.svg"):
        assert f"(results/{picture.name})" in page
        xml.etree.ElementTree.parse(picture)
    # Made again from what was kept: the same page.
    (tmp_path / "results.md").unlink()
    assert results_page.main(["--page", str(tmp_path / "results.md")]) == 0
    assert (tmp_path / "results.md").read_text() == page


def test_outages_are_shown_fault_by_fault() -> None:
    members = [failover.Idle("node-7000", 0.0051, 6.4, 39 << 20)]
    found = [
        failover.Outage(server, fault, 20, 66.4, 167.0, 41.6, 61_073, 12, 3, 0)
        for server in ("grapevine", "redis, node timeout 1 s")
        for fault in ("kill-primary", "freeze-primary")
    ]
    lines, pictures = results_page.outages_part(failover.as_json(1.85, members, found, found[:1]))
    assert pictures == {}
    assert "took 1.9 s" in lines[0]
    assert "0.5% of a core" in lines[0]
    rows = [line for line in lines if "-primary" in line]
    assert rows[0] == "| freeze-primary | grapevine | 20 | 0.07 | 0.17 | 0.04 | 0 of 61,073 |"
    assert [row.split(" | ")[1] for row in rows[:4]] == ["grapevine", "redis, node timeout 1 s"] * 2
    assert lines.index("### Across machines") < lines.index(rows[4], lines.index(rows[3]))


def test_moves_are_shown_and_plotted() -> None:
    found = [
        slot_migration.Move("grapevine", "CLUSTER MIGRATESLOTS", 2_000, 73_000, 29_870.0, 1.234, 18.0, 2.5),
        slot_migration.Move("redis", "redis-cli reshard", 5_461, 0, 0, 7.5),
    ]
    lines, pictures = results_page.moves_part(slot_migration.as_json(found))
    rows = [line for line in lines if line.startswith(("| CLUSTER", "| redis-cli"))]
    assert rows == [
        "| CLUSTER MIGRATESLOTS | grapevine | 2,000 | 73,000 | 29,870 | 1.23 | 18.0 |",
        "| redis-cli reshard | redis | 5,461 | 0 | - | 7.50 | - |",
    ]
    assert "30,000 writes/s" in pictures["moves-pause.svg"]
    for name, picture in pictures.items():
        assert f"(results/{name})" in "\n".join(lines)
        xml.etree.ElementTree.fromstring(picture)


def test_a_folder_without_figures_is_one_line(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert results_page.main([str(tmp_path), "--page", str(tmp_path / "page.md")]) == 1
    assert "no figures there" in capsys.readouterr().err


def test_the_page_is_what_the_kept_figures_say(tmp_path: Path) -> None:
    shutil.copytree(results_page.KEPT, tmp_path / "results")
    assert results_page.main(["--page", str(tmp_path / "results.md")]) == 0
    assert (tmp_path / "results.md").read_text() == results_page.PAGE.read_text()


def test_the_readme_is_what_the_kept_figures_say() -> None:
    readme = results_page.README.read_text()
    assert "| SET, 50 clients |" in readme
    assert results_page.with_figures(readme.replace("| SET, 50 clients", "|"), results_page.KEPT) == readme


def test_each_cpu_time_in_the_readme_names_its_number_of_clients() -> None:
    table = results_page.README.read_text().partition(results_page.BEGIN)[2].partition(results_page.END)[0]
    rows = [row for row in table.splitlines() if row.startswith("| CPU time |")]
    assert rows
    assert [row for row in rows if not re.search(r", \d+ clients?\b", row)] == []


def test_an_exchange_that_two_sections_measure_has_one_row_on_the_page() -> None:
    rows = [line.split("|")[1].strip() for line in results_page.PAGE.read_text().splitlines() if "|" in line]
    in_cores = {"get": "get-1"} | {name: name for name in exchanges.TITLES if name in cores.ROWS}
    for name, other in in_cores.items():
        titles = {exchanges.TITLES[name], cores.ROWS[other].title}
        assert sum(row in titles for row in rows) == 1, name


def test_bars_are_as_long_as_their_figures() -> None:
    picture = plots.bars("A < B", [("one", {"x": 10.0, "y": 5.0}), ("two", {"x": 0.0})])
    root = xml.etree.ElementTree.fromstring(picture)
    bars = [rect for rect in root.iter() if rect.get("x") == str(plots.LABEL_WIDTH)]
    widths = [float(rect.get("width", "")) for rect in bars]
    assert widths[0] == pytest.approx(2 * widths[1], abs=0.2)
    assert widths[2] == 0
    assert "A &lt; B" in picture


def test_lines_rise_by_decades() -> None:
    picture = plots.lines("t", ["50", "99", "100"], {"a": [1.0, 10.0, 100.0]}, "us", marks={1: "now"})
    assert ">now</text>" in picture
    root = xml.etree.ElementTree.fromstring(picture)
    path = next(each.get("d", "") for each in root.iter() if each.get("stroke") == plots.color("a", 0))
    heights = [float(pair.split()[1]) for pair in path.lstrip("M").split("L")]
    assert heights[0] - heights[1] == pytest.approx(heights[1] - heights[2])
