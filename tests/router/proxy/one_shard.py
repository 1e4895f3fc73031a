"""A real router in front of one server."""

from __future__ import annotations

import random
from contextlib import asynccontextmanager

import trio

from client.ports import free_port
from client.topology import Address
from gossip.config import GossipConfig
from gossip.service import SelfMeta, Service
from gossip.topology import SLOTS_REGISTER, ShardView, shard_register
from router.server import build_parser, make_router
from tests.support.waiting import until


@asynccontextmanager
async def proxy_for(node, directory):
    """A real router that takes the server at `node` for the owner of all slots."""
    member = Service(
        GossipConfig(), SelfMeta(node.host, node.port, shard_id="s"), directory / "m", random.Random(1)
    )
    port = free_port()
    options = [
        "--port",
        str(port),
        "--join",
        str(node),
        "--dir",
        str(directory / "r"),
        "--set",
        "router-mode=proxy",
    ]
    router = make_router(build_parser().parse_args(options))
    async with trio.open_nursery() as nursery:
        await nursery.start(member.run)
        await member.propose(
            shard_register("s"), lambda _: ShardView("s", member.id, (member.id,), 1).to_data()
        )
        await member.propose(SLOTS_REGISTER, lambda _: ((0, 16383, "s"),))
        await nursery.start(router.run)
        await until(lambda: router.service.topology.slots_assigned() == 16384)
        yield router, Address("127.0.0.1", port)
        nursery.cancel_scope.cancel()
        router.pump.close_all()
