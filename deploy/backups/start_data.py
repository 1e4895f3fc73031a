"""Gathers what one start of `grapevine up` finds, and asks data_choice.py. It changes nothing.

All of it blocks, and raises Failed, ConfigError, PlanError or OSError.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from deploy.backups.backup_files import files_with
from deploy.backups.data_choice import Choice, DataFile, Found, NodeCopy, NodeData, Refusal, choose_data
from deploy.backups.data_survey import NodeSurvey, examine_file, find_damage
from deploy.backups.dump_at_stop import files_of
from deploy.local.access.password import shared_config
from deploy.local.drop_in import data_of_redis, files_of_redis
from deploy.local.encryption_key import key_file_in_use
from deploy.local.first_start import first_backup
from deploy.local.member_states import has_lost_members, has_outside_members
from deploy.local.owner.overrides import settings_at_load
from deploy.operations.stopping import saves_data
from node.backups.dump_label import NOWHERE, Position
from router.dump.history import DataHistory, read_history
from router.dump.node_files import find_node_files, latest_position, snapshot_paths
from router.dump.record import OWN_FOLDER, DumpRecord, read_dump_record

if TYPE_CHECKING:
    from deploy.local.plan import ClusterPlan
    from deploy.local.record import ClusterRecord
    from deploy.local.wanted_cluster import UpOptions
    from node.config.config import Config
    from node.snapshots.disk import Files

RESTORED_MAX: Final = 20  # names in the history


@dataclass(frozen=True, slots=True)
class StartData:
    """What a start has found and chosen."""

    found: Found
    choice: Choice

    def history(self) -> DataHistory:
        """What the drop-in remembers once this start has begun."""
        found = self.found
        restored = dict(found.restored)
        if self.choice.takes_restore:
            restored[found.restore] = found.restore_file.digest if found.restore_file else ""
        for name in list(restored)[:-RESTORED_MAX]:
            del restored[name]

        replaces = found.replaces
        if found.is_new or self.choice.takes_restore:
            replaces = tuple(each.digest for each in found.of_redis if each.digest)
        first = found.restore if found.is_new else found.first_restore
        return DataHistory(found.dumped, replaces=replaces, first_restore=first, restored=restored)


def name_of_backup(options: UpOptions) -> str:
    return " ".join(map(str, options.restore))


def for_new_drop_in(options: UpOptions, redis: Config, *, is_retry: bool) -> StartData:
    """`is_retry`: the directory has a first start that did not finish, whose data no client has changed."""
    directory, name = options.directory, redis.text("dbfilename")
    files = files_with(key_file_in_use(directory, options.settings))
    paths = files_of_redis(redis) if options.restore else data_of_redis(redis)
    snapshots = [] if is_retry else filter(Path.is_file, snapshot_paths(directory, name))

    found = Found(
        is_new=True,
        restore=name_of_backup(options),
        restore_file=_named_file(options, files),
        dump=_dump_of_earlier_cluster(directory, name, files) if name else None,
        of_redis=tuple(filter(None, (examine_file(each, files) for each in paths))),
        nodes=tuple(NodeData("", (NodeCopy(each),)) for each in snapshots),
    )
    return _decide(options, found)


def _dump_of_earlier_cluster(directory: Path, name: str, files: Files) -> DataFile | None:
    """The dump of a first start that no client has used is only a copy of Redis's data."""
    dump = examine_file(directory.absolute() / OWN_FOLDER / name, files)
    record = read_dump_record(directory)
    is_recorded = (
        dump is not None and record is not None and any(each.digest == dump.digest for each in record.own)
    )
    return None if is_recorded and first_backup(directory) is None else dump


def for_other_cluster(options: UpOptions, known: ClusterRecord | None) -> StartData:
    """For a cluster that runs, or is no drop-in. Its nodes' data always stays."""
    found = Found(is_new=known is None, restore=name_of_backup(options))
    if known is not None:
        restored = read_history(options.directory).restored
        found = replace(found, first_restore=_first_restore(options, known), restored=restored)
    return _decide(options, found)


def for_stopped_drop_in(
    options: UpOptions,
    known: ClusterRecord,
    plan: ClusterPlan,
    redis: Config | None,
    *,
    before: DumpRecord,
    now: DumpRecord,
) -> StartData:
    """`before` and `now` have the dump's places. `redis`: the replaced server's configuration, if known."""
    directory = plan.directory
    files = files_of(plan)
    last_plan = replace(known, settings=plan.settings).plan(directory)  # a router may move with its port
    history = read_history(directory)
    survey = _survey_of(plan, before, plan.settings if options.config_file is None else known.settings)
    nodes = tuple(map(survey.examine, plan.nodes()))

    dump = _find_dump(directory, before, now, files)
    paths = [Path(now.redis_path)] * bool(now.redis_path) if redis is None else files_of_redis(redis)
    of_redis = [examine_file(each, files) for each in paths if dump is None or each != dump.path]
    original = before.original if before.keeps_path else now.original
    first_restore, restored = _first_restore(options, known), {}
    if first_restore and first_restore == before.redis_path:  # 0.11 has recorded that without --restore too
        restored[first_restore] = before.original.digest if before.original else ""
        first_restore = ""
    is_passed = dump is not None and before.is_disputed and dump.path == before.path(directory)

    found = Found(
        restore=name_of_backup(options),
        restore_file=_named_file(options, files),
        interrupted=examine_file(Path(before.loading), files) if before.loading else None,
        dump=dump,
        of_redis=tuple(filter(None, of_redis)),
        nodes=nodes,
        own=tuple(each.digest for each in before.own),
        original=original.digest if original and dump and str(dump.path) == now.redis_path else "",
        first_restore=history.first_restore or first_restore,
        restored=restored | history.restored,
        dumped=_last_dumped(plan, nodes, before, history),
        passed=dump.digest if dump and is_passed else history.passed,
        replaces=history.replaces or _replaced_before_history(before, of_redis),
        has_log=survey.config.flag("appendonly"),
        is_dump_due=before.is_outdated,
        saves_only_for_dump=not (saves_data(survey.config.shown()) or before.is_disputed),
        is_dump_final=bool(before.stopped_files) and before.stopped_files == before.node_files,
        has_other_members=has_outside_members(last_plan, only_nodes=True),
        has_lost_members=has_lost_members(last_plan),
    )
    return _verified(options, _with_one_name(found), files)


