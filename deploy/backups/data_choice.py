"""Decides which copy of the data a start loads. No I/O, and the times of files decide nothing.

The nodes' data wins, unless it is missing or the owner has replaced the dump. Whatever is replaced is kept.
The first row that matches applies:

    --restore of a backup not yet loaded, or an interrupted load    that backup
    a new cluster, with a drop-in's dump beside Redis's data        the dump if it replaces that; else refuse
    a new cluster                                                   Redis's log, else its dump
    the dump was deleted, and the nodes save only for it            nothing
    no usable data at the nodes                                     the dump
    another dump that is damaged, empty or beside a log             refuse
    another dump, such as an older backup                           the dump
    too many members have lost their directories                    the dump if it has all; else refuse
    our dump, with data that the nodes lack, and none the reverse   the dump
    a shard has lost its data, and the others have gone on          refuse
    no dump, Redis's original, or ours                              the newest readable copy of the nodes
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from pathlib import Path

from node.backups.dump_label import NOWHERE, DumpLabel, Point, Position, reaches


@dataclass(frozen=True, slots=True)
class DataFile:
    """A dump, or the directory of Redis's log. `damage` says why it cannot be loaded, and names it."""

    path: Path
    digest: str = ""
    label: DumpLabel = field(default_factory=DumpLabel)
    is_by_grapevine: bool = False
    is_empty: bool = False
    damage: str = ""


@dataclass(frozen=True, slots=True)
class NodeCopy:
    """A node's snapshot, or the directory of its log.

    Attributes:
        point: None if only the node can read it; NOWHERE if it is not of the node's shard.
        damage: why the node cannot serve it. The text names the file.
        is_copied_in: it has changed since the node has ended.
        is_cut: the log ends early, and the node loads the part before that.
    """

    path: Path
    point: Point | None = None
    is_log: bool = False
    is_empty: bool = False
    is_copied_in: bool = False
    is_cut: bool = False
    damage: str = ""


@dataclass(frozen=True, slots=True)
class NodeData:
    """The copies of one node, of which it loads the first. `shard` is '' if it has none."""

    shard: str
    copies: tuple[NodeCopy, ...] = ()

    @property
    def is_harmed(self) -> bool:
        return not self.copies or bool(self.copies[0].damage) or self.copies[0].is_cut

    @property
    def usable(self) -> NodeCopy | None:
        return next((each for each in self.copies if not each.damage), None)


@dataclass(frozen=True, slots=True)
class Found:
    """What a start finds.

    Attributes:
        is_new: no client has written to this cluster.
        restore: the words of --restore; '' without it.
        restore_file: what they name, if that is one file which this cluster could load in place of its data.
        interrupted: the file that the last start had begun to load.
        dump: the file in the dump's place.
        of_redis: Redis's log and dump where they are not in that place. It would load the first.
        own: the digests of the last dump.
        original: that of the file which was at Redis's path before the dump.
        first_restore, restored, dumped, passed, replaces: see DataHistory.
        has_log: `appendonly` is on.
        saves_only_for_dump: the nodes have neither `save` rules nor a log.
        is_dump_due: the last start has not written its dump, so there may never have been one in that place.
        is_dump_final: the dump was written after the nodes had ended.
        has_other_members: nodes elsewhere may be serving the data.
        has_lost_members: the cluster must be formed anew, and its new nodes cannot serve the old ones' files.
    """

    is_new: bool = False
    restore: str = ""
    restore_file: DataFile | None = None
    interrupted: DataFile | None = None
    dump: DataFile | None = None
    of_redis: tuple[DataFile, ...] = ()
    nodes: tuple[NodeData, ...] = ()
    own: tuple[str, ...] = ()
    original: str = ""
    first_restore: str = ""
    restored: Mapping[str, str] = field(default_factory=dict)
    dumped: Position = field(default_factory=dict)
    passed: str = ""
    replaces: tuple[str, ...] = ()
    has_log: bool = False
    saves_only_for_dump: bool = False
    is_dump_due: bool = False
    is_dump_final: bool = False
    has_other_members: bool = False
    has_lost_members: bool = False


