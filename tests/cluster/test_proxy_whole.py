"""Through the proxy, a command acts on all that its client means, or on nothing."""

from __future__ import annotations

import os
import re
import signal
import socket
from contextlib import ExitStack, closing, contextmanager, nullcontext
from itertools import product

import pytest

from bench.harness.samples import rows, sample
from client.resp import ReplyParser, encode_command
from client.topology import parse_fields
from router.commands import has_keys
from router.proxy import command_routing
from router.proxy.dedicated_connections import waits
from router.proxy.info_rules import CLIENT_LIST, INFO, ONE_SERVER, Rule, rule_of
from router.proxy.retries import REFUSALS
from tests.cluster.local import running_cluster
from tests.support.oracle import NodeServer, Ours, Wire
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

OK = b"+OK\r\n"
KEYS = ("a", "b")  # one on each shard
ROUTINGS = {spec.name: command_routing.routing_of(spec) for spec in rows()}
# What the router answers alone: about the connection, the router, or what all members know.
ANSWERED_ALONE = {
    "acl", "asking", "auditlog", "auth", "client", "cluster", "command", "echo", "grapevine", "invalidate",
    "lolwut", "module", "multi", "ping", "quit", "readonly", "readwrite", "shutdown", "time", "unwatch",
}  # fmt: skip


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = ("router-mode=proxy", "appendonly=no")
    shape = {"shards": 2, "replicas": 0, "settings": settings, "memcached": True, "secured": False}
    with running_cluster(tmp_path_factory.mktemp("cluster"), **shape) as made:
        made.node(made.router_port).execute_command("ACL SETUSER app on >x ~b +@all &*")
        wait_until(lambda: all("app" in made.node(port).acl_users() for port in made.all_ports()), "the user")
        yield made


class Talk:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), 30)
        self.wire = Wire(self.socket)

    def __call__(self, line, *more):
        return self.wire.call(*line.encode().split(), *(each.encode() for each in more))

    def value(self, line):
        return ReplyParser().feed(self(line))[0]

    def send(self, *lines):
        self.socket.sendall(b"".join(encode_command(*line.split()) for line in lines))

    def rest(self):
        return b"".join(iter(lambda: self.socket.recv(1 << 16), b""))

    def close(self):
        self.socket.close()


@pytest.fixture
def connect(cluster):
    with ExitStack() as stack:
        yield lambda port=cluster.router_port: stack.enter_context(closing(Talk(port)))


@pytest.fixture
def say(connect):
    made = connect()
    lines = ("FLUSHALL", "SELECT 1", "SET a 1", "SELECT 0", "MSET a 1 b 1")
    assert [made(line) for line in lines] == [OK] * len(lines)
    return made


def values_of(say):
    """What the fixture `say` has set: a and b of database 0, and a of database 1."""
    found = []
    for number, keys in ((1, "a"), (0, "a b")):
        assert say(f"SELECT {number}") == OK
        found = say.value(f"MGET {keys}") + found
    return found


def test_each_command_without_keys_has_a_rule(say):
    for spec in rows():
        if ROUTINGS[spec.name] == command_routing.OWN and not has_keys(spec) and spec.word != "help":
            is_known = spec.name.partition("|")[0] in ANSWERED_ALONE or spec.name == "backup|announce"
            advice = b"not allowed in cluster mode" if spec.name == "swapdb" else b"send it to each primary"
            assert is_known or advice in say.wire.call(*sample(spec)), spec.name


def test_the_router_refuses_what_a_node_refuses_and_changes_nothing(say, connect):
    node, refused = Ours(), 0
    left_out = {"multi", "monitor", "quit", "reset", "memcached", "hello", "auth", "client|reply"}
    for spec in rows():
        if ROUTINGS[spec.name] in (command_routing.OWN, command_routing.ONE, command_routing.SCRIPT):
            continue
        if spec.name in left_out or spec.group in ("search", "cluster") or "subscribe" in spec.name:
            continue
        keys = iter("abababab")
        right = sample(spec, lambda each, keys=keys: next(keys).encode() if each.kind == "key" else b"1")
        if spec.splits_by_key:
            right = [*right, b"b", *right[2:]]
        first = spec.name.count("|") + 1
        wrong = [[*right, word] for word in (b"1", b"nonsense")]
        wrong += [
            [*right[:at], word, *right[at + 1 :]] for at in range(first, len(right)) for word in (b"-2", b"?")
        ]
        for words in wrong:
            expected = node.connect().feed(encode_command(*words))
            if expected.startswith(
                (b"-ERR syntax", b"-ERR wrong", b"-ERR value", b"-ERR invalid", b"-ERR time")
            ):
                refused += 1
                assert connect().wire.call(*words).startswith(b"-"), words
                assert (values_of(say), say.value("DBSIZE")) == ([b"1"] * 3, 2), words
    assert refused > 100


@pytest.mark.parametrize("line", ["MSET b 2 a 2", "DEL b a", "UNLINK b a", "MSETEX 2 b 2 a 2"])
def test_one_forbidden_key_refuses_the_command(say, connect, line):
    app = connect()
    assert app("AUTH app x") == OK
    assert app(line).startswith(b"-NOPERM")
    assert say.value("MGET a b") == [b"1", b"1"]


@pytest.mark.parametrize("second", ["{b}j $ {", "{b}j $[ 1", "{b}new $.x 1", "b $ 1"])
def test_one_wrong_part_refuses_json_mset(say, second):
    assert say("JSON.MSET {a}j $ {} {b}j $ {}") == OK
    assert say(f"JSON.MSET {{a}}j $.x 1 {second}").startswith(b"-")
    assert say.value("JSON.GET {a}j") == b"{}"
    assert say("JSON.MSET {a}j $.x 1 {b}j $.x 2") == OK


