"""No password shows in the slow log, MONITOR, the node's log or the console's command box."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from console.command_box import redacted_line
from node.config.redis_conf import BY_ANY_NAME
from tests.node.persistence.parts import Lasting
from tests.support.command_table import ALL, row_of

MIGRATE = "MIGRATE 127.0.0.1 0 missing 0 10"
LINES = (
    "AUTH s3cret", "AUTH me s3cret", "HELLO 2 AUTH me s3cret", "HELLO 2 SETNAME auth AUTH me s3cret",
    f"{MIGRATE} AUTH s3cret", f"{MIGRATE} COPY auth2 me s3cret", f"{MIGRATE} WRONG AUTH s3cret",
    f"{MIGRATE} AUTH {'s3cret' * 50}", "ACL SETUSER other on >s3cret", "ACL DRYRUN default AUTH s3cret",
    "GRAPEVINE CLUSTER RECOVERY APPLY s3cret", "HELLO ROUTER SHARED id s3cret", "HELLO ROUTER RECALL s3cret",
    "HELLO ROUTER LENT id s3cret", "HELLO ROUTER CAUGHT s3cret 0", "GRAPEVINE TUNNEL-TOKEN s3cret",
    "GRAPEVINE TUNNEL-CAUGHT s3cret 0",
    f"COMMAND GETKEYS {MIGRATE} AUTH s3cret", f"COMMAND GETKEYSANDFLAGS {MIGRATE} AUTH s3cret",
    "FOLLOW START 127.0.0.1:0 USER me PASSWORD s3cret", "CLUSTER RECOVERY APPLY s3cret",
    "ACL GETUSER s3cret", "ACL DELUSER s3cret", "GRAPEVINE CONFIG SET masterauth s3cret",
    *(f"CONFIG SET timeout 0 {name} s3cret" for name, parameter in BY_ANY_NAME.items() if parameter.secret),
)  # fmt: skip
COMMANDS = [line.encode().split() for line in LINES]


def test_every_command_that_takes_a_password_says_where_and_is_tried() -> None:
    marked = {name for name, row in ALL.items() if row.secrets is not None}
    assert {name for name, row in ALL.items() if re.search("password|secret|rule", row.arguments)} <= marked
    assert marked == {row_of(words).name for words in COMMANDS}


def test_the_console_echoes_no_password() -> None:
    for words in COMMANDS:
        line = redacted_line(words, row_of(words))
        assert "(redacted)" in line
        assert "s3cret" not in line
    assert redacted_line([b"GET", b"auth"], ALL["get"]) == ""


@pytest.mark.slow
def test_a_node_shows_no_password(tmp_path: Path) -> None:
    settings = ("slowlog-log-slower-than=0", "slowlog-max-len=1000", "loglevel=debug")
    with Lasting(tmp_path, *settings).start() as node, node.wire() as client, node.wire() as monitor:
        monitor.call(b"MONITOR")
        for words in COMMANDS:
            client.pipeline([words, [b"MULTI"], words, [b"EXEC"]])
        client.call(b"ECHO", b"the end")
        monitored = b""
        while b"the end" not in monitored:
            monitored += monitor.receive()
        for shown in (monitored, client.call(b"SLOWLOG", b"GET", b"-1")):
            assert b"MIGRATE" in shown
            assert b"s3cret" not in shown
        assert "s3cret" not in node.log
