"""A long command halts: clients with data wait for it, and its reply is held to the limits as it grows."""

import json
import os
import random
import re
import signal
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from threading import Event

import pytest
import redis

from chaos.faults.processes import freeze, prove, thaw
from client.topology import Address
from node.commands import commands_by_name, find_command
from tests.cluster.long_requests import ADMINISTRATIVE, BOUNDED, REQUESTS, encode, lines
from tests.cluster.stall_figures import exchange
from tests.support.long_commands import LONG, PATTERN, SANITIZED, is_answered, peak_bytes, running
from tests.support.oracle import NodeServer
from tests.support.protocol import request
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended

ENDLESS_READ = [b"sscan", b"long", b"0", b"match", PATTERN]


@pytest.fixture(scope="module")
def server():
    with NodeServer() as found:
        yield found


@pytest.fixture
def client(server):
    with redis.Redis(port=server.port, socket_timeout=60, protocol=2) as found:
        found.config_set("client-output-buffer-limit", "normal 0 0 0")
        found.config_set("busy-reply-threshold", 5000)
        found.flushall()
        found.sadd("long", LONG)
        yield found
        found.client_kill_filter(_type="normal")  # a test that fails may leave its endless command


@contextmanager
def sent(server, *commands):
    with socket.create_connection(("127.0.0.1", server.port), timeout=60) as connection:
        connection.sendall(b"".join(map(request, commands)))
        yield connection


def with_input(client):
    return [
        each
        for each in client.client_list()
        if int(each["qbuf"]) and each["cmd"] not in ("sscan", "client|list")
    ]


def test_the_walk_names_every_command():
    walked = set()
    for line in lines(REQUESTS):
        for part in line.rpartition(" > ")[2].split(";"):
            if spec := find_command(part.encode().split()):
                walked.add(spec.name)
    table = {name: spec for name, spec in commands_by_name().items() if not spec.subcommands}
    excused = {*BOUNDED.split(), *ADMINISTRATIVE.split(), *(name for name in table if name.endswith("|help"))}
    assert sorted(table.keys() - walked - excused) == [], "add a long request, or say why there is none"
    assert sorted(excused - table.keys()) == []


def test_data_waits_in_order_of_arrival_and_the_command_can_be_killed(server, client):
    with sent(server, ENDLESS_READ) as slow, ExitStack() as stack:
        slow_id = running(client, "sscan")
        waiting = []
        for number in range(5):
            waiting.append(stack.enter_context(sent(server, [b"incr", b"other"])))
            wait_until(lambda count=number + 1: len(with_input(client)) == count, "the command has arrived")
        waiting[-1].shutdown(socket.SHUT_WR)
        assert client.ping()
        assert not any(map(is_answered, waiting))
        assert client.client_kill_filter(_id=slow_id) == 1
        assert [each.recv(100) for each in waiting] == [b":%d\r\n" % number for number in range(1, 6)]
        assert slow.recv(100) == b""


@pytest.mark.parametrize("first", [[], [[b"ping"]], [[b"select", b"0"]]], ids=str)
def test_commands_of_a_client_that_has_left_during_a_halt_run(server, client, first):
    with sent(server, ENDLESS_READ):
        slow_id = running(client, "sscan")
        with sent(server, *first, [b"set", b"k", b"1"]) as leaving:
            wait_until(lambda: with_input(client), "the command has arrived")
            leaving.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            leaving.sendall(b"set later 1\r\n")
            leaving.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # a reset
        for _ in range(3):
            client.ping()
        client.client_kill_filter(_id=slow_id)
    wait_until(lambda: client.exists("k", "later") == 2, "the writes")


