"""Runs in a pod, and carries connections to the other pods over its input and output. See relay.py.

Its first line has the clients' password and the CA, from the directory that its argument names. Frames
follow. It imports only the standard library, because the pod may be of another release.
"""

import asyncio
import errno
import json
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

HEADER: Final = struct.Struct("!IBI")  # the connection's number, the kind, the size of what follows
OPEN, DATA, CLOSE, BEAT = range(4)  # OPEN asks with `HOST PORT`. A CLOSE in reply has the errno
SILENCE_S: Final = 30.0
PIECE_BYTES: Final = 64 << 10


def frame(number: int, kind: int, content: bytes = b"") -> bytes:
    return HEADER.pack(number, kind, len(content)) + content


def _send(data: bytes) -> None:
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()


async def _carry(number: int, target: str, writers: dict[int, asyncio.StreamWriter]) -> None:
    host, port = target.split()
    try:
        reader, writers[number] = await asyncio.open_connection(host, int(port))
    except OSError as error:
        code = max(error.errno or 0, 0) or errno.EHOSTUNREACH  # the resolver's numbers are negative
        _send(frame(number, CLOSE, b"%d" % code))
        return

    try:
        _send(frame(number, OPEN))
        with suppress(OSError):  # a reset ends it as a close does
            while data := await reader.read(PIECE_BYTES):
                _send(frame(number, DATA, data))
        _send(frame(number, CLOSE))
    finally:
        writers.pop(number).close()


async def _serve() -> None:
    orders = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(orders), sys.stdin
    )
    tasks: dict[int, asyncio.Task[None]] = {}
    writers: dict[int, asyncio.StreamWriter] = {}

    while True:
        async with asyncio.timeout(SILENCE_S):
            number, kind, size = HEADER.unpack(await orders.readexactly(HEADER.size))
            content = await orders.readexactly(size)

        if kind == OPEN:
            tasks[number] = asyncio.create_task(_carry(number, content.decode(), writers))
        elif kind == DATA and number in writers:
            writers[number].write(content)
        elif kind == CLOSE:
            tasks.pop(number).cancel()
        elif kind == BEAT:
            _send(frame(0, BEAT))


def main(keys: str) -> None:
    files = (Path(keys, name) for name in ("password", "ca.crt"))
    _send(
        f"\nagent {json.dumps({each.name: each.read_text() for each in files if each.exists()})}\n".encode()
    )
    with suppress(asyncio.IncompleteReadError, TimeoutError):  # the harness has ended
        asyncio.run(_serve())


if __name__ == "__main__":
    main(*sys.argv[1:])
