"""Whether the data fits into what the manifests state, for Helm's hook and for the pods themselves."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from itertools import count
from typing import Final

import trio

from client.inspection.node_view import NodeView, observe_all
from client.inspection.slot_weights import slot_sizes
from client.text import some
from client.topology import Address
from deploy.advice.room import NodeSize, resize_shortages
from deploy.kubernetes.events import Record
from deploy.kubernetes.pod_rules import Stated
from deploy.kubernetes.stateful_set import ALLOW_EVICTION, StatefulSet

log = logging.getLogger("grapevine.pod")

PODS_AT_ONCE: Final = 8
TIMEOUT_MS: Final = 5_000
POLL_INTERVAL_S: Final = 5.0
CHECK_INTERVAL_S: Final = 60.0  # a check takes a serving node tenths of a second
REPORT_INTERVAL_S: Final = 300.0
UNKNOWN_S: Final = 40.0  # CoreDNS denies a new node's name for up to 30 s

Step = tuple[int, NodeSize]
"""The number of shards and the nodes' size after a change."""
FindShortage = Callable[[int, NodeSize], Awaitable[str]]


class TooFewAnswers(Exception):
    """The nodes that answer cannot tell whether the data fits."""


async def find_shortage(pods: str, port: int, shards: int, size: NodeSize) -> str:
    """Says which shards would lack room; '' for none. Raises TooFewAnswers.

    Args:
        pods: the nodes' host names, with {} for the ordinal.
    """
    views = await _nodes(pods, port, shards)
    primaries = [view.address for view in views if view.owned]
    slot_bytes = await slot_sizes(primaries) if shards < len(primaries) else []
    found = resize_shortages(views, shards, size, slot_bytes)
    return some(found) if found else ""


async def _nodes(pods: str, port: int, shards: int) -> list[NodeView]:
    """The nodes that answer, by ordinal. Raises TooFewAnswers.

    If no shard is removed, those that answer stand for all: the step may be the repair of the others.
    """
    views: list[NodeView] = []
    reasons: list[str] = []
    for first in count(0, PODS_AT_ONCE):
        addresses = [Address(pods.format(first + each), port) for each in range(PODS_AT_ONCE)]
        seen = (await observe_all(addresses, TIMEOUT_MS)).values()
        reasons += [each for each in seen if isinstance(each, str)]
        if not (answered := [each for each in seen if isinstance(each, NodeView)]):
            break
        views += answered
    owners = {line.id for view in views for line in view.lines if line.slots}
    is_enough = shards >= len(owners) or owners <= {view.id for view in views}
    if not views or not is_enough:
        raise TooFewAnswers(reasons[0])
    return views


class EvictionHold:
    """Announces a step that would evict data, and holds it back: kubectl and Argo CD run no check before it.

    Kubernetes kills a terminating pod in the end, with all its slots. So the step goes on after half of the
    grace period, and at once in a pod that may not read its StatefulSet.
    """

    def __init__(self, stateful_set: StatefulSet, find: FindShortage, record: Record) -> None:
        self._stateful_set, self._find, self._record = stateful_set, find, record

    async def wait(self, stated: Stated, step_of: Callable[[Stated], Step | None]) -> Stated:
        """Returns what is stated when the step fits, is accepted or is taken back, or the time is up.

        Args:
            step_of: returns None if what is stated takes no room away.
        """
        began_s = report_s = check_s = trio.current_time()
        end_s, shortage = began_s + self._stateful_set.grace_s / 2, ""
        checked: Step | None = None
        while step := step_of(stated):
            try:
                if step != checked or trio.current_time() >= check_s:
                    if not (shortage := await self._find(*step)):
                        break
                    checked, check_s = step, trio.current_time() + CHECK_INTERVAL_S
            except TooFewAnswers as error:
                log.info("cannot tell whether the data fits: %s", error)
            now_s = trio.current_time()
            if stated.allows_eviction or now_s >= (end_s if shortage else min(end_s, began_s + UNKNOWN_S)):
                if shortage:
                    self._report(f"Goes on, and evicts or refuses keys: {shortage}")
                break
            if shortage and now_s >= report_s:
                report_s = now_s + REPORT_INTERVAL_S
                self._report(
                    f"Holds the change back for {end_s - now_s:.0f} s: {shortage}. Undo it, or accept the"
                    f" loss: kubectl annotate statefulset/{self._stateful_set.name} {ALLOW_EVICTION}=true"
                )
            await trio.sleep(POLL_INTERVAL_S)
            again = await self._stateful_set.stated(POLL_INTERVAL_S)
            if again.pods is not None and (again.shape is not None or stated.shape is None):
                stated = again
            elif self._stateful_set.is_denied:  # as after an uninstall
                return again
        return stated

    def _report(self, text: str) -> None:
        log.warning("%s", text)
        self._record("DataDoesNotFit", text)