def test_json_mset_reports_its_first_wrong_part(say):
    assert say("JSON.MSET {a}j $ { b $ 1").startswith(b"-EOF while parsing")
    assert say("JSON.MSET b $ 1 {a}j $ {").startswith(b"-Existing key has wrong Redis type")


@pytest.mark.parametrize(
    "call", ["'KEYS','*'", "'SCAN',0", "'DBSIZE'", "'RANDOMKEY'", "'FLUSHDB'", "'FLUSHALL'"]
)
def test_a_script_does_not_take_one_shard_for_the_database(cluster, say, connect, call):
    script = f"return redis.call({call})"
    assert b"one shard only" in say("EVAL", script, "0")
    assert (b"use a whole database" in say("EVAL", script, "1", "a")) == ("FLUSHALL" not in call)
    assert values_of(say) == [b"1"] * 3
    assert say("SELECT 1") == OK
    assert say("EVAL", script, "0").startswith(b"-") == ("FLUSHALL" in call)
    assert not connect(cluster.port)("EVAL", script, "0").startswith(b"-")


def test_a_script_may_match_the_tag_of_its_keys(say):
    assert say("SET {a}x 1") == OK
    for call in ("'KEYS',ARGV[1])", "'SCAN',0,'MATCH',ARGV[1],'COUNT',99999)[2]"):
        script = f"return redis.call({call}"
        assert say("EVAL", script, "1", "a", "{a}*") == b"*1\r\n$4\r\n{a}x\r\n"
        assert all(say("EVAL", script, "1", "a", each).startswith(b"-") for each in ("{b}*", "*{a}", "{a*}"))


def test_a_transaction_in_a_spread_database_refuses_what_one_shard_cannot_do(say):
    for spec in rows():
        if spec.report:
            replies = say.wire.pipeline([[b"MULTI"], sample(spec), [b"EXEC"]])
            assert replies[-1].startswith(b"-EXECABORT"), spec.name
    for line in ("CLUSTER FLUSHSLOT 15495", "FLUSHDB", "FLUSHALL", "CLIENT LIST"):
        assert [say(each) for each in ("MULTI", "GET a", line, "EXEC")][-1].startswith(b"-EXECABORT"), line


@pytest.mark.parametrize("first", ["PING", "WATCH a"])
def test_a_transaction_that_only_the_node_refuses_names_the_cause(say, first):
    assert say("CONFIG SET min-replicas-to-write 1") == OK
    try:
        replies = [say(each) for each in (first, "MULTI", "SET a 1", "EXEC")]
    finally:
        assert say("CONFIG SET min-replicas-to-write 0") == OK
    assert replies[-1].startswith(b"-EXECABORT Transaction discarded because of: NOREPLICAS ")


def test_config_set_in_a_transaction_reaches_all_primaries(cluster, say):
    assert [say(line) for line in ("MULTI", "CONFIG SET slowlog-max-len 200", "EXEC")][-1] == b"*1\r\n" + OK
    assert all(
        cluster.node(port).config_get("slowlog-max-len").popitem()[1] == "200" for port in cluster.ports
    )


def test_no_error_of_a_script_makes_it_run_again(say):
    errors = [each[1:].decode() + "1 x:1" for each in (*REFUSALS, b"-EXECUTED ", b"-EXECUTED ASK ")]
    ends = (
        "return {err=ARGV[1]}",
        "error({err=ARGV[1]})",
        "local e=redis.pcall('LLEN',KEYS[1]) e.err=ARGV[1] error(e)",
    )
    for runs, (error, end) in enumerate(product(errors, ends), 2):
        assert say("EVAL", f"redis.call('INCR',KEYS[1]) {end}", "1", "a", error).startswith(
            b"-" + error.encode()
        )
        assert say("EVAL_RO", end, "1", "a", error).startswith(b"-" + error.encode())
        assert say.value("GET a") == b"%d" % runs


def test_nothing_overtakes_a_refused_request(cluster, connect):
    node = connect(cluster.port)
    assert b"fences" in node("HELLO 2 SETNAME grapevine-router")
    lines = ("GET a", "GET b", "HELLO ROUTER RESUME", "GET b")
    assert node(lines[0]).startswith(b"-MOVED")
    source, target = (connect(port) for port in cluster.ports)
    slot, (here, there) = (
        source.value("CLUSTER KEYSLOT b"),
        (each.value("CLUSTER MYID") for each in (source, target)),
    )
    assert [source("SET b 1"), node(lines[2])] == [OK, OK]
    assert target(f"CLUSTER SETSLOT {slot} IMPORTING {here.decode()}") == OK
    assert source(f"CLUSTER SETSLOT {slot} MIGRATING {there.decode()}") == OK
    try:
        assert [node(line)[:4] for line in ("GET {b}gone", *lines[1:])] == [
            b"-ASK",
            b"-TRY",
            b"+OK\r",
            b"$1\r\n",
        ]
        client = connect()
        assert [client(line) for line in ("MULTI", "DEL b", "SET b 1", "EXEC")][-1] == b"*2\r\n:1\r\n" + OK
        client.send("RENAME b {b}new", "SET b 2")
        wait_until(lambda: source.value("INFO errorstats").count(b"TRYAGAIN"), "the refusal")
        assert source.value("GET b") == b"1"
    finally:
        assert [each(f"CLUSTER SETSLOT {slot} STABLE") for each in (source, target)] == [OK, OK]
    client.send("QUIT")
    assert client.rest() == OK * 3
    assert source.value("MGET b {b}new") == [b"2", b"1"]


