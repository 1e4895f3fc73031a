"""Makes an outage look like that of a Redis, whose clients wait or lose their connection.

Libraries know both, and reconnect. An error that Redis does not have ends their workers.

    a primary stalls     its clients wait, for any length of time
    no node serves       its clients are closed after `router-timeout-ms`
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from client.resp import encode_command
from node.cluster.time_limits import DIAL_S
from node.engine.proxy.memcached_client import MemcachedClient
from node.engine.requests.phrases import ErrorCause
from node.network.boundary import boundary
from router.proxy.slot_map import is_application
from router.proxy.slot_owners import SlotOwners
from router.relay_sockets import dial
from router.time_limits import STALL_S

if TYPE_CHECKING:
    from client.topology import Address
    from node.config.config import Config
    from node.engine.proxy.forwarding import Client


class Outages:
    """Knows which primaries stall, and which clients are closed in place of an error."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._routes = SlotOwners()
        self._changed = trio.Event()
        self._probes: dict[Address, trio.CancelScope] = {}  # of the primaries that gossip does not hear
        self._stalled: set[Address] = set()

    def closes(self, client: Client, reply: bytes) -> bool:
        """Whether the client is to be closed in place of this encoded reply.

        Tools and cluster clients understand the error, and memcached has SERVER_ERROR for it. A library
        whose pipeline has an answered write would resend that after a close.
        """
        is_outage = reply.startswith(b"-CLUSTERDOWN ") or ErrorCause.NODE_SILENT.explains(reply)
        if not is_outage or isinstance(client, MemcachedClient):
            return False
        uses_other_shards = client.home < 0 and self._serves_in_part
        return is_application(client) and not (uses_other_shards or client.would_repeat_write)

    @property
    def _serves_in_part(self) -> bool:
        """Whether the owner wants the other shards' keys served. A close would stop those requests too."""
        return len(self._routes.owners) > 1 and not self._config.flag("cluster-require-full-coverage")

    def stalled(self) -> list[str]:
        """The addresses of the primaries for which requests wait without a timeout."""
        return list(map(str, self._stalled)) if self._stalled and not self._serves_in_part else []

    @property
    def are_all_stalled(self) -> bool:
        """Whether every primary stalls. The router then hears no voters, but is not cut off."""
        return bool(self._stalled) and self._stalled.issuperset(self._routes.owners)

    def apply_routes(self, routes: SlotOwners) -> None:
        """Adopts a new slot map. The first one can come from the state file, before `run`."""
        self._routes = routes
        self._changed.set()
        for address in self._probes.keys() - routes.unheard:
            self._probes.pop(address).cancel()
            self._stalled.discard(address)

    async def run(self) -> None:
        """Probes the primaries that gossip does not hear, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                self._changed = trio.Event()
                for address in self._routes.unheard - self._probes.keys():
                    self._probes[address] = trio.CancelScope()
                    nursery.start_soon(self._probe, address, self._probes[address])
                await self._changed.wait()

    async def _probe(self, address: Address, scope: trio.CancelScope) -> None:
        """The kernel of a stalled process takes a connection, and keeps it open without a reply."""
        with scope, boundary(f"the probe of {address}"):
            while True:
                if (sock := await dial(address.host, address.port, DIAL_S)) is not None:
                    with trio.socket.from_stdlib_socket(sock) as probe:
                        await self._await_reply(address, probe)
                await trio.sleep(STALL_S)

    async def _await_reply(self, address: Address, probe: trio.socket.SocketType) -> None:
        """Any reply counts, also an error or the refusal of a TLS port. Keepalive notices a lost machine."""
        try:
            await probe.send(encode_command("PING"))
        except OSError:  # the process has just ended
            return

        with trio.move_on_after(STALL_S):
            await trio.lowlevel.wait_readable(probe)
            return

        self._stalled.add(address)
        await trio.lowlevel.wait_readable(probe)
        self._stalled.discard(address)
