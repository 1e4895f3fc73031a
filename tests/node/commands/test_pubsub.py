"""Channels and tracked keys as clients meet them: slow readers, many patterns, replicas."""

from __future__ import annotations

import re
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack

import pytest
import redis.cache

from client.topology import parse_fields
from node.engine.requests.session import Session
from tests.support import memcached
from tests.support.oracle import NodeServer, Ours, Wire
from tests.support.protocol import request, split_replies
from tests.support.waiting import wait_until


def reported(session: Session) -> list[bytes]:
    return split_replies(session.take_output())


def client(ours: Ours, *commands: bytes) -> Session:
    """A client that speaks RESP3 and has said this."""
    session = ours.connect()
    session.feed(b"HELLO 3\r\n")
    for line in commands:
        assert not session.feed(line + b"\r\n").startswith(b"-"), line
    return session


def test_a_message_never_stands_within_a_reply(ours: Ours) -> None:
    me = client(ours, b"SUBSCRIBE a", b"MULTI", b"PUBLISH a 1", b"PING", b"PUBLISH a 2")
    assert split_replies(me.feed(b"EXEC\r\nPING\r\n")) == [
        b"*3\r\n:1\r\n+PONG\r\n:1\r\n",
        b">3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\n1\r\n",
        b">3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\n2\r\n",
        b"+PONG\r\n",
    ]


def test_messages_come_to_who_wants_no_replies(ours: Ours) -> None:
    me = client(ours)
    assert (
        me.feed(b"CLIENT REPLY OFF\r\nSUBSCRIBE a\r\nPING\r\n")
        == b">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n"
    )
    ours.call(b"PUBLISH", b"a", b"x")
    assert reported(me) == [b">3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nx\r\n"]


def test_nothing_is_kept_of_clients_that_are_fresh_again(ours: Ours) -> None:
    me = client(
        ours, b"SUBSCRIBE a b", b"PSUBSCRIBE c*", b"SSUBSCRIBE d", b"CLIENT TRACKING ON BCAST", b"MONITOR"
    )
    observer = ours.engine.observer
    assert observer.pubsub.subscription_count == 4
    assert me.feed(b"RESET\r\n").endswith(b"+RESET\r\n")
    assert observer.pubsub.subscription_count == 0
    assert not observer.tracking.trackers
    assert me.subscriptions is None
    ours.call(b"SET", b"k", b"v")
    assert me.take_output() == b""


def test_a_monitor_hears_its_own_transaction_in_order(ours: Ours) -> None:
    """What it is told before a reply goes out waits for that, and what comes later stays behind it."""
    me = client(ours, b"MONITOR", b"MULTI", b"PING", b"ECHO x")
    heard = me.feed(b"EXEC\r\n") + me.take_output()
    assert re.findall(rb'"([A-Z]+)"', heard) == [b"PING", b"ECHO", b"EXEC"]


def test_the_table_of_tracked_keys_has_a_limit(ours: Ours) -> None:
    tracking = ours.engine.observer.tracking
    tracking.set_key_count_max(100)
    me = client(ours, b"CLIENT TRACKING ON")
    heard = 0
    for number in range(1000):
        heard += me.feed(b"EXISTS k%d\r\n" % number).count(b"invalidate")
        heard += me.take_output().count(b"invalidate")
    assert tracking.key_count <= 100
    assert heard == 1000 - tracking.key_count


@pytest.mark.parametrize(
    "change",
    [
        b"SET k w", b"DEL k", b"APPEND k x", b"EXPIRE k 100", b"RENAME k other",
        b"FLUSHALL", b"FLUSHDB", b"SWAPDB 0 1",
    ],
)  # fmt: skip
def test_a_copy_is_called_out_of_date(ours: Ours, change: bytes) -> None:
    ours.call(b"SET", b"k", b"v")
    me = client(ours, b"CLIENT TRACKING ON", b"GET k")
    ours.call(*change.split())
    (message,) = reported(me)
    assert message.startswith(b">2\r\n$10\r\ninvalidate\r\n")
    ours.call(*change.split())
    if not change.startswith((b"FLUSH", b"SWAP")):
        assert reported(me) == []  # it has not read it again


