"""Every address in CLUSTER NODES is a server of its role, and the router's port stands for the cluster."""

import hashlib
import shutil
import subprocess
from contextlib import ExitStack, closing

import pytest

from bench.harness.samples import rows
from client.resp import ErrorReply
from node.engine.structures.whole_databases import prefix_of
from router.commands import has_keys
from router.proxy.command_routing import rule_of
from router.redirecting_port import PROXIED, TWOFOLD
from tests.cluster.access import PASSWORD, open_socket
from tests.cluster.line_client import Connection
from tests.cluster.local import running_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

KEYS = sorted(b"key:%d" % number for number in range(40))
SCRIPT = "return(7)"
DIGEST = hashlib.sha1(SCRIPT.encode()).hexdigest()
# What cluster clients send to any address that they know.
WITHOUT_KEYS = [
    "PUBLISH news hello", "PUBSUB CHANNELS", "PUBSUB NUMSUB news", "PUBSUB NUMPAT", "PUBSUB SHARDCHANNELS",
    f"SCRIPT LOAD {SCRIPT}", f"SCRIPT EXISTS {DIGEST}", f"EVALSHA {DIGEST} 0", f"EVAL_RO {SCRIPT} 0",
    "SCRIPT FLUSH", "FUNCTION LIST", "FUNCTION STATS", "FUNCTION DUMP", "SCAN 0", "KEYS *", "DBSIZE",
    "RANDOMKEY", "LASTSAVE", "COMMANDLOG LEN slow", "READONLY", "READWRITE", "UNSUBSCRIBE", "PUNSUBSCRIBE",
]  # fmt: skip