@pytest.mark.parametrize(
    ("meanwhile", "value"), [([], b"1"), (["DEL b"], None), (["DEL b", "APPEND b 2"], b"2")]
)
def test_a_key_that_is_deleted_during_its_migration_does_not_come_back(
    cluster, say, connect, meanwhile, value
):
    source, target, mover = (connect(port) for port in (*cluster.ports, cluster.port))
    slot = source.value("CLUSTER KEYSLOT b")
    assert target(f"CLUSTER SETSLOT {slot} IMPORTING {source.value('CLUSTER MYID').decode()}") == OK
    assert source(f"CLUSTER SETSLOT {slot} MIGRATING {target.value('CLUSTER MYID').decode()}") == OK
    try:
        assert target("CLIENT PAUSE 60000 WRITE") == OK
        mover.send(f"MIGRATE 127.0.0.1 {cluster.ports[1]} b 0 60000")
        wait_until(
            lambda: re.search(rb"qbuf=[1-9]\d\b.*cmd=(NULL|restore|del)", target("CLIENT LIST")), "RESTORE"
        )
        second = connect(cluster.port)
        second.send(f"MIGRATE 127.0.0.1 {cluster.ports[1]} b 0 60000 REPLACE")
        assert [say(line) for line in meanwhile] == [b":1\r\n"] * len(meanwhile)
        assert source.value("GET b") == value
        assert target("CLIENT UNPAUSE") == OK
        assert (mover.socket.recv(100), second.socket.recv(100)) == (OK, b"+NOKEY\r\n")
        assert say.value("GET b") == value
    finally:
        assert [target("CLIENT UNPAUSE"), say("DEL b")[:1]] == [OK, b":"]
        assert [each(f"CLUSTER SETSLOT {slot} STABLE") for each in (source, target)] == [OK, OK]


@pytest.mark.parametrize("mode", ["WRITE", "ALL"])
def test_a_pause_holds_the_clients_of_router_and_nodes(cluster, say, connect, mode):
    clients = [connect(), connect(), connect(cluster.port), connect(cluster.memcached_port)]
    assert say(f"CLIENT PAUSE 600000 {mode}") == OK
    try:
        for client, lines in zip(
            clients, (["SET a 2"], ["MULTI", "SET a 2", "EXEC"], ["SET b 2"]), strict=False
        ):
            client.send(*lines)
        clients[-1].socket.sendall(b"set a 0 0 1\r\n2\r\n")
        if mode == "WRITE":
            assert all(say.value("MGET a b") == [b"1", b"1"] for _ in range(20))
        clients[0].socket.settimeout(0.1)
        with pytest.raises(TimeoutError):
            clients[0].socket.recv(100)
        clients[0].socket.settimeout(30)
    finally:
        assert say("CLIENT UNPAUSE") == OK
    assert all(client.socket.recv(100).startswith((OK, b"STORED")) for client in clients)


@pytest.mark.parametrize(("mode", "reply"), [("TIMEOUT", b"*-1\r\n"), ("ERROR", b"-UNBLOCKED")])
def test_unblock(cluster, say, connect, mode, reply):
    waiter = connect()
    number = waiter.value("CLIENT ID")
    waiter.send("BLPOP {b}list 0")
    wait_until(lambda: cluster.node(cluster.port).info()["blocked_clients"], "the wait")
    assert say.value(f"CLIENT UNBLOCK {number} {mode}") == 1
    assert waiter.socket.recv(100).startswith(reply)
    assert [say.value("RPUSH {b}list x"), waiter.value("LLEN {b}list")] == [1, 1]


def test_a_client_that_has_left_pops_only_what_is_there(say, connect):
    client = connect()
    client.send("RPUSH {b}list x", "BLPOP {b}list 0", "BLPOP {b}list 0")
    client.socket.shutdown(socket.SHUT_WR)
    assert client.rest() == b":1\r\n*2\r\n$7\r\n{b}list\r\n$1\r\nx\r\n"
    assert [say.value("RPUSH {b}list y"), say.value("LLEN {b}list")] == [1, 1]


def test_a_pop_of_a_client_that_left_during_a_pause_takes_nothing(say, connect):
    worker, producer = connect(), connect()
    number = worker.value("CLIENT ID")
    assert [say("RPUSH {b}list job"), say("CLIENT PAUSE 600000 WRITE")] == [b":1\r\n", OK]
    try:
        worker.send("BLPOP {b}list 0")
        worker.socket.shutdown(socket.SHUT_WR)
        wait_until(lambda: b"qbuf=0" not in producer(f"CLIENT LIST ID {number}"), "the held request")
    finally:
        assert say("CLIENT UNPAUSE") == OK
    assert (worker.rest(), say.value("LLEN {b}list")) == (b"", 1)


def test_blocking_commands_are_read_as_a_node_reads_them(say):
    assert [say("RPUSH {a}l x"), say("XGROUP CREATE {a}s block 0 MKSTREAM")] == [b":1\r\n", OK]
    for line in ("BLPOP {a}l 1_0", "XREAD BLOCK 1.5 STREAMS {a}s 0", "WAIT 0 1.5", "BLPOP {a}l 1e99"):
        assert say(line).startswith(b"-ERR"), line
    assert say.value("XREADGROUP GROUP block 500 STREAMS {a}s >") is None
    assert waits(b"XREADGROUP GROUP streams c NOACK BLOCK 0 STREAMS s >".split())
    assert not waits(b"XREADGROUP GROUP block 500 STREAMS s >".split())


