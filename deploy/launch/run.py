"""The steps of `grapevine up`.

It builds a plan from the options and the directory's cluster.json, then runs a launcher in the foreground or
detached.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.inspection.finding import Finding
from client.inspection.node_view import observe_all
from client.ports import LOCAL_HOST
from client.text import many, some
from client.topology import Address
from deploy.advice.parameter_checks import (
    RELEVANT,
    check_after_start,
    check_data_files,
    check_values,
    overridden,
)
from deploy.backups.backup_files import BackupSource
from deploy.backups.log_source import open_source
from deploy.backups.restore import fill
from deploy.container import find_container
from deploy.drop_in.former_data import put_back
from deploy.drop_in.preset import port_of_redis, with_preset
from deploy.drop_in.service_files import service_files
from deploy.drop_in.takeover import Takeover
from deploy.launch.disk_space import start_warnings
from deploy.launch.start_memory import check_processes, why_data_is_short, why_no_replica
from deploy.local.access.default_user import Unconfirmed, WantedPassword, password_hint, require_password
from deploy.local.access.own_login import enter_own
from deploy.local.access.password import (
    empty_password_notice,
    make_password,
    password_file,
    read_password,
)
from deploy.local.access.tls_files import ca_file, tls_directory
from deploy.local.adoption import find_running
from deploy.local.bind import with_loopback
from deploy.local.bus_key import make_bus_key
from deploy.local.child import Spawner
from deploy.local.companion import Companion
from deploy.local.detaching import run_detached
from deploy.local.encryption_key import key_file_in_use, make_encryption_key
from deploy.local.first_start import forget_members, origin_of, set_states_aside, was_opened
from deploy.local.fork_server import ForkServer
from deploy.local.kept_copies import prune
from deploy.local.launched import Launched
from deploy.local.launcher import Launcher, StartFailed
from deploy.local.life import Stage
from deploy.local.logs import LOG_BYTES_MAX
from deploy.local.node_directory import clear_directory, has_data, set_aside
from deploy.local.owner.followed_conf import FollowedConf
from deploy.local.ports import ROUTER_PORT, check_ports, has_running_router
from deploy.local.record import (
    ClusterRecord,
    DirectoryLock,
    cannot_write,
    read_record,
    write_record,
)
from deploy.local.report import Reporter
from deploy.local.service_manager import ServiceManager
from deploy.local.user_edits import EditsAtStart, UserEdits
from deploy.processes import ProcessKey, identify, is_alive
from deploy.spec.member_login import (
    changes_beside_login,
    keeping_login,
    locks_members_out,
    with_member_login,
)
from deploy.spec.own_ports import with_free_own_ports, with_routers
from deploy.spec.plan import ClusterKind, ClusterPlan, proxy_port_in
from deploy.spec.proxy_port import refuse_other_layout, with_proxy_port, with_room_to_spread
from deploy.spec.settings import USER, canonical, key_of, with_changes
from deploy.spec.shape import (
    ANY_PORT,
    NO_ROUTER,
    UpOptions,
    find_router_port,
    resolve,
    with_free_ports,
)
from deploy.spec.users import with_one_aclfile
from node.config.config import Config, ConfigError, StartError
from node.lifecycle.restore_mark import is_restoring
from node.network.listeners import addresses_for_members, addresses_to_bind
lazy from deploy.local.access.certificates import certify_cluster  # slow, and only for TLS
lazy from deploy.local.access.own_certificate import foreign_notes

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

LAST_STEPS_S: Final = 3  # for a launcher whose nodes have ended
LOCK_POLL_S: Final = 0.05


def up(options: UpOptions, reporter: InteractiveReporter, *, detach: bool) -> int:
    """Starts a cluster.

    In the foreground, it returns when the cluster has stopped. Detached, it returns when the cluster is
    ready.
    """
    for finding in _check_before_start(options, options.file_settings):
        reporter.warn(str(finding))  # no question, because a service must start from its file as Redis does
    if not reporter.accepts(_check_before_start(options, options.typed_settings)):
        return 1
    if detach and not options.dry_run:
        return run_detached(options.directory, partial(_launch, options), reporter)
    return _launch(options, reporter)


def _check_before_start(options: UpOptions, settings: Sequence[str]) -> list[Finding]:
    """What can be said of these settings before the cluster runs. `_confirm` names the rest."""
    values = canonical(settings)
    findings = check_values(values)
    with contextlib.suppress(Failed, OSError):  # the start reports it
        if "maxmemory" in values and (record := read_record(options.directory)) is not None:
            plan, before = record.plan(options.directory), canonical(record.settings)
            findings += check_data_files(
                list(map(plan.process_directory, plan.nodes())), before, before | values
            )
    return findings


def _launch(options: UpOptions, reporter: Reporter, private_fds: Sequence[int] = ()) -> int:
    """Runs a launcher in this process until it is stopped. `private_fds`: see ForkServer.fork."""
    service_manager = ServiceManager()
    fork_server = None
    if not options.dry_run:
        fork_server = ForkServer.fork(private_fds, outlives_upgrade=options.fork)  # before there are threads
    try:
        lock = _take_directory(options)
        with contextlib.closing(contextlib.ExitStack()) as backup_files:  # they must not see our errors
            _Start(options, reporter, backup_files).run(fork_server, service_manager)
    except (Failed, ConfigError, StartError) as error:
        reporter.failed(str(error))
        return 1
    except OSError as error:
        if error.filename is None:
            raise
        reporter.failed(f"{error.filename}: {error.strerror}")
        return 1

    if lock is not None:
        lock.release()
    return 0


def _take_directory(options: UpOptions) -> DirectoryLock | None:
    """The directory's lock; None for a dry run. Raises Failed if another launcher has it."""
    if options.dry_run:
        record = read_record(options.directory)
        if record is None or not record.is_supervised():
            return None
    elif lock := _lock_after_stop(options.directory):
        return lock
    raise Failed(_already_running(options.directory))


