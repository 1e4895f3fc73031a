"""chaos/launching.py: a failure names its cause, and no process is left."""

import re
import signal
import subprocess
from pathlib import Path

import pytest

from chaos.launching import AttachedProcess, ServerFailed, ServerProcess, grapevine, launched, run_command

ROOT = Path(__file__).parents[2]
# `subprocess.run` is not among them: it leaves no process to wait for or to stop.
STARTS = re.compile(r"\b(Popen|open_process|run_process|fork_server\.start)\(")
OUR_PROGRAM = re.compile(r'deploy\.cli|grapevine_argv|"-m", "(node|grapevine)"|\[GRAPEVINE,|"-c", POD,')
# These get their command lines from elsewhere, so each of their starts counts.
RIGS = (
    "chaos/fixtures/",
    "chaos/lifecycle/",
    "tests/machines/",
    "tests/kubernetes/pods.py",
    "tests/kubernetes/worker.py",
)
OWN_STARTS = {
    "pytest_grapevine.py": "it runs in other people's projects, and imports none of our packages",
    "tests/support/preloaded.py": "it is the quick fork below the tests' ServerProcess",
    "tests/machines/init.py": "it stands in for systemd, on a machine without the checkout",
    "tests/machines/docker.py": "it stands in for Docker, whose containers outlive it",
}


def test_grapevine_processes_are_started_in_one_place():
    files = [path for folder in ("tests", "chaos", "bench") for path in (ROOT / folder).rglob("*.py")]
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in (*files, ROOT / "pytest_grapevine.py")}
    ours = [name for name, text in texts.items() if name.startswith(RIGS) or OUR_PROGRAM.search(text)]
    starting = {name for name in ours if STARTS.search(texts[name])}
    assert starting - {"chaos/launching.py"} == set(OWN_STARTS), "use chaos/launching.py"


def test_an_attached_process_is_awaited_unless_its_block_fails():
    with AttachedProcess(["sh", "-c", "echo begun; exit 3"], stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == "begun\n"
    assert process.returncode == 3

    with pytest.raises(KeyError), AttachedProcess(["sleep", "600"]) as process:
        raise KeyError
    assert process.returncode == -signal.SIGTERM


async def test_a_command_under_trio_gives_its_status_and_output():
    assert await run_command(["sh", "-c", "echo a; echo b >&2; exit 3"], within_s=60) == (3, "a\nb\n")
    assert await run_command(["sleep", "600"], within_s=0) == (None, "")


def test_an_early_end_is_told_with_the_last_words(tmp_path):
    process = ServerProcess("it", ["sh", "-c", "echo no port >&2; exit 3"], tmp_path / "log")
    with pytest.raises(ServerFailed, match="it ended with status 3: no port"):
        process.wait_ready(lambda: False)


def test_a_server_that_is_not_ready_in_time_is_killed(tmp_path):
    process = ServerProcess("it", ["sleep", "600"], tmp_path / "log")
    with pytest.raises(ServerFailed, match="does not answer"):
        process.wait_ready(lambda: False, within_s=0)
    assert process.returncode == -signal.SIGKILL


def test_a_frozen_server_is_stopped_gracefully(tmp_path):
    with ServerProcess("it", ["sleep", "600"], tmp_path / "log") as process:
        process.send_signal(signal.SIGSTOP)
    assert process.returncode == -signal.SIGTERM


def test_a_server_that_ignores_sigterm_is_killed(tmp_path):
    process = ServerProcess("it", ["sh", "-c", "trap '' TERM; echo deaf; exec sleep 600"], tmp_path / "log")
    process.wait_ready(lambda: "deaf" in process.log.read_text())
    assert (process.stop(within_s=0), process.returncode) == (False, -signal.SIGKILL)


def test_a_command_that_does_not_end_fails_like_any_other():
    with pytest.raises(ServerFailed, match="took more than 0 s"):
        grapevine(["600"], "sleep", within_s=0)


@pytest.mark.extended
def test_a_failed_start_is_not_hidden_by_the_stop_after_it(tmp_path):
    with pytest.raises(ServerFailed, match=r"^grapevine up: .*--shards"), launched(tmp_path, ["--shards=x"]):
        pass
