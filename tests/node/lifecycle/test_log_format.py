"""A log collector can parse every line of a node, a router and the manager."""

import json
import shlex
import subprocess
import sys
from datetime import datetime

import pytest

from chaos.launching import ServerProcess
from client.ports import free_ports

pytestmark = pytest.mark.slow

SCRIPT = r"""
import logging, sys, warnings
from node.config.config import Config
from node.lifecycle.daemon import log_to_stderr, settled

log_to_stderr()
config = Config()
with settled(config):
    logging.info("before")
    config.set_many([("log-format", sys.argv[1])])
    logging.info("%s", 'a "b"\nc=\udcff')
    warnings.warn("careful")
    raise ValueError("the end")
"""
PARSERS = {"json": json.loads, "logfmt": lambda line: dict(each.split("=", 1) for each in shlex.split(line))}


@pytest.mark.parametrize("name", PARSERS)
def test_odd_messages_warnings_and_crashes_are_one_line_each(name):
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT, name], capture_output=True, text=True, timeout=60, check=False
    )
    before, *lines = done.stderr.splitlines()
    assert before.endswith(" I root: before")
    odd, warning, crash = map(PARSERS[name], lines)
    assert odd["message"].startswith('a "b"')
    assert (odd["level"], warning["level"], crash["level"]) == ("info", "warning", "critical")
    assert (done.returncode, crash["exception"].endswith("ValueError: the end")) == (1, True)


@pytest.mark.extended
@pytest.mark.parametrize(
    "command",
    ["node --cluster --set log-format=json", "router --set log-format=json", "manage --log-format json"],
)
def test_a_process_logs_only_json_from_start_to_stop(tmp_path, command):
    file, port = tmp_path / "log", free_ports(1).start

    def started():
        return "ready" in file.read_text()

    words = [*command.split(), f"--port={port}", f"--dir={tmp_path}"]
    with ServerProcess(command, [sys.executable, "-m", "deploy.cli", *words], file) as process:
        process.wait_ready(started)
    assert file.read_text()
    for line in map(json.loads, file.read_text().splitlines()):
        assert list(line) == ["timestamp", "level", "logger", "pid", "message"]
        assert (line["pid"], datetime.fromisoformat(line["timestamp"]).tzname()) == (process.pid, "UTC")
