"""The TLS lines of a drop-in's redis.conf, beside a redis-server with the same file."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from chaos.launching import ServerProcess
from client.ports import free_ports
from client.tls import MEMBER_NAME, as_member, trusting
from deploy.local.access.tls_files import member_file
from deploy.local.record import existing_record
from tests.cluster.asking import last
from tests.cluster.dumping import dump_of_redis
from tests.cluster.local import grapevine
from tests.support.certificates import Authority
from tests.support.oracle import RedisServer
from tests.support.peers import program
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.oracle]


def knock(port, context, name="localhost", request=b"PING"):
    """The reply and the server's certificate; None for a client that does not get in."""
    try:
        with ExitStack() as stack:
            line = stack.enter_context(socket.create_connection(("127.0.0.1", port), 20))
            if context:
                line = stack.enter_context(context.wrap_socket(line, server_hostname=name))
            line.sendall(request + b"\r\n")
            reply = line.recv(100)
            return (reply, context and line.getpeercert(True)) if reply[:1] in (b"+", b"-", b":") else None
    except ConnectionError, ssl.SSLError:
        return None


class Owner:
    """Has a certificate of a public CA, and a private CA for clients."""

    def __init__(self, folder):
        self.first_node, *_, self.port, self.tls_port, self.spare_port = free_ports(7)
        self.folder, self.home, self.conf = folder, folder / "cluster", folder / "redis.conf"
        self.public, self.private = Authority(folder, "public"), Authority(folder, "private")
        self.public.vouch_publicly("server")
        self.clients = {
            "anonymous": trusting(self.public.file),
            "shop": self.showing(*self.private.vouch("shop")),
            "stranger": self.showing(*self.public.vouch("stranger")),
        }
        self.lines = {
            "dir": folder,
            "bind": "127.0.0.1",
            "port": self.port,
            "tls-port": self.tls_port,
            "tls-cert-file": "server.crt",
            "tls-key-file": "server.key",
            "tls-ca-cert-file": "private.crt",
        }

    def showing(self, certificate, key):
        return trusting(self.public.file, cert_file=str(certificate), key_file=str(key))

    def edit(self, edits):
        self.lines = {name: value for name, value in (self.lines | edits).items() if value is not None}
        self.conf.write_text("".join(f"{name} {value}\n" for name, value in self.lines.items()))

    def run(self, *words):
        done = grapevine(*words, "--dir", str(self.home))
        assert done.returncode == 0, done.stdout + done.stderr
        return " ".join((done.stdout + done.stderr).split())

    def up(self, *options):
        words = ("--detach", "--fork", "--config", str(self.conf), "--port", str(self.first_node))
        return self.run("up", "--drop-in", *words, *options)

    def with_tls(self, port):
        return {name: knock(port, context) for name, context in self.clients.items()}

    def admitted(self):
        plain = [knock(port, None) for port in (self.port, self.tls_port, self.spare_port)]
        return plain, self.lines.get("tls-port") and self.with_tls(self.lines["tls-port"])

    def start_like_redis(self, edits, *options):
        self.edit(edits)
        log = self.folder / "redis.log"
        log.unlink(missing_ok=True)
        with ServerProcess("redis-server", [program(), str(self.conf), "--save", ""], log) as peer:
            peer.wait_ready(lambda: "Ready to accept" in log.read_text())
            plain, secure = self.admitted()

        output = self.up(*options)
        assert self.admitted() == (plain, secure)

        plan = existing_record(self.home).plan(self.home)
        for port in (*plan.node_ports, *plan.own_ports) if secure else ():
            assert (knock(port, None), self.with_tls(port)) == (None, secure)
        self.run("status")
        return output


@pytest.fixture
def owner(tmp_path):
    made = Owner(tmp_path)
    yield made
    grapevine("down", "--force", "--dir", str(made.home))


def test_a_public_certificate_and_a_private_ca_admit_whom_redis_admits(owner):
    rules = {"tls-replication": "no", "tls-cluster": "no", "tls-protocols": "TLSv1.2"}
    output = owner.start_like_redis(rules | {"tls-ciphersuites": "TLS_AES_128_CCM_SHA256"})
    assert [name for name, reply in owner.with_tls(owner.tls_port).items() if reply] == ["shop"]
    assert int(last(owner.port, "SET a 1|WAIT 1 10000")) == 1

    assert f"redis://127.0.0.1:{owner.port}" in output
    assert "--tls --cert" in output
    assert "SSL_CERT_FILE" not in output
    for name, value in {"port": owner.port, "tls-port": owner.tls_port, "tls-auth-clients": "yes"}.items():
        assert str(value) in str(last(owner.port, f"CONFIG GET {name}"))

    # The generated certificates are not the clients', and the clients' are not the members'.
    node, generated = owner.first_node, owner.home / "tls"
    assert not knock(node, owner.showing(generated / "node.crt", generated / "node.key"))
    for context in owner.clients.values():
        context.verify_mode = ssl.CERT_NONE
        assert not knock(node, context, MEMBER_NAME)

    # Members go on after a change for clients.
    member = as_member(str(member_file(owner.home)))
    change = f"CONFIG SET tls-protocols TLSv1.3 tls-ca-cert-file {owner.public.file}"
    change += " tls-ciphersuites TLS_AES_128_GCM_SHA256"
    assert knock(node, member, MEMBER_NAME, change.encode())[0] == b"+OK\r\n"
    assert [name for name, reply in owner.with_tls(node).items() if reply] == ["stranger"]
    assert knock(node, member, MEMBER_NAME, b"CLIENT KILL TYPE replica")[0] == b":1\r\n"
    wait_until(lambda: int(last(owner.port, "SET a 2|WAIT 1 1000")) == 1)

    assert resumes(node, owner.clients["stranger"], "localhost")
    assert not resumes(node, owner.clients["stranger"], MEMBER_NAME)