@contextmanager
def long_requests(server, client, form):
    """Two clients take turns at long requests, and count them in the key `n`."""
    client.mset({"a": "ab" * 2000, "b": "ba" * 2000})
    spin = b"local stop = os.clock() + 0.04 while os.clock() < stop do end"
    long = [b"eval", spin, b"0"] if form == "script" else [b"lcs", b"a", b"b", b"len"]
    done = Event()

    def loop():
        with server.connect() as wire:
            while not done.is_set():
                wire.pipeline([[b"multi"], long, [b"incr", b"n"], [b"exec"]])

    with ThreadPoolExecutor() as pool:
        loops = [pool.submit(loop) for _ in range(2)]
        try:
            wait_until(lambda: int(client.get("n") or 0) > 2, "long requests")
            yield
        finally:
            done.set()
        for each in loops:
            each.result()


@pytest.mark.parametrize("form", ["command", "script"])
@pytest.mark.alone
def test_nobody_starves_beside_long_requests_that_take_turns(server, client, form):
    client.eval("for i = 1, 200000 do redis.call('SET', 'k' .. i, 1) end", 0)
    with long_requests(server, client, form):
        before = int(client.get("n"))
        assert client.keys("none*") == []
        assert client.set("large", bytes(1 << 20))
        with sent(server) as eager:
            while not is_answered(eager):  # it never waits for a reply
                eager.sendall(b"incr eager\r\n")
                assert int(client.get("n")) - before < 200


def test_every_command_is_answered_during_a_halt_if_and_only_if_its_row_says_so(server, client):
    """The waiting clients are killed, so their commands never run."""
    rows = [spec for spec in commands_by_name().values() if not spec.subcommands and spec.name != "shutdown"]
    with sent(server, ENDLESS_READ), ExitStack() as stack:
        slow_id = running(client, "sscan")
        connections = {}
        for spec in rows:
            words = spec.name.encode().split(b"|")
            words += [b"0"] * (abs(spec.arity) - len(words))
            connections[spec.name] = stack.enter_context(sent(server, words))
        expected = {spec.name for spec in rows if "while_halted" in spec.internal_flags}
        assert all(b"internal error" not in connections[name].recv(1 << 20) for name in expected)
        wait_until(lambda: len(client.client_list()) > len(rows), "all clients are accepted")
        assert client.info("everything")["db0"]["keys"] == 1
        assert {name for name, each in connections.items() if is_answered(each)} <= expected
        client.execute_command("client", "kill", "type", "normal", "not-id", slow_id)
        client.client_kill_filter(_id=slow_id)
    assert client.keys() == [b"long"]
    assert all(not spec.key_specs and "write" not in spec.flags for spec in rows if spec.name in expected)


@pytest.mark.parametrize("report", ["info all", "client list"])
def test_a_report_that_has_begun_does_not_wait_for_a_long_command(server, client, report):
    pid = client.info("server")["process_id"]
    with ExitStack() as stack:
        asker, slow, *crowd = (stack.enter_context(sent(server, [b"ping"])) for _ in range(100))
        assert all(each.recv(99) == b"+PONG\r\n" for each in (asker, slow, *crowd))
        slow.sendall(request([b"multi"]) + request(ENDLESS_READ))
        wait_until(lambda: any(each["multi"] == "1" for each in client.client_list()), "the read is queued")

        os.kill(pid, signal.SIGSTOP)  # so that one turn finds both requests
        try:
            asker.sendall(request(report.encode().split()) + request([b"echo", b"the end"]))
            slow.sendall(request([b"exec"]))
        finally:
            os.kill(pid, signal.SIGCONT)

        running(client, "sscan")
        asker.settimeout(10)
        with asker.makefile("rb") as replies:
            assert replies.readline().startswith(b"$")
            assert b"the end\r\n" in replies


def test_nobody_sees_half_of_a_write_in_info(server, client):
    rate = client.info("stats")["instantaneous_ops_per_sec"]
    wait_until(lambda: client.info("stats")["instantaneous_ops_per_sec"] != rate, "a sample of these keys")
    with sent(server, [b"multi"], *([b"set", b"%d" % at, b"1"] for at in range(7)), ENDLESS_READ, [b"exec"]):
        slow_id = running(client, "sscan")
        assert client.info("keyspace").get("db0", {"keys": 0})["keys"] < 8
        client.client_kill_filter(_id=slow_id)
    assert client.dbsize() == client.info("keyspace")["db0"]["keys"] == 8