@pytest.fixture(scope="module", params=[1, 2], ids=["one-router", "two-routers"])
def cluster(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    with running_cluster(
        directory, shards=2, routers=request.param, settings=("cluster-databases=2",)
    ) as made:
        made.whole()
        yield made


@pytest.fixture
def connect(cluster):
    with ExitStack() as stack:
        yield lambda port=cluster.router_port: Connection(stack.enter_context(closing(open_socket(port))))


def listed(connect):
    """The ports in the router's CLUSTER NODES, and whether each is a master's."""
    lines = [line.split() for line in connect()("CLUSTER NODES").decode().splitlines()]
    return {int(each[1].partition("@")[0].rpartition(":")[2]): "master" in each[2] for each in lines}


def addresses(cluster, connect):
    """The same, and the router's port."""
    return listed(connect) | {cluster.router_port: False}


def fill(cluster):
    with cluster.client() as client:
        client.flushall()
        client.mset_nonatomic(dict.fromkeys(KEYS, 1))


def test_each_address_gives_one_role(cluster, connect):
    for port, is_master in addresses(cluster, connect).items():
        ask = connect(port)
        hello = ask("HELLO 2")
        role = b"master" if is_master else b"slave"
        assert b"\nrole:%b\r" % role in ask("INFO replication")
        assert b"\nrole:%b\r" % role in (everything := ask("INFO"))
        assert b"\nredis_mode:cluster\r" in everything
        assert ask("ROLE")[0] == role
        assert hello[hello.index(b"role") + 1] == (b"master" if is_master else b"replica")
        assert hello[hello.index(b"mode") + 1] == b"cluster"


def test_each_address_serves_the_commands_without_keys(cluster, connect):
    for port in addresses(cluster, connect):
        ask = connect(port)
        errors = {line: reply for line in WITHOUT_KEYS if isinstance(reply := ask(line), ErrorReply)}
        assert errors == {}, port


def test_a_subscriber_at_each_address_hears_a_publisher_at_each(cluster, connect):
    ports = list(addresses(cluster, connect))
    subscribers = [connect(port) for port in ports]
    for each in subscribers:
        assert each("SUBSCRIBE news") == [b"subscribe", b"news", 1]

    for port in ports:
        connect(port)(f"PUBLISH news {port}")
        assert [each.read() for each in subscribers] == [[b"message", b"news", b"%d" % port]] * len(ports)


def test_the_listed_addresses_divide_the_events_and_the_subscribers(cluster, connect):
    ask = connect()
    assert ask("CLUSTER NODES").count(b"myself") == 1
    ports = sorted(listed(connect))
    assert ports == cluster.ports
    assert ask("CONFIG SET notify-keyspace-events Ex") == b"OK"

    *at_nodes, at_router = subscribers = [connect(port) for port in (*ports, cluster.router_port)]
    for each in subscribers:
        each("SUBSCRIBE __keyevent@0__:expired")
    with cluster.client() as client:
        for key in KEYS:
            client.set(key, 1, px=1)

    assert sorted(at_router.read()[2] for _ in KEYS) == KEYS
    assert sorted(event[2] for each in at_nodes for event in each.until_pong()) == KEYS
    assert sum(connect(port)("PUBSUB NUMSUB __keyevent@0__:expired")[1] for port in ports) == len(subscribers)
    assert ask("GRAPEVINE CONFIG RESET notify-keyspace-events") == []


def test_tools_find_the_router_in_its_list(connect):
    for introduction in ("HELLO 2 SETNAME grapevine-poll", "INFO local", "INFO"):
        assert b"myself,slave,nofailover - " in connect()(introduction, "CLUSTER NODES"), introduction


def test_the_primaries_answer_a_change_of_a_user_alike(connect):
    primaries = [connect(port) for port, is_master in listed(connect).items() if is_master]
    for line, reply in (("SETUSER brief on >a >b", b"OK"), ("SETUSER brief <a", b"OK"), ("DELUSER brief", 1)):
        assert [each(f"ACL {line}") for each in primaries] == [reply] * len(primaries)
    assert [each("ACL DELUSER brief") for each in primaries] == [0] * len(primaries)


def test_the_proxy_has_each_command_without_keys_that_means_more_there():
    """The others are redirected, or concern only the connection and the role."""
    of_the_proxy = {spec.name for spec in rows() if rule_of(spec) and not has_keys(spec)}
    others = {name for name in of_the_proxy - PROXIED - TWOFOLD if not name.startswith(("ft.", "namespace|"))}
    assert others == {"debug", "exec", "hello", "reset", "role", "select"}


def test_the_two_ports_give_the_same_answers(cluster, connect):
    fill(cluster)
    redirecting, proxy = connect(), connect(cluster.proxy_port)
    assert redirecting("INFO local", "CONFIG SET slowlog-max-len 77") == b"OK"
    assert {connect(port)("CONFIG GET slowlog-max-len")[1] for port in cluster.ports} == {b"77"}

    slot = redirecting(f"CLUSTER KEYSLOT {KEYS[0].decode()}")
    for line in (
        "CONFIG GET slowlog-max-len dir",
        f"CLUSTER COUNTKEYSINSLOT {slot}",
        "INFO keyspace",
        "DBSIZE",
    ):
        assert redirecting(line) == proxy(line), line

    assert "GRAPEVINE CONFIG LOCAL" in redirecting("CONFIG SET zone a").text
    assert redirecting("GRAPEVINE CONFIG RESET slowlog-max-len") == []


def test_a_pause_at_the_router_holds_the_primaries(cluster, connect):
    port = cluster.primaries()[0].port
    ask, writer, observer = connect(), connect(port), connect(port)
    assert ask("CLIENT PAUSE 60000 WRITE") == b"OK"
    try:
        writer.send("FLUSHDB")
        wait_until(lambda: b"\nblocked_clients:1\r" in observer("INFO clients"), "the write waits")
    finally:
        assert ask("CLIENT UNPAUSE") == b"OK"
    assert writer.read() == b"OK"


def test_tracking_with_bcast_hears_of_all_shards(cluster, connect):
    ask, receiver = connect(), connect()
    client_id = receiver("CLIENT ID")
    receiver("SUBSCRIBE __redis__:invalidate")
    assert ask(f"CLIENT TRACKING ON REDIRECT {client_id} BCAST") == b"OK"
    with cluster.client() as client:
        client.mset_nonatomic(dict.fromkeys(KEYS, 2))

    heard = set()
    while heard != set(KEYS):
        heard.update(receiver.read()[2])
    assert ask("CLIENT GETREDIR") == client_id
    assert ask("CLIENT TRACKING OFF", "CLIENT GETREDIR") == -1


@pytest.mark.parametrize(("at_router", "number"), [(True, 5), (True, 99), (False, 5)])
def test_after_a_refused_select_nothing_acts_on_another_database(cluster, connect, at_router, number):
    fill(cluster)
    ask = connect() if at_router else connect(cluster.primaries()[0].port)
    own_key = ask("RANDOMKEY").decode()

    for remedy in ("SELECT 0", "RESET"):
        assert isinstance(ask(f"SELECT {number}"), ErrorReply)
        for line in ("FLUSHDB", "DBSIZE", "SCAN 0", f"DEL {own_key}", f"EVAL {SCRIPT} 0"):
            assert ask(line).text.startswith(f"ERR SELECT {number} was refused"), line
        assert ask("MULTI", "FLUSHDB", "EXEC").text.startswith("EXECABORT")
        assert ask("PING") == b"PONG"
        assert ask(remedy, f"AUTH {PASSWORD}", "DBSIZE") > 0
    assert connect()("DBSIZE") == len(KEYS)


def test_a_tool_may_enter_a_whole_database_after_select_has_told_that_it_is_one(cluster, connect):
    fill(cluster)
    ask = connect(cluster.primaries()[0].port)
    assert isinstance(ask("SELECT 5"), ErrorReply)
    assert ask(f"CLIENT PREFIX {prefix_of(5).decode()}", "DBSIZE") == 0


@pytest.mark.extended
@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-cli")
def test_the_options_of_redis_cli_work_at_the_router(tmp_path):
    settings = (f"unixsocket={tmp_path}/socket",)
    with running_cluster(tmp_path / "c", shards=2, replicas=0, secured=False, settings=settings) as cluster:
        fill(cluster)
        address = f"127.0.0.1:{cluster.router_port}"
        for options, expected in (
            ("--bigkeys", "40 strings"),
            ("--memkeys", "40 strings"),
            ("--scan", "key:39"),
            (f"-s {tmp_path}/socket INFO keyspace", "keys=40"),
            (f"--rdb {tmp_path}/dump.rdb", "finished with success"),
            (f"--cluster check {address}", "40 keys in 2"),
        ):
            words = ["redis-cli", "-p", str(cluster.router_port), *options.split()]
            done = subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)
            assert (done.returncode, expected in done.stdout + done.stderr) == (0, True), done


