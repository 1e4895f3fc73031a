"""Loads a backup into a running cluster with any shards and any kinds of databases.

rehearse   only if the cluster may have keys: verify the backup, and that it fits
open       every primary begins to answer LOADING, and then every replica and router
load       each receives the files that may hold keys of its slots, and keeps those keys
commit     the primaries and routers serve again
wait       until the replicas and the files have the data
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import trio

from client.connection import TIMEOUT_MS, ConnectionLost
from client.errors import Failed, NotYet, Occupied
from client.inspection.discovery import discover, shards_at
from client.inspection.finding import Finding
from client.inspection.health import SPARES_ALLOWED, find_troubles
from client.inspection.node_view import NodeView
from client.resp import as_bytes, encode_command
from client.text import many
from client.topology import Address
from deploy.backups.announcing import Announcement
from deploy.backups.backup import Members, find_primaries
from deploy.backups.backup_directory import unreachable_warnings
from deploy.backups.backup_files import BackupSource, SnapshotFile, check_sum, downloaded, stored_bytes
from deploy.backups.log_source import PartlyRestored, open_source
from deploy.backups.rehearsal import rehearse
from deploy.backups.users_and_settings import apply_state, check_users_last, missing_state, name_left_out
from deploy.backups.verify import read_source
from deploy.local.report import LEFT_OUT_MARK
from node.backups.cluster_state import ClusterState
from node.backups.local_copies import LocalCopies, has_room_for
from node.backups.manifest import Ranges, slot_set, write_slots
from node.backups.primaries import Primary, all_learn, check_slots, close_all, first_failure
from node.backups.restore_order import INTO_EMPTY, RestoreOrder
from node.config.config_file import split_words
from node.config.s3_url import Location
from node.version import is_at_least

if TYPE_CHECKING:
    from deploy.local.report import Reporter

TRY_FOR_S: Final = 30.0  # how long to wait until every shard has a primary that can load data
RETRY_INTERVAL_S: Final = 0.5
PIECE_BYTES: Final = 256 << 10  # a node decodes it in a ms or two
PIECES_AHEAD: Final = 4
WRITE_MS: Final = 60_000
POLL_INTERVAL_S: Final = 0.2
SYNC_S: Final = 60.0  # time for the replicas to sync, plus one second per SYNC_BYTES
SYNC_BYTES: Final = 10_000_000
FAILURES_MAX: Final = 3  # in a row, to write the data
USERS_SINCE: Final = (0, 9)  # older backups have neither users nor settings
RETRY: Final = "run it again with --replace"


@dataclass(frozen=True, slots=True)
class RestoreWish:
    """What the user wants of a backup. `order` is None if the keys stay as they are."""

    order: RestoreOrder | None = INTO_EMPTY
    users: bool = False
    settings: bool = False
    dry_run: bool = False

    def divide(self, state: ClusterState) -> tuple[ClusterState, ClusterState]:
        """What is applied, and what is left out."""
        return (
            ClusterState(state.users if self.users else {}, state.settings if self.settings else {}),
            ClusterState(
                {} if self.users else state.users,
                {} if self.settings else state.settings,
                state.default_rules,
            ),
        )


ONLY_KEYS: Final = RestoreWish()


@dataclass(frozen=True, slots=True)
class _Filled:
    """A primary that has loaded its part: its epoch then, its first slot, and the number of keys."""

    epoch: int
    slot: int
    keys: int
    had_keys: bool = False  # then a replica's number of keys does not tell which ones it has

    @classmethod
    def of(cls, primary: Primary, had_keys: bool) -> _Filled:
        slot = min(slot_set(primary.ranges), default=-1)
        return cls(int(primary.facts.get("epoch", -1)), slot, primary.number("keys"), had_keys)

    def serving(self, views: Sequence[NodeView]) -> list[NodeView]:
        """The nodes that serve this part."""
        owners = (view for view in views if any(first <= self.slot <= last for first, last in view.owned))
        return [view for view in owners if not view.loading]

    def check(self, views: Sequence[NodeView]) -> None:
        """Raises PartlyRestored if the shard serves in a new epoch, and may lack the keys that it got."""
        for view in self.serving(views):
            if view.number("grapevine_shard_epoch") <= self.epoch:
                continue
            if self.had_keys:
                raise PartlyRestored(
                    f"the shard of {view.address} failed over, and may have its old keys: {RETRY}"
                )
            if view.keys + view.number("expired_keys") + view.number("evicted_keys") < self.keys:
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
    wish: RestoreWish = ONLY_KEYS,
    accepts: Callable[[Sequence[Finding]], bool] = lambda _findings: True,
) -> int:
    """Returns 0 when the cluster has all that was wished for.

    Args:
        until_s, key_file: see open_source.
        accepts: warns before keys are deleted, and returns whether to go on.
    """
    members = Members(address)
    try:
        with open_source(paths, until_s, reporter, key_file) as found, closing(LocalCopies()) as copies:
            source = _out_of_store(found, copies, wish, reporter)
            wanted, left_out = wish.divide(trio.run(missing_state, address, source))
            trio.run(check_users_last, address, wanted.users)
            findings = _examine(members, source, wish, reporter)
            if wish.dry_run:
                _describe(findings, wanted, reporter)
            elif accepts(findings):
                trio.run(_perform, members, source, wish.order, wanted, reporter)
            else:
                return 1
            name_left_out(left_out, source, reporter)
    except Failed as error:
        reporter.failed(str(error))
        return 1
    return 0


async def fill(address: Address, source: BackupSource, reporter: Reporter) -> None:
    """Restores the keys into an empty cluster, and waits for its replicas and its files.

    Raises:
        Failed: the restore failed. The cluster is empty again, unless the message says otherwise.
    """
    left_out = await missing_state(address, source)
    await _fill_copies(Members(address), source, reporter, INTO_EMPTY)
    name_left_out(left_out, source, reporter)


async def replace_all(address: Address, source: BackupSource, reporter: Reporter) -> None:
    """Like `fill`, over the cluster's keys and functions. It changes nothing if the data does not fit."""
    members = Members(address)
    order = RestoreOrder(replaces=True)
    primaries = await _ask_primaries(members, order, reporter)
    await trio.to_thread.run_sync(rehearse, source, order, primaries, reporter)
    await _fill_copies(members, source, reporter, order)