def test_a_client_that_left_during_a_halt_pops_nothing(server, client):
    with sent(server, [b"blpop", b"list", b"0"]) as gone, sent(server) as staying:
        running(client, "blpop")
        staying.sendall(b"blpop list 0\r\n")
        wait_until(lambda: client.info("clients")["blocked_clients"] == 2, "both wait")
        with sent(server, [b"multi"], [b"rpush", b"list", b"job"], ENDLESS_READ, [b"exec"]):
            slow_id = running(client, "sscan")
            gone.close()
            wait_until(lambda: len(client.client_list()) == 3, "the client has left")
            client.client_kill_filter(_id=slow_id)
        assert staying.recv(100).endswith(b"job\r\n")


def test_a_blocked_client_is_served_before_those_that_waited_for_the_halt(server, client):
    with sent(server, [b"blpop", b"list", b"0"]) as blocked:
        running(client, "blpop")
        with sent(server, [b"multi"], [b"rpush", b"list", b"job"], ENDLESS_READ, [b"exec"]):
            slow_id = running(client, "sscan")
            with sent(server, [b"lpop", b"list"]) as later:
                wait_until(lambda: with_input(client), "the command has arrived")
                client.client_kill_filter(_id=slow_id)
                assert later.recv(100) == b"$-1\r\n"
        assert blocked.recv(100).endswith(b"job\r\n")


def test_a_client_with_a_cache_of_its_own_can_kill_a_script(server, client):
    client.config_set("busy-reply-threshold", 10)
    with server.connect() as wire:
        assert wire.call(b"CLIENT", b"TRACKING", b"ON") == b"+OK\r\n"
        with sent(server, [b"eval", b"while true do end", b"0"]) as slow:
            wait_until(lambda: wire.call(b"GET", b"k").startswith(b"-BUSY"), "the script")
            assert wire.call(b"SCRIPT", b"KILL") == b"+OK\r\n"
            assert b"killed" in slow.recv(1000)


def test_what_arrives_during_a_halt_stays_in_the_socket(server, client):
    data = request([b"set", b"large", bytes(30 << 20)])
    with sent(server, ENDLESS_READ), sent(server) as writer, ThreadPoolExecutor() as pool:
        slow_id = running(client, "sscan")
        sending = pool.submit(writer.sendall, data)
        for _ in range(50):
            assert max(int(each["qbuf"]) for each in client.client_list() if each["id"] != slow_id) < 1 << 20
        client.client_kill_filter(_id=slow_id)
        sending.result()
        assert writer.recv(100) == b"+OK\r\n"


@pytest.mark.parametrize("waits_in", ["socket", "pipeline", "block"])
def test_a_request_behind_a_script_gets_the_time_after_it(server, client, waits_in):
    spin = (
        b"local stop = os.clock() + 0.3 while os.clock() < stop do end redis.call('xadd', 's', '*', 'f', 1)"
    )
    script = [b"eval", spin + b" return redis.call('time')", b"0"]
    client.xgroup_create("s", "g", mkstream=True)
    stamp = [b"set", b"lock", b"1", b"px", b"100000"]
    blocked = [[b"xreadgroup", b"group", b"g", b"c", b"block", b"0", b"streams", b"s", b">"], stamp]
    with sent(server, *blocked * (waits_in == "block")) as other:
        wait_until(lambda: client.info("clients")["blocked_clients"] == (waits_in == "block"))
        short = [b"eval", spin.replace(b"0.3", b"0.01").partition(b" redis")[0], b"0"]
        began_ms = time.time_ns() // 1_000_000
        with sent(server, short, script, *[stamp] * (waits_in == "pipeline")) as slow:
            assert slow.recv(5) == b"$-1\r\n"
            other.sendall((b"copy s seen\r\n" + request(stamp)) * (waits_in == "socket"))
            wait_until(lambda: client.exists("lock"), "the lock")
    came_first = waits_in == "socket" and not client.xlen("seen")
    assert came_first or client.pexpiretime("lock") - 100_000 >= began_ms + 300


