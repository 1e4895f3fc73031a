"""Loads the keys of this node's slots, and all functions, from the files of a backup. No I/O.

The node answers LOADING until the end, so no client sees partial data. Each key gets the stored name that its
database has here (saved_layout.py).

A backup that was taken while a slot moved has *strays*: keys in the file of a shard that did not own their
slot. The owners' keys are loaded first, because a stray may be an older copy of one. If the backup lists more
keys than that, a second pass adds the strays that clients could reach (strays.py) and that are still missing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from foundation.slots import SLOT_COUNT
from node.backups.manifest import Ranges, slot_set
from node.backups.present_keys import limit_for_loading
from node.backups.restore_order import INTO_EMPTY, RestoreOrder
from node.backups.saved_layout import Aux, setting_to_adopt, translation_into
from node.databases import used_places
from node.engine.data.rdb import Decoder, SnapshotError
from node.engine.data.translation import Translation
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.memory.compression import loaded_bytes
from node.namespaces.manager import NAMESPACES_FIELD, missing_namespaces
from node.snapshots.saved_indexes import CATALOG_FIELD

FREED_PER_STEP: Final = 20_000
FREEING_STEPS_MAX: Final = 50  # for one piece; a running snapshot may keep deleted keys


class BadBackup(Exception):
    """A file cannot be restored. The text names the file, the position and the reason."""


@dataclass(slots=True)
class Restored:
    """The counts of a restore.

    Attributes:
        others: entries of other shards' slots. duplicates: strays left out.
        unwanted: entries of databases that are not restored. captured: see Decoder.
    """

    keys: int = 0
    expired: int = 0
    others: int = 0
    duplicates: int = 0
    unwanted: int = 0
    captured: int = 0


class ShardRestore:
    """Fills an engine from the files of a backup, one after another.

    Args:
        slots: the slots whose keys are restored; None for all.
        make_room: deletes the replaced data. It is called when memory gets short.

    Attributes:
        functions: the code of each library that was in a file.
        catalogs: the encoded search indexes of each file that has some.
        namespaces: the arguments of NAMESPACE SET for those of the files that this node lacks.
        setting_to_adopt: the `spread-databases` that the cluster must take from the files; '' for none.
        changes_slots: some key has got another name, and may belong to another shard than its old slot.
        left_out: descriptions of the skipped data.
    """

    def __init__(
        self,
        engine: Engine,
        slots: Sequence[int] | None,
        order: RestoreOrder = INTO_EMPTY,
        make_room: Callable[[], None] = lambda: None,
    ) -> None:
        self.order = order
        self.restored = Restored()
        self.functions: dict[bytes, None] = {}
        self.catalogs: dict[bytes, None] = {}
        self.namespaces: dict[str, None] = {}
        self.left_out: dict[str, None] = {}
        self.setting_to_adopt = ""
        self.changes_slots = False
        self._make_room = make_room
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
        slots = None if chosen is None else slot_set(chosen)
        self._decoder = Decoder(
            self._engine.keyspace,
            keep_expired=False,
            slots=None if slots is None or len(slots) == SLOT_COUNT else slots,
            translate=self._translation,
            slots_here=self._slots,
            databases=self.order.databases,
            skip_types=self.order.skip_types,
            keep_existing=strays,
        )

    def _translation(self, aux: Aux) -> Translation | None:
        here = self._engine.database_layout if self._engine.cluster else None
        adopts = self.order.databases is None  # other databases may have keys, and must keep their kinds
        if adopts:
            self.setting_to_adopt = setting_to_adopt(aux, here) or self.setting_to_adopt
        return translation_into(here, aux, adopts=adopts)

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
        self._check_memory()

    def _check_memory(self) -> None:
        keyspace, limit_bytes = self._engine.keyspace, self._engine.evictor.limit_bytes
        # This begins below the limit, or the node would evict restored keys to keep replaced ones.
        for _ in range(FREEING_STEPS_MAX if limit_bytes and self.order.replaces else 0):
            if loaded_bytes(keyspace) < limit_bytes - limit_bytes // 8:
                break
            self._make_room()
            if not keyspace.free_some(FREED_PER_STEP):
                break
        if 0 < limit_for_loading(self._engine) < (used_bytes := loaded_bytes(keyspace)):
            if limit_bytes == self._engine.evictor.ceiling_bytes:
                raise BadBackup(
                    f"the data does not fit: the memory limit leaves {limit_bytes >> 20} MB for it. Raise"
                    " that of the container, or memory-limit"
                )
            raise BadBackup(
                f"the data does not fit: {used_bytes} bytes are used, maxmemory is {limit_bytes}: raise it or"
                " restore into more shards"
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
        try:
            self._translation(decoder.aux)  # the decoder has not asked if the file has no keys
        except SnapshotError as error:
            raise BadBackup(f"{self._name}: {error}") from None
        self.restored.keys += decoder.key_count
        self.restored.expired += decoder.expired_count
        self.restored.others += decoder.other_count
        self.restored.duplicates += decoder.duplicate_count
        self.restored.unwanted += decoder.unwanted_count
        self.restored.captured += decoder.captured_count
        self.changes_slots |= bool(decoder.renamed)
        self.functions.update(dict.fromkeys(decoder.functions))
        if catalog := decoder.aux.get(CATALOG_FIELD):
            self.catalogs[catalog] = None
        self.left_out.update(dict.fromkeys(decoder.left_out))
        try:
            missing = missing_namespaces(self._engine, decoder.aux.get(NAMESPACES_FIELD, b""))
            self.namespaces.update(
                dict.fromkeys(str(each) for each in missing if self.order.covers(each.database))
            )
        except ValueError as reason:
            self.left_out[f"namespaces that cannot be read: {reason}"] = None

    def doubtful_databases(self, session: Session) -> list[int]:
        """The backup's whole ones that `cluster-databases` spreads here. Their keys keep the prefix."""
        here = self._engine.database_layout
        if self.setting_to_adopt or here.isolated or not self._engine.cluster:
            return []
        return sorted(
            {each.number for each in used_places(session, here.count) if each.whole} & here.spread - {0}
        )
