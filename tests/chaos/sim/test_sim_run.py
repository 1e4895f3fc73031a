"""chaos/sim/run.py: whole runs. The same seed gives the same trace, promises hold, planted bugs are found."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.cli import main
from chaos.sim.campaign import Found, Record, run_batch, table
from chaos.sim.run import BUGS, PLANTED, Outcome, options_of, run
from chaos.sim.scenario import names
from chaos.sim.switches import Switches
from tests.support.seeds import seeds

SAFETY_MS = 10_000
ACKNOWLEDGED_FLOOR = 50


def outcome(scenario: str, seed: int, *bugs: str) -> Outcome:
    return run(options_of(scenario, seed, safety_ms_max=SAFETY_MS), seed, bugs=frozenset(bugs))


@pytest.mark.extended
@pytest.mark.parametrize(
    "scenario",
    [pytest.param(name, marks=[pytest.mark.long] * (at % 5 > 0)) for at, name in enumerate(names())],
)
def test_no_invariant_breaks_under_faults(scenario: str) -> None:
    """One seed's faults may leave the clients little time, so further seeds run until enough is written."""
    acknowledged = 0
    for seed in seeds(3, first=1):
        found = outcome(scenario, seed)
        assert found.violation == "", f"seed {seed}: {found.violation}"
        assert 0 <= found.converged_ms <= options_of(scenario, seed).liveness_ms

        acknowledged += found.acknowledged
        if acknowledged > ACKNOWLEDGED_FLOOR:
            break
    assert acknowledged > ACKNOWLEDGED_FLOOR


@pytest.mark.extended
@pytest.mark.parametrize("scenario", ["storm", "row-23-backlog-overflow"])
def test_a_seed_repeats(scenario: str) -> None:
    """The second run also prints, which must change nothing."""
    lines: list[str] = []
    first = outcome(scenario, 2)
    assert first == run(options_of(scenario, 2, safety_ms_max=SAFETY_MS), 2, trace_to=lines.append)
    assert first.faults > 0
    assert sum(" leads " in line for line in lines) >= 3
    assert any("everything heals" in line for line in lines)


@pytest.mark.extended
def test_an_old_copy_of_a_disk_is_noticed() -> None:
    """A copy counts as old only if a promise was made since; not every run has one."""
    lines: list[str] = []
    for seed in range(1, 11):
        assert run(options_of("old-disk", seed), seed, trace_to=lines.append).violation == ""
        if any("stops: its disk has serial" in line for line in lines):
            return
    pytest.fail("no member noticed")


@pytest.mark.extended
def test_a_disk_that_forgot_what_it_confirmed_is_noticed() -> None:
    """What a machine lost may have been news only; in three runs some lose promises."""
    lines: list[str] = []
    for seed in (2, 3, 4):
        options = options_of("lost-fsync", seed, safety_ms_max=SAFETY_MS)
        assert run(options, seed, trace_to=lines.append).violation == ""
    assert any("loses power, and its disk the last" in line for line in lines)
    assert any("stops: its disk has serial" in line for line in lines)


@pytest.mark.extended
def test_hash_seeds_do_not_matter() -> None:
    """Two processes with different orders of sets and dictionaries of text print the same."""
    script = "import sys; from chaos.cli import main; sys.exit(main(sys.argv[1:]))"
    words = ["sim", "--scenario", "storm", "--seed", "3", "--trace"]
    printed = [
        subprocess.run(
            [sys.executable, "-c", script, *words],
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            timeout=60,
            check=True,
        ).stdout.splitlines()[:-1]  # the last line tells how long it took
        for hash_seed in ("1", "4242")
    ]
    assert printed[0] == printed[1]
    assert printed[0][-1].startswith("  digest ")


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
@pytest.mark.long
def test_planted_bugs_are_found(bug: str) -> None:
    """Within ten seeds; most are found by the first.

    A read that is 30 ms old seldom contradicts another, and a shrinking shard seldom loses its primary.
    """
    scenario, promise = PLANTED[bug]
    found = ""
    first = 16 if bug == "take-copies" else 1  # the seeds before it take a minute, and find nothing
    for seed in range(first, 41 if bug in ("cached-read", "take-copies") else 11):
        found = outcome(scenario, seed, bug).violation
        if found.startswith(promise):
            break
    assert found.startswith(promise)


