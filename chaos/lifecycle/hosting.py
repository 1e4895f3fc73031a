"""Sets a region up for the application, as its operator would, and runs it during an event."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from importlib.util import find_spec
from typing import Final

import trio

from chaos.lifecycle.application.terms import PAGES, PREFIX, Harm, Server
from chaos.lifecycle.kinds import DATABASES
from chaos.lifecycle.model import Words
from chaos.lifecycle.region import Region
from client.login import Login
from deploy.local.access.password import read_password
from deploy.local.access.tls_files import ca_file
lazy from chaos.lifecycle.application.run import Application

QUEUE_DATABASE: Final = DATABASES  # the first whole one
QUEUE_TAG: Final = b"{db%d}:" % QUEUE_DATABASE
STORED_PREFIXES: Final = (PREFIX.encode(), QUEUE_TAG + PREFIX.encode())
PAGES_NAMESPACE: Final = "pages"
NAMESPACES: Final[dict[str, Words]] = {
    "queue": ("DB", QUEUE_DATABASE, "EVICT", "no"),
    PAGES_NAMESPACE: ("PREFIX", PAGES, "MAXMEMORY", "40kb"),  # keeps the cache full on up to four shards
}
NEIGHBOUR: Final = ("neighbour", "password-of-neighbour")


def has_redis_py() -> bool:
    """The application needs it, and Grapevine itself does not."""
    return find_spec("redis") is not None


async def _add_neighbour(region: Region) -> None:
    """Returns when every member knows the neighbours' user."""
    name, password = NEIGHBOUR
    if not await region.call(region.nodes[0], "ACL", "GETUSER", name):
        await region.send_to(
            region.nodes[:1], "ACL", "SETUSER", name, "on", f">{password}", "~*", "&*", "+@all"
        )
    for address in (region.router, *region.other_routers, *(each.address for each in region.nodes)):
        await region.until_admitted(address, Login(name, password))


@asynccontextmanager
async def application(
    region: Region, harm: Harm | None, seed: int, *, second_port: int = 0
) -> AsyncIterator[None]:
    """The application works during the block, and until the cluster is healthy again.

    Args:
        harm: what the block may cost it. With None, it does not run.
        second_port: the proxy port of another router.
    Raises:
        Failure: a promise to it is broken.
    """
    port = region.record.proxy_port
    if harm is None or not port or not has_redis_py():
        yield
        return
    defined = await region.call(region.nodes[0], "NAMESPACE", "LIST")
    for name, options in NAMESPACES.items():
        if name.encode() not in defined:
            await region.send_to(region.nodes[:1], "NAMESPACE", "SET", name, *options)
    await _add_neighbour(region)
    password, ca = read_password(region.directory), str(ca_file(region.directory))
    server = Server(
        region.router.host,
        port,
        password,
        ca,
        queue_database=QUEUE_DATABASE,
        second_port=second_port,
        users=(NEIGHBOUR,),
    )
    with Application(server, harm, seed, has_neighbours=True) as running:
        await trio.to_thread.run_sync(running.start)
        yield
        await region.healthy()
        counts = await trio.to_thread.run_sync(running.finish)
    os.write(1, f"    the application: {counts}\n".encode())