def test_others_get_their_turn_between_the_long_commands_of_a_pipeline(server, client):
    long = [
        b"eval",
        b"local stop = os.clock() + 0.03 while os.clock() < stop do end redis.call('incr', 'n')",
        b"0",
    ]
    with ExitStack() as stack:
        others = [stack.enter_context(sent(server, [b"ping"])) for _ in range(200)]
        assert {each.recv(100) for each in others} == {b"+PONG\r\n"}
        target = prove(Address("127.0.0.1", server.port), server.pid)
        slow = stack.enter_context(sent(server, *[long] * 12))
        assert slow.recv(5) == b"$-1\r\n"
        freeze(target)
        try:
            for each in others:
                each.sendall(b"incrby n 0\r\n")
        finally:
            thaw(target)
        seen = {int(each.recv(100)[1:]) for each in others}
    assert max(seen) - min(seen) <= 3


def test_a_key_that_expires_stays_until_its_halted_command_has_ended(server, client):
    client.sadd("second", LONG)
    expired = client.info("stats")["expired_keys"]
    with sent(server, [b"multi"], [b"pexpire", b"long", b"1"], ENDLESS_READ, [b"exec"]):
        slow_id = running(client, "sscan")
        for _ in range(20):  # during a halt the numbers of keys are those of the last sample
            assert client.info("stats")["expired_keys"] == expired
        client.client_kill_filter(_id=slow_id)
    assert client.exists("long", "second") == 1


def test_randomkey_halts_among_many_dead_keys(server, client):
    script = "for i = 1, 150000 do redis.call('SET', i, 1, 'TAGS', 1, 't') end"
    client.eval(script, 0)
    client.delete("long")
    with sent(server) as slow, sent(server) as other:
        # epoll keeps the socket that it has reported last at the head of its list, until the next poll.
        for each in (other, slow):
            each.sendall(b"ping\r\n")
            assert each.recv(100) == b"+PONG\r\n"
        target = prove(Address("127.0.0.1", server.port), server.pid)
        freeze(target)  # so that the node finds both requests at once, in this order
        try:
            slow.sendall(b"invalidate gone t\r\nrandomkey\r\n")
            other.sendall(b"client list\r\n")
        finally:
            thaw(target)
        with slow.makefile("rb") as file:
            assert [file.readline() for _ in range(2)] == [b"+OK\r\n", b"$-1\r\n"]
        assert b"cmd=randomkey" in other.recv(10_000)


def test_a_long_keys_halts_and_can_be_killed(server, client):
    client.set(LONG, 1)
    with sent(server, [b"keys", PATTERN]) as slow:
        slow_id = running(client, "keys")
        assert not is_answered(slow)
        assert client.client_kill_filter(_id=slow_id) == 1


def test_keys_shows_one_instant_of_a_large_database(server, client):
    client.eval("for i = 1, 400000 do redis.call('SET', 'k' .. i, 1) end", 0)
    client.set("job:0", 1)
    renames = 0
    for _ in range(10):
        with sent(server, [b"keys", b"job:*"]) as slow, slow.makefile("rb") as reply:
            while not is_answered(slow):
                client.rename(f"job:{renames}", f"job:{renames + 1}")
                renames += 1
            assert reply.readline() == b"*1\r\n"


def test_a_read_ends_when_its_client_has_left(server, client):
    client.config_set("busy-reply-threshold", 10)
    with sent(server, ENDLESS_READ):
        running(client, "sscan")
    assert client.delete("long") == 1


def test_a_script_can_be_killed_within_a_long_command(server, client):
    client.config_set("busy-reply-threshold", 10)
    script = b"return redis.call('sscan', 'long', 0, 'match', ARGV[1])"

    def is_busy():
        try:
            return not client.ping()
        except redis.ResponseError:
            return True

    with sent(server, [b"eval", script, b"0", PATTERN]) as slow:
        wait_until(is_busy, "BUSY", within_s=60)
        assert client.script_kill()
        assert b"Script killed" in slow.recv(1000)