@dataclass(frozen=True, slots=True)
class Choice:
    """A start that goes on.

    Attributes:
        load: the file that replaces the nodes' data. None: they keep it, or a new cluster `takes_restore`.
        moved: files that are set aside first.
        kept: copies that stay with their nodes until the load succeeds, and are set aside as well.
        notes: for the owner.
    """

    load: DataFile | None = None
    takes_restore: bool = False
    moved: tuple[Path, ...] = ()
    kept: tuple[Path, ...] = ()
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Refusal:
    """`text` has the reason and one way on. The other way is to --restore the file `offer`."""

    text: str
    offer: Path | None = None


class _Dump(Enum):
    ABSENT = "absent"
    RECORDED = "the last dump"
    LATER = "a dump of this cluster since then, as from redis-cli --rdb"
    ORIGINAL = "Redis's own"
    PASSED = "another, which the nodes' saves have overtaken"
    OTHER = "another"


def choose_data(found: Found) -> Choice | Refusal:
    """What this start loads, sets aside and says."""
    if found.is_new:
        return _for_new_cluster(found)

    unasked = _unasked(found)
    if not found.restore:
        return unasked

    file = found.restore_file
    is_offered = file is not None and isinstance(unasked, Refusal) and file.path == unasked.offer
    if is_offered or not _was_restored(found):
        return _restore(found)
    if isinstance(unasked, Refusal) or (file and unasked.load and file.path == unasked.load.path):
        return unasked

    note = (
        f"--restore is not repeated: the cluster has loaded {found.restore} before, and goes on with its own"
        " data. To replace that, use grapevine restore --replace"
    )
    return replace(unasked, notes=(note, *unasked.notes))


# ---- a new cluster ---------------------------------------------------------------------------------------


def _for_new_cluster(found: Found) -> Choice | Refusal:
    files = [each for each in (found.dump, *found.of_redis) if each is not None]
    copies = [copy for node in found.nodes for copy in node.copies]
    if copies and (files or found.restore):
        return Refusal(
            f"{copies[0].path} has data, but its cluster.json is missing. Put that file back, or start with"
            f" another --dir and --restore {copies[0].path}"
        )
    if found.restore or not files:
        return Choice(takes_restore=bool(found.restore))

    of_redis = found.of_redis[0] if found.of_redis else files[0]
    dumps = [each for each in files if each.is_by_grapevine or each is found.dump] or [of_redis]
    of_drop_in = dumps[-1] if _supersedes(dumps[-1], dumps[0]) else dumps[0]
    if of_drop_in is of_redis or _supersedes(of_drop_in, of_redis):
        return Choice(of_drop_in)
    return Refusal(
        f"{of_drop_in.path} is a drop-in's dump and {of_redis.path} is Redis's data, and either may be the"
        f" newer one. To start with Redis's data, add --restore {of_redis.path}",
        of_drop_in.path,
    )


def _supersedes(file: DataFile, other: DataFile) -> bool:
    position, earlier = file.label.position, other.label.position
    is_later = not position.keys().isdisjoint(earlier) and reaches(position, earlier)
    return is_later or other.digest in file.label.replaces


# ---- --restore -------------------------------------------------------------------------------------------


def _was_restored(found: Found) -> bool:
    """A unit repeats its command at each boot, also if a backup job has rewritten the file since."""
    file = found.restore_file
    if found.restore == found.first_restore or (file and file.digest in found.restored.values()):
        return True
    if found.restore not in found.restored:
        return False

    # The owner may use one name for several backups. A job or a retired Redis leaves one of these there.
    if file is None or file.is_by_grapevine or file.is_empty or file.damage:
        return True
    return _is_of_this_cluster(found, file) or file.digest in found.own


