"""memcached's binary protocol and its lists of items, beside memcached and with real clients."""

import random
import shutil
import socket
import struct
import subprocess
from contextlib import closing, suppress

import pytest
from pymemcache.client.base import Client
from redis import Redis

from client.ports import free_port
from deploy.local.access.password import own_config
from tests.cluster.local import running_cluster
from tests.support import memcached_packets as m
from tests.support.memcached import Cold, Ours, Routed, Wire, needs_memcached, node, real_memcached
from tests.support.memcached_packets import packet, packets, store
from tests.support.oracle import NodeServer

pytestmark = pytest.mark.slow

LAST = 2**32 - 1
END = packet(m.NOOP, opaque=LAST)


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=30)


def ask(connection, data):
    """The replies up to that of a final no-op, or until the server closes."""
    received = b""
    with suppress(ConnectionError):
        connection.sendall(data + END)
        while [each.opaque for each in packets(received)[-1:]] != [LAST]:
            if not (part := connection.recv(1 << 20)):
                break
            received += part
    return packets(received)


def comparable(replies):
    return [each._replace(cas=bool(each.cas) and not each.status) for each in replies]


@pytest.fixture(scope="module")
def oracle():
    with real_memcached() as server:
        yield server


@needs_memcached
@pytest.mark.oracle
@pytest.mark.parametrize(("make", "seed"), [(Ours, 1), (Ours, 2), (Routed, 3), (Cold, 4)])
def test_random_requests_get_the_replies_of_memcached(oracle, make, seed):
    chance, ours = random.Random(seed), make()
    session, our_cas, their_cas = ours.connect(), {}, {}
    with connect(oracle.port) as theirs:
        ask(theirs, packet(m.FLUSH))
        for step in range(1500):
            key, build = m.random_request(chance)
            right, got = ask(theirs, build(their_cas)), packets(session.feed(build(our_cas) + END))
            assert comparable(got) == comparable(right), (step, build(our_cas)[:60])
            for cas, replies in ((our_cas, got), (their_cas, right)):
                if replies[0].cas and not replies[0].status:
                    cas[key] = replies[0].cas
    assert not ours.errors


@needs_memcached
@pytest.mark.oracle
@pytest.mark.parametrize("make", [Ours, Routed])
def test_malformed_and_oversized_requests_are_refused_as_memcached_does(oracle, make):
    large = b"x" * 1_100_000
    requests = [
        store(b"k", b"old") + store(b"k", large) + packet(m.GET, b"k"),
        store(b"k", b"old") + store(b"k", large, m.ADDQ) + packet(m.GET, b"k"),
        store(b"k", b"text") + packet(m.INCRQ, b"k", extras=bytes(20)),
        packet(m.GET), packet(m.GET, b"k" * 251), packet(m.GET, b"k", b"v"), packet(m.SET, b"k", b"v"),
        packet(m.DELETE, b"k", extras=bytes(4)), packet(m.INCR, b"k", extras=bytes(8)), packet(m.NOOP, b"k"),
        packet(m.FLUSH, extras=bytes(3)), packet(m.APPEND, b"k", extras=bytes(8)), packet(m.TOUCH, b"k"),
        m.HEADER.pack(0x80, m.SET, 5, 8, 0, 0, 4, 7, 0), packet(m.QUIT), packet(m.QUITQ),
        packet(m.NOOP) + b"get k\r\n" + bytes(24),
    ]  # fmt: skip
    for request in requests:
        with connect(oracle.port) as theirs:
            right = ask(theirs, request)
        got = packets(make().connect().feed(request + END))
        assert comparable(got) == comparable(right), request[:60]


def test_a_request_may_arrive_in_pieces():
    talk = store(b"a", b"x" * 20_000) + packet(0x30, b"k", b"skipped") + packet(m.GETK, b"a") + END
    whole = packets(Ours().connect().feed(talk))
    assert [each.status for each in whole] == [0, 0x81, 0, 0]
    for size in (1, 23, 25, 4_097):
        session = Ours().connect()
        parts = b"".join(session.feed(talk[at : at + size]) for at in range(0, len(talk), size))
        assert packets(parts) == whole


def test_a_router_answers_its_own_errors_with_the_opaque_of_each_request():
    routed = Routed()
    for each in routed.nodes:
        each.engine.write_refusal = b"NOREPLICAS too few"
    talk = store(b"a", b"1", opaque=1) + packet(m.GETK, b"b", opaque=2) + store(b"b", b"1", m.SETQ, opaque=3)
    replies = packets(routed.connect().feed(talk + END))
    assert [(each.opcode, each.status, each.opaque) for each in replies] == [
        (m.SET, 0x86, 1), (m.GETK, 1, 2), (m.SETQ, 0x86, 3), (m.NOOP, 0, LAST),
    ]  # fmt: skip
    assert replies[0].value == b"NOREPLICAS too few"


def test_a_write_with_an_unknown_outcome_closes_the_connection():
    for talk in (b"set k 0 0 1\r\nx\r\n", store(b"k", b"x")):
        ours = Ours()
        ours.engine.effects.activate()
        ours.engine.gate.close(0)
        session = ours.connect()
        assert session.feed(talk) == b""
        assert ours.engine.gate.end_held([session], b"UNKNOWN", b"TRYAGAIN") == 1
        assert (session.take_output(), session.closing) == (b"", True)


