"""The polls of a cluster with more processes than one batch."""

from contextlib import suppress
from functools import partial

import trio

from client.inspection.node_view import NodeView
from client.topology import Address
from deploy.local.forming import POLLS_AT_ONCE, _poll, _refuses_login


async def refuse_login(stream: trio.SocketStream) -> None:
    with suppress(trio.BrokenResourceError):
        async for requests in stream:
            await stream.send_all(b"-NOAUTH Authentication required.\r\n" * requests.count(b"*"))


async def test_a_refused_login_does_not_end_a_poll() -> None:
    """The launcher names the password as the cause only if all processes refuse it."""
    async with trio.open_nursery() as nursery:
        addresses = []
        for _ in range(POLLS_AT_ONCE + 1):
            [listener] = await nursery.start(partial(trio.serve_tcp, refuse_login, 0, host="127.0.0.1"))
            addresses.append(Address(*listener.socket.getsockname()))

        unasked: dict[Address, NodeView | str] = dict.fromkeys(addresses, "no answer")
        seen = await _poll(addresses, unasked, 10_000)
        nursery.cancel_scope.cancel()

    assert [_refuses_login(seen[each]) for each in addresses] == [True] * len(addresses)
