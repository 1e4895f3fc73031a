"""The tls-port, with real clients and certificates made here."""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from cryptography import x509

from client.ports import free_port, free_ports
from tests.cluster.local import process
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


class Served:
    """A node with a tls-port."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ca = Authority(directory, "ours")
        self.port, self.tls_port = free_ports(2)

    def start(self, stack: ExitStack, *settings: str) -> None:
        certificate, key = self.ca.vouch("server")
        words = [f"tls-port={self.tls_port}", f"tls-cert-file={certificate}", f"tls-key-file={key}"]
        words += [f"tls-ca-cert-file={self.ca.file}", *settings]
        home = self.directory / "home"
        home.mkdir()
        argv = ["node", "--port", str(self.port), "--dir", str(home)]
        for word in words:
            argv += ["--set", word]
        stack.enter_context(process(*argv, log=self.directory / "log"))

        def answers() -> bool:
            try:
                with socket.create_connection(("127.0.0.1", self.tls_port)):
                    return True
            except OSError:
                return False

        wait_until(answers, "the node listens", within_s=30, describe=(self.directory / "log").read_text)

    def client(self, **options: object) -> redis.Redis:
        how = {"ssl_ca_certs": self.ca.file, "socket_timeout": 20, **options}
        return redis.Redis("localhost", self.tls_port, ssl=True, **how)  # type: ignore[arg-type]


@pytest.fixture
def served(tmp_path: Path) -> Iterator[tuple[Served, ExitStack]]:
    with ExitStack() as stack:
        yield Served(tmp_path), stack


@pytest.mark.extended
def test_values_of_all_sizes_and_pipelines(served: tuple[Served, ExitStack]) -> None:
    node, stack = served
    node.start(stack, "tls-auth-clients=no")
    with node.client() as client:
        for size in (0, 1, 16_383, 16_384, 16_385, 70_000, 3_000_000):
            value = os.urandom(size)
            assert client.set("k", value)
            assert client.get("k") == value
            pipe = client.pipeline(transaction=False)
            for number in range(40):
                pipe.set(number, value[:50_000]).get(number)
            assert pipe.execute()[1::2] == [value[:50_000]] * 40
        listener = client.pubsub(ignore_subscribe_messages=True)
        listener.subscribe("c")
        wait_until(lambda: listener.get_message(timeout=0.1) is None and client.publish("c", "m") == 1)
        assert listener.get_message(timeout=30)["data"] == b"m"
        listener.close()


@pytest.mark.parametrize("caching", ["yes", "no"])
def test_who_comes_back_shakes_hands_more_quickly(served: tuple[Served, ExitStack], caching: str) -> None:
    node, stack = served
    node.start(stack, "tls-auth-clients=no", f"tls-session-caching={caching}")
    context = ssl.create_default_context(cafile=node.ca.file)
    session, reused = None, []
    for _ in range(3):
        plain = stack.enter_context(socket.create_connection(("localhost", node.tls_port), timeout=20))
        client = stack.enter_context(context.wrap_socket(plain, server_hostname="localhost", session=session))
        client.sendall(b"PING\r\n")
        assert client.recv(100) == b"+PONG\r\n"
        session = client.session  # which comes behind the handshake
        reused.append(client.session_reused)
    assert reused == [False, caching == "yes", caching == "yes"]


def test_who_does_not_belong_stays_outside(served: tuple[Served, ExitStack]) -> None:
    node, stack = served
    node.start(stack)  # clients must show a certificate
    certificate, key = node.ca.vouch("client")
    mine = {"ssl_certfile": certificate, "ssl_keyfile": key}
    strangers = Authority(node.directory, "theirs").vouch("stranger")
    expired = node.ca.vouch("expired", days=-1)
    with node.client(**mine) as client:
        assert client.ping()
        for shown in (strangers, expired, None):
            how = {} if shown is None else {"ssl_certfile": shown[0], "ssl_keyfile": shown[1]}
            with node.client(**how, retry=None) as other, pytest.raises(redis.ConnectionError):
                other.ping()
        # Plain words, and half a handshake, hurt nobody.
        with socket.create_connection(("127.0.0.1", node.tls_port), timeout=20) as plain:
            plain.sendall(b"PING\r\n")
            with pytest.raises((ConnectionError, AssertionError)):
                assert b"PONG" in plain.recv(100)
        with socket.create_connection(("127.0.0.1", node.tls_port)) as half:
            half.sendall(b"\x16\x03\x01\x02\x00\x01")
            assert client.ping()


def test_a_renewed_certificate_is_shown_to_new_clients(served: tuple[Served, ExitStack]) -> None:
    node, stack = served
    node.start(stack, "tls-auth-clients=no")

    def shown() -> int:
        context = ssl.create_default_context(cafile=node.ca.file)
        with (
            socket.create_connection(("localhost", node.tls_port)) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as secure,
        ):
            return x509.load_der_x509_certificate(secure.getpeercert(binary_form=True)).serial_number

    with node.client() as client:
        first = shown()
        certificate, _key = node.ca.vouch("server")  # the same files, renewed
        client.config_set("tls-cert-file", certificate)
        assert shown() != first
        other, other_key = node.ca.vouch("other")
        with pytest.raises(redis.ResponseError, match="key values mismatch"):
            client.config_set("tls-cert-file", other)
        assert client.config_get("tls-cert-file")["tls-cert-file"] == certificate
        client.execute_command("CONFIG", "SET", "tls-cert-file", other, "tls-key-file", other_key)
        with pytest.raises(redis.ResponseError, match="/nowhere"):
            client.config_set("tls-key-file", "/nowhere")
        assert client.ping()


def test_a_primary_is_followed_by_tls_and_only_if_it_is_known(served: tuple[Served, ExitStack]) -> None:
    node, stack = served
    node.start(stack, "tls-auth-clients=yes")
    home = node.directory / "replica"
    home.mkdir()
    port = free_port()
    certificate, key = node.ca.vouch("replica")
    stranger = Authority(node.directory, "theirs")
    argv = ["node", "--port", str(port), "--dir", str(home), "--replica-of", f"localhost:{node.tls_port}"]
    for word in (
        "tls-replication=yes",
        f"tls-ca-cert-file={stranger.file}",
        f"tls-cert-file={certificate}",
        f"tls-key-file={key}",
    ):
        argv += ["--set", word]
    mine = {"ssl_certfile": certificate, "ssl_keyfile": key}
    big = os.urandom(3_000_000)
    with node.client(**mine) as primary, redis.Redis(port=port, socket_timeout=20) as replica:
        primary.mset({f"k{number}": "v" * number for number in range(2_000)})
        primary.set("big", big)
        log = node.directory / "replica.log"
        stack.enter_context(process(*argv, log=log))
        wait_until(lambda: "certificate verify failed" in log.read_text(), "it knows no such CA", within_s=30)
        replica.config_set("tls-ca-cert-file", node.ca.file)
        wait_until(
            lambda: link(replica) == "up", "the replica is in sync", within_s=30, describe=log.read_text
        )
        assert replica.get("big") == big
        for number in range(200):
            primary.set(f"later{number}", os.urandom(number * 200))
        assert primary.wait(1, 10_000) == 1
        assert replica.dbsize() == primary.dbsize() == 2_201


def link(replica: redis.Redis) -> str:
    return str(replica.info("replication")["master_link_status"])
