"""`grapevine up`, and its third step: it checks a spec, writes its files, and supervises its processes."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from typing import TYPE_CHECKING

from client.errors import Failed
from client.text import many, some
from deploy.backups.restore import fill
from deploy.drop_in.service_files import service_files
from deploy.launch.checks import check_machine, check_options, check_room, confirm_started
from deploy.launch.file_orders import FileOrders
from deploy.launch.preparation import Preparation
from deploy.launch.read import Reading, read_start
from deploy.launch.resolve import resolve
from deploy.local.access.default_user import Unconfirmed, require_password
from deploy.local.child import Spawner
from deploy.local.companion import Companion
from deploy.local.detaching import run_detached
from deploy.local.fork_server import ForkServer
from deploy.local.launched import Launched
from deploy.local.launcher import Launcher, StartFailed
from deploy.local.logs import LOG_BYTES_MAX
from deploy.local.record import lock_for_start, refuse_supervised
from deploy.local.service_manager import ServiceManager
from node.config.config import ConfigError, StartError

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.backups.backup_files import BackupSource
    from deploy.local.report import InteractiveReporter, Reporter
    from deploy.spec.facts import Facts
    from deploy.spec.options import UpOptions
    from deploy.spec.spec import Spec


def up(options: UpOptions, reporter: InteractiveReporter, *, detach: bool) -> int:
    """Starts a cluster. It returns when that has stopped or, if detached, when it is ready."""
    if not check_options(options, reporter):
        return 1
    if detach and not options.dry_run:
        return run_detached(options.directory, partial(_launch, options), reporter)
    return _launch(options, reporter)


def _launch(options: UpOptions, reporter: Reporter, private_fds: Sequence[int] = ()) -> int:
    """Runs a launcher in this process until it is stopped. `private_fds`: see ForkServer.fork."""
    service_manager = ServiceManager()
    spawner = Spawner(restarts=options.restart)
    if not options.dry_run:  # before there are threads
        spawner.fork_server = ForkServer.fork(private_fds, outlives_upgrade=options.fork)

    try:
        if options.dry_run:
            refuse_supervised(options.directory)
        lock = None if options.dry_run else lock_for_start(options.directory)

        with closing(ExitStack()) as backup_files:  # they must not see our errors
            reading = read_start(options, reporter, backup_files)
            spec = resolve(reading.facts)
            _run(spec, reading, reporter, spawner, service_manager, backup_files)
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


def _run(
    spec: Spec,
    reading: Reading,
    reporter: Reporter,
    spawner: Spawner,
    service_manager: ServiceManager,
    backup_files: ExitStack,
) -> None:
    facts, takeover, plan = reading.facts, reading.takeover, spec.plan
    notes = [*spec.notes, *check_machine(spec, facts)]
    takeover.open(plan, reporter, backup_files)
    notes += check_room(plan, reading.source or takeover.source)
    if facts.options.dry_run:
        for text in (*notes, _describe_start(spec, facts)):
            reporter.note(text)
        return

    preparation = Preparation(spec, reading, reporter)
    record = preparation.write()
    companions = [service_manager, FileOrders(), *preparation.companions]
    if reading.source is not None:
        companions.append(_Restore(reading.source, backup_files))

    with service_files(spec.file, plan, reporter) as log:
        cluster = Launched(plan, record, log or reporter, reading.origin)
        for text in notes:
            cluster.reporter.note(text)
        if not facts.running:
            cluster.reporter.progress(_describe_processes(spec))

        log_bytes_max = facts.options.log_bytes_max
        launcher = Launcher(
            cluster,
            spawner,
            log_bytes_max=LOG_BYTES_MAX if log_bytes_max is None else log_bytes_max,
            companions=[*companions, *filter(None, [log]), takeover],
            restored=takeover.first_restore,
            confirm=partial(_confirm, spec, preparation, cluster.reporter),
        )
        try:
            launcher.run_as_process()
        except StartFailed:
            preparation.take_back()
            raise


async def _confirm(
    spec: Spec, preparation: Preparation, reporter: Reporter, members: Sequence[Address]
) -> list[str]:
    """Holds the spec against what the cluster stores, which overrides it. Returns hints for clients."""
    if preparation.wanted_password is not None:
        try:
            await require_password(members, preparation.wanted_password)
        except Unconfirmed:
            preparation.keep_password()
            raise
    return await confirm_started(spec, members, reporter)


class _Restore(Companion):
    """Loads a backup into the new cluster, and then closes its `files`."""

    holds_clients = True
    loads_backup = True

    def __init__(self, source: BackupSource, files: ExitStack) -> None:
        self._source = source
        self._files = files

    async def before_clients(self, cluster: Launched) -> None:
        await fill(cluster.plan.address_of(cluster.plan.node_ports[0]), self._source, cluster.reporter)
        self._files.close()


def _describe_processes(spec: Spec) -> str:
    count = len(list(spec.plan.router_processes()))
    routers = f" and {count} routers" if count > 1 else " and a router" * count
    return f"starting {many(spec.plan.node_count, 'node')}{routers}"


def _describe_start(spec: Spec, facts: Facts) -> str:
    plan = spec.plan
    names = some([each.name for each in plan.processes() if each.name not in facts.running]) or "no process"
    shape = f"a new cluster of {many(plan.shards, 'shard')} with {many(plan.replicas, 'replica')} each"
    return f"would start {names}: {'the cluster' if facts.known else shape} in {plan.directory}"
