"""Removes MIGRATING marks whose move has ended since they were stored.

An old snapshot, or a lagging replica, can have the mark of a move that was called off later. Its node would
answer ASK, the target would answer MOVED, and no client could create a key in that slot. So a new primary
asks the target about each mark that it has not set itself.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from node.engine.requests.reply import CommandError
from node.network.member_requests import ask_member
from node.slot_databases import slot_size
from node.slots.shard_ids import shard_id_of
from node.slots.slot_host import SlotHost
from node.slots.slot_register import await_owners

log = logging.getLogger("grapevine.cluster")

ASK_MS: Final = 1_000  # plus 1 ms for each slot
RETRY_INTERVAL_MS: Final = 500


def imports_slot(node: SlotHost, slot: int) -> bool:
    """The target's answer: whether it has, or expects, keys of the slot.

    Raises:
        CommandError: TRYAGAIN, if this node cannot speak for its shard.
    """
    if not (node.election.leads and node.has_lease) or node.copy.is_loading:
        raise CommandError("TRYAGAIN this node does not serve its shard")
    return slot in node.routes.importing or slot_size(node.engine.keyspace, slot) > 0


class InheritedMarks:
    """
    Attributes:
        slots: those with a MIGRATING mark from a file or a former primary, until the target has answered.
    """

    def __init__(self, node: SlotHost, remove_mark: Callable[[int], None]) -> None:
        self.slots: set[int] = set()
        self._node, self._remove_mark = node, remove_mark
        self._is_asking = False

    def check(self) -> None:
        """Starts to ask the targets. A primary calls it once its data is loaded."""
        if self.slots and not self._is_asking:
            self._is_asking = self._node.background_jobs.start_own(self._ask_all, urgent=True)

    async def _ask_all(self) -> None:
        node = self._node
        while node.election.leads and self.slots:
            self.slots &= node.routes.migrating.keys()
            targets = {slot: node.routes.migrating[slot] for slot in sorted(self.slots)}
            ended: list[int] = []
            for target in dict.fromkeys(targets.values()):
                slots = [slot for slot in targets if targets[slot] == target]
                await node.background_jobs.within(ASK_MS + len(slots), self._ask(target, slots, ended))
            if ended:
                await self._unmark(ended)
            if self.slots:
                await node.background_jobs.pause(RETRY_INTERVAL_MS)
        self._is_asking = False

    async def _ask(self, target: str, slots: list[int], ended: list[int]) -> None:
        topology = self._node.topology
        primary = topology.primary_of(shard_id_of(topology, target))
        if primary is None:
            return
        questions: list[tuple[bytes, ...]] = [
            (b"CLUSTER", b"SYNCSLOTS", b"IMPORTS", b"%d" % slot) for slot in slots
        ]
        try:
            replies = await ask_member(self._node, primary.id, questions)
        except OSError as error:
            log.debug("member %s did not say which slots it imports: %s", primary.id, error)
            return
        for slot, reply in zip(slots, replies, strict=False):
            if reply == b":0":
                ended.append(slot)
            elif not reply.startswith((b"-TRYAGAIN", b"-LOADING", b"-BUSY")):
                self.slots.discard(slot)  # the move goes on

    async def _unmark(self, slots: list[int]) -> None:
        node = self._node
        # The move may also have ended because the slot is the target's, and our slot map is behind.
        owners = await await_owners(node, lambda: node.election.leads)
        if owners is None:
            return
        for slot in slots:
            if slot in self.slots and owners[slot] == node.election.shard.id:
                log.info("slot %d is no longer migrating: its target does not import it", slot)
                try:
                    self._remove_mark(slot)
                except CommandError as error:
                    log.info("cannot remove the mark of slot %d yet: %s", slot, error)
                    continue
            self.slots.discard(slot)
