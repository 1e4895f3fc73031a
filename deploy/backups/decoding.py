"""Decodes snapshot files in the tool's own process. All of it blocks.

The functions raise Failed if a file is damaged, truncated or of an unknown version, and OSError if it cannot
be read.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from functools import partial

from client.errors import Failed
from deploy.backups.backup_files import READ_BYTES, SnapshotFile, check_sum
from node.backups.cluster_state import FIELDS
from node.backups.saved_layout import NAMES_FIELD, OWN_NAMES, STORED_NAMES, Aux, translation_into
from node.databases import DATABASES_MAX
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import CLUSTER_DATABASES, SLOTS_ARRIVING, Decoder, SnapshotError
from node.engine.data.rdb_rewriter import Rewriter
from node.snapshots.slot_marks import MARKS_FIELD


def decode(part: SnapshotFile, decoder: Decoder, piece_bytes: int = READ_BYTES) -> Generator[int]:
    """Feeds the file to the decoder, and yields the size of each piece."""
    try:
        with closing(part.pieces(piece_bytes)) as pieces:
            for piece in pieces:
                if decoder.feed(piece):
                    raise SnapshotError(f"unexpected data follows its end at byte {decoder.offset}")
                yield len(piece)
    except SnapshotError as error:
        check_sum(part)  # a checksum mismatch would be the better explanation
        raise Failed(f"{part.path}: {error}") from None
    if not decoder.done:
        raise Failed(f"{part.path}: it ends after {decoder.offset} bytes, in the middle of its data")


def check_key_count(part: SnapshotFile, keys: int) -> None:
    if part.known is not None and part.known.keys != keys:
        raise Failed(f"{part.path} holds {keys} keys, but the manifest lists {part.known.keys}")


def read_aux(part: SnapshotFile) -> Aux:
    return read_head(part).aux


def read_head(part: SnapshotFile) -> Decoder:
    """Reads the aux fields, and at least the first key. The rest of the file is not checked."""
    decoder = Decoder(Keyspace(databases=DATABASES_MAX), keep_expired=True, slots=())
    with closing(decode(part, decoder)) as steps:
        for _ in steps:
            if decoder.other_count:
                break
    return decoder


def exported(part: SnapshotFile) -> Iterator[bytes]:
    """A backup's file for other servers: with the names that clients use, and without users or settings."""
    private = {CLUSTER_DATABASES, SLOTS_ARRIVING, MARKS_FIELD, *FIELDS}
    if private.isdisjoint(read_aux(part)):
        return part.pieces(READ_BYTES)
    into_plain = partial(translation_into, None)
    rewriter = Rewriter(Keyspace(databases=DATABASES_MAX), keep_expired=True, slots=(), translate=into_plain)
    rewriter.change_aux({NAMES_FIELD: OWN_NAMES}, private)
    return (rewriter.take() for _ in decode(part, rewriter))


def marked_as_stored(part: SnapshotFile) -> Iterator[bytes]:
    """The file of a stand-alone node that has loaded a cluster's keys, marked so that a restore knows it."""
    rewriter = Rewriter(Keyspace(databases=DATABASES_MAX), keep_expired=True, slots=(), translate=None)
    rewriter.change_aux({NAMES_FIELD: STORED_NAMES}, ())
    return (rewriter.take() for _ in decode(part, rewriter))
