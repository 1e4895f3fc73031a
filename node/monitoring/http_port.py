"""Opens `http-port`. The HTTP server and the metrics are imported only if that port is set."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

import trio

from node.config.config import StartError
from node.network.client_networks import ClientNetworks
from node.network.listeners import addresses_to_bind

if TYPE_CHECKING:
    from node.context import ProcessContext
    from node.monitoring.http import Page


async def serve_pages(
    process: ProcessContext,
    more: Mapping[str, Page] | None = None,
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serves `http-port`, if it is set, until cancelled. Reports that it has started once the port is open.

    Args:
        more: pages in addition to the standard ones.

    Raises:
        StartError: it cannot be bound.
    """
    port = process.config.integer("http-port")
    if not port:
        task_status.started()
        return
    # Imported here, so that a process without an HTTP port does not load h11 and the metrics.
    from node.monitoring.http import serve_http  # noqa: PLC0415
    from node.monitoring.metrics import pages  # noqa: PLC0415

    async with trio.open_nursery() as nursery:
        try:
            shown = {**pages(process), **(more or {})}
            networks = ClientNetworks(process.config, parameter="http-allow")
            addresses = addresses_to_bind(process.config)
            await nursery.start(serve_http, shown, addresses, port, networks.admits_host)
        except OSError as error:
            raise StartError(f"http-port {port}: {error.strerror or error}") from error
        task_status.started()
