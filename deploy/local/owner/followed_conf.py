"""Makes one start of a drop-in follow its redis.conf, and says what has changed. edits.py decides."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.drop_in.overrides import Overrides, Reset, read_overrides, write_overrides
from deploy.drop_in.owner_tls import OwnerTls
from deploy.drop_in.preset import port_of_redis
from deploy.local.member_states import decided_settings
from deploy.local.stopping import saves_at_stop
from deploy.spec.edits import default_of, describe_changes, follow_edits, overriding_keys
from deploy.spec.hiding import Stored, hiding_warnings
from deploy.spec.plan import ClusterKind
from deploy.spec.proxy_port import refuse_other_layout
from deploy.spec.settings import by_key, canonical, key_of, settings_of
from deploy.spec.shape import ANY_PORT, UpOptions
from deploy.spec.users import default_in
from node.config.config import Config, ConfigError
from node.config.redis_paths import with_absolute_paths
from node.config.security_parameters import SENT_BY_PROXIES, rename_pairs
from router.conf_record import OF_THE_LAUNCHER, ConfRecord, read_conf_record, write_conf_record

if TYPE_CHECKING:
    from deploy.local.record import ClusterRecord
    from deploy.spec.plan import ClusterPlan

_PORTS: Final = ("port", "tls-port")


def read_lines(file: Path, typed: Sequence[str], redis_dir: str) -> tuple[str, ...]:
    """The file's settings, also those that `typed` overrides. Raises ConfigError."""
    try:
        lines: Sequence[str] = settings_of(Config.load(file))
    except ConfigError:  # --set may correct it
        lines = [each for each in settings_of(Config.load(file, typed)) if key_of(each) not in by_key(typed)]
    return with_absolute_paths(lines, redis_dir)


def recorded_lines(record: ConfRecord, typed: Sequence[str]) -> Sequence[str]:
    """The lines for a command that does not name the file. Only an edit after its --set will end that."""
    overriding = by_key(typed)
    with suppress(ConfigError):
        present = read_lines(Path(record.path), typed, record.own["dir"]) if typed else ()
        others = [each for each in record.settings if key_of(each) not in overriding]
        return [*others, *(each for each in present if key_of(each) in overriding)]
    return record.settings