def test_everybody_is_answered_right_beside_an_endless_script(server, client):
    client.config_set("busy-reply-threshold", 10)
    with sent(server) as first, sent(server) as script, sent(server) as last:
        for _ in range(8):
            first.sendall(b"PING\r\n")
            script.sendall(request([b"eval", b"while true do end", b"0"]))
            last.sendall(b"PING\r\n")
            for each in (first, last):
                assert each.recv(1000)[:5] in (b"+PONG", b"-BUSY")
            wait_until(
                lambda: exchange(server.port, b"script kill\r\n", (b"", b"\r\n")) == b"+OK\r\n", "the kill"
            )
            assert b"Script killed" in script.recv(1000)


@pytest.mark.parametrize(
    "line",
    [
        "srandmember @one -1000000",
        "hrandfield @field -1000000 withvalues",
        "zrandmember @member -1000000",
        "vrandmember @vectors -1000000",
        "mget" + " @big" * 30_000,
        "hmget @wide" + " f" * 30_000,
        "json.get @json" + " $" * 30_000,
        "json.mget" + " @json" * 30_000 + " $",
        "sort_ro @list by nosort" + " get {w}b*g" * 30_000,
        "multi" + "; get @big" * 30_000 + "; incr @last; exec",
        "xread streams" + " @stream" * 30_000 + " 0" * 30_000,
    ],
    ids=lambda line: line.split()[0],
)
def test_a_reply_ends_at_the_output_limit_while_it_is_built(server, client, line):
    values = "sadd @one <kilobyte>; hset @field f <kilobyte>; zadd @member 1 <kilobyte>; rpush @list i"
    exchange(server.port, encode(values + "; vadd @vectors values 1 1 <kilobyte>", 10))
    client.set("{w}big", "x" * 10_000)
    client.hset("{w}wide", "f", "x" * 10_000)
    client.xadd("{w}stream", {"f": "x" * 10_000})
    client.execute_command("json.set", "{w}json", "$", json.dumps("x" * 10_000))
    client.config_set("client-output-buffer-limit", "normal 2mb 0 0")
    before = client.info()
    before_bytes = peak_bytes(before["process_id"], reset=True)
    exchange(server.port, encode(line, 10), (b"", b"never"))
    assert SANITIZED or peak_bytes(before["process_id"]) - before_bytes < 50 << 20
    name = "client_output_buffer_limit_disconnections"
    assert client.info()[name] == before[name] + 1
    assert client.exists("{w}last") == line.startswith("multi")


def test_all_writes_of_a_transaction_run_after_its_reply_is_dropped(server, client):
    client.config_set("client-output-buffer-limit", "normal 2mb 0 0")
    client.sadd("{w}set", "a", "b")
    writes = (
        "sunionstore @union @set; json.set @json $ [1]; json.arrappend @json $ 2; sort @set alpha store @list"
    )
    exchange(server.port, encode(f"multi; srandmember long -10; {writes}; exec", 10), (b"", b"never"))
    assert client.scard("{w}union") == client.llen("{w}list") == 2
    assert client.execute_command("json.arrlen", "{w}json") == 2


def test_a_halted_command_keeps_its_notifications_apart(server, client):
    """DEL notes the keys that it removes, and the commands that run meanwhile must not reset that."""
    keys = [b"k%d" % number for number in range(40_000)]
    client.mset(dict.fromkeys(keys, 1))
    client.config_set("notify-keyspace-events", "Eg")
    try:
        with sent(server, [b"subscribe", b"__keyevent@0__:del"]) as listener:
            assert b"subscribe" in listener.recv(100)
            with sent(server, [b"del", *keys]) as deleting:
                while not is_answered(deleting):
                    client.ping()
            client.publish("__keyevent@0__:del", "the end")
            messages = b""
            while not messages.endswith(b"the end\r\n"):
                messages += listener.recv(1 << 20)
    finally:
        client.config_set("notify-keyspace-events", "")
    assert re.findall(rb"\n(k\d+)", messages) == keys