def _survey_of(plan: ClusterPlan, record: DumpRecord, naming: Sequence[str]) -> NodeSurvey:
    """`naming`: the settings that name the nodes' files now. A start with --config renames them later."""
    decided = settings_at_load(plan)
    saving = [f"{name}={decided[name]}" for name in ("appendonly", "save") if name in decided]
    names = [each for each in naming if each.startswith(("dbfilename=", "appenddirname="))]
    stopped = record.stopped_files
    return NodeSurvey(
        plan,
        files_of(plan),
        shared_config(plan.directory, [*plan.settings, *saving]),
        shared_config(plan.directory, names),
        is_log_switched="appendonly" in decided,
        stopped=None if stopped is None else frozenset(each.digest for each in stopped.values()),
    )


def _find_dump(directory: Path, before: DumpRecord, now: DumpRecord, files: Files) -> DataFile | None:
    """As in Redis, a new `dir` or `dbfilename` names the dump. A new --keep-dump-path only moves it."""
    places = [before.path(directory), now.path(directory)]
    if before.keeps_path == now.keeps_path:
        places.reverse()
    return next(filter(None, (examine_file(each, files) for each in places)), None)


def _named_file(options: UpOptions, files: Files) -> DataFile | None:
    match options.restore:
        case [Path() as path] if path.is_file():
            return examine_file(path.parent.resolve() / path.name, files)
    return None


def _with_one_name(found: Found) -> Found:
    """--restore may name the dump or a node's file by another path."""
    named = found.restore_file
    files = (found.dump, *(copy for node in found.nodes for copy in node.copies))
    for file in files:
        if named is not None and file is not None and named.path.resolve() == file.path.resolve():
            return replace(found, restore_file=replace(named, path=file.path))
    return found


def _first_restore(options: UpOptions, known: ClusterRecord) -> str:
    """Before 0.11 it was not recorded. The repetition of an unfinished first start names the same."""
    first = first_backup(options.directory)
    return name_of_backup(options) if first is None and not known.formed else first or ""


def _last_dumped(
    plan: ClusterPlan, nodes: tuple[NodeData, ...], record: DumpRecord, history: DataHistory
) -> Position:
    """Version 0.11 has recorded only which snapshots it has dumped."""
    pairs = zip(plan.nodes(), nodes, strict=True)
    dumped = {data.shard: NOWHERE for node, data in pairs if data.shard and node.name in record.node_files}

    digests = {each.digest for each in record.node_files.values()}
    found = trio.run(find_node_files, plan.directory, record.name, files_of(plan))
    covered = latest_position([each for each in found if each.stamp.digest in digests])
    for shard, point in (*history.dumped.items(), *covered.items()):
        dumped[shard] = max(point, dumped.get(shard, NOWHERE))
    return dumped


def _replaced_before_history(record: DumpRecord, of_redis: list[DataFile | None]) -> tuple[str, ...]:
    """Version 0.11 has not recorded Redis's log. The nodes' data has replaced it all the same."""
    logs = [each.digest for each in of_redis if each is not None and each.digest and each.path.is_dir()]
    return (*logs, record.original.digest) if record.original else tuple(logs)


def _verified(options: UpOptions, found: Found, files: Files) -> StartData:
    """Only the file that is chosen is read to its end."""
    data = _decide(options, found)
    chosen = data.choice.load
    if chosen is None or not (damage := find_damage(chosen.path, files)):
        return data

    def marked(file: DataFile | None) -> DataFile | None:
        return replace(chosen, damage=damage) if file == chosen else file

    found = replace(
        found,
        dump=marked(found.dump),
        restore_file=marked(found.restore_file),
        interrupted=marked(found.interrupted),
    )
    return _verified(options, found, files)


def _decide(options: UpOptions, found: Found) -> StartData:
    choice = choose_data(found)
    if not isinstance(choice, Refusal):
        return StartData(found, choice)
    if choice.offer is None:
        raise Failed(choice.text)
    if found.is_new:
        raise Failed(f"{choice.text}. To start with the dump, add --restore {choice.offer}")

    words = ["grapevine", "up", "--dir", str(options.directory), "--restore", str(choice.offer)]
    if options.config_file is not None:
        words += ["--drop-in", "--config", str(options.config_file)]
    raise Failed(f"{choice.text}. To replace all data with the dump's, run: {shlex.join(words)}")
