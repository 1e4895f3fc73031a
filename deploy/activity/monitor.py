"""Reads a server's MONITOR for a limited time, and parses its lines."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import trio

from client.call import Refused
from client.login import present_login
from client.resp import encode_command
from client.tls import close_at_once, open_stream
from client.topology import Address
from node.command_table import CommandSpec
from node.commands import find_command
from node.engine.requests.reply import CommandError
from node.engine.structures.whole_databases import prefix_of
from node.memcached.commands import COUNTS_AS

_LINE: Final = re.compile(rb'\+?[\d.]+ \[(\d+) (.*?)\] (".*)')
_WORD: Final = re.compile(rb'"([^"\\]*(?:\\.[^"\\]*)*)(?:"|\\?$)')
_META_VERBS: Final = {"mg": "meta_get", "ms": "meta_set", "md": "meta_delete", "ma": "meta_arithmetic"}


class Monitored(NamedTuple):
    """One command that a server has run. `client` is an address, or `lua`."""

    database: int
    client: bytes
    spec: CommandSpec
    words: list[bytes]

    def key_names(self) -> set[bytes]:
        """Its keys, as the client has named them."""
        positions: Iterable[int] = [self.spec.first_key] if 0 < self.spec.first_key < len(self.words) else []
        try:
            if self.spec.accepts(len(self.words)):  # not so a cut line
                positions = self.spec.key_positions(self.words)
        except CommandError:  # the server has refused it too
            return set()
        return {self.words[at].removeprefix(prefix_of(self.database)) for at in positions}


def parse_lines(lines: Iterable[bytes]) -> Iterator[Monitored]:
    """The known commands in lines such as `1700000000.123456 [0 10.0.0.1:5000] "GET" "a"`.

    A line may be cut, so that the key of a very large value is found too.
    """
    for found in filter(None, map(_LINE.match, lines)):
        words = [
            word.decode("unicode_escape", "ignore").encode("latin-1") for word in _WORD.findall(found[3])
        ]
        verb = words[0].decode("latin-1")  # memcached's requests appear as they were sent
        if (spec := find_command(words) or COUNTS_AS.get(_META_VERBS.get(verb, verb))) is not None:
            yield Monitored(int(found[1]), found[2], spec, words)


async def read_monitor(
    address: Address, duration_s: float, bytes_max: int, ahead: Sequence[bytes] = ()
) -> tuple[list[bytes], bytes]:
    """The whole lines of MONITOR until either limit, and the beginning of the next.

    Lines can be too long for a Connection.

    Args:
        ahead: encoded commands to send first. Their replies are among the lines.
    Raises:
        Refused: the server is unreachable, or refuses.
    """
    login = [encode_command(*words)] if (words := present_login().words()) else []
    received = bytearray()
    try:
        with trio.move_on_after(duration_s):
            stream = await open_stream(*address)
            try:
                await stream.send_all(b"".join([*login, *ahead, encode_command("MONITOR")]))
                while len(received) < bytes_max and (
                    data := await stream.receive_some(bytes_max - len(received))
                ):
                    received += data
            finally:
                close_at_once(stream)
    except (OSError, trio.BrokenResourceError) as error:
        raise Refused(f"MONITOR at {address} has failed: {error}") from None
    *lines, rest = bytes(received).split(b"\r\n")
    for line in lines[len(login) :]:
        if line.startswith(b"-"):
            raise Refused(f"{address} answers MONITOR with: {line[1:].decode(errors='replace')}")
    return lines, rest