def test_a_user_who_may_only_write(cluster, say, connect):
    assert say("ACL SETUSER writer on >x ~* +@write") == OK
    wait_until(
        lambda: all("writer" in cluster.node(port).acl_users() for port in cluster.all_ports()), "user"
    )
    client = connect()
    assert [client("CLIENT NO-TOUCH ON"), client("AUTH writer x")] == [OK, OK]
    assert client("JSON.MSET " + " ".join(f"j{number} $ {{}}" for number in range(2_000))) == OK
    assert client("JSON.MSET j0 $.x 1 j1 $.x {").startswith(b"-EOF while parsing")
    assert say.value("JSON.GET j0") == b"{}"
    assert b"json." not in say("ACL LOG 100")


def test_reports_and_subscriptions_go_on_without_a_silent_primary(cluster, say, connect):
    pid = cluster.pid(cluster.primaries()[1].port)
    old, new, later = connect(), connect(), connect()
    old("SUBSCRIBE __keyevent@0__:del")
    os.kill(pid, signal.SIGSTOP)
    try:
        for client in (old, new):
            client.send("PSUBSCRIBE *:news")
        assert b"It does not answer" in say("MEMORY DOCTOR")
        assert all(b"psubscribe" in client.socket.recv(100) for client in (old, new))
        assert b"psubscribe" in later("PSUBSCRIBE *")
    finally:
        os.kill(pid, signal.SIGCONT)
    node = connect(cluster.primaries()[1].port)
    wait_until(lambda: node.value("PUBLISH late:news x") == 3, "it has caught up with the subscriptions")
    assert all(b"late:news" in client.socket.recv(100) for client in (old, new, later))
    cluster.whole()


@pytest.mark.long
def test_a_subscriber_outlasts_a_long_pause_of_its_node(cluster, say, connect):
    listener, home = connect(), cluster.node(cluster.primaries()[0].port)
    listener("SUBSCRIBE one")
    timeout_ms = int(home.config_get("router-timeout-ms")["router-timeout-ms"])
    home.client_pause(timeout_ms + 1000)
    assert b"two" in listener("SUBSCRIBE two")
    assert say.value("PUBLISH one x") == 1


def test_client_commands_see_clients_only(cluster, say, connect):
    listener = connect()
    listener("SUBSCRIBE news")
    assert say.value("PUBLISH news x") == 1
    assert all(
        b"addr=127.0.0.1:%d fd" % cluster.router_port in line
        for line in say.value("CLIENT LIST").splitlines()
    )
    assert say.value("CLIENT KILL TYPE pubsub") == 1


def test_no_touch_reaches_the_nodes(say):
    assert say("CLIENT NO-TOUCH ON") == OK
    assert b"flags=T" in [say(line) for line in ("MULTI", "CLIENT INFO", "EXEC")][-1].replace(
        b"flags=x", b"flags="
    )


@pytest.mark.parametrize("protocol", [2, 3])
def test_reports_cover_the_primaries(cluster, say, protocol):
    stats = say.value("MEMORY STATS")
    assert stats[stats.index(b"keys.count") + 1] == 3
    assert say.value(f"CLUSTER COUNTKEYSINSLOT {say.value('CLUSTER KEYSLOT a')}") == 1
    assert b"mset" in say("LATENCY HISTOGRAM")
    say(f"HELLO {protocol}")
    assert all(b"%d" % port in say("MEMORY DOCTOR") for port in cluster.ports)
    wait_until(lambda: all(each in say("INFO") for each in (b"tiering_enabled:0", b"aof_rewrites:0")), "INFO")
    for spec in rows():
        if spec.report and spec.name != "latency|graph":
            assert not say.wire.call(*sample(spec)).startswith(b"-"), spec.name


@pytest.mark.parametrize("threshold_us", [0, 2_000])
def test_the_slow_log_names_the_client(cluster, say, connect, threshold_us):
    slow = "for i = 1, 3000000 do end"
    app, other = connect(), connect()
    assert [app("AUTH app x"), app("CLIENT SETNAME worker"), other("AUTH app x")] == [OK] * 3
    assert [say(f"CONFIG SET slowlog-log-slower-than {threshold_us}"), say("SLOWLOG RESET")] == [OK, OK]
    try:
        for lines in (["EVAL"], ["MULTI", "EVAL", "EXEC"], ["WATCH b", "MULTI", "EVAL", "EXEC"]):
            other.send(*["GET b"] * 5)
            app.wire.pipeline(
                [
                    [b"EVAL", slow.encode(), b"1", b"b"] if each == "EVAL" else each.encode().split()
                    for each in lines
                ]
            )
    finally:
        assert say("CONFIG SET slowlog-log-slower-than 10000") == OK
    expected = [[b"%b:%d" % (b"127.0.0.1", app.socket.getsockname()[1]), b"worker user=app"]] * 3
    for asker in (say, connect(cluster.port)):

        def named(asker=asker):
            return [entry[4:] for entry in asker.value("SLOWLOG GET -1") if entry[3][0] == b"EVAL"]

        wait_until(lambda: named() == expected, "the names", describe=named)


def test_the_slow_log_names_a_memcached_client_and_no_poll(cluster, say, connect):
    client, poll = connect(cluster.memcached_port), connect(cluster.port)
    poll("HELLO 2 SETNAME grapevine-poll")
    assert [say("CONFIG SET slowlog-log-slower-than 0"), say("SLOWLOG RESET")] == [OK, OK]
    client.socket.sendall(b"incr b 1\r\n")
    assert client.socket.recv(100) == b"2\r\n"
    poll("CLUSTER NODES"), poll("GET b")
    assert say("CONFIG SET slowlog-log-slower-than 10000") == OK
    assert len(say.value("COMMANDLOG GET 1 slow")) == 1
    entries = say.value("SLOWLOG GET -1")
    assert [entry[3] for entry in entries if entry[5] == b"grapevine-poll"] == [[b"GET", b"b"]]
    assert b"127.0.0.1:%d" % client.socket.getsockname()[1] in [entry[4] for entry in entries], entries


