"""The proxy's clients in a cut between the router and its node: after the heal, none gets an error.

Most kinds have a node connection of their own. Sleeps here are the lengths of cuts, and the clients' pace.
"""

import itertools
import shutil
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import redis

from chaos.hosts import HUB, host, inside
from chaos.kernels import limits_retransmission_pauses
from client.resp import encode_command
from tests.cluster.local import grapevine, process
from tests.cluster.namespaces import PORT, holds, machines
from tests.partitions.caught_replies import await_long_pause, await_recovery, cut_replies
from tests.partitions.shard import cut
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.partitions, pytest.mark.failure_detection]

NODES, ROUTER = 1, 2
PROXY = 7100
TLS_OFFSET = 10  # from a member's plain port
PASSWORD = "s3cret"
PACE_S = 0.05
ROUTER_TIMEOUT_S = 10
NOTICED_S = 1.0  # after a cut beyond that timeout, requests may fail until the router has noticed the heal
TIERING = ("tiering-dir=tier", "tiering-max-bytes=64mb", "maxmemory=32mb")  # such a node gets lanes

ALL = "INPUT -s {peer} -j DROP"
DATA = tuple(f"INPUT -s {{peer}} -p tcp --{end} {PORT}:{PORT + 1} -j DROP" for end in ("sport", "dport"))
# The hosts that drop packets, and their rules.
CUTS = {
    "both-ways": ((NODES, ROUTER), (ALL,)),
    "replies": ((ROUTER,), (ALL,)),
    "spares-the-bus": ((NODES, ROUTER), DATA),
}

# What a kind of client sends first, and the steps that it repeats. The lines of a step go in one piece.
KINDS = {
    "plain": ("PING", ["RPUSH {key} {number}"]),
    "transaction": ("PING", ["MULTI|RPUSH {key} {number}|EXEC"]),
    "watching": ("PING", ["WATCH {key}", "LLEN {key}", "MULTI|RPUSH {key} {number}|EXEC"]),
    "waiting": ("PING", ["RPUSH {key} {number}|WAIT 0 0"]),
    "waiting-briefly": ("PING", ["WAIT 1 100"]),
    "blocked": ("PING", ["BRPOP nothing 1"]),
    "worker": ("PING", ["BRPOP jobs 1"]),
    "patient-worker": ("PING", ["BRPOP jobs 0"]),
    "stream-reader": ("PING", ["XREAD BLOCK 500 STREAMS stream $"]),
    "tracking": ("CLIENT TRACKING ON", ["GET cached", "RPUSH {key} {number}"]),
    "tracking-transaction": ("CLIENT TRACKING ON", ["MULTI|RPUSH {key} {number}|EXEC"]),
    "broadcast": ("CLIENT TRACKING ON BCAST PREFIX cached", ["GET cached"]),
    "subscribing": ("PING", ["SUBSCRIBE {key}", "UNSUBSCRIBE {key}"]),
}


def secure_settings(authority, keys, number, port):
    certificate, key = authority.vouch(f"member-{port}", address=host(number))
    files = [f"tls-cert-file={certificate}", f"tls-key-file={key}", f"tls-ca-cert-file={authority.file}"]
    links = [f"tls-port={port + TLS_OFFSET}", "tls-cluster=yes", "tls-replication=yes"]
    return [*files, *links, f"gossip-key-file={keys}", f"requirepass={PASSWORD}", f"masterauth={PASSWORD}"]


