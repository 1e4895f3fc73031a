"""The last stage of a change of kind, which needs no tool: each primary deletes the surplus keys.

The primary of slot 0 ends the change when all have done so. A primary's successor begins again.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import trio

from gossip.register import ChangeRefused, NoMajority
from gossip.settings_register import SETTINGS_REGISTER, Settings
from node.context import leads_stream
from node.engine.commands.places import delete_some, flush_place
from node.kinds.change import KindChange, Step, change_in
from node.kinds.copying import AHEAD_BYTES, ShardCopy
from node.kinds.keeping import Keeping, replicas_have

if TYPE_CHECKING:
    from node.cluster.settings import ClusterSettings
    from node.cluster.shard_role import ShardRole
    from node.context import NodeContext
    from node.engine.data.database_layout import Place

log = logging.getLogger("grapevine.cluster")

POLL_S: Final = 0.05
WALK_STEPS: Final = 256  # about a ms


class KindChanges:
    """A node's state in the present change. Start `run` as a task.

    Attributes:
        copy: this primary's part while the change is undecided.
    """

    def __init__(self, node: NodeContext, role: ShardRole, settings: ClusterSettings) -> None:
        self._node, self._role, self._settings = node, role, settings
        self.copy: ShardCopy | None = None
        self._confirmed = "", 0  # a change that was under way in this epoch of our shard
        self._cleared: KindChange | None = None
        self._applied = trio.Event()
        settings.on_applied, settings.pending_for = self._on_applied, self._pending

    def _on_applied(self) -> None:
        change = self._settings.kind_change
        if self.copy is not None and (not change or change.surplus or change.name != self.copy.change.name):
            self._confirmed = self.copy.change.name, self.copy.epoch
            self.copy.close()
            self.copy = None
        catalog = self._node.namespaces.catalog
        catalog.install(catalog.changes)  # the reserved database may be another one
        self._node.engine.review_waiters()
        self._applied.set()

    def _pending(self, change: KindChange | None) -> str:
        is_due = change is not None and change.surplus is not None and change != self._cleared
        return "it is deleting the surplus keys" if is_due else ""

    async def run(self) -> None:
        """Clears up after each change, until cancelled."""
        while True:
            change = self._settings.kind_change
            if change is None or change.surplus is None:
                self._applied = trio.Event()
                await self._applied.wait()
                continue
            while self._settings.kind_change == change:
                try:
                    await self._advance(change, change.surplus)
                except (ChangeRefused, NoMajority) as error:
                    log.info("the change of database %d has not ended yet: %s", change.target.number, error)
                await trio.sleep(POLL_S)
            if self._node.is_replica:
                self._node.persistence.save_anew()

    async def _advance(self, change: KindChange, surplus: Place) -> None:
        role = self._role
        if not leads_stream(self._node.engine) or not role.topology.ranges_of(role.election.shard.id):
            return
        if self._cleared != change:
            await self._clear(change, surplus)
        is_first = role.topology.slot_owner(0) == role.election.shard.id
        if is_first and not await self._settings.pending(only_primaries=True):
            await self._settings.step_kind(change, Step.END)

    async def _confirm(self, change: KindChange, epoch: int) -> None:
        """Our settings may be old, and a later change may have made the surplus the only copy.

        That cannot be if we have led the shard since we copied, because no change ends without its primaries.
        """
        if self._confirmed != (change.name, epoch):
            decided = await self._role.service.propose(SETTINGS_REGISTER, lambda data: data)
            if change_in(Settings.from_data(decided)) != change:
                raise ChangeRefused("the settings have changed")
            self._confirmed = change.name, epoch

    async def _clear(self, change: KindChange, surplus: Place) -> None:
        """Raises ChangeRefused if this node may not go on."""
        engine, role = self._node.engine, self._role
        epoch = role.election.shard.epoch
        await self._confirm(change, epoch)

        def check() -> None:
            if change != self._settings.kind_change or role.election.shard.epoch != epoch:
                raise ChangeRefused("the settings or the shard's primary have changed")
            if not leads_stream(engine) or engine.database_layout.is_whole(surplus.number) == surplus.whole:
                raise ChangeRefused("this node cannot delete the surplus keys just now")

        check()
        if not self._flush(surplus):
            await self._delete_key_by_key(surplus, check)

        keeping, files = Keeping(self._node, role), self._node.persistence
        # A failing disk must not hold up the end: backups and slot moves, which rescue the keys, wait for it.
        while keeping.pending_at_replicas() if files.keeping_failure else keeping.pending():
            await trio.sleep(POLL_S)
            check()
        self._cleared = change
        log.info("the %s copy of database %d is deleted", surplus.kind, surplus.number)

    def _flush(self, surplus: Place) -> bool:
        """Returns False, and deletes nothing, if that would hold the thread or cut off a reader."""
        engine, flushes = self._node.engine, self._role.replication.feeder.flushes
        offset = engine.effects.offset
        if not (flushes.are_understood and flush_place(engine, surplus)):
            return False

        if engine.effects.offset != offset:
            flushes.note_replicated()
        return True

    async def _delete_key_by_key(self, surplus: Place, check: Callable[[], None]) -> None:
        engine, role = self._node.engine, self._role
        cursor = None
        while cursor != 0:
            has_room = replicas_have(role, engine.effects.offset - AHEAD_BYTES)
            if has_room:
                cursor = delete_some(engine, surplus, cursor or 0, WALK_STEPS)
            role.replication.feeder.ask_offsets()
            await trio.sleep(0 if has_room else POLL_S)
            check()
