"""Data tiering. See tier.pyx."""

from typing import final, type_check_only

from node.engine.data.keyspace import Keyspace
from node.engine.requests.engine import Engine
from node.engine.tiering.disk import Disk

@type_check_only
class ValueLog:
    def set_encrypted(self, encrypted: bool) -> None:
        """Whether new records are encrypted.

        Raises:
            OSError: there is no OpenSSL.
        """

@final
class Tier:
    """Keeps an engine's cold values on disk, from now on.

    Args:
        limit_bytes: the most that the file may take.

    Attributes:
        has_damaged_copy: this replica has met a damaged value, and needs a full sync. The caller resets it.
        problem: why the disk counts as failed; empty if it works.
        is_full: the disk takes no more values.
        stored_bytes: in the records of cold values.
        capacity_bytes: the most that these may take. Compaction needs the rest of the file.
    """

    log: ValueLog
    has_damaged_copy: bool
    problem: str
    is_file_system_full: bool
    is_full: bool
    stored_bytes: int
    capacity_bytes: int
    def __init__(self, engine: Engine, disk: Disk, limit_bytes: int) -> None: ...
    def attach(self, keyspace: Keyspace) -> None:
        """Makes a staging keyspace put each value that it loads on this disk."""

    def set_limit(self, limit_bytes: int) -> None: ...
    def set_moves_all(self, moves_all: bool) -> None:
        """Moves every value to disk before each command. For tests."""

    def work_some(self) -> bool:
        """Does a slice of background work, and handles timeouts. True: call again."""

    def may_pin(self, wanted_bytes: int, pinned_bytes: int) -> bool | None: ...
    def values_unpinned(self) -> None: ...
    def cold_bytes(self, keyspace: Keyspace, database: int, slot: int) -> int:
        """The bytes of one slot's values on disk. It visits every key of the slot."""

    def statistics(self) -> dict[str, int]: ...
    def reset_statistics(self) -> None: ...