@pytest.mark.parametrize(("here", "meant"), [(0, 1), (1, 0), (1, 2)])
def test_a_transaction_does_not_run_in_another_database_than_it_selects(say, here, meant):
    lines = (f"SELECT {here}", "MULTI", f"SELECT {meant}", "DEL a", "EXEC")
    assert [say(line) for line in lines][-1].startswith(b"-EXECABORT SELECT")
    assert say.value("GET a") == b"1"


def test_exec_without_multi_keeps_the_watch(say):
    lines = ("WATCH a", "EXEC", "SET a 2", "MULTI", "SET a 3", "EXEC")
    assert [say(line) for line in lines][-1] == b"*-1\r\n"


@pytest.mark.parametrize("database", [0, 1])
def test_script_kill_does_not_wait_behind_the_script(say, connect, database):
    runner = connect()
    assert [each(f"SELECT {database}") for each in (say, runner)] == [OK, OK]
    assert say("CONFIG SET busy-reply-threshold 10") == OK
    try:
        runner.send("EVAL while(1)do(type)(1)end 1 a")
        wait_until(lambda: say("SCRIPT KILL") == OK, "the kill")
        assert b"killed" in runner.socket.recv(1_000)
    finally:
        assert say("CONFIG SET busy-reply-threshold 5000") == OK


@pytest.mark.parametrize(("key", "protocol"), [("a", 2), ("b", 3)])
def test_function_stats_finds_the_function_on_any_shard(say, connect, key, protocol):
    runner, code = (
        connect(),
        "#!lua name=endless\nredis.register_function('spin', function() while 1 do end end)",
    )
    say(f"HELLO {protocol}"), say("FUNCTION LOAD", code)
    assert say("CONFIG SET busy-reply-threshold 10") == OK
    try:
        runner.send(f"FCALL spin 1 {key}")
        wait_until(lambda: b"spin" in say("FUNCTION STATS"), "the running function")
        assert say("FUNCTION STATS").startswith(b"%2" if protocol == 3 else b"*4")
    finally:
        wait_until(lambda: say("FUNCTION KILL") == OK, "the kill")
        assert b"killed" in runner.socket.recv(1_000)
        assert [say("CONFIG SET busy-reply-threshold 5000"), say("FUNCTION DELETE endless")] == [OK, OK]


def test_the_routers_own_requests_cause_no_denials(cluster, say, connect):
    assert [say("ACL SETUSER getter on >x ~* +get"), say("ACL LOG RESET")] == [OK, OK]
    wait_until(
        lambda: all("getter" in cluster.node(port).acl_users() for port in cluster.all_ports()), "user"
    )
    getter = connect()
    assert [getter("AUTH getter x"), getter.value("GET a"), getter.value("GET b")] == [OK, b"1", b"1"]
    assert say.value("ACL LOG") == []


def test_rules_about_subcommands_work_as_on_a_node(cluster, say, connect):
    assert say("ACL SETUSER coder on >x +@scripting +@pubsub -script|flush") == OK
    wait_until(lambda: all("coder" in cluster.node(port).acl_users() for port in cluster.all_ports()), "user")
    lines = (
        "AUTH coder x",
        "SCRIPT LOAD return",
        "FUNCTION LIST",
        "PUBSUB NUMPAT",
        "SCRIPT FLUSH",
        "SCRIPT X",
    )
    assert list(map(connect(), lines)) == list(map(connect(cluster.port), lines))


@pytest.mark.parametrize(
    "lines",
    [
        ("CLIENT TRACKING ON BCAST PREFIX redirect PREFIX b", "CLIENT GETREDIR"),
        ("CLIENT TRACKING ON", "CLIENT TRACKING OFF X", "CLIENT TRACKING OFF NOLOOP", "CLIENT GETREDIR"),
        ("SUBSCRIBE pings", "PING a b", "PING a", "PING", "UNSUBSCRIBE"),
    ],
)
def test_commands_about_the_connection_are_read_as_a_node_reads_them(cluster, connect, lines):
    assert list(map(connect(), lines)) == list(map(connect(cluster.port), lines))


def test_memcached_stats_count_the_clients_of_the_router(cluster, connect):
    client = connect(cluster.memcached_port)
    client.socket.sendall(b"stats\r\nquit\r\n")
    assert re.search(rb"curr_connections [1-9]", client.rest())


def test_the_transactions_of_a_client_that_has_closed_still_run(say, connect):
    client = connect()
    client.send(*["MULTI", "INCR a", "EXEC", "INCR b"] * 50)
    client.close()
    wait_until(lambda: say.value("MGET a b") == [b"51"] * 2, "all writes")


@contextmanager
def half_moved(cluster, connect, key):
    """The key is at the target of a migration, and the other keys of its slot are still at the source."""
    ports = sorted(cluster.ports, key=lambda port: connect(port)(f"EXISTS {key}").startswith(b"-"))
    source, target = map(connect, ports)
    slot = source.value(f"CLUSTER KEYSLOT {key}")
    assert target(f"CLUSTER SETSLOT {slot} IMPORTING {source.value('CLUSTER MYID').decode()}") == OK
    assert source(f"CLUSTER SETSLOT {slot} MIGRATING {target.value('CLUSTER MYID').decode()}") == OK
    try:
        assert source(f"MIGRATE 127.0.0.1 {ports[1]} {key} 0 60000") == OK
        yield
    finally:
        assert target("FLUSHALL") == OK
        assert [each(f"CLUSTER SETSLOT {slot} STABLE") for each in (source, target)] == [OK, OK]


