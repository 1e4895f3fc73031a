"""Network cuts on real processes: no acknowledged write is lost, and writes go on in time.

GRAPEVINE_RUNS=5 repeats each test. Sleeps here are the lengths of cuts.
"""

import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from chaos.hosts import HUB, inside
from tests.cluster.namespaces import machines
from tests.partitions.shard import PRIMARY, REPLICAS, ROUTERS, Shard, cut

pytestmark = [pytest.mark.slow, pytest.mark.partitions, pytest.mark.failure_detection]

Start = Callable[..., Shard]
Record = Callable[[str, float], None]

QUORUM = "write-durability=quorum"
OTHERS = (*REPLICAS, *ROUTERS)
DEAF = ("INPUT -s {peer} -j DROP",)
DEAF_BUS = tuple(f"INPUT -s {{peer}} -p {each} --dport 17000 -j DROP" for each in ("udp", "tcp"))
DROP = (*DEAF, "OUTPUT -d {peer} -j DROP")
RESET = ("INPUT -s {peer} -p tcp -j REJECT --reject-with tcp-reset",)
REJECT = (*RESET, "INPUT -s {peer} -j REJECT", "OUTPUT -d {peer} -p udp -j REJECT")
BUSY_S = 1.0  # what anything may take more on a machine with other work


class Cut(NamedTuple):
    """Between the primary and `peers`."""

    peers: tuple[int, ...]
    rules: tuple[str, ...]
    lasts_s: float
    gap_s_max: float


CUTS = {
    "short-reset": Cut(REPLICAS, RESET, 0.2, 0.7),
    "hears-no-votes": Cut(OTHERS, DEAF_BUS, 6, 2),
    "hears-nobody": Cut(OTHERS, DEAF, 6, 2.5),
    "isolated-drop": Cut(OTHERS, DROP, 6, 2),
    "isolated-reject": Cut(OTHERS, REJECT, 6, 2),
    "no-replicas-drop": Cut(REPLICAS, DROP, 9, 5),
    "no-replicas-reject": Cut(REPLICAS, REJECT, 9, 5),
}


@pytest.fixture(params=range(int(os.environ.get("GRAPEVINE_RUNS", "1"))))
def start(tmp_path: Path) -> Iterator[Start]:
    if shutil.which("iptables-restore") is None:
        pytest.skip("iptables is needed")
    with machines(5), inside(HUB), ExitStack() as stack:
        yield partial(Shard, stack, tmp_path)


@pytest.mark.parametrize("name", CUTS)
def test_quorum_writes_go_on_in_time(start: Start, record_property: Record, name: str) -> None:
    shard, fault = start(QUORUM), CUTS[name]
    with shard.writing(), cut(PRIMARY, fault.peers, fault.rules):
        time.sleep(fault.lasts_s)
    record_property(f"{name}, without a write", shard.longest_gap_s())
    shard.check_one_primary()
    assert shard.missing(shard.writes) == 0
    assert fault.lasts_s < 1 or max(shard.writes).node != PRIMARY, "the cut had no effect"
    assert shard.longest_gap_s() < fault.gap_s_max + BUSY_S, shard.logs()


@pytest.mark.parametrize("load", ["idle", "busy"])
def test_both_ends_notice_a_silent_cut(start: Start, record_property: Record, load: str) -> None:
    shard = start("failover-patience-ms=0")
    with shard.writing() if load == "busy" else ExitStack():
        with cut(PRIMARY, REPLICAS, [f"{rule} -p tcp" for rule in DROP]):
            noticed_s = shard.wait(
                lambda: shard.info(PRIMARY)["connected_slaves"] == shard.links_up() == 0, "the links are down"
            )
            time.sleep(max(0, 20 - noticed_s))
        back_s = shard.wait(lambda: shard.links_up() == 2, "the links are up")
    record_property(f"silent-{load}, noticed", noticed_s)
    record_property(f"silent-{load}, links back", back_s)
    if load == "busy":
        record_property("silent-busy, without a write", shard.longest_gap_s())
        assert shard.missing(shard.writes) == 0
    assert noticed_s < 2 + BUSY_S, shard.logs()
    assert back_s < 2 + BUSY_S, shard.logs()


@pytest.mark.parametrize("how", ["drop", "reject"])
@pytest.mark.parametrize("mode", ["quorum", "async"])
def test_empty_nodes_replace_no_data(start: Start, record_property: Record, mode: str, how: str) -> None:
    """The only copies with data are cut off while the others restart empty."""
    away, emptied = ((3,), (1, 2)) if mode == "quorum" else (REPLICAS, (PRIMARY,))
    shard = start(f"write-durability={mode}")
    with shard.writing():
        copied = list(shard.writes)
        shard.wait(lambda: all(shard.ask(each, "DBSIZE") >= len(copied) for each in away), "all is copied")
        with ExitStack() as cuts:
            for number in away:
                cuts.enter_context(cut(number, (*emptied, *ROUTERS), DROP if how == "drop" else REJECT))
            shard.wait(lambda: shard.in_sync(PRIMARY) == len(emptied), "they have left the in-sync set")
            shard.kill(*emptied)
            shard.start(*emptied)
            shard.wait(lambda: all(map(shard.info, emptied)), "they are back")
            time.sleep(4)
        record_property(f"empty-{mode}-{how}, writes after the cut", shard.wait_writes(1))
    record_property(f"empty-{mode}-{how}, without a write", shard.longest_gap_s())
    shard.check_one_primary()
    assert shard.missing(copied) == 0, shard.logs()