def start(stack, directory, *node_settings, is_secure=False):
    """One shard, whose nodes keep their majority in the cut. Returns the port of its primary."""
    authority, password = Authority(directory, "ca"), PASSWORD if is_secure else None
    keys = directory / "gossip.keys"
    keys.touch(0o600)
    keys.write_text("ab" * 32)

    options = [word for setting in node_settings for word in ("--set", setting)]
    members = [(NODES, PORT + at, ["node", "--cluster", *options]) for at in range(2)]
    members.append((ROUTER, PORT + 2, ["router", "--set", f"router-proxy-port={PROXY}"]))
    for number, port, words in members:
        words += ["--bind", host(number), "--port", str(port), "--dir", str(directory / str(port))]
        words += ["--join", f"{host(NODES)}:{PORT}", "--set", "protected-mode=no"]
        for setting in secure_settings(authority, keys, number, port) if is_secure else ():
            words += ["--set", setting]
        (directory / str(port)).mkdir()
        with inside(number):
            member = stack.enter_context(process(*words, log=directory / f"{port}.log"))
        stack.callback(member.kill)

    first = open_client(stack, NODES, PORT, password=password)
    wait_until(lambda: holds(first, "CLUSTER", "INFO", wanted="cluster_voters:3"), "three voters")
    url = f"redis://{f':{PASSWORD}@' * is_secure}{host(NODES)}:{PORT}"
    done = grapevine("scale", "--shards", "1", "--replicas", "1", "-u", url)
    assert done.returncode == 0, done.stderr
    return PORT if holds(first, "ROLE", wanted="master") else PORT + 1


class Connection(redis.Connection):
    """Takes commands as lines. It skips invalidations, and raises error replies."""

    def send(self, *lines):
        self.send_packed_command(self.pack_commands([line.split() for line in lines]))

    def __call__(self, *lines):
        self.send(*lines)
        return [self.read_response() for _ in lines][-1]


def open_client(stack, number=ROUTER, port=PROXY, *, protocol=2, password=None):
    connection = Connection(
        host=host(number), port=port, socket_timeout=40, protocol=protocol, password=password
    )
    stack.callback(connection.disconnect)
    return connection


class Client:
    """One of KINDS. It repeats no request, and connects again after a close."""

    def __init__(self, kind):
        self.kind = kind
        self.served_s, self.failures, self.written, self.jobs = [], [], [], []

    def run(self, stopped):
        greeting, steps = KINDS[self.kind]
        numbers = itertools.count()
        while not stopped.is_set():
            with ExitStack() as stack:
                connection = open_client(stack, protocol=3 if "TRACKING" in greeting else 2)
                try:
                    self._ask(connection, greeting)
                    while not stopped.wait(PACE_S):
                        for step in steps:
                            self._ask(connection, step, next(numbers))
                        self.served_s.append(time.monotonic())
                except redis.RedisError as error:
                    self.failures.append((time.monotonic(), str(error)))
            stopped.wait(PACE_S)

    def _ask(self, connection, step, number=0):
        reply = connection(*step.format(key=self.kind, number=number).split("|"))
        if "RPUSH" in step and reply is not None:
            self.written.append(number)
        elif "BRPOP" in step and reply is not None:
            self.jobs.append(int(reply[1]))


def produce(primary, stopped):
    """Jobs and messages, on the node's side of the cut. Returns their count."""
    count = 0
    while not stopped.wait(PACE_S):
        primary(f"LPUSH jobs {count}", f"PUBLISH news {count}")
        count += 1
    return count


def wait_served(clients, since_s):
    def behind():
        return {each.kind: each.failures for each in clients if max(each.served_s, default=0) < since_s}

    wait_until(lambda: not behind(), "all clients are served", describe=behind)


