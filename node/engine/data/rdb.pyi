from collections.abc import Buffer, Callable, Iterable, Mapping, Sequence
from types import TracebackType
from typing import Protocol

from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb_values import SnapshotError as SnapshotError
from node.engine.data.rdb_values import UnsupportedData as UnsupportedData
from node.engine.data.translation import Translation

VERSION_ANY: int
VERSION_OLDEST: int
VERSION_STREAMS: int
VERSION_FIELDS: int
VERSION_IDEMPOTENCY: int
VERSION_VALKEY: int
CLUSTER_DATABASES: bytes
SLOTS_ARRIVING: bytes

class Decoder:
    """Loads a snapshot into a keyspace. The input may be split anywhere.

    Existing keys stay, unless the snapshot replaces them.
    """

    keep_expired: bool
    version: int
    """0 until the header has been read."""
    database: int
    offset: int
    """Bytes of the snapshot decoded so far. Once it is done, its length as it was fed."""
    key_count: int
    expired_count: int
    """Entries left out because they had expired."""
    aux: dict[bytes, bytes]
    """The aux fields, except large ones. The pieces of search graphs have a number after their name."""
    functions: list[bytes]
    """The code of each library of functions."""
    left_out: list[str]
    """Descriptions of the skipped auxiliary data of modules, at most 64."""
    other_count: int
    """Entries left out because of their slots."""
    duplicate_count: int
    """Entries left out because of `keep_existing`."""
    unwanted_count: int
    """Entries of the chosen slots that were left out because of `databases`."""
    captured_count: int
    """Entries of database 0, in any slot, whose own names put them into a whole database here."""
    renamed: set[int]
    """The databases in which the translation has changed a name, in any slot."""
    skipped_count: int
    """Entries left out because of their types."""

    def __init__(
        self,
        keyspace: Keyspace,
        *,
        keep_expired: bool,
        slots: Iterable[int] | None = None,
        skip_types: Iterable[str] = (),
        on_skip: Callable[[int, bytes, str], object] | None = None,
        keep_existing: bool = False,
        translate: Callable[[Mapping[bytes, bytes]], Translation | None] | None = None,
        slots_here: Iterable[int] | None = None,
        databases: Iterable[int] | None = None,
    ) -> None:
        """
        Args:
            keep_expired: load expired keys too. A replica needs them until the primary's DEL arrives.
            slots: load only entries of these slots; None: all. If empty, the file is only checked.
            skip_types: entries of these types are left out (structures/foreign_types.py).
            on_skip: gets the database, the key and the type of each such entry, whatever its slot.
            keep_existing: an entry does not replace a key that exists.
            translate: gets the aux fields before the first key, and returns how names change.
            slots_here: like `slots`, for the translated names.
            databases: load only these, as clients number them; None: all.
        """

    @property
    def slots_met(self) -> list[int]:
        """With a `slots` filter: the slots in which the snapshot has entries, loaded or not."""

    @property
    def done(self) -> bool:
        """The end was reached and the checksum was right."""

    def feed(self, data: Buffer) -> bytes:
        """Decodes more of the snapshot. Returns the bytes after its end, which are empty until `done`.

        Raises:
            SnapshotError: the data is damaged or unsupported. Every later call raises the same error.
                Keys that were already loaded stay in the keyspace.
        """

class _File(Protocol):
    def write(self, pieces: Sequence[bytes], /) -> None: ...
    def read(self, count_bytes: int, /) -> bytes: ...

class SnapshotWriter:
    """Writes a point-in-time snapshot of a keyspace, piece by piece."""

    written_bytes: int
    """Bytes taken so far."""
    version: int
    """The version in the header: the oldest one that can hold the file's contents."""

    def __init__(
        self,
        keyspace: Keyspace,
        aux: Mapping[bytes, bytes],
        *,
        functions: Sequence[bytes] = (),
        limit_bytes: int,
        newest_version: int = ...,
        packed: bool = False,
        summed: bool = True,
        databases: Iterable[int] | None = None,
        overflow: _File | None = None,
    ) -> None:
        """
        Args:
            aux: the aux fields.
            functions: the code of each library.
            limit_bytes: the limit on encoded bytes that wait to be taken. Clients' writes add entries
                between steps. Above the limit the snapshot fails, and the next `step` raises.
            overflow: takes the entries that writes reach first, and those writes wait for it. They are
                appended at the end. The changed elements of a collection of megabytes stay in memory.
            packed: compress long strings if that makes them shorter. This takes more time.
            databases: the databases to write; None: all.
            summed: end with a checksum. Otherwise it ends with 0, which readers do not verify.
            newest_version: the newest version that the reader supports: 9 to 13 for Redis, 80 for Valkey.
                With VERSION_ANY nothing is refused, and `keyspace.valkey_dialect` chooses 12 or 80.

        Raises:
            SnapshotError: the keyspace has data that the reader's version cannot hold.
            SnapshotBusy: no snapshot can begin now; see node.engine.data.snapshot.
        """

    def __enter__(self) -> SnapshotWriter: ...
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
        /,
    ) -> None: ...
    def close(self) -> None:
        """Ends the snapshot, complete or not."""

    @property
    def waits_for_disk(self) -> bool:
        """Whether the last step ended because values are still being read from the tiering file."""

    @property
    def entry_count(self) -> int:
        """Entries written so far."""

    @property
    def pinned_bytes(self) -> int:
        """The bytes of long strings that wait for the reader without a copy."""

    def add_fact(self, name: bytes, value: bytes) -> None:
        """Appends an aux field. Call it only after a step without `ends` has returned False."""

    def step(self, want_bytes: int, ends: bool = True) -> bool:
        """Encodes until `want_bytes` wait to be taken; False when the snapshot is complete.

        Raises:
            SnapshotError: more than `limit_bytes` were waiting, or an entry cannot be written.
        """

    def take(self) -> bytes:
        """Returns the bytes encoded since the last call."""
