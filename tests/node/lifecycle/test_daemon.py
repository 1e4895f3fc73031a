"""The log, the background and the file with the process's number, in processes of their own."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import wait_until

SCRIPT = """
import logging, signal, sys
from node.config.config import Config
from node.lifecycle.daemon import settled
from node.lifecycle.daemon import log_to_stderr

log_to_stderr()
log = logging.getLogger("grapevine.test")
config = Config.load(None, sys.argv[1:])
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
with settled(config):
    log.debug("one")
    log.info("two")
    log.warning("three")
    config.set_many([("loglevel", "debug")])
    log.debug("four")
    config.set_many([("loglevel", "nothing")])
    log.critical("five")
    config.set_many([("loglevel", "notice")])
    if config.flag("daemonize"):
        print("nobody reads this")
        signal.pause()
    raise ValueError("the end")
"""


def run(*settings: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", SCRIPT, *settings], capture_output=True, text=True, timeout=30, check=False
    )


def last_words(text: str) -> list[str]:
    return [line.rpartition(": ")[2] for line in text.splitlines() if "grapevine" in line]


@pytest.mark.slow
def test_the_log_goes_where_it_is_told_and_is_as_long() -> None:
    assert last_words(run().stderr) == ["two", "three", "four"]
    assert last_words(run("loglevel=warning").stderr) == ["three", "four"]
    assert last_words(run("loglevel=debug").stderr) == ["one", "two", "three", "four"]


@pytest.mark.slow
def test_a_log_file_takes_all_of_it(tmp_path: Path) -> None:
    file, number = tmp_path / "node.log", tmp_path / "node.pid"
    done = run(f"logfile={file}", f"pidfile={number}")
    assert last_words(done.stderr) == []
    assert last_words(file.read_text()) == ["two", "three", "four", "the end"]
    assert not number.exists()
    done = run(f"logfile={tmp_path}/absent/node.log")
    assert "absent/node.log: No such file or directory" in done.stderr
    assert last_words(run(f"pidfile={tmp_path}/absent/pid").stderr)[0] == "No such file or directory"


@pytest.mark.slow
def test_a_daemon_lets_go_of_who_started_it(tmp_path: Path) -> None:
    file, number = tmp_path / "node.log", tmp_path / "node.pid"
    done = run("daemonize=yes", f"logfile={file}", f"pidfile={number}")  # until the pipes are closed
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    pid = int(wait_until(lambda: number.exists() and number.read_text(), "the number"))
    try:
        assert os.getsid(pid) == pid
        wait_until(lambda: "four" in file.read_text(), "its log")
        file.rename(tmp_path / "rotated")
    finally:
        os.kill(pid, signal.SIGTERM)
    wait_until(lambda: not number.exists(), "its end")


@pytest.mark.slow
def test_a_second_start_that_fails_leaves_the_number_of_the_first(tmp_path: Path) -> None:
    number = tmp_path / "node.pid"
    number.write_text(f"{os.getpid()}\n")
    assert run(f"pidfile={number}").returncode == 1
    assert number.read_text() == f"{os.getpid()}\n"
