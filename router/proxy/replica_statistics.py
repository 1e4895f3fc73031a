"""The replicas' part of the proxy's CONFIG RESETSTAT. A failover would otherwise bring old counts back."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from client.connection import NoAnswer
from client.resp import ErrorReply
from node.network.endpoints import member_address
from node.network.member_pool import MemberPool
from router.proxy.retries import gather

if TYPE_CHECKING:
    from client.topology import Address
    from node.context import ProcessContext

REPLY_MS: Final = 500

log = logging.getLogger("grapevine.router")


async def reset_replicas(router: ProcessContext) -> None:
    """Uses the members' login, so call it once the primaries have accepted the client's request."""
    assert router.cluster is not None
    topology = router.cluster.topology
    replicas = [each for shard_id in topology.shards for each in topology.replicas_of(shard_id)]

    pool = MemberPool(router.config, 1)
    try:
        await gather([partial(_reset, pool, member_address(each)) for each in replicas if each.usable])
    finally:
        pool.keep(())


async def _reset(pool: MemberPool, address: Address) -> None:
    """The client's request has succeeded, whatever a replica says."""
    try:
        reply = await pool.ask(address, b"CONFIG", b"RESETSTAT", timeout_ms=REPLY_MS)
    except NoAnswer as error:
        log.warning("CONFIG RESETSTAT may not have reached the replica %s: %s", address, error)
        return
    if isinstance(reply, ErrorReply):
        log.warning("the replica %s refuses CONFIG RESETSTAT: %s", address, reply.text)
