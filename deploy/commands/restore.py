"""`grapevine restore`: loads a backup into an empty running cluster with any number of shards.

Each primary receives the files that may hold keys of its slots, and loads those keys. Clients get LOADING
until all primaries are done. After a failure, all primaries are empty again, and their files are unchanged.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final

import trio

from client.connection import TIMEOUT_MS, ConnectionLost
from client.errors import Failed, NotYet
from client.inspection.discovery import discover, shards_at
from client.inspection.health import SPARES_ALLOWED, find_troubles
from client.inspection.node_view import NodeView
from client.resp import as_bytes, encode_command
from client.topology import Address
from deploy.backups.backup_directory import unreachable_warnings
from deploy.backups.backup_files import BackupSource, SnapshotFile
from deploy.backups.log_source import PartlyRestored, open_source
from deploy.backups.nodes_key import find_key_file_if_here
from deploy.commands.access import add_access
from deploy.commands.backup import Members, find_primaries
from deploy.commands.backup_options import add_key_file, add_skip_types, location
from deploy.commands.target import named_member
from deploy.commands.verify import read_source, verify
from node.backups.manifest import Ranges, slot_set, write_slots
from node.backups.primaries import Primary, all_learn, check_slots, close_all, first_failure
from node.config.config_file import split_words
from node.config.s3_url import Location
from node.version import is_at_least

if TYPE_CHECKING:
    from deploy.commands.screen import Screen
    from deploy.local.report import Reporter

TRY_FOR_S: Final = 30.0  # how long to wait until every shard has a primary that can load data
RETRY_INTERVAL_S: Final = 0.5
PIECE_BYTES: Final = 256 << 10  # a node decodes it in a ms or two
PIECES_AHEAD: Final = 4
WRITE_MS: Final = 60_000
POLL_INTERVAL_S: Final = 0.2
SYNC_S: Final = 60.0  # time for the replicas to sync, plus one second per SYNC_BYTES
SYNC_BYTES: Final = 10_000_000
STRAYS_SINCE: Final = (0, 8)
RETRY: Final = "send FLUSHALL and FUNCTION FLUSH to each primary and retry"


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Restores a backup into an empty running cluster with any number of shards. Also accepts snapshot"
        " files (RDB) from Redis, Valkey and ElastiCache, with any distribution of slots."
    )
    add_access(parser)
    add_skip_types(parser)
    parser.add_argument(
        "--from", type=location, nargs="+", required=True, metavar="DIR", dest="sources",
        help="the backup's directory, snapshot files, or logs (appendonlydir); or s3://BUCKET/PREFIX",
    )  # fmt: skip
    parser.add_argument(
        "--until", type=_moment, metavar="TIME",
        help="restore a log (appendonlydir) only up to this time, such as '2026-03-01 12:00:00'",
    )  # fmt: skip
    parser.add_argument(
        "--verify", action="store_true", help="only check that the backup is complete and undamaged"
    )
    add_key_file(
        parser, "key file for an encrypted backup (default: the nodes' key file, if it is on this machine)"
    )


def _moment(text: str) -> int:
    """Parses a Unix time, or a date and time in the local time zone."""
    try:
        return int(text) if text.isdecimal() else int(datetime.fromisoformat(text).timestamp())
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a time: use the format '2026-03-01 12:00:00'"
        ) from None


def run(options: argparse.Namespace, screen: Screen) -> int:
    address = named_member(options)
    keys = str(options.key_file) if options.key_file else find_key_file_if_here(address)
    if options.verify or options.dry_run:
        status = verify(options.sources, options.until, screen, keys, skip_types=options.skip_types)
        return status if status or options.verify else describe_restore(address, screen)
    return restore(address, options.sources, options.until, screen, keys, skip_types=options.skip_types)


@dataclass(frozen=True, slots=True)
class _Filled:
    """A primary that has loaded its part: its epoch then, its first slot, and the number of keys."""

    epoch: int
    slot: int
    keys: int

    def serving(self, views: Sequence[NodeView]) -> list[NodeView]:
        """The nodes that serve this part."""
        owners = (view for view in views if any(first <= self.slot <= last for first, last in view.owned))
        return [view for view in owners if not view.loading]

    def check(self, views: Sequence[NodeView]) -> None:
        """Raises PartlyRestored if the shard serves in a new epoch, and has fewer keys than it was given."""
        for view in self.serving(views):
            gone = view.keys + view.number("expired_keys") + view.number("evicted_keys") < self.keys
            if gone and view.number("grapevine_shard_epoch") > self.epoch:
                raise PartlyRestored(
                    f"the shard of {view.address} failed over before a second copy had its part: it has"
                    f" {view.keys} of {self.keys} keys. To repeat the restore, {RETRY}"
                )


def restore(
    address: Address,
    paths: Sequence[Location],
    until_s: int | None,
    reporter: Reporter,
    key_file: str = "",
    *,
    skip_types: Sequence[str] = (),
) -> int:
    """Returns 0 when the cluster has all of the backup. `until_s`, `key_file`: see open_source.

    The keys of `skip_types` are listed and left behind.
    """
    try:
        with open_source(paths, until_s, reporter, key_file) as source:
            if skip_types:
                _list_left_behind(source, reporter, skip_types)
            members = Members(address)
            primaries = trio.run(_fill, members, source, reporter, skip_types)
            trio.run(_until_whole, members, primaries, source, reporter)
    except Failed as error:
        reporter.failed(str(error))
        return 1
    return 0


def describe_restore(address: Address, reporter: Reporter) -> int:
    """Says where `restore` would put a backup. Returns 1 if the cluster is not empty."""
    try:
        shards = trio.run(shards_at, address)
        if keys := sum(each.keys for each in shards):
            raise Failed(f"the cluster has {keys} keys, and a restore needs an empty one")
    except Failed as error:
        reporter.failed(str(error))
        return 1
    reporter.note(f"would restore it into {len(shards)} shards")
    return 0


def _list_left_behind(source: BackupSource, reporter: Reporter, skip_types: Sequence[str]) -> None:
    try:
        read_source(source, reporter, skip_types)
    except OSError as error:
        raise Failed(f"cannot read {error.filename or source.place}: {error.strerror}") from None


async def fill(
    address: Address, source: BackupSource, reporter: Reporter, skip_types: Sequence[str] = ()
) -> None:
    """Restores the backup. On return, clients are served and the replicas begin to sync.

    Raises:
        Failed: the restore failed. The cluster is empty again, unless the message says otherwise.
    """
    await _fill(Members(address), source, reporter, skip_types)


async def _fill(
    members: Members, source: BackupSource, reporter: Reporter, skip_types: Sequence[str]
) -> list[_Filled]:
    primaries = await _open(members, reporter, ("SKIP-TYPES", ",".join(skip_types)) if skip_types else ())
    places = [
        (int(each.facts.get("epoch", -1)), min(slot_set(each.ranges), default=-1)) for each in primaries
    ]
    strays = 0
    try:
        _check_databases(primaries, source)
        progress = _Progress(reporter, primaries, source)
        await _feed_all(primaries, source, progress, strays=False)
        if source.manifest is not None and _taken(primaries) < source.manifest.reachable_keys:
            strays = await _add_strays(primaries, source, progress)
        _check_counts(primaries, source)
        await _adopt_databases(primaries, reporter)
        await _define_namespaces(primaries, source, reporter)
        await _commit(primaries)
    except NotYet as error:
        raise Failed(f"{error}. The cluster is empty again: retry the restore") from None
    finally:
        close_all(primaries)
    if strays and any(part.known and part.known.imported_slots is None for part in source.parts):
        reporter.note(
            f"warning: {strays} keys were on a shard that did not own their slot, and this backup does not"
            " say whether clients could read them there: one that a client had deleted at the owner is back"
        )
    for warning in unreachable_warnings(source.manifest):
        reporter.note(warning)
    for what in _lines_of(primaries, "left-out"):
        reporter.note(f"left out {what}")
    for number in _lines_of(primaries, "doubtful-databases"):
        reporter.note(
            f"warning: the backup's database {number} is whole, but cluster-databases spreads it here."
            " Its keys appear only at a router with router-prefix-databases yes"
        )
    expired = sum(primary.number("expired") for primary in primaries)
    keys = sum(primary.number("keys") for primary in primaries)
    gone = f"; {expired} had expired" if expired else ""
    reporter.note(f"restored {keys} keys from {source.place} into {len(primaries)} shards{gone}")
    if source.manifest is not None and source.manifest.lost_slots:
        reporter.note(f"slots {source.manifest.lost_slots} are empty: they were lost before this backup")
    return [_Filled(*place, each.number("keys")) for place, each in zip(places, primaries, strict=True)]


async def _open(members: Members, reporter: Reporter, options: Sequence[str]) -> list[Primary]:
    """Begins the restore on all primaries, and returns their connections."""
    began = trio.current_time()
    while True:
        primaries: list[Primary] = []
        try:
            primaries = await find_primaries(members)
            await all_learn(primaries[:1], "BACKUP", "RESTORE", *options)
            await all_learn(primaries[1:], "BACKUP", "RESTORE", *options)
            check_slots(primaries)
        except NotYet as error:
            close_all(primaries)
            if trio.current_time() - began > TRY_FOR_S:
                raise Failed(f"{error}; gave up after {TRY_FOR_S:.0f} s") from None
            reporter.progress(f"waiting: {error}")
            await trio.sleep(RETRY_INTERVAL_S)
        except BaseException:
            close_all(primaries)
            raise
        else:
            return primaries


def _check_databases(primaries: Sequence[Primary], source: BackupSource) -> None:
    there = min(primary.number("databases") for primary in primaries)
    if source.manifest is not None and source.manifest.databases > there:
        raise Failed(
            f"{source.place} has keys in database {source.manifest.databases - 1}, but the number of"
            f" databases here is {there}: raise cluster-databases, or restore it into a group without"
            " cluster mode (--cluster-mode disabled)"
        )


async def _feed_all(
    primaries: Sequence[Primary], source: BackupSource, progress: _Progress, *, strays: bool
) -> None:
    """One pass over the files; see node/backups/restore.py."""
    with first_failure():
        async with trio.open_nursery() as nursery:
            for primary in primaries:
                nursery.start_soon(_feed, primary, source, progress, strays)


async def _add_strays(primaries: Sequence[Primary], source: BackupSource, progress: _Progress) -> int:
    """The second pass. Returns the number of keys that it has added."""
    before = sum(each.number("keys") for each in primaries)
    await _feed_all([*filter(_knows_strays, primaries)], source, progress, strays=True)
    return sum(each.number("keys") for each in primaries) - before


def _knows_strays(primary: Primary) -> bool:
    return is_at_least(str(primary.facts["version"]), STRAYS_SINCE)


async def _feed(primary: Primary, source: BackupSource, progress: _Progress, strays: bool) -> None:
    """Sends a primary the files that may hold keys of its slots."""
    for part in _parts_for(primary, source, strays=strays):
        slots = ("STRAYS" if strays else "OWNED", write_slots(_chosen(part, strays)))
        await primary.ask("BACKUP", "FILE", str(part.path), *(slots if _knows_strays(primary) else ()))
        try:
            # A hung store must not delay a cancellation. The generator closes its file when it is freed.
            content = part.pieces(PIECES_AHEAD * PIECE_BYTES)
            while data := await trio.to_thread.run_sync(next, content, b"", abandon_on_cancel=True):
                pieces = [data[at : at + PIECE_BYTES] for at in range(0, len(data), PIECE_BYTES)]
                await _write(primary, pieces)
                progress.add(len(data))
        except OSError as error:
            raise Failed(f"cannot read {part.path}: {error.strerror}") from None
    await primary.learn("BACKUP", "FINISH")


async def _write(primary: Primary, pieces: Sequence[bytes]) -> None:
    commands = [encode_command("BACKUP", "WRITE", piece) for piece in pieces]
    try:
        replies = await primary.connection.pipeline(commands, timeout_ms=WRITE_MS)
    except ConnectionLost as error:
        raise NotYet(str(error)) from None
    for reply in replies:
        primary.checked(reply)


def _parts_for(primary: Primary, source: BackupSource, *, strays: bool = False) -> list[SnapshotFile]:
    mine = slot_set(primary.ranges)
    return [part for part in source.parts if mine & slot_set(_chosen(part, strays))]


def _chosen(part: SnapshotFile, strays: bool) -> Ranges:
    return part.stray_ranges if strays else part.ranges


def _taken(primaries: Sequence[Primary]) -> int:
    return sum(
        int(each.facts.get(name, 0)) for each in primaries for name in ("keys", "expired", "duplicates")
    )


def _check_counts(primaries: Sequence[Primary], source: BackupSource) -> None:
    taken = _taken(primaries)
    if source.manifest is not None and taken != source.manifest.reachable_keys:
        raise Failed(
            f"{source.place} has {source.manifest.reachable_keys} keys, but {taken} were loaded: the cluster"
            " is empty again. See grapevine restore --verify"
        )


def _lines_of(primaries: Sequence[Primary], fact: str) -> list[str]:
    texts = (str(primary.facts.get(fact, "")) for primary in primaries)
    return list(dict.fromkeys(line for text in texts for line in text.splitlines()))


async def _adopt_databases(primaries: Sequence[Primary], reporter: Reporter) -> None:
    """Gives the cluster the backup's `spread-databases`, unless it has set its own."""
    for text in _lines_of(primaries, "spread-databases")[:1]:
        await _insist(
            primaries[0], "GRAPEVINE", "CONFIG", "SET", "spread-databases", text, timeout_ms=WRITE_MS
        )
        reporter.note(f"set spread-databases to {text}, as in the backup")


