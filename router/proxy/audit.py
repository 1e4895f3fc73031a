"""The audit lines of the commands that the proxy passes on. The nodes see only the router's address."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from node.context import process_of
from node.engine.requests.reply import CommandError
from node.recorders.audit_log import REFUSED, UNCONFIRMED, result_of
from router.proxy.node_connections import LoginRefused

if TYPE_CHECKING:
    from node.engine.requests.session import Session


class DoneHalfway(CommandError):
    """An error that is no refusal: the command has changed a part of the cluster."""


async def audited(
    client: Session, name: str, words: list[bytes], run: Callable[[], Awaitable[bytes]]
) -> bytes:
    """Returns the encoded reply from `run`, and logs the command if its row says so."""
    is_flush_all = name == "memcached" and words[0] == b"flush_all"
    command = client.engine.registry.get("flushdb" if is_flush_all else name)
    public = _as_nodes_log(words) if is_flush_all else command and command.spec.audited(words)
    if command is None or not public:
        return await run()

    write = process_of(client).audit.begin(client, command, public)
    result = UNCONFIRMED  # if a node's connection breaks, or the client leaves without waiting
    try:
        reply = await run()
        result = result_of(reply.lstrip(b"-") if reply.startswith((b"-", b"CLIENT_ERROR")) else None)
    except CommandError as error:
        if not isinstance(error, DoneHalfway):
            result = result_of(error.failure.text)
        raise
    except LoginRefused:
        result = REFUSED
        raise
    finally:
        if result:
            write(result)
    return reply


def _as_nodes_log(flush_all: list[bytes]) -> list[bytes]:
    is_delayed = flush_all[1:] and flush_all[1].lstrip(b"0").isdigit()
    return [b"FLUSH_ALL", flush_all[1]] if is_delayed else [b"FLUSHDB"]