def test_the_router_scans_and_flushes_all_shards_of_the_selected_database(cluster, connect):
    fill(cluster)
    ask = connect()
    cursor, found = b"0", []
    while True:
        cursor, keys = ask(f"SCAN {cursor.decode()}")
        found += keys
        if cursor == b"0":
            break
    assert sorted(found) == sorted(ask("KEYS *")) == KEYS

    assert ask("SELECT 1", "FLUSHDB", "DBSIZE") == 0
    assert ask("SELECT 0", "DBSIZE") == len(KEYS)
    assert ask("FLUSHDB", "DBSIZE") == 0


def test_keys_are_still_redirected_and_replies_keep_their_order(connect):
    ask = connect()
    lines = [
        "PUBLISH nobody 1",
        "GET a",
        "ECHO here",
        f"EVAL {SCRIPT} 0",
        f"EVAL {SCRIPT} 1 a",
        "SSUBSCRIBE a",
    ]
    ask.send(*lines)
    replies = [ask.read() for _ in lines]
    shown = [each.text.split()[0] if isinstance(each, ErrorReply) else each for each in replies]
    assert shown == [0, "MOVED", b"here", 7, "MOVED", "MOVED"]
    assert b"grapevine_kind:router" in ask("INFO cluster")
    assert len(ask("CLUSTER SLOTS")) == 2


def test_a_transaction_runs_at_the_router_or_at_a_node(connect):
    ask = connect()
    assert ask("MULTI", "PUBLISH nobody 1", "PING", "EXEC") == [0, b"PONG"]
    assert ask("MULTI", "CLIENT SETNAME mine", "CLIENT GETNAME", "EXEC") == [b"OK", b"mine"]
    assert ask("MULTI", "PUBLISH nobody 1", "SET a 1").text.startswith("MOVED")
    assert ask("EXEC").text.startswith("EXECABORT")
    assert ask("MULTI", "SELECT 0", "PING", "PUBLISH nobody 1", "EXEC") == [b"OK", b"PONG", 0]
    for mixed in (("PUBLISH nobody 1", "ROLE"), ("CLIENT SETNAME other", "PUBLISH nobody 1")):
        assert "outside MULTI" in ask("MULTI", *mixed).text
        assert ask("EXEC").text.startswith("EXECABORT")
    assert ask("CLIENT GETNAME") == b"mine"


def test_a_subscriber_keeps_the_rules_of_its_protocol_until_reset(connect):
    ask = connect()
    ask("SUBSCRIBE news")
    assert ask("PING") == [b"pong", b""]
    assert ask("GET a").text.startswith("MOVED")  # Redis, too, looks at the slot first
    assert "only (P|S)SUBSCRIBE" in ask("DBSIZE").text

    assert ask("RESET") == b"RESET"
    assert ask("DBSIZE").text.startswith("NOAUTH")
    assert ask(f"AUTH {PASSWORD}", "PUBSUB NUMSUB news") == [b"news", 0]


def test_a_login_keeps_its_rules_and_outlives_its_password(connect):
    admin, ask = connect(), connect()
    assert admin("ACL SETUSER narrow reset on >old +publish +dbsize &mine") == b"OK"
    wait_until(lambda: ask("AUTH narrow old") == b"OK", "the router knows the user")
    assert admin("ACL SETUSER narrow <old >new") == b"OK"

    assert ask("PUBLISH mine 1") == 0
    assert ask("PUBLISH other 1").text.startswith("NOPERM")
    assert ask("FLUSHALL").text.startswith("NOPERM")


def test_a_prefix_never_widens_into_a_flush_of_everything(cluster, connect):
    fill(cluster)
    ask = connect()
    if ask("CLIENT PREFIX mine:") == b"OK":
        assert isinstance(ask("FLUSHDB"), ErrorReply)
    assert connect()("DBSIZE") == len(KEYS)
