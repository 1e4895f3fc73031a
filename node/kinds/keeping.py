"""Whether a primary's writes so far would survive a failover and a restart."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.engine.requests.reply import CommandError
from node.slots.saved_first import until_saved

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole
    from node.context import NodeContext

ASK_EVERY_MS: Final = 50


def replicas_have(role: ShardRole, offset: int) -> bool:
    """Whether each replica that could be promoted has the stream up to `offset`."""
    shard, feeder = role.election.shard, role.replication.feeder
    replicas = (member for member in shard.in_sync if member != role.id)
    return all(feeder.is_drained(offset, member, on_disk=shard.synced) for member in replicas)


class Keeping:
    """Hurries the present data to the replicas and to the file that a restart would load.

    An older snapshot file has the keys in a place that the layout no longer names. A crash would then cost
    the whole database, and not only its last writes.
    """

    def __init__(self, node: NodeContext, role: ShardRole) -> None:
        self._files, self._role = node.persistence, role
        self._offset = node.engine.effects.offset
        self._has_log = node.config.flag("appendonly")
        role.replication.feeder.ask_offsets()
        if not self._has_log:
            self._files.save_anew()

    def pending(self) -> str:
        """What is still missing; '' if nothing is."""
        if not (self._files.log.flush(self._offset) and self._files.holds(self._offset)):
            return "it is writing its AOF"
        if not self._has_log and self._files.is_save_due:
            return "it is saving a snapshot"
        return self.pending_at_replicas()

    def pending_at_replicas(self) -> str:
        """Like `pending`, without this node's files."""
        return "" if replicas_have(self._role, self._offset) else "its replicas are catching up"


class ShardSave:
    """Has a primary and its in-sync replicas bring their files up to the present, all at the same time.

    After a power cut, a replica leads with its own files if its primary boots late.
    """

    def __init__(self, role: ShardRole) -> None:
        self._role, self._offset = role, role.engine.effects.offset
        self._saved_by: set[str] = set()
        self._failure = ""
        self._is_asking = self._is_closed = False

    def pending(self) -> str:
        """What is still missing; '' if nothing is. Raises CommandError if a replica cannot be asked."""
        if self._failure:
            raise CommandError(f"ERR {self._failure}")
        if self._members() <= self._saved_by:
            return ""
        if not self._is_asking:
            self._is_asking = self._role.background_jobs.start_own(self._ask)
        return "its shard is writing the copy to disk"

    def close(self) -> None:
        """Ends the questions. Snapshots that have begun go on."""
        self._is_closed = True

    def _members(self) -> set[str]:
        return {self._role.id, *self._role.election.shard.in_sync}

    async def _ask(self) -> None:
        try:
            await until_saved(self._role, self._role.id, self._offset, self._pause)
            self._saved_by = self._members()
        except (OSError, CommandError) as error:
            self._failure = str(error)
        finally:
            self._is_asking = False

    async def _pause(self) -> None:
        await self._role.background_jobs.pause(ASK_EVERY_MS)
        if self._is_closed:
            raise OSError("the change has ended")