# -- before anything changes


def _out_of_store(
    source: BackupSource, copies: LocalCopies, wish: RestoreWish, reporter: Reporter
) -> BackupSource:
    """While keys are replaced, clients wait and a full shard has no way back. So no store may fail then."""
    if wish.dry_run or wish.order is None or not wish.order.replaces or not stored_bytes(source):
        return source
    if not has_room_for(stored_bytes(source)):
        reporter.note(f"warning: {source.place} does not fit in TMPDIR, so the load depends on the store")
        return source

    try:
        return downloaded(source, copies, reporter.progress)
    except Failed as error:
        raise Failed(f"{error}. Nothing was changed") from None


def _examine(members: Members, source: BackupSource, wish: RestoreWish, reporter: Reporter) -> list[Finding]:
    """Returns what the restore would delete or evict. Raises Failed if it cannot work."""
    order, manifest = wish.order, source.manifest
    if (wish.users or wish.settings) and not (manifest and is_at_least(manifest.grapevine, USERS_SINCE)):
        raise Failed(f"{source.place} has no users or settings: only a backup of 0.9 or later carries them")
    try:
        if order is None:
            check_sum(source.parts[0])
            return []
        if order.skip_types or wish.dry_run:
            read_source(source, reporter, order.skip_types)
        if order.needs_empty_cluster and not wish.dry_run:  # a failure loses nothing
            return []
        shards = trio.run(shards_at, members.known[0])
        findings = _rehearse(members, shards, source, order, reporter)
    except OSError as error:
        raise Failed(f"cannot read {error.filename or source.place}: {error.strerror}") from None
    except Failed as error:
        raise Failed(f"{error}. Nothing was changed") from None
    if wish.dry_run:
        for line in (*unreachable_warnings(manifest), f"{source.place} can be restored"):
            reporter.note(line)
        reporter.note(f"would restore it into {many(len(shards), 'shard')}")
    return findings


def _rehearse(
    members: Members,
    shards: Sequence[NodeView],
    source: BackupSource,
    order: RestoreOrder,
    reporter: Reporter,
) -> list[Finding]:
    present = sum(each.keys for each in shards)
    if present and order.needs_empty_cluster:
        raise Failed(f"the cluster has {present} keys, and a restore needs an empty one, or --replace")
    primaries = trio.run(_ask_primaries, members, order, reporter)
    _check_databases(primaries, source, order)
    keys, doubts = rehearse(source, order, primaries, reporter)
    if not (order.replaces and present):
        return []
    numbers = ", ".join(map(str, sorted(order.databases or ())))
    what = f"all keys of database {numbers}" if numbers else f"all {present} keys of the cluster"
    return [Finding(f"{keys} keys of the backup replace {what}", destroys=True), *map(Finding, doubts)]


async def _ask_primaries(members: Members, order: RestoreOrder, reporter: Reporter) -> list[Primary]:
    """Returns their facts, once all of them would begin the restore."""
    primaries = await _open(members, reporter, [*order.words(), "CHECK"])
    close_all(primaries)
    return primaries


def _describe(findings: Sequence[Finding], wanted: ClusterState, reporter: Reporter) -> None:
    for each in findings:
        reporter.note(f"warning: {each}")
    for kind, names in (("users", wanted.users), ("settings", wanted.settings)):
        if names:
            reporter.note(f"would restore the {kind} {', '.join(sorted(names))}")


