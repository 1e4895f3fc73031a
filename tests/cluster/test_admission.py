"""Who gets in at each port of a group whose passwords were set with ACL SETUSER."""

import socket
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from client.ports import free_ports
from node.commands import all_commands
from router.sentinel import OWN_CONNECTION
from tests.cluster.group import Group, running_group
from tests.cluster.local import bus_key_of, process, raw
from tests.support.live_files import read_files
from tests.support.oracle import Wire
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]
PASSWORD = "secret"
LOGIN = f"AUTH {PASSWORD}"


@contextmanager
def first_connection(port: int):
    """Connects as soon as the kernel lets it, before the process accepts anybody."""

    def connect() -> socket.socket | None:
        with suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port), 30)
        return None

    with wait_until(connect) as connection:
        yield Wire(connection)


def member(kind: str, port: int, home: Path, *words: str):
    own = ("--port", str(port), "--dir", str(home), *(["--cluster"] if kind == "node" else []))
    return process(kind, *own, *words, log=home / "log")


@pytest.fixture(scope="module")
def absent(tmp_path_factory) -> tuple[int, Path]:
    """Port and directory of a member that is away while the first password is set."""
    return free_ports(1).start, tmp_path_factory.mktemp("absent")


@pytest.fixture(scope="module")
def group(tmp_path_factory, absent):
    settings = ("masteruser=default", f"masterauth={PASSWORD}", "appendonly=yes")
    words = ["--router-mode", "proxy", *(word for each in settings for word in ("--set", each))]
    with running_group(tmp_path_factory.mktemp("group"), *words, replicas=1) as group:
        join = ("--join", f"127.0.0.1:{group.nodes[0]}", bus_key_of(group.directory))
        with member("node", *absent, *join), first_connection(absent[0]) as wire:
            wait_until(lambda: b"slots_assigned:16384" in wire.call(b"CLUSTER", b"INFO"))
        users = ("ACL SETUSER few on >few +ping +subscribe &news", f"ACL SETUSER default >{PASSWORD}")
        assert raw(group.router, *users) == ["+OK", "+OK"]
        wait_until(lambda: all("NOAUTH" in raw(port, "PING")[0] for port in group.nodes))
        wait_until(lambda: all(raw(port, "AUTH few few") == ["+OK"] for port in group.nodes))
        yield group


@pytest.mark.parametrize("who", ["node", "router", "absent"])
def test_a_member_serves_nobody_before_it_knows_the_users(group: Group, absent, tmp_path: Path, who) -> None:
    port, home = absent if who == "absent" else (free_ports(1).start, tmp_path)
    join = () if who == "absent" else ("--join", f"127.0.0.1:{group.nodes[0]}")
    kind = "router" if who == "router" else "node"
    with member(kind, port, home, *join, bus_key_of(group.directory)), first_connection(port) as wire:
        assert wire.call(b"CONFIG", b"GET", b"masterauth").startswith(b"-NOAUTH")
        assert wire.call(b"AUTH", PASSWORD.encode()) == b"+OK\r\n"


def test_a_connection_from_before_cluster_meet_loses_its_rights(group: Group, tmp_path: Path) -> None:
    port = free_ports(1).start
    with member("node", port, tmp_path, bus_key_of(group.directory)), first_connection(port) as wire:
        assert wire.call(b"PING") == b"+PONG\r\n"
        assert raw(group.router, LOGIN, f"CLUSTER MEET 127.0.0.1 {port}") == ["+OK", "+OK"]
        assert wire.ended()


def test_a_member_that_cannot_reach_its_cluster_asks_for_masterauth(tmp_path: Path) -> None:
    port, nobody = free_ports(2)
    words = ("--join", f"127.0.0.1:{nobody}", "--set", f"masterauth={PASSWORD}")
    with member("node", port, tmp_path, *words), first_connection(port) as wire:
        assert wire.call(b"PING").startswith(b"-NOAUTH")
        assert wire.call(b"AUTH", b"default", b"any").startswith(b"-WRONGPASS")
        assert raw(port, LOGIN, "PING") == ["+OK", "+PONG"]


