"""Carries out what data_choice.py has decided for a start, and begins a drop-in's dump.

examine          refuses, or chooses the file to load. It changes nothing
prepare          sets files aside, and records the choice, so that a start after a kill loads the same file
before_clients   replaces the data, lets all nodes save it, and only then forgets the choice
run              writes the first dump of that data, while its clients are served
before_ready     waits for that
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.inspection.dump import abandoned_dump
from client.save_request import save_now
from deploy.backups.backup_files import find_source
from deploy.backups.dump_at_stop import convert, files_of
from deploy.backups.dump_place import (
    check_writable,
    find_neighbours,
    is_path_wanted,
    is_still_served,
    last_place,
    original_stamp,
)
from deploy.backups.restore import replace_all
from deploy.backups.setting_aside import SettingAside
from deploy.backups.start_data import StartData, for_other_cluster, for_stopped_drop_in
from deploy.local.companion import Companion
from deploy.local.life import Stage
from deploy.local.shared_settings import is_drop_in
from node.config.config import Config
from node.config.file_access import access_of
from router.dump.history import DataHistory, read_history, write_history
from router.dump.kept_copies import kept_copies
from router.dump.locks import DumpLocks, Lock
from router.dump.node_files import NodeFile, find_node_files, latest_position, stamps_of
from router.dump.record import (
    OWN_FOLDER,
    RECORD_FILE,
    DumpRecord,
    cannot_write_dump,
    read_dump_record,
    stamp_of,
    write_dump_record,
)
from router.dump.replacing import give_way

if TYPE_CHECKING:
    from deploy.local.launched import Launched
    from deploy.local.plan import ClusterPlan
    from deploy.local.record import ClusterRecord
    from deploy.local.report import Reporter
    from deploy.local.wanted_cluster import UpOptions

WANTED_FILE: Final = "dump-path.wanted"


class DumpAtStart(Companion):
    """One start of any local cluster. Its methods raise Failed, ConfigError or OSError.

    Args:
        config: the nodes' parameters.
        origin: the stage in which the launcher begins.
    Attributes:
        data: what `examine` has found and chosen.
        notes: what it has to tell the owner.
    """

    data: StartData

    def __init__(self, options: UpOptions, plan: ClusterPlan, config: Config, origin: Stage) -> None:
        self.notes: list[str] = []
        self._options = options
        self._plan = plan
        self._config = config
        self._directory = plan.directory
        self._origin = origin
        self._name = config.text("dbfilename")
        self._is_drop_in = is_drop_in(plan.settings) and bool(self._name)
        # `before_clients` has each primary save, so the data is safe without a second copy.
        self.defers_replicas = (
            origin is Stage.CREATING and self._is_drop_in and _is_content_with_snapshots(config)
        )

        self._stored = read_dump_record(plan.directory) if self._is_drop_in else None
        self._record = self._stored or DumpRecord(self._name)
        history = DataHistory() if origin is Stage.CREATING else read_history(plan.directory)
        self._had_dump = history.has_dump
        self._has_dump = self._had_dump if options.has_dump is None else options.has_dump
        self._holds_path = history.keeps_path or self._record.keeps_path  # also while there is no dump
        self._wants_path = self._holds_path or (plan.directory / WANTED_FILE).exists()
        self._aside: SettingAside | None = None
        self._first_dump_due = trio.Event()
        self._first_dump_ended = trio.Event()

    @property
    def record(self) -> DumpRecord | None:
        """With the place that `examine` has given the dump; None if the cluster has no dump."""
        return self._record if self._is_drop_in and self._has_dump else None

    # ---- before anything changes -------------------------------------------------------------------------

    def examine(self, known: ClusterRecord | None, first_data: StartData | None) -> None:
        """`known`: the existing cluster. `first_data`: the choice for a new drop-in."""
        options = self._options
        self._check_options()
        redis = self._config_of_redis()
        before = self._record
        if self._is_drop_in and not self._goes_on():
            before = self._place_dump(redis)

        if known is not None and self._is_drop_in and self._origin is Stage.STARTING:
            self.data = for_stopped_drop_in(
                options, known, self._plan, redis, before=before, now=self._record
            )
            load = self.data.choice.load
            self._record = replace(self._record, loading="" if load is None else str(load.path))
            if before.loading and load is None:
                self.notes.append(
                    f"warning: the last start began to load {before.loading}, which is gone. Shards that had"
                    " finished have its data"
                )
        else:
            self.data = first_data or for_other_cluster(options, known)

        self.notes += self.data.choice.notes
        is_loading = options.restore if self._origin is Stage.CREATING else self._record.loading
        self.holds_clients = self._is_drop_in and bool(is_loading)
        self.loads_backup = self.holds_clients

    def _goes_on(self) -> bool:
        """Whether the records belong to routers that are running."""
        return self._origin is Stage.ADOPTING and (self._stored is not None or not self._had_dump)

    def _check_options(self) -> None:
        options = self._options
        if not self._is_drop_in and (options.keeps_dump_path or options.has_dump):
            raise Failed(
                f"{'--dump' if options.has_dump else '--keep-dump-path'} needs --drop-in, and a dbfilename"
            )

        moves = self._has_dump and options.keeps_dump_path not in (None, self._record.keeps_path)
        if self._goes_on() and (moves or self._has_dump != self._had_dump):
            raise Failed(
                "the dump of a running drop-in cannot move, begin or end: run grapevine down --dir"
                f" {self._directory}"
            )

    def _config_of_redis(self) -> Config | None:
        """None if this start does not name it. Without the file, it may run in another directory."""
        options = self._options
        is_recorded = self._origin is not Stage.CREATING and bool(self._record.redis_path)
        if not self._is_drop_in or (options.config_file is None and (is_recorded or not options.drop_in)):
            return None
        return Config.load(options.config_file, options.settings)

    def _place_dump(self, redis: Config | None) -> DumpRecord:
        """Gives the record the place of this start. Returns the record with the last one."""
        redis_path = self._record.redis_path
        if redis is not None:
            redis_path = str(Path(redis.text("dir")).resolve() / self._name)
        before = last_place(self._options, self._stored, redis_path, self._name)

        self._wants_path = self._is_path_wanted(redis_path, redis)
        self._holds_path = self._wants_path and not self._must_wait(redis_path, redis)
        keeps_path = self._holds_path and self._has_dump
        record = replace(before, name=self._name, redis_path=redis_path, keeps_path=keeps_path, loading="")
        has_moved = record.path(self._directory) != before.path(self._directory)
        if keeps_path:
            check_writable(redis_path)
            neighbours = find_neighbours(redis_path, redis)
            if neighbours.has_owner:
                raise Failed(
                    f"a Redis still saves in {Path(redis_path).parent}: stop it, or start with"
                    " --no-keep-dump-path"
                )
            self.notes += neighbours.warnings if has_moved else ()

        if has_moved or not keeps_path or self._origin is Stage.CREATING:
            record = replace(record, original=original_stamp(redis_path))
        self._record = record
        return before

    def _is_path_wanted(self, redis_path: str, redis: Config | None) -> bool:
        if (wish := self._options.keeps_dump_path) is not None:
            return wish
        if self._origin is Stage.CREATING:
            return is_path_wanted(redis_path, redis)
        return self._wants_path

    def _must_wait(self, redis_path: str, redis: Config | None) -> bool:
        """Whether another may own Redis's path. A dump that is there, or is ordered there, does not wait."""
        if self._options.keeps_dump_path or (self._holds_path and self._origin is not Stage.CREATING):
            return False
        if redis is None or not self._has_dump:
            return True

        # At another port, we are a trial: Redis may start again, and so may a second drop-in.
        if self._plan.router_port not in (redis.integer("port"), redis.integer("tls-port")):
            return True
        return find_neighbours(redis_path, redis).may_have_owner or is_still_served(redis_path, redis)

    # ---- before the processes start ----------------------------------------------------------------------

    def prepare(self, reporter: Reporter) -> None:
        """Sets files aside, and writes the records."""
        if not self._is_drop_in:
            (self._directory / RECORD_FILE).unlink(missing_ok=True)
            return

        notes = [] if self._goes_on() else self._change_files()
        for text in (*notes, *self._describe()):
            reporter.note(text)

    def _change_files(self) -> list[str]:
        (self._directory / OWN_FOLDER).mkdir(exist_ok=True)
        self._aside = SettingAside(self.data)
        self._record = self._begun(self._aside)
        write_dump_record(self._directory, self._record)
        notes = list(self._aside.finish())
        if self._record.is_disputed:  # until now, that has kept a file from being loaded
            self._record = replace(self._record, is_disputed=False)
            write_dump_record(self._directory, self._record)
        if self._record.loading:
            return notes

        try:
            self._write_history(self._history())
        except OSError as error:  # a full disk must not keep the data from its readers
            notes.append(f"warning: cannot write in {self._directory}: {error.strerror}")
        notes += self._tidy()

        may_save = self._config.text("save") or self._config.flag("appendonly")
        if may_save and self._has_dump and self._origin is Stage.STARTING:
            trouble = trio.run(give_way, self._directory, self._record, files_of(self._plan))
            notes += [f"warning: {trouble}"] * bool(trouble)
        return notes

    def _begun(self, aside: SettingAside) -> DumpRecord:
        """The record for the new processes."""
        record, choice = self._record, self.data.choice
        path = record.path(self._directory)
        if self._origin is Stage.CREATING:  # the dump of an earlier cluster is kept like any other
            record = replace(record, own=(), node_files={})

        stamp = None if path in choice.moved else stamp_of(path)
        is_current = stamp is not None and record.is_own(stamp) and not record.is_outdated
        has_data = any(node.usable for node in self.data.found.nodes) or self._origin is Stage.ADOPTING
        return replace(
            record,
            loading=str(aside.names.get(Path(record.loading), record.loading)),
            is_outdated=has_data and not is_current,
            directory=str(self._directory.resolve()),
            access=access_of(path) or record.access,
            stopped_files=None,
            saved_s=int(time.time()),
            saves=0,
            took_s=-1,
            trouble="",
            failures=0,
        )

    def _history(self) -> DataHistory:
        history = read_history(self._directory) if self._origin is Stage.ADOPTING else self.data.history()
        return replace(history, has_dump=self._has_dump, keeps_path=self._holds_path)

    def _write_history(self, history: DataHistory) -> None:
        """A wish has a file of its own, because 0.12 takes the path in the records without waiting."""
        write_history(self._directory, history)
        if self._wants_path and not self._holds_path:
            (self._directory / WANTED_FILE).touch()
        else:
            (self._directory / WANTED_FILE).unlink(missing_ok=True)

    def _tidy(self) -> list[str]:
        """Removes surplus copies, and a dump that no longer changes: a job must not copy old data."""
        stored = self._stored
        notes = [] if self._aside is None else list(self._aside.prune())
        if stored is not None and self._origin is not Stage.CREATING:
            former = stored.path(self._directory)
            has_moved = not stored.keeps_path and former != self._record.path(self._directory)
            is_ours = stored.directory == self._record.directory or not stored.keeps_path
            stamp = original_stamp(str(former))
            if (has_moved or not self._has_dump) and is_ours and stamp and stored.is_own(stamp):
                former.unlink()
                notes.append(f"deleted {former}, which would no longer change")

        if not self._has_dump:
            (self._directory / RECORD_FILE).unlink(missing_ok=True)
        return notes

    def _describe(self) -> Iterator[str]:
        record = self._record
        path = record.path(self._directory)
        if not self._has_dump:
            yield "dump     none, until a start with --dump. redis-cli --rdb FILE makes one"
            if os.path.exists(record.redis_path):
                yield f"warning: {record.redis_path} no longer changes, so a job that copies it gets old data"
            return

        form = "encrypted, so Redis cannot read it" if files_of(self._plan).key_name else "in Redis's form"
        yield f"dump     {path}, {form}"
        if record.abandoned_path:
            yield f"warning: {abandoned_dump(record.redis_path, str(path))}"
        if self._origin is Stage.ADOPTING and not record.loading and record.has_foreign_file(self._directory):
            yield (
                f"warning: {path} was replaced, but the nodes still run with their own data. To load it, run"
                f" grapevine restore --replace --from {path} --dir {self._directory}"
            )
        if self._config.flag("appendonly"):
            yield (
                "warning: Redis's own log no longer changes. Back up the dump, and go back to Redis only with"
                " appendonly no (docs/reference/drop-in.md)"
            )

    # ---- with the nodes ----------------------------------------------------------------------------------

    async def before_clients(self, cluster: Launched) -> None:
        if self._record.loading:
            await self._load(cluster, Path(self._record.loading))
            return

        with self._writing_dump(cluster):
            await self._save_nodes(cluster)
            if self._has_dump:
                # LASTSAVE moves now. Later, a job would take that for the end of its own BGSAVE.
                write_dump_record(self._directory, replace(self._record, saved_s=int(time.time())))
                self._first_dump_due.set()

    async def run(self, cluster: Launched) -> None:
        """A router would write the dump too, but from a new snapshot, which costs much more."""
        await self._first_dump_due.wait()
        with self._writing_dump(cluster), ExitStack() as stack:
            await DumpLocks(self._directory).take(Lock.WRITING, stack)
            record = read_dump_record(self._directory) or self._record
            if not record.saves:
                found = await find_node_files(self._directory, self._name, files_of(self._plan))
                await convert(cluster, record, found)
        self._first_dump_ended.set()

    async def before_ready(self, cluster: Launched) -> None:
        del cluster
        if self._first_dump_due.is_set():
            await self._first_dump_ended.wait()

    def undo_first_start(self, cluster: Launched) -> None:
        """A dump without room has only moved Redis's file away. Redis and the next start would be empty."""
        path = self._record.path(self._directory)
        if not self._record.keeps_path or os.path.lexists(path):
            return

        for kept in (each for copies in kept_copies(self._directory, [path]) for each in copies):
            if kept.is_file() and (stamp := original_stamp(str(kept))) and self._record.is_original(stamp):
                kept.rename(path)
                cluster.reporter.note(f"Redis's own file is back at {path}")
                return

    @contextmanager
    def _writing_dump(self, cluster: Launched) -> Iterator[None]:
        try:
            yield
        except (Failed, OSError) as error:
            cluster.reporter.note(f"warning: {cannot_write_dump(self._record.path(self._directory), error)}")

    async def _load(self, cluster: Launched, path: Path) -> None:
        """Any failure ends the start. The next one would load the file again, over the clients' writes."""
        try:
            source = find_source([path], files_of(self._plan))
            await replace_all(self._plan.address_of(self._plan.node_ports[0]), source, cluster.reporter)
            self._finish_load(path, await self._save_nodes(cluster))
            for text in self._tidy():
                cluster.reporter.note(text)
        except (Failed, OSError) as error:
            raise Failed(f"cannot load {path}: {error}. To start without that file, move it away") from None

    def _finish_load(self, loaded: Path, found: list[NodeFile]) -> None:
        """A file that was loaded from the dump's place is the dump now. Any other one there is outdated."""
        record = replace(self._record, loading="", saved_s=int(time.time()))
        path = record.path(self._directory)
        stamp = stamp_of(path)
        history = self._history()
        if loaded == path and stamp is not None:
            # Redis's log could pass for newer than a dump without our label.
            is_outdated = bool(files_of(self._plan).key_name) or self.data.found.has_log
            record = replace(record, own=(stamp,), node_files=stamps_of(found), is_outdated=is_outdated)
            history = replace(history, dumped=latest_position(found))
        elif self._has_dump:
            self._first_dump_due.set()

        self._write_history(history)
        write_dump_record(self._directory, record)

    async def _save_nodes(self, cluster: Launched) -> list[NodeFile]:
        """No node may keep a snapshot of the replaced data. A new cluster needs only one of each shard."""
        plan = cluster.plan
        for node in plan.nodes():
            is_missing = node.primary and not (plan.process_directory(node) / self._name).exists()
            if (self._record.loading or is_missing) and not await save_now(plan.address_of(node.port)):
                raise Failed(f"{node.name} cannot save its data: see {plan.process_directory(node)}/node.log")
        return await find_node_files(self._directory, self._name, files_of(plan))


def _is_content_with_snapshots(config: Config) -> bool:
    """Whether an acknowledged write needs neither a log nor a replica."""
    needs_replica = config.text("write-durability") != "async" or config.integer("min-replicas-to-write") > 0
    return not needs_replica and not config.flag("appendonly")
