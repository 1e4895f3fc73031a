"""Makes one start of a drop-in follow its redis.conf, and says what has changed. edits.py decides."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.call import call_ok
from client.errors import Failed
from client.settings import DECIDE_MS, settings_at
from deploy.local.access.owner_tls import OwnerTls
from deploy.local.access.users import default_in
from deploy.local.companion import Companion
from deploy.local.drop_in import is_drop_in, port_of_redis
from deploy.local.member_states import decided_settings
from deploy.local.owner.edits import default_of, describe_changes, follow_edits, unexplained
from deploy.local.owner.hiding import Stored, hiding_warnings
from deploy.local.proxy_port import refuse_other_layout
from deploy.local.resizing import answering_port
from deploy.local.shared_settings import by_key, key_of
from deploy.local.wanted_cluster import ANY_PORT, UpOptions
from deploy.operations.stopping import saves_at_stop
from node.config.config import Config, ConfigError
from node.config.redis_paths import with_absolute_paths
from node.config.security_parameters import SENT_BY_PROXIES, rename_pairs
from router.conf_record import OF_THE_LAUNCHER, ConfRecord, read_conf_record, write_conf_record

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.local.launched import Launched
    from deploy.local.plan import ClusterPlan
    from deploy.local.record import ClusterRecord

_PORTS: Final = ("port", "tls-port")


class FollowedConf(Companion):
    """Without --config, or for another cluster than a drop-in, it changes nothing, and only warns.

    Attributes:
        options: those of `up`, with the file's new port, and without the edits that take no effect.
        known: the existing cluster, with the edits in its settings.
        record: the file as it is now, or else as an earlier start has read it.
        tls: what its TLS lines come to.
        notes: for the owner.
    """

    def __init__(self, options: UpOptions, known: ClusterRecord | None, *, is_running: bool) -> None:
        """Raises ConfigError, PlanError or Failed."""
        self.options = options
        self.known = known
        # The record on disk before this start.
        self._recorded = None if known is None else read_conf_record(options.directory)
        self.record = self._recorded
        self.notes: list[str] = []
        self.tls = OwnerTls(options, known, is_running=is_running)
        self._is_restart = False  # a stopped drop-in starts with the file
        # The old and the new path of each moved file, for `take_back`.
        self._moves: list[tuple[Path, Path]] = []

        is_for_drop_in = options.drop_in if known is None else is_drop_in(known.settings)
        if options.config_file is None or not is_for_drop_in:
            if known is not None and not is_running:
                self._warn_of_hiding(known, known.settings)
            return

        config = Config.load(options.config_file, options.settings)
        own = {name: config.show(name) or "" for name in (*_PORTS, *OF_THE_LAUNCHER)}
        own["dir"] = str(Path(config.text("dir")).absolute())
        self.options = replace(
            options,
            settings=with_absolute_paths(options.settings, own["dir"]),
            file_settings=with_absolute_paths(options.file_settings, own["dir"]),
        )
        now = ConfRecord(str(options.config_file.absolute()), list(self.options.file_settings), own)
        self.record = now
        last = self._recorded if self._recorded is not None and self._recorded.path == now.path else None

        self.options = self.tls.follow(self.options, config, None if last is None else last.own)
        self.notes += self.tls.notes
        self.notes += _renames_at_nodes(config)
        if known is not None and is_running:
            self._postpone(known, now, last)
        elif known is not None:
            self._is_restart = True
            self._follow_settings(known, now, last)
            self._follow_port(known, config, now, last)

    @property
    def lines_ever(self) -> list[str]:
        """The settings that the file has given at the last start, and gives now."""
        return [*(self._recorded.settings if self._recorded else ()), *self.options.file_settings]

    # ---- before the processes start ----------------------------------------------------------------------

    def _postpone(self, known: ClusterRecord, now: ConfRecord, last: ConfRecord | None) -> None:
        """A process that restarts alone must still fit those that run, so the edits wait."""
        if last is None:
            return
        self.record = last
        self._leave_out([each for each in now.settings if each not in known.settings])
        if (by_key(now.settings), now.own) != (by_key(last.settings), last.own):
            self.notes.append(f"warning: the edits of {now.path} take effect after a stop and a start")

    def _follow_settings(self, known: ClusterRecord, now: ConfRecord, last: ConfRecord | None) -> None:
        refuse_other_layout(known.settings, self.options.settings)
        earlier = [] if last is None else last.settings
        typed = [each for each in self.options.settings if each not in now.settings]
        edited = follow_edits(
            known.settings,
            earlier=earlier,
            lines=now.settings,
            typed=typed,
            default_in=default_in,
            stored=self._stored(known),
        )

        before = by_key(known.settings)
        self.notes += (f"{now.path}: {each}" for each in describe_changes(before, by_key(edited.settings)))
        self.notes += edited.warnings(now.path)
        if last is None and (others := unexplained(known.settings, self.options.settings)):
            self.notes.append(
                f"warning: kept from an earlier start, and not in {now.path}: {', '.join(others)}."
                " Add a line to change one; deleting that line later removes it"
            )

        self.known = replace(known, settings=edited.settings)
        self._leave_out([each for each in now.settings if key_of(each) in edited.held])
        self._warn_of_hiding(known, edited.settings)

        lines = [each for each in now.settings if key_of(each) not in edited.held]
        lines += [each for each in earlier if key_of(each) in edited.held]
        self.record = replace(now, settings=lines)
        if last is not None:
            keys = {*last.edited, *(key for key, _ in by_key(earlier).items() ^ by_key(lines).items())}
            self.record = replace(self.record, rewritten=last.rewritten, edited=sorted(keys))
            self.holds_clients = not keys.isdisjoint(last.rewritten)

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

        # A drop-in's nodes write a last snapshot even without `save` rules, for its dump.
        ends_with_snapshot = is_drop_in(known.settings) or saves_at_stop(values | {"appendonly": "no"})
        return Stored(
            has_snapshot=has_snapshot,
            has_log=any((each / folder / f"{log}.manifest").is_file() for each in nodes),
            is_snapshot_current=has_snapshot and ends_with_snapshot and not known.started,
            skips_old_log=is_drop_in(known.settings),
            follows_names=self._is_restart,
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

    def _leave_out(self, settings: Sequence[str]) -> None:
        others = tuple(each for each in self.options.settings if each not in settings)
        self.options = replace(self.options, settings=others)

    def move_files(self, before: ClusterPlan, plan: ClusterPlan) -> None:
        """The router keeps its vote at a new port, and the nodes their data by a new name. Raises OSError."""
        for old, new in _renamed_files(before, plan, follows_names=self._is_restart):
            if old.exists() and not new.exists():
                old.rename(new)
                self._moves.append((old, new))

    def save(self) -> None:
        """Call it after cluster.json is written. Raises OSError."""
        if self.known is None or self.record != self._recorded:
            write_conf_record(self.options.directory, self.record)

    def take_back(self) -> None:
        """After a failed start. Raises OSError."""
        for old, new in self._moves:
            new.rename(old)
        self.tls.take_back()
        write_conf_record(self.options.directory, self._recorded)

    # ---- against what the cluster has decided ------------------------------------------------------------

    async def before_clients(self, cluster: Launched) -> None:
        await self._compare(cluster)

    async def before_ready(self, cluster: Launched) -> None:
        if not self.holds_clients:
            await self._compare(cluster)

    async def _compare(self, cluster: Launched) -> None:
        if not self._is_restart or self.record is None:
            return

        directory = cluster.plan.directory
        node = cluster.plan.address_of(await answering_port(cluster.plan))
        try:
            if read_conf_record(directory) == self.record:  # else a client has just sent CONFIG REWRITE
                await _hand_back_settings(cluster, node, self.record)

            has_changes = self.record.rewritten or self.record.edited
            if has_changes and read_conf_record(directory) == self.record:
                write_conf_record(directory, replace(self.record, rewritten={}, edited=[]))
        except (Failed, ConfigError, OSError) as error:
            cluster.reporter.note(f"warning: the cluster may override lines of {self.record.path}: {error}")


async def _hand_back_settings(cluster: Launched, node: Address, record: ConfRecord) -> None:
    """What CONFIG REWRITE has written belongs to the file. `up` names the settings that hide a line."""
    decided = await settings_at(node)
    written = [name for name, _ in decided.items() & record.rewritten.items()]
    if written:
        await call_ok(node, "GRAPEVINE", "CONFIG", "RESET", *written, timeout_ms=DECIDE_MS)

    for name in sorted(set(record.edited).intersection(decided).difference(written, by_key(record.settings))):
        cluster.reporter.note(
            f"warning: the cluster's setting of {name} outlasts its deleted line, until you run grapevine"
            f" config reset {name}"
        )


def _renamed_files(
    before: ClusterPlan, plan: ClusterPlan, *, follows_names: bool
) -> Iterator[tuple[Path, Path]]:
    if is_drop_in(before.settings) and (old_router := before.router()) and (router := plan.router()):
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
