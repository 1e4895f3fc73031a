"""What will hurt later, as `status` and the console report it."""

import re
from dataclasses import replace

import pytest
import trio

from client.inspection.cluster_checks import check_cluster, missing_copies
from client.inspection.cluster_view import build_rows
from client.inspection.node_view import ClockReading, observe
from client.topology import Address
from console.advice import advise
from tests.support.views import node_views
from tests.support.wrong_clock import AHEAD_S, NodeAhead

A, B, C, D = ADDRESSES = [Address(f"10.0.0.{host}", 7000) for host in range(1, 5)]  # C copies A, D copies B
INFO = {"grapevine_settings_revision": "0", "grapevine_parameters": "maxmemory=100,save=60%201"}
QUICK_STOP = {"grapevine_parameters": INFO["grapevine_parameters"] + ",shutdown-timeout=1"}
USAGE = (
    "keys=0,bytes=0,hits=0,misses=0,writes=0,evictions=0,expirations=0,refusals=0,maxmemory=0,"
    "evict=no,counting=0"
)
ON_TIME = ClockReading(3600, 0.1)  # our own clock is an hour late
SAFE = {view.address: replace(view, info=INFO, clock=ON_TIME) for view in node_views(ADDRESSES)}


def telling(address, views=SAFE, **info):
    return {**views, address: replace(views[address], info=views[address].info | info)}


def with_router(**info):
    router = replace(SAFE[A], address=Address("10.0.0.1", 6379), role="router", id="", info=INFO | info)
    return {**SAFE, router.address: router}


def holding(used, quota=0, address=A, views=SAFE, evict="no", memory=0):
    usage = USAGE.replace("bytes=0", f"bytes={used}").replace("maxmemory=0", f"maxmemory={quota}")
    views = {**views, address: replace(views[address], data_bytes_max=memory)}
    return telling(address, views, namespace_jobs=usage.replace("evict=no", f"evict={evict}"))


def hitting(address=A, views=SAFE, **changes):
    """Just enough reads and time, and just ten points below the simulation."""
    info = {"hit_ratio_status": "ok", "hit_ratio_window_seconds": "120", "sampled_reads": "1000"}
    ratios = {"hit_ratio_actual": "0.4", "hit_ratio_at_100pct": "0.5"}
    return telling(address, views, **info | ratios | changes)


def with_clock(ahead_s, error_s=0.125):
    views = {address: replace(view, clock=ClockReading(0, 0.25)) for address, view in SAFE.items()}
    return {**views, C: replace(SAFE[C], clock=ClockReading(ahead_s, error_s))}


def everywhere(**info):
    return {address: replace(view, info=INFO | info) for address, view in SAFE.items()}


def with_queue(**info):
    views = everywhere(**info)
    return telling(A, telling(C, views, whole_db1="keys=7,bytes=9"), whole_db1="keys=7,bytes=9")


def lately(error):
    return {f"grapevine_{error}_errors": "2", f"grapevine_{error}_last_time": "1", "server_time_usec": "1"}


def with_router_elsewhere(views):
    router = replace(SAFE[A], address=Address("10.0.0.9", 6379), role="router", id="")
    return {**views, router.address: router}


def in_zones(zones):
    views = SAFE
    for address, zone in zip(ADDRESSES, zones, strict=True):
        views = telling(address, views, availability_zone=zone.strip())
    return views


def on_hosts(hosts):
    addresses = [Address(f"10.0.0.{host}", 7000 + at) for at, host in enumerate(hosts)]
    return {view.address: replace(view, info=INFO) for view in node_views(addresses)}


