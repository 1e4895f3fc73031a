"""Several routers behind the same ports are one server, and come and go without refusing a client."""

import json
import os
import signal
import socket
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from chaos.lifecycle.application.run import Application
from chaos.lifecycle.application.terms import Harm, Server
from deploy.local.record import existing_record
from deploy.processes import identify
from router.siblings.links import ID_BITS
from tests.cluster.local import grapevine, launched, running_cluster
from tests.cluster.shard_events import frozen
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

NO_RETRY = Retry(NoBackoff(), 0)


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    """With TLS and passwords. Its first port redirects."""
    place = tmp_path_factory.mktemp("routers")
    with running_cluster(place, shards=1, replicas=1, routers=3, memcached=True) as cluster:
        yield cluster


def own_ports(cluster):
    return existing_record(cluster.directory).own_ports


def one_at_each(cluster, port=0, **options):
    """Clients of a shared port, in the order of their routers' own ports."""
    found, ports = {}, own_ports(cluster)

    def has_all():
        client = cluster.node(
            port or cluster.proxy_port, single_connection_client=True, retry=NO_RETRY, **options
        )
        if found.setdefault(client.client_id() >> ID_BITS, client) is not client:
            client.close()
            client.connection_pool.disconnect()
        return len(found) == len(ports)

    wait_until(has_all, "a client at each router")
    return [found[each] for each in ports]


def listed_ids(client, *words):
    return [int(each["id"]) for each in client.execute_command("CLIENT LIST", *words)]


def info_with(client, *, silent_routers):
    """Awaits an INFO that has missed so many routers. A busy machine can make a running one late."""

    def look():
        info = client.info("everything")
        return info if info["grapevine_silent_routers"] == silent_routers else None

    return wait_until(look, f"{silent_routers} silent routers")


@pytest.fixture
def clients(three):
    yield one_at_each(three, protocol=2)
    three.close()


@pytest.mark.extended
def test_every_port_spreads_its_connections(three):
    routers = [three.node(each, single_connection_client=True) for each in own_ports(three)]

    def accepted():
        return Counter({each: each.info("stats")["total_connections_received"] for each in routers})

    for port in (three.router_port, three.proxy_port, three.memcached_port):
        before = accepted()
        for _ in range(150):
            socket.create_connection(("127.0.0.1", port), 30).close()
        wait_until(lambda before=before: (accepted() - before).total() >= 150)
        shares = accepted() - before
        assert min(shares[each] for each in routers) >= 20  # five standard deviations below a third


@pytest.mark.extended
def test_only_the_first_router_votes_and_status_lists_each_once(three):
    done = grapevine("status", "--json", "--port", str(three.router_port))
    status = json.loads(done.stdout)
    routers = [each["address"] for each in status["members"] if each["role"] == "router"]
    assert (done.returncode, sorted(routers)) == (0, [f"127.0.0.1:{each}" for each in own_ports(three)])
    assert [each["plain"] for each in status["routers"]] == [f"127.0.0.1:{three.proxy_port}"]
    assert (
        three.node(three.port).info("cluster")["grapevine_voters"] == 3
    )  # five members, had they all a vote


@pytest.mark.extended
@pytest.mark.parametrize("is_proxy", [True, False])
def test_clients_are_listed_and_killed_across_routers(three, is_proxy):
    port = three.proxy_port if is_proxy else three.router_port
    first, second, third = clients = one_at_each(three, port, client_name="listed")
    ids = [each.client_id() for each in clients]
    wait_until(lambda: sorted(listed_ids(second, "NAME", "listed")) == sorted(ids))
    assert listed_ids(first, "ID", *reversed(ids), 1) == ids[::-1]
    assert not [each for each in first.client_list() if each["cmd"] == "grapevine"]
    assert listed_ids(three.node(own_ports(three)[1]), "NAME", "listed") == [ids[1]]
    for words in (("LIST", "TYPE", "odd"), ("KILL", "ID", 0), ("KILL", "10.0.0.1:1"), ("UNBLOCK", "x")):
        with pytest.raises(redis.ResponseError) as alone:
            three.node(three.port).execute_command("CLIENT", *words)
        with pytest.raises(redis.ResponseError, match=str(alone.value)):
            first.execute_command("CLIENT", *words)

    assert first.client_kill(second.client_info()["addr"])
    assert sorted(listed_ids(third, "NAME", "listed")) == [ids[0], ids[2]]
    assert first.execute_command("CLIENT KILL", "NAME", "listed", "SKIPME", "no") == 2
    assert listed_ids(three.node(port), "NAME", "listed") == []


