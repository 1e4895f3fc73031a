"""chaos/places/relay.py with its real program, which runs on this machine here."""

import os
import socket
import sys
from functools import partial

import pytest
import trio

from chaos.faults.processes import Refused
from chaos.places.place import python_words
from chaos.places.relay import PROGRAM, RelayLost, relaying

pytestmark = pytest.mark.slow


def command(keys):
    return [sys.executable, *python_words(PROGRAM, str(keys))]


async def test_it_carries_connections_side_by_side_and_their_ends(tmp_path):
    (tmp_path / "password").write_text("word\n")
    sent = [os.urandom(300_000) for _ in range(3)]

    async def read(stream, size):
        data = b""
        while len(data) < size and (piece := await stream.receive_some()):
            data += piece
        return data

    async def reverse(stream):
        await stream.send_all((await read(stream, len(sent[0])))[::-1])

    async def exchange(data):
        async with await relay.connect(*address) as stream:
            await stream.send_all(data)
            assert await read(stream, len(data) + 1) == data[::-1]

    async with relaying(command(tmp_path)) as relay, trio.open_nursery() as server:
        (listener,) = await server.start(partial(trio.serve_tcp, reverse, 0, host="127.0.0.1"))
        address = listener.socket.getsockname()
        async with trio.open_nursery() as clients:
            for data in sent:
                clients.start_soon(exchange, data)
        server.cancel_scope.cancel()
    assert relay.keys == {"password": "word\n"}


async def test_a_refused_connection_is_one_here_too(tmp_path):
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        async with relaying(command(tmp_path)) as relay:
            for _ in range(2):
                with pytest.raises(ConnectionRefusedError):
                    await relay.connect(*bound.getsockname())


async def test_its_end_is_not_taken_for_an_outage():
    with pytest.RaisesGroup(pytest.RaisesExc(RelayLost, match="pod is gone")):
        async with relaying(["sh", "-c", "echo 'agent {}'; echo the pod is gone >&2"]):
            await trio.sleep_forever()

    with pytest.raises(Refused, match="Forbidden"):
        async with relaying(["sh", "-c", "echo Forbidden >&2; exit 1"]):
            pass