@pytest.mark.parametrize(
    ("views", "what"),
    [
        (SAFE, ""),
        (telling(A, grapevine_stemmer="3.1"), ""),
        (telling(B, telling(A, grapevine_stemmer="3.1"), grapevine_stemmer="2.2"), "differ in PyStemmer"),
        (telling(A, tiering_dir_in_memory="1"), "is in RAM"),
        ({**SAFE, D: "refused"}, ""),
        (
            telling(C, grapevine_parameters="maxmemory=100"),
            "save: 60 1 on .*2:7000, .*; the default on 10.0.0.3",
        ),
        (telling(C, grapevine_parameters="maxmemory=9,save=60%201"), "differ in maxmemory"),
        (with_router(grapevine_parameters=""), ""),
        (with_router(grapevine_parameters="lease-ms=9000"), "differ in lease-ms"),
        (telling(C, grapevine_settings_refused="a,b"), "10.0.0.3:7000 cannot apply .* a, b"),
        ({**SAFE, C: replace(SAFE[C], info={})}, ""),
        (telling(A, namespace_jobs=USAGE), ""),
        (telling(C, grapevine_login_problem="why"), "login of 10.0.0.3:7000 .* fail: why"),
        (on_hosts("1213"), "shard of 10.0.0.1:7000 are on the machine 10.0.0.1"),
        (on_hosts("1111"), ""),
        (on_hosts("1122"), ""),
        (in_zones("abac"), "shard of 10.0.0.1:7000 are in the zone a"),
        (in_zones("aaaa"), ""),
        (in_zones(" a b"), ""),
        (telling(A, grapevine_routers_down="id@10.0.0.1:6379"), "router 10.0.0.1:6379 is down.* FORGET id"),
        (telling(A, grapevine_routers_down="id@2001:db8::1:6379"), r"router \[2001:db8::1\]:6379 is down"),
        (telling(A, with_router(), grapevine_routers_down="id@10.0.0.1:6379"), ""),
        ({**SAFE, C: replace(SAFE[C], clock=ClockReading(3605, 0.1))}, "10.0.0.3:7000 is 5 s ahead"),
        ({**SAFE, C: replace(SAFE[C], clock=ClockReading(0, 0.1))}, "10.0.0.3:7000 is 3,600 s behind"),
        ({**SAFE, C: replace(SAFE[C], clock=ClockReading(3605, 4))}, ""),  # it was slow to answer
        (telling(C, grapevine_clock_offset_ms="7200000"), "10.0.0.3:7000 expires keys .* 7,200 s ahead"),
        (telling(C, grapevine_clock_offset_ms="-9000"), "10.0.0.3:7000 expires keys .* 9 s behind"),
        (telling(C, grapevine_clock_offset_ms="1500"), ""),
        (telling(A, grapevine_backup_place="nodes"), "would not survive the loss of a machine"),
        (telling(A, grapevine_backup_place="store"), ""),
        (telling(A, grapevine_backup_last_status="err"), "cannot take automatic backups"),
        (telling(A, grapevine_backup_age_seconds=str(27 * 3600)), "no automatic backup for 27 hours"),
        (telling(A, grapevine_backup_age_seconds=str(25 * 3600)), ""),
        (telling(B, tls_ca_cert_expires_in_seconds="86400"), "tls-ca-cert-file expires in 1.0 days"),
        (telling(B, tls_server_cert_expires_in_seconds="-5"), "tls-cert-file has expired"),
        (telling(B, tls_server_cert_expires_in_seconds=str(31 * 86400)), ""),
        (telling(B, tls_server_cert_expires_in_seconds=str(30 * 86400)), ""),
        (telling(B, tls_server_cert_expires_in_seconds="0"), "has expired"),
        (telling(B, tls_server_cert_expires_in_seconds="1"), "expires in 0.0 days"),
        (telling(A, grapevine_backup_age_seconds=str(26 * 3600)), ""),
        (telling(A, grapevine_backup_age_seconds=str(9999 * 3600)), "for 9999 hours"),
        (telling(C, grapevine_clock_offset_ms="2000"), ""),
        (telling(A, repl_throttle_waits_for="replica b:1"), "slows down writes until replica b:1 has"),
        (telling(B, grapevine_last_divergence="it is ahead"), "costs a full sync: it is ahead"),
        (with_clock(2.375), ""),
        (with_clock(2.5), "is 2 s ahead"),
        (holding(89, 100), ""),
        (holding(90, 100), "jobs may not evict, and uses 90% of its quota on 10.0.0.1:7000. Its"),
        (holding(90, 100, evict="yes"), ""),
        (holding(90, memory=100), "uses 90% of maxmemory"),
        (holding(1, 1, B, holding(90, 100)), "uses 100% of its quota on 10.0.0.1:7000, 10.0.0.2:7000"),
        (holding(100, 100, C), ""),  # a replica
        (hitting(), r"10.0.0.1:7000 is 40.*but 50.*same size\. "),
        (hitting(B, hitting()), r"\(likewise 10.0.0.2:7000\)"),
        (hitting(hit_ratio_actual="0.41"), ""),
        (hitting(hit_ratio_status="warming"), ""),
        (hitting(hit_ratio_window_seconds="119"), ""),
        (hitting(sampled_reads="999"), ""),
        (everywhere(grapevine_login_problem="why"), r"of 10.0.0.1:7000, \S+, \S+ and 1 more at"),
        (telling(A, everywhere(grapevine_login_problem="why"), grapevine_login_problem=""), "4:7000 at"),
        (telling(A, grapevine_settings_count="1"), ""),
        (telling(C, grapevine_parameters="maxmemory=100,save="), "; empty on 10.0.0.3.*config set save"),
        (with_router(grapevine_parameters="lease-ms=9000"), "run grapevine restart"),
        (with_router_elsewhere(with_router(**QUICK_STOP)), ""),
        (telling(C, **QUICK_STOP), "differ in shutdown-timeout"),
        ({**SAFE, C: replace(SAFE[C], cluster=False, info=INFO | {"grapevine_login_problem": "why"})}, ""),
        (telling(C, everywhere(grapevine_parameters="save=1"), grapevine_parameters=""), "differ in save"),
        (with_router_elsewhere(on_hosts("1111")), ""),
        ({address: replace(view, lines=()) for address, view in on_hosts("1213").items()}, ""),
        ({A: telling(A, hidden_db2="keys=7,bytes=9")[A]}, "database 2 is whole"),
        (
            telling(A, grapevine_crossslot_last_command="del", **lately("crossslot")),
            "2 requests with CROSSSLOT",
        ),
        (telling(A, **lately("unfollowed_moved")), "has answered MOVED 2 times"),
        (telling(A, spread_db1="keys=7,bytes=9"), ""),
        (telling(A, hidden_db0="keys=7,bytes=9"), "databases 16 is too low"),
        (telling(C, grapevine_promotable="0"), "no failover can replace 10.0.0.1:7000: .*replica-priority 0"),
        (telling(A, grapevine_promotable="0"), ""),
        (with_queue(), ""),
        (with_queue(grapevine_databases_spread="0 1 2", grapevine_databases_setting="0 1 2"), ""),
        (with_queue(grapevine_databases_spread="0 1 2"), "stored as whole.*spread-databases .0 2"),
        (
            telling(A, hidden_db1="keys=7,bytes=9"),
            "database 1 is whole, but has 7 keys.*spread-databases .0 1",
        ),
    ],
)
def test_each_risk_is_found_once_and_the_console_shows_it(views, what):
    findings = check_cluster(views)
    assert [bool(re.search(what, str(each))) for each in findings] == [True] * bool(what), findings
    assert {each.remedy for each in findings} <= {each.do for each in advise(views, build_rows(views))}


