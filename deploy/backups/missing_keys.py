"""`grapevine restore --missing-only`: brings back the keys of a backup that a running cluster lacks.

The tool decodes the backup, and writes each key as a client would, with a RESTORE that replaces nothing. So
the cluster goes on serving, its replicas follow the usual stream, and every step is safe to repeat.

It reads the backup twice, because a file's checksum comes after its last key.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Generator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.resp import ErrorReply
from client.text import many
from client.topology import Address
from deploy.backups.backup_directory import unreachable_warnings
from deploy.backups.backup_files import ANY_SLOTS, BackupSource, SnapshotFile
from deploy.backups.decoding import decode
from deploy.backups.key_client import KeyClient
from deploy.backups.log_source import open_source
from deploy.backups.rehearsal import STEP_BYTES
from deploy.backups.verify import left_behind_line
from node.backups.manifest import Ranges, slot_set
from node.backups.restore_order import RestoreOrder
from node.backups.saved_layout import Aux, saved_whole
from node.config.s3_url import Location
from node.databases import DATABASES_MAX
from node.engine.commands.key_picker import KeyPicker, PickedKey
from node.engine.data.database_layout import DatabaseLayout
from node.engine.data.keyspace import Keyspace
from node.engine.data.translation import Translation
from node.recorders.audit_log import quoted

if TYPE_CHECKING:
    from deploy.local.report import Reporter

BATCH_KEYS: Final = 500
BATCH_BYTES: Final = 1 << 20


def restore_missing(
    address: Address,
    paths: Sequence[Location],
    until_s: int | None,
    reporter: Reporter,
    key_file: str = "",
    *,
    glob: bytes = b"*",
    order: RestoreOrder,
    dry_run: bool = False,
) -> int:
    """Returns 0 when no matching key is missing any more, and 130 after Ctrl-C.

    Args:
        until_s, key_file: see open_source.
        glob: as SCAN takes it, for the names that clients use.
        order: the databases, and the types to skip.
    """
    tally = _Tally(dry_run)
    client = KeyClient(address, reporter.progress)
    try:
        trio.run(client.find_cluster)
        with open_source(paths, until_s, reporter, key_file) as source:
            backup = _Backup(source, glob, order, client.layout, reporter)
            backup.verify()
            tally.expired = backup.expired
            trio.run(_bring_back, backup, client, tally)
    except Failed as error:
        reporter.failed(f"{error} ({tally})")
        return 1
    except KeyboardInterrupt:
        reporter.failed(f"interrupted ({tally}). Run it again to restore the rest")
        return 130

    for warning in unreachable_warnings(source.manifest):
        reporter.note(warning)
    if tally.refused:
        reporter.failed(f"{tally}. {tally.first_refusal}. Remove the cause, and run it again")
        return 1
    reporter.note(str(tally) if backup.databases or backup.expired else f"no key of {source.place} matches")
    return 0


@dataclass(slots=True)
class _Tally:
    """What has become of the matching keys. After a failover, a restored one may count as present."""

    dry_run: bool
    restored: int = 0
    present: int = 0
    expired: int = 0
    refused: int = 0
    first_refusal: str = ""

    def refuse(self, key: PickedKey, reply: ErrorReply) -> None:
        self.refused += 1
        if not self.first_refusal:
            self.first_refusal = f"{quoted(key.name)} in database {key.database}: {reply.text.rstrip('.')}"

    def __str__(self) -> str:
        others = {
            "already there": self.present,
            "expired or invalidated": self.expired,
            "refused": self.refused,
        }
        done = f"{'would restore' if self.dry_run else 'restored'} {many(self.restored, 'key')}"
        return "; ".join([done, *(f"{count:,} {what}" for what, count in others.items() if count)])


class _Backup:
    """The matching keys of a backup. Its methods block, and raise Failed if a file is damaged or unreadable.

    Args:
        here: the cluster's layout; None without cluster mode.
    Attributes:
        databases: those with matching keys, once `verify` has run.
        expired: the number of matching keys that have expired since the backup.
    """

    def __init__(
        self,
        source: BackupSource,
        glob: bytes,
        order: RestoreOrder,
        here: DatabaseLayout | None,
        reporter: Reporter,
    ) -> None:
        self.databases: set[int] = set()
        self.expired = 0
        self._source = source
        self._glob = glob
        self._order = order
        self._here = here
        self._reporter = reporter
        self._passes: list[tuple[SnapshotFile, Ranges]] = []
        self._done_bytes = Counter[str]()

    def verify(self) -> None:
        """Reads every file to its end, and notes those that have matching keys."""
        total_bytes = sum(part.size_bytes for part in self._source.parts)
        strays: list[tuple[SnapshotFile, Ranges]] = []
        for part in reversed(self._source.parts):  # as in any restore, the later of two files wins
            picker = self._picker(ANY_SLOTS, names_skipped=True)
            for keys in self._read(part, picker, "verifying", total_bytes):
                self.databases.update(key.database for key in keys)
            self.expired += picker.expired_count

            if not slot_set(part.ranges).isdisjoint(picker.slots_met):
                self._passes.append((part, part.ranges))
            if not slot_set(part.stray_ranges).isdisjoint(picker.slots_met):
                strays.append((part, part.stray_ranges))

        # A stray may be an older copy of an owner's key (node/backups/restore.py).
        self._passes += strays

    def batches(self) -> Generator[list[PickedKey]]:
        """The keys, a few at a time."""
        total_bytes = sum(part.size_bytes for part, _ in self._passes)
        batch: list[PickedKey] = []
        batch_bytes = 0
        for part, ranges in self._passes:
            for keys in self._read(part, self._picker(ranges), "restoring", total_bytes):
                for key in keys:
                    batch.append(key)
                    batch_bytes += len(key.name) + sum(map(len, key.arguments))
                    if len(batch) == BATCH_KEYS or batch_bytes >= BATCH_BYTES:
                        yield batch
                        batch = []
                        batch_bytes = 0
        yield batch

    def _picker(self, ranges: Ranges, *, names_skipped: bool = False) -> KeyPicker:
        picker = KeyPicker(
            Keyspace(databases=DATABASES_MAX, hash_key=os.urandom(16), clock_ms=int(time.time() * 1000)),
            keep_expired=False,
            slots=slot_set(ranges),
            skip_types=self._order.skip_types,
            on_skip=(lambda *key: self._reporter.note(left_behind_line(*key))) if names_skipped else None,
            translate=self._to_clients_names,
            databases=self._order.databases,
        )
        picker.pattern = self._glob
        return picker

    def _to_clients_names(self, aux: Aux) -> Translation:
        return Translation(saved_whole(aux, self._here), ())

    def _read(
        self, part: SnapshotFile, picker: KeyPicker, step: str, total_bytes: int
    ) -> Generator[list[PickedKey]]:
        try:
            for piece_bytes in decode(part, picker, STEP_BYTES):
                self._done_bytes[step] += piece_bytes
                self._reporter.progress(f"{step} {self._source.place}", self._done_bytes[step] / total_bytes)
                yield picker.take()
        except OSError as error:
            raise Failed(f"cannot read {part.path}: {error.strerror}") from None


async def _bring_back(backup: _Backup, client: KeyClient, tally: _Tally) -> None:
    with closing(client):
        for number in sorted(backup.databases):  # one that is missing stops the restore before it begins
            await client.enter(number)

        # A hung store must not delay Ctrl-C. The generator closes its file when it is freed.
        batches = backup.batches()
        while batch := await trio.to_thread.run_sync(next, batches, None, abandon_on_cancel=True):
            await _restore_batch(batch, client, tally)


async def _restore_batch(keys: Sequence[PickedKey], client: KeyClient, tally: _Tally) -> None:
    # RESTORE alone would do, but a full node refuses it even for a key that it has.
    missing = []
    for key, reply in zip(keys, await client.exists(keys), strict=True):
        if isinstance(reply, ErrorReply):
            tally.refuse(key, reply)
        elif reply:
            tally.present += 1
        else:
            missing.append(key)
    if tally.dry_run:
        tally.restored += len(missing)
        return

    tagged = []
    for key, reply in zip(missing, await client.restore(missing), strict=True):
        if not isinstance(reply, ErrorReply):
            tally.restored += 1
            if b"LABEL" in key.arguments:
                tagged.append(key)
        elif reply.code == "BUSYKEY":
            tally.present += 1
        else:
            tally.refuse(key, reply)

    # A key keeps its tags, so an INVALIDATE since the backup still applies to it.
    invalidated = (await client.exists(tagged)).count(0)
    tally.restored -= invalidated
    tally.expired += invalidated
