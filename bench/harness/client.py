"""A blocking connection for what benchmarks do aside from the load: set up, ask how far, take a full sync."""

import socket
import struct
from collections.abc import Sequence
from typing import Final, Self, override

from client.resp import encode_command
from client.topology import parse_fields

REPLY_S: Final = 60.0
MARK_BYTES: Final = 40  # of the mark that ends a snapshot of unknown length
PIECE_BYTES: Final = 1 << 20
SCANNED_TOGETHER: Final = 1_000
# Of memcached's binary protocol: magic, opcode, the lengths of key and extras, status, the body's length.
PACKET_HEAD: Final = struct.Struct("!BBHBxHI12x")


class CommandRefused(Exception):
    """The server answered with an error; the text is its own."""


class Client:
    """One connection that pipelines."""

    def __init__(self, to: int | socket.socket) -> None:
        """Connects to a port of this machine, or takes over a connected socket."""
        self._socket = socket.create_connection(("127.0.0.1", to), REPLY_S) if isinstance(to, int) else to
        self._replies = self._socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def ask(self, commands: Sequence[bytes]) -> list[bytes | None]:
        """Sends commands together; what is no bulk string comes as its line, an array as its first one.

        Raises:
            CommandRefused: one of the replies is an error, or the connection ended.
        """
        self.send(commands)
        return self.receive(len(commands))

    def send(self, commands: Sequence[bytes]) -> None:
        """The first half of `ask`."""
        if commands:
            self._socket.sendall(b"".join(commands))

    def receive(self, count: int) -> list[bytes | None]:
        """The second half of `ask`: the next replies or messages."""
        return [self._reply() for _ in range(count)]

    def lines(self, commands: Sequence[bytes]) -> list[bytes]:
        """Sends commands together that are answered with a line each, errors too.

        Raises:
            CommandRefused: the connection ended.
        """
        self._socket.sendall(b"".join(commands))
        replies = [self._replies.readline() for _ in commands]
        if not replies[-1]:
            raise CommandRefused("the connection ended")
        return replies

    def _reply(self) -> bytes | None:
        line = self._replies.readline()
        if line[:1] in (b"$", b"="):
            size = int(line[1:])
            return None if size < 0 else self._replies.read(size + 2)[:-2]
        if line[:1] == b"-" or not line:
            raise CommandRefused(line[1:].decode("utf-8", "replace").strip() or "the connection ended")
        if line[:1] in (b"*", b"~", b"%"):
            for _ in range(int(line[1:]) * (2 if line[:1] == b"%" else 1)):
                self._reply()
        return line.strip()

    def knows(self, *words: bytes) -> bool:
        """Whether the server has this command; it is called with these words."""
        try:
            self.ask([encode_command(*words)])
        except CommandRefused as refused:
            return "unknown command" not in str(refused)
        return True

    def info(self, section: str) -> dict[str, str]:
        """The fields of one section of INFO."""
        return parse_fields(self.ask([encode_command("INFO", section)])[0] or b"")

    def integer(self, *words: bytes) -> int:
        """The reply of a command that answers a number."""
        return int((self.ask([encode_command(*words)])[0] or b":-1")[1:])

    def scan(self, cursor: bytes) -> bytes:
        """One step of SCAN. Returns the next cursor, and drops the names."""
        self.send([encode_command("SCAN", cursor, "COUNT", SCANNED_TOGETHER)])
        if (line := self._replies.readline()) != b"*2\r\n":
            raise CommandRefused(line[1:].decode("utf-8", "replace").strip() or "the connection ended")
        following, _ = self.receive(2)
        return following or b"0"

    def full_sync(self) -> int:
        """Asks for everything, as a replica does, and throws it away; returns how many bytes came."""
        self.ask([encode_command(b"REPLCONF", b"capa", b"eof", b"capa", b"psync2")])
        self._socket.sendall(encode_command(b"PSYNC", b"?", b"-1"))
        head = self._replies.readline()
        while not head.startswith(b"$EOF:"):  # empty lines keep the link alive until the snapshot begins
            if head[:1] == b"-" or not head:
                raise CommandRefused(head[1:].decode("utf-8", "replace").strip() or "the connection ended")
            head = self._replies.readline()
        mark = head[5:].strip()
        tail, count = b"", 0
        while not tail.endswith(mark):
            piece = self._replies.read1(PIECE_BYTES)
            if not piece:
                raise CommandRefused("the connection ended in the middle of a snapshot")
            count += len(piece)
            tail = (tail + piece)[-MARK_BYTES:]
        return count - MARK_BYTES

    def close(self) -> None:
        self._replies.close()
        self._socket.close()


class MemcachedClient(Client):
    """For memcached's protocols. A reply of several lines comes as its last, a packet as its body."""

    @override
    def _reply(self) -> bytes:
        if self._replies.peek(1).startswith(b"\x81"):
            *_, status, body_bytes = PACKET_HEAD.unpack(self._replies.read(PACKET_HEAD.size))
            body = self._replies.read(body_bytes)
            if status:
                raise CommandRefused(body.decode("utf-8", "replace"))
            return body

        while (line := self._replies.readline()).startswith((b"VALUE ", b"STAT ")):
            if line.startswith(b"VALUE "):
                self._replies.read(int(line.split()[3]) + 2)
        if line.startswith(b"VA "):
            self._replies.read(int(line.split()[1]) + 2)
        if not line or b"ERROR" in line:
            raise CommandRefused(line.decode("utf-8", "replace").strip() or "the connection ended")
        return line.strip()
