from collections.abc import Callable, Iterable, Mapping, Sequence
from types import TracebackType

from typing_extensions import Buffer

from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb_values import SnapshotError as SnapshotError

VERSION_ANY: int
VERSION_OLDEST: int
VERSION_STREAMS: int
VERSION_FIELDS: int
VERSION_IDEMPOTENCY: int
VERSION_VALKEY: int
CLUSTER_DATABASES: bytes
SLOTS_ARRIVING: bytes
VERSIONS_READ: range
VALKEY_VERSIONS_READ: range

class Decoder:
    """Loads a snapshot into a keyspace, from bytes in any split.

    What is in the keyspace already stays, unless a key of the snapshot replaces it.
    """

    keep_expired: bool
    version: int
    """0 until the header has been read."""
    database: int
    offset: int
    """Bytes of the snapshot decoded so far."""
    key_count: int
    expired_count: int
    """Entries left out because their time was over."""
    aux: dict[bytes, bytes]
    """Facts about the writer, small ones only."""
    functions: list[bytes]
    """The code of each library of functions, for whoever runs them."""
    left_out: list[str]
    """What was passed over because this node has no place for it, in words: what modules keep beside the
    keys. The first 64."""
    other_count: int
    """Entries left out because of their slots."""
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
    ) -> None:
        """
        Args:
            keep_expired: a replica keeps them (the primary's DEL will come); others leave them out.
            slots: entries of others are left out; None: all are taken. An empty one: it is only read.
            skip_types: entries of these types are left out (structures/foreign_types.py).
            on_skip: gets the database, the key and the type of each such entry, whatever its slot.
        """

    @property
    def slots_met(self) -> list[int]:
        """When `slots` were named: those that the snapshot has entries of, taken or not."""

    @property
    def done(self) -> bool:
        """The end was reached and the checksum was right."""

    def feed(self, data: Buffer) -> bytes:
        """Takes more of the snapshot; returns what follows its end, empty until `done`.

        Raises:
            SnapshotError: damaged, or something this version cannot load. From then on every call
                raises the same; what was loaded before stays in the keyspace.
        """

class SnapshotWriter:
    """Writes everything that is in a keyspace at this moment as a snapshot, piece by piece."""

    written_bytes: int
    """Taken so far."""
    version: int
    """What the file says: the oldest version whose readers know all that is in it."""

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
    ) -> None:
        """
        Args:
            aux: facts about the writer.
            functions: the code of each library.
            limit_bytes: of what may wait to be taken. Clients' writes bring entries forward between
                two steps; beyond the limit the snapshot fails (the next `step` says so).
            packed: long texts are packed where that makes them shorter; it takes more time.
            databases: those that are written; None: all.
            summed: it ends with a checksum, else with 0, which readers do not look at.
            newest_version: that its reader knows: 9 to 13 of Redis, 80 of Valkey. By default VERSION_ANY:
                nothing is refused, and `keyspace.valkey_dialect` chooses between 12 and 80.

        Raises:
            SnapshotError: something is there that no such reader knows.
            SnapshotBusy: not just now, see node.engine.data.snapshot.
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
        """Ends it, complete or not."""

    @property
    def entry_count(self) -> int:
        """Entries written so far."""

    def step(self, want_bytes: int) -> bool:
        """Encodes until `want_bytes` wait to be taken; False when the snapshot is complete.

        Raises:
            SnapshotError: more than `limit_bytes` were waiting, or an entry cannot be written.
        """

    def take(self) -> bytes:
        """What has been encoded since the last call."""