def test_the_sentinel_port_shows_other_clients_to_administrators_only(group: Group) -> None:
    client = next(each for each in all_commands() if each.name == "client")
    guarded = [
        each.name.replace("|", " ") + " x" * (abs(each.arity) - 2)
        for each in client.subcommands
        if each.name not in OWN_CONNECTION and "no_auth" not in each.flags
    ]
    assert "client list" in guarded
    for line in (*guarded, "SENTINEL FAILOVER mymaster"):
        replies = raw(group.sentinel, line, "AUTH few few", line)
        assert [each.split()[0] for each in replies] == ["-NOAUTH", "+OK", "-NOPERM"], line
    assert raw(group.sentinel, LOGIN, "CLIENT LIST")[1].startswith("id=")


def test_a_changed_user_changes_at_the_sentinel_port_too(group: Group) -> None:
    assert raw(group.router, LOGIN, "ACL SETUSER boss on >boss +@all ~* &*")[1] == "+OK"
    with first_connection(group.sentinel) as wire:
        assert wire.call(b"AUTH", b"boss", b"boss") == wire.call(b"CLIENT", b"UNPAUSE") == b"+OK\r\n"
        raw(group.router, LOGIN, "ACL SETUSER boss -@admin")
        assert wire.call(b"CLIENT", b"UNPAUSE").startswith(b"-NOPERM")
        raw(group.router, LOGIN, "ACL DELUSER boss")
        assert wire.ended()


@pytest.mark.parametrize(
    "line",
    [
        *("SUBSCRIBE __keyspace@0__:x", "SUBSCRIBE news __keyevent@0__:del", "PSUBSCRIBE __key*", "SELECT 1"),
        *("CLIENT TRACKING off", "UNWATCH", "ROLE", "PFCOUNT a b", "MONITOR", "WAIT 0 0", "SCAN 0"),
    ],
)
def test_the_proxy_refuses_what_a_node_refuses(group: Group, line: str) -> None:
    assert raw(group.router, "AUTH few few", line)[1].startswith("-NOPERM")


def test_the_proxy_sets_no_password_that_would_lock_members_out(group: Group) -> None:
    assert "Change masteruser" in raw(group.router, LOGIN, "CONFIG SET hz 10 RequirePass other")[1]


def test_the_proxy_looks_like_a_primary(group: Group) -> None:
    with group.client(group.router, password=PASSWORD) as client:
        assert (client.info("replication")["role"], client.role()) == ("master", [b"master", 0, []])


def test_no_other_user_can_read_data_or_state(group: Group) -> None:
    assert raw(group.nodes[0], LOGIN, "SAVE")[1] == "+OK"
    files = read_files(group.directory)
    assert {".rdb", ".aof", ".msgpack", ".json"} <= {each.suffix for each in files}
    assert {each.suffix for each in files if files[each].status.st_mode & 0o077} <= {".log", ".lock"}


@pytest.mark.long
def test_idle_connections_keep_neither_probes_nor_clients_out(group: Group, tmp_path: Path) -> None:
    def gets_in() -> bool:
        with suppress(OSError):
            return raw(primary, LOGIN) == ["+OK"]
        return False

    port, primary, pages = free_ports(3)
    file = tmp_path / "router.conf"
    file.write_text(f"maxclients 4\nmasterauth {PASSWORD}\nrouter-primary-port {primary}\nhttp-port {pages}")
    words = ("--join", f"127.0.0.1:{group.nodes[0]}", "--config", str(file), bus_key_of(group.directory))
    with member("router", port, tmp_path, *words), ExitStack() as stack:
        idle = [stack.enter_context(first_connection(pages)) for _ in range(40)]
        with urlopen(f"http://127.0.0.1:{pages}/healthz", timeout=30) as page:
            assert page.status == 200
        known, talker, *_silent = [stack.enter_context(first_connection(primary)) for _ in range(4)]
        assert known.call(b"AUTH", PASSWORD.encode()) == b"+OK\r\n"
        assert talker.call(b"PING").startswith(b"-NOAUTH")
        assert not gets_in()
        wait_until(gets_in)
        assert talker.ended()
        assert known.call(b"PING") == b"+PONG\r\n"
        assert all(each.ended() for each in idle)
