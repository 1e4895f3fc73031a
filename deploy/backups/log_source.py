"""Converts append-only logs (`appendonlydir`) to snapshot files, up to a chosen time.

A temporary node on a free local port loads a copy of the log and is then backed up. So only the node has to
understand the log format.
"""

from __future__ import annotations

import re
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed, NotYet
from client.login import Login, acting_as
from client.ports import LOCAL_HOST, free_port
from client.tls import using_tls
from client.topology import Address, parse_info
from deploy.backups.backup_directory import DirectoryTarget
from deploy.backups.backup_files import BackupSource, SnapshotFile, files_with, find_source
from deploy.backups.decoding import marked_as_stored
from deploy.container import PROCESS_BYTES, find_container
from deploy.local.spawn import grapevine_argv, last_line
from node.backups.primaries import Primary, close_all, open_all, take_moment
from node.backups.receiver import receive_all, writing
from node.config.s3_url import Location
from node.engine.data.hidden_databases import ARRIVED, ARRIVING
from node.engine.files.log_scan import LogScan
from node.memory.guests import is_guest
from node.persistence.manifest import BadLogManifest, LogFile, LogManifest
from node.persistence.redis_files import is_manifest
from node.slot_databases import LOG_HEAD_BYTES, databases_in_head
from node.snapshots.disk import FreshFile

if TYPE_CHECKING:
    from deploy.local.report import Reporter
    from node.snapshots.disk import Files

READ_BYTES: Final = 1 << 20
DATABASES: Final = 1024
POLL_INTERVAL_S: Final = 0.1
HOLD_MS: Final = 1_000
STOP_S: Final = 10.0
_STAMP: Final = re.compile(rb"#TS:(\d{1,12})\r\n")
_STAMP_BYTES_MAX: Final = 32


class PartlyRestored(Failed):
    """A restore failed after a shard had taken its part or deleted keys, and so replaced its AOF."""


@contextmanager
def open_source(
    paths: Sequence[Location], until_s: int | None, reporter: Reporter, key_file: str = ""
) -> Iterator[BackupSource]:
    """Opens the sources of `--from`. Logs become temporary snapshot files, deleted at the end of the block.

    They stay if the block raises PartlyRestored, because they may be all that is left of the logs.

    Args:
        until_s: the Unix time up to which logs are replayed; None for the whole log.
        key_file: the keys for encrypted files [encryption-key-file]; '' for none.

    Raises:
        Failed: there is no backup, or a log cannot be loaded.
    """
    logs = [path for path in paths if isinstance(path, Path) and _manifests_at(path)]
    if until_s is not None and (not logs or len(logs) < len(paths)):
        raise Failed("--until needs a log (appendonlydir): a snapshot holds only one point in time")
    files = files_with(key_file)
    if not logs:
        yield find_source(paths, files)
        return
    made, is_needed = mkdtemp(prefix="grapevine-restore-"), False
    try:
        found = [path for path in paths if path not in logs]
        for number, directory in enumerate(logs, 1):
            reporter.progress(f"reading the log in {directory}")
            scratch = Path(made) / str(number)
            saved = Path(made) / f"log-{number}"
            try:
                name = copy_log(directory, scratch / "appendonlydir", until_s, files)
                base_bytes = sum(each.stat().st_size for each in scratch.glob("*/*.rdb"))
                _check_memory(directory, PROCESS_BYTES + base_bytes)
                found.append(trio.run(_save, directory, scratch, name, saved, reporter, files, key_file))
            except OSError as error:
                raise Failed(
                    f"cannot convert {directory} in {made}: {error.strerror}. TMPDIR chooses another place"
                ) from None
            shutil.rmtree(scratch)
        yield find_source(found, files)
    except PartlyRestored as error:
        is_needed = True
        raise Failed(
            f"{error}. The logs may have changed, so use --from {' '.join(map(str, found))}"
        ) from None
    finally:
        if not is_needed:
            shutil.rmtree(made, ignore_errors=True)