async def _define_namespaces(primaries: Sequence[Primary], source: BackupSource, reporter: Reporter) -> None:
    """Defines those of the backup that the cluster lacks. After the commit, their keys could be evicted."""
    for line in _lines_of(primaries, "namespaces"):
        words = split_words(line)
        try:
            await _insist(primaries[0], "NAMESPACE", "SET", *map(as_bytes, words), timeout_ms=WRITE_MS)
        except NotYet:
            raise
        except Failed as error:
            reporter.note(f"left out a namespace, but not its keys: NAMESPACE SET {line} fails at {error}")
        else:
            reporter.note(f"defined the namespace {words[0]}")
            if "MAXMEMORY" in words and len(primaries) < len(source.parts):
                reporter.note(
                    f"the quota of {words[0]} holds on each shard, and there are fewer than in the backup: if"
                    " its keys do not fit, define a larger quota and restore again"
                )


async def _commit(primaries: Sequence[Primary]) -> None:
    try:
        with first_failure():
            async with trio.open_nursery() as nursery:
                for primary in primaries:
                    nursery.start_soon(_insist, primary, "BACKUP", "COMMIT")
    except Failed as error:
        raise PartlyRestored(f"{error}. Other shards may have their part already: {RETRY}") from None


async def _insist(primary: Primary, *words: bytes | str, timeout_ms: float = TIMEOUT_MS) -> None:
    """Sends a command, with retries. A primary without a lease refuses, but keeps its data."""
    until = trio.current_time() + TRY_FOR_S
    while True:
        try:
            await primary.ask(*words, timeout_ms=timeout_ms)
        except NotYet:
            if trio.current_time() > until or not primary.connection.usable:
                raise
            await trio.sleep(POLL_INTERVAL_S)
        else:
            return


