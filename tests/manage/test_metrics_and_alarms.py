"""Node metrics, alarms, and the delivery of SNS messages."""

from __future__ import annotations

import http.server
import json
import socket
import sqlite3
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio
import trio.testing

from manage.alarms import by_period, judge, statistic
from manage.cloudwatch_metrics import node_metrics
from manage.manager import Manager
from manage.memcached import COUNTERS, LEVELS, memcached_metrics
from manage.metrics_collector import ring
from manage.metrics_store import KEPT_S, PERIOD_S, MetricsStore
from manage.operations.request import Request
from manage.settings import ManagerSettings
from manage.state import ManagerState, Topic, TopicMessage, TopicSubscription
from manage.topics import TRIES, BadEndpoint, TopicDelivery, check_endpoint, may_reach, publish
from tests.manage.world import CLOUDWATCH, Driver, World
from tests.support.certificates import Authority

ARN = "arn:aws:sns:local:000000000000:"
BEFORE = {
    "run_id": "a", "keyspace_hits": "10", "keyspace_misses": "10", "used_cpu_user": "1.0",
    "used_memory": "50", "maxmemory": "200", "cmdstat_get": "calls=5,usec=1",
    "db0": "keys=3,expires=1,avg_ttl=0", "role": "master",
}  # fmt: skip
NOW = BEFORE | {
    "keyspace_hits": "40",
    "keyspace_misses": "20",
    "used_cpu_user": "7.0",
    "cmdstat_get": "calls=45,usec=9",
    "cmdstat_set": "calls=2,usec=9",
}


def test_counter_metrics_are_the_increase_per_minute() -> None:
    found = node_metrics(NOW, BEFORE, 60.0)
    assert found["CacheHits"] == 30
    assert found["CacheHitRate"] == 0.75
    assert found["CPUUtilization"] == 10.0
    assert found["DatabaseMemoryUsagePercentage"] == 25.0
    assert (found["GetTypeCmds"], found["SetTypeCmds"], found["StringBasedCmds"]) == (40, 2, 42)
    assert (found["CurrItems"], found["CurrVolatileItems"], found["IsPrimary"]) == (3, 1, 1)


def test_a_process_that_is_new_has_no_rates_yet() -> None:
    for before in (None, BEFORE | {"run_id": "b"}):
        assert "CacheHits" not in node_metrics(NOW, before, 60.0)