def _restore(found: Found) -> Choice | Refusal:
    file = found.restore_file
    if file is None:
        return Refusal(
            f"--restore {found.restore}: the cluster exists already, and its data stays. Choose another --dir"
            " for a new one, or start this one and use grapevine restore --replace"
        )
    if file.damage:
        return Refusal(f"{file.damage}. To start with the drop-in's own data, leave --restore out")
    return replace(
        _replacing(found, file, f"warning: {file.path} replaces the drop-in's data"), takes_restore=True
    )


# ---- the nodes against the dump --------------------------------------------------------------------------


def _unasked(found: Found) -> Choice | Refusal:
    if file := found.interrupted:
        return _load(found, file, f"the last start did not finish loading {file.path}: it begins again")

    if refusal := _only_log_damaged(found):
        return refusal
    dump = found.dump
    if dump is not None and _kind_of(found) is _Dump.OTHER:
        return _copied_in(found, dump)
    if found.has_other_members:
        return _serve_nodes(found)

    if _is_emptied(found):
        paths = tuple(copy.path for node in found.nodes for copy in node.copies)
        return Choice(moved=paths, notes=("warning: the dump was removed, so the drop-in starts empty",))
    if dump is not None and not _newest(found):
        return _load(found, dump, f"warning: the nodes have no usable data, so {dump.path} is loaded")
    if found.has_lost_members and _newest(found):
        return _for_new_members(found)
    if dump is not None and _is_dump_newest(found):
        return _load(found, dump, f"warning: {dump.path} is newer than the nodes' files, so it is loaded")
    return _lost_shard(found) or _serve_nodes(found)


def _is_emptied(found: Found) -> bool:
    """Without rules or a log, the nodes' files are as old as the dump. They must not outlive it."""
    is_removed = found.dump is None and bool(found.own) and not found.is_dump_due
    is_twin = bool(_newest(found)) and not _has_gone_on(found, found.dumped)
    return found.saves_only_for_dump and is_removed and is_twin


def _only_log_damaged(found: Found) -> Refusal | None:
    """Such a log can often be repaired, and has far more than any snapshot."""
    has_all = found.is_dump_final and _kind_of(found) is _Dump.RECORDED
    logged = {node.shard for node in found.nodes if node.usable and node.usable.is_log}
    for node in found.nodes:
        if node.shard not in logged and not has_all and node.copies and node.copies[0].is_log:
            log = node.copies[0]
            return Refusal(f"{log.damage}. To start with the last snapshot, move {log.path} away")
    return None


def _copied_in(found: Found, dump: DataFile) -> Choice | Refusal:
    has_keys = any(not each.is_empty for each in _newest(found).values())
    has_log = any(each.is_log for each in _newest(found).values())
    was_running = not (found.is_dump_final or found.has_lost_members)
    if has_log and was_running and _is_of_this_cluster(found, dump):  # a slow backup job has put it there
        return _lost_shard(found) or _serve_nodes(found)
    if not dump.damage and (has_log or (has_keys and dump.is_empty)):
        why = "with appendonly yes the data comes from the log" if has_log else "it has no keys"
        return Refusal(
            f"{dump.path} was copied in, but {why}. To keep the drop-in's data, move that file away",
            dump.path,
        )
    return _load(found, dump, f"{dump.path} was copied in: its data replaces the drop-in's")


def _is_dump_newest(found: Found) -> bool:
    """An owner who has put earlier files into all nodes' directories wants those, and not the last dump."""
    behind = _shards_behind(found)
    if _kind_of(found) is _Dump.RECORDED:
        behind &= {node.shard for node in found.nodes if node.is_harmed}

    return bool(behind) and _has_dump_all(found)


def _has_dump_all(found: Found) -> bool:
    """Whether it is sound, and no node has gone on since."""
    has_gone_on = _has_gone_on(found, _position_of_dump(found))
    return found.dump is not None and not found.dump.damage and not has_gone_on


def _has_gone_on(found: Found, position: Position) -> bool:
    """Whether the nodes may have later data than that at this position."""
    return any(
        copy.point is None or copy.point.is_after(position.get(shard, NOWHERE))
        for shard, copy in _newest(found).items()
    )


