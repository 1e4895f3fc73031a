"""Carries out what decision.py has chosen. A start that is killed after any step can be repeated.

    step             does                                        the next start after a kill
    prepare          records the choice; sets replaced files     puts those back
                     aside
    before_clients   loads the data, and has the nodes save it   begins again
    the commit       records that Redis's files are superseded   loads the nodes' files, and finishes the rest
    on_open          writes the marker; renames Redis's files
    before_ready     forgets the renamed files

For a new cluster the commit is DIR/cluster.opened, and for an existing one DIR/imports.json.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from client.save_request import save_now
from deploy.backups.backup_files import BackupSource
from deploy.backups.log_source import open_source
from deploy.backups.restore import replace_all
from deploy.backups.verify import read_through
from deploy.drop_in.decision import Refusal, decide
from deploy.drop_in.former_data import move_aside
from deploy.drop_in.imports import Imports, write_imports
from deploy.drop_in.older_dump import OWN_FOLDER, forget_older_dump
from deploy.drop_in.survey import Survey
from deploy.local.companion import Companion
from deploy.local.encryption_key import key_file_of
from deploy.local.kept_copies import prune
from node.persistence.redis_files import RedisFiles, digest_of, is_manifest, reinstate, retire

if TYPE_CHECKING:
    from deploy.local.launched import Launched
    from deploy.local.life import Stage
    from deploy.local.record import ClusterRecord
    from deploy.local.report import Reporter
    from deploy.spec.facts import Facts
    from deploy.spec.plan import ClusterPlan
    from node.config.config import Config

RESTORED_MAX: Final = 20  # names in the record
NO_DUMP: Final = (
    "the drop-in writes no dump there, so let backup jobs run grapevine backup --to FILE.rdb, or redis-cli"
    " --rdb. To keep Redis's files and your jobs, use grapevine node redis.conf (docs/start/replace-redis.md)"
)


class Takeover(Companion):
    """One start of any local cluster. Its methods raise Failed, ConfigError or OSError.

    Args:
        known: the existing cluster; None for a new one.
        origin: the stage in which the launcher begins.
    Attributes:
        source: the backup that replaces the data of an existing cluster, once `open` has read it.
    """

    def __init__(self, facts: Facts, known: ClusterRecord | None, origin: Stage) -> None:
        """Changes nothing. Raises Failed if the start is refused."""
        options = facts.options
        self._directory = options.directory
        self._survey = Survey(facts, known, origin)
        self._found = self._survey.found()
        choice = decide(self._found)
        if isinstance(choice, Refusal):
            raise Failed(choice.text)

        self._choice = choice
        self._files = ExitStack()
        self._former: set[Path] = set()  # the directories with the replaced files
        self._retired: dict[Path, Path] = {}  # the new path of each of Redis's files
        self._is_due = choice.takes_over
        self.source: BackupSource | None = None

        is_loading = choice.load is not None or (self._found.is_new and bool(options.restore))
        self.holds_clients = self.loads_backup = self._survey.is_drop_in and is_loading

    @property
    def imported(self) -> Path | None:
        """The file of Redis that a new cluster begins with."""
        load = self._choice.load
        return load.path if load is not None and self._found.is_new else None

    @property
    def first_restore(self) -> str:
        """The --restore of a new cluster."""
        return self._found.restore if self._found.is_new else ""

    @property
    def forms_anew(self) -> bool:
        """Whether too many members have lost their state files."""
        return self._survey.has_lost_members

    def describe(self) -> Iterator[str]:
        if (path := self.imported) is not None:
            yield (
                f"the cluster starts with a copy of {path}, last written {_last_written(path)}, and saves to"
                f" {self._directory}"
            )
        yield from self._choice.notes

    # ---- before the processes start ----------------------------------------------------------------------

    def open(self, plan: ClusterPlan, reporter: Reporter, stack: ExitStack) -> None:
        """Reads what replaces the data to its end, before anything changes. `stack` closes it."""
        # `before_clients` has each primary save, so the data is safe without a second copy.
        self.defers_replicas = self._found.is_new and _is_content_with_snapshots(plan.config)
        if self._found.is_new or (load := self._choice.load) is None:
            return

        stack.enter_context(self._files)
        key_file = key_file_of(plan)
        try:
            self.source = self._files.enter_context(open_source([load.path], None, reporter, key_file))
            for part in self.source.parts:
                read_through(part, lambda _: None)
        except Failed as error:
            raise Failed(f"{error}. To start with the drop-in's own data, leave --restore out") from None

    def prepare(self, plan: ClusterPlan, reporter: Reporter) -> None:
        if not self._survey.is_drop_in:
            return

        if self.source is not None:
            moves = move_aside(plan, self._survey.imports)
            self._former = {each.parent for each in moves.values()}
            parts = (replace(each, path=_after(moves, each.path)) for each in self.source.parts)
            self.source = replace(self.source, parts=tuple(parts))
        elif self._found.is_new:
            forget_older_dump(self._directory)
            write_imports(self._directory, self._committed())
        elif not self._found.is_running or self._is_due:
            try:
                self._commit(reporter)
            except OSError as error:  # a full disk must not keep the data from its readers
                reporter.note(f"warning: cannot write in {self._directory}: {error.strerror}")
            self._take_over(reporter)

    # ---- with the nodes ----------------------------------------------------------------------------------

    async def before_clients(self, cluster: Launched) -> None:
        plan = cluster.plan
        if self.source is None:
            await _save_nodes(plan, only_missing=True)
            return

        try:
            await replace_all(plan.address_of(plan.node_ports[0]), self.source, cluster.reporter)
            await _save_nodes(plan, only_missing=False)
            self._commit(cluster.reporter)
        except (Failed, OSError) as error:
            raise Failed(
                f"cannot load {self._found.restore}: {error}. To start with the drop-in's own data, leave"
                " --restore out"
            ) from None
        self._files.close()

        for former in sorted(self._former):
            cluster.reporter.note(f"the replaced data is kept in {former}")
            for text in prune(former):
                cluster.reporter.note(text)

    def on_open(self, cluster: Launched) -> None:
        self._take_over(cluster.reporter)

    async def before_ready(self, cluster: Launched) -> None:
        """From here on, the same file at Redis's path is one that the owner has put back."""
        del cluster
        if self._choice.takes_over:
            left = [file.digest for path, file in self._survey.files.items() if path not in self._retired]
            with suppress(OSError):  # the next start does it
                write_imports(self._directory, replace(self._committed(), superseded=left))

    def undo_first_start(self, cluster: Launched) -> None:
        """Redis and the next start would be empty."""
        redis = self._survey.redis
        if redis is None or not self._choice.takes_over:
            return

        for path, kept in self._retired.items():
            reinstate(kept, path)
            cluster.reporter.note(f"Redis's own file is back at {path}")
        if redis.marker.exists():
            redis.marker.unlink()

    # ---- the record, the marker and Redis's files --------------------------------------------------------

    def _committed(self) -> Imports:
        """The record once the nodes have the chosen data."""
        found, imports = self._found, self._survey.imports
        restored = dict(imports.restored)
        if found.restore and (found.is_new or self._choice.load is not None):
            restored.pop(found.restore, None)
            restored[found.restore] = "" if found.restore_file is None else found.restore_file.digest

        superseded = [each for each in found.of_redis if each.is_superseded or self._choice.takes_over]
        return replace(
            imports,
            directory=str(self._directory.resolve()),
            redis=self._survey.redis,
            superseded=[each.digest for each in superseded if each.digest],
            restored=dict(list(restored.items())[-RESTORED_MAX:]),
            replacing=None,
        )

    def _commit(self, reporter: Reporter) -> None:
        """For an existing cluster. After a move, only the old record proves that the marker is ours."""
        last, redis = self._survey.imports.redis, self._survey.redis
        if redis is not None and self._is_due and redis.marker.exists():
            redis.mark(self._directory)
        write_imports(self._directory, self._committed())

        if last is not None and redis is not None and last.dir == redis.dir and last.marker != redis.marker:
            self._unmark(last)
        if (older := self._survey.older) is not None:
            if older.path is not None and older.path.parent.name == OWN_FOLDER and older.path.exists():
                reporter.note(f"{older.path} is kept as {retire(older.path)}: {NO_DUMP}")
            forget_older_dump(self._directory)

    def _unmark(self, redis: RedisFiles) -> None:
        """`dbfilename` has changed, so the old name is free for another instance."""
        marked = redis.marked_directory()
        if marked is not None and self._survey.is_ours(marked):
            redis.marker.unlink()

    def _take_over(self, reporter: Reporter) -> None:
        redis = self._survey.redis
        if redis is None or not self._is_due:
            return
        self._is_due = False

        is_first = not redis.marker.exists()
        try:
            for path, file in self._survey.files.items():
                if file.digest and digest_of(path) != file.digest:
                    raise Failed(f"{file.path} has changed during this start: stop Redis, and start again")

            redis.mark(self._directory)
            for path in self._survey.files:
                kept = self._retired[path] = retire(path)
                old, new = (path.parent, kept.parent) if is_manifest(path) else (path, kept)
                reporter.note(f"{old} is kept as {new}")
        except OSError as error:
            reporter.note(
                f"warning: cannot take over {error.filename or redis.dir} ({error.strerror}). Redis and"
                " backup jobs get old data from the files there, so move those away"
            )
            return

        if is_first or self._retired:
            reporter.note(f"the data of {redis.dir} is in {self._directory}: {NO_DUMP}")


