"""SYNC and REPLCONF at the proxy, as far as `redis-cli --rdb` and `--functions-rdb` need them.

As in Redis, the permission for SYNC is enough to get all keys. So the router uses its own login at the nodes.
"""

from __future__ import annotations

import logging
import secrets
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.login import acting_as
from node.backups.attempts import with_snapshots
from node.backups.primaries import Primary, first_failure, open_all
from node.backups.redis_file import Write, check_undivided, merge, readers_of
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.context import ProcessContext, process_of
from node.engine.requests.reply import CommandError
from node.network.endpoints import member_address
from router.dump.child import run_in_child

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.requests.session import Session
    from router.proxy.request import Request

log = logging.getLogger("grapevine.router")

RDB_ONLY: Final = "rdb-only"
FILTER: Final = "rdb-filter-only"
PIECE_BYTES: Final = 128 << 10  # the most that waits in the client's output buffer
NO_REPLICAS: Final = (
    "ERR the proxy has no replication stream, only a snapshot for redis-cli --rdb. A replica needs a primary"
    " (GRAPEVINE CLUSTER SLOTS names them)"
)


def primary_addresses(router: ProcessContext) -> list[Address]:
    """The primaries that own slots, in slot order."""
    assert router.cluster is not None
    topology = router.cluster.topology
    shards = sorted(filter(topology.ranges_of, topology.shards), key=topology.ranges_of)
    return [member_address(each) for each in map(topology.primary_of, shards) if each is not None]


async def connect_primaries(router: ProcessContext) -> list[Primary]:
    """Connects with the members' login. Raises NotYet."""
    with acting_as(router.users.member_login):
        return await open_all(primary_addresses(router))


async def reply(request: Request) -> bytes:
    """The encoded reply to a command with the rule `snapshot`. Raises CommandError."""
    client, _, name, words = request
    if name == "replconf":
        return _note_options(client, words[1:])

    # redis-cli goes on if its user may not send REPLCONF.
    replconf = client.engine.registry.get("replconf")
    is_unable_to_ask = replconf is None or client.user.check(replconf, [b"replconf"], 0)[0]
    if not ((client.notes or {}).get(RDB_ONLY) or is_unable_to_ask):
        raise CommandError(NO_REPLICAS)

    connect = partial(connect_primaries, process_of(client))
    try:
        await with_snapshots(connect, partial(_send, client), lambda _: client.write(b"\n"))
    except Failed as error:
        raise CommandError(f"ERR {error}") from None
    return b""


def _note_options(client: Session, words: list[bytes]) -> bytes:
    if len(words) % 2:
        raise CommandError(SYNTAX_ERROR)

    notes = client.notes = client.notes or {}
    for word, value in zip(words[::2], words[1::2], strict=True):
        option = shown(word).lower()
        if option == RDB_ONLY:
            notes[RDB_ONLY] = integer(value, low=0, high=1)
        elif option == FILTER and value.lower() in (b"functions", b""):
            notes[FILTER] = bool(value)
        elif option == FILTER:
            raise CommandError(f"ERR Unsupported rdb-filter-only option: {shown(value)}")
        elif option != "capa":
            raise CommandError(NO_REPLICAS)
    return b"+OK\r\n"


async def _send(client: Session, primaries: Sequence[Primary]) -> None:
    """Ends the connection. After a failure the end mark is missing, and redis-cli reports that."""
    check_undivided(primaries)
    with_keys = not (client.notes or {}).get(FILTER)

    async def convert(write: Write) -> None:
        await merge(readers_of(primaries), write, with_keys=with_keys)

    mark = secrets.token_hex(20).encode()
    client.write(b"$EOF:%b\r\n" % mark)
    try:
        await _relay(client, convert, [each.connection.descriptor for each in primaries])
    except (Failed, OSError) as error:
        log.warning("the snapshot for %s is incomplete: %s", client.address, error)
    else:
        client.write(mark)
    client.close_after_reply("it asked for a snapshot only")


async def _relay(
    client: Session, convert: Callable[[Write], Awaitable[None]], descriptors: list[int]
) -> None:
    """Runs `convert` in a child, and passes its output on. Raises Failed or OSError."""
    ours, theirs = socket.socketpair()

    async def write(piece: bytes) -> None:
        theirs.sendall(piece)

    async def work() -> str:
        await convert(write)
        return ""

    async def run_child() -> None:
        await run_in_child(work, [theirs.fileno(), *descriptors])
        theirs.shutdown(socket.SHUT_WR)

    with theirs, trio.socket.from_stdlib_socket(ours) as output, first_failure():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_child)
            while piece := await output.recv(PIECE_BYTES):
                client.write(piece)
                await _drain(client)


async def _drain(client: Session) -> None:
    drained = trio.Event()
    client.on_drained = lambda _: drained.set()
    with trio.move_on_after(process_of(client).config.integer("repl-timeout")):
        await drained.wait()
    client.on_drained = None
    if not drained.is_set():
        raise Failed("the client has stopped reading (repl-timeout)")
