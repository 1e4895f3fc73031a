"""The soak test: its verdict on made-up series, and one short run."""

import json
import re
from xml.etree import ElementTree

import pytest

from chaos.soak.cli import report_errors
from chaos.soak.verdict import DISK, MEASURES, find_trends
from chaos.workloads.history import Outcomes
from client.connection import WriteOutcome
from tests.cluster.local import grapevine


def grows(measure, values):
    (trend,) = find_trends({measure.name: {"node": values}})
    return trend.grows


@pytest.mark.parametrize("measure", MEASURES, ids=lambda measure: measure.name)
def test_a_leak_grows_and_a_filling_cache_does_not(measure):
    assert grows(measure, [measure.slack * 1.2**at for at in range(30)])
    assert not grows(measure, [min(at, 9) * 1000 for at in range(30)])
    assert not grows(measure, [100] * 28 + [100_000, 100])


def test_a_log_may_grow_between_rewrites():
    assert not grows(DISK, [20 + at % 7 * 10 for at in range(30)])
    assert grows(DISK, [20 + at % 7 * 10 + at * 5 for at in range(30)])


def test_a_busy_kind_of_client_does_not_hide_a_failing_one():
    outcomes = {"writes": Outcomes(), "scrapes": Outcomes()}
    outcomes["writes"].acknowledged, outcomes["scrapes"].acknowledged = 1000, 4
    for each in outcomes.values():
        each.add(WriteOutcome.UNKNOWN, "ConnectionLost")
    assert report_errors(outcomes) == ["1 errors in scrapes"]


@pytest.mark.slow
@pytest.mark.long
def test_a_short_run_measures_every_process(tmp_path):
    run = grapevine("chaos", "soak", "--minutes", "0.05", "--dir", str(tmp_path), timeout_s=300)
    # Three seconds are all warm-up, so either verdict is right. The exit status must match it.
    assert run.returncode == ("GROWS" in run.stdout), run.stdout + run.stderr
    assert "error" not in run.stdout
    assert re.search(r"rounds: [1-9]\d* writes", run.stdout)
    series = json.loads((tmp_path / "soak.json").read_text())
    assert [len(series[measure.name]) for measure in MEASURES] == [5] * 5
    assert len(ElementTree.parse(tmp_path / "soak.svg").findall(".//{*}polyline")) == 25
    again = grapevine("chaos", "soak", "--dir", str(tmp_path))
    assert (again.returncode, "Choose another --dir" in again.stderr) == (2, True)


@pytest.mark.slow
@pytest.mark.extended
def test_a_refused_run_leaves_no_directory(tmp_path):
    run = grapevine("chaos", "soak", "--dir", str(tmp_path / "a/b"), "--set", "no-such=1")
    assert (run.returncode, list(tmp_path.iterdir())) == (2, []), run.stderr