# -- the restore


async def _perform(
    members: Members,
    source: BackupSource,
    order: RestoreOrder | None,
    state: ClusterState,
    reporter: Reporter,
) -> None:
    if order is not None:
        await _fill_copies(members, source, reporter, order, explains=order.replaces)
    await apply_state(await members.answering(), state, reporter)


async def _fill_copies(
    members: Members, source: BackupSource, reporter: Reporter, order: RestoreOrder, *, explains: bool = False
) -> None:
    """Fills the primaries, and waits for the replicas and the files. `explains`: see `_replace`."""
    with closing(Announcement()) as news:
        filled = await (_replace if explains else _fill)(members, source, reporter, order, news)
        await _until_whole(members, filled, source, reporter)


async def _replace(
    members: Members, source: BackupSource, reporter: Reporter, order: RestoreOrder, news: Announcement
) -> list[_Filled]:
    """Like `_fill`, but a failure says what has become of the old keys."""
    await _ask_primaries(members, order, reporter)  # the rehearsal may have taken long
    try:
        return await _fill(members, source, reporter, order, news)
    except PartlyRestored:
        raise
    except (Failed, KeyboardInterrupt) as error:
        state = "Each shard has its old keys, unless it needed their memory"
        raise PartlyRestored(f"{str(error) or 'interrupted'}. {state}: repeat the restore") from None


async def _fill(
    members: Members, source: BackupSource, reporter: Reporter, order: RestoreOrder, news: Announcement
) -> list[_Filled]:
    """`news`: until it ends, a replica without the restored data answers LOADING."""
    primaries = await _open(members, reporter, order.words())
    had_keys = [bool(each.facts.get("keys")) and not order.needs_empty_cluster for each in primaries]
    try:
        _check_databases(primaries, source, order)
        await news.begin(primaries[0].address)
        strays = await _load(primaries, source, reporter)
        _check_counts(primaries, source)
        await _adopt_databases(primaries, reporter)
        await _define_namespaces(primaries, source, reporter)
        await _commit(primaries)
    except NotYet as error:
        advice = ". The cluster is empty again: retry the restore" if order.needs_empty_cluster else ""
        raise Failed(f"{error}{advice}") from None
    finally:
        news.end_at_routers()
        close_all(primaries)
    _warn(primaries, source, strays, reporter)
    _summarize(primaries, source, reporter)
    return list(map(_Filled.of, primaries, had_keys, strict=False))


def _warn(primaries: Sequence[Primary], source: BackupSource, strays: int, reporter: Reporter) -> None:
    if strays and any(part.known and part.known.imported_slots is None for part in source.parts):
        reporter.note(
            f"warning: {strays} keys were on a shard that did not own their slot, and this backup does not"
            " say whether clients could read them there: one that a client had deleted at the owner is back"
        )
    for warning in unreachable_warnings(source.manifest):
        reporter.note(warning)
    for what in _lines_of(primaries, "left-out"):
        reporter.note(f"{LEFT_OUT_MARK}{what}")
    for number in _lines_of(primaries, "doubtful-databases"):
        reporter.note(
            f"warning: the backup's database {number} is whole, but cluster-databases spreads it here."
            f" Its keys appear in database 0, and begin with {{db{number}}}:"
        )
    if any(each.facts.get("captured") for each in primaries):
        reporter.note(
            "warning: some names in the backup's database 0 begin with {dbN}:, which marks the keys of a"
            " whole database here. Clients find them in database N, without that prefix"
        )


def _summarize(primaries: Sequence[Primary], source: BackupSource, reporter: Reporter) -> None:
    expired = sum(primary.number("expired") for primary in primaries)
    keys = sum(primary.number("keys") for primary in primaries)
    gone = f"; {expired} had expired" if expired else ""
    shards = many(len(primaries), "shard")
    reporter.note(f"restored {keys} key{'s' * (keys != 1)} from {source.place} into {shards}{gone}")
    if source.manifest is not None and source.manifest.lost_slots:
        reporter.note(
            f"{LEFT_OUT_MARK}what was lost before this backup: slots {source.manifest.lost_slots} are empty"
        )


