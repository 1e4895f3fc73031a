"""A router beside the launcher's, as on a second machine."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from chaos.launching import ServerProcess
from chaos.lifecycle.region import APP, Region
from client.topology import Address
from deploy.processes import ProcessKey, command_line

PORTS_BELOW: Final = 10  # the distance from the first router's port


@asynccontextmanager
async def second_router(region: Region, first: ProcessKey) -> AsyncIterator[int]:
    """Runs a router with the settings of `first`, and yields its proxy port. The cluster then forgets it."""
    address = Address(region.router.host, region.router.port - PORTS_BELOW)
    proxy_port, directory = address.port - 1, region.directory / "second-router"
    own = [
        f"--port={address.port}",
        f"--dir={directory}",
        f"--join={region.nodes[0].address}",
        f"--set=tls-port={address.port}",
        f"--set=router-proxy-port={proxy_port}",
        *(f"--set={name}=0" for name in ("memcached-port", "memcached-tls-port", "http-port")),
    ]
    directory.mkdir()
    words, log = [*command_line(first.pid), *own], region.directory / "second-router.log"
    with ServerProcess("the second router", words, log) as process:
        await region.until_admitted(address, APP)
        connection = await region.connect(address)
        member_id = await connection.request("CLUSTER", "MYID")
        connection.abandon()
        assert isinstance(member_id, bytes), member_id
        region.other_routers.append(address)
        await region.healthy()
        yield proxy_port
        region.other_routers.remove(address)
        await trio.to_thread.run_sync(process.stop)
    await region.send_to(region.nodes[:1], "CLUSTER", "FORGET", member_id)
    shutil.rmtree(directory)