def test_a_pattern_too_slow_for_notifications_costs_only_its_subscriber(server, client):
    client.config_set("notify-keyspace-events", "K$")
    try:
        with (
            sent(server, [b"psubscribe", b"*" + b"x" * 5000 + b"y"]) as slow,
            sent(server, [b"psubscribe", b"__keyspace@*__:*x"]) as plain,
        ):
            for each in (slow, plain):
                received = b""
                while not received.endswith(b":1\r\n"):
                    received += each.recv(10_000)
            assert client.set(LONG[:100_000], 1)
            assert b"takes too long to match" in slow.recv(1000)
            assert b"pmessage" in plain.recv(1000)
    finally:
        client.config_set("notify-keyspace-events", "")


@pytest.mark.parametrize(("rule", "command"), [(b"~", "get"), (b"&", "spublish")])
def test_a_command_is_refused_if_its_users_patterns_take_too_long(server, client, rule, command):
    client.execute_command(
        "acl", "setuser", "u", "reset", "on", "nopass", "+@all", rule + PATTERN[:5000] + b"y"
    )
    rest = ["message"] * (command == "spublish")
    with redis.Redis(port=server.port, username="u", password="any", socket_timeout=60, protocol=2) as user:
        with pytest.raises(redis.ResponseError, match="take too long to match"):
            user.execute_command(command, LONG, *rest)
        assert not user.execute_command(command, LONG[:5000] + b"y", *rest)
        with pytest.raises(redis.ResponseError, match="No permissions to access"):
            user.execute_command(command, "other", *rest)


def test_passes_over_a_string_give_the_same_in_pieces(client):
    value = bytes(700_001) + random.Random(1).randbytes(900_000)
    number = int.from_bytes(value)
    client.set("a", value)
    assert client.bitcount("a") == number.bit_count()
    assert client.bitpos("a", 1) == len(value) * 8 - number.bit_length()
    client.restore("b", 0, client.dump("a"))
    client.copy("b", "c")
    before, *_ = client.pipeline().get("c").append("c", value).setrange("c", 4_000_000, value).execute()
    assert before == value
    assert client.get("c") == (value * 2).ljust(4_000_000, b"\0") + value
    client.mset({"short": "ab", "wide": "b" + "-" * 200_000 + "a" + "-" * 200_000 + "b"})
    assert client.lcs("short", "wide") == b"ab"


def test_the_reply_of_a_command_in_a_script_is_limited(client):
    with pytest.raises(redis.ResponseError, match="exceeds script-memory-limit"):
        client.eval("return #redis.call('srandmember', 'long', -100000)", 0)


def test_a_search_in_a_transaction_halts_while_it_indexes_long_texts(server, client):
    text = b" ".join(b"?%x" % number for number in range(140_000))
    for number in range(26):
        client.hset(number, "text", text.replace(b"?", b"%c" % (ord("a") + number)))
    client.execute_command("ft.create", "index", "schema", "text", "text")
    with sent(server, [b"multi"], [b"ft.search", b"index", b"word"], [b"exec"]):
        assert client.client_kill_filter(_id=running(client, "ft.search")) == 1
    assert client.flushall()


def test_an_aggregation_in_a_transaction_halts_in_its_stages(server, client):
    client.execute_command("ft.create", "index", "schema", "t", "tag")
    client.eval("for n = 1, 10 do redis.call('hset', n, 't', string.rep('a,', 1000)) end", 0)
    client.execute_command("ft.search", "index", "*")  # so that finding the keys takes one step
    stages = [b"filter", b"split(@t)" + b"&&split(@t)" * 250]
    with sent(server, [b"multi"], *[[b"ft.aggregate", b"index", b"*", *stages]] * 40, [b"exec"]):
        assert client.client_kill_filter(_id=running(client, "ft.aggregate")) == 1