@pytest.fixture(scope="module", params=["node", "router"])
def port(request, tmp_path_factory):
    """An open server."""
    if request.param == "node":
        with node() as server:
            yield server.port
    else:
        directory = tmp_path_factory.mktemp("cluster")
        with running_cluster(directory, shards=2, replicas=0, memcached=True, secured=False) as cluster:
            yield cluster.memcached_port


def tool(*words):
    if shutil.which(words[0]) is None:
        pytest.skip(f"{words[0]} is not installed")
    done = subprocess.run(list(map(str, words)), capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.decode("latin-1")


def test_both_protocols_share_items_statistics_and_lists(port):
    text, large = Client(("127.0.0.1", port), timeout=30, default_noreply=False), bytes(range(256)) * 2_000
    keys = {b"key:%d" % number for number in range(300)}
    with connect(port) as binary:
        ask(binary, packet(m.FLUSH) + b"".join(store(key, b"v", m.SETQ, flags=7) for key in keys))
        assert text.get("key:1") == b"v"
        text.set("key:2", large)
        replies = ask(binary, packet(m.GET, b"key:2") * 2 + packet(m.GET, b"key:3"))
        assert [each.value for each in replies] == [large, large, b"v", b""]
        assert replies[2].extras == struct.pack(">I", 7)
        figures = {each.key: each.value for each in ask(binary, packet(m.STAT))}
        assert figures[b"curr_items"] == b"300"
        assert ask(binary, packet(m.STAT, b"none"))[0].status == 1
    with closing(Wire(port)) as wire:
        dump = wire.ask(b"lru_crawler metadump all\r\n").partition(b"END\r\n")[0].splitlines()
    assert {line.split()[0] for line in dump} == {b"key=" + key.replace(b":", b"%3A") for key in keys}
    assert len(text.raw_command("stats cachedump 1 5", b"END\r\n").splitlines()) == 5
    assert text.raw_command("stats cachedump 2 0", b"END\r\n") == b""
    text.close()
    assert set(tool("memcdump", f"--servers=127.0.0.1:{port}").encode().split()) == keys
    assert (
        tool("/usr/share/memcached/scripts/memcached-tool", f"127.0.0.1:{port}", "dump").count("add ") == 300
    )


@pytest.mark.extended
def test_memccapable_passes(port):
    assert "All tests passed" in tool("memccapable", "-b", "-t", 30, "-h", "127.0.0.1", "-p", port)


def test_php_keeps_its_sessions_with_the_default_settings(port):
    if shutil.which("php") and "memcached" not in tool("php", "-m"):
        pytest.skip("php-memcached is not installed")
    settings = ("-d", "session.save_handler=memcached", "-d", f"session.save_path=127.0.0.1:{port}")
    script = "session_id('abc'); session_start(); $n = $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1; echo $n;"
    assert [tool("php", *settings, "-r", script) for _ in range(2)] == ["1", "2"]


def log_in(name, password):
    return packet(m.SASL_AUTH, b"PLAIN", b"\0%b\0%b" % (name, password))


@pytest.mark.parametrize("through_router", [False, True])
def test_sasl_logs_in_as_a_user_with_its_rules(tmp_path, through_router):
    ann = "ann on >secret ~ann:* +get +set"

    def check(port):
        with connect(port) as stranger:
            assert ask(stranger, packet(m.SASL_LIST) + packet(m.GET, b"k"))[0].value == b"PLAIN"
            assert stranger.recv(1) == b""
        with connect(port) as client:
            talk = log_in(b"ann", b"wrong") + log_in(b"ann", b"secret") + store(b"ann:1", b"v")
            talk += store(b"bob:1", b"v") + packet(m.FLUSH)
            talk += log_in(b"default", b"two words") + store(b"bob:1", b"v")
            assert [each.status for each in ask(client, talk)] == [0x20, 0, 0, 0x20, 0x20, 0, 0, 0]

    if through_router:
        own_config(tmp_path).write_text(f'requirepass "two words"\nmasterauth "two words"\nuser {ann}\n')
        with running_cluster(tmp_path, shards=2, replicas=0, memcached=True, secured=False) as cluster:
            check(cluster.memcached_port)
    else:
        with node(redis_port=(redis_port := free_port())) as server, Redis(port=redis_port) as admin:
            admin.execute_command(f"ACL SETUSER {ann}")
            admin.config_set("requirepass", "two words")
            check(server.port)


def test_without_a_password_sasl_is_unknown_and_the_client_goes_on():
    port = free_port()
    with NodeServer("--set", f"memcached-port={port}") as node:
        talk = packet(m.SASL_LIST) + log_in(b"app", b"secret") + store(b"k", b"v")
        with connect(port) as client:
            assert [each.status for each in ask(client, talk)][:3] == [0x81, 0x81, 0]
        with node.connect() as wire, connect(port) as client:
            wire.call(b"ACL", b"SETUSER", b"app", b"on", b">other")
            assert [each.status for each in ask(client, talk)][:2] == [0, 0x20]
