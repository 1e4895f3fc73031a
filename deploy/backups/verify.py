"""`grapevine restore --verify`: decodes a backup as a node would, without storing its data."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from client.errors import Failed
from client.units import size
from deploy.backups.backup_directory import unreachable_warnings
from deploy.backups.backup_files import BackupSource, SnapshotFile
from deploy.backups.decoding import check_key_count, decode
from deploy.backups.log_source import open_source
from node.config.s3_url import Location
from node.databases import DATABASES_MAX
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder

if TYPE_CHECKING:
    from deploy.local.report import Reporter


def verify(
    paths: Sequence[Location],
    until_s: int | None,
    reporter: Reporter,
    key_file: str = "",
    *,
    skip_types: Sequence[str] = (),
) -> int:
    """Decodes a whole backup. Returns 0 if it can be restored.

    The keys of `skip_types` are listed. For the other arguments, see `open_source`.
    """
    try:
        with open_source(paths, until_s, reporter, key_file) as source:
            read_source(source, reporter, skip_types)
            for warning in unreachable_warnings(source.manifest):
                reporter.note(warning)
    except Failed as error:
        reporter.failed(str(error))
        return 1
    except OSError as error:
        reporter.failed(f"cannot read {error.filename or paths[0]}: {error.strerror}")
        return 1
    reporter.note(f"{', '.join(map(str, paths))} can be restored")
    return 0


def read_source(source: BackupSource, reporter: Reporter, skip_types: Sequence[str]) -> None:
    """Reports what each file holds, and each key that is left behind. Raises as `read_through`."""
    total_bytes = sum(part.size_bytes for part in source.parts)
    done_bytes = 0

    def progress(more_bytes: int) -> None:
        nonlocal done_bytes
        done_bytes += more_bytes
        reporter.progress(f"reading {source.place}", done_bytes / max(1, total_bytes))

    for part in source.parts:
        found = read_through(part, progress, skip_types, lambda *key: reporter.note(left_behind_line(*key)))
        keys = found.other_count
        check_key_count(part, keys)
        functions = f", {len(found.functions)} function libraries" if found.functions else ""
        reporter.note(
            f"{part.path.name}: {keys} keys{functions}, {size(part.size_bytes)}, RDB {found.version}"
        )
        for what in found.left_out:
            reporter.note(f"  would be left out: {what}")


def left_behind_line(database: int, name: bytes, type_name: str) -> str:
    return f"left behind: {repr(name)[1:]} ({type_name}, database {database})"


def read_through(
    part: SnapshotFile,
    progress: Callable[[int], object],
    skip_types: Sequence[str] = (),
    on_skip: Callable[[int, bytes, str], object] | None = None,
) -> Decoder:
    """Decodes a file and keeps none of its keys. Returns the decoder, which has the counts.

    Args:
        progress: called with the size of each piece that was read.
        skip_types, on_skip: see Decoder.

    Raises:
        Failed: the file is damaged, truncated or of an unknown version.
        OSError: it cannot be read.
    """
    decoder = Decoder(
        Keyspace(databases=DATABASES_MAX), keep_expired=True, slots=(), skip_types=skip_types, on_skip=on_skip
    )
    for piece_bytes in decode(part, decoder):
        progress(piece_bytes)
    return decoder
