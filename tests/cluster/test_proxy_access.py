"""At a drop-in, a user can do what it can at Redis. MONITOR shows the clients, and nothing shows a secret."""

from __future__ import annotations

import re
from contextlib import ExitStack, closing
from functools import partial

import pytest
import redis

from client.login import MEMBER_USER
from tests.cluster.local import running_cluster
from tests.cluster.proxy_differential.faults import DROP_IN, Endpoints, Peers
from tests.cluster.proxy_differential.narrow_users import NarrowUsers
from tests.cluster.proxy_differential.state import Peer
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs
from tests.support.seeds import seeds
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.oracle, needs(SYSTEM)]

RECORD_ALL = (
    "slowlog-log-slower-than 0 slowlog-max-len 100000 commandlog-request-larger-than 1"
    " commandlog-large-request-max-len 100000"
)
RECORDS = (
    "SLOWLOG GET -1", "COMMANDLOG GET -1 LARGE-REQUEST", "AUDITLOG GET", "ACL LOG", "CLIENT LIST",
    "CLIENT LIST CLOSED", "INFO everything",
)  # fmt: skip
SECRET = re.compile(rb"s3cret|(?<!probe:)(?<![\w-])[0-9a-f]{32}\b")  # a password, or a recall token


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Database 2 is spread, and the others are whole."""
    members = (f"masteruser={MEMBER_USER}", "masterauth=members-s3cret")
    settings = (*DROP_IN, "spread-databases=2", "loglevel=debug", *members)
    with running_cluster(
        tmp_path_factory.mktemp("access"), shards=1, settings=settings, secured=False
    ) as made:
        yield made


@pytest.fixture(scope="module")
def peer():
    with RedisServer("--hz", "500") as made:  # so that short timeouts are short
        yield made


@pytest.fixture
def connect(cluster):
    with ExitStack() as stack:
        yield lambda port=cluster.router_port: stack.enter_context(closing(Peer(port)))


def set_rules(cluster, user, rules):
    port = cluster.router_port
    Endpoints((port, port, port), [*cluster.ports, port], Peers(0, 0, 0)).set_rules(user, rules)


def cut(cluster, user):
    for port in cluster.ports:
        with closing(Peer(port)) as node:
            node(f"CLIENT KILL USER {user}")


def fail_over(cluster, connect):
    cluster.whole()
    [replica] = (each for each in map(connect, cluster.ports) if each("ROLE")[0] == b"slave")
    replica("CLUSTER FAILOVER")
    wait_until(lambda: replica("ROLE")[0] == b"master", "the failover")
    cluster.whole()
    return replica


def reply_to(client, line):
    client.send(line)
    return client.frame()


def lines_until(monitor, mark):
    lines = [monitor.frame()]
    while mark not in lines[-1]:
        lines.append(monitor.frame())
    return lines


@pytest.mark.parametrize("rounds", [3, pytest.param(30, marks=pytest.mark.long)])
@pytest.mark.parametrize("seed", seeds(3))
def test_narrow_users_beside_redis(cluster, peer, seed, rounds):
    ports = cluster.router_port, peer.port
    NarrowUsers(seed, ports, partial(set_rules, cluster), partial(cut, cluster)).play(rounds)


@pytest.mark.parametrize("number", [2, 3])
@pytest.mark.parametrize(
    "rules", ["db=0 ~* +get", "db=0 ~* +@read", "db=0 ~* +get (~* +set)", "~app:* +get", "~{db4}:* +get"]
)
def test_a_database_from_before_the_login_gives_no_other_right(cluster, connect, number, rules):
    set_rules(cluster, "narrow", f"reset on >pw {rules}")
    client = connect()
    client(f"SELECT {number}", "SET k v", "AUTH narrow pw")
    for line in ("GET k", "STRLEN k", "DBSIZE", "SELECT 4", "EVAL return 0"):
        assert reply_to(client, line).startswith(b"-NOPERM"), line

    at_node = connect(cluster.port)
    at_node("HELLO ROUTER", "HELLO 2 AUTH narrow pw SETNAME grapevine-router")
    for line in ("SELECT 2", "CLIENT PREFIX {db3}:", "GRAPEVINE ACT-AS default KEPT"):
        assert reply_to(at_node, line).startswith(b"-NOPERM"), line


@pytest.mark.parametrize("kind", ["SCRIPT", "FUNCTION"])
@pytest.mark.parametrize("change", ["on", "resetpass >other", "off"])
def test_a_client_can_end_a_script_although_its_login_has_ended(cluster, connect, change, kind):
    """The router must open a connection for that, and cannot log in with the client's password."""
    user = f"{kind}-{change.split()[0]}"
    set_rules(cluster, user, "on >pw ~* +@all")
    runner, killer = connect(), connect()
    killer(f"AUTH {user} pw", "SELECT 3", "GET k")
    set_rules(cluster, user, change)

    loop = "while(1)do(type)(1)end"
    library = f"#!lua name=spin\nredis.register_function('spin', function() {loop} end)"
    with redis.Redis(port=cluster.router_port) as admin:
        admin.function_load(library, replace=True)
        admin.config_set("busy-reply-threshold", 10)
        runner.send(f"EVAL {loop} 1 k" if kind == "SCRIPT" else "FCALL spin 1 k")
        wait_until(lambda: reply_to(killer, "GET k").startswith(b"-BUSY"), "the script")
        try:
            assert reply_to(killer, f"{kind} KILL") == b"+OK\r\n"
        finally:
            reply_to(connect(), f"{kind} KILL")  # for the next test, if this one has failed
            assert b"killed" in runner.frame()
            admin.config_set("busy-reply-threshold", 5000)