@pytest.mark.extended
def test_a_user_needs_its_own_rights(three, clients):
    clients[0].execute_command("ACL SETUSER", "lister", "on", ">secret", "+client|list", "+client|id")
    clients[0].execute_command("ACL SETUSER", "lister", "+grapevine")
    login = {"username": "lister", "password": "secret"}
    lister, victim = three.node(three.proxy_port, **login), clients[1].client_id()
    assert {each.client_id() for each in clients} <= set(listed_ids(lister))
    with pytest.raises(redis.exceptions.NoPermissionError):
        lister.client_kill_filter(_id=victim)
    with pytest.raises(redis.exceptions.NoPermissionError):
        three.node(own_ports(three)[1], **login).execute_command(
            "GRAPEVINE", "SIBLING", three.router_port, "CLIENT", "KILL", "ID", victim
        )
    assert clients[1].client_id() == victim


@pytest.mark.extended
def test_every_router_knows_a_changed_user_at_the_reply(clients):
    first, *others = clients
    for _ in range(8):
        first.execute_command("ACL SETUSER", "brief", "on", ">secret")
        assert all("brief" in each.acl_users() for each in others)
        first.acl_deluser("brief")
        assert not any("brief" in each.acl_users() for each in others)


@pytest.mark.extended
def test_the_logs_have_the_entries_of_all_routers(three, clients):
    clients[0].acl_log_reset()
    for port in own_ports(three):
        with pytest.raises(redis.AuthenticationError):
            three.node(port, retry=NO_RETRY).execute_command("AUTH", f"guest-{port}", "guess")
    names = sorted(each["username"] for each in clients[1].acl_log())
    assert names == sorted(f"guest-{port}" for port in own_ports(three))
    assert clients[2].acl_log_reset()
    assert clients[0].acl_log() == []
    assert clients[0].slowlog_len() >= len(clients[0].slowlog_get(1))
    with pytest.raises(redis.ResponseError, match="syntax"):
        three.node(port).execute_command("GRAPEVINE", "SIBLING", three.router_port, "LOG", "ACL", "LIST")


@pytest.mark.extended
def test_a_hot_key_shows_a_write_at_another_router_at_once(clients):
    writer, reader, _ = clients
    writer.config_set("router-hot-key-ms", 1_000)
    try:
        for value in (b"old", b"new"):
            writer.set("hot", value)
            assert {reader.get("hot") for _ in range(40)} == {value}
    finally:
        writer.config_set("router-hot-key-ms", 0)


@pytest.mark.extended
def test_a_waiting_client_is_unblocked_from_another_router(clients):
    first, second, third = clients
    waiter = second.client_id()
    with ThreadPoolExecutor(1) as threads:
        popped = threads.submit(second.blpop, "no jobs", 30)
        wait_until(lambda: third.info("clients")["blocked_clients"] == 1)
        assert first.client_unblock(waiter, error=True)
        with pytest.raises(redis.ResponseError, match="UNBLOCKED"):
            popped.result()
    assert not first.client_unblock(waiter)


@pytest.mark.extended
def test_a_pause_holds_every_router_until_any_ends_it(clients):
    first, second, third = clients
    with ThreadPoolExecutor(1) as threads:
        first.client_pause(30_000, all=True)
        try:
            pinged = threads.submit(second.ping)  # no node sees it
            with pytest.raises(TimeoutError):
                pinged.result(0.3)
        finally:
            third.client_unpause()
        assert pinged.result(10)
    assert first.set("after the pause", 1)


@pytest.mark.extended
def test_invalidations_reach_a_client_of_another_router(clients):
    reader, listener, writer = clients
    listener_id, line = listener.client_id(), listener.connection
    listener.execute_command("SUBSCRIBE", "__redis__:invalidate")
    with pytest.raises(redis.ResponseError, match="does not exist"):
        reader.client_tracking_on(clientid=listener_id + 10_000)
    reader.client_tracking_on(clientid=listener_id)
    keys = [b"tracked:%d" % number for number in range(20)]
    reader.mget(keys)
    for key in keys:
        writer.set(key, 1)
    heard = []
    while len(heard) < len(keys):
        heard += line.read_response()[2] or ()
    assert heard == keys
    assert "broken_redirect" not in str(reader.client_trackinginfo())
    assert writer.client_kill_filter(_id=listener_id) == 1
    assert "broken_redirect" in str(reader.client_trackinginfo())


@pytest.mark.extended
def test_info_counts_all_routers(clients):
    wait_until(lambda: [each.info("clients")["connected_clients"] for each in clients] == [3] * 3)
    clients[0].config_resetstat()
    for client in clients:
        for _ in range(100):
            client.echo("counted")
        with pytest.raises(redis.ResponseError):
            client.execute_command("NO-SUCH-COMMAND")

    infos = [info_with(each, silent_routers=0) for each in clients]
    for info in infos:
        assert (info["cmdstat_echo"]["calls"], info["errorstat_ERR"]["count"]) == (300, 3)
        assert 300 <= info["total_commands_processed"] < 600
    assert len({each["run_id"] for each in infos}) == 1
    assert clients[1].info("local", "commandstats")["cmdstat_echo"]["calls"] == 100


