"""Decides what a start loads. No I/O, and it compares no ages and no positions.

The first row that matches applies:

    a marker of another directory, or of a cluster that is gone     refuse
    the cluster has taken over another `dir`                        refuse
    a new cluster                                                   --restore, else Redis's files
    --restore of a file that is not loaded yet                      that file
    Redis's files, on which no Redis runs                           refuse
    nodes that have lost their data                                 refuse
    anything else                                                   the nodes' own files

Unless Redis runs, a start that goes on *takes over*: it writes the marker, and renames Redis's files.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path


@dataclass(frozen=True, slots=True)
class DataFile:
    """A dump or a log.

    Attributes:
        path: as `--restore` takes it.
        digest: '' if it cannot be read.
        is_superseded: the nodes' data has come from it, or is known to be later.
        may_be_stray: it is empty, damaged or by Grapevine, as a backup job or a retired Redis leaves one.
    """

    path: Path
    digest: str
    is_superseded: bool = False
    may_be_stray: bool = False


@dataclass(frozen=True, slots=True)
class Claim:
    """A marker, and the directory that it names."""

    marker: Path
    directory: Path
    is_gone: bool = False


@dataclass(frozen=True, slots=True)
class Found:
    """What a start finds.

    Attributes:
        is_new: no client has written to this cluster.
        is_running: its processes run, so it keeps its data.
        redis_dir: where Redis's files belong; None for a cluster that takes the place of no Redis.
        wants_marker: that directory is this Redis's even without files, and is not merely the current one.
        of_redis: Redis's files. It would load the first.
        foreign_claim: the marker there, unless it is this cluster's.
        former_marker: this cluster's marker in another `dir` than that of --config.
        restore: the words of --restore; '' without it.
        restore_file: what they name, if that can replace the data of an existing cluster.
        first_restore, restored: see Imports.
        orphan: a node's snapshot in a directory without cluster.json.
        loss: why the nodes cannot serve their data; '' if they can.
        last_copy: a file that has that data.
    """

    is_new: bool = False
    is_running: bool = False
    redis_dir: Path | None = None
    wants_marker: bool = False
    is_writable: bool = True
    is_redis_running: bool = False
    of_redis: tuple[DataFile, ...] = ()
    foreign_claim: Claim | None = None
    former_marker: Path | None = None
    restore: str = ""
    restore_file: DataFile | None = None
    first_restore: str = ""
    restored: Mapping[str, str] = field(default_factory=dict)
    orphan: Path | None = None
    loss: str = ""
    last_copy: Path | None = None


@dataclass(frozen=True, slots=True)
class Choice:
    """`load`: None if the nodes keep their data, or if a new cluster gets the backup of --restore."""

    load: DataFile | None = None
    takes_over: bool = False
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Refusal:
    """`text` has the reason, and the ways on."""

    text: str


def decide(found: Found) -> Choice | Refusal:
    if refusal := _wrong_place(found):
        return refusal
    if found.is_new:
        return _for_new_cluster(found)
    if found.restore and not _was_restored(found, found.restore, found.restore_file):
        return _restore(found)

    choice = _own_data(found)
    if isinstance(choice, Refusal) or not found.restore:
        return choice
    note = (
        f"--restore is not repeated: the cluster has loaded {found.restore} before, and goes on with its own"
        " data. To replace that, use grapevine restore --replace"
    )
    return replace(choice, notes=(note, *choice.notes))


def _wrong_place(found: Found) -> Refusal | None:
    claim = found.foreign_claim
    if found.is_running:
        return None

    if claim is not None and claim.is_gone:
        return Refusal(
            f"the data of {found.redis_dir} has moved to the drop-in in {claim.directory}, which is gone."
            f" Put that directory back, or name its new place with --dir. To start without its data, delete"
            f" {claim.marker}"
        )
    if claim is not None:
        return Refusal(
            f"the data of {found.redis_dir} has moved to the drop-in in {claim.directory}. Start with --dir"
            f" {claim.directory}, or give this cluster a redis.conf with another dir. To give up that"
            f" drop-in, delete {claim.marker}"
        )
    if found.former_marker is not None:
        return Refusal(
            f"this drop-in has taken over {found.former_marker.parent}, but the file's dir is"
            f" {found.redis_dir}. If that is another Redis, choose another --dir. If you have changed the"
            f" line, delete {found.former_marker}"
        )
    return None


def _for_new_cluster(found: Found) -> Choice | Refusal:
    if found.orphan is not None and (found.of_redis or found.restore):
        return Refusal(
            f"{found.orphan} has data, but its cluster.json is missing. Put that file back, or start with"
            f" another --dir and --restore {found.orphan}"
        )

    load = None if found.restore else next(iter(found.of_redis), None)
    if load is not None and not (found.is_redis_running or found.is_writable):
        return Refusal(
            f"cannot write in {found.redis_dir}, so Redis's files would stay there with old data: run as"
            f" Redis's user. To accept that, add --restore {load.path}"
        )
    return _going_on(found, load)


def _was_restored(found: Found, name: str, file: DataFile | None) -> bool:
    """A unit repeats its command at each boot, also if a backup job has rewritten the file since."""
    if file is not None and file.digest and file.digest in found.restored.values():
        return True

    is_rival = file is not None and any(file.digest == each.digest for each in _rivals(found))
    if name == found.first_restore and not is_rival:
        return True
    return name in (found.first_restore, *found.restored) and (file is None or file.may_be_stray)


def _restore(found: Found) -> Choice | Refusal:
    file = found.restore_file
    if file is None:
        return Refusal(
            f"--restore {found.restore}: the cluster exists already, and its data stays. Choose another --dir"
            " for a new one, or start this one and use grapevine restore --replace"
        )

    choice = _going_on(found, file)
    return replace(choice, notes=(f"warning: {file.path} replaces the drop-in's data", *choice.notes))


def _own_data(found: Found) -> Choice | Refusal:
    if found.is_running:  # it only finishes a takeover that its dead launcher had begun
        return Choice(takes_over=bool(found.of_redis) and all(each.is_superseded for each in found.of_redis))

    if rivals := _rivals(found):
        return _refuse_rivals(found, rivals)
    if found.loss:
        return Refusal(
            f"{found.loss}. To load the data again, add --restore {found.last_copy or 'BACKUP.rdb'}"
        )
    return _going_on(found, None)


def _rivals(found: Found) -> list[DataFile]:
    return [] if found.is_redis_running else [each for each in found.of_redis if not each.is_superseded]


def _refuse_rivals(found: Found, rivals: list[DataFile]) -> Refusal:
    first = rivals[0]
    paths = " and ".join(str(each.path) for each in rivals)
    way = f"add --restore {first.path}"
    if _was_restored(found, str(first.path), first):
        way = "do the same, start, and load the moved file with grapevine restore --replace"

    return Refusal(
        f"the drop-in has data of its own, and {paths} may have other data. To keep the drop-in's, move"
        f" {paths} away. To replace it, {way}"
    )


def _going_on(found: Found, load: DataFile | None) -> Choice:
    if not found.is_redis_running:
        return Choice(load, takes_over=bool(found.of_redis) or (found.wants_marker and found.is_writable))

    trial = (
        f"warning: a Redis still runs in {found.redis_dir}, so this is a trial, which lacks its later writes."
        " When that Redis has stopped, a start asks which data to keep"
    )
    return Choice(load, notes=(trial,))