@pytest.mark.slow
def test_the_command_prints_what_it_drew_first_and_how_to_repeat(capsys: pytest.CaptureFixture[str]) -> None:
    status = main(["sim", "--scenario", "row-10-long-pause", "--seed", "2", "--plant", "skip-lease"])
    lines = capsys.readouterr().out.splitlines()
    assert status == 1
    assert lines[0].startswith("seed 2 scenario row-10-long-pause nodes=6 shards=3 voters=5 safety_ms=")
    assert lines[1].startswith("  digest ")
    assert lines[2].startswith("  VIOLATION one-serving: shard ")
    assert "sim --scenario row-10-long-pause --seed 2 --trace --plant skip-lease" in lines[3]
    assert lines[-1].startswith("1 seeds, 1 with a violation")


@pytest.mark.extended
def test_a_campaign_counts_and_goes_on_where_it_ended(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    record = tmp_path / "record.json"
    words = ["sim", "campaign", "--scenario", "row-10-long-pause", "--safety-ms", "500", "--code", "x"]
    for count in (1, 3):
        assert main([*words, "--record", str(record), "--seeds", str(count)]) == 0
        (row,) = Record(record).rows
        assert (row.scenario, row.code, row.seeds, row.violations) == ("row-10-long-pause", "x", count, [])
        assert capsys.readouterr().out.splitlines()[2].startswith(f"| `row-10-long-pause` | {count} | 0 |")


@pytest.mark.slow
def test_a_campaign_tells_of_what_it_found() -> None:
    row = run_batch("row-10-long-pause", 1, 2, "x", 500)
    row.violations.append(Found(2, "one-owner: two"))
    assert "| `row-10-long-pause` | 2 | 1 (2) |" in table([row])


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--scenario", "earthquake"], "no scenario is called 'earthquake'"),
        (["--count", "0"], "at least 1"),
        (["campaign", "--jobs", "0"], "--jobs and --safety-ms are at least 1"),
    ],
)
def test_invalid_settings_are_refused_with_a_reason(
    words: list[str], text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["sim", *words]) == 2
    assert text in capsys.readouterr().err


def test_unknown_bugs_are_refused() -> None:
    with pytest.raises(ValueError, match="skip-lease"):
        outcome("storm", 1, "no-such")


@pytest.mark.extended
@pytest.mark.parametrize(("scenario", "seed"), [("swarm-hiccups", 7012), ("group-hiccups", 7037)])
def test_a_replica_that_redials_after_a_cut_finds_its_backlog(scenario: str, seed: int) -> None:
    assert run(options_of(scenario, seed, safety_ms_max=15_000), seed, bugs=frozenset()).violation == ""


@pytest.mark.slow
def test_a_passing_run_prints_no_warnings_and_names_its_losses(capsys, caplog) -> None:
    assert (
        main(["sim", "--scenario", "row-02-old-primary-returns", "--safety-ms", "4000", "--count", "2"]) == 0
    )
    *seeds, last = capsys.readouterr().out.splitlines()
    lost = sum(int(line.partition(" lost ")[2].split()[0]) for line in seeds[1::2])

    assert caplog.records == []
    assert f"lost {lost} acknowledged writes" in last


@pytest.mark.extended
def test_switches_fail_if_following_never_begins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Switches, "_dial", lambda _self, _caller, _address, done: done(None))
    monkeypatch.setattr("chaos.sim.switches.RECOVER_MS", 5_000)
    found = run(options_of("switches", 1, safety_ms_max=1_000), 1)
    assert found.violation.startswith("liveness: no follower has ever taken over")