@pytest.mark.skipif(shutil.which("iptables-restore") is None, reason="iptables is needed")
@pytest.mark.parametrize(
    ("name", "lasts_s"), [*(("both-ways", each) for each in (2, 4, 9, 12)), *((each, 7.5) for each in CUTS)]
)
def test_no_client_fails_after_the_heal(tmp_path, record_property, name, lasts_s):
    clients = [Client(kind) for kind in KINDS]
    clients_stopped, producer_stopped = threading.Event(), threading.Event()
    with machines(2), inside(HUB), ThreadPoolExecutor(len(KINDS) + 1) as threads, ExitStack() as stack:
        primary = open_client(stack, NODES, start(stack, tmp_path))
        subscriber, pipelining = open_client(stack), open_client(stack, protocol=3)
        subscriber("SUBSCRIBE news")
        pipelining("CLIENT TRACKING ON", "GET cached")
        long_reader = open_client(stack, protocol=3)  # so no other client takes its idle node connection
        long_reader("XREAD BLOCK 1 STREAMS stream 0")

        stack.callback(clients_stopped.set)
        stack.callback(producer_stopped.set)
        producer = threads.submit(produce, primary, producer_stopped)
        running = [threads.submit(each.run, clients_stopped) for each in clients]
        wait_served(clients, time.monotonic())

        with ExitStack() as cuts:
            hosts, rules = CUTS[name]
            for number in hosts:
                cuts.enter_context(cut(number, {NODES, ROUTER} - {number}, rules))
            long_reader.send(f"XREAD BLOCK {lasts_s * 1000:.0f} STREAMS stream 0")  # not late in the cut
            for pause_s in (1.5, lasts_s - 1.5):  # the second request waits in the router
                pipelining.send("INCR pipelined")
                time.sleep(pause_s)
        healed_s = time.monotonic()

        wait_served(clients, healed_s)
        clients_stopped.set()
        for each in running:
            each.result()
        producer_stopped.set()
        produced = list(range(producer.result()))

        # No errors, and each acknowledged write has run once.
        times_out = lasts_s > ROUTER_TIMEOUT_S
        failures = [(each.kind, at_s - healed_s, text) for each in clients for at_s, text in each.failures]
        assert not [each for each in failures if not times_out or each[1] > NOTICED_S], str(failures)
        for each in clients:
            stored = list(map(int, primary(f"LRANGE {each.kind} 0 -1")))
            assert stored == sorted({*stored, *each.written}), each.kind
            again_s = min(at_s for at_s in each.served_s if at_s > healed_s)
            record_property(f"{name} for {lasts_s} s, clients served after the heal", again_s - healed_s)
        assert times_out or [pipelining.read_response(), pipelining.read_response()] == [1, 2]
        assert long_reader.read_response() is None

        # Each message and job arrives once. Only a pop that was answered with an error may have taken a job.
        assert [int(subscriber.read_response()[2]) for _ in produced] == produced
        jobs = [*map(int, primary("LRANGE jobs 0 -1")), *(job for each in clients for job in each.jobs)]
        assert len(jobs) == len(set(jobs))
        assert len(produced) - len(jobs) <= sum("worker" in kind for kind, _, _ in failures)


# What a kind of client sends before a cut, what it sends into the cut, and the reply that the cut catches.
CAUGHT = {
    "plain": (["PING"], ["INCR plain"], 1),
    "large": ([f"SET large {'x' * 20_000}"], ["GETDEL large"], b"x" * 20_000),
    "transaction": (["PING"], ["MULTI", "INCR transaction", "EXEC"], [1]),
    "watching": (["WATCH watching"], ["MULTI", "INCR watching", "EXEC"], [1]),
    "tracking": (["CLIENT TRACKING ON", "GET cached"], ["INCR tracking"], 1),
    "worker": (["LPUSH ready job"], ["BRPOP ready 1"], [b"ready", b"job"]),
}


