"""INFO: sections as Redis names them, figures that are true, and rates."""

import re

import pytest

from client.topology import parse_fields
from node.config.cluster_parameters import compared_values
from node.engine.reports.info_sections import memory_account
from node.engine.requests.info_lines import decimal, human
from node.engine.requests.reply import Verbatim
from node.monitoring.info import render
from node.recorders.meter import Meter, Rates
from node.version import REDIS_VERSION
from tests.support.engines import info
from tests.support.newer_differences import is_only_in_their_info
from tests.support.oracle import NodeServer, Ours, Wire

SECTIONS = ["Server", "Clients", "Memory", "Tiering", "Persistence", "Stats", "Replication", "CPU"]
SECTIONS += ["Modules", "Errorstats", "Cluster", "Keyspace"]
EVERYTHING = [*SECTIONS[:9], "Commandstats", "Errorstats", "Latencystats", "Cluster", "Hitratio", "Keyspace"]


def titles(text: str) -> list[str]:
    return [line[2:] for line in text.split("\r\n") if line.startswith("# ")]


@pytest.mark.parametrize(
    ("wanted", "shown"),
    [
        ([], SECTIONS),
        (["default"], SECTIONS),
        (["everything"], EVERYTHING),
        (["ALL"], EVERYTHING),
        (["memory"], ["Memory"]),
        (["stats", "Server", "stats", "nothing"], ["Server", "Stats"]),
        (["nothing"], []),
        (["x" * 300], []),
        (["x" * 300, "memory"], ["Memory"]),
    ],
)
def test_info_returns_the_requested_sections(ours: Ours, wanted: list[str], shown: list[str]) -> None:
    text = render(ours, wanted)
    assert titles(text) == shown
    assert text == "" or text.endswith("\r\n")
    for line in text.split("\r\n"):
        assert line == "" or line.startswith("# ") or ":" in line, line


def test_figures_are_true(ours: Ours) -> None:
    ours.pipeline(
        [[b"SET", b"k", b"v" * 1000], [b"SET", b"e", b"v", b"EX", b"100"], [b"GET", b"k"], [b"GET", b"n"]]
    )
    ours.call(b"SELECT", b"3")
    ours.pipeline([[b"SET", b"k", b"v"], [b"INCR", b"k"], [b"NOSUCH"]])
    found = parse_fields(render(ours, ["everything"]))
    assert re.fullmatch("keys=2,expires=1,avg_ttl=(99[0-9]{3}|100000),subexpiry=0", found["db0"])
    assert found["db3"] == "keys=1,expires=0,avg_ttl=0,subexpiry=0"
    assert "db1" not in found
    assert int(found["used_memory"]) > 1000
    assert int(found["used_memory_rss"]) > int(found["used_memory"])
    assert (found["keyspace_hits"], found["keyspace_misses"]) == ("1", "1")
    assert found["total_commands_processed"] == "7"
    assert found["cmdstat_set"] == "calls=3,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=0"
    assert found["cmdstat_incr"] == "calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=1"
    assert found["errorstat_ERR"] == "count=2"
    assert (found["redis_version"], found["role"], found["cluster_enabled"]) == (REDIS_VERSION, "master", "0")
    ours.call(b"CONFIG", b"RESETSTAT")
    found = parse_fields(render(ours, ["everything"]))
    assert (found["keyspace_hits"], found["total_error_replies"]) == ("0", "0")
    assert "cmdstat_set" not in found


def test_each_whole_database_has_its_own_mean_ttl(ours: Ours) -> None:
    for key, seconds in ((b"{db1}:a", b"100"), (b"{db1}:b", b"300"), (b"{db2}:a", b"900"), (b"{db1}x", b"7")):
        ours.call(b"SET", key, b"v", b"EX", seconds)
    ours.pipeline([[b"SET", b"{db1}:lasting", b"v"], [b"SET", b"{db3}:lasting", b"v"]])

    found = parse_fields(render(ours, ["prefixes"]))
    assert re.fullmatch("keys=3,expires=2,avg_ttl=(199[0-9]{3}|200000),subexpiry=0", found["prefix_db1"])
    assert re.fullmatch("keys=1,expires=1,avg_ttl=(899[0-9]{3}|900000),subexpiry=0", found["prefix_db2"])
    assert found["prefix_db3"] == "keys=1,expires=0,avg_ttl=0,subexpiry=0"


def test_the_reply_is_a_text_for_people(ours: Ours) -> None:
    ours.call(b"HELLO", b"3")
    reply = ours.value(b"INFO", b"keyspace")
    assert reply == Verbatim(b"txt", b"# Keyspace\r\n")


def test_rates_are_means_of_the_last_samples(ours: Ours) -> None:
    meter = Meter(ours.engine, 0)
    assert meter.rates() == Rates()
    for tenth in range(1, 40):
        ours.pipeline([[b"PING"]] * 20)
        meter.add_turns(3, 600, 300)
        meter.sample(tenth * 100)
    rates = meter.rates()
    assert (rates.commands, rates.turns, rates.turn_us) == pytest.approx((200, 30, 200))
    ours.call(b"CONFIG", b"RESETSTAT")
    meter.sample(4000)
    assert meter.rates() == Rates()


