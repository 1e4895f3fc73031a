"""`grapevine bench sweep` has a row for every command, and the servers accept its rows."""

import json
import re
import sys
from pathlib import Path

import pytest

from bench import sweep
from bench.harness.calls import INSERTING, ROUNDS, left_out
from bench.harness.samples import rows
from bench.sweep import Result
from bench.sweep_rows import REPLY, all_rows, clearing, plain_gets, with_serial
from tests.support.oracle import Ours
from tests.support.peers import SYSTEM, needs

REFUSED_WHEN_SPREAD = {
    *("client|prefix", "move", "swapdb"),
    *("cluster|failover-log", "cluster|getslotmigrations", "cluster|slot-stats"),
}
# They are writes only with an option. A vector has no attributes until it is given some.
MAY_BE_IDLE = {"georadius", "georadiusbymember", "hgetex", "pfdebug", "sort", "vgetattr"}


def measured(directory: Path, *words: str) -> dict[str, Result]:
    assert sweep.main(["--seconds", "0.001", "--out", str(directory), *words]) == 0
    return {
        each["name"]: Result(**each) for each in json.loads((directory / "sweep.json").read_text())["rows"]
    }


@pytest.mark.slow
def test_every_command_has_rows_or_a_reason():
    names = [row.name for row in all_rows()]
    assert len(names) == len(set(names))

    wanted = {
        f"{spec.name}/small/{load}"
        for spec in rows()
        if not left_out(spec)
        for load in ("alone", "pipelined")
    }
    assert wanted <= set(names)


@pytest.mark.slow
def test_no_row_with_a_key_times_an_error_a_miss_or_an_idle_write():
    specs = {spec.name: spec for spec in rows() if spec.key_specs and not left_out(spec)}
    ours = Ours()
    idle = set()
    for row in all_rows():
        command = row.subject.partition(":")[0]
        if command not in specs or row.subject in ROUNDS or (row.family, row.load) != ("redis", "alone"):
            continue

        *_, last_reply = [ours.feed(each) for each in (*clearing(row.family), *row.setup)]
        placeholder = b"$%d\r\n%b\r\n" % (len(REPLY), REPLY)
        trip = [each.replace(placeholder, last_reply) for each in row.trips[0]]
        for _ in range(2):  # a write must work again after its refill
            ours.feed(b"".join(with_serial(row.refill, 0)))
            changes_before = ours.engine.keyspace.changes
            reply = ours.feed(b"".join(with_serial(trip, 0) if row.refill else trip))

        assert not reply.startswith(b"-"), (row.name, reply)
        is_idle = "write" in specs[command].flags and ours.engine.keyspace.changes == changes_before
        if is_idle or reply in (b"$-1\r\n", b"*-1\r\n", b"*1\r\n$-1\r\n"):
            idle.add(command)
        if row.subject in INSERTING and reply != b"+OK\r\n":
            assert re.search(rb":[1-9]", reply), row.name

    assert idle == MAY_BE_IDLE


@pytest.mark.slow
def test_rows_are_chosen_by_pattern_and_compared_with_as_many_gets():
    small, large = sweep.select(["MGET:slots/*/alone"])
    assert (small.name, large.name) == ("mget:slots/small/alone", "mget:slots/large/alone")
    assert [len(trip) for trip in plain_gets(small).trips] == [3]  # one for each shard

    [pipelined] = sweep.select(["multi/small/pipelined"])
    assert [len(trip) for trip in plain_gets(pipelined).trips] == [40]
    with pytest.raises(ValueError, match="no row get/huge"):
        sweep.select(["get/huge"])


def test_the_report_begins_with_the_row_furthest_from_its_target():
    def result(name: str, at_node: float, beyond_hop: float) -> Result:
        return Result(name, {"redis": 1}, {}, "redis", {"node": at_node, "spread": 9}, {"spread": beyond_hop})

    results = [result("fine", 0.5, 1.9), result("proxy", 0.6, 3), result("node", 2.4, 1)]
    _, *lines = sweep.report([*results, Result("move/small/alone", {}, {"spread": "ERR no"})])
    assert [line.split()[0] for line in lines[:3]] == ["node", "proxy", "fine"]
    assert lines[4:] == [
        "node: median 0.60; 1 of 3 rows above 1.2",
        "spread: median 1.90; 1 of 3 rows above 2.0",
        "spread refuses move: ERR no",
    ]


@pytest.mark.long
@pytest.mark.failure_detection
@needs(SYSTEM, "memcached")
def test_every_row_runs_at_a_node_and_in_a_spread_database(tmp_path):
    found = measured(tmp_path, "--at", "spread", "*/*/alone", "*/small/pipelined")
    assert not [name for name, each in found.items() if "node" in each.refused]
    refused = {name.partition("/")[0] for name, each in found.items() if "spread" in each.refused}
    assert refused == REFUSED_WHEN_SPREAD


@pytest.mark.long
@pytest.mark.failure_detection
@needs(SYSTEM)
def test_another_installation_is_timed_and_the_node_stands_in_for_a_peer(tmp_path):
    also = str(Path(sys.executable).with_name("grapevine"))
    words = "--at", "drop-in", "--also", also, "lpop/large/pipelined", "namespace|list/small/alone"
    pops, own = measured(tmp_path, *words).values()
    assert pops.ratio.keys() == {"node", "drop-in", "other node", "other drop-in"}
    assert pops.ratio["node"] == pytest.approx(pops.cpu_us["node"] / pops.cpu_us[pops.reference])
    assert (own.reference, own.beyond_hop.keys()) == ("node", {"drop-in", "other drop-in"})