def _manifests_at(path: Path) -> list[Path]:
    return [path] if is_manifest(path) and path.is_file() else sorted(path.glob("*.manifest"))


def copy_log(source: Path, target: Path, until_s: int | None, files: Files) -> str:
    """Copies a log up to the time `until_s`. Returns the common prefix of its file names.

    Args:
        source: its directory, or its manifest.
    Raises:
        Failed: the log is damaged, or has no timestamp at or before `until_s`.
    """
    path, *others = _manifests_at(source)
    if others:
        raise Failed(f"{source} has the logs of several servers: name one by its manifest, such as {path}")

    source = path.parent
    try:
        manifest = LogManifest.read(files, path) or LogManifest()
    except BadLogManifest as error:
        raise Failed(f"{path}: {error}") from None
    except OSError as error:
        raise Failed(f"cannot read {path}: {error.strerror}") from None
    target.mkdir(parents=True)
    kept: list[LogFile] = []
    seen_s: int | None = None
    for file in manifest.increments:
        cut = None
        if until_s is not None:
            seen_s, cut = _find_moment(source / file.name, until_s, seen_s, files)
        kept.append(file)
        _copy(source / file.name, target / file.name, cut, files)
        if cut is not None:
            break
    if until_s is not None and (seen_s is None or seen_s > until_s):
        when = f"it begins at {_shown(seen_s)}" if seen_s else "it has no timestamps (aof-timestamp-enabled)"
        raise Failed(f"{source} cannot be restored up to {_shown(until_s)}: {when}")
    if manifest.base is not None:
        _copy(source / manifest.base.name, target / manifest.base.name, None, files)
    LogManifest(manifest.base, tuple(kept)).write(files, target / path.name)
    return path.name.removesuffix(".manifest")


def _find_moment(
    path: Path, until_s: int, first_s: int | None, files: Files
) -> tuple[int | None, int | None]:
    """The log's first timestamp, and the offset of the first one after `until_s`. None if missing."""
    scan, begin, rest = LogScan(), 0, b""
    descriptor = files.open(path)
    try:
        files.allow_holes(descriptor)  # the node that loads the log reports any damage
        while data := files.read(descriptor, READ_BYTES):
            data = rest + data
            fed = 0
            for stamp in _STAMP.finditer(data):
                scan.feed(data[fed : stamp.start()])
                fed = stamp.start()
                if scan.whole_bytes != begin + fed:
                    continue  # this match is inside a value
                stamp_s = int(stamp[1])
                first_s = stamp_s if first_s is None else first_s
                if stamp_s > until_s:
                    return first_s, begin + fed
            end = max(fed, len(data) - _STAMP_BYTES_MAX)  # a timestamp may continue in the next piece
            scan.feed(data[fed:end])
            begin, rest = begin + end, data[end:]
    finally:
        files.close(descriptor)
    return first_s, None


def _copy(source: Path, target: Path, end: int | None, files: Files) -> None:
    try:
        shutil.copyfile(source, target)
        if end is not None:
            files.truncate(target, end)
    except OSError as error:
        raise Failed(f"cannot copy {source} to {target}: {error.strerror}") from None


def _shown(moment_s: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(moment_s))


def _cluster_databases(directory: Path, name: str, files: Files) -> int:
    """`cluster-databases` of the member that wrote the end of a log; 0 if no member did."""
    manifest = LogManifest.read(files, directory / f"{name}.manifest") or LogManifest()
    heads = (files.content(directory / file.name, LOG_HEAD_BYTES, True) for file in manifest.increments[::-1])
    return databases_in_head(next(filter(None, heads), b""))


async def _check_whole(primary: Primary, source: Path) -> None:
    """Raises Failed if the node has loaded only the part of the log before some damage."""
    await primary.ask("DBSIZE")  # raises NotYet while the node loads
    info = parse_info(await primary.ask("INFO", "persistence"), primary.address)
    if dropped_bytes := int(info["grapevine_aof_dropped_bytes"]):
        raise Failed(
            f"{source} is damaged, and its last {dropped_bytes} bytes cannot be loaded: use another copy, or"
            " restore the intact part with --until"
        )


