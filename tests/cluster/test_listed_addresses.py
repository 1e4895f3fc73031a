"""Every address in CLUSTER NODES serves what a Redis Cluster node of its role serves."""

import hashlib
from contextlib import ExitStack, closing

import pytest

from client.resp import ErrorReply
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
    """The ports in CLUSTER NODES, and whether each is a master's."""
    lines = [line.split() for line in connect()("CLUSTER NODES").decode().splitlines()]
    return {int(each[1].partition("@")[0].rpartition(":")[2]): "master" in each[2] for each in lines}


def fill(cluster):
    with cluster.client() as client:
        client.flushall()
        client.mset_nonatomic(dict.fromkeys(KEYS, 1))


def test_each_address_gives_one_role(connect):
    for port, is_master in listed(connect).items():
        ask = connect(port)
        hello = ask("HELLO 2")
        role = b"master" if is_master else b"slave"
        assert b"\nrole:%b\r" % role in ask("INFO replication")
        assert ask("ROLE")[0] == role
        assert hello[hello.index(b"role") + 1] == (b"master" if is_master else b"replica")
        assert hello[hello.index(b"mode") + 1] == b"cluster"


def test_each_address_serves_the_commands_without_keys(connect):
    for port in listed(connect):
        ask = connect(port)
        errors = {line: reply for line in WITHOUT_KEYS if isinstance(reply := ask(line), ErrorReply)}
        assert errors == {}, port


def test_a_subscriber_at_each_address_hears_a_publisher_at_each(connect):
    ports = list(listed(connect))
    subscribers = [connect(port) for port in ports]
    for each in subscribers:
        assert each("SUBSCRIBE news") == [b"subscribe", b"news", 1]

    for port in ports:
        connect(port)(f"PUBLISH news {port}")
        assert [each.read() for each in subscribers] == [[b"message", b"news", b"%d" % port]] * len(ports)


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
