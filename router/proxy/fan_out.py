"""Merges the replies to commands that go to every primary.

Replies stay encoded, in the client's protocol version. Most merges parse only their headers.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import Final

from client.resp import encode_array
from node.command_facts import FanOut
from node.commands import commands_by_name, find_command
from node.engine.proxy.reply_values import added_pairs
from router.proxy.namespaces import summed_stats

Join = Callable[[Sequence[bytes]], bytes]


def first_error(replies: Sequence[bytes]) -> bytes | None:
    """The first error among them."""
    for reply in replies:
        if reply.startswith(b"-"):
            return reply
    return None


def all_succeeded(replies: Sequence[bytes]) -> bytes:
    """The first error, or else the first reply."""
    return first_error(replies) or replies[0]


def one_succeeded(replies: Sequence[bytes]) -> bytes:
    """The first reply that is not an error, or else the first error. That of a busy node goes first."""
    return min(replies, key=lambda reply: (reply.startswith(b"-"), reply.startswith(b"-NOTBUSY")))


def running_function(replies: Sequence[bytes]) -> bytes:
    """FUNCTION STATS of a primary that runs a function, or else of any that answers."""
    return next((reply for reply in replies if b"\r\nduration_ms\r\n" in reply), one_succeeded(replies))


def total(replies: Sequence[bytes]) -> bytes:
    """The sum of numbers."""
    return first_error(replies) or b":%d\r\n" % sum(int(reply[1:]) for reply in replies)


def fewest(replies: Sequence[bytes]) -> bytes:
    """The smallest integer reply. For arrays of integers, the minimum at each position."""
    if replies[0].startswith(b"*"):
        return _by_position(min, replies)
    return first_error(replies) or b":%d\r\n" % min(int(reply[1:]) for reply in replies)


def concatenated(replies: Sequence[bytes]) -> bytes:
    """The items of all arrays; null if every reply is null."""
    arrays = [reply for reply in replies if not reply.startswith((b"$-1", b"_"))]
    if (error := first_error(replies)) or not arrays:
        return error or replies[0]
    heads = [reply.partition(b"\r\n") for reply in arrays]
    count = sum(int(head[1:]) for head, _, _ in heads)
    return b"%b%d\r\n%b" % (arrays[0][:1], count, b"".join(items for _, _, items in heads))


def any_true(replies: Sequence[bytes]) -> bytes:
    """A logical OR at each position of arrays of 0 and 1."""
    return _by_position(max, replies)


def _by_position(choose: Callable[[Sequence[int]], int], replies: Sequence[bytes]) -> bytes:
    if replies.count(replies[0]) == len(replies):
        return replies[0]
    if error := first_error(replies):
        return error
    rows = [[int(line[1:]) for line in reply.split(b"\r\n")[1:-1]] for reply in replies]
    return encode_array([b":%d\r\n" % choose(column) for column in zip(*rows, strict=True)])


def any_value(replies: Sequence[bytes]) -> bytes:
    """A random reply among those that are not null."""
    if error := first_error(replies):
        return error
    values = [reply for reply in replies if not reply.startswith((b"$-1", b"_"))]
    return random.choice(values) if values else replies[0]


def summed_pairs(replies: Sequence[bytes]) -> bytes:
    """Merges arrays of alternating names and numbers by adding the numbers at each position."""
    return first_error(replies) or added_pairs(replies)


JOINS: Final[dict[FanOut, Join | None]] = {
    "any_primary": None,
    "all_succeeded": all_succeeded,
    "one_succeeded": one_succeeded,
    "running_function": running_function,
    "total": total,
    "fewest": fewest,
    "concatenated": concatenated,
    "any_true": any_true,
    "any_value": any_value,
    "summed_pairs": summed_pairs,
    "summed_namespaces": lambda replies: first_error(replies) or summed_stats(replies),
}
COMMANDS: Final = frozenset(
    name.partition("|")[0] for name, spec in commands_by_name().items() if spec.fan_out
)


def join_of(words: Sequence[bytes]) -> Join | None:
    """The function that merges all primaries' replies; None if any one primary can answer."""
    spec = find_command(words)
    return JOINS[spec.fan_out] if spec is not None and spec.fan_out else None