class FollowedConf:
    """For a cluster that is no drop-in with a file, it changes nothing, and only warns.

    Attributes:
        options: those of `up`, with the file's new port, and without the lines that take no effect.
        known: the existing cluster, with the edits in its settings, and without those of CONFIG SET.
        record: the file as it is now, or else as an earlier start has read it.
        tls: what its TLS lines come to.
        notes: for the owner.
    """

    def __init__(self, options: UpOptions, known: ClusterRecord | None, *, is_running: bool) -> None:
        """Raises ConfigError, PlanError or Failed."""
        self.options = options
        self.known = known
        # The records on disk before this start.
        self._recorded = None if known is None else read_conf_record(options.directory)
        self._overridden = Overrides({}) if known is None else read_overrides(options.directory)
        self.record = self._recorded
        self._overrides = self._overridden
        self.notes: list[str] = []
        self.tls = OwnerTls(options, known, is_running=is_running)
        self._is_cold = False  # a stopped drop-in starts with its file
        self._edited: set[str] = set()  # the keys that this start changes
        # The old and the new path of each moved file, for `take_back`.
        self._moves: list[tuple[Path, Path]] = []

        is_for_drop_in = options.drop_in if known is None else known.kind is ClusterKind.DROP_IN
        if is_for_drop_in and options.config_file is not None:
            self._follow_file(options.config_file, is_running=is_running)
        elif known is None or is_running:
            return
        elif is_for_drop_in and (last := self._recorded) is not None:
            self._follow_settings(known, replace(last, settings=list(recorded_lines(last, options.settings))))
        else:
            self._warn_of_hiding(known, known.settings)

    @property
    def lines_ever(self) -> list[str]:
        """The settings that the file has given at the last start, and gives now."""
        return [*(self._recorded.settings if self._recorded else ()), *self.options.file_settings]

    def _follow_file(self, file: Path, *, is_running: bool) -> None:
        known, last = self.known, self._recorded
        config = Config.load(file, self.options.settings)
        own = {name: config.show(name) or "" for name in (*_PORTS, *OF_THE_LAUNCHER)}
        own["dir"] = str(Path(config.text("dir")).absolute())

        typed = with_absolute_paths(self.options.typed_settings, own["dir"])
        now = ConfRecord(str(file.absolute()), list(read_lines(file, typed, own["dir"])), own)
        self.record = now
        self._use_lines([each for each in now.settings if key_of(each) not in by_key(typed)], typed)

        self.options = self.tls.follow(self.options, config, None if last is None else last.own)
        self.notes += self.tls.notes
        self.notes += _renames_at_nodes(config)
        if known is not None and is_running:
            self._postpone(known, now)
        elif known is not None:
            self._follow_settings(known, now)
            self._follow_port(known, config, now, last)

    def _use_lines(self, lines: Sequence[str], typed: Sequence[str]) -> None:
        self.options = replace(self.options, settings=(*lines, *typed), file_settings=tuple(lines))

    def _postpone(self, known: ClusterRecord, now: ConfRecord) -> None:
        """A process that restarts alone must still fit those that run, so the edits wait."""
        if (last := self._recorded) is None:
            return

        self.record = last
        in_force = [each for each in self.options.file_settings if each in known.settings]
        self._use_lines(in_force, self.options.typed_settings)
        if (by_key(now.settings), now.own) != (by_key(last.settings), last.own):
            self.notes.append(f"warning: the edits of {now.path} take effect after a stop and a start")

    def _follow_settings(self, known: ClusterRecord, now: ConfRecord) -> None:
        self._is_cold = True
        typed = self.options.typed_settings
        settings = self._overrides.lasting(known.settings)
        if self._overrides.kept is None and not by_key(settings).get("requirepass"):
            # As at a start of 0.12, the file's password returns if a command has removed it.
            settings = tuple(each for each in settings if key_of(each) != "requirepass")

        last = self._recorded or replace(now, settings=[])
        edited = follow_edits(
            settings, last, now.settings, typed, default_in=default_in, stored=self._stored(known)
        )
        self._use_lines(edited.applied, typed)
        refuse_other_layout(known.settings, self.options.settings)

        changes = describe_changes(by_key(settings), by_key(edited.settings))
        self.notes += (f"{now.path}: {each}" for each in changes)
        self.notes += edited.warnings(now.path)
        if keys := overriding_keys([*edited.settings, *typed], [*edited.recorded, *typed]):
            self.notes.append(
                f"kept from an earlier --set, until you edit their lines in {now.path}: {', '.join(keys)}"
            )
        self._warn_of_hiding(known, edited.settings)

        self.known = replace(known, settings=edited.settings)
        self.record = replace(now, settings=edited.recorded, rewritten={}, edited=[])
        self._edited = {name for name, _ in canonical(typed).items() - canonical(settings).items()}
        if self._recorded is not None:  # a file that is named for the first time has no edits
            self._edited |= {*edited.keys, *last.edited}

    def plan_reset(self, plan: ClusterPlan, edited_users: Collection[str]) -> list[Reset]:
        """The companion of a cold start, if this is one. Raises as Reset."""
        if not self._is_cold or self.record is None:
            return []

        reset = Reset(plan, self._overrides.kept, self.record.settings, {*self._edited, *edited_users})
        self._overrides = Overrides(reset.kept)
        self.notes += reset.warnings(self.record.path)
        return [reset]

    def _warn_of_hiding(self, known: ClusterRecord, kept: Sequence[str]) -> None:
        after = by_key([*kept, *self.options.settings])
        self.notes += hiding_warnings(by_key(known.settings), after, self._stored(known))

    def _stored(self, known: ClusterRecord) -> Stored:
        plan = known.plan(self.options.directory)
        values = by_key(known.settings)
        snapshot, folder, log = (
            values.get(key, default_of(key)) for key in ("dbfilename", "appenddirname", "appendfilename")
        )
        nodes = list(map(plan.process_directory, plan.nodes()))
        has_snapshot = any((each / snapshot).is_file() for each in nodes)

        ends_with_snapshot = saves_at_stop(values | {"appendonly": "no"})
        return Stored(
            has_snapshot=has_snapshot,
            has_log=any((each / folder / f"{log}.manifest").is_file() for each in nodes),
            is_snapshot_current=has_snapshot and ends_with_snapshot and not known.started,
            skips_old_log=known.kind is ClusterKind.DROP_IN,
            follows_names=self._is_cold,
            appendonly=decided_settings(plan).get("appendonly", ""),
        )

    def _follow_port(
        self, known: ClusterRecord, config: Config, now: ConfRecord, last: ConfRecord | None
    ) -> None:
        options = self.options
        if last is not None:
            self.notes += (f"{now.path}: {each}" for each in describe_changes(last.own, now.own))
            if last.own["dir"] != now.own["dir"]:
                self.notes.append(f"warning: the drop-in goes on with its data in {options.directory}")

        is_edited = last is not None and any(last.own[name] != now.own[name] for name in _PORTS)
        options_choose_port = options.router_port is not None or options.port == ANY_PORT
        if is_edited and not options_choose_port:
            self.options = replace(options, router_port=port_of_redis(config))
            return

        port = options.router_port or known.router_port
        named = config.integer("tls-port") or config.integer("port")
        is_newly_named = is_edited or (last is None and not config.given.isdisjoint(_PORTS))
        if is_newly_named and named != port:
            self.notes.append(
                f"warning: the port is {port}, not {named} of {now.path}: --router-port moves it"
            )

    def move_files(self, before: ClusterPlan, plan: ClusterPlan) -> None:
        """The router keeps its vote at a new port, and the nodes their data by a new name. Raises OSError."""
        for old, new in _renamed_files(before, plan, follows_names=self._is_cold):
            if old.exists() and not new.exists():
                old.rename(new)
                self._moves.append((old, new))

    def save(self) -> None:
        """Call it after cluster.json is written. Raises OSError."""
        if self.record is not None and self._overrides != Overrides():
            write_overrides(self.options.directory, self._overrides)
        if self.known is None or self.record != self._recorded:
            write_conf_record(self.options.directory, self.record)

    def take_back(self) -> None:
        """After a failed start. Raises OSError."""
        for old, new in self._moves:
            new.rename(old)
        self.tls.take_back()
        write_conf_record(self.options.directory, self._recorded)
        if self._overrides != self._overridden:
            write_overrides(self.options.directory, self._overridden)


def _renamed_files(
    before: ClusterPlan, plan: ClusterPlan, *, follows_names: bool
) -> Iterator[tuple[Path, Path]]:
    if before.kind is ClusterKind.DROP_IN and (old_router := before.router()) and (router := plan.router()):
        yield before.process_directory(old_router), plan.process_directory(router)

    for key in ("dbfilename", "appenddirname") if follows_names else ():
        old, new = (by_key(each.settings).get(key, default_of(key)) for each in (before, plan))
        if old and new:
            yield from ((each / old, each / new) for each in map(plan.process_directory, plan.nodes()))


def _renames_at_nodes(config: Config) -> Iterator[str]:
    names = {old.lower() for old, _ in rename_pairs(config.text("rename-command"))}
    if needed := sorted(names & SENT_BY_PROXIES):
        yield (
            f"warning: rename-command: the router needs {', '.join(needed).upper()}, so only its own port"
            " refuses that. ACL rules also cover scripts and the nodes' ports"
        )
