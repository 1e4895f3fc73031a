"""Serves the console of a cluster to this machine only, when no router serves it."""

import signal
from collections.abc import Callable

import trio

from client.ports import LOCAL_HOST
from client.topology import Address
from console.pages import Console
from node.lifecycle.daemon import log_to_stderr
from node.monitoring.http import serve_http


async def serve_here(member: Address, announce: Callable[[Address], None]) -> None:
    """Serves at a free port until SIGINT or SIGTERM. `announce` gets that address."""
    log_to_stderr()  # for the audit lines
    console = Console([member])
    async with trio.open_nursery() as nursery:
        await nursery.start(console.run)
        port = await nursery.start(serve_http, console.pages(), [LOCAL_HOST], 0)
        announce(Address(LOCAL_HOST, port))
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            await anext(signals)
        nursery.cancel_scope.cancel("stopped")