def test_a_key_whose_time_is_over_is_told_of(ours: Ours) -> None:
    ours.engine.observer.notify("Kx")
    ours.call(b"SET", b"k", b"v", b"PX", b"50")
    me = client(ours, b"CLIENT TRACKING ON", b"GET k", b"PSUBSCRIBE __key*")

    def expired() -> bool:
        return ours.call(b"EXISTS", b"k") == b":0\r\n"

    wait_until(expired, "the key expires")
    assert [b"invalidate" in each or b"expired" in each for each in reported(me)] == [True, True]


def test_who_should_be_told_instead_is_gone() -> None:
    with NodeServer() as server, server.connect() as reader, server.connect() as writer:
        with server.connect() as ear:
            ear.call(b"SUBSCRIBE", b"__redis__:invalidate")
            other = server.connect()
            with other as wire:
                ids = wire.call(b"CLIENT", b"LIST", b"TYPE", b"pubsub")
            number = ids.split(b"id=")[1].split(b" ")[0]
            reader.call(b"HELLO", b"3")
            assert reader.call(b"CLIENT", b"TRACKING", b"ON", b"REDIRECT", number) == b"+OK\r\n"
            reader.call(b"GET", b"k")
            writer.call(b"SET", b"k", b"1")
            assert ear.receive().endswith(b"__redis__:invalidate\r\n*1\r\n$1\r\nk\r\n")
            reader.call(b"GET", b"k")

        def broken() -> bool:
            return (
                b"TYPE" not in (reply := writer.call(b"CLIENT", b"LIST", b"TYPE", b"pubsub"))
                and b"id=" not in reply
            )

        wait_until(broken, "the listener's end")
        writer.call(b"SET", b"k", b"2")
        assert b"tracking-redir-broken" in reader.receive()
        assert b"broken_redirect" in reader.call(b"CLIENT", b"TRACKINGINFO")


@pytest.mark.slow
@pytest.mark.parametrize(
    "listen", [b"SUBSCRIBE big\r\n", b"HELLO 3\r\nCLIENT TRACKING ON BCAST\r\n", b"MONITOR\r\n"]
)
@pytest.mark.extended
def test_who_never_reads_is_ended_and_nobody_else_suffers(listen: bytes) -> None:
    with NodeServer() as server, server.connect() as writer, server.connect() as other:
        other.call(b"SUBSCRIBE", b"small")
        deaf = socket.create_connection(("127.0.0.1", server.port))
        deaf.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        deaf.sendall(listen)
        key = b"k" * 1_000_000

        def ended() -> bool:
            writer.call(b"PUBLISH", b"big", key)
            if b"TRACKING" in listen:
                writer.call(b"SET", key, b"")
            stats = writer.call(b"INFO", b"stats")
            return b"client_output_buffer_limit_disconnections:1" in stats

        wait_until(ended, "its end")
        memory = writer.call(b"INFO", b"memory")
        assert int(parse_fields(memory)["used_memory"]) < 80_000_000
        assert writer.call(b"PUBLISH", b"small", b"x") == b":1\r\n"
        assert other.receive().endswith(b"$1\r\nx\r\n")
        deaf.close()


@pytest.mark.slow
def test_ten_thousand_patterns(ours: Ours) -> None:
    me = client(ours)
    me.feed(request([b"PSUBSCRIBE", *(b"news.%d.*" % number for number in range(10_000))]))
    assert ours.call(b"PUBSUB", b"NUMPAT") == b":10000\r\n"
    assert ours.call(b"PUBLISH", b"news.77.x", b"hello") == b":1\r\n"
    assert len(reported(me)) == 1
    assert ours.call(b"PUBLISH", b"other", b"hello") == b":0\r\n"