def test_pipelines_pops_and_watches_follow_a_key_that_has_moved(cluster, say, connect):
    assert say.value("RPUSH {b}l x") == 1
    with half_moved(cluster, connect, "{b}l"):
        lines = ("RPUSH {b}l y", "INCR b", "BLPOP {b}l 0", "WATCH {b}l", "MULTI", "LLEN {b}l", "EXEC")
        replies = b"".join(say.wire.pipeline([line.encode().split() for line in lines]))
        assert ReplyParser().feed(replies) == [2, 2, [b"{b}l", b"x"], b"OK", b"OK", b"QUEUED", [1]]


@pytest.mark.parametrize("first", ["PING", "WATCH b"])
def test_a_transaction_after_client_caching_follows_a_key_that_has_moved(cluster, say, connect, first):
    with half_moved(cluster, connect, "b"):
        for line in ("HELLO 3", "CLIENT TRACKING ON OPTIN", first, "CLIENT CACHING YES", "MULTI", "GET b"):
            assert not say(line).startswith(b"-")
        say.send("EXEC", "QUIT")
        assert say.rest().startswith(b"*1\r\n$1\r\n1\r\n>2\r\n$10\r\ninvalidate\r\n_\r\n")


@pytest.mark.parametrize("key", ["a", "b", "{db1}:a"])
@pytest.mark.parametrize(("database", "left"), [(0, [None, None, b"1"]), (1, [b"1", b"1", None])])
def test_flushdb_empties_just_its_database_while_a_slot_moves(cluster, say, connect, key, database, left):
    with half_moved(cluster, connect, key):
        assert [say(line) for line in (f"SELECT {database}", "FLUSHDB", "SELECT 0")] == [OK] * 3
        assert values_of(say) == left


def test_a_key_that_has_arrived_is_redirected_while_migrate_deletes_another(cluster, say, connect):
    source, target, mover = (connect(port) for port in (*cluster.ports, cluster.port))
    slot = source.value("CLUSTER KEYSLOT b")
    assert say("SET {b}kept 1") == OK
    assert source(f"CLUSTER SETSLOT {slot} MIGRATING {target.value('CLUSTER MYID').decode()}") == OK
    try:
        with socket.create_server(("127.0.0.1", 0)) as slow_target:
            address = slow_target.getsockname()
            mover.socket.sendall(encode_command("MIGRATE", *address, "", 0, 60_000, "KEYS", "b", "{b}kept"))
            with slow_target.accept()[0] as link:
                assert b"{b}kept" in link.recv(1_000)
                assert source.value("DEL b") == 1
                link.sendall(OK * 2)
                assert b"DEL" in link.recv(1_000)
                assert (source("INCR {b}kept")[:4], source.value("GET b")) == (b"-ASK", None)
                link.sendall(OK + b":1\r\n")
                assert mover.socket.recv(100) == OK
    finally:
        assert source(f"CLUSTER SETSLOT {slot} STABLE") == OK


def test_flushdb_spares_only_the_databases_that_exist(say):
    lines = ("SELECT 15", "SET k v", "SELECT 0", "SET {db16}:k v", "FLUSHDB")
    assert [say(line) for line in lines] == [OK] * len(lines)
    assert say.value("EXISTS {db16}:k") == say.value("DBSIZE") == 0
    assert [say("SELECT 15"), say.value("KEYS *")] == [OK, [b"k"]]


@pytest.mark.parametrize("setup", ["HELLO 2", "HELLO 3", "SELECT 1", None], ids=lambda line: line or "moved")
def test_a_resent_stream_read_skips_no_entry(cluster, say, connect, setup):
    for line in (setup or "PING", "XADD {s}a 1-0 f v", "XADD {s}a 2-0 f v", "XDEL {s}a 2-0"):
        say(line)
    keys, ids = ("{s}a {s}b {s}c", "$ $ 4") if setup else ("{s}a", "$")
    nodes = list(map(connect, cluster.ports))
    blocked = re.compile(rb"\bid=(\d+) .* flags=\w*b.* cmd=xread ")
    with nullcontext() if setup else half_moved(cluster, connect, keys):
        say.send(f"XREAD BLOCK 10000 STREAMS {keys} {ids}")
        [(node, number)] = wait_until(
            lambda: [(node, int(found)) for node in nodes for found in blocked.findall(node("CLIENT LIST"))],
            "the waiting read",
        )
        adds = [f"XADD {key} 5-0 f v" for key in keys.split()]
        if setup == "SELECT 1":
            node("CLIENT PREFIX {db1}:")
        for line in ("ASKING", "MULTI", f"CLIENT KILL ID {number}", *adds):
            node(line)
        assert node.value("EXEC") == [1] + [b"5-0"] * len(adds)
        say.send("QUIT")
        assert re.findall(rb"\d-0", say.rest()) == [b"5-0"] * len(adds)


def test_monitoring_reads_the_truth(cluster, say, connect):
    def info():
        return cluster.node(cluster.router_port).info("server", "cluster", "errorstats")

    before = info().get("errorstat_WRONGTYPE", {"count": 0})["count"]
    assert all(say(line).startswith(b"-WRONGTYPE") for line in ("LPUSH a 1", "BLPOP a 1", "PFCOUNT a b"))
    after = info()
    assert after["errorstat_WRONGTYPE"]["count"] == before + 3
    assert (after["redis_mode"], after["cluster_enabled"]) == ("standalone", 1)
    assert say.value("LASTSAVE") == min(connect(port).value("LASTSAVE") for port in cluster.ports)


JOINS_OF_INFO = {"sum": sum, "counter": sum, "smallest": min, "largest": max, "worst": max}


def fields_with(rule: Rule) -> list[str]:
    """The fields of INFO that this rule names, without its patterns."""
    return [name for name in INFO[rule].split() if not {"*", "#"} & set(name)]


