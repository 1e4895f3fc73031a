"""Tells systemd when the whole cluster is ready, and when it stops (`Type=notify`)."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from deploy.local.companion import Companion
from deploy.local.life import Stage
from node.lifecycle.supervisor import READY, STOPPING, notify

if TYPE_CHECKING:
    from deploy.local.last_save import LastSave
    from deploy.local.launched import Launched


class ServiceManager(Companion):
    """Create it before any process: one that inherited the socket would report only its own readiness."""

    def __init__(self) -> None:
        self._socket_path = os.environ.pop("NOTIFY_SOCKET", "")

    async def run(self, cluster: Launched) -> None:
        if not self._socket_path:
            return

        await cluster.wait_for(lambda stage: stage is Stage.SERVING)  # also after a stop that is called off
        notify(self._socket_path, READY)

    async def after_nodes_end(self, cluster: Launched, last_save: LastSave) -> None:
        """Until now the stop could be called off, and systemd would still wait for it."""
        del cluster, last_save
        if self._socket_path:
            notify(self._socket_path, STOPPING)