def test_the_peak_is_remembered(ours: Ours) -> None:
    ours.call(b"SET", b"k", b"x" * (1 << 20))
    ours.meter.sample(1)
    ours.call(b"DEL", b"k")
    found = parse_fields(render(ours, ["memory"]))
    assert int(found["used_memory_peak"]) > 1 << 20 > int(found["used_memory"])


@pytest.mark.parametrize(
    ("size", "text"),
    [
        (0, "0B"),
        (1023, "1023B"),
        (1024, "1.00K"),
        (1688207, "1.61M"),
        (25276518400, "23.54G"),
        (1 << 60, "1024.00P"),
    ],
)
def test_human_sizes_are_formatted_as_in_redis(size: int, text: str) -> None:
    assert human(size) == text


# Fields of Redis 7.0 to 8.6 about parts that only redis-server has: its build, the TCP links of its cluster
# bus, its allocator, buffers and threads.
NOT_OURS = {
    *("redis_git_sha1", "redis_git_dirty", "redis_build_id", "gcc_version", "atomicvar_api"),
    *("cluster_connections", "mem_cluster_links", "reply_buffer_shrinks", "reply_buffer_expands"),
    *("allocator_muzzy", "mem_overhead_db_hashtable_rehashing", "mem_replica_full_sync_buffer"),
    *("mem_cluster_slot_migration_output_buffer", "mem_cluster_slot_migration_input_buffer"),
    *("mem_cluster_slot_migration_input_buffer_peak", "acl_access_denied_tls_cert"),
    *("io_thread_0", "io_threaded_total_prefetch_batches", "io_threaded_total_prefetch_entries"),
}


@pytest.mark.slow
@pytest.mark.oracle
def test_monitoring_finds_what_redis_has(node_server: NodeServer, theirs: Wire) -> None:
    with node_server.connect() as mine:
        found, its = (info(wire) for wire in (mine, theirs))
    statistics = ("cmdstat_", "errorstat_", "latency_percentiles_", "db")
    missing = {name for name in its.keys() - found.keys() if not name.startswith(statistics)}
    known = NOT_OURS | {name for name in missing if is_only_in_their_info(theirs.version, name)}
    assert missing == known & its.keys()
    for name in its.keys() & found.keys():
        assert _is_number(found[name]) == _is_number(its[name]), name


def _is_number(text: str) -> bool:
    return re.fullmatch(r"-?[0-9]+(\.[0-9]+)?", text) is not None


def test_memory_with_a_known_use_is_no_fragmentation(ours: Ours) -> None:
    ours.call(b"SET", b"k", b"v" * 1_000_000)
    ours.meter.startup_bytes = 40_000_000
    record = memory_account(ours, 42_000_000)
    assert record.overhead == 40_000_000 + record.backlog + record.replicas + record.clients
    assert record.fragmentation == pytest.approx(42 / 41, abs=0.001)
    assert record.lost == 42_000_000 - record.used - record.overhead


def test_time_above_the_limit_is_told_while_it_lasts_and_after(ours: Ours) -> None:
    def exceeded() -> tuple[str, str]:
        found = parse_fields(render(ours, ["stats"]))
        return found["current_eviction_exceeded_time"], found["total_eviction_exceeded_time"]

    ours.call(b"SET", b"k", b"v" * 1000)
    start_ms = ours.started_ms
    ours.engine.evictor.set_limit(500)
    ours.meter.sample(start_ms + 100)
    ours.meter.sample(start_ms + 400)
    assert exceeded() == ("300", "300")
    ours.call(b"DEL", b"k")
    ours.meter.sample(start_ms + 500)
    assert exceeded() == ("0", "400")


def test_decimals_are_written_as_by_an_f_string() -> None:
    for value in (*(each / 1000 for each in range(3000)), 0.000001, 999_999_999.999, 1e30, -1.5):
        assert (decimal(value), decimal(value, 6)) == (f"{value:.2f}", f"{value:.6f}")


def test_lines_from_the_configuration_follow_each_change(ours: Ours) -> None:
    for zone, change in (("a", ours.config.settle), ("b", ours.config.record)):
        change("zone", zone)
        assert parse_fields(render(ours))["availability_zone"] == zone
    for policy in ("allkeys-lfu", "volatile-ttl"):
        ours.call(b"CONFIG", b"SET", b"maxmemory-policy", policy.encode())
        assert f"maxmemory-policy={policy}" in ours.config.rendered(compared_values)


def test_the_largest_limit_is_shown(ours: Ours) -> None:
    ours.call(b"CONFIG", b"SET", b"maxmemory", b"%d" % (2**64 - 1))
    assert int(parse_fields(render(ours))["maxmemory"]) == ours.config.integer("maxmemory") > 0


def test_figures_of_the_process_are_read_again_after_each_sample(ours: Ours) -> None:
    first = ours.meter.process()
    assert ours.meter.process() is first
    ours.meter.sample(ours.started_ms + 100)
    assert ours.meter.process() is not first
