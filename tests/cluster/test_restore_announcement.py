"""The announcement of a restore lasts as long as the restore."""

from contextlib import closing

import pytest
import trio

from client.call import call, connect
from client.connection import ConnectionLost
from client.resp import ErrorReply
from client.topology import Address
from deploy.backups.announcing import Announcement
from tests.cluster.local import grapevine
from tests.cluster.owned_drop_in import DropIn
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture
def server(tmp_path):
    made = DropIn(tmp_path)
    yield made
    grapevine("down", "--force", "--dir", str(made.home))


def test_the_idle_timeout_does_not_end_it(server):
    server.up("timeout 1", options=("--replicas", "0"))

    async def is_loading():
        reply = await call(Address("127.0.0.1", server.port), "PING")
        return isinstance(reply, ErrorReply) and reply.code == "LOADING"

    async def restore_slowly():
        with closing(Announcement()) as news:
            await news.begin(Address("127.0.0.1", server.ports[0]))
            await trio.sleep(4)
            assert await is_loading()

            news.end_at_routers()
            await trio.to_thread.run_sync(wait_until, lambda: not trio.run(is_loading))

    trio.run(restore_slowly)


def test_the_idle_timeout_does_not_end_a_restore_that_waits_for_other_shards(server):
    server.up("timeout 1", options=("--replicas", "0"))

    async def wait_in_a_restore():
        node = Address("127.0.0.1", server.ports[0])
        async with connect(node) as restoring, connect(node) as idle:
            assert not isinstance(await restoring.request("BACKUP", "RESTORE"), ErrorReply)
            await trio.sleep(3)
            with pytest.raises(ConnectionLost):
                await idle.request("PING")
            assert not isinstance(await restoring.request("BACKUP", "COMMIT"), ErrorReply)

    trio.run(wait_in_a_restore)
