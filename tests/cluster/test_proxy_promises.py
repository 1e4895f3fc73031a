"""The proxy hides failovers and slot moves, so WAIT and scripts must hold through them."""

from __future__ import annotations

import os
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from hashlib import sha1
from pathlib import Path

import pytest

from foundation.slots import slot_of
from tests.cluster.access import PASSWORD, open_socket
from tests.cluster.line_client import Connection
from tests.cluster.local import grapevine
from tests.cluster.shard_events import copies_of, frozen, hand_over, id_of, move_slot
from tests.support.oracle import Wire
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KEYS = ("b", "c", "a")  # one of each shard


@pytest.fixture
def connect(cluster):
    with ExitStack() as stack:
        yield lambda port=cluster.proxy_port: Connection(stack.enter_context(open_socket(port)))
    cluster.whole()  # the next test must not meet a node that this one has killed


def set_user(cluster, name, rules):
    """Returns when all members show the last rule."""
    cluster.node(cluster.port).execute_command(f"ACL SETUSER {name} on >secret {rules}")
    for member in map(cluster.node, (*cluster.ports, cluster.router_port)):
        wait_until(lambda member=member: rules.split()[-1] in str(member.acl_list()), "the rule")


def digest_of(text):
    return sha1(text.encode(), usedforsecurity=False).hexdigest()


def test_wait_confirms_through_planned_changes(cluster, connect):
    idle, done = connect(), threading.Event()
    idle("SET d 1")

    def work(client, line, wanted):
        while not done.is_set():
            assert client("INCR d", line) == wanted

    with ThreadPoolExecutor() as pool:
        ways = [("WAIT 1 0", 1), ("WAIT 1 20000", 1), ("WAITAOF 1 1 0", [1, 1])]
        workers = [pool.submit(work, connect(), *each) for each in ways]
        try:
            hand_over(cluster, "d")
            move_slot(cluster, "d", beside="b")
            hand_over(cluster, "d")
        finally:
            done.set()
        for each in workers:
            each.result()
    assert idle("WAIT 1 0") == 1


def test_wait_asks_only_the_shards_with_unconfirmed_writes(cluster, connect):
    client = connect()
    assert client("SET a 1", "WAIT 1 0") == 1
    with frozen(cluster, copies_of(cluster, "a")[1]):
        assert connect()("SET a 2", "SET b 2", "WAIT 1 20") == 0
        assert client("SET b 1", "WAIT 1 0") == 1


def test_wait_follows_a_key_to_the_shard_that_imports_its_slot(cluster, connect):
    (source, _), (target, replica), slot = copies_of(cluster, "a"), copies_of(cluster, "b"), slot_of(b"a")
    cluster.node(target).execute_command("CLUSTER SETSLOT", slot, "IMPORTING", id_of(cluster, source))
    cluster.node(source).execute_command("CLUSTER SETSLOT", slot, "MIGRATING", id_of(cluster, target))
    client = connect()
    with frozen(cluster, replica):
        assert client("SET {a}new 1", "WAIT 1 100") == 0
    assert client("DEL {a}new", "WAIT 1 0") == 1
    for port in (source, target):
        cluster.node(port).execute_command("CLUSTER SETSLOT", slot, "STABLE")


def test_info_tells_a_library_how_many_replicas_it_can_wait_for(cluster):
    proxy = cluster.node(cluster.proxy_port)
    wait_until(lambda: proxy.info("replication")["connected_slaves"] == 1, "one replica of each shard")


def test_client_unblock_ends_a_wait(connect):
    client, other = connect(), connect()
    number = client("SET a 1", "WAIT 1 0", "CLIENT ID")
    for how in ("TIMEOUT", "ERROR"):
        client.send("WAIT 2 0")
        wait_until(lambda how=how: other(f"CLIENT UNBLOCK {number} {how}"), "the wait")
        reply = client.read()
        assert reply in (0, 1) if how == "TIMEOUT" else reply.code == "UNBLOCKED"


def test_wait_confirms_nothing_that_a_failure_may_have_lost(cluster, connect):
    primary, _ = copies_of(cluster, "a")
    waiting, late, on_disk, endless, queued, confirmed = writers = [connect() for _ in range(6)]
    for each in writers:
        each("SET a 1")
    elsewhere = connect()
    elsewhere("SET b 1")
    assert confirmed("WAIT 1 0") == 1
    waiting.send("WAIT 2 60000")
    os.kill(cluster.pid(primary), signal.SIGKILL)
    assert waiting.read() == 0
    cluster.whole()
    assert late("SET a 2", "WAIT 0 0", "WAIT 1 60000") == 0
    assert on_disk("WAITAOF 1 0 60000") == [0, 0]
    assert endless("WAIT 1 0").code == "UNBLOCKED"
    assert queued("MULTI", "GET a", "WAIT 1 0", "EXEC").code == "EXECABORT"
    assert [each.socket.recv(1) for each in writers if each is not confirmed] == [b""] * 5
    assert [each("SET a 3", "WAIT 1 0") for each in (confirmed, elsewhere)] == [1, 1]


