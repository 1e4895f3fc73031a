"""What clients and exporters send all day takes no detour: no pass of the event loop, no second encoding."""

import socket
from collections.abc import Iterator

import pytest

from client.resp import encode_command
from node.command_table import command
from node.commands import all_commands
from node.commands.command import describe, document
from node.config.config import Config
from node.engine.requests.session import Session
from node.server import Node

LONG_US = 60_000_000


@pytest.fixture(scope="module")
def node() -> Node:
    return Node(Config.load(None, []))


@pytest.fixture
def link(node: Node) -> Iterator[socket.socket]:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    node.pump.adopt(ours.detach(), Session(node.engine))
    with theirs:
        yield theirs
    node.pump.close_all()


@pytest.mark.parametrize(
    "words",
    [
        *("TIME", "AUTH default x", "HELLO 3", "WAIT 0 0", "INFO", "COMMAND COUNT", "SLOWLOG LEN"),
        *("CLIENT SETNAME a", "CLIENT SETINFO LIB-VER 1", "CONFIG GET hz", "CONFIG SET hz 10", "QUIT"),
    ],
)
def test_the_pump_does_not_return_to_trio_for_a_handler(node: Node, link: socket.socket, words: str) -> None:
    link.sendall(encode_command(*words.split()))
    assert not node.pump.run(LONG_US, 0)
    assert link.recv(1) not in (b"-", b"")


@pytest.mark.parametrize("resp", ["2", "3"])
def test_the_stored_table_has_the_bytes_of_a_fresh_reply(resp: str) -> None:
    node, specs = Node(Config.load(None, [])), list(all_commands())
    session = Session(node.engine)
    session.feed(encode_command("HELLO", resp))
    stored = [session.feed(request) for request in (b"COMMAND\r\n", b"COMMAND DOCS\r\n") * 2]
    fresh = {
        b"rows": [describe(spec) for spec in specs],
        b"docs": {s.name.encode(): document(s) for s in specs},
    }
    node.engine.add_command(
        command(
            "fresh", 2, "", group="server", since="1.0.0", summary="", handler=lambda _, args: fresh[args[1]]
        )
    )
    assert stored == [session.feed(b"FRESH rows\r\n"), session.feed(b"FRESH docs\r\n")] * 2
    assert b"$5\r\nfresh\r\n" in session.feed(b"COMMAND\r\n")


def test_time_splits_the_nodes_clock(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node, "clock_us", lambda: 1_700_000_000_000_042)
    assert Session(node.engine).feed(b"TIME\r\n") == b"*2\r\n$10\r\n1700000000\r\n$2\r\n42\r\n"


@pytest.mark.parametrize(("family", "host"), [(socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "[::1]")])
def test_a_new_client_has_the_addresses_of_both_ends(
    node: Node, family: socket.AddressFamily, host: str
) -> None:
    try:
        listener = socket.create_server((host.strip("[]"), 0), family=family)
    except OSError:
        pytest.skip(f"this machine has no {host}")
    with listener, socket.create_connection(listener.getsockname()[:2]) as client:
        listener.setblocking(False)
        node.pump.listen(listener.fileno())
        node.pump.run(LONG_US, 0)
        node.pump.unlisten(listener.fileno())
        (session,) = node.pump.sessions.values()
        assert session.address == f"{host}:{client.getsockname()[1]}"
        assert session.local_address == f"{host}:{listener.getsockname()[1]}"
        node.pump.close_all()