def test_samples_are_kept_for_fifteen_days() -> None:
    samples = MetricsStore(None)
    samples.add(10, {"n": {"x": 1.0}})
    samples.add(11, {"n": {"x": 2.0, "y": 3.0}})
    assert list(samples.read("n", "x", 600, 720)) == [(600, 1.0), (660, 2.0)]
    assert list(samples.read("n", "x", 601, 720)) == [(660, 2.0)]
    assert sorted(samples.names()) == [("n", "x"), ("n", "y")]
    samples.add(11 + KEPT_S // PERIOD_S, {})
    assert list(samples.read("n", "x", 0, 720)) == [(660, 2.0)]


def test_memcached_has_its_own_metrics() -> None:
    names = {*COUNTERS.values(), *LEVELS.values(), "rusage_user", "rusage_system", "limit_maxbytes"}
    before = dict.fromkeys(names, "10") | {"pid": "7"}
    now = before | {"get_hits": "40", "cmd_get": "50", "rusage_user": "16", "bytes": "4"}
    found = memcached_metrics(now, before, 60.0)
    assert (found["GetHits"], found["CmdGet"], found["GetMisses"]) == (30, 40, 0)
    assert (found["CPUUtilization"], found["BytesUsedForCacheItems"], found["UnusedMemory"]) == (10, 4, 6)
    assert "GetHits" not in memcached_metrics(now, before | {"pid": "8"}, 60.0)


def test_a_cluster_with_several_nodes_is_read_together_or_node_by_node() -> None:
    samples = MetricsStore(None)
    samples.add(10, {"mem/0001": {"x": 1.0}, "mem/0002": {"x": 2.0}, "mem2": {"x": 5.0}})
    assert sorted(samples.read("mem", "x", 600, 660)) == [(600, 1.0), (600, 2.0)]
    assert list(samples.read("mem", "x", 600, 660, "0002")) == [(600, 2.0)]
    assert list(samples.read("mem2", "x", 600, 660, "0001")) == [(600, 5.0)]


ALARM = {"ComparisonOperator": "GreaterThanThreshold", "Threshold": 80.0}


@pytest.mark.parametrize(
    ("needed", "datapoints", "states"),
    [
        (3, "0-X-X", "OK OK OK OK"),
        (3, "0----", "OK OK OK OK"),
        (3, "-----", "INSUFFICIENT_DATA kept ALARM OK"),
        (3, "0XX-X", "ALARM ALARM ALARM ALARM"),
        (3, "--X--", "ALARM kept ALARM OK"),
        (3, "---X-", "OK OK ALARM OK"),
        (2, "0-X-X", "ALARM ALARM ALARM ALARM"),
        (2, "00X0X", "ALARM ALARM ALARM ALARM"),
        (2, "0-X--", "OK OK ALARM OK"),
        (2, "----0", "OK OK ALARM OK"),
        (2, "---X-", "ALARM kept ALARM OK"),
        (2, "XX0X0", "OK OK OK OK"),
    ],
)
def test_an_alarms_state_follows_its_datapoints(needed: int, datapoints: str, states: str) -> None:
    """The cases of CloudWatch's user guide, the newest datapoint last. X breaches, and 0 is the threshold."""
    by_age = {5 - at: {"X": 90.0, "0": 80.0}[mark] for at, mark in enumerate(datapoints) if mark != "-"}
    wanted = ALARM | {"EvaluationPeriods": 3, "DatapointsToAlarm": needed}
    verdicts = [
        judge(wanted | {"TreatMissingData": treatment}, by_age)
        for treatment in ("missing", "ignore", "breaching", "notBreaching")
    ]
    assert [each[0] if each else "kept" for each in verdicts] == states.split()


def test_an_alarm_costs_only_as_much_as_its_datapoints() -> None:
    driver = Driver(World(), ManagerSettings(Path("/nowhere"), "secret"))
    wanted: dict[str, Any] = ALARM | {
        "Namespace": "AWS/ElastiCache", "MetricName": "x", "Statistic": "Sum", "Period": 60,
        "Dimensions": [{"Name": "CacheClusterId", "Value": "n"}], "DatapointsToAlarm": 1,
    }  # fmt: skip
    driver.call("PutMetricAlarm", CLOUDWATCH, AlarmName="a", EvaluationPeriods=10**30, **wanted)
    driver.samples.add(10, {"n": {"x": 90.0}})
    ring(Request(driver.reconciler, {}, driver.now_s))
    assert driver.reconciler.state.alarms["a"].state == "ALARM"


def test_statistics_are_computed_per_period() -> None:
    points = [(600.0, 1.0), (660.0, 3.0), (900.0, 5.0)]
    assert by_period(points, 600, 300, "Average") == {600: 2.0, 900: 5.0}
    assert statistic("p50", [1.0, 2.0, 3.0]) == 2.0
    with pytest.raises(ValueError, match="p0 and p100"):
        statistic("p101", [1.0])


# --- topics ------------------------------------------------------------------------------------------


@pytest.fixture
def endpoint() -> Iterator[tuple[str, list[dict[str, Any]]]]:
    """An HTTP server of this machine, and what it was sent. It fails the first time."""
    received: list[dict[str, Any]] = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            received.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(500 if len(received) == 1 else 200)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/hook?a=1", received
        server.shutdown()
        thread.join()


def test_a_message_reaches_the_file_once_and_the_endpoint_in_the_end(
    tmp_path: Path, endpoint: tuple[str, list[dict[str, Any]]]
) -> None:
    url, received = endpoint
    state = ManagerState()
    publish(state, 0.0, ARN + "alerts", "subject", {"a": 1})
    (message,) = state.messages
    topic = state.topics["alerts"]
    topic.subscriptions.append(TopicSubscription("1", "http", url))
    courier = TopicDelivery(tmp_path / "topics", ARN, "")
    assert not courier.deliver(message, topic)
    assert courier.deliver(message, topic)
    (line,) = (tmp_path / "topics" / "alerts.jsonl").read_text().splitlines()
    assert (tmp_path / "topics").stat().st_mode & 0o077 == 0
    assert json.loads(line).items() < received[0].items() == received[1].items()
    assert received[0]["TopicArn"] == ARN + "alerts"


@pytest.mark.parametrize("url", ["http://127.0.0.1:1/", "http://127.0.0.1:1/\u00e4", "http://no..name/"])
def test_an_endpoint_that_is_not_there_is_given_up(tmp_path: Path, url: str) -> None:
    topic = Topic("t", [TopicSubscription("1", "http", url)])
    courier = TopicDelivery(tmp_path, ARN, "")
    message = TopicMessage("id", "t", "", "", 0.0)
    assert [courier.deliver(message, topic) for _ in range(TRIES)] == [False, False, True]


async def test_metrics_that_cannot_be_stored_do_not_end_the_manager(
    autojump_clock: trio.testing.MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    del autojump_clock
    manager = AsyncMock()
    manager._meter.measure.side_effect = sqlite3.OperationalError("database or disk is full")
    with trio.move_on_after(3 * PERIOD_S):
        await Manager._monitor(manager)
    assert caplog.text.count("an internal error has ended") >= 2


def test_messages_stay_in_private_networks() -> None:
    assert all(map(may_reach, ("127.0.0.1", "10.1.2.3", "192.168.1.1", "::1")))
    assert not any(map(may_reach, ("169.254.1.1", "0.0.0.0", "203.0.113.5", "fe80::1")))
    assert not any(may_reach(each, "https") for each in ("169.254.1.1", "0.0.0.0", "fe80::1", "fd00::1"))
    for url in ("ftp://127.0.0.1/", "http://", "file:///etc/passwd", "http://a:b/"):
        with pytest.raises(BadEndpoint):
            check_endpoint(url)


@pytest.mark.parametrize(
    ("host", "authority", "is_delivered"),
    [("localhost", "ca", True), ("localhost", "other", False), ("127.0.0.1", "ca", False)],
)
def test_an_https_endpoint_needs_a_trusted_certificate_for_its_name(
    tmp_path, monkeypatch, host, authority, is_delivered
):
    authorities, received = {name: Authority(tmp_path, name) for name in ("ca", "other")}, []
    monkeypatch.setenv("SSL_CERT_FILE", authorities[authority].file)
    resolve = socket.getaddrinfo  # localhost may be ::1 too
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *words, **more: resolve("127.0.0.1", *words, **more))

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            assert self.headers["Authorization"] == "Basic YTpA"  # a:@
            received.append(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["Message"])
            self.send_response(200)
            self.end_headers()

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*authorities["ca"].vouch("hook", address="192.0.2.1"))
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        (thread := threading.Thread(target=server.handle_request)).start()
        topic = Topic("t", [TopicSubscription("1", "https", f"https://a:%40@{host}:{server.server_port}/")])
        done = TopicDelivery(tmp_path, ARN, "").deliver(TopicMessage("id", "t", "", "alarm", 0.0), topic)
        thread.join()
    assert (done, received) == (is_delivered, ["alarm"] * is_delivered)


def test_a_topic_with_the_longest_name_has_a_file(tmp_path: Path) -> None:
    name = "t" * 256
    assert TopicDelivery(tmp_path, ARN, "").deliver(TopicMessage("id", name, "", "", 0.0), Topic(name))
    (file,) = tmp_path.iterdir()
    assert json.loads(file.read_text())["TopicArn"] == ARN + name
