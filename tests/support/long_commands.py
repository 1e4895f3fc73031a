"""Starts a long command, and watches the node meanwhile."""

import os
import re
import select
from pathlib import Path

from tests.support.waiting import wait_until

LONG = b"x" * 1_000_000
# Takes hours on LONG, so it is still running whenever a test looks.
PATTERN = b"*" + b"x" * 500_000 + b"y"
# The address sanitizer keeps 256 MB of freed blocks, so the size of a process then says nothing.
SANITIZED = "libasan" in os.environ.get("LD_PRELOAD", "")


def is_answered(connection):
    return bool(select.select([connection], [], [], 0)[0])


def running(client, name):
    """The id of the client whose last command this is, once there is one."""

    def ids():
        return [each["id"] for each in client.client_list() if each["cmd"] == name]

    wait_until(ids, f"a client in {name}", within_s=60)
    return ids()[0]


def peak_bytes(pid, reset=False):
    if reset:
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) << 10