async def _until_whole(
    members: Members, filled: Sequence[_Filled], source: BackupSource, reporter: Reporter
) -> None:
    """Waits until the replicas and the files have the restored data. Until then, it is in one memory only.

    Raises:
        PartlyRestored: a shard has lost that copy, or cannot write it to disk.
    """
    total_bytes = sum(part.size_bytes for part in source.parts)
    troubles: list[str] = []
    primaries: list[NodeView] | None = None
    with trio.move_on_after(SYNC_S + total_bytes / SYNC_BYTES):
        while True:
            view, seen = await discover(await members.answering())
            if not isinstance(view, str) and not view.cluster:
                troubles, primaries = [], [view]  # a stand-alone node has no replicas to wait for
            else:
                troubles = find_troubles(seen, SPARES_ALLOWED)
                views = [each for each in seen.values() if isinstance(each, NodeView)]
                for each in filled:
                    each.check(views)
                primaries = [primary for each in filled for primary in each.serving(views)]
            troubles += [f"{each.address} is writing its files" for each in primaries if _is_writing(each)]
            if not troubles:
                return
            reporter.progress(f"waiting for the replicas and the files: {troubles[0]}")
            await trio.sleep(POLL_INTERVAL_S)
    if primaries is not None and len(primaries) < len(filled):
        raise PartlyRestored(
            f"a primary failed before a second copy had its part ({'; '.join(troubles)}). To repeat the"
            f" restore, {RETRY}"
        )
    for node in filter(_is_writing, primaries or ()):
        if "err" in (node.info.get("aof_last_bgrewrite_status"), node.info.get("rdb_last_bgsave_status")):
            raise PartlyRestored(f"{node.address} serves its part, but cannot write it to disk: see its log")
    reporter.note(f"not every copy has the data yet: {'; '.join(troubles)}")


def _is_writing(view: NodeView) -> bool:
    """Whether a restart would not find the restored data yet."""
    if view.number("aof_enabled"):
        return view.info.get("grapevine_aof_complete") == "0"
    return bool(view.number("grapevine_rdb_save_due"))


class _Progress:
    """Shows how much of the backup all primaries have loaded."""

    def __init__(self, reporter: Reporter, primaries: Sequence[Primary], source: BackupSource) -> None:
        self._reporter = reporter
        self._text = f"restoring {source.place}"
        parts = [part for primary in primaries for part in _parts_for(primary, source)]
        self._total_bytes = max(1, sum(part.size_bytes for part in parts))
        self._done_bytes = 0

    def add(self, count_bytes: int) -> None:
        self._done_bytes += count_bytes
        self._reporter.progress(self._text, min(1.0, self._done_bytes / self._total_bytes))
