"""The members' login at each other, while the clients' password changes."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import redis

from client.login import MEMBER_USER
from client.ports import free_ports
from deploy.local.record import existing_record
from gossip.state import STATE_FILE
from tests.cluster.local import HERE, grapevine, kill_leftovers, raw
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


class Cluster:
    """One shard with a replica, from `grapevine up`."""

    def __init__(self, directory: Path, *options: str) -> None:
        self.directory, self.ports = directory, free_ports(2)
        words = ("--shards", "1", "--no-router", "--fork", "--port", str(self.ports.start), *options)
        started = grapevine("up", "--detach", "--dir", str(directory), *words)
        assert started.returncode == 0, started.stdout + started.stderr
        self.clients: list[redis.Redis] = []

    def nodes(self, password: str) -> list[redis.Redis]:
        made = [
            redis.Redis("127.0.0.1", port, password=password, decode_responses=True) for port in self.ports
        ]
        self.clients += made
        return made


@pytest.fixture
def start(tmp_path: Path) -> Iterator[object]:
    made: list[Cluster] = []

    def one(*options: str) -> Cluster:
        made.append(Cluster(tmp_path, *options))
        return made[0]

    yield one
    for client in (each for cluster in made for each in cluster.clients):
        client.close()
    kill_leftovers(tmp_path)


def recipe(heading: str) -> list[list[str]]:
    """The redis-cli commands under a heading of the manual."""
    text = (HERE / "docs/operate/security.md").read_text().partition(f"# {heading}\n")[2].split("```")[1]
    return [
        line.partition("#")[0].replace("'", "").split() for line in re.findall(r"(?m)^redis-cli (.*)", text)
    ]


def replicates_again(nodes: list[redis.Redis]) -> None:
    primary = next(each for each in nodes if each.info("replication")["role"] == "master")

    def syncs() -> int:
        stats = primary.info("stats")
        return int(stats["sync_full"] + stats["sync_partial_ok"])

    before = syncs()
    assert primary.client_kill_filter(_type="replica") == 1
    wait_until(lambda: syncs() > before)


def problems(nodes: list[redis.Redis]) -> set[str]:
    return {each.info("cluster")["grapevine_login_problem"] for each in nodes}


@pytest.mark.extended
def test_a_new_cluster_outlives_the_rotation_of_the_manual(start, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("OLD\n")
    cluster = start("--auth")
    add, remove = recipe("Rotating a password")
    cluster.nodes("OLD")[0].execute_command(*add)
    wait_until(
        lambda: all(len(each.acl_getuser("default")["passwords"]) == 2 for each in cluster.nodes("OLD"))
    )
    nodes = cluster.nodes("NEW")
    nodes[0].execute_command(*remove)
    wait_until(lambda: all(len(each.acl_getuser("default")["passwords"]) == 1 for each in nodes))
    replicates_again(nodes)
    for rules in (
        ["resetpass"],
        ["off"],
        ["reset"],
        ["-psync"],
        ["-@all"],
        ["-relay"],
        ["resetkeys"],
        ["db=0"],
    ):
        with pytest.raises(redis.ResponseError, match="members log in to each other"):
            nodes[0].execute_command("ACL", "SETUSER", MEMBER_USER, *rules)
    with pytest.raises(redis.ResponseError, match="members log in to each other"):
        nodes[0].acl_deluser(MEMBER_USER)

    # The cluster stores the user, for members that are configured with another login.
    state = tmp_path / f"node-{cluster.ports.start}" / STATE_FILE
    wait_until(lambda: f"user/{MEMBER_USER}".encode() in state.read_bytes())
    nodes[0].execute_command("ACL", "SETUSER", MEMBER_USER, ">second")
    with pytest.raises(redis.ResponseError, match="does not have this password"):
        nodes[0].config_set("masteruser", MEMBER_USER, "masterauth", "NEW")
    first = existing_record(tmp_path).settings.get("masterauth")
    nodes[0].config_set("masterauth", "second")
    with pytest.raises(redis.ResponseError, match=f"{cluster.ports[1]} could not afterwards"):
        nodes[0].execute_command("ACL", "SETUSER", MEMBER_USER, f"<{first}")

    # A script for Redis gives the members the clients' password.
    for password, user in (("NEW", ""), (first, MEMBER_USER)):
        for node in nodes:
            node.config_set("masterauth", password)
        assert {node.config_get("masteruser")["masteruser"] for node in nodes} == {user}
        assert problems(nodes) == {""}
        replicates_again(nodes)
    assert grapevine("down", "--dir", str(tmp_path)).returncode == 0  # the tools log in as members, too


@pytest.mark.extended
def test_an_existing_cluster_is_warned_and_can_get_its_own_login(start) -> None:
    cluster = start("--set", "requirepass=OLD", "--set", "masteruser=", "--set", "masterauth=OLD")
    nodes = cluster.nodes("OLD")
    assert (problems(nodes), nodes[0].acl_users()) == ({""}, ["default"])
    for words in recipe("Rotating a password"):
        nodes[0].execute_command(*words)
    wait_until(lambda: problems(nodes) == {"its masterauth is not a password of its user"})
    status = grapevine("status", "--json", "--url", f"redis://:NEW@127.0.0.1:{cluster.ports.start}")
    (warning,) = json.loads(status.stdout)["warnings"]
    assert all(f"127.0.0.1:{port}" in warning for port in cluster.ports)

    once, on_each = recipe("The members' login")
    nodes[0].execute_command(*once)
    for node in nodes:
        wait_until(lambda node=node: MEMBER_USER in node.acl_users())
        node.execute_command(*on_each)
    assert problems(nodes) == {""}
    replicates_again(nodes)


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["", "--drop-in", "--cluster-mode disabled", "--engine memcached"])
def test_no_reply_has_the_members_password(tmp_path: Path, kind: str) -> None:
    shape = [] if "memcached" in kind else ["--shards", "1"]
    settings = ["--set", "slowlog-log-slower-than=0", "--set", "user=default on >word ~* &* +@all"]
    try:
        started = grapevine(
            "up", "--detach", "--dir", str(tmp_path), "--port", "0", *shape, *kind.split(), *settings
        )
        assert started.returncode == 0, started.stderr
        plan = existing_record(tmp_path).plan(tmp_path)
        secret = plan.settings.get("masterauth").encode()
        ports = {plan.address_of(each.port).port for each in plan.processes()}
        ports |= {plan.proxy_port, *(plan.endpoints.ports() if plan.endpoints else ())} - {0}

        for port in sorted(ports):
            replies = replies_to_an_owner(port)
            assert (b"PONG" in replies, secret in replies) == (True, False), port
    finally:
        kill_leftovers(tmp_path)


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["", "--drop-in", "--cluster-mode disabled", "--engine memcached"])
def test_no_command_sends_the_members_password_to_a_clients_own_port(tmp_path: Path, kind: str) -> None:
    shape = [] if "memcached" in kind else ["--shards", "1"]
    words = ["--port", "0", *shape, *kind.split(), "--set", "user=default on >word ~* &* +@all"]
    with ExitStack() as stack:
        stack.callback(kill_leftovers, tmp_path)
        started = grapevine("up", "--detach", "--dir", str(tmp_path), *words)
        assert started.returncode == 0, started.stderr
        plan = existing_record(tmp_path).plan(tmp_path)
        ports = {plan.address_of(each.port).port for each in plan.processes()} | {plan.proxy_port} - {0}
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        own = listener.getsockname()[1]

        refused = [
            f"CONFIG SET cluster-announce-port {own}",
            f"GRAPEVINE CONFIG LOCAL Cluster-Announce-Port {own}",
            f"CONFIG SET cluster-announce-tls-port {own}",
            "CONFIG SET cluster-announce-ip 127.0.0.2",
            f"CONFIG SET masteruser default masterauth word cluster-announce-port {own}",
        ]
        for port in sorted(ports) if "memcached" not in kind else ():
            redirects = port == plan.router_port and not plan.carries
            or_own = "|each process has its own value" * redirects
            why = f"it decides who gets the members' password{or_own}"
            for reply in raw(port, "AUTH word", *refused)[1:]:
                assert re.search(why, reply), (port, reply)
            reply = raw(port, "AUTH word", 'CONFIG SET gossip-key-file ""')[1]
            assert re.search(f"the present key{or_own}", reply)

            planted = [f"ACL SETUSER {MEMBER_USER} >mine", f"AUTH {MEMBER_USER} mine"]
            assert re.search(why, raw(port, "AUTH word", *planted, refused[0])[-1])

        dialling = [f"CLUSTER MEET 127.0.0.1 {own} {own}", f"MIGRATE 127.0.0.1 {own} key 0 100"]
        heard = b""
        for port in sorted(ports):
            with ThreadPoolExecutor(1) as pool:
                first_words = pool.submit(first_words_at, listener)
                raw(port, "AUTH word", "SET key value", *dialling, f"REPLICAOF 127.0.0.1 {own}")
            heard += first_words.result()
        assert plan.settings.get("masterauth").encode() not in heard


def first_words_at(listener: socket.socket) -> bytes:
    """What the next callers say before they need more than a PONG."""
    heard = b""
    listener.settimeout(1)
    for _ in range(4):
        with suppress(OSError), listener.accept()[0] as link:
            link.settimeout(0.2)
            heard += link.recv(1000)
            link.sendall(b"+PONG\r\n")
            heard += link.recv(1000)
    return heard


def replies_to_an_owner(port: int) -> bytes:
    """Those to each command that could show it, alone, in a transaction and from a script."""
    looks = [
        "CONFIG GET *", "CONFIG GET masterauth", "CONFIG GET PrimaryAuth", "CONFIG GET *auth",
        "GRAPEVINE CONFIG USED *", "GRAPEVINE CONFIG CONFIGURED masterauth", "GRAPEVINE CONFIG GET",
        "INFO everything", "ACL LIST", "ACL LOG", "SLOWLOG GET -1", "CLIENT LIST",
    ]  # fmt: skip
    lines = ["AUTH word"]
    for look in looks:
        lines += [look, "MULTI", look, "EXEC", f"EVAL 'return redis.pcall(unpack(ARGV))' 0 {look}"]
    lines += ["HELLO 3", *looks, "PING", "QUIT", ""]

    with socket.create_connection(("127.0.0.1", port), 30) as link, link.makefile("rb") as replies:
        link.sendall("\r\n".join(lines).encode())
        return replies.read()