async def _open(members: Members, reporter: Reporter, options: Sequence[str]) -> list[Primary]:
    """Begins the restore on all primaries, and returns their connections."""
    began = trio.current_time()
    timeout_ms = WRITE_MS if "DB" in options else TIMEOUT_MS  # a whole database is deleted key by key
    while True:
        primaries: list[Primary] = []
        try:
            primaries = await find_primaries(members)
            await all_learn(primaries[:1], "BACKUP", "RESTORE", *options, timeout_ms=timeout_ms)
            await all_learn(primaries[1:], "BACKUP", "RESTORE", *options, timeout_ms=timeout_ms)
            check_slots(primaries)
        except NotYet as error:
            close_all(primaries)
            if isinstance(error, Occupied):  # a large backup takes minutes
                began = trio.current_time()
            elif trio.current_time() - began > TRY_FOR_S:
                raise Failed(f"{error}; gave up after {TRY_FOR_S:.0f} s") from None
            reporter.progress(f"waiting: {error}")
            await trio.sleep(RETRY_INTERVAL_S)
        except BaseException:
            close_all(primaries)
            raise
        else:
            return primaries


def _check_databases(primaries: Sequence[Primary], source: BackupSource, order: RestoreOrder) -> None:
    there = min(each.number("database-count") for each in primaries)
    if order.databases is None and source.manifest is not None and source.manifest.databases > there:
        raise Failed(
            f"{source.place} has keys in database {source.manifest.databases - 1}, but the number of"
            f" databases here is {there}: raise databases"
        )


async def _load(primaries: Sequence[Primary], source: BackupSource, reporter: Reporter) -> int:
    """Sends the files in up to three passes (node/backups/restore.py). Returns the number of added strays."""
    progress = _Progress(reporter, source)
    await _feed_all([(each, _parts_for(each, source)) for each in primaries], progress)

    if changes_slots := any(each.facts.get("changes-slots") for each in primaries):
        await _feed_all([(each, _other_parts(each, source)) for each in primaries], progress)

    before = sum(each.number("keys") for each in primaries)
    if source.manifest is not None and _taken(primaries) < source.manifest.reachable_keys:
        shares = [
            (each, source.parts if changes_slots else _parts_for(each, source, strays=True))
            for each in primaries
        ]
        await _feed_all(shares, progress, strays=True)
    return sum(each.number("keys") for each in primaries) - before


async def _feed_all(
    shares: Sequence[tuple[Primary, Sequence[SnapshotFile]]], progress: _Progress, *, strays: bool = False
) -> None:
    """One pass, in which each primary gets its share of the files."""
    progress.expect(sum(part.size_bytes for _, parts in shares for part in parts))
    with first_failure():
        async with trio.open_nursery() as nursery:
            for primary, parts in shares:
                nursery.start_soon(_feed, primary, parts, progress, strays)


async def _feed(primary: Primary, parts: Sequence[SnapshotFile], progress: _Progress, strays: bool) -> None:
    for part in parts:
        slots = ("STRAYS" if strays else "OWNED", write_slots(_chosen(part, strays)))
        await primary.ask("BACKUP", "FILE", str(part.path), *slots)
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
    """The files that may hold keys of its slots, if no key changes its slot."""
    mine = slot_set(primary.ranges)
    return [part for part in source.parts if mine & slot_set(_chosen(part, strays))]


def _other_parts(primary: Primary, source: BackupSource) -> list[SnapshotFile]:
    sent = _parts_for(primary, source)
    return [part for part in source.parts if part not in sent]


def _chosen(part: SnapshotFile, strays: bool) -> Ranges:
    return part.stray_ranges if strays else part.ranges


def _taken(primaries: Sequence[Primary]) -> int:
    return sum(
        int(each.facts.get(name, 0))
        for each in primaries
        for name in ("keys", "expired", "duplicates", "unwanted")
    )


def _check_counts(primaries: Sequence[Primary], source: BackupSource) -> None:
    taken = _taken(primaries)
    if source.manifest is not None and taken != source.manifest.reachable_keys:
        raise Failed(
            f"{source.place} has {source.manifest.reachable_keys} keys, but {taken} were loaded, so none"
            " is kept. See grapevine restore --verify"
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
            reporter.note(
                f"{LEFT_OUT_MARK}a namespace, but not its keys: NAMESPACE SET {line} fails at {error}"
            )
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
            if any(map(_keeps_failing, primaries)):
                break
            which = f": {troubles[0]}" if len(filled) > 1 else ""
            reporter.progress(f"waiting for the replicas and the files{which}")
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


def _keeps_failing(view: NodeView) -> bool:
    names = ("rdb_saves_consecutive_failures", "aof_rewrites_consecutive_failures")
    return _is_writing(view) and view.number(names[view.number("aof_enabled")]) >= FAILURES_MAX


class _Progress:
    """Shows how much of the backup all primaries have loaded."""

    def __init__(self, reporter: Reporter, source: BackupSource) -> None:
        self._reporter = reporter
        self._text = f"restoring {source.place}"
        self._total_bytes = self._done_bytes = 0

    def expect(self, count_bytes: int) -> None:
        self._total_bytes += count_bytes

    def add(self, count_bytes: int) -> None:
        self._done_bytes += count_bytes
        self._reporter.progress(self._text, min(1.0, self._done_bytes / max(1, self._total_bytes)))