def test_a_replica_has_the_scripts_after_a_restart_and_a_full_sync(cluster, connect):
    client, port = connect(), copies_of(cluster, "a")[1]
    client("SCRIPT LOAD return(0)", "SCRIPT FLUSH", "SCRIPT LOAD return(1)")
    assert client("MULTI", "SET a 1", "EVAL return(2) 1 a", "EXEC", "WAITAOF 1 1 0") == [1, 1]
    exists = "SCRIPT EXISTS " + " ".join(digest_of(f"return({number})") for number in range(3))
    assert connect(port)(exists) == [0, 1, 1]
    os.kill(cluster.pid(port), signal.SIGKILL)
    assert client("SET a 2", "WAIT 1 0") == 1
    assert connect(port)(exists) == [0, 1, 1]

    directory = Path(cluster.node(port).config_get("dir")["dir"])
    shutil.rmtree(directory / "appendonlydir")
    os.kill(cluster.pid(port), signal.SIGKILL)
    assert client("SET a 3", "WAIT 1 0") == 1
    assert connect(port)(exists) == [0, 1, 1]


def test_a_change_of_scripts_that_meets_a_handover_reaches_the_new_primary(cluster, connect):
    former, successor = map(connect, copies_of(cluster, "a"))
    client, digests = connect(), []
    with ThreadPoolExecutor() as pool:
        handover = pool.submit(hand_over, cluster, "a")
        while not handover.done():
            digests.append(client(f"SCRIPT LOAD return(-{len(digests)})").decode())
        handover.result()
    assert all(successor(f"SCRIPT EXISTS {' '.join(digests)}"))
    assert former("CLIENT SETNAME grapevine-router", "SCRIPT FLUSH").code == "TRYAGAIN"
    assert former("READONLY", "SCRIPT LOAD return(-0)").decode() == digests[0]


@pytest.mark.parametrize("trouble", ["death", pytest.param("pause", marks=pytest.mark.long)])
def test_a_script_of_eval_runs_elsewhere_while_its_primary_is_away(cluster, connect, trouble):
    def routers_primaries():
        return [row[2][1] for row in cluster.node(cluster.router_port).execute_command("CLUSTER SLOTS")]

    # Just after a handover, the router may not know yet that the former primary is in sync.
    client, port, text = connect(), copies_of(cluster, "a")[1], f"return('{trouble}')"
    hand_over(cluster, "a")
    wait_until(lambda: port in routers_primaries(), "the router knows the new primary")
    assert client(f"EVAL {text} 1 a", "WAIT 1 0") == 1
    with ExitStack() as stack:
        if trouble == "pause":
            stack.enter_context(frozen(cluster, port))
        else:
            os.kill(cluster.pid(port), signal.SIGKILL)
        assert client(f"EVALSHA {digest_of(text)} 1 b") == trouble.encode()
    assert client("GET a", "SCRIPT FLUSH") == b"OK"  # the shard serves again


def test_a_refused_evalsha_does_not_use_up_the_search_of_the_next(connect):
    client = connect()
    assert client("EVAL return(10) 1 a", f"EVALSHA {'0' * 40} 2 a b").code == "CROSSSLOT"
    assert client(f"EVALSHA {digest_of('return(10)')} 1 b") == 10


def test_a_user_with_only_evalsha_runs_scripts_and_can_neither_read_nor_add_one(cluster, connect):
    set_user(cluster, "runner", "~* +evalsha")
    for key in KEYS:
        connect(copies_of(cluster, key)[0])("SCRIPT LOAD return(5)")
    hand_over(cluster, "a")
    client, node = connect(), connect(copies_of(cluster, "a")[0])
    assert client("AUTH runner secret", f"EVALSHA {digest_of('return(5)')} 1 a") == 5
    node("HELLO 2 AUTH runner secret SETNAME grapevine-router")
    assert node(f"HELLO ROUTER SCRIPT {digest_of('return(5)')}").code == "NOPERM"
    node(f"HELLO ROUTER OFFER {2**62} k return(6)")
    assert node(f"EVALSHA {digest_of('return(6)')} 1 a").code == "NOSCRIPT"


def test_a_script_of_eval_is_evicted_as_at_one_server(connect):
    client, digest = connect(), digest_of("return(7)")
    assert client("SELECT 1", "EVAL return(7) 0", f"EVALSHA {digest} 0") == 7
    client(*(f"EVAL return({number}.5) 0" for number in range(500)))
    assert client(f"EVALSHA {digest} 0").code == "NOSCRIPT"
    assert client(f"SCRIPT EXISTS {digest}") == [0]


def test_a_subscriber_and_a_transaction_follow_their_user(cluster, connect):
    set_user(cluster, "narrow", "~* +@all &old")
    with closing(Wire(connect().socket)) as wire:

        def ask(*lines):
            return wire.pipeline([line.encode().split() for line in lines])[-1]

        ask("HELLO 3 AUTH narrow secret", "SUBSCRIBE old", "MULTI", "INCR revoked")
        set_user(cluster, "narrow", "-multi")
        assert ask("EXEC").startswith(b"-EXECABORT")
        assert connect()("GET revoked") is None
        ask(f"AUTH default {PASSWORD}", "SUBSCRIBE new", "SUBSCRIBE old")
        assert [connect()(f"PUBLISH {name} 1") for name in ("old", "new")] == [1, 1]


@pytest.mark.long
def test_a_new_shard_and_its_replica_get_the_scripts(cluster, connect):
    client, before = connect(), cluster.all_ports()
    client("SCRIPT LOAD return(8)", "EVAL return(9) 1 a", "MSET a 1 b 1 c 1")
    done = grapevine("scale", "--dir", str(cluster.directory), "--shards", "4")
    assert done.returncode == 0, done.stderr
    assert client("WAIT 1 0") == 1
    exists = f"SCRIPT EXISTS {digest_of('return(8)')} {digest_of('return(9)')}"
    assert [connect(port)(exists) for port in cluster.all_ports() - before] == [[1, 1]] * 2
