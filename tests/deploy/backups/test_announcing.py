"""Routers and replicas hear of a restore for as long as it concerns them."""

from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import trio

from client.ports import free_port
from client.resp import ErrorReply
from client.topology import Address
from deploy.backups import announcing as module
from deploy.backups.announcing import announcing
from tests.node.replication.parts import Client
from tests.support.in_process import start_scripted
from tests.support.waiting import until


class Listener:
    """A member that counts the announcements. `is_told`: a connection that has sent one is open."""

    count, is_told = 0, False

    async def start(self, nursery):
        (listener,) = await nursery.start(partial(trio.serve_tcp, self._converse, 0, host="127.0.0.1"))
        return Address(*listener.socket.getsockname())

    async def _converse(self, stream):
        reader = Client(stream)
        with suppress(trio.BrokenResourceError):
            while await reader.reply() == [b"BACKUP", b"ANNOUNCE"]:
                self.count, self.is_told = self.count + 1, True
                await stream.send_all(b"+OK\r\n")
        self.is_told = False


def line(address, primary_id="primary", failed=False):
    return SimpleNamespace(address=address, primary_id=primary_id, failed=failed)


async def test_routers_are_told_until_the_commit_and_replicas_until_the_end(nursery, monkeypatch):
    router, replica, untold, refused = Listener(), Listener(), Listener(), []
    old = await start_scripted(nursery, lambda command: refused.append(command) or ErrorReply("ERR unknown"))
    down, others = Address("127.0.0.1", free_port()), await untold.start(nursery)
    lines = [line(await replica.start(nursery)), line(others, primary_id=""), line(others, failed=True)]
    view = SimpleNamespace(routers=[down, old, await router.start(nursery)], lines=lines)
    monkeypatch.setattr(module, "observe", observe := AsyncMock(return_value=view))
    monkeypatch.setattr(module, "REPEAT_S", 0.001)
    monkeypatch.setattr(module, "ANSWER_MS", 20_000)

    async with announcing() as news:
        await news.begin(down)
        assert (router.is_told, replica.is_told, observe.call_args.kwargs) == (
            True,
            True,
            {"even_loading": True},
        )
        await until(lambda: min(router.count, replica.count) > 2)
        news.end_at_routers()
        await until(lambda: not router.is_told)
        assert replica.is_told
    await until(lambda: not replica.is_told)
    assert (untold.count, len(refused)) == (0, 1)