def _for_new_members(found: Found) -> Choice | Refusal:
    dump = found.dump
    if dump is not None and _has_dump_all(found):
        return _replacing(found, dump, f"warning: members have lost their files, so {dump.path} is loaded")

    paths = " ".join(str(each.path) for each in _newest(found).values())
    return Refusal(
        "too many members have lost their directories, and the others have data that no dump has. To go on"
        f" with that data alone, start with another --dir and --restore {paths}",
        None if dump is None or dump.damage else dump.path,
    )


def _lost_shard(found: Found) -> Refusal | None:
    """As Redis does, a drop-in refuses a damaged file, and starts empty once all files are removed."""
    newest = _newest(found)
    offer = found.dump.path if found.dump is not None and not found.dump.damage else None
    for node in found.nodes:
        if node.shard in newest or (newest and not node.shard):
            continue
        if node.copies:
            copy = node.copies[0]
            return Refusal(f"{copy.damage}. To start without that data, move {copy.path} away", offer)
        if offer and node.shard in found.dumped:
            return Refusal(
                f"the nodes of one shard have lost their files, and the others have later data than {offer}."
                " To start with that shard empty, move the dump away",
                offer,
            )
    return None


def _load(found: Found, file: DataFile, why: str) -> Choice | Refusal:
    if file.damage:
        return Refusal(f"{file.damage}. To start without it, move that file away")
    return _replacing(found, file, why)


def _replacing(found: Found, file: DataFile, why: str) -> Choice:
    moved = dict(_misfits(found))
    for path in (copy.path for node in found.nodes for copy in node.copies):
        if path == file.path or found.has_lost_members:
            moved.setdefault(path, "")
    if found.dump is not None and found.dump.path != file.path and _why_keep_dump(found):
        moved[found.dump.path] = ""

    # After an interrupted load, the nodes have what was kept then, or a part of that load.
    kept = [] if found.interrupted else [each.path for each in _newest(found).values()]
    return Choice(
        file,
        moved=tuple(moved),
        kept=tuple(each for each in kept if each not in moved),
        notes=(*filter(None, moved.values()), why, *_elsewhere(found, file)),
    )


def _serve_nodes(found: Found) -> Choice:
    moved = dict(_misfits(found))
    if found.dump is not None and (why := _why_keep_dump(found)):
        moved[found.dump.path] = f"warning: {why}"
    return Choice(moved=tuple(moved), notes=(*moved.values(), *_gaps(found), *_elsewhere(found, None)))


# ---- what is set aside, and what is said -----------------------------------------------------------------


def _misfits(found: Found) -> Iterator[tuple[Path, str]]:
    """The files that would stop their node, or that it would overwrite unused, each with a warning."""
    newest = _newest(found)
    for node in found.nodes:
        for copy in node.copies:
            served = newest.get(node.shard, copy)
            is_served = copy is node.usable and copy.point == served.point
            if copy.damage:
                yield copy.path, f"warning: {copy.damage}"
            elif copy.is_copied_in and not is_served:
                yield copy.path, f"warning: {copy.path} was copied in, but is not its shard's newest data"
            elif copy.point and served.point and copy.point.is_after(served.point):
                yield copy.path, f"warning: {copy.path} is newer than the log, but the log is loaded"


def _why_keep_dump(found: Found) -> str:
    """Why the next save must not overwrite the file in the dump's place; '' if it may."""
    dump, kind = found.dump, _kind_of(found)
    if dump is None or kind is _Dump.ORIGINAL:  # the first save keeps that
        return ""
    if kind in (_Dump.PASSED, _Dump.OTHER):
        return f"{dump.path} is not loaded, because the nodes have saved since it was put there"
    if _shards_behind(found) or not _newest(found):
        return dump.damage or f"{dump.path} is not loaded, although it has later data than some nodes' files"
    return ""


