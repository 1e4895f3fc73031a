"""chaos/launching.py: a failure names its cause, and no process is left."""

import signal

import pytest

from chaos.launching import ServerFailed, ServerProcess, grapevine, launched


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