def test_each_field_of_info_follows_its_rule(cluster, say, connect):
    def read(talk):
        return parse_fields(talk("INFO everything"))

    nodes = list(map(connect, cluster.ports))
    for line in ("CONFIG RESETSTAT", "MGET a b none other", "EXPIRE a 100", "EVAL return(1) 1 a"):
        assert not say(line).startswith(b"-")
    assert not [name for name in read(say) if name.startswith("errorstat_")]
    unmet = {name for name in read(say) if name in read(nodes[0]) and rule_of(name) in JOINS_OF_INFO}
    assert len(unmet) > 70
    assert [name for name in read(say) if rule_of(name) is None] == []
    named = {name for rule in INFO for name in fields_with(rule) if rule != "router"}
    optional = {"tiering", "search", "compression"}
    assert {name.partition("_")[0] for name in named - read(say).keys()} <= optional

    def are_met():
        """Some figures change all the time, so each must lie between a look before and one after."""
        before, own, after = list(map(read, nodes)), read(say), list(map(read, nodes))
        for name in list(unmet):
            looks = [[each[name] for each in look] for look in (before, after)]
            if rule_of(name) == "worst":
                is_met = own[name] in looks[0]
            else:
                low, high = sorted(JOINS_OF_INFO[rule_of(name)](map(int, look)) for look in looks)
                is_met = low <= int(own[name]) <= high
            unmet.difference_update([name] * is_met)
        return not unmet

    wait_until(are_met, "all fields", describe=lambda: unmet)
    assert ONE_SERVER.items() <= read(say).items()


def test_info_and_client_list_show_what_connections_remember(say, connect):
    """The same clients at a stand-alone node give the same figures."""
    states = (
        "SUBSCRIBE a __keyevent@0__:set|PSUBSCRIBE * b*", "SSUBSCRIBE c", "WATCH {a}1 {a}2|WATCH {a}3",
        "HELLO 3|CLIENT TRACKING ON BCAST", "CLIENT TRACKING ON", "SELECT 1|BLPOP x y 0", "MULTI|GET a",
        "MONITOR",
    )  # fmt: skip

    def look(talk):
        info = parse_fields(talk("INFO clients stats"))
        lines = [
            dict(each.split("=") for each in line.split())
            for line in talk.value("CLIENT LIST").decode().splitlines()
        ]
        assert all(line.keys() <= set(" ".join(CLIENT_LIST.values()).split()) for line in lines)
        shown = [*CLIENT_LIST["clients"].split(), "db", "multi", "resp"]
        return (
            {name: info[name] for name in fields_with("clients") if name != "connected_clients"},
            int(info["connected_clients"]) - len(lines),
            {line["name"]: [line[name] for name in shown] for line in lines if line["name"].startswith("c")},
            talk("PUBSUB NUMPAT"),
        )

    with NodeServer() as node:
        alone = connect(node.port)
        for number, lines in enumerate(states):
            for talk in (connect(), connect(node.port)):
                talk.send(f"CLIENT SETNAME c{number}", *lines.split("|"))
        wait_until(
            lambda: len(look(alone)[2]) == len(states) and look(say) == look(alone),
            "the same figures",
            describe=lambda: (look(say), look(alone)),
        )


def test_a_paused_client_counts_as_blocked(say, connect):
    assert say("CLIENT PAUSE 100000 WRITE") == OK
    try:
        connect().send("SET a 2")
        wait_until(lambda: b"blocked_clients:1\r" in say("INFO clients"), "the paused client")
    finally:
        assert say("CLIENT UNPAUSE") == OK


def test_the_end_of_tracking_invalidates_nothing(say, connect):
    listener = connect()
    number = listener.value("CLIENT ID")
    listener("SUBSCRIBE __redis__:invalidate")
    for line in (f"CLIENT TRACKING ON REDIRECT {number}", "MGET a b", "CLIENT TRACKING OFF"):
        assert not say(line).startswith(b"-")
    assert listener.value("PING") == [b"pong", b""]


def tracking_counts(cluster):
    return sorted(cluster.node(port).info("clients")["tracking_clients"] for port in cluster.ports)


@pytest.mark.parametrize(
    "read", ["GET {}", "MGET {} other", "MULTI|GET {}|EXEC", "EVAL_RO return(redis.call('get',KEYS[1])) 1 {}"]
)
def test_a_tracking_client_connects_to_a_primary_when_it_needs_it(cluster, say, connect, read):
    wait_until(lambda: tracking_counts(cluster) == [0, 0], "earlier clients have gone")
    reader = connect()
    assert [reader("HELLO 3")[:1], reader("CLIENT TRACKING ON"), reader("GET b")] == [
        b"%",
        OK,
        b"$1\r\n1\r\n",
    ]
    wait_until(lambda: tracking_counts(cluster) == [0, 1], "the options are validated")

    assert b"$1\r\n1\r\n" in [reader(line) for line in read.format("a").split("|")][-1]
    assert tracking_counts(cluster) == [1, 1]
    assert say("SET a 2") == OK
    assert reader.wire.receive() == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n"


def test_a_node_gets_its_parts_in_one_piece_also_on_a_new_connection(cluster, say, connect):
    def count_reads():
        return sum(cluster.node(port).info("stats")["total_reads_processed"] for port in cluster.ports)

    assert say("CONFIG SET router-split-batches yes") == OK
    try:
        client, before = connect(), count_reads()
        lines = ["CLIENT TRACKING ON", "MULTI", *(f"SET key:{number} 1" for number in range(4_000)), "EXEC"]
        replies = client.wire.pipeline([line.encode().split() for line in lines])
        assert replies[-1] == b"*4000\r\n" + OK * 4_000
        assert count_reads() - before < 55
    finally:
        assert say("CONFIG SET router-split-batches no") == OK


