"""Decides where a drop-in keeps its dump, and loads one that the owner has copied in.

examine          refuses, or chooses the file to load. It changes nothing
prepare          records that choice, so that a start after a kill loads the same file
before_clients   replaces the data, lets all nodes save it, and only then forgets the choice
run              writes a new drop-in's first dump, while its clients are served
before_ready     waits for that
"""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.dump import abandoned_dump
from client.save_request import save_now
from deploy.backups.backup_files import BackupSource, find_source
from deploy.backups.copied_dumps import CopiedDump, StoppedDropIn, original_stamp, runs_redis_in
from deploy.backups.dump_at_stop import convert, files_of
from deploy.backups.restore import replace_all
from deploy.backups.verify import read_through
from deploy.local.companion import Companion
from deploy.local.drop_in import is_drop_in
from deploy.local.life import Stage
from deploy.local.record import stopped_at_ns
from node.config.config import Config
from node.config.s3_url import Location
from node.snapshots.disk import Files
from router.dump.locks import DumpLocks, Lock
from router.dump.node_files import NodeFile, find_node_files, stamps_of
from router.dump.record import (
    OWN_FOLDER,
    RECORD_FILE,
    DumpRecord,
    Stamp,
    access_of,
    cannot_write_dump,
    read_dump_record,
    stamp_of,
    unused_name,
    write_dump_record,
)

if TYPE_CHECKING:
    from deploy.local.launched import Launched
    from deploy.local.plan import ClusterPlan
    from deploy.local.report import Reporter
    from deploy.local.wanted_cluster import UpOptions