def test_monitor_shows_what_redis_shows(cluster, peer, connect):
    script = (
        "PING|SELECT 5|SET k 1|HELLO 3|CLIENT SETNAME me|CLIENT TRACKING ON|GET none|CLIENT TRACKING OFF|TIME"
        "|INFO keyspace|BLPOP jobs 0.001|WATCH k|UNWATCH|MULTI|PING|INCR k|EXEC|FLUSHDB|CONFIG GET save"
        "|EVAL return(redis.call('ping')) 0|SUBSCRIBE news|UNSUBSCRIBE news|SELECT 2|AUTH watched pw|GET k"
    )
    set_rules(cluster, "watched", "on >pw ~* +get")
    connect(peer.port)("ACL SETUSER watched on >pw ~* +get")

    def shown(port):
        """The lines of the router and those of a node may pass each other."""
        monitor = connect(port)
        monitor("MONITOR")
        for client in (connect(port), connect(port)):  # the second finds everything set up
            for line in script.split("|"):
                client(line)
        connect(port)("GET end")
        return sorted(re.sub(rb"^\S+ | 127[\d.:]+", b"", line) for line in lines_until(monitor, b'"end"'))

    assert shown(cluster.router_port) == shown(peer.port)


def test_a_failover_keeps_the_state_from_before_a_login_and_shows_no_secret(cluster, connect):
    admins = [connect(port) for port in (*cluster.ports, cluster.router_port)]
    admins[-1](f"CONFIG SET {RECORD_ALL}")
    monitors = [connect(port) for port in cluster.ports]
    for monitor in monitors:
        monitor("MONITOR")

    set_rules(cluster, "kept", "on >clients-s3cret ~* +get")
    client, writer, pushes = connect(), connect(), []
    client.on_push = pushes.append
    writer("SELECT 6", "SET k v")
    client(
        "HELLO 3", "SELECT 6", "CLIENT NO-TOUCH ON", "CLIENT TRACKING ON", "AUTH kept clients-s3cret", "GET k"
    )
    set_rules(cluster, "kept", "off")
    assert reply_to(connect(), "AUTH kept clients-s3cret").startswith(b"-WRONGPASS")
    primary = fail_over(cluster, connect)

    def is_invalidated():
        assert client("GET k") == b"v"
        writer("SET k v")
        return [b"invalidate", [b"k"]] in pushes

    wait_until(is_invalidated, "an invalidation by the new primary")
    assert re.search(rb"flags=\w*T\w* db=6 .* resp=3", primary("CLIENT LIST USER kept"))

    texts = [reply_to(admin, line) for admin in admins for line in RECORDS]
    assert not [each for each in texts if each.startswith(b"-")]
    for admin, monitor in zip(admins, monitors, strict=False):
        admin("ECHO end")
        texts += lines_until(monitor, b'"end"')
    assert any(b'"SHARED"' in each for each in texts)
    texts += [file.read_bytes() for file in cluster.directory.rglob("*.log")]
    assert not [line for text in texts for line in text.splitlines() if SECRET.search(line)]
