"""Loads the keys of this node's slots, and all functions, from the files of a backup. No I/O.

The node starts empty and answers LOADING until the end, so no client sees partial data. After a failure, the
node is empty again.

A backup that was taken while a slot moved has *strays*: keys in the file of a shard that did not own their
slot. The owners' keys are loaded first, because a stray may be an older copy of one. If the backup lists more
keys than that, a second pass adds the strays that clients could reach (strays.py) and that are still missing.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from gossip.slots import SLOT_COUNT
from node.backups.manifest import Ranges, slot_set
from node.databases import SNAPSHOT_FIELD, hidden_by_restore, used_places
from node.engine.data.database_layout import DatabaseLayout
from node.engine.data.rdb import Decoder, SnapshotError
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.memory.compression import loaded_bytes
from node.namespaces.manager import NAMESPACES_FIELD, missing_namespaces
from node.snapshots.saved_indexes import CATALOG_FIELD


class BadBackup(Exception):
    """A file cannot be restored. The text names the file, the position and the reason."""


@dataclass(slots=True)
class Restored:
    """The counts of a restore. `others`: entries of other shards' slots; `duplicates`: strays left out."""

    keys: int = 0
    expired: int = 0
    others: int = 0
    duplicates: int = 0


class ShardRestore:
    """Fills an empty engine from the files of a backup, one after another.

    Args:
        slots: the slots whose keys are restored; None for all.
        skip_types: the data types whose keys are skipped.

    Attributes:
        functions: the code of each library that was in a file.
        catalogs: the encoded search indexes of each file that has some.
        namespaces: the arguments of NAMESPACE SET for those of the files that this node lacks.
        spread_databases: the setting of the cluster that wrote the files; '' if it had none.
        doubtful: whole databases with keys, whose numbers `cluster-databases` makes spread here.
        left_out: descriptions of the skipped data.
    """

    def __init__(self, engine: Engine, slots: Sequence[int] | None, skip_types: Sequence[str] = ()) -> None:
        self._skip_types = skip_types
        self.restored = Restored()
        self.functions: dict[bytes, None] = {}
        self.catalogs: dict[bytes, None] = {}
        self.namespaces: dict[str, None] = {}
        self.left_out: dict[str, None] = {}
        self.spread_databases = ""
        self.doubtful: list[int] = []
        self._engine = engine
        self._slots = slots
        self._name = ""
        self._decoder: Decoder | None = None

    def begin_file(self, name: str, chosen: Ranges | None = None, *, strays: bool = False) -> None:
        """Begins the next snapshot file.

        Args:
            chosen: the slots that this pass takes from it; None for all.
            strays: this is the second pass.

        Raises:
            BadBackup: the previous file is incomplete.
        """
        self.end_file()
        self._name = name
        slots = self._slots
        if chosen is not None:
            slots = sorted(slot_set(chosen).intersection(range(SLOT_COUNT) if slots is None else slots))
        self._decoder = Decoder(
            self._engine.keyspace,
            keep_expired=False,
            slots=None if slots is None or len(slots) == SLOT_COUNT else slots,
            skip_types=self._skip_types,
            keep_existing=strays,
        )

    def feed(self, data: bytes) -> None:
        """Decodes the next piece of the file.

        Raises:
            BadBackup: it is damaged, of a version that we do not know, or does not fit into memory.
        """
        decoder = self._decoder
        if decoder is None:
            raise BadBackup("no file was named")
        try:
            rest = decoder.feed(data)
        except SnapshotError as error:
            raise BadBackup(f"{self._name}: {error}") from None
        if rest:
            raise BadBackup(f"{self._name}: something follows its end at byte {decoder.offset}")
        # A full node stands a little above its limit, under every policy, and its own backup must fit.
        evictor = self._engine.evictor
        limit_bytes = max(evictor.load_limit_bytes, evictor.limit_bytes + evictor.limit_bytes // 16)
        used_bytes = loaded_bytes(self._engine.keyspace)
        if 0 < limit_bytes < used_bytes:
            raise BadBackup(
                f"the data does not fit: {used_bytes} bytes are used, maxmemory is"
                f" {evictor.limit_bytes}: raise it or restore into more shards"
            )

    def end_file(self) -> None:
        """Finishes the current file.

        Raises:
            BadBackup: its end is missing.
        """
        decoder, self._decoder = self._decoder, None
        if decoder is None:
            return
        if not decoder.done:
            raise BadBackup(f"{self._name}: it ends after {decoder.offset} bytes, in the middle of its data")
        self.restored.keys += decoder.key_count
        self.restored.expired += decoder.expired_count
        self.restored.others += decoder.other_count
        self.restored.duplicates += decoder.duplicate_count
        self.functions.update(dict.fromkeys(decoder.functions))
        if catalog := decoder.aux.get(CATALOG_FIELD):
            self.catalogs[catalog] = None
        self.left_out.update(dict.fromkeys(decoder.left_out))
        self.spread_databases = (
            decoder.aux.get(SNAPSHOT_FIELD, b"").decode("latin-1") or self.spread_databases
        )
        try:
            missing = missing_namespaces(self._engine, decoder.aux.get(NAMESPACES_FIELD, b""))
            self.namespaces.update(dict.fromkeys(map(str, missing)))
        except ValueError as reason:
            self.left_out[f"namespaces that cannot be read: {reason}"] = None

    @property
    def setting_to_adopt(self) -> str:
        """The `spread-databases` that the cluster must take from the backup, because it has set none."""
        return (
            self.spread_databases
            if self._engine.cluster and not self._engine.database_layout.isolated
            else ""
        )

    def check_databases(self, session: Session) -> None:
        """Raises BadBackup if clients would not find some keys in the database that they were saved from."""
        here, text = self._engine.database_layout, self.spread_databases
        if self.setting_to_adopt or not (text or self._engine.cluster):
            return
        try:
            saved = DatabaseLayout.parse(here.count, text) if text else None
        except ValueError:
            raise BadBackup(f"{self._name}: its spread-databases is damaged") from None
        used = used_places(session, max(here.count, saved.count if saved else 0))
        if (
            saved is None and not here.isolated
        ):  # only router-prefix-databases reaches these, and a router may have it
            self.doubtful = sorted({each.number for each in used if each.whole} & here.spread - {0})
        for number in hidden_by_restore(used, saved, here)[:1]:
            remedy = here.command_for(number, whole=number in here.spread)
            raise BadBackup(
                f"the keys of database {number} would be hidden, because it is of another kind here: "
                + (f"first run {remedy}" if self._engine.cluster else "restore it into a cluster")
            )
