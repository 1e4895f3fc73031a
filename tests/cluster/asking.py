"""Short conversations with a member, written as commands separated by `|`."""

from __future__ import annotations

from contextlib import closing, suppress

from node.engine.requests.reply import Failure, Status
from tests.cluster.access import open_socket
from tests.support.oracle import Wire
from tests.support.protocol import parse_reply
from tests.support.waiting import wait_until


def plain(reply):
    if isinstance(reply, Failure | Status):
        return reply.text.decode()
    if isinstance(reply, list):
        return [plain(each) for each in reply]
    return reply.decode() if isinstance(reply, bytes) else reply


def ask(port, lines):
    """The replies to commands separated by `|`, on a new connection."""
    with open_socket(port, 30) as link, closing(Wire(link)) as wire:
        return [plain(parse_reply(wire.call(*line.encode().split()))[0]) for line in lines.split("|")]


def last(port, lines):
    return ask(port, lines)[-1]


def until(port, lines, expected):
    """Waits until the replies end with `expected`."""

    def holds():
        with suppress(ConnectionError):
            return ask(port, lines)[-len(expected) :] == expected
        return False

    wait_until(holds, lines, describe=lambda: ask(port, lines))
