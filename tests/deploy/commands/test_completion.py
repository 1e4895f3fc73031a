"""Shells that complete our commands."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from tests.cluster.local import grapevine

ASK = """
source "$1"; shift
COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); COMPREPLY=()
_shtab_grapevine "$1" "${!#}" "${COMP_WORDS[COMP_CWORD - 1]}"
printf '%s\\n' "${COMPREPLY[@]}"
"""


@pytest.mark.slow
@pytest.mark.extended
def test_bash_completes_commands_options_and_parameters(tmp_path) -> None:
    made = tmp_path / "grapevine.bash"
    made.write_text(grapevine("completion", "bash").stdout)

    def complete(*words: str) -> list[str]:
        done = subprocess.run(
            ["bash", "-c", ASK, "-", str(made), "grapevine", *words],
            capture_output=True, text=True, timeout=30, check=True,
        )  # fmt: skip
        return done.stdout.split()

    assert complete("u") == ["up"]
    assert "--replica-of" in complete("node", "--")
    assert complete("node", "--set", "maxmemory-p") == ["maxmemory-policy="]
    assert complete("up", "--cluster-mode", "") == ["enabled", "disabled"]


@pytest.mark.extended
def test_zsh_knows_the_command() -> None:
    if shutil.which("zsh") is None:
        pytest.skip("zsh is not installed")
    # What is due before the next prompt, there is none here.
    script = 'autoload -U compinit; compinit -uD; eval "$1"; for due in $precmd_functions; do $due; done'
    script += "; echo ${_comps[grapevine]}"
    done = subprocess.run(
        ["zsh", "-fc", script, "-", grapevine("completion", "zsh").stdout],
        capture_output=True, text=True, timeout=20, check=False,
    )  # fmt: skip
    assert (done.stdout, done.stderr) == ("_shtab_grapevine\n", "")