@pytest.mark.extended
def test_a_rate_limit_holds_for_all_routers_together(three, clients):
    limit, admin = 600, clients[0]
    admin.execute_command("ACL SETUSER", "batch", "on", ">secret", "~*", "+@all")
    admin.config_set("user-rate-limits", f"batch={limit}")
    for port in own_ports(three):
        wait_until(lambda port=port: "user_batch" in three.node(port).info("users"), "the limit")
    floods = one_at_each(three, username="batch", password="secret")

    def flood(client, count):
        client.connection.send_packed_command(client.connection.pack_commands([("GET", "key")] * count))
        return [client.connection.read_response() for _ in range(count)]

    try:
        began_s = time.monotonic()
        with ThreadPoolExecutor(3) as threads:
            list(threads.map(flood, floods, [limit // 2] * 3))
        assert time.monotonic() - began_s > 1  # 1.5 s at the limit, and 0.5 s at three times as much

        began_s = time.monotonic()
        flood(floods[0], 2 * limit)
        assert time.monotonic() - began_s < 5  # 2 s with the whole limit, and 6 s with a third
        assert admin.info("users")["user_batch"]["rate_limit"] == limit
    finally:
        admin.config_set("user-rate-limits", "")


@pytest.mark.extended
@pytest.mark.known_failure("a retry at another router overtakes the first attempt", match="^it went back")
def test_an_abandoned_write_does_not_undo_a_later_one(three, clients):
    _, retrying, leaving = clients
    leaving.set("record", 0)

    with frozen(three, own_ports(three)[2]):
        leaving.connection.send_command("MSET", "record", 1, "{record}late", 1)
        leaving.connection.disconnect()
        retrying.set("record", 1)
        retrying.set("record", 2)
    wait_until(lambda: retrying.exists("{record}late"), "the first attempt")

    assert int(retrying.get("record")) == 2, "it went back"


@pytest.mark.extended
def test_a_frozen_router_holds_no_command_for_ever(three, clients):
    first, second, third = clients
    frozen_id, pid = third.client_id(), three.pid(own_ports(three)[2])
    third.execute_command("SUBSCRIBE", "__redis__:invalidate")
    first.client_tracking_on(clientid=frozen_id)
    first.get("while frozen")
    count = first.info("clients")["connected_clients"]
    os.kill(pid, signal.SIGSTOP)
    try:
        second.set("while frozen", 1)
        assert info_with(first, silent_routers=1)["connected_clients"] >= count - 1
        assert listed_ids(first, "ID", second.client_id()) == [second.client_id()]
        with pytest.raises(redis.ResponseError, match=f":{own_ports(three)[2]} shares this port"):
            first.client_list()
    finally:
        os.kill(pid, signal.SIGCONT)
    assert third.connection.read_response()[2] in ([b"while frozen"], None)
    assert frozen_id in listed_ids(first)


@contextmanager
def connecting(port):
    """Opens one connection after the other, and fails unless each is served. Yields their routers' ports."""
    served, ending = Counter(), threading.Event()

    def connect():
        while not ending.wait(0.005):
            with socket.create_connection(("127.0.0.1", port), 60) as link:
                link.sendall(b"CLIENT ID\r\n")
                served[int(link.recv(100)[1:]) >> ID_BITS] += 1

    with ThreadPoolExecutor(1) as threads:
        work = threads.submit(connect)
        try:
            yield served
        finally:
            ending.set()
        work.result()


@pytest.mark.extended
def test_a_killed_router_refuses_nobody_and_counts_no_more(three, clients):
    first, receiver, third = clients
    port, gone_id = own_ports(three)[2], third.client_id()
    third.client_tracking_on(clientid=receiver.client_id(), bcast=True)
    killed = identify(three.pid(port))
    os.kill(killed.pid, signal.SIGKILL)
    for _ in range(30):
        socket.create_connection(("127.0.0.1", three.proxy_port), 30).close()
    # A dying router may close its connections before its port. Until then, its siblings call it silent.
    wait_until(lambda: identify(killed.pid) != killed, "the end of the process")
    wait_until(lambda: gone_id not in listed_ids(first))
    assert first.client_kill_filter(_id=gone_id) == 0
    back = one_at_each(three)[2]
    assert back.client_id() in listed_ids(first)
    with pytest.raises(redis.ConnectionError, match="closed"):  # or its cache would stay stale
        receiver.connection.read_response()


def run(*words):
    done = grapevine(*map(str, words), timeout_s=300)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def is_listening(pid, port):
    return f"pid={pid}," in subprocess.check_output(["ss", "-Hltnp", f"sport = :{port}"], text=True)


def router_count(directory):
    """Of those that the members list, dead or alive."""
    with redis.Redis(port=existing_record(directory).port) as node:
        info = node.info("cluster")
    return f"{info['grapevine_routers']}{info['grapevine_routers_down']}".count("127.0.0.1")


@pytest.mark.long
def test_a_drop_in_is_scaled_while_clients_connect(tmp_path):
    with launched(tmp_path, "--drop-in", "--port", "0", "--replicas", "0", "--fork"):
        port = existing_record(tmp_path).router_port
        with connecting(port) as served:
            assert "from 1 to 3 routers" in run("scale", "--routers", 3, "--dir", tmp_path)
            ports = existing_record(tmp_path).own_ports
            wait_until(lambda: all(served[each] for each in ports))
            server = Server("127.0.0.1", port, has_several_routers=True)
            with Application(server, Harm.NONE, pace=0.5) as application:
                application.start()
                run("scale", "--routers", 2, "--dir", tmp_path)
                assert "jobs" in application.finish()
        assert (existing_record(tmp_path).own_ports, router_count(tmp_path)) == (ports[:2], 2)


@pytest.mark.long
def test_the_number_of_routers_outlasts_a_stop(tmp_path):
    with launched(tmp_path, "--port", "0", "--shards", "1", "--routers", "2", "--fork"):
        run("scale", "--routers", 3, "--dir", tmp_path)
        run("down", "--dir", tmp_path)
        refused = grapevine("up", "--detach", "--routers", "2", "--dir", str(tmp_path))
        assert (refused.returncode, "grapevine scale --routers 2" in refused.stderr) == (1, True)
        run("up", "--detach", "--dir", tmp_path)
        assert router_count(tmp_path) == 3

        run("scale", "--routers", 1, "--dir", tmp_path)
        run("down", "--dir", tmp_path)
        run("up", "--detach", "--dir", tmp_path)
        stored = json.loads((tmp_path / "cluster.json").read_text())
        assert (stored["format"], "own_ports" in stored, router_count(tmp_path)) == (1, False, 1)


@pytest.mark.long
def test_the_application_outlasts_a_rolling_restart(tmp_path):
    with running_cluster(tmp_path, shards=2, routers=3, secured=False) as cluster:
        server = Server("127.0.0.1", cluster.proxy_port, has_several_routers=True)
        with connecting(cluster.proxy_port), Application(server, Harm.NONE) as application:
            application.start()
            assert "all 7 processes have restarted" in run("restart", "--dir", tmp_path)
            assert "jobs" in application.finish()


@pytest.mark.long
def test_the_endpoints_of_a_group_are_shared(tmp_path):
    with launched(tmp_path, "--cluster-mode", "disabled", "--port", "0", "--routers", "3", "--fork"):
        record = existing_record(tmp_path)
        with ExitStack() as stack:
            for _ in range(60):
                assert stack.enter_context(redis.Redis(port=record.endpoints.primary)).incr("count")
            for port in record.own_ports:
                assert stack.enter_context(redis.Redis(port=port)).info()["grapevine_clients_to_primary"] > 0
        with connecting(record.endpoints.primary):
            run("scale", "--routers", 1, "--dir", tmp_path)
        sentinel = redis.Sentinel([("127.0.0.1", record.endpoints.sentinel)])
        assert sentinel.master_for("mymaster").get("count") == b"60"


@pytest.mark.extended
@pytest.mark.parametrize("has_tunnel", [False, True])
def test_a_router_that_leaves_serves_the_clients_that_wait_for_their_primary(tmp_path, has_tunnel):
    group = ("--cluster-mode", "disabled", "--replicas", "0", "--port", "0", "--routers", "2", "--fork")
    with launched(tmp_path, *group), ExitStack() as stack:
        record = existing_record(tmp_path)
        (primary,) = [each.key.pid for each in record.started if each.kind == "node"]
        (leaver,) = [each for each in record.started if each.name == f"router-{record.own_ports[1]}"]
        router = stack.enter_context(redis.Redis(port=record.own_ports[1]))

        def connect():
            link = stack.enter_context(socket.create_connection(("127.0.0.1", record.endpoints.primary), 60))
            link.sendall(b"PING\r\n")
            return link

        while has_tunnel and not router.info()["grapevine_clients_to_primary"]:
            assert connect().recv(100) == b"+PONG\r\n"

        os.kill(primary, signal.SIGSTOP)
        try:
            links = [connect() for _ in range(30)]
            wait_until(lambda: router.info()["grapevine_clients_without_primary"])
            os.kill(leaver.key.pid, signal.SIGTERM)
            wait_until(lambda: not is_listening(leaver.key.pid, record.endpoints.primary))
        finally:
            os.kill(primary, signal.SIGCONT)
        assert [link.recv(100) for link in links] == [b"+PONG\r\n"] * len(links)