def _after[T](moves: dict[Path, Path], path: T) -> T | Path:
    """--restore may name a node's own file."""
    real = {old.resolve(): new for old, new in moves.items()}
    return real.get(path.resolve(), path) if isinstance(path, Path) else path


async def _save_nodes(plan: ClusterPlan, *, only_missing: bool) -> None:
    """Also without `save` rules, because Redis's files go. A new cluster needs one file of each shard."""
    name = plan.config.text("dbfilename")
    for node in plan.nodes() if name else ():
        directory = plan.process_directory(node)
        is_missing = node.primary and not (directory / name).exists()
        if (is_missing or not only_missing) and not await save_now(plan.address_of(node.port)):
            raise Failed(f"{node.name} cannot save its data: see {directory}/node.log")


def _is_content_with_snapshots(config: Config) -> bool:
    """Whether an acknowledged write needs neither a log nor a replica."""
    needs_replica = config.text("write-durability") != "async" or config.integer("min-replicas-to-write") > 0
    return not needs_replica and not config.flag("appendonly") and bool(config.text("dbfilename"))


def _last_written(path: Path) -> str:
    """For the owner, who alone can tell that a dump or a log is out of date."""
    written_s = max(each.stat().st_mtime for each in (path, *path.glob("*")))
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(written_s))