def test_a_client_that_may_no_longer_begin_to_track_goes_on(cluster, say, connect):
    def change(rules, sign):
        assert say(f"ACL SETUSER tracker {rules}") == OK
        for each in map(connect, cluster.all_ports()):
            wait_until(lambda each=each: sign in each("ACL LIST"), "the user")

    change("on >x ~* +@all", b"tracker on")
    client = connect()
    assert [client("AUTH tracker x"), client("CLIENT TRACKING ON"), client.value("GET b")] == [OK, OK, b"1"]

    change("-client|tracking", b"-client|tracking")
    client.socket.settimeout(5)  # half of the router's timeout
    assert [client.value("GET a"), client("CLIENT TRACKING ON")[:7]] == [b"1", b"-NOPERM"]
    assert [client("RESET"), client.value("GET a")] == [b"+RESET\r\n", b"1"]


def test_a_router_gets_one_notice_of_a_script_flush(cluster, connect):
    def routers_connection(router_id):
        made = connect(cluster.ports[0])
        for words in ("2 SETNAME grapevine-router", "ROUTER RESUME", f"ROUTER SHARED {router_id} token"):
            assert not made(f"HELLO {words}").startswith(b"-")
        return made

    def count_notices(connection):
        connection.send("PING")
        return len(list(iter(connection.wire.receive, b"+PONG\r\n")))

    routers = [[routers_connection(name) for _ in range(3)] for name in ("one", "other")]
    assert connect(cluster.ports[0])("SCRIPT FLUSH") == OK
    assert [sum(map(count_notices, each)) for each in routers] == [1, 1]


def test_every_key_of_a_whole_database_can_be_drawn(say):
    assert [say("SELECT 2"), say("MSET x 1 y 1 z 1")] == [OK, OK]
    assert len(set(say.wire.pipeline([[b"RANDOMKEY"]] * 100))) == 3


def test_a_script_learns_the_permissions_that_apply_in_a_whole_database(cluster, connect):
    client, check = connect(cluster.proxy_port), "EVAL return(redis.acl_check_cmd('get',ARGV[1])) 0"
    assert [client("AUTH app x"), client("SELECT 2")] == [OK, OK]
    assert [client("GET b")[:1], client("GET a")[:7]] == [b"$", b"-NOPERM"]
    assert [client.value(f"{check} {key}") for key in "ba"] == [1, None]


def test_no_push_reaches_a_client_that_has_gone_back_to_resp2(say):
    for line in ("HELLO 3", "CLIENT TRACKING ON", "GET a"):
        say(line)
    assert [say("HELLO 2")[:1], say("PING")] == [b"*", b"+PONG\r\n"]


def test_the_clients_of_a_disabled_user_still_get_new_node_connections(cluster, say, connect):
    def change(rules, sign):
        assert say(f"ACL SETUSER ending {rules}") == OK
        for each in map(connect, cluster.ports):
            wait_until(lambda each=each: sign in each("ACL LIST"), "the user")

    change("on >x ~* +@all", b"ending on")
    clients = stays, speaks, blocks = connect(), connect(), connect()
    assert all([each("AUTH ending x"), each("EXISTS a b")] == [OK, b":2\r\n"] for each in clients)
    change("off", b"ending off")
    assert speaks("HELLO 3").startswith(b"%")
    assert speaks("EXISTS a b") == b":2\r\n"
    assert blocks("BLPOP l 0.01") == b"*-1\r\n"
    assert b"WRONGPASS" in connect()("AUTH ending x")
    assert stays.value("GET a") == b"1"


def test_a_transaction_cannot_become_a_tunnel(cluster, connect):
    node = connect(cluster.port)
    assert (
        b"not allowed in a transaction"
        in [node(line) for line in ("MULTI", "GRAPEVINE TUNNEL 1", "EXEC")][-1]
    )
    assert node("PING") == b"+PONG\r\n"


def test_the_memcached_port_is_one_cache(cluster, say, connect):
    client = connect(cluster.memcached_port).socket
    try:
        client.sendall(b"cache_memlimit 64\r\n")
        assert client.recv(100) == b"OK\r\n"
        assert [connect(port).value("CONFIG GET maxmemory")[1] for port in cluster.ports] == [
            b"%d" % (32 << 20)
        ] * 2
        client.sendall(b"cache_memlimit 10\r\n")
        assert client.recv(100) == b"OK\r\n"
    finally:
        assert [connect(port)("CONFIG SET maxmemory 0") for port in cluster.ports] == [OK, OK]
    client.sendall(b"ma counter N0 T60\r\n")
    assert client.recv(100) == b"HD\r\n"
    assert 0 < say.value("TTL counter") <= 60


def test_a_worker_needs_no_permission_for_what_the_router_adds(cluster, say, connect):
    assert say("ACL SETUSER worker on >x ~* +@all -ping -unwatch") == OK
    nodes = [cluster.node(port) for port in cluster.all_ports()]
    wait_until(lambda: all("worker" in node.acl_users() for node in nodes), "the user")
    worker = connect()
    assert worker("AUTH worker x") == OK
    for _ in range(3):  # with an idle node connection too
        for line in ("WATCH a", "MULTI", "DISCARD", "SET a 2", "WATCH {a}2", "MULTI"):
            assert worker(line) == OK
        assert [worker("EXEC"), worker("BRPOP {a}q 0.001")] == [b"*0\r\n", b"*-1\r\n"]
    assert b"worker" not in say("ACL LOG")
    assert say("ACL DELUSER worker") == b":1\r\n"