@pytest.mark.slow
def test_clients_of_a_replica_hear_what_its_primary_is_told() -> None:
    with NodeServer() as primary, primary.connect() as writer, ExitStack() as stack:
        replica = stack.enter_context(NodeServer("--replica-of", f"127.0.0.1:{primary.port}"))
        with replica.connect() as ear:

            def linked() -> bool:
                return b"master_link_status:up" in _ask(replica.connect, b"INFO", b"replication")

            wait_until(linked, "the link", within_s=20)
            ear.call(b"SUBSCRIBE", b"a")
            assert writer.call(b"PUBLISH", b"a", b"far") == b":0\r\n"
            assert ear.receive().endswith(b"$3\r\nfar\r\n")
            writer.pipeline([[b"MULTI"], [b"PUBLISH", b"a", b"in"], [b"SET", b"k", b"v"], [b"EXEC"]])
            assert ear.receive().endswith(b"$2\r\nin\r\n")


def _ask(connect: Callable[[], object], *words: bytes) -> bytes:
    with connect() as wire:  # type: ignore[attr-defined]
        assert isinstance(wire, Wire)
        return wire.call(*words)


def test_redis_py_keeps_copies_and_learns_of_changes() -> None:
    cached = redis.cache.CacheConfig()
    with (
        NodeServer() as server,
        redis.Redis(port=server.port, protocol=3, cache_config=cached, decode_responses=True) as reader,
        redis.Redis(port=server.port) as writer,
    ):
        writer.set("k", "1")
        assert reader.get("k") == reader.get("k") == "1"
        cache = reader.get_cache()
        assert cache is not None
        assert cache.size == 1
        reads = writer.info("stats")["keyspace_hits"]
        assert reader.get("k") == "1"
        assert writer.info("stats")["keyspace_hits"] == reads  # from its copy
        writer.set("k", "2")
        wait_until(lambda: reader.get("k") == "2", "the new value")
        writer.set("k", "3", px=20)
        wait_until(lambda: reader.get("k") is None, "its end")
        assert writer.info("clients")["tracking_clients"] == 1


def test_patterns_that_were_given_up_cost_a_message_nothing() -> None:
    ours = memcached.Ours()
    many, one, publisher = (ours.redis() for _ in range(3))
    one.feed(request([b"PSUBSCRIBE", b"n*"]))
    messages = request([b"PUBLISH", b"other", b"x"]) * 2_000

    def processor_s() -> float:
        began_s = time.process_time()
        publisher.feed(messages)
        return time.process_time() - began_s

    before_s = processor_s()
    patterns = [b"p%d*" % number for number in range(100_000)]
    for verb in (b"PSUBSCRIBE", b"PUNSUBSCRIBE"):
        many.feed(request([verb, *patterns]))
    assert processor_s() < 10 * before_s + 0.05
    assert publisher.feed(request([b"PUBLISH", b"news", b"x"])) == b":1\r\n"


def test_a_shared_subscription_counts_for_the_routers_clients(ours: Ours) -> None:
    share = b"HELLO ROUTER SUBSCRIBERS"
    router = client(ours, b"CLIENT SETNAME grapevine-router", share, share + b" subscribe a 3 b 1")
    own = client(ours, b"SUBSCRIBE a")
    assert ours.call(b"PUBLISH", b"a", b"x") == b":4\r\n"
    assert reported(router) == reported(own)
    assert router.feed(share + b" subscribe b 0\r\n") == b"+OK\r\n"
    assert ours.call(b"PUBSUB", b"CHANNELS") == b"*1\r\n$1\r\na\r\n"
    wrong = [share + each for each in (b"", b" get a 1", b" subscribe a", b" subscribe a -1")]
    for line in (*wrong, b"SUBSCRIBE a", b"UNSUBSCRIBE"):
        assert router.feed(line + b"\r\n").startswith(b"-ERR"), line
    router.feed(b"RESET\r\n")
    assert ours.call(b"PUBLISH", b"a", b"x") == b":1\r\n"