def _gaps(found: Found) -> Iterator[str]:
    """Warns of the files that should be there."""
    newest = _newest(found)
    if _behind(found, found.dumped):
        state = "older files than at the last dump" if newest else "no files, so the drop-in starts empty"
        yield f"warning: the nodes have {state}"
    elif not found.is_dump_final and any(not node.copies and node.shard in newest for node in found.nodes):
        yield "warning: a node has no data files. It copies those of another node, which may be older"

    is_overtaken = any(
        not copy.is_log
        and copy.point
        and copy.point.is_after(_position_of_dump(found).get(shard, copy.point))
        for shard, copy in newest.items()
    )
    if found.dump is not None and is_overtaken:
        yield f"the nodes have saved later data than {found.dump.path} has, and go on with that"

    if found.dump is not None and _has_unsaved_writes(found, found.dump):
        yield f"warning: the nodes go on from their last save, and {found.dump.path} was made just after that"

    if found.has_log and not all(each.is_log for each in newest.values()):
        yield "warning: appendonly is on, but the nodes have no log, so they load their last snapshot"
    is_removed = _kind_of(found) in (_Dump.ABSENT, _Dump.ORIGINAL) and found.own and not found.is_dump_due
    if is_removed and newest:
        yield "warning: the dump was removed, but the nodes still have the data: FLUSHALL deletes it"


def _elsewhere(found: Found, loaded: DataFile | None) -> Iterator[str]:
    known = {*found.replaces, *found.own, *found.restored.values(), loaded.digest if loaded else ""}
    original = found.dump if _kind_of(found) is _Dump.ORIGINAL else None
    for file in filter(None, (*found.of_redis, original)):
        is_backup = _is_later_dump(found, file) and not _behind(found, file.label.position)
        if file.digest not in known and not is_backup:
            yield (
                f"warning: {file.path} has changed, and is not loaded. To replace all data with it, use"
                " grapevine restore --replace"
            )


# ---- facts -----------------------------------------------------------------------------------------------


def _kind_of(found: Found) -> _Dump:
    dump = found.dump
    if dump is None:
        return _Dump.ABSENT
    if dump.digest in found.own:
        return _Dump.RECORDED
    if dump.digest == found.passed:
        return _Dump.PASSED
    if _is_later_dump(found, dump):
        return _Dump.LATER
    return _Dump.ORIGINAL if dump.digest == found.original else _Dump.OTHER


def _is_of_this_cluster(found: Found, file: DataFile) -> bool:
    return any(node.shard in file.label.position for node in found.nodes)


def _is_later_dump(found: Found, file: DataFile) -> bool:
    return _is_of_this_cluster(found, file) and reaches(file.label.position, found.dumped)


def _position_of_dump(found: Found) -> Position:
    """A loaded dump stays in place, so the label of a recorded one may be of any cluster or time."""
    kind = _kind_of(found)
    if found.dump is not None and kind is _Dump.LATER:
        return found.dump.label.position
    return found.dumped if kind is _Dump.RECORDED else {}


def _has_unsaved_writes(found: Found, dump: DataFile) -> bool:
    """A dump from live snapshots may have writes that came after the save which it stands for."""
    position = dump.label.position
    same = {
        shard: each
        for shard, each in position.items()
        if each.history == found.dumped.get(shard, NOWHERE).history
    }
    return _kind_of(found) is _Dump.RECORDED and bool(_behind(found, same) - _behind(found, found.dumped))


def _newest(found: Found) -> dict[str, NodeCopy]:
    """Of each shard that has usable data, the copy that its election chooses."""
    usable = [(node.shard, node.usable) for node in found.nodes if node.shard and node.usable]
    return dict(sorted(usable, key=lambda each: (each[1].point is None, each[1].point, each[1].is_log)))


def _shards_behind(found: Found) -> set[str]:
    return _behind(found, _position_of_dump(found))


def _behind(found: Found, position: Position) -> set[str]:
    """The shards whose nodes lack some of the data at this position."""
    newest = _newest(found)
    shards = position.keys() & {node.shard for node in found.nodes}
    return {
        shard
        for shard in shards
        if shard not in newest or position[shard].is_after(newest[shard].point or position[shard])
    }
