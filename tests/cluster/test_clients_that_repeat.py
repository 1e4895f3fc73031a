"""Real processes, and clients that send every unanswered request again. Frozen voters stand in for a cut."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
import redis

from client.resp import ErrorReply
from foundation.slots import slot_of
from tests.cluster import shard_events
from tests.cluster.line_client import Connection
from tests.cluster.local import running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]

LEASE_S = 1.0
HERE, THERE = "{b}", "{a}"  # hash tags of the two shards; HERE is beside slot 0
WRITES = {
    "plain": ["INCR KEY"],
    "pipeline": ["GET KEY", "INCR KEY", "GET KEY"],
    "transaction": ["MULTI", "INCR KEY", "EXEC"],
    "script": ["EVAL return(redis.call('incr',KEYS[1])) 1 KEY"],
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("repeat"), shards=2, memcached=True, secured=False) as made:
        yield made


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: Connection(stack.enter_context(socket.create_connection(("127.0.0.1", port), 30)))


def shows_no_lease(node):
    try:
        return not node.info("cluster")["grapevine_has_lease"]
    except redis.TimeoutError:  # a reply that is unsent when the lease ends waits for the next lease
        return False


@contextmanager
def without_lease(cluster, primary):
    with ExitStack() as stack:
        for port in set(cluster.ports) - {primary}:
            stack.enter_context(shard_events.frozen(cluster, port))
        node = cluster.node(primary, socket_timeout=LEASE_S)
        wait_until(lambda: shows_no_lease(node), "the lease has ended")
        yield
        time.sleep(LEASE_S)  # the length of the trouble


def lines_of(kind, key):
    return [line.replace(" KEY", f" {key}") for line in WRITES[kind]]


def test_each_write_runs_once_when_the_lease_is_back(cluster, connect):
    primary = shard_events.copies_of(cluster, HERE)[0]
    cases = [(port, kind, f"{HERE}{port}{kind}") for port in (primary, cluster.proxy_port) for kind in WRITES]
    counters = [f"{HERE}repeated", f"{HERE}quiet", f"{HERE}meta"]
    connect(cluster.proxy_port)(*(f"SET {key} 0" for key in counters))

    waiting = []
    with without_lease(cluster, primary):
        for port, kind, key in cases:
            for lines in (lines_of(kind, key), ["CLIENT REPLY OFF", *lines_of(kind, f"{key}quiet")]):
                leaver = connect(port)
                leaver.send(*lines)
                leaver.socket.close()
            waiting.append((connect(port), lines_of(kind, key)))
            waiting[-1][0].send(*lines_of(kind, key))

        for line in (f"incr {counters[0]} 1", f"incr {counters[1]} 1 noreply", f"ma {counters[2]} q"):
            with connect(cluster.memcached_port).socket as leaver:
                leaver.sendall(f"{line}\r\n".encode())
        retry = connect(cluster.memcached_port).socket
        retry.sendall(f"incr {counters[0]} 1\r\n".encode())

    assert retry.recv(99).strip().isdigit()
    replies = [client.read() for client, lines in waiting for _ in lines]
    assert not [each for each in replies if isinstance(each, ErrorReply)]
    keys = [*counters, *(key + end for _, _, key in cases for end in ("", "quiet"))]
    reader = connect(cluster.proxy_port)
    assert {key: reader(f"GET {key}") for key in keys} == dict.fromkeys(keys, b"1")


@pytest.mark.parametrize("stalled", ["primary", "router"])
def test_a_stall_beyond_the_lease_drops_nothing(cluster, connect, stalled):
    primary, key = shard_events.copies_of(cluster, HERE)[0], HERE + stalled
    reader = connect(cluster.proxy_port)
    reader(f"GET {key}")
    with shard_events.frozen(cluster, primary if stalled == "primary" else cluster.router_port):
        for port in [primary, cluster.proxy_port] * 10:
            with connect(port).socket as leaver:
                leaver.sendall(f"INCR {key}\r\n".encode())
            time.sleep(LEASE_S / 10)
    wait_until(lambda: reader(f"GET {key}") == b"20", "all writes have run")


def test_a_recalled_connection_runs_nothing_more(cluster, connect):
    primary = shard_events.copies_of(cluster, HERE)[0]
    stuck, successor = connect(primary), connect(primary)
    for each in (stuck, successor):
        each("CLIENT SETNAME grapevine-router", "HELLO ROUTER RESUME")
    stuck("HELLO ROUTER SHARED id secret")
    assert successor("HELLO ROUTER RECALL guess") is None
    assert stuck(f"INCR {HERE}recalled") == 1

    received = int(stuck("CLIENT INFO").partition(b"tot-net-in=")[2].split()[0])
    assert successor("HELLO ROUTER RECALL secret") == received
    for kind in WRITES:
        assert isinstance(stuck("HELLO ROUTER RESUME", *lines_of(kind, f"{HERE}recalled")), ErrorReply)
    assert successor(f"GET {HERE}recalled") == b"1"


def test_a_silent_primary_is_suspect_and_then_the_others_tell_of_its_successor(cluster, connect):
    healthy = shard_events.copies_of(cluster, HERE)[0]
    silent = shard_events.copies_of(cluster, THERE)[0]
    watcher, clients = connect(healthy), {name: connect(healthy) for name in ("", "ioredis", "redis-py")}
    for name in ("ioredis", "redis-py"):
        clients[name](f"CLIENT SETINFO LIB-NAME {name}")
    pool = [connect(healthy) for _ in range(3)]
    flags_seen = set()

    def is_replaced():
        state = watcher("CLUSTER INFO").split()[0]
        [row] = [each.split() for each in watcher("CLUSTER NODES").splitlines() if b":%d@" % silent in each]
        if row[8:]:
            flags_seen.update([state, *row[2].split(b",")])
        return not row[8:]

    def replies_to(name, *lines):
        clients[name].send(*lines)
        return [getattr(reply := clients[name].read(), "text", reply) for _ in lines]

    moved, read = f"MOVED {slot_of(HERE.encode())} 127.0.0.1:{healthy}", f"EXISTS {HERE}untouched"
    with shard_events.frozen(cluster, silent):
        wait_until(is_replaced, "the replica leads")
        wait_until(lambda: isinstance(watcher(read), ErrorReply), "the node gives a sign")

        assert replies_to("redis-py", read + "1") == [0]
        assert replies_to("", read + "2", read) == [0, 0]
        assert replies_to("", read + "3") == [moved]
        assert replies_to("ioredis", read + "4", "MULTI", read, "EXEC")[:3] == [moved, b"OK", moved]
        assert replies_to("ioredis", f"INCR {HERE}untouched4") == [moved], "it would overtake"
        assert replies_to("ioredis", read + "4") == [0]

        # Other callers send the same bytes as a redirected request, also after the next reminder.
        assert [each(read + "3") for each in pool] == [0] * len(pool)
        wait_until(lambda: isinstance(watcher(read + "5"), ErrorReply), "the node gives another sign")
        assert [each(read + "3") for each in pool] == [0] * len(pool)
        assert pool[0](read + "6").text == moved

        # A named library's request may come back late, behind another caller's.
        for number in "78":
            wait_until(lambda last=number: isinstance(watcher(read + last), ErrorReply), "a further sign")
            assert replies_to("ioredis", read + "4") == [0]
        assert replies_to("ioredis", read + "9") == [moved]
    assert flags_seen == {b"cluster_state:ok", b"master", b"fail?"}


@pytest.mark.parametrize("watches", [False, True])
def test_a_long_script_outlasts_the_routers_timeout(cluster, connect, watches):
    cluster.whole()
    script = "local t=redis.call('time')[1]+5 while redis.call('time')[1]+0<t do end return 7"
    runner, neighbour, router = (connect(cluster.proxy_port) for _ in range(3))
    lines = [f'EVAL "{script}" 1 {HERE}']
    if watches:  # on a connection of its own
        lines = [f"WATCH {HERE}", "MULTI", *lines, "EXEC"]

    assert router("CONFIG SET router-timeout-ms 2000") == b"OK"
    try:
        runner.socket.sendall("".join(f"{line}\r\n" for line in lines).encode())
        assert watches or neighbour(f"INCR {HERE}neighbour") == 1
        assert [runner.read() for _ in lines][-1] == ([7] if watches else 7)
    finally:
        router("CONFIG SET router-timeout-ms 10000")


def test_retries_behind_an_endless_script_do_not_pile_up(cluster, connect):
    runner, admin = connect(cluster.proxy_port), connect(cluster.proxy_port)
    direct = connect(shard_events.copies_of(cluster, HERE)[0])
    assert admin("CONFIG SET busy-reply-threshold 1500", "CONFIG SET router-timeout-ms 2000") == b"OK"
    runner.socket.sendall(f'EVAL "while true do end" 1 {HERE}\r\n'.encode())
    try:
        wait_until(lambda: isinstance(direct(f"GET {HERE}"), ErrorReply), "the node answers BUSY")
        with connect(cluster.proxy_port).socket as leaver:
            leaver.sendall(f"INCR {HERE}piled\r\n".encode())
        assert admin(f"INCR {HERE}piled").text.startswith("BUSY ")
    finally:
        direct("SCRIPT KILL")
        runner.read()
        admin("CONFIG SET busy-reply-threshold 5000", "CONFIG SET router-timeout-ms 10000")
    assert admin(f"GET {HERE}piled") is None


@pytest.mark.parametrize("changes", [["failover"], ["failover", "failover"], ["move"]], ids=" ".join)
def test_messages_keep_their_order_at_a_router_that_lags(cluster, connect, changes):
    channel, padding = "{c}prices", "x" * 2000
    copies = shard_events.copies_of(cluster, channel)
    target = shard_events.copies_of(cluster, THERE)[0]
    listener = connect(cluster.proxy_port)
    listener(f"SSUBSCRIBE {channel}")
    sent = []

    def publish_at(port):
        publisher = connect(port)
        wait_until(lambda: publisher(f"EXISTS {channel}") == 0, "it serves")
        for _ in range(200):
            assert publisher(f"SPUBLISH {channel} {len(sent)}{padding}") == 1
            sent.append(len(sent))

    with shard_events.frozen(cluster, cluster.router_port):
        publish_at(copies[0])
        for change in changes:
            if change == "move":
                slot, target_id = slot_of(channel.encode()), shard_events.id_of(cluster, target).decode()
                connect(copies[0])(f"CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {target_id}")
            else:
                copies.reverse()
                assert connect(copies[0])("CLUSTER FAILOVER FORCE") == b"OK"
            publish_at(target if change == "move" else copies[0])
    assert [int(listener.read()[2].rstrip(b"x")) for _ in sent] == sent


@pytest.mark.long
@pytest.mark.parametrize("tag", [HERE, THERE])
@pytest.mark.parametrize("change", ["failover", "move"])
def test_a_pipelined_message_finds_its_write_through_a_change(cluster, connect, tag, change):
    publisher, listener, reader = (connect(cluster.proxy_port) for _ in range(3))
    key = f"{tag}{change}" if change == "failover" else f"{{moved{tag[1]}}}"
    is_here = shard_events.copies_of(cluster, key) == shard_events.copies_of(cluster, HERE)
    listener("SUBSCRIBE counted")

    with ThreadPoolExecutor(1) as pool:
        if change == "failover":
            done = pool.submit(shard_events.hand_over, cluster, key)
        else:
            done = pool.submit(shard_events.move_slot, cluster, key, THERE if is_here else HERE)

        count = 0
        while not done.done():
            numbers = range(count + 1, count + 201)
            publisher.send(*(line for each in numbers for line in (f"INCR {key}", f"PUBLISH counted {each}")))
            for count in numbers:
                assert int(listener.read()[2]) == count
                assert count % 20 != 1 or int(reader(f"GET {key}")) >= count
            assert [publisher.read() for _ in range(400)][::2] == list(numbers)
        done.result()


@pytest.mark.long
def test_a_pipelined_message_waits_until_a_quorum_has_its_write(tmp_path, connect):
    with running_cluster(tmp_path, shards=1, secured=False) as cluster:
        primary, replica = shard_events.copies_of(cluster, HERE)
        publisher, listener = connect(cluster.proxy_port), connect(cluster.proxy_port)
        listener("SUBSCRIBE changed")
        publisher("SET key old")  # the router's connection is older than the setting
        for port in cluster.ports:
            connect(port)("CONFIG SET write-durability quorum")

        def waits_for_replica():
            with shard_events.frozen(cluster, replica):
                began_s = time.monotonic()
                publisher.send("SET key new", "PUBLISH changed key")
                listener.read()
                waited_s = time.monotonic() - began_s
            publisher.read(), publisher.read()
            return waited_s > 0.4  # write-quorum-timeout-ms

        wait_until(waits_for_replica, f"the shard of {primary} has a quorum, and the router knows it")


@pytest.mark.parametrize("stays", [False, True])
def test_the_router_stops_logging_in_as_a_deleted_user(cluster, connect, stays):
    cluster.whole()
    admin, client = connect(cluster.proxy_port), connect(cluster.proxy_port)
    create = "ACL SETUSER shop on >secret ~* &* +@all"
    admin(create)
    wait_until(lambda: all(b"shop" in connect(each)("ACL USERS") for each in cluster.ports), "all know it")
    assert client("AUTH shop secret", "SET shop 1", "SUBSCRIBE news")[0] == b"subscribe"
    if not stays:
        client.socket.close()
    assert admin("ACL DELUSER shop") == 1
    nodes = [cluster.node(port) for port in cluster.ports]

    def is_quiet():
        before = [each.info("stats")["total_error_replies"] for each in nodes]
        time.sleep(0.6)  # the router would try twice in that time
        return before == [each.info("stats")["total_error_replies"] for each in nodes]

    assert any(is_quiet() for _ in range(5))
    admin(create)
    assert connect(cluster.proxy_port)("AUTH shop secret", "GET shop") == b"1"
