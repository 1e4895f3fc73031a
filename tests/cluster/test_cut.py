"""A primary that reaches its replica but no majority of the voters: real processes, a real network.

Each process has a network namespace of its own (namespaces.py): 1 is the primary, 2 its replica, 3 to 5 are
empty members that vote. A cut between two is silent, as a broken switch's: each is told that the other has a
hardware address that nobody has.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from chaos.hosts import HUB, host, inside, ip, name
from tests.cluster.local import process
from tests.cluster.namespaces import PORT, connect, holds, machines
from tests.support.waiting import wait_until

pytestmark = pytest.mark.failure_detection

PRIMARY, REPLICA, *VOTERS = range(1, 6)
NOBODYS_ADDRESS: Final = "02:00:00:00:00:fe"
TAKEOVER_LIMIT_S: Final = 4.0 + 3.0  # and failover-patience-ms


@pytest.fixture
def network() -> Iterator[None]:
    with machines(5):
        yield


def cut(one: int, other: int, *, heal: bool = False) -> None:
    """Nothing passes between the two any more, in either direction; or again."""
    for here, there in ((one, other), (other, one)):
        if heal:
            ip("-n", name(here), "neigh", "del", host(there), "dev", "eth0")
        else:
            entry = (host(there), "lladdr", NOBODYS_ADDRESS, "nud", "permanent", "dev", "eth0")
            ip("-n", name(here), "neigh", "replace", *entry)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.alone
def test_a_primary_that_reaches_its_replica_but_no_voters_is_replaced(tmp_path: Path, network: None) -> None:
    with ExitStack() as stack:
        join = ("--join", f"{host(PRIMARY)}:{PORT}")
        for number in (PRIMARY, REPLICA, *VOTERS):
            home = tmp_path / str(number)
            home.mkdir()
            words = ["node", "--cluster", "--bind", host(number), "--port", str(PORT), "--dir", str(home)]
            words += ["--set=protected-mode=no"]
            words += [] if number == PRIMARY else join
            words += ["--replica-of", join[1]] if number == REPLICA else []
            with inside(number):
                stack.enter_context(process(*words, log=tmp_path / f"{number}.log"))
        stack.enter_context(inside(HUB))
        old, new = connect(stack, host(PRIMARY)), connect(stack, host(REPLICA))
        wait_until(lambda: holds(old, "PING", wanted="PONG"), "the primary answers")
        for each in (old, new):
            wait_until(partial(holds, each, "CLUSTER", "INFO", wanted="cluster_voters:5"), "five voters")
        assert holds(old, "CLUSTER", "ADDSLOTSRANGE", 0, 16383, wanted="OK")
        wait_until(lambda: holds(old, "SET", "key", "before", wanted="OK"), "the primary serves")
        wait_until(lambda: holds(new, "INFO", "replication", wanted="master_link_status:up"), "the link")

        for voter in VOTERS:
            cut(PRIMARY, voter)
        began_s = time.monotonic()
        last_old_s = began_s
        while not holds(new, "SET", "key", "after", wanted="OK"):
            took_s = time.monotonic() - began_s  # first: the old primary may hold the next write for seconds
            if holds(old, "SET", "key", "meanwhile", wanted="OK"):
                last_old_s = time.monotonic()
            assert took_s < TAKEOVER_LIMIT_S, [log.read_text()[-2000:] for log in tmp_path.glob("*.log")]
        print(f"stopped after {last_old_s - began_s:.2f} s, served again after {took_s:.2f} s")
        assert not holds(old, "SET", "key", "too late", wanted="OK"), "two primaries acknowledge"
        assert not holds(old, "GET", "key", wanted="meanwhile"), "a stale read"

        for voter in VOTERS:
            cut(PRIMARY, voter, heal=True)
        wait_until(lambda: holds(old, "INFO", "replication", wanted="master_link_status:up"), "it follows")
        assert holds(old, "READONLY", wanted="OK")
        wait_until(lambda: holds(old, "GET", "key", wanted="after"), "it has what its successor wrote")
