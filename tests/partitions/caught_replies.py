"""A cut that catches replies, and ends long before TCP would send them again."""

import re
import subprocess
import time
from contextlib import contextmanager

from chaos.hosts import inside
from chaos.kernels import limits_retransmission_pauses
from tests.partitions.shard import cut
from tests.support.waiting import wait_until


def _next_retransmissions_s(machine):
    with inside(machine):
        listing = subprocess.run(["ss", "-tniHO"], check=True, capture_output=True, text=True, timeout=30)
    stuck = [line for line in listing.stdout.splitlines() if "backoff:" in line]
    figures = [dict(re.findall(r"(rto|lastsnd):(\d+)", line)) for line in stuck]
    return [(int(each["rto"]) - int(each.get("lastsnd", 0))) / 1000 for each in figures]


def await_long_pause(machine, pause_s):
    """Until TCP will resend nothing for so long. A kernel that limits its pauses gets as long a cut."""
    if limits_retransmission_pauses():
        time.sleep(pause_s)
    else:
        wait_until(lambda: max(_next_retransmissions_s(machine), default=0) > pause_s, "TCP pauses for long")


def await_recovery(machine):
    wait_until(lambda: not _next_retransmissions_s(machine), "TCP has resent everything")


@contextmanager
def cut_replies(nodes, router, match=""):
    """Drops what the router's machine gets from the nodes', if it fits `match`. Requests still arrive."""
    with cut(router, [nodes], [f"INPUT -s {{peer}} {match} -j DROP"]):
        yield
        await_long_pause(nodes, 2.5)