class DumpAtStart(Companion):
    """One start of any local cluster. Its methods raise Failed, ConfigError or OSError.

    Args:
        config: the nodes' parameters.
        origin: the stage in which the launcher begins.
    Attributes:
        takes_restore: `--restore` names a dump that was copied into the existing cluster.
    """

    def __init__(self, options: UpOptions, plan: ClusterPlan, config: Config, origin: Stage) -> None:
        self.takes_restore = False
        self._options = options
        self._plan = plan
        self._directory = plan.directory
        self._origin = origin
        self._name = config.text("dbfilename")
        self._has_log = config.flag("appendonly")
        self._has_dump = is_drop_in(plan.settings) and bool(self._name)
        # `before_clients` has each primary save, so the data is safe without a second copy.
        self.defers_replicas = (
            origin is Stage.CREATING and self._has_dump and _is_content_with_snapshots(config)
        )
        self._stored = read_dump_record(plan.directory) if self._has_dump else None
        self._record = self._stored or DumpRecord(self._name)
        self._node_files: list[NodeFile] = []
        self._copied: list[CopiedDump] = []
        self._first_dump_due = trio.Event()
        self._first_dump_ended = trio.Event()

    def examine(self, named_backup: Sequence[Location]) -> None:
        """Refuses the start if it would ignore or overwrite a dump. `named_backup`: with --restore."""
        if not self._has_dump:
            if self._options.keeps_dump_path:
                raise Failed("--keep-dump-path needs --drop-in, and a dbfilename")
            return
        if self._origin is Stage.ADOPTING and self._stored is not None:
            if self._options.keeps_dump_path not in (None, self._stored.keeps_path):
                raise Failed(
                    f"the dump of a running drop-in cannot move: run grapevine down --dir {self._directory}"
                )
            self.holds_clients = bool(self._stored.loading)
            return

        if self._origin is not Stage.CREATING:
            name = self._record.name  # the launcher renames the files later, for a new dbfilename
            self._node_files = trio.run(find_node_files, self._directory, name, files_of(self._plan))
        if self._stored is None:
            self._record = self._first_record()
        elif self._is_copy():
            self._leave_dump_to_original()
        loading = self._choose_copied_dump(named_backup) if self._origin is Stage.STARTING else ""
        self._record = replace(self._placed(), loading=loading)
        self.holds_clients = bool(self._options.restore if self._origin is Stage.CREATING else loading)

    def _redis_path(self) -> str:
        """Where redis-server would save. A later start without its file may run in another directory."""
        options = self._options
        if options.config_file is None and self._origin is not Stage.CREATING and self._record.redis_path:
            return self._record.redis_path
        if options.config_file is None and not options.drop_in:
            return ""
        return str(
            Path(Config.load(options.config_file, options.settings).text("dir")).resolve() / self._name
        )

    def _first_record(self) -> DumpRecord:
        """A drop-in of 0.10 has not recorded Redis's file. That is older than the nodes' files."""
        redis_path = self._redis_path()
        original = original_stamp(redis_path)
        last_ns = max(
            [stopped_at_ns(self._directory) or 0, *(each.stamp.mtime_ns for each in self._node_files)]
        )
        if original is not None and 0 < last_ns < original.mtime_ns:
            original = None
        return DumpRecord(self._name, redis_path, original=original, is_disputed=True)

    def _is_copy(self) -> bool:
        """Whether this directory was copied from one that still keeps its dump at the same path."""
        record = self._record
        source = Path(record.directory)
        if not (record.keeps_path and record.directory and os.access(source / RECORD_FILE, os.R_OK)):
            return False
        other = None if source.samefile(self._directory) else read_dump_record(source)
        return other is not None and other.keeps_path and other.redis_path == record.redis_path

    def _leave_dump_to_original(self) -> None:
        """Each of the two would take the other's dump for one that was copied in, and load it."""
        record = self._record
        keeps_path = self._options.keeps_dump_path is not False
        if keeps_path and self._redis_path() == record.redis_path:
            raise Failed(
                f"{self._directory} is a copy of {record.directory}, whose dump is {record.redis_path}. Start"
                f" the copy with --no-keep-dump-path, or move {record.directory} away if the copy replaces it"
            )
        self._record = replace(
            record,
            keeps_path=keeps_path,
            redis_path=self._redis_path() if keeps_path else "",
            is_disputed=True,
        )

    def _choose_copied_dump(self, named_backup: Sequence[Location]) -> str:
        """The file that this start loads; '' for none."""
        record = self._record
        stop_ns = stopped_at_ns(self._directory) if self._stored is None else None
        self._copied = StoppedDropIn(
            self._plan, record, self._node_files, self._has_log, stop_ns
        ).copied_dumps(self._redis_path())
        is_resumed = bool(record.loading) and os.path.exists(record.loading)

        candidates = [*(each.path for each in self._copied), *[Path(record.loading)] * is_resumed]
        named = [os.path.realpath(str(each)) for each in named_backup]
        chosen = next((each for each in candidates if named == [os.path.realpath(each)]), None)
        self.takes_restore = chosen is not None
        if chosen is None:
            for each in self._copied:
                if each.doubt and str(each.path.absolute()) != record.loading:
                    raise Failed(self._refusal(each))
            chosen = next(iter(candidates), None)
        if chosen is None:
            return ""

        try:
            read_through(self._source(chosen).parts[0], lambda _: None)
        except Failed as error:
            raise Failed(f"{error}. To start with the drop-in's own data, move that file away") from None
        return str(chosen.absolute())

    def _refusal(self, dump: CopiedDump) -> str:
        words = ["grapevine", "up", "--dir", str(self._directory), "--restore", str(dump.path)]
        if self._options.config_file is not None:
            words += ["--drop-in", "--config", str(self._options.config_file)]
        return (
            f"{dump.path} {dump.doubt}. To keep the drop-in's data, move that file away. To replace all data"
            f" with the file's, run: {shlex.join(words)}"
        )

    def _source(self, path: Path) -> BackupSource:
        return find_source([path], files_of(self._plan))

    def _placed(self) -> DumpRecord:
        """The record with the place that this start gives the dump."""
        before, wish = self._record, self._options.keeps_dump_path
        is_remembered = wish is None and self._origin is not Stage.CREATING
        keeps_path = before.keeps_path if is_remembered else bool(wish)
        record = replace(before, name=self._name, redis_path=self._redis_path(), keeps_path=keeps_path)
        if keeps_path:
            _check_place_of_redis(record.redis_path)

        has_moved = record.path(self._directory) != before.path(self._directory)
        if has_moved or not keeps_path or self._origin is Stage.CREATING:
            record = replace(record, original=original_stamp(record.redis_path))
        is_missing = has_moved or not record.path(self._directory).exists()
        return replace(record, is_outdated=bool(self._node_files) and (is_missing or before.is_outdated))

    def prepare(self, reporter: Reporter) -> None:
        """Writes the record. Call it before any process starts."""
        if not self._has_dump:
            (self._directory / RECORD_FILE).unlink(missing_ok=True)
            return
        self._describe(reporter)
        if self._origin is Stage.ADOPTING and self._stored is not None:
            return

        (self._directory / OWN_FOLDER).mkdir(exist_ok=True)
        rescued = self._link_out_of_nodes()
        self._record = replace(
            self._record,
            loading=str(rescued.get(Path(self._record.loading), self._record.loading)),
            node_files=self._covered_files(),
            directory=str(self._directory.resolve()),
            access=access_of(self._record.path(self._directory)) or self._record.access,
            stopped_files=None,
            is_disputed=False,
            saved_s=int(time.time()),
            saves=0,
            took_s=-1,
            trouble="",
            failures=0,
        )
        write_dump_record(self._directory, self._record)

        for path, kept in rescued.items():
            path.unlink()
            reporter.note(f"{path} is kept as {kept}")
        self._remove_former_dump()

    def _covered_files(self) -> dict[str, Stamp]:
        """Forgets the files that are gone, so that an accepted earlier one is not refused after a kill."""
        present = stamps_of(self._node_files)
        return {name: each for name, each in self._record.node_files.items() if present.get(name) == each}

    def _link_out_of_nodes(self) -> dict[Path, Path]:
        """Gives the files that a node would overwrite a second name. Returns it by the first."""
        rescued = {}
        copied = {each.path for each in self._copied}
        for file in self._node_files:
            if file.path in copied:
                kept = unused_name(self._directory.absolute() / OWN_FOLDER / self._name, f"from-{file.node}")
                Files().link(file.path, kept)
                rescued[file.path.absolute()] = kept
        return rescued

    def _remove_former_dump(self) -> None:
        """A job that still copies it must fail, and not get old data."""
        stored = self._stored
        if stored is None or stored.keeps_path:
            return
        former = stored.path(self._directory)
        if former != self._record.path(self._directory) and not stored.has_foreign_file(self._directory):
            former.unlink(missing_ok=True)

    def _describe(self, reporter: Reporter) -> None:
        record = self._record
        path = record.path(self._directory)
        form = "encrypted, so Redis cannot read it" if files_of(self._plan).key_name else "in Redis's form"
        reporter.note(f"dump     {path}, {form}")
        if record.abandoned_path:
            reporter.note(f"warning: {abandoned_dump(record.redis_path, str(path))}")
        if self._origin is Stage.ADOPTING and not record.loading and record.has_foreign_file(self._directory):
            reporter.note(
                f"warning: {path} was copied in, but the nodes still run with their own data. To load it, run"
                f" grapevine restore --replace --from {path} --dir {self._directory}"
            )
        if self._has_log:
            reporter.note(
                "warning: Redis's own log no longer changes. Back up the dump, and go back to Redis only with"
                " appendonly no (docs/reference/drop-in.md)"
            )
        if self._node_files and self._is_dump_removed():
            reporter.note(
                "warning: the dump was removed, but the nodes still have the data: FLUSHALL deletes it"
            )

    def _is_dump_removed(self) -> bool:
        """Redis would start empty then. A dump that has moved with `dir` or `dbfilename` is still there."""
        stored = self._stored
        if stored is None or not stored.own or stored.path(self._directory).exists():
            return False
        found = original_stamp(self._record.redis_path)
        return found is None or not stored.is_own(found)

    async def before_clients(self, cluster: Launched) -> None:
        record = self._record
        path = record.path(self._directory)
        if record.loading:
            await self._load(cluster, Path(record.loading))

        with self._writing_dump(cluster):
            found = await self._save_nodes(cluster)
            if not record.loading:
                # LASTSAVE moves now. Later, a job would take that for the end of its own BGSAVE.
                write_dump_record(self._directory, replace(record, saved_s=int(time.time())))
                self._first_dump_due.set()
            elif record.loading == str(path) and (stamp := stamp_of(path)) is not None:
                is_encrypted = bool(files_of(self._plan).key_name)
                record = replace(record, own=(stamp,), node_files=stamps_of(found), is_outdated=is_encrypted)
                write_dump_record(self._directory, replace(record, loading="", saved_s=int(time.time())))
            else:
                await convert(cluster, replace(record, saved_s=int(time.time())), found)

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

    @contextmanager
    def _writing_dump(self, cluster: Launched) -> Iterator[None]:
        try:
            yield
        except (Failed, OSError) as error:
            trouble = cannot_write_dump(self._record.path(self._directory), error)
            if self._record.loading:  # the next start would load it again, over the clients' writes
                raise Failed(trouble) from None
            cluster.reporter.note(f"warning: {trouble}")

    async def _load(self, cluster: Launched, path: Path) -> None:
        cluster.reporter.note(f"{path} was copied in: its data replaces the drop-in's")
        try:
            await replace_all(
                self._plan.address_of(self._plan.node_ports[0]), self._source(path), cluster.reporter
            )
        except Failed as error:
            raise Failed(f"cannot load {path}: {error}. To start without that file, move it away") from None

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


def _check_place_of_redis(redis_path: str) -> None:
    directory = Path(redis_path).parent
    if not redis_path:
        raise Failed("--keep-dump-path: name Redis's configuration file with --config")
    if not os.access(directory, os.W_OK | os.X_OK):
        raise Failed(
            f"cannot write the dump in {directory}: run as Redis's user, or start with --no-keep-dump-path"
        )
    if runs_redis_in(directory):
        raise Failed(f"a Redis still saves in {directory}: stop it, or start with --no-keep-dump-path")