@pytest.mark.extended
def test_a_view_tells_how_far_the_members_clock_is_ahead():
    with NodeAhead() as node:
        clock = trio.run(observe, Address("127.0.0.1", node.port), 30_000).clock
    assert abs(clock.ahead_s - AHEAD_S) <= clock.error_s + 0.01


def test_differing_namespace_lines_need_a_restart():
    (finding,) = check_cluster(telling(C, grapevine_parameters=INFO["grapevine_parameters"] + ",namespace=a"))
    assert "grapevine restart" in finding.remedy


@pytest.mark.parametrize(
    ("views", "urgent"),
    [
        (holding(99, 100), False),
        (holding(100, 100), True),
        (telling(B, tls_server_cert_expires_in_seconds="1"), False),
        (telling(B, tls_server_cert_expires_in_seconds="0"), True),
    ],
)
def test_a_risk_is_urgent_once_clients_notice_it(views, urgent):
    assert [each.urgent for each in check_cluster(views)] == [urgent]


@pytest.mark.parametrize(
    ("used", "maxmemory", "policy", "warns"),
    [
        (95, 0, "allkeys-lru", True),
        (95, 200, "noeviction", True),
        (95, 200, "allkeys-lru", False),
        (80, 0, "noeviction", False),
    ],
)
def test_a_full_container_is_a_risk_unless_keys_are_evicted(used, maxmemory, policy, warns):
    info = {"used_memory": str(used), "maxmemory": str(maxmemory), "maxmemory_policy": policy}
    findings = check_cluster(telling(A, memory_limit_for_data="100", **info))
    assert ["memory-limit is nearly used up" in each.text for each in findings] == [True] * warns


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"min-replicas-to-write": "1", "write-quorum": "3"}, []),
        ({"min-replicas-to-write": "2"}, ["min-replicas-to-write"]),
        ({"min-replicas-to-write": "2", "min-replicas-max-lag": "0"}, []),
        ({"write-durability": "quorum", "write-quorum": "2"}, []),
        ({"write-durability": "quorum", "write-quorum": "3"}, ["write-quorum"]),
    ],
)
def test_a_parameter_that_needs_a_second_replica_is_named(values, named):
    assert [each.text.split()[0] for each in missing_copies(values, 1)] == named