async def _drop_hidden(primary: Primary, count: int, source: Path) -> None:
    """Deletes the keys of slots that were moving: the log of the slots' owner has them.

    Raises:
        Failed: the log does not show who owns some slots.
    """
    for database in range(count):
        await primary.ask("SELECT", str(ARRIVED * count + database))
        if await primary.ask("DBSIZE"):
            raise Failed(
                f"{source} ends while slots change their owner: restore to another moment with --until, or"
                " start that cluster once so that it finishes the move"
            )
        await primary.ask("SELECT", str(ARRIVING * count + database))
        await primary.ask("FLUSHDB")
    await primary.ask("SELECT", "0")


def _keep(made: SnapshotFile, path: Path, files: Files, *, of_cluster: bool) -> Path:
    """Moves the temporary node's snapshot to `path`."""
    assert isinstance(made.path, Path)
    if not of_cluster:
        return made.path.rename(path)
    file = FreshFile(files, path)
    try:
        for piece in marked_as_stored(made):
            file.write([piece])
        file.finish()
    finally:
        file.discard()
    made.path.unlink()
    return path


def _check_memory(source: Path, more_bytes: int) -> None:
    """Raises Failed if the temporary node would take the memory of other nodes in its container."""
    container = find_container()
    if container is None:
        return

    room_bytes = container.spare_bytes() if is_guest() else container.free_bytes
    if more_bytes > room_bytes:
        raise Failed(f"{source} must be loaded in full, and {container} lacks the memory for that: raise it")


async def _save(
    source: Path, scratch: Path, name: str, saved: Path, reporter: Reporter, files: Files, key_file: str
) -> Path:
    """Loads the log in a temporary node, and backs that up into `saved`. Returns the snapshot file."""
    port = free_port()
    hidden = _cluster_databases(scratch / "appendonlydir", name, files)
    # Any local user can reach the port and read the arguments, but not this directory.
    login, config = Login("", secrets.token_hex(16)), scratch / "temporary.conf"
    config.write_text(f'requirepass {login.password}\nbind {LOCAL_HOST}\nsave ""\nappendonly yes\n')
    words = ["node", str(config), "--port", str(port), "--dir", str(scratch), "--converts-log"]
    words += ["--set", f"appendfilename={name}"]
    words += ["--set", f"databases={max(DATABASES, (ARRIVED + 1) * hidden)}"]
    words += ["--set", f"aof-load-corrupt-tail-max-size={sys.maxsize}"]  # `_check_whole` has the remedy
    words += ["--set", f"encryption-key-file={key_file}"] if key_file else []
    with (scratch / "node.log").open("wb") as log:
        process = await trio.lowlevel.open_process(
            grapevine_argv(words), stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
    try:
        while True:
            if process.returncode is not None:
                raise Failed(
                    last_line(scratch / "node.log") or "the temporary node exited while loading the log"
                )
            primaries: list[Primary] = []
            try:
                with using_tls(None), acting_as(login):  # the temporary node has no TLS
                    primaries = await open_all([Address(LOCAL_HOST, port)])
                await _check_whole(primaries[0], source)
                await _drop_hidden(primaries[0], hidden, source)
                await take_moment(primaries, HOLD_MS)
                async with writing(lambda: DirectoryTarget(saved, files)) as target:
                    manifest = await receive_all(primaries, target, reporter.progress)
                    target.commit(manifest)
            except NotYet:  # the node is still loading
                _check_memory(source, 0)
                await trio.sleep(POLL_INTERVAL_S)
            else:
                made = SnapshotFile(saved / manifest.shards[0].file, manifest.bytes, files)
                return _keep(made, saved.with_suffix(".rdb"), files, of_cluster=hidden > 0)
            finally:
                close_all(primaries)
    finally:
        process.terminate()
        with trio.move_on_after(STOP_S) as limit:
            limit.shield = True
            await process.wait()
        if process.returncode is None:
            process.kill()
