"""Routers and replicas hear of a restore for as long as it concerns them."""

from contextlib import closing, suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import trio

from client.ports import free_port
from client.topology import Address
from deploy.backups import announcing as module
from deploy.backups.announcing import Announcement
from tests.node.replication.parts import Client
from tests.support.waiting import until


class Listener:
    """A member that is told while a connection that has sent an announcement is open."""

    _announcers = 0

    @property
    def is_told(self):
        return self._announcers > 0

    async def start(self, nursery):
        (listener,) = await nursery.start(partial(trio.serve_tcp, self._converse, 0, host="127.0.0.1"))
        return Address(*listener.socket.getsockname())

    async def _converse(self, stream):
        reader = Client(stream)
        assert await reader.reply() == [b"BACKUP", b"ANNOUNCE"]
        self._announcers += 1
        await stream.send_all(b"+OK\r\n")
        with suppress(trio.BrokenResourceError):
            await stream.receive_some()
        self._announcers -= 1


def line(address, primary_id="primary", failed=False):
    return SimpleNamespace(address=address, primary_id=primary_id, failed=failed)


async def test_routers_are_told_until_the_commit_and_replicas_until_the_end(nursery, monkeypatch):
    router, replica, untold = Listener(), Listener(), Listener()
    down, others = Address("127.0.0.1", free_port()), await untold.start(nursery)
    lines = [line(await replica.start(nursery)), line(others, primary_id=""), line(others, failed=True)]
    view = SimpleNamespace(routers=[down, await router.start(nursery)], lines=lines)
    monkeypatch.setattr(module, "observe", observe := AsyncMock(return_value=view))
    monkeypatch.setattr(module, "ANSWER_MS", 20_000)

    with closing(Announcement()) as news:
        await news.begin(down)
        assert (router.is_told, replica.is_told, untold.is_told) == (True, True, False)
        assert observe.call_args.kwargs == {"even_loading": True}
        news.end_at_routers()
        await until(lambda: not router.is_told)
        assert replica.is_told
        await news.begin(down)
    await until(lambda: not (router.is_told or replica.is_told))


async def test_a_member_that_hangs_delays_the_restore_only_briefly(autojump_clock, monkeypatch):
    async def hang(_address):
        await trio.sleep_forever()

    view = SimpleNamespace(routers=["router"], lines=[])
    monkeypatch.setattr(module, "observe", AsyncMock(return_value=view))
    monkeypatch.setattr(module.Connection, "open", hang)
    await Announcement().begin(None)
    assert autojump_clock.current_time() == module.ANSWER_MS / 1000
