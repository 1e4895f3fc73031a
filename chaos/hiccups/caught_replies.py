"""Finds the replies that a cut has caught between a node and the proxy, in the kernels' TCP state.

Before Linux 6.15, such a reply waits for TCP's next retransmission, long after the heal. That is a known
fault. Not every cut catches a reply, so a run accepts the fault only where the kernels show one.
"""

import re
import subprocess
import time
from collections import Counter
from collections.abc import Collection, Iterator
from typing import NamedTuple

from chaos.hosts import inside, machine_of
from client.topology import Address, parse_address
from node.network.tcp_health import LOST_RETRANSMISSIONS


class _Socket(NamedTuple):
    local: Address
    remote: Address
    figures: Counter[str]  # by the names of `ss`, which leaves out a figure that is 0


def _sockets(machine: int) -> Iterator[_Socket]:
    command = ["ss", "--tcp", "--numeric", "--info", "--processes", "--no-header", "--oneline"]
    with inside(machine):
        listing = subprocess.run(command, check=True, capture_output=True, text=True, timeout=30).stdout

    for line in listing.splitlines():
        _, _, _, local, remote, *_ = line.split()
        figures = Counter({name: int(value) for name, value in re.findall(r"(\w+)[:=](\d+)", line)})
        yield _Socket(parse_address(local), parse_address(remote), figures)


def caught_replies(nodes: Collection[Address], proxy_machine: int, proxy_pid: int) -> dict[Address, float]:
    """For each node with a caught reply, the seconds until TCP sends it again. It blocks while `ss` runs."""
    stuck = {}
    for machine in {machine_of(node.host) for node in nodes} - {proxy_machine}:
        for each in _sockets(machine):
            if each.local in nodes and each.figures["backoff"] >= LOST_RETRANSMISSIONS:
                sent_bytes = each.figures["bytes_sent"] - each.figures["bytes_retrans"]
                due_s = time.monotonic() + (each.figures["rto"] - each.figures["lastsnd"]) / 1000
                stuck[each.local, each.remote] = sent_bytes, due_s

    # Mostly the cut has caught only the acknowledgement, and the proxy has all that the node has sent.
    caught: dict[Address, float] = {}
    for each in _sockets(proxy_machine) if stuck else ():
        if each.figures["pid"] == proxy_pid and (each.remote, each.local) in stuck:
            sent_bytes, due_s = stuck[each.remote, each.local]
            if each.figures["bytes_received"] < sent_bytes:
                caught[each.remote] = max(due_s, caught.get(each.remote, due_s))
    return {node: due_s - time.monotonic() for node, due_s in caught.items()}
