"""A cluster that speaks TLS: one that `up --tls` made, and one that is switched over while it runs."""

from __future__ import annotations

import os
import ssl
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from pymemcache.client.base import Client as Memcached
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

from client.ports import free_ports
from deploy.local.record import read_record
from deploy.processes import is_alive
from tests.cluster.local import grapevine, launched, process
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def test_up_tls_and_all_that_comes_to_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = free_ports(5).start
    router = first + 4
    words = ["--dir", str(tmp_path), "--port", str(first), "--router-port", str(router)]
    secure = ("--tls", "--auth", "--at-rest-encryption")
    started = grapevine("up", *secure, "--detach", "--fork", "--shards", "2", *words)
    try:
        assert started.returncode == 0, started.stdout + started.stderr
        ca = tmp_path / "tls" / "ca.crt"
        assert f"export SSL_CERT_FILE={ca}" in started.stdout
        password = (tmp_path / "password").read_text().strip()
        states = [path.read_bytes() for path in tmp_path.glob("*/grapevine-state.msgpack")]
        assert [state[:8] for state in states] == [b"GVSEALED"] * 5
        monkeypatch.setenv("SSL_CERT_FILE", str(ca))
        monkeypatch.setenv("REDISCLI_AUTH", password)
        with redis.Redis(host="localhost", port=router, password=password, ssl=True) as client:
            assert client.ping()
            ports = {
                node["port"] for shard in client.execute_command("CLUSTER SHARDS") for node in pairs(shard)
            }
            assert ports <= set(range(first, first + 4))
        with RedisCluster(host="localhost", port=first, password=password, ssl=True) as cluster:
            for number in range(200):
                assert cluster.set(f"k{number}", os.urandom(number * 100))
            assert cluster.dbsize(target_nodes=RedisCluster.PRIMARIES) == 200
        with (
            redis.Redis(port=first, password=password, retry=None) as plain,
            pytest.raises(redis.ConnectionError),
        ):
            plain.ping()
        shell = ["redis-cli", "-c", "-p", str(router), "--tls", "--cacert", str(ca), "--no-auth-warning"]
        output = subprocess.run(
            [*shell, "strlen", "k7"], capture_output=True, text=True, check=True, timeout=20
        )
        assert output.stdout == "700\n"

        # What is published at one node is heard at another.
        with (
            redis.Redis(port=first, password=password, ssl=True, socket_timeout=20) as here,
            redis.Redis(port=first + 1, password=password, ssl=True) as there,
        ):
            ear = here.pubsub(ignore_subscribe_messages=True)
            ear.subscribe("c")
            ear.get_message(timeout=30)
            wait_until(lambda: there.publish("c", "m") >= 0 and ear.get_message(timeout=0.2) is not None)
            ear.close()

        for how in (
            ("--port", str(first), "--cacert", str(ca)),
            ("-u", f"rediss://:{password}@localhost:{first}"),
        ):
            shown = grapevine("status", *how)
            assert shown.returncode == 0, shown.stdout + shown.stderr
        assert "--tls" in grapevine("status", "--port", str(first)).stderr
        saved = grapevine("backup", "--port", str(first), "--tls", "--to", str(tmp_path / "backup"))
        assert saved.returncode == 0, saved.stdout + saved.stderr

        # The replica of a primary that is killed has everything, and takes over.
        record = read_record(tmp_path)
        assert record is not None
        killed = next(each for each in record.started if each.port == first)
        os.kill(killed.key.pid, 9)
        # A dying process accepts and then resets, and Python 3.11's wrap_socket can leak such a socket.
        wait_until(lambda: not is_alive(killed.key), "the primary has ended")
        with RedisCluster(host="localhost", port=router, password=password, ssl=True) as cluster:
            wait_until(lambda: writes(cluster), "writes go on", within_s=30)
            assert [cluster.strlen(f"k{number}") for number in range(200)] == [n * 100 for n in range(200)]
    finally:
        ended = grapevine("down", "--dir", str(tmp_path))
    assert ended.returncode == 0, ended.stdout + ended.stderr


def pairs(shard: list[object]) -> list[dict[str, object]]:
    """The nodes of an entry of CLUSTER SHARDS."""
    fields = dict(zip(shard[::2], shard[1::2], strict=True)) if isinstance(shard, list) else shard
    nodes = fields.get(b"nodes") or fields.get("nodes")
    output = []
    for node in nodes:
        found = node if isinstance(node, dict) else dict(zip(node[::2], node[1::2], strict=True))
        output.append({"port": found.get(b"tls-port") or found.get("tls-port")})
    return output


def writes(cluster: RedisCluster) -> bool:
    try:
        return all(cluster.set(f"again{number}", "v") for number in range(50))
    except redis.RedisError:
        return False


