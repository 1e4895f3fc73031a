"""Tells a terminating pod that its whole cluster is being removed, so that it waits for nobody.

An uninstall deletes the pod's service account along with the StatefulSet. The API then only refuses, as it
also does while it starts. So the pod asks DNS too, where the nodes' Service disappears.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from deploy.kubernetes.stateful_set import StatefulSet
from gossip.transport import resolve

log = logging.getLogger("grapevine.pod")

POLL_INTERVAL_S: Final = 2.0
MISSING_LOOKUPS: Final = 3
LOOKUP_PAUSE_MAX_S: Final = 300.0


class Removal:
    """Watches for the removal, on behalf of one node's pod.

    Args:
        service_name: the DNS name of the nodes' headless Service.
    """

    def __init__(self, stateful_set: StatefulSet, service_name: str) -> None:
        self._stateful_set = stateful_set
        self._service_name = service_name
        self._has_seen_service = False

    async def find_service(self) -> None:
        """Returns when DNS has resolved the Service. Until then, its absence means nothing."""
        pause_s = 1.0
        while not self._has_seen_service:
            await self._is_service_missing()
            pause_s = min(2 * pause_s, LOOKUP_PAUSE_MAX_S)
            await trio.sleep(pause_s)

    async def interrupts(
        self, work: Callable[[], Awaitable[None]], others_stop: Callable[[], bool] = lambda: True
    ) -> bool:
        """Runs `work`. Returns True if the removal has cancelled it.

        Args:
            others_stop: must confirm a StatefulSet that is deleted or scaled to zero. One that is deleted
                with `--cascade=orphan` leaves its pods running.
        """
        is_removed = False

        async def watch() -> None:
            nonlocal is_removed
            await self._wait(others_stop)
            log.info("the whole cluster is being removed")
            is_removed = True
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            await work()
            nursery.cancel_scope.cancel()
        return is_removed

    async def _wait(self, others_stop: Callable[[], bool]) -> None:
        missing_lookups = 0
        while missing_lookups < MISSING_LOOKUPS:
            await trio.sleep(POLL_INTERVAL_S)
            is_stopped = await self._stateful_set.is_stopped()
            if is_stopped and others_stop():
                return

            is_missing = is_stopped is not False and await self._is_service_missing()
            missing_lookups = missing_lookups + 1 if is_missing else 0

    async def _is_service_missing(self) -> bool:
        """Whether DNS definitely reports the Service as missing, after it has resolved at least once."""
        try:
            await resolve(self._service_name)
        except OSError as error:
            return self._has_seen_service and error.errno == socket.EAI_NONAME
        self._has_seen_service = True
        return False
