"""A copy that its shard has given up goes into a file, before a full sync replaces it. No I/O.

A primary that has lost its memory does not wait for an unreachable replica for ever. That replica may return
with the only copy of the data. It then follows nobody until the file is complete, however long that takes.

A member that was removed while it was away puts off its departure in the same way, because that deletes its
copy. If it restarts meanwhile, it is still a member, and learns of its removal again.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from gossip.topology import ShardView
    from node.network.background_jobs import BackgroundJobs
    from node.persistence.data_files import DataFiles
    from node.replication.local_copy import LocalCopy

log = logging.getLogger("grapevine.cluster")

RETRY_MS: Final = 5_000


class GivenUpCopy:
    """Guards the copy of one node.

    Args:
        on_saved: called when the node may follow its primary.

    Attributes:
        is_removed: the node is about to leave its cluster, and follows no primary.
    """

    def __init__(self, copy: LocalCopy, jobs: BackgroundJobs, on_saved: Callable[[], None]) -> None:
        self._copy = copy
        self._jobs = jobs
        self._on_saved = on_saved
        self._saved: tuple[str, tuple[int, int]] | None = None  # the shard and position of the last file
        self._is_saving = False
        self.is_removed = False

    def holds_back(self, shard: ShardView, files: DataFiles) -> bool:
        """Whether this node must not follow the shard's primary yet. It then begins to save, if it can."""
        copy = self._copy
        is_given_up = copy.shard_id == shard.id and shard.has_given_up(copy.position)
        return self.is_removed or (is_given_up and self.needs_file(files))

    def needs_file(self, files: DataFiles) -> bool:
        """Whether the copy may have keys that are not saved. It then begins to save, if it can."""
        copy = self._copy
        if copy.is_loading:  # the end of the loading asks again
            return True

        has_keys = copy.is_whole and copy.has_keys()
        is_saved = self._saved == (copy.shard_id, copy.position)
        if not has_keys or is_saved:
            return False

        if not self._is_saving:
            self._is_saving = self._jobs.start_own(lambda: self._save(files), urgent=True)
        return True

    async def _save(self, files: DataFiles) -> None:
        shard_id, position = self._copy.shard_id, self._copy.position
        try:
            if trouble := await files.keep_copy("-".join(map(str, position))):
                log.error(
                    "shard %s has gone on without this node's data, and this node follows no primary until it"
                    " has saved that data: %s. Free disk space, or restart it without its data files",
                    shard_id,
                    trouble,
                )
                await self._jobs.pause(RETRY_MS)
            else:
                self._saved = shard_id, position
        finally:
            self._is_saving = False

        # After a failure too: the node then asks `holds_back` again, which begins the next attempt.
        self._on_saved()