def resumes(port, context, name):
    """Whether a client's session goes on under this server name."""
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 20)) as first:
        first.sendall(b"PING\r\n")
        first.recv(100)  # also reads the ticket
        plain = socket.create_connection(("127.0.0.1", port), 20)
        with context.wrap_socket(plain, server_hostname=name, session=first.session) as second:
            return second.session_reused


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("--routers", "2", "--shards", "2")], ids=["one", "several"])
def test_each_cold_start_follows_the_edits(owner, options):
    owner.public.vouch("other")
    owner.start_like_redis({"tls-port": None, "tls-replication": "yes", "tls-cluster": "yes"}, *options)
    last(owner.port, "SET a kept")

    for edits in (
        {"tls-port": owner.tls_port, "tls-cluster": "no", "tls-replication": None},
        {"port": 0, "tls-port": owner.port, "tls-auth-clients": "no", "tls-ca-cert-file": None},
        {"port": owner.spare_port, "tls-cert-file": "other.crt", "tls-key-file": "other.key"},
        {"port": owner.port, "tls-port": None},
    ):
        owner.run("down")
        owner.start_like_redis(edits)
    assert last(owner.port, "GET a") == "kept"


@pytest.mark.long
def test_commands_work_even_after_the_owners_certificate_has_expired(owner):
    owner.public.vouch("server", days=-1)
    owner.edit({})
    owner.up()
    last(owner.port, "SET a kept|SET b moved")

    owner.run("scale", "--routers", "2")
    owner.run("restart", "--config", str(owner.conf))
    owner.run("scale", "--shards", "2")
    assert last(owner.port, "SAVE") == "OK"
    with RedisServer() as other:
        assert last(owner.port, f"MIGRATE 127.0.0.1 {other.port} b 0 5000") == "OK"

    owner.run("down")
    member_file(owner.home).unlink()
    owner.run("up", "--detach")
    assert last(owner.port, "GET a") == "kept"


@pytest.mark.long
def test_a_directory_of_authorities_verifies_clients(owner):
    folder = owner.folder / "authorities"
    folder.mkdir()
    Path(owner.private.file).rename(folder / "459b7d8a.0")  # as `openssl rehash` names CN=private

    lines = {"tls-ca-cert-file": None, "tls-ca-cert-dir": "authorities", "tls-auth-clients": "optional"}
    owner.start_like_redis(lines)
    assert [name for name, reply in owner.with_tls(owner.tls_port).items() if not reply] == ["stranger"]


def test_status_at_the_plain_port_reaches_the_nodes_or_says_how(owner):
    owner.edit({"requirepass": "a"})
    owner.up()
    url = f"redis://:a@127.0.0.1:{owner.port}"
    healthy = "healthy: 1 shard, 2 nodes, 1 router"
    assert grapevine("status", "-u", url).stdout.startswith(healthy)
    assert owner.run("status", "-p", str(owner.port)).startswith(healthy)
    assert "NOAUTH" in grapevine("status", "-p", str(owner.port)).stderr

    (owner.home / "tls/drop-in.json").rename(hidden := owner.folder / "hidden")  # as from another machine
    done = grapevine("status", "-u", url)
    hidden.rename(owner.home / "tls/drop-in.json")
    assert (done.returncode, done.stdout) == (1, "")
    assert f"--port {owner.tls_port}" in " ".join(done.stderr.split())


@pytest.mark.long
def test_the_plain_port_stays_closed_until_a_start_has_restored(owner):
    owner.edit({})
    owner.up("--replicas", "0")
    last(owner.port, "SET day replaced")
    owner.run("down")

    dump_of_redis(backup := owner.folder / "backup.rdb", "restored")
    days = set()
    with ThreadPoolExecutor(1) as pool:
        start = pool.submit(owner.up, "--restore", str(backup))
        while not start.done():
            with suppress(OSError):  # it is closed
                days.add(last(owner.port, "GET day"))
        start.result()
    assert days | {last(owner.port, "GET day")} == {"restored"}
