"""Messages for which maxmemory-clients has no room."""

import pytest
import trio

from tests.node.replication.parts import Client
from tests.support.in_process import call, start_node

pytestmark = pytest.mark.slow


async def test_a_client_is_closed_if_its_invalidation_does_not_fit(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path, "maxmemory-clients=1mb")
    async with (
        await trio.open_tcp_stream(address.host, address.port) as tracking,
        await trio.open_tcp_stream(address.host, address.port) as listening,
    ):
        tracker, listener = Client(tracking), Client(listening)
        number = b"%d" % await listener(b"CLIENT", b"ID")
        await listener(b"SUBSCRIBE", b"__redis__:invalidate")
        assert await tracker(b"CLIENT", b"TRACKING", b"ON", b"BCAST", b"REDIRECT", number) == b"OK"
        # A script makes the long name, because no request could carry it.
        assert await call(address, "EVAL return(redis.call('INCR',string.rep('k',2^21))) 0") == 1
        with trio.fail_after(60):
            assert "exceed maxmemory-clients" in str(await listener.reply())
            with pytest.raises(trio.BrokenResourceError):
                await listener.reply()