def _lock_after_stop(directory: Path) -> DirectoryLock | None:
    """The sender of SHUTDOWN goes on a moment before the launcher exits, and may start it again at once."""
    deadline_s = time.monotonic() + LAST_STEPS_S
    while (lock := DirectoryLock.take(directory)) is None and time.monotonic() < deadline_s:
        record = read_record(directory)
        if record is None or any(each.kind == "node" and is_alive(each.key) for each in record.started):
            break
        time.sleep(LOCK_POLL_S)
    return lock


class _Start:
    """One start in a directory: of a new cluster, of a stopped one, or of one whose launcher has died."""

    def __init__(self, options: UpOptions, reporter: Reporter, backup_files: contextlib.ExitStack) -> None:
        """`backup_files` is closed as soon as the backup is restored."""
        self._directory = options.directory
        self._reporter = reporter
        self._backup_files = backup_files
        self._names_only_node_port = bool(options.port) and options.router_port is None
        self._has_made_password = False
        self._password: WantedPassword | None = None  # of --auth, which the started cluster must require

        found = read_record(self._directory)
        plan = None if found is None else found.plan(self._directory)
        self._running = find_running(plan, found) if plan and found else {}
        self._origin = origin_of(self._directory, found)
        self._known = None if self._origin is Stage.CREATING else found
        self._before = None if self._known is None else plan
        self._has_router = self._before is not None and has_running_router(self._before, self._running)
        self._failed_start = plan if self._origin is Stage.CREATING else None
        self._given = options
        self._conf = FollowedConf(options, self._known, is_running=bool(self._running))
        self._options = self._conf.options
        self._companions: list[Companion] = []
        self._restore: list[Companion] = []
        self._user_edits: UserEdits | None = None

    def run(self, fork_server: ForkServer | None, service_manager: ServiceManager) -> None:
        """Plans and checks the cluster, writes its files, and supervises it until it is stopped."""
        self._companions.append(service_manager)
        if self._known is not None and not self._known.formed:
            self._check_first_start()
        if self._running and is_restoring(self._directory):
            raise self._interrupted("last")
        takeover = self._choose_data()
        source = self._open_backup() if self._options.restore and self._known is None else None
        self._options = with_preset(self._options, self._known)
        record = self._wanted_record()
        plan = self._fitted(record.plan(self._directory), source)
        record = replace(record, replicas=plan.replicas)
        config = self._check(plan)
        self._conf.tls.check(record, config)
        takeover.open(plan, config, self._reporter, self._backup_files)
        self._check_room(plan, config, source or takeover.source)
        if self._options.dry_run:
            self._note(*self._conf.notes, _describe_start(plan, self._known, self._running))
            return

        try:
            self._write_secrets(plan, config)
            self._follow_users(plan)
            if takeover.forms_anew:
                self._form_anew()
                record = replace(record, formed=False)
            self._write_record(record, plan)
            takeover.prepare(plan, self._reporter)
        except BaseException:
            if not self._running:
                self._take_back(record)
            raise

        try:
            with service_files(self._conf.record, plan, self._reporter) as log:
                if log is not None:
                    self._reporter = log
                    self._companions.append(log)
                self._note(*self._conf.notes)
                self._supervise(Launched(plan, record, self._reporter, self._origin), takeover, fork_server)
        except StartFailed:
            self._take_back(record)
            raise

    def _note(self, *texts: str) -> None:
        """Shows those that are not empty."""
        for text in filter(None, texts):
            self._reporter.note(text)

    def _check_first_start(self) -> None:
        """The router starts once the data is loaded. Nodes without it would be served empty."""
        plan = self._before
        assert plan is not None
        lacks_router = plan.kind is ClusterKind.DROP_IN and f"router-{plan.router_port}" not in self._running
        lacks_backup = bool(self._options.restore) or is_restoring(self._directory)
        if (lacks_router or lacks_backup) and not was_opened(plan):
            raise self._interrupted("first")

    def _interrupted(self, which: str) -> Failed:
        return Failed(
            f"the {which} start in {self._directory} was interrupted, and its nodes may lack their data:"
            f" run grapevine down --dir {self._directory}, and repeat that start"
        )

    def _choose_data(self) -> Takeover:
        """Also gives a new drop-in the port and the data that redis-server would take."""
        options, known = self._options, self._known
        if known is not None and not (self._running or options.dry_run) and put_back(known, self._directory):
            self._note("the last start did not finish its --restore, so the former data is back")

        lacks_port = options.router_port is None and options.port != ANY_PORT
        if known is None and options.drop_in and lacks_port:
            config = Config.load(options.config_file, options.settings)
            options = replace(options, router_port=port_of_redis(config))

        takeover = Takeover(self._given, known, self._origin)
        self._note(*takeover.describe())
        if takeover.imported is not None:
            options = replace(options, restore=(takeover.imported,))
        self._options = options
        return takeover

    def _open_backup(self) -> BackupSource:
        """Also completes the options with the backup's shape."""
        options = self._options
        if options.encrypts and not options.dry_run:  # open_source needs the new cluster's key
            make_encryption_key(self._directory)
        key_file = key_file_in_use(self._directory, options.settings)
        source = self._backup_files.enter_context(
            open_source(options.restore, None, self._reporter, key_file)
        )
        self._options = _as_saved(options, source)
        self._restore = [_Restore(source, self._backup_files)]
        return source

    def _wanted_record(self) -> ClusterRecord:
        known, running = self._conf.known, self._running
        any_port = self._options.port == ANY_PORT
        if known is not None:
            self._options = self._options_for(known)
        elif any_port:
            self._options = with_free_ports(self._options)

        record = resolve(self._options, known, find_router_port(self._options, known, running))
        if not running:
            record = self._with_login(record)
        if known is None:
            record = with_room_to_spread(record)
        if not self._has_router:
            record = with_proxy_port(
                record, self._directory, self._options.settings, is_new=known is None, any_port=any_port
            )
            record = with_free_own_ports(record, self._directory)
        record = with_routers(record, self._options.routers, self._directory, running)
        if known is not None and running:  # running processes keep their TLS setting
            record = replace(record, memcached_tls=known.memcached_tls)
        record = self._conf.tls.fitted(record)

        started = tuple(each for each in record.started if each.name in running)
        return replace(record, launcher=identify(os.getpid()), started=started)

    def _with_login(self, record: ClusterRecord) -> ClusterRecord:
        plan = record.plan(self._directory)
        plan = replace(plan, settings=with_one_aclfile(plan))
        settings, note = with_member_login(plan, self._conf.lines_ever, is_new=self._known is None)
        self._note(note)
        return replace(record, settings=settings)

    def _follow_users(self, plan: ClusterPlan) -> None:
        if self._running or plan.kind is ClusterKind.MEMCACHED:
            return
        options = self._options
        before = None if self._before is None else self._before.settings
        edits = UserEdits(plan, before, options.file_settings, options.typed_settings)
        if reset := self._conf.plan_reset(plan, [USER + name for name in edits.names]):
            edits.refuse_password_beside_line()

        self._user_edits = edits
        self._companions += [*reset, EditsAtStart(edits, plan, is_new=before is None, warns=not reset)]

    def _fitted(self, plan: ClusterPlan, source: BackupSource | None) -> ClusterPlan:
        """Leaves out a new drop-in's replica if its container lacks the memory. Raises Failed."""
        container = find_container()
        if container is None or self._running:
            return plan
        config = plan.config()
        if config.integer("memory-limit") == 0:  # the container may have swap
            return plan

        note = ""
        if self._known is None and self._options.drop_in and self._options.replicas is None:
            note = why_no_replica(container, plan, config, source)
        if note:
            plan = replace(plan, replicas=0)

        check_processes(container, len(list(plan.processes())), has_run=self._known is not None)
        taken_over = source if self._options.drop_in else None
        self._note(note, why_data_is_short(container, plan, config, taken_over))
        return plan

    def _options_for(self, known: ClusterRecord) -> UpOptions:
        """The options without those that apply only to a new cluster."""
        options = self._options
        refuse_other_layout(known.settings, options.settings)
        changes, left_out = changes_beside_login(options.settings, known.settings, options.file_settings)
        self._note(left_out)
        if self._running and (
            keys := locks_members_out(known.settings, with_changes(known.settings, changes))
        ):
            self._reporter.note(f"warning: {' and '.join(keys)}: ignored until grapevine down and up")
            changes = tuple(each for each in changes if key_of(each) not in keys)

        if self._has_router and options.router_port not in (None, known.router_port):
            raise Failed(
                f"the router of the cluster in {self._directory} still runs on port {known.router_port}:"
                " leave --router-port and --no-router out, or stop all with grapevine down --dir"
                f" {self._directory}"
            )
        return replace(options, settings=changes, port=None if options.port == ANY_PORT else options.port)

    def _check(self, plan: ClusterPlan) -> Config:
        """Refuses invalid settings and taken ports before anything starts. Returns the shared settings."""
        config = plan.config()
        addresses_to_bind(config)  # refuses a `bind` without any address of this machine
        addresses_for_members(config)
        bind = config.text("bind")
        if not plan.host and len(with_loopback(bind).split()) > len(bind.split()):
            self._reporter.note(
                f"bind {bind}: the processes also listen on {LOCAL_HOST}, to reach each other"
            )

        self._note_unusual_ports(plan)
        if self._running and self._options.tls and not ca_file(self._directory).exists():
            raise Failed(
                f"--tls: the cluster in {self._directory} still runs without TLS: stop it with"
                f" grapevine down --dir {self._directory}, then start it with --tls"
            )

        enter_own(self._directory, plan.settings)  # to ask who has a taken port
        trio.run(check_ports, plan, self._running)
        return config

    def _check_room(self, plan: ClusterPlan, config: Config, source: BackupSource | None) -> None:
        loaded_bytes = 0 if source is None else sum(each.size_bytes for each in source.parts)
        self._note(*start_warnings(plan, config, loaded_bytes))

    def _form_anew(self) -> None:
        """The members that are left would wait for the others forever."""
        self._reporter.note(
            "warning: the cluster is formed anew, because members have lost their state files. Users,"
            " passwords and settings are those of the configuration, without the changes by commands"
        )
        assert self._known is not None
        assert self._before is not None
        self._known = replace(self._known, formed=False)
        set_states_aside(self._before)

    def _note_unusual_ports(self, plan: ClusterPlan) -> None:
        if self._names_only_node_port and plan.kind is ClusterKind.DROP_IN:
            self._reporter.note(
                f"--port {plan.port} is the first node's port. Clients stay at port {plan.router_port}:"
                " --router-port moves them"
            )

        known = self._known
        usual = ROUTER_PORT if known is None else known.router_port
        follows_from_options = (
            self._options.router_port or plan.plain or plan.host or plan.kind is ClusterKind.THREADS
        )
        if plan.router_port not in (NO_ROUTER, usual) and not follows_from_options:
            self._reporter.note(f"the router gets port {plan.router_port}, because {usual} is taken")

        for before, port in zip(known.own_ports if known else (), plan.own_ports, strict=False):
            if port != before:
                self._reporter.note(
                    f"a router gets the own port {port}, because {before} is taken. If status warns"
                    f" of it, run grapevine scale --routers {len(plan.own_ports)} --dir {self._directory}"
                )

        usual = plan.proxy_port if known is None else proxy_port_in(known.settings)
        if usual and plan.proxy_port not in (0, usual):
            self._reporter.note(f"plain clients get port {plan.proxy_port} instead of {usual}")

    def _write_secrets(self, plan: ClusterPlan, config: Config) -> None:
        """Creates them, and logs in with them. Every later start uses them, so all checks come first."""
        options = self._options
        directory = self._directory
        self._note(empty_password_notice(directory, replaced=options.auth))
        self._has_made_password = options.auth and not read_password(directory)

        self._conf.tls.save()
        if options.tls or ca_file(directory).exists():
            certify_cluster(plan, config)
            self._note(*foreign_notes(tls_directory(directory), ()))
        if options.auth:
            make_password(directory)
        if options.encrypts:
            make_encryption_key(directory)

        enter_own(directory, plan.settings)
        if self._running:
            return
        self._note(make_bus_key(plan, config, self._before))
        if options.auth and not plan.values.get("requirepass"):
            is_new = self._has_made_password and self._known is not None
            self._password = WantedPassword(read_password(directory), is_new)

    def _write_record(self, record: ClusterRecord, plan: ClusterPlan) -> None:
        if self._failed_start is not None:
            self._forget_failed_start(self._failed_start)
        if self._before is not None:
            self._conf.move_files(self._before, plan)
            self._clear_former_routers(self._before, plan)
        if self._running:
            self._reporter.note(_taken_over(self._options, self._running))

        try:
            write_record(self._directory, record)
            self._conf.save()
        except OSError as error:
            if not self._running:
                raise cannot_write(self._directory, error) from None
            self._reporter.note(str(cannot_write(self._directory, error)))  # the launcher tries again

    def _clear_former_routers(self, before: ClusterPlan, plan: ClusterPlan) -> None:
        """A later router at the same port could not join with the state of a forgotten one."""
        names = {each.name for each in plan.router_processes()}
        for process in filter(before.is_further_router, before.router_processes()):
            if process.name not in names:
                clear_directory(before.process_directory(process))

    def _forget_failed_start(self, plan: ClusterPlan) -> None:
        """Drops the shape of a cluster that has no client's data, and sets aside what it has loaded."""
        needs_empty_nodes = bool(self._options.restore) or plan.kind is ClusterKind.DROP_IN
        forget_members(plan)
        for directory in map(plan.process_directory, plan.nodes()):
            if needs_empty_nodes and has_data(directory, plan.values):
                aside = set_aside(directory)
                assert aside is not None
                self._note(f"the data of the unfinished start is in {aside}", *prune(aside))

    def _supervise(self, cluster: Launched, takeover: Takeover, fork_server: ForkServer | None) -> None:
        options = self._options
        plan = cluster.plan
        if not self._running:
            count = len(list(plan.router_processes()))
            router = f" and {count} routers" if count > 1 else " and a router" * count
            self._reporter.progress(f"starting {many(plan.node_count, 'node')}{router}")

        launcher = Launcher(
            cluster,
            Spawner(restarts=options.restart, fork_server=fork_server),
            log_bytes_max=LOG_BYTES_MAX if options.log_bytes_max is None else options.log_bytes_max,
            companions=[*self._companions, *self._restore, takeover],
            restored=takeover.first_restore,
            confirm=self._confirm,
        )
        launcher.run_as_process()

    async def _confirm(self, members: Sequence[Address]) -> list[str]:
        """Holds the options against what the cluster stores, which overrides them. Returns clients' hints."""
        if self._password is not None:
            try:
                await require_password(members, self._password)
            except Unconfirmed:
                self._has_made_password = False  # its file must stay
                raise

        settings = self._options.settings
        with contextlib.suppress(Failed):  # the launcher's user may lack the permission
            for text in await overridden(members[0], settings):
                self._reporter.note(f"warning: {text}")
        if not canonical(settings).keys().isdisjoint(RELEVANT):
            for each in await check_after_start(await observe_all(members)):
                self._reporter.note(f"warning: {each}")
        return await password_hint(members[0], self._directory)

    def _take_back(self, failed: ClusterRecord) -> None:
        """Restores the old record, so that the next start does not inherit the fault."""
        if self._known is None:
            return
        with contextlib.suppress(OSError):
            settings = keeping_login(self._known.settings, failed.settings)
            write_record(self._directory, replace(self._known, settings=settings, launcher=None, started=()))
        with contextlib.suppress(OSError):  # on a full disk, too
            self._conf.take_back()
            if self._user_edits is not None:
                self._user_edits.take_back()
            if self._has_made_password:
                password_file(self._directory).unlink()


