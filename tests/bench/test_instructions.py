"""`grapevine bench instructions --check` and `--record`. The counting itself is a step of .ci/run."""

import pytest

from bench import instructions


@pytest.fixture
def run(monkeypatch, tmp_path):
    monkeypatch.setattr(instructions, "RECORDED", tmp_path / "counts.toml")

    def run(flag, *counts):
        monkeypatch.setattr(instructions, "count", lambda _python: (*counts, 1, 1, 1))
        return instructions.main([flag])

    assert run("--record", 1000, 2000, 4000) == 0
    return run


def test_the_check_fails_at_five_percent_more(run, capsys):
    assert run("--check", 1049, 1500, 4199) == 0
    assert run("--check", 1049, 1500, 4200) == 1
    (said,) = capsys.readouterr().err.splitlines()
    assert "evicting SET takes 4200 instructions, 5.0% more than the recorded 4000" in said


def test_another_toolchain_fails_until_it_has_counts_of_its_own(run, capsys, monkeypatch):
    first = instructions.toolchain()
    monkeypatch.setattr("platform.machine", lambda: "vax")
    assert run("--check", 1, 1, 1) == 1
    assert "nothing was checked: this build is for vax" in capsys.readouterr().err
    assert (run("--record", 1, 1, 1), run("--check", 1, 1, 1)) == (0, 0)
    assert instructions.recorded(instructions.RECORDED)[first]["GET"] == 1000


def test_every_count_is_recorded():
    assert {(*each,) for each in instructions.recorded(instructions.RECORDED).values()} == {
        instructions.NAMES
    }
