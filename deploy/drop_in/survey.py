"""Reads the facts that decision.py decides by. It blocks, and changes nothing.

All of it raises Failed, ConfigError or OSError.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from deploy.backups.backup_files import SnapshotFile, files_with
from deploy.backups.decoding import read_head
from deploy.drop_in.decision import Claim, DataFile, Found
from deploy.drop_in.imports import Imports, read_imports
from deploy.drop_in.older_dump import read_older_dump
from deploy.drop_in.running_redis import is_redis_running
from deploy.local.encryption_key import key_file_in_use
from deploy.local.first_start import first_backup, is_forming_anew
from deploy.local.life import Stage
from deploy.local.member_states import has_lost_members, read_state
from deploy.local.node_directory import has_data
from deploy.local.record import read_record
from deploy.spec.plan import PlanError
from deploy.spec.settings import NO_SETTINGS
from node.backups.saved_layout import NAMES_FIELD, OWN_NAMES
from node.config.config import Config
from node.persistence.redis_files import MANIFEST_SUFFIX, RedisFiles, digest_of, has_own_folder, is_manifest

if TYPE_CHECKING:
    from deploy.local.record import ClusterRecord
    from deploy.spec.facts import Facts
    from deploy.spec.plan import ClusterPlan

_NAMING: Final = ("dbfilename", "appendonly", "appenddirname", "appendfilename")


def marked_directory(config: Config) -> Path | None:
    """The directory of the drop-in that has taken over this Redis, if that cluster still exists."""
    directory = RedisFiles.of(config).marked_directory()
    return directory if directory is not None and read_record(directory) is not None else None


class Survey:
    """One start of any local cluster.

    Args:
        known: the existing cluster; None for a new one.
        origin: the stage in which the launcher begins.
    Attributes:
        imports: the record, with what an older drop-in has remembered.
        older: that drop-in's dump.
        redis: the files of the Redis that this cluster stands for, if there is one.
        files: those that exist, by their paths. A manifest stands for its log.
        has_lost_members: the cluster must be formed anew.
    """

    def __init__(self, facts: Facts, known: ClusterRecord | None, origin: Stage) -> None:
        self._facts = facts
        self._options = options = facts.options
        self._known = known
        self._directory = directory = options.directory
        self._is_stopped = origin is Stage.STARTING
        self._plan = facts.known
        self.is_drop_in = facts.hides_cluster

        self.older = read_older_dump(directory) if known is not None and self.is_drop_in else None
        self.imports = self._remembered()
        self._config = self._config_of_redis()
        self.redis = self._find_redis()
        self.files = {path: self._examine_of_redis(path) for path in self._paths_of_redis()}
        self.has_lost_members = False
        if self._plan is not None and self.is_drop_in and self._is_stopped:
            self.has_lost_members = has_lost_members(self._plan)

    def found(self) -> Found:
        loss, last_copy = self._find_loss()
        found = Found(
            is_new=self._known is None,
            is_running=self._known is not None and not self._is_stopped,
            of_redis=tuple(self.files.values()),
            restore=self._restore_name,
            restore_file=self._restore_file(),
            first_restore=self.imports.first_restore,
            restored=self.imports.restored,
            orphan=self._find_orphan(),
            loss=loss,
            last_copy=last_copy,
        )
        if (redis := self.redis) is None or found.is_running:
            return found

        marked = redis.marked_directory()
        config = self._config
        wants_marker = marked is not None or (config is not None and "dir" in config.given)
        return replace(
            found,
            redis_dir=Path(redis.dir),
            wants_marker=wants_marker,
            is_writable=os.access(redis.dir, os.W_OK | os.X_OK),
            is_redis_running=(wants_marker or bool(self.files)) and self._is_redis_running(redis, marked),
            foreign_claim=None if marked is None else self._foreign_claim(redis, marked),
            former_marker=self._former_marker(redis),
        )

    # ---- what the cluster remembers ----------------------------------------------------------------------

    @property
    def _restore_name(self) -> str:
        return " ".join(map(str, self._options.restore))

    def _remembered(self) -> Imports:
        if self._known is None:
            return Imports(first_restore=self._restore_name)

        imports = read_imports(self._directory)
        if self.older is not None:
            first = self.older.first_restore or imports.first_restore
            imports = replace(imports, first_restore=first, restored=imports.restored | self.older.restored)

        # Before 0.11 it was not recorded. The repetition of an unfinished first start names the same.
        first_name = first_backup(self._directory)
        if first_name is None and not self._known.formed:
            first_name = self._restore_name
        return replace(imports, first_restore=imports.first_restore or first_name or "")

    # ---- Redis's files -----------------------------------------------------------------------------------

    def _config_of_redis(self) -> Config | None:
        """None if this start does not name it. Then it may run in any directory."""
        options = self._options
        if not self.is_drop_in:
            return None
        if options.file is not None:
            return options.file.config
        return self._config_without_file() if options.drop_in and not self._last_own else None

    @property
    def _last_own(self) -> Mapping[str, str]:
        """The ports of the redis.conf that an earlier start has read; empty without one."""
        last = self._facts.file.last
        return {} if last is None else last.own

    def _config_without_file(self) -> Config:
        kept = NO_SETTINGS if self._known is None else self._known.settings
        return Config.load(None, kept.then(*self._options.settings).only(_NAMING))

    def _find_redis(self) -> RedisFiles | None:
        if self._config is not None:
            return RedisFiles.of(self._config)

        if self.older is not None and self.older.redis_path:
            dump = Path(self.older.redis_path)
            named = RedisFiles.of(self._config_without_file())
            return replace(named, dir=str(dump.parent), dbfilename=dump.name)
        return self.imports.redis if self.is_drop_in else None

    def _paths_of_redis(self) -> list[Path]:
        if self.redis is None:
            return []
        if self._known is None and not self._options.restore:
            _check_importable(self.redis)
        return self.redis.existing()

    def _examine_of_redis(self, path: Path) -> DataFile:
        file = self._examine(path)
        if self.older is None:
            return replace(file, is_superseded=file.digest in self.imports.superseded)

        # The routers of a running one still write their dump. No older drop-in has loaded a single log.
        assert self.redis is not None
        is_outdated = path == self.redis.single_log or self.older.supersedes(path)
        is_superseded = is_outdated or file.digest in self.imports.superseded
        return replace(file, is_superseded=is_superseded and self._is_stopped)

    def _examine(self, path: Path) -> DataFile:
        """A dump, or the manifest of a log."""
        try:
            if is_manifest(path):
                return DataFile(path.parent if has_own_folder(path) else path, digest_of(path))
            return DataFile(path, digest_of(path), may_be_stray=self._may_be_stray(path))
        except OSError:  # a start that loads it says why
            return DataFile(path, "", may_be_stray=True)

    def _may_be_stray(self, dump: Path) -> bool:
        if self._known is None:
            return False

        key_file = key_file_in_use(self._directory, self._facts.key_file)
        try:
            head = read_head(SnapshotFile(dump, 0, files_with(key_file)))
        except Failed:
            return True
        return not head.other_count or head.aux.get(NAMES_FIELD) == OWN_NAMES

    def _restore_file(self) -> DataFile | None:
        may_load = self.is_drop_in and (self._known is None or self._is_stopped)
        match self._options.restore:
            case [Path() as path] if may_load and path.is_file():
                return self._examine(path.absolute())
            case [Path() as path] if may_load and len(found := list(path.glob(f"*{MANIFEST_SUFFIX}"))) == 1:
                return self._examine(found[0].absolute())
        return None

    def _is_redis_running(self, redis: RedisFiles, marked: Path | None) -> bool:
        config = self._config
        if marked is not None and not self.files:  # its port proves nothing now: a router may have it
            return is_redis_running(redis, (), "" if config is None else config.text("requirepass"))

        if config is not None and self._options.file is not None:
            ports = {config.integer("port"), config.integer("tls-port")}
            return is_redis_running(redis, ports - {0}, config.text("requirepass"))

        ports = {int(self._last_own.get(name, 0)) for name in ("port", "tls-port")}
        return is_redis_running(redis, ports - {0}, "")

    # ---- markers -----------------------------------------------------------------------------------------

    def is_ours(self, marked: Path) -> bool:
        """Whether a marker with this directory means this cluster, which may have moved since."""
        if read_record(marked) is not None:
            return marked.samefile(self._directory)
        return self._known is not None and str(marked) == self.imports.directory

    def _foreign_claim(self, redis: RedisFiles, marked: Path) -> Claim | None:
        return None if self.is_ours(marked) else Claim(redis.marker, marked, read_record(marked) is None)

    def _former_marker(self, redis: RedisFiles) -> Path | None:
        last = self.imports.redis
        if last is None or last.dir == redis.dir or self._options.file is None:
            return None
        marked = last.marked_directory()
        return last.marker if marked is not None and self.is_ours(marked) else None

    # ---- the nodes' files --------------------------------------------------------------------------------

    def _find_orphan(self) -> Path | None:
        if self._known is not None or self.redis is None or read_record(self._directory) is not None:
            return None
        snapshots = (each / self.redis.dbfilename for each in sorted(self._directory.glob("node-*")))
        return next(filter(Path.is_file, snapshots), None)

    def _find_loss(self) -> tuple[str, Path | None]:
        """Why the nodes cannot serve their data, and a file that has it."""
        plan, older = self._plan, self.older
        if self._known is None or plan is None or not self._is_stopped:
            return "", None
        if self.imports.replacing is not None and is_forming_anew(self._directory, self._known):
            return "the last start did not finish its --restore", None
        if older is not None and older.loading:
            return f"the last start did not finish loading {older.loading}", Path(older.loading)

        dump = None if older is None else older.path
        if dump is not None and dump.is_file() and (self.has_lost_members or _lacks_shard(plan)):
            return f"the nodes' files in {self._directory} are missing, but {dump} has their data", dump

        with_data = [
            each.name for each in plan.nodes() if has_data(plan.process_directory(each), plan.settings.values)
        ]
        if self.has_lost_members and with_data:
            return (
                f"too many members have lost their directories, and only {', '.join(with_data)} have data",
                None,
            )
        return "", None


def _lacks_shard(plan: ClusterPlan) -> bool:
    """Whether no node of some shard has a snapshot or a log."""
    shards: defaultdict[str, bool] = defaultdict(bool)
    for node in plan.nodes():
        with suppress(Failed):  # the node reports a wrong key or a damaged state itself
            if (state := read_state(plan, node)) is not None and state.shard_id:
                shards[state.shard_id] |= has_data(plan.process_directory(node), plan.settings.values)
    return not all(shards.values())


def _check_importable(redis: RedisFiles) -> None:
    """An unreadable directory must not pass for an empty one. Raises PlanError."""
    log = redis.manifest.parent
    for folder in (Path(redis.dir), *[log] * (redis.appendonly and os.path.lexists(log))):
        try:
            os.listdir(f"{folder}/.")  # with the dot, it also needs the permission to enter
        except OSError as error:
            raise PlanError(
                f"cannot look for Redis's data in {folder} ({error.strerror}): correct dir or its"
                " permissions, or name the data with --restore"
            ) from None

    if redis.existing()[:1] == [redis.single_log]:
        raise PlanError(
            f"{redis.single_log} is the log of a Redis before version 7: let that server SAVE, and name its"
            " snapshot with --restore"
        )