def test_an_expression_halts_within_one_row(server, client):
    client.execute_command("ft.create", "index", "schema", "t", "tag")
    client.hset("hash", "text", LONG * 20)
    stages = [b"load", b"1", b"text", b"filter", b"+".join([b"contains(@text,'xx')"] * 170)]
    with sent(server, [b"multi"], [b"ft.aggregate", b"index", b"*", *stages], [b"exec"]):
        for _ in range(20):  # more than the halts between its few steps
            slow_id = running(client, "ft.aggregate")
        assert client.client_kill_filter(_id=slow_id) == 1


def test_info_indexes_no_key_during_a_halt(server, client):
    client.eval("for n = 1, 50000 do redis.call('hset', n, 'n', n) end", 0)
    with sent(server, b"ft.create index schema n numeric".split(), ENDLESS_READ):
        slow_id = running(client, "sscan")
        before, after = client.info("search"), client.info("search")
        client.client_kill_filter(_id=slow_id)
    assert before == after


def test_a_search_times_out_while_it_loads_fields(client):
    client.execute_command("ft.create", "index", "on", "json", "schema", "$[0].a", "as", "a", "numeric")
    client.execute_command("json.set", "json", "$", json.dumps([{"a": at} for at in range(20_000)]))
    search = ["ft.search", "index", "@a:[0 0]"]
    found = client.execute_command(*search, "timeout", 60_000, "return", 2, "$[?(@.a==19999)]", "$[?(@.a<0)]")
    assert found == [1, b"json", [b"$[?(@.a==19999)]", b'{"a":19999}']]
    paths = [f"$[?({'||'.join(['@.a==-1'] * 15)})].f{number}" for number in range(128)]
    with pytest.raises(redis.ResponseError, match=r"(?i)time"):
        client.execute_command(*search, "timeout", 20, "return", 128, *paths)


@pytest.mark.long
@pytest.mark.parametrize("line", ["mset <keys_values>", "msetex <count> <keys_values> ex 1000"])
def test_a_write_of_many_keys_is_atomic(server, client, line):
    count, seen = 600_000, set()
    data = encode(line, count)
    with sent(server) as writer:
        writer.sendall(data)
        while not is_answered(writer):
            seen.add(tuple(client.mget("{w}k0", f"{{w}}k{count // 2}")))
            seen.add(tuple(client.mget(f"{{w}}k{count // 2}", f"{{w}}k{count - 1}")))
    assert seen <= {(None, None), (b"1", b"1")}
    assert client.dbsize() == count + 1


def test_a_broadcast_of_many_keys_arrives_whole(server, client):
    count, received = 20_000, b""
    with sent(server, [b"hello", b"3"], [b"client", b"tracking", b"on", b"bcast"]) as tracked:
        wait_until(lambda: client.info("clients")["tracking_clients"] == 1, "tracking")
        exchange(server.port, encode("mset <keys_values>", count))
        while received.count(b"{w}k") < count:
            received += tracked.recv(1 << 20)
    assert received.count(b"invalidate") > 1


def test_monitor_quotes_a_word_of_many_batches(server, client):
    with client.monitor() as monitor:
        client.set("k", "a" * 5000 + "\n" + "b" * 5000)
        shown = next(each["command"] for each in monitor.listen() if each["command"].startswith("SET"))
    assert shown == "SET k " + "a" * 5000 + "\\n" + "b" * 5000


@pytest.mark.parametrize("around", ["transaction", "script"])
def test_a_long_keys_takes_about_the_same_processor_time_wherever_it_runs(client, around):
    def cost_s(function):
        before_s = client.info("cpu")["used_cpu_user"]
        function()
        return client.info("cpu")["used_cpu_user"] - before_s

    pattern = "*" + "a" * 150 + "?b"
    client.flushall()
    client.mset({"a" * 3_000 + str(number): 1 for number in range(40)})
    ways = {
        "transaction": lambda: client.pipeline().keys(pattern).execute(),
        "script": lambda: client.eval("return redis.call('KEYS', ARGV[1])", 0, pattern),
    }
    assert cost_s(ways[around]) < 10 * cost_s(lambda: client.keys(pattern))