class _Restore(Companion):
    """Loads a backup into the new cluster, and then closes its `files`."""

    holds_clients = True
    loads_backup = True

    def __init__(self, source: BackupSource, files: contextlib.ExitStack) -> None:
        self._source = source
        self._files = files

    async def before_clients(self, cluster: Launched) -> None:
        await fill(cluster.plan.address_of(cluster.plan.node_ports[0]), self._source, cluster.reporter)
        self._files.close()


def _describe_start(plan: ClusterPlan, known: ClusterRecord | None, running: Collection[str]) -> str:
    names = some([each.name for each in plan.processes() if each.name not in running]) or "no process"
    shape = f"a new cluster of {many(plan.shards, 'shard')} with {many(plan.replicas, 'replica')} each"
    return f"would start {names}: {'the cluster' if known else shape} in {plan.directory}"


def _as_saved(options: UpOptions, source: BackupSource) -> UpOptions:
    """Fills in the cluster mode and the number of shards from the backup, unless they were given."""
    if source.manifest is None or (options.drop_in and not source.manifest.cluster_mode):
        return options
    mode = source.manifest.cluster_mode if options.cluster_mode is None else options.cluster_mode
    shards = len(source.manifest.shards) if options.shards is None and mode else options.shards
    return replace(options, cluster_mode=mode, shards=shards)


def _already_running(directory: Path) -> str:
    record = read_record(directory)
    where = f"in {directory}"
    if record is None or record.launcher is None:
        return (
            f"a cluster is already being started or stopped {where}: wait, or choose another --dir and --port"
        )
    return (
        f"a cluster is already running {where} on port {record.port} and up "
        f"(launcher: process {record.launcher.pid}): see it with grapevine status, "
        f"stop it with grapevine down --dir {directory}"
    )


def _taken_over(options: UpOptions, running: Mapping[str, ProcessKey]) -> str:
    text = f"the launcher of the cluster in {options.directory} has died"
    they_are = "process is" if len(running) == 1 else "processes are"
    text += f"; its {len(running)} running {they_are} supervised again"
    if options.settings:
        text += ". --set applies when a process next starts (use CONFIG SET to apply it now)"
    if options.auth or options.encrypts:
        text += ". A new --auth or --at-rest-encryption protects them only after grapevine down and up"
        text += ": run both now, because a process that restarts before then gets it alone"
    return text