@pytest.mark.skipif(shutil.which("iptables-restore") is None, reason="iptables is needed")
@pytest.mark.parametrize("is_secure", [False, True])
@pytest.mark.parametrize("spares_the_bus", [False, True])
def test_the_replies_that_a_cut_has_caught_come_soon_after_the_heal(tmp_path, spares_the_bus, is_secure):
    login = {"password": PASSWORD} if is_secure else {}
    ports = f"{PORT + TLS_OFFSET * is_secure}:{PORT + TLS_OFFSET * is_secure + 1}"
    match = f"-p tcp --sport {ports}" if spares_the_bus else ""
    with machines(2), inside(HUB), ExitStack() as stack:
        primary = open_client(stack, NODES, start(stack, tmp_path, is_secure=is_secure), **login)
        clients = {kind: open_client(stack, protocol=3, **login) for kind in CAUGHT}
        for kind in ("watching", "worker"):  # each finds an idle node connection later
            clients[kind].send("BRPOP nothing 0.2")
        assert [clients[kind].read_response() for kind in ("watching", "worker")] == [None, None]
        for kind, (before, _, _) in CAUGHT.items():
            clients[kind](*before)

        with cut_replies(NODES, ROUTER, match):
            for kind, (_, lines, _) in CAUGHT.items():
                clients[kind].send(*lines)
        healed_s = time.monotonic()

        for kind, (_, lines, reply) in CAUGHT.items():
            assert [clients[kind].read_response() for _ in lines][-1] == reply, kind
            assert time.monotonic() - healed_s < NOTICED_S, kind

        # The connections stay in step while TCP delivers the same bytes, and afterwards.
        for count in range(1, 100):
            assert [client(f"INCR count-{kind}") for kind, client in clients.items()] == [count] * len(CAUGHT)
            time.sleep(PACE_S)
        assert {primary(f"GET {kind}") for kind in ("plain", "transaction", "watching", "tracking")} == {b"1"}


@pytest.mark.skipif(shutil.which("iptables-restore") is None, reason="iptables is needed")
@pytest.mark.parametrize("has_lanes", [False, True])
def test_no_other_client_gets_a_connection_whose_reply_was_fetched(tmp_path, has_lanes):
    """The cut has caught the acknowledgement too, so TCP would hold the next request."""
    requests = {"RPUSH jobs one two": 2, "BRPOP ready 1": [b"ready", b"job"], "UNWATCH": b"OK"}
    with machines(2), inside(HUB), ExitStack() as stack:
        port = start(stack, tmp_path, *(TIERING if has_lanes else ()))
        caught, later = ([open_client(stack) for _ in requests] for _ in range(2))
        for client in caught:  # each finds an idle node connection later
            client.send("BRPOP nothing 0.2")
        assert [client.read_response() for client in caught] == [None] * 3
        assert later[0]("RPUSH ready job job") == 2
        assert caught[2]("WATCH jobs") == b"OK"

        with cut_replies(NODES, ROUTER, f"-p tcp --sport {port}"):
            for client, line in zip(caught, requests, strict=True):
                client.send(line)
        assert [client.read_response() for client in caught] == list(requests.values())
        fetched_s = time.monotonic()

        assert [later[0]("DEL jobs"), later[0]("RPUSH jobs one two")] == [1, 2]
        assert [later[1]("BRPOP ready 1"), later[2]("WATCH jobs")] == [[b"ready", b"job"], b"OK"]
        assert time.monotonic() - fetched_s < NOTICED_S


@pytest.mark.skipif(shutil.which("iptables-restore") is None, reason="iptables is needed")
def test_a_job_that_a_cut_has_caught_comes_soon_though_no_request_was_lost(tmp_path):
    with machines(2), inside(HUB), ExitStack() as stack:
        primary, worker = open_client(stack, NODES, start(stack, tmp_path)), open_client(stack)
        worker.send("BRPOP jobs 0")
        wait_until(lambda: b"blocked_clients:1" in primary("INFO clients"), "the worker waits")

        with cut_replies(NODES, ROUTER):
            primary("LPUSH jobs first second")
        healed_s = time.monotonic()

        assert worker.read_response() == [b"jobs", b"first"]
        assert worker("BRPOP jobs 0") == [b"jobs", b"second"]  # behind the same pause
        assert time.monotonic() - healed_s < NOTICED_S