@pytest.mark.parametrize("mode", ["disabled", "proxy"])
@pytest.mark.long
def test_clients_that_know_no_cluster(tmp_path: Path, mode: str) -> None:
    first, second, router, primary, reader, sentinel, memcached = free_ports(7)
    words = ["--dir", str(tmp_path), "--port", str(first), "--router-port", str(router)]
    if mode == "proxy":
        primary = router
        words += ["--router-mode", "proxy", "--shards", "2", "--replicas", "0"]
        words += ["--memcached-port", str(memcached)]
    else:
        words += ["--cluster-mode", "disabled", "--primary-port", str(primary)]
        words += ["--reader-port", str(reader), "--sentinel-port", str(sentinel)]
    started = grapevine("up", "--tls", "--detach", *words)
    try:
        assert started.returncode == 0, started.stdout + started.stderr
        trusted = {"ssl": True, "ssl_ca_certs": str(tmp_path / "tls" / "ca.crt")}
        with redis.Redis("127.0.0.1", primary, socket_timeout=20, **trusted) as client:
            big = os.urandom(300_000)
            assert client.mset({"a": "1", "b": big})
            assert client.mget("a", "b") == [b"1", big]
            client.execute_command("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
            assert client.hset("{a}", "n", 1) + client.hset("{b}", "n", 2) == 2
            assert int(client.ft("i").info()["num_docs"]) == 2
        if mode == "proxy":
            context = ssl.create_default_context(cafile=trusted["ssl_ca_certs"])
            cache = Memcached(("localhost", memcached), tls_context=context, timeout=20)
            assert cache.get_many(["a", "b"]) == {"a": b"1", "b": big}
            cache.close()
        if mode == "disabled":
            with redis.Redis("127.0.0.1", reader, socket_timeout=20, **trusted) as client:
                wait_until(lambda: client.get("b") == big, "the replica has it")
            with redis.Redis("127.0.0.1", router, socket_timeout=20, **trusted) as client:
                wait_until(lambda: uses_a_channel(client, primary, trusted), "TLS goes through a TLS tunnel")
            asked = Sentinel([("127.0.0.1", sentinel)], sentinel_kwargs=trusted, **trusted)
            assert asked.discover_master("mymaster")[1] in (first, second)
    finally:
        ended = grapevine("down", "--dir", str(tmp_path))
    assert ended.returncode == 0, ended.stdout + ended.stderr


def uses_a_channel(router: redis.Redis, port: int, trusted: dict[str, object]) -> bool:
    with redis.Redis("127.0.0.1", port, socket_timeout=20, **trusted) as client:
        return len(client.get("b")) == 300_000 and router.info("cluster")["grapevine_tunnel_channels"] > 0


def test_a_running_cluster_learns_tls(tmp_path: Path) -> None:
    ca = Authority(tmp_path, "ca")
    certificate, key = ca.vouch("node")
    keys = tmp_path / "gossip.keys"
    keys.write_text("ab" * 32)
    keys.chmod(0o600)
    ports = list(free_ports(4))
    nodes, secure = ports[:2], dict(zip(ports[:2], ports[2:], strict=True))
    with ExitStack() as stack:
        clients = []
        for port in nodes:
            home = tmp_path / str(port)
            home.mkdir()
            argv = [
                "node",
                "--cluster",
                "--port",
                str(port),
                "--dir",
                str(home),
                "--set",
                f"gossip-key-file={keys}",
            ]
            if port != nodes[0]:
                argv += ["--join", f"127.0.0.1:{nodes[0]}"]
            stack.enter_context(process(*argv, log=home / "log"))
            clients.append(stack.enter_context(redis.Redis(port=port, socket_timeout=20)))
        primary, replica = clients
        wait_until(lambda: known(primary) == known(replica) == 2, "they know each other", within_s=30)
        assert primary.execute_command("CLUSTER ADDSLOTSRANGE", 0, 16383)
        me = primary.execute_command("CLUSTER MYID")
        wait_until(lambda: replicates(replica, me), "the replica follows", within_s=20)
        for port, client in zip(nodes, clients, strict=True):
            words = {"tls-cert-file": certificate, "tls-key-file": key, "tls-ca-cert-file": ca.file}
            words |= {"tls-auth-clients": "no", "tls-port": str(secure[port])}
            client.execute_command("CONFIG", "SET", *(word for pair in words.items() for word in pair))
        shown = {"ssl": True, "ssl_ca_certs": ca.file, "socket_timeout": 20}
        there = stack.enter_context(redis.Redis("localhost", secure[nodes[1]], **shown))

        def moved(client: redis.Redis) -> str:
            with pytest.raises(redis.ResponseError) as error:
                client.execute_command("SET", "k", "v")
            return str(error.value).rpartition(":")[2]

        wait_until(lambda: moved(there) == str(secure[nodes[0]]), "TLS clients are sent to the TLS port")
        assert moved(replica) == str(nodes[0])
        assert there.execute_command("CLUSTER SLOTS")
        for client in clients:
            client.execute_command("CONFIG", "SET", "tls-replication", "yes", "tls-cluster", "yes")
        wait_until(lambda: master_port(replica) == secure[nodes[0]], "the stream is encrypted", within_s=20)
        with RedisCluster(host="localhost", port=secure[nodes[1]], **shown) as cluster:
            wait_until(lambda: writes(cluster), "writes go on", within_s=20)
        assert primary.execute_command("CONFIG", "SET", "tls-port", "0")
        wait_until(
            lambda: not there.ping() or moved(there) == str(nodes[0]), "there is no such port any more"
        )


def test_a_proxy_moves_to_the_tls_ports_with_tls_cluster(tmp_path: Path) -> None:
    ca = Authority(tmp_path, "ca")
    certificate, key = ca.vouch("member")
    files = ("tls-cert-file", certificate, "tls-key-file", key, "tls-ca-cert-file", ca.file)
    node_port, router_port, node_tls_port, router_tls_port = free_ports(4)
    options = ("--shards=1", "--replicas=0", f"--port={node_port}", f"--router-port={router_port}")

    with (
        launched(tmp_path / "cluster", *options, "--router-mode=proxy"),
        redis.Redis(port=node_port) as node,
        redis.Redis(port=router_port, socket_timeout=30) as proxy,
    ):
        for member, tls_port in ((proxy, router_tls_port), (node, node_tls_port)):
            member.execute_command("GRAPEVINE", "CONFIG", "LOCAL", *files, "tls-port", tls_port)
        wait_until(lambda: str(node_tls_port) in str(proxy.execute_command("GRAPEVINE", "CLUSTER", "SHARDS")))

        for member in (node, proxy):
            member.execute_command("GRAPEVINE", "CONFIG", "LOCAL", "tls-cluster", "yes")
        assert proxy.blpop(["empty"], 0.01) is None  # it needs a new connection to the node
        assert f"127.0.0.1:{node_tls_port}" in {each["laddr"] for each in node.client_list()}


def known(client: redis.Redis) -> int:
    try:
        return len(client.execute_command("CLUSTER NODES"))
    except redis.ConnectionError:
        return 0


def replicates(replica: redis.Redis, primary: object) -> bool:
    try:
        replica.execute_command("CLUSTER REPLICATE", primary)
    except redis.ResponseError:
        return False
    return bool(replica.info("replication")["master_link_status"] == "up")


def master_port(replica: redis.Redis) -> int:
    output = replica.info("replication")
    return int(output["master_port"]) if output["master_link_status"] == "up" else 0


def test_a_setting_that_allows_no_handshake_is_refused(tmp_path: Path) -> None:
    port, _, router = map(str, free_ports(3))
    words = ("--dir", str(tmp_path), "--port", port, "--router-port", router, "--replicas", "0")
    ca = str(tmp_path / "tls" / "ca.crt")
    try:
        assert grapevine("up", "--tls", "--detach", "--fork", "--shards", "1", *words).returncode == 0
        with redis.Redis("localhost", int(port), ssl=True, ssl_ca_certs=ca) as client:
            with pytest.raises(redis.ResponseError, match="trial handshake"):
                client.execute_command("GRAPEVINE CONFIG SET tls-protocols TLSv1.2 tls-ciphers PSK")
            assert not client.execute_command("GRAPEVINE CONFIG GET")
        for each in (port, router):
            with redis.Redis("localhost", int(each), ssl=True, ssl_ca_certs=ca) as client:
                assert client.ping()
    finally:
        grapevine("down", "--dir", str(tmp_path))


def test_up_promises_no_guard_that_running_processes_lack(tmp_path: Path) -> None:
    words = ("--dir", str(tmp_path), "--port", str(free_ports(1)[0]), "--shards", "1", "--replicas", "0")
    try:
        assert grapevine("up", "--detach", "--no-router", *words).returncode == 0
        launcher = read_record(tmp_path).launcher
        os.kill(launcher.pid, 9)
        wait_until(lambda: not is_alive(launcher), "the launcher has ended")
        refused = grapevine("up", "--detach", "--tls", "--dir", str(tmp_path))
        assert "still runs without" in " ".join(refused.stderr.split())
        assert not (tmp_path / "tls/ca.crt").exists()
        adopted = grapevine("up", "--detach", "--auth", "--dir", str(tmp_path))
        assert adopted.returncode == 0, adopted.stderr
        assert "only after grapevine down --dir" in " ".join((adopted.stdout + adopted.stderr).split())
        assert (tmp_path / "password").exists()
    finally:
        grapevine("down", "--dir", str(tmp_path))
