"""Short-lived connections to a real node, and the rule that all tools use them."""

import re
import ssl
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import trio

from client.call import Refused, call, call_ok, connect
from client.connection import NO_CLUSTER, ConnectionLost, NotConnected
from client.inspection.node_view import observe
from client.resp import ErrorReply
from client.tls import trusting, using_tls
from client.topology import Address
from tests.support.certificates import Authority
from tests.support.oracle import NodeServer

ROOT = Path(__file__).parents[2]
FOLDERS = ("client", "node", "router", "deploy", "console", "manage", "chaos", "bench")


def files_with(pattern: str, *folders: str) -> set[str]:
    paths = [path for folder in folders for path in (ROOT / folder).rglob("*.py")]
    assert paths
    return {str(path.relative_to(ROOT)) for path in paths if re.search(pattern, path.read_text())}


def test_only_long_lived_connections_are_opened_by_hand() -> None:
    assert files_with(r"\bConnection\.open\(", *FOLDERS) == {
        "chaos/lifecycle/region.py",  # writers keep theirs through an event
        "chaos/soak/load.py",  # long-lived clients and subscribers are part of the load
        "client/call.py",
        "client/connection.py",  # one for each node of a ClusterClient
        "deploy/backups/announcing.py",  # an announcement lasts as long as its connection
        "deploy/backups/key_client.py",  # kept open for all keys of a restore
        "node/backups/primaries.py",  # a backup lasts as long as its connections
        "node/network/member_requests.py",  # kept open between requests
    }, "use call, call_ok or connect of client/call.py"


def test_the_parts_of_deploy_do_not_import_its_commands() -> None:
    assert not files_with(
        r"deploy(\.| import )commands", "deploy/local", "deploy/backups", "deploy/kubernetes"
    )


@pytest.fixture(scope="module")
def address():
    with NodeServer() as node:
        yield Address("127.0.0.1", node.port)


def test_call_returns_an_error_reply_and_call_ok_raises_it_without_arguments(address) -> None:
    assert trio.run(call_ok, address, "ECHO", 7) == b"7"
    assert isinstance(trio.run(call, address, "GET"), ErrorReply)
    with pytest.raises(Refused, match="answers GET with: ERR wrong number"):
        trio.run(call_ok, address, "GET")
    with pytest.raises(Refused, match="answers GET key with: ERR wrong number"):
        trio.run(call_ok, address, "GET", "key", "secret")


def test_a_slow_reply_times_out(address) -> None:
    with pytest.raises(ConnectionLost, match="within 500 ms"):
        trio.run(lambda: call(address, "BLPOP", "empty", 0, timeout_ms=500))


def test_a_stopped_node_is_named_in_the_error() -> None:
    with NodeServer() as node:
        stopped = Address("127.0.0.1", node.port)
    for function, error in ((call, NotConnected), (call_ok, Refused)):
        with pytest.raises(error, match=str(stopped)):
            trio.run(function, stopped, "PING")


def test_a_cancelled_block_leaks_no_connection(address) -> None:
    async def cancelled():
        with trio.CancelScope() as scope:
            async with connect(address) as connection:
                scope.cancel()
                await trio.sleep_forever()
        return connection

    assert not trio.run(cancelled).usable


def test_a_view_has_extra_replies_and_counts_all_databases(address) -> None:
    view = trio.run(observe, address, 5_000, [("SET", "a", "1"), ("COPY", "a", "a", "DB", "3")])
    assert view.extra == (b"OK", 1)
    assert trio.run(observe, address).keys == 2


def test_only_cluster_is_sent_again_as_a_command_for_members(address) -> None:
    assert trio.run(call, address, "READONLY") == ErrorReply(NO_CLUSTER)


def test_a_missing_key_file_is_named(tmp_path) -> None:
    certificate, _ = Authority(tmp_path, "ca").vouch("client")
    with pytest.raises(ValueError, match="absent: No such file"):
        trusting(cert_file=certificate, key_file=str(tmp_path / "absent"))


async def test_a_tls_alert_after_the_handshake_is_quoted(nursery, tmp_path) -> None:
    """With TLS 1.3, a client learns only at its first read that it needs a certificate."""
    authority, context = Authority(tmp_path, "ca"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.vouch("server"))
    context.verify_mode = ssl.CERT_REQUIRED

    async def refuse(stream) -> None:  # a node closes at once, so its alert races with a reset
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(incoming, outgoing, server_side=True)
        async for data in stream:
            incoming.write(data)
            with suppress(ssl.SSLError):
                tls.do_handshake()
            await stream.send_all(outgoing.read())

    (listener,) = await nursery.start(partial(trio.serve_tcp, refuse, 0, host="127.0.0.1"))
    with using_tls(trusting(authority.file)), pytest.raises(ConnectionLost, match="certificate required"):
        await call(Address(*listener.socket.getsockname()), "PING")