@pytest.mark.skipif(shutil.which("iptables-restore") is None, reason="iptables is needed")
@pytest.mark.parametrize("has_lanes", [False, True])
def test_a_retry_runs_alone_while_only_the_node_waits_for_tcp(tmp_path, has_lanes):
    """The cut catches only invalidations. The router fetches them, but cannot replace these connections."""
    greetings = {"tracking": "CLIENT TRACKING ON", "broadcast": "CLIENT TRACKING ON BCAST PREFIX cached"}
    writes = {
        "plain": "INCR {key}",
        "transaction": "MULTI|INCR {key}|EXEC",
        "script": "EVAL {script} 1 {key}",
    }
    script = "return(redis.call('INCR',KEYS[1]))"
    cases = {f"{kind}-{write}": (greetings[kind], writes[write]) for kind in greetings for write in writes}

    def connect(key):
        client = open_client(stack, protocol=3)
        assert client(cases[key][0]) == b"OK"
        return client

    def write(key, client):
        lines = cases[key][1].format(key=key, script=script).split("|")
        client.send(*lines)
        for _ in lines[:-1]:
            client.read_response()

    with machines(2), inside(HUB), ExitStack() as stack:
        primary = open_client(stack, NODES, start(stack, tmp_path, *(TIERING if has_lanes else ())))
        clients = {key: connect(key) for key in cases}
        assert {client("GET cached") for client in clients.values()} == {None}

        with cut(ROUTER, [NODES], [ALL]):
            primary("SET cached new")
            await_long_pause(NODES, 5)
            time.sleep(0.5)  # the other sockets began a little later
        for key, client in clients.items():
            client.read_response(push_request=True)  # the invalidation
            write(key, client)

        timeout_s = time.monotonic() + 2
        late = [key for key in cases if not clients[key].can_read(max(timeout_s - time.monotonic(), 0))]
        assert late or limits_retransmission_pauses()
        for key in late:
            clients[key].disconnect()
        for key in late:
            clients[key] = connect(key)
            write(key, clients[key])
        assert all(client.read_response() in (1, [1]) for client in clients.values())

        await_recovery(NODES)
        assert {key: client(f"GET {key}") for key, client in clients.items()} == dict.fromkeys(cases, b"1")


@pytest.mark.skipif(shutil.which("iptables-restore") is None, reason="iptables is needed")
def test_a_held_client_does_not_cut_short_the_load_of_one_that_has_closed_its_sending_side(tmp_path):
    count = 50_000
    with machines(2), inside(HUB), ExitStack() as stack:
        primary = open_client(stack, NODES, start(stack, tmp_path))
        held = open_client(stack, protocol=3)
        assert held("CLIENT TRACKING ON", "GET cached") is None

        with cut(ROUTER, [NODES], [ALL]):
            primary("SET cached new")
            await_long_pause(NODES, 5)
        held.read_response(push_request=True)  # the invalidation
        held.send("INCR held")

        loader = stack.enter_context(socket.create_connection((host(ROUTER), PROXY), 30))
        loader.sendall(encode_command("INCR", "loaded") * count)
        loader.shutdown(socket.SHUT_WR)
        replies = stack.enter_context(loader.makefile("rb")).readlines()
        assert [len(replies), held.read_response(), primary("GET loaded")] == [count, 1, b"%d" % count]


@pytest.mark.skipif(shutil.which("iptables-restore") is None, reason="iptables is needed")
def test_a_caught_reply_does_not_hide_that_later_requests_are_stuck(tmp_path):
    """The reply resets TCP's count of retransmissions, but not its long pause."""
    with machines(2), inside(HUB), ExitStack() as stack:
        port = start(stack, tmp_path)
        first, second = open_client(stack), open_client(stack)
        assert [first("INCR runs"), second("INCR runs")] == [1, 2]

        to_node = f"INPUT -s {{peer}} -p tcp --dport {port}"
        large_requests_and_connects = [
            f"{to_node} -m length --length 1000: -j DROP",
            f"{to_node} --syn -j DROP",
        ]
        with cut(NODES, [ROUTER], large_requests_and_connects):
            with cut(ROUTER, [NODES], DATA):
                first.send("INCR runs")
                time.sleep(PACE_S)
                second.send(f"APPEND log {'x' * 1000}")
                time.sleep(4.5)
            assert first.read_response() == 3
        healed_s = time.monotonic()

        assert second.read_response() == 1000
        assert time.monotonic() - healed_s < 2 * NOTICED_S
