"""`grapevine up`: starts a cluster on this machine.

It builds a plan from the options and the directory's cluster.json, then runs a launcher in the foreground or
detached.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import signal
import sys
from collections.abc import Collection, Container, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.inspection.node_view import observe_all
from client.ports import BUS_OFFSET, LOCAL_HOST, is_free, reserve_ports
from client.topology import Address, EndpointPorts
from deploy.advice.harms import RELEVANT, harms_of_files, harms_of_values, present_harms
from deploy.backups.backup_files import BackupSource
from deploy.backups.log_source import open_source
from deploy.commands.access import enter_own, port
from deploy.commands.backup_options import location
from deploy.commands.common_options import DIRECTORY, BadOptions, whole_number
from deploy.commands.restore import fill
from deploy.local.adoption import find_running
from deploy.local.default_user import Unconfirmed, WantedPassword, password_hint, require_password
from deploy.local.encryption_key import key_file_in_use, make_encryption_key
from deploy.local.endpoint_ports import NOWHERE, choose_endpoints
from deploy.local.fork_server import ForkServer
from deploy.local.launcher import Launcher, StartFailed
from deploy.local.logs import LOG_BYTES_MAX
from deploy.local.password import (
    empty_password_notice,
    make_password,
    own_config,
    password_file,
    read_password,
    shared_config,
)
from deploy.local.plan import (
    ENDPOINT_PARAMETERS,
    MEMCACHED,
    OWN_TO_EACH,
    PORT_MAX,
    ClusterPlan,
    PlanError,
    last_settings,
    proxy_port_in,
)
from deploy.local.ports import ROUTER_PORT, PortTaken, check_ports, choose_router_port
from deploy.local.processes import ProcessKey, identify, is_alive
from deploy.local.proxy_port import refuse_other_layout, with_proxy_port, with_room_to_spread
from deploy.local.record import (
    ClusterRecord,
    DirectoryLock,
    RecordError,
    cannot_write,
    read_record,
    write_record,
)
from deploy.local.report import PipeReporter, Reporter, relay
from deploy.local.secret_settings import hide_typed_secrets
from deploy.local.shared_settings import (
    for_existing_cluster,
    settings_of,
    with_changes,
    with_member_login,
    without_member_login,
)
from deploy.local.tls_files import ca_file
from deploy.operations.rolling import canonical, overridden
from gossip.state import STATE_FILE
from node.config.config import Config, ConfigError, StartError
from node.config.redis_defaults import differing_defaults
from node.config.s3_url import Location
from node.network.listeners import addresses_to_bind
from node.slots.shape_planner import some

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

SHARDS: Final = 3
REPLICAS: Final = 1
PORT: Final = 7000
MEMCACHED_NODES: Final = 1
MEMCACHED_PORT: Final = 11211
NO_ROUTER: Final = 0
ANY_PORT: Final = 0
FORK_ABOVE_NODES: Final = 12  # loading the program takes each process most of a second of processor time


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Starts a cluster on this machine, with one process per node. Prints a table when every slot is"
        " served and every replica is in sync, restarts processes that die, and shuts down gracefully on"
        " Ctrl-C. Run it again with the same --dir to restart the same cluster."
    )
    parser.add_argument(
        "--engine", choices=("redis", "memcached"),
        help="memcached: independent nodes for memcached clients (default: redis)",
    )  # fmt: skip
    shards = parser.add_mutually_exclusive_group()
    shards.add_argument("--shards", type=int, metavar="N", help="number of shards (default: 3)")
    shards.add_argument(
        "--nodes", type=int, metavar="N", dest="shards",
        help="with --engine memcached: number of nodes (default: 1)",
    )  # fmt: skip
    parser.add_argument(
        "--threads", type=int, metavar="N",
        help="with --engine memcached: number of cores for one cache at one address, like memcached -t"
        " (default: 1)",
    )  # fmt: skip
    parser.add_argument("--replicas", type=int, metavar="N", help="replicas of each shard (default: 1)")
    parser.add_argument(
        "-p",
        "--port",
        type=int,
        metavar="P",
        help="port of the first node; the others follow. 0: free ports for all processes, listed in"
        " DIR/cluster.json (default: 7000, for memcached 11211)",
    )
    parser.add_argument(
        "--host", metavar="H",
        help="give each process its own IP address, and all nodes the same port: the router gets this"
        " address, such as 127.1.0.1, and the nodes the following ones (default: all use 127.0.0.1)",
    )  # fmt: skip
    parser.add_argument(
        "--dir", type=Path, default=DIRECTORY, metavar="DIR", dest="directory",
        help="directory for the cluster's state and logs (default: %(default)s)",
    )  # fmt: skip
    router = parser.add_mutually_exclusive_group()
    router.add_argument(
        "--router-port",
        type=port,
        metavar="P",
        help="port of the router (default: 6379 or the next free one)",
    )
    router.add_argument(
        "--no-router", action="store_const", const=0, dest="router_port", help="do not start a router"
    )
    parser.add_argument(
        "--cluster-mode", choices=("enabled", "disabled"),
        help="disabled: one shard that clients use as a plain Redis, with all databases, at stable"
        " addresses (default: enabled)",
    )  # fmt: skip
    for name, of in (("primary", "forwards to the primary"), ("reader", "forwards to a replica"),
                     ("sentinel", "serves the Redis Sentinel protocol")):  # fmt: skip
        parser.add_argument(
            f"--{name}-port", type=port, default=0, metavar="P",
            help=f"with cluster mode disabled: port of the router that {of} (default: the usual or a free"
            " one)",
        )  # fmt: skip
    parser.add_argument(
        "--router-mode", choices=("redirect", "proxy"),
        help="proxy: the router forwards requests, so clients without cluster support can use all shards as"
        " one server (default: redirect)",
    )  # fmt: skip
    parser.add_argument(
        "--memcached-port", type=port, metavar="P",
        help="router port that serves the whole cluster to memcached clients",
    )  # fmt: skip
    parser.add_argument(
        "--detach", action="store_true", help="run in the background; return when the cluster is ready"
    )
    parser.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help="configuration file for all processes; a redis.conf works unchanged",
    )
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="set a parameter for all processes (docs/reference/parameters.md); kept for the next start",
    )  # fmt: skip
    parser.add_argument(
        "--auth", action="store_true",
        help="require a password; it is generated once and stored in the file `password` in --dir",
    )  # fmt: skip
    parser.add_argument(
        "--tls", action="store_true",
        help="require TLS on all connections; the CA and certificates are generated once, in `tls` in --dir",
    )  # fmt: skip
    parser.add_argument(
        "--at-rest-encryption", action="store_true",
        help="encrypt everything that the processes write to disk; the key is generated once, in the file"
        " `encryption.key` in --dir",
    )  # fmt: skip
    parser.add_argument(
        "--zones", type=_zones, default=(), metavar="A,B,...",
        help="failure domains to spread the processes over; the copies of a shard go to different ones",
    )  # fmt: skip
    parser.add_argument(
        "--restore", type=location, nargs="+", default=(), metavar="DIR",
        help="load a backup or snapshot files at startup, also from s3:// (see grapevine restore)",
    )  # fmt: skip
    parser.add_argument(
        "--fork", action="store_true",
        help="fork the processes from a preloaded one, so they start faster and share memory",
    )  # fmt: skip
    parser.add_argument("--no-restart", action="store_true", help="do not restart processes that die")
    parser.add_argument(
        "--log-bytes-max",
        type=whole_number,
        metavar="N",
        help="rotate a process's log at this size, keeping one old file; 0: never (default: 64 MiB)",
    )


def _zones(text: str) -> tuple[str, ...]:
    return tuple(zone.strip() for zone in text.split(","))


def run(options: argparse.Namespace, screen: Screen) -> int:
    how = f"grapevine down --dir {options.directory}" if options.detach else "Ctrl-C"
    screen.farewell = f"stop it  {how}"
    screen.directory = options.directory

    try:
        config = Config.load(options.config, options.settings) if options.config else None
        said = () if config is None else settings_of(config)
    except ConfigError as error:
        raise BadOptions(str(error)) from None
    for line in () if config is None else differing_defaults(config):
        print(f"grapevine up: {line}", file=sys.stderr)
    if config is not None and (own := sorted(config.given & {"port", "dir"})):
        print(
            f"grapevine up: {' and '.join(own)} in {options.config}: ignored, because each process has"
            " its own; use --port and --dir",
            file=sys.stderr,
        )
    directory: Path = options.directory.absolute()
    mode = (f"router-mode={options.router_mode}",) if options.router_mode else ()
    requested = UpOptions(
        directory, options.shards, options.replicas, options.port, options.router_port,
        settings=(*said, *options.settings, *mode), zones=options.zones, restart=not options.no_restart,
        log_bytes_max=options.log_bytes_max,
        cluster_mode=None if options.cluster_mode is None else options.cluster_mode == "enabled",
        endpoints=EndpointPorts(options.primary_port, options.reader_port, options.sentinel_port),
        auth=options.auth,
        engine=options.engine,
        threads=options.threads,
        memcached_port=options.memcached_port,
        tls=options.tls,
        encrypts=options.at_rest_encryption,
        restore=tuple(options.restore),
        host=options.host,
        fork=options.fork,
        dry_run=options.dry_run,
    )  # fmt: skip
    return up(requested, screen, detach=options.detach)


@dataclass(frozen=True, slots=True)
class UpOptions:
    """The command's options; None for one that was not given."""

    directory: Path
    shards: int | None = None
    replicas: int | None = None
    port: int | None = None  # ANY_PORT: free ports for all processes
    router_port: int | None = None  # NO_ROUTER: none wanted
    settings: tuple[str, ...] = ()  # changes to the record's
    restart: bool = True
    log_bytes_max: int | None = None  # per process; 0: no limit
    zones: tuple[str, ...] = ()  # empty: keep the record's
    cluster_mode: bool | None = None
    endpoints: EndpointPorts = NOWHERE  # requested ports, with cluster mode disabled; 0: any free one
    auth: bool = False  # require a password from now on
    engine: str | None = None
    threads: int | None = None  # with MEMCACHED: processes behind one address
    memcached_port: int | None = None  # of the router; 0: none
    tls: bool = False  # require TLS on all connections from now on
    encrypts: bool = False  # encrypt files on disk from now on
    restore: tuple[Location, ...] = ()  # the backup that a new cluster begins with
    host: str | None = None  # the first address, if each process gets its own
    fork: bool = False  # fork the processes from a preloaded one
    dry_run: bool = False  # only check the options, and describe the cluster


class UpError(Exception):
    """The cluster cannot be started. The text is one line for the user."""


def resolve(options: UpOptions, record: ClusterRecord | None, free_router_port: int) -> ClusterRecord:
    """The cluster to start: the options, completed from the record or the defaults.

    Args:
        record: the directory's record. The nodes' state files hold the same shape.
        free_router_port: the router's port, if no option or record gives one.
    Raises:
        PlanError: the options contradict the record, or describe an impossible cluster.
    """
    # Only new ones: a failed start may have left such a setting in the record.
    for setting in options.settings:
        if setting.partition("=")[0].strip().lower() in OWN_TO_EACH:
            raise PlanError(
                f"--set {setting}: each process has its own; leave it out, and see --port and --dir"
            )
    plain = options.cluster_mode is False if record is None else record.plain
    threaded = options.threads not in (None, 1) if record is None else record.routers > 1
    engine = None if record is None else MEMCACHED if threaded else record.engine
    if record is not None and options.engine not in (None, engine):
        raise PlanError(
            f"--engine {options.engine}: the nodes in {options.directory} are for {engine} clients; leave"
            " the option out, or choose another --dir"
        )
    if options.threads is not None and MEMCACHED not in (options.engine, engine):
        raise PlanError(f"--threads {options.threads}: requires --engine memcached")
    if threaded and (options.shards, options.memcached_port) != (None, None):
        raise PlanError("--threads: all threads share one address; omit --nodes and --memcached-port")
    if record is None and options.engine == MEMCACHED:
        if options.replicas or options.router_port or options.cluster_mode is not None or options.restore:
            raise PlanError(
                "--engine memcached: its nodes have no replicas, no router, no cluster mode and no backups"
            )
        wanted = ClusterRecord(
            shards=MEMCACHED_NODES if options.shards is None else options.shards,
            replicas=0,
            port=MEMCACHED_PORT if options.port is None else options.port,
            router_port=NO_ROUTER,
            settings=options.settings,
            zones=options.zones,
            host=options.host or "",
            engine=MEMCACHED,
        )
        if options.threads is not None and threaded:
            wanted = one_address(wanted, options.threads)
    elif record is None:
        wanted = ClusterRecord(
            shards=(1 if plain else SHARDS) if options.shards is None else options.shards,
            replicas=REPLICAS if options.replicas is None else options.replicas,
            port=PORT if options.port is None else options.port,
            router_port=free_router_port if options.router_port is None else options.router_port,
            settings=options.settings,
            zones=options.zones,
            host=options.host or "",
            memcached_port=options.memcached_port or 0,
        )
    else:
        for option, asked, known in (
            ("--shards", options.shards, record.shards),
            ("--replicas", options.replicas, record.replicas),
            ("--port", options.port, record.memcached_port if threaded else record.port),
            ("--threads", options.threads, record.routers),
            ("--host", options.host, record.host or LOCAL_HOST),
        ):
            if asked is not None and asked != known:
                raise PlanError(
                    f"{option} {asked}: the cluster in {options.directory} has {option} {known}; "
                    "leave the option out, or choose another --dir for a new cluster"
                )
        router_port = options.router_port
        if router_port is None:
            router_port = NO_ROUTER if record.router_port == NO_ROUTER else free_router_port
        wanted = replace(
            record,
            router_port=router_port,
            settings=_kept_settings(record.settings, options.settings),
            zones=options.zones or record.zones,
            memcached_port=record.memcached_port
            if options.memcached_port is None
            else options.memcached_port,
        )
    has_password = options.auth or bool(last_settings(wanted.settings).get("requirepass"))
    is_new = record is None and options.engine != MEMCACHED and not own_config(options.directory).exists()
    wanted = replace(wanted, settings=with_member_login(wanted.settings, own=is_new and has_password))
    if record is not None and options.cluster_mode not in (None, not record.plain):
        raise PlanError(
            f"--cluster-mode: in {options.directory} it is {'disabled' if record.plain else 'enabled'}; leave"
            " the option out. grapevine enable-cluster makes a running group a cluster"
        )
    if plain or wanted.endpoints is not None:
        before = (record.endpoints if record is not None else None) or NOWHERE
        wanted = replace(wanted, plain=plain, endpoints=choose_endpoints(options.endpoints, before, wanted))
    # An existing memcached port keeps its TLS setting, unless --tls is given.
    if options.tls or record is None or not (record.memcached_port or record.engine == MEMCACHED):
        wanted = replace(wanted, memcached_tls=options.tls or ca_file(options.directory).exists())
    wanted.plan(options.directory)
    return wanted


def _kept_settings(before: Sequence[str], changes: Sequence[str]) -> tuple[str, ...]:
    if "requirepass" in last_settings(changes):
        before = without_member_login(before)
    return with_changes(before, changes)


def one_address(cache: ClusterRecord, threads: int) -> ClusterRecord:
    """Spreads a cache over cores: one shard and one router per thread. The routers share its port."""
    first = cache.port + 1
    return replace(
        cache,
        shards=threads,
        port=first,
        router_port=first + threads,
        memcached_port=cache.port,
        routers=threads,
        engine="redis",
    )


def up(options: UpOptions, screen: Screen, *, detach: bool) -> int:
    """Starts a cluster.

    In the foreground, it returns when the cluster has stopped. Detached, it returns when the cluster is
    ready.
    """
    hide_typed_secrets()
    if not screen.accepts(_foreseen_harms(options)):
        return 1
    return _detached(options, screen) if detach and not options.dry_run else _launch(options, screen)


def _foreseen_harms(options: UpOptions) -> list[str]:
    """What can be said before the cluster runs. `_confirm` names the rest."""
    values = canonical(options.settings)
    harms = harms_of_values(values)
    with contextlib.suppress(RecordError, PlanError, OSError):  # the start reports it
        if "maxmemory" in values and (record := read_record(options.directory)) is not None:
            plan, before = record.plan(options.directory), canonical(record.settings)
            harms += harms_of_files(list(map(plan.process_directory, plan.nodes())), before, before | values)
    return harms


def _launch(options: UpOptions, reporter: Reporter) -> int:
    """Runs a launcher in this process until it is stopped."""
    with contextlib.ExitStack() as stack:
        return _run(options, reporter, stack)


def _run(options: UpOptions, reporter: Reporter, stack: contextlib.ExitStack) -> int:
    """Runs the launcher. `stack` is closed once the backup is restored, or at the end."""
    known, has_made_password = None, False
    forks = (options.fork or _is_large(options)) and not options.dry_run
    fork_server = ForkServer.fork() if forks else None  # before there are threads
    try:
        lock = None if options.dry_run else DirectoryLock.take(options.directory)
        if lock is None and (not options.dry_run or _has_launcher(options.directory)):
            raise UpError(_already_running(options.directory))
        before = read_record(options.directory)
        running = {} if before is None else find_running(before.plan(options.directory), before)
        known = before if before is not None and (before.formed or running) else None
        source = None
        if options.restore:
            if known is not None:
                raise UpError(
                    f"there is a cluster in {options.directory} already, and its data stays: choose another"
                    " --dir for a new one, or empty this one (FLUSHALL at each primary) and use grapevine"
                    " restore"
                )
            if options.encrypts and not options.dry_run:  # open_source needs the new cluster's key
                make_encryption_key(options.directory)
            key_file = key_file_in_use(options.directory, options.settings)
            source = stack.enter_context(open_source(options.restore, None, reporter, key_file))
            options = _as_saved(options, source)

        async def bring() -> None:
            assert source is not None
            await fill(plan.address_of(plan.node_ports[0]), source, reporter)
            stack.close()

        async def confirm(members: Sequence[Address]) -> list[str]:
            nonlocal has_made_password
            try:
                return await _confirm(options, wanted_password, reporter, members)
            except Unconfirmed:
                has_made_password = False  # its file must stay
                raise

        if known is not None:
            refuse_other_layout(known.settings, options.settings)
            changes, left_out = for_existing_cluster(options.settings, known.settings)
            options = replace(options, settings=changes)
            if left_out:
                reporter.note(left_out)
        any_port = options.port == ANY_PORT
        if any_port:
            options = with_free_ports(options) if known is None else replace(options, port=None)
        if known is not None and running:
            _check_router(options, known, running)
        router_port = _router_port(options, known, running)
        record = resolve(options, known, router_port)
        if known is None:
            record = with_room_to_spread(record)
        if f"router-{record.router_port}" not in running:
            record = with_proxy_port(record, options.settings, is_new=known is None, any_port=any_port)
        if known is not None and running:  # running processes keep their TLS setting
            record = replace(record, memcached_tls=known.memcached_tls)
        started = tuple(each for each in record.started if each.name in running)
        record = replace(record, launcher=identify(os.getpid()), started=started)
        plan = record.plan(options.directory)
        # Report invalid settings before anything starts.
        config = shared_config(options.directory, plan.settings)
        if not plan.host and {LOCAL_HOST, "0.0.0.0", "localhost"}.isdisjoint(addresses_to_bind(config)):
            raise UpError(
                f"bind {config.text('bind')}: the launcher reaches its processes at {LOCAL_HOST}; add it:"
                f" --set 'bind={config.text('bind')} {LOCAL_HOST}'"
            )
        usual = ROUTER_PORT if known is None else known.router_port
        if router_port not in (NO_ROUTER, usual) and not record.plain and not record.host:
            reporter.note(f"the router gets port {router_port}, because {usual} is taken")
        usual = plan.proxy_port if known is None else proxy_port_in(known.settings)
        if usual and plan.proxy_port not in (0, usual):
            reporter.note(f"plain clients get port {plan.proxy_port} instead of {usual}")
        if running and options.tls and not ca_file(options.directory).exists():
            raise UpError(
                f"--tls: the cluster in {options.directory} still runs without TLS: stop it with"
                f" grapevine down --dir {options.directory}, then start it with --tls"
            )
        enter_own(options.directory, plan.settings)  # to ask who has a taken port
        trio.run(check_ports, plan, running)
        if lock is None:
            reporter.note(_describe_start(plan, known, running))
            return 0
        if notice := empty_password_notice(options.directory, replaced=options.auth):
            reporter.note(notice)
        has_made_password = options.auth and not read_password(options.directory)
        _make_secrets(options, config, plan)
        wanted_password = None if running else _wanted_password(options, known, is_made=has_made_password)
        enter_own(options.directory, plan.settings)
        if before is not None and known is None:
            _forget_failed_start(before, options.directory)
        if running:
            reporter.note(_taken_over(options, running))
        try:
            write_record(options.directory, record)
        except OSError as error:
            if not running:
                raise cannot_write(options.directory, error) from None
            reporter.note(str(cannot_write(options.directory, error)))  # the launcher tries again
        if not running:
            router = " and a router" if plan.router_port else ""
            reporter.progress(f"starting {plan.node_count} nodes{router}")
        trio.run(
            Launcher(
                plan,
                record,
                reporter,
                restart=options.restart,
                log_bytes_max=LOG_BYTES_MAX if options.log_bytes_max is None else options.log_bytes_max,
                fill=None if source is None else bring,
                confirm=confirm,
                fork_server=fork_server,
                fork_later=options.fork,
            ).run
        )
    except StartFailed as error:
        if known is not None:  # restore the old record, so that the next start does not inherit the fault
            with contextlib.suppress(OSError):
                write_record(options.directory, replace(known, launcher=None, started=()))
                if has_made_password:
                    password_file(options.directory).unlink()
        reporter.failed(str(error))
        return 1
    except (UpError, PlanError, RecordError, PortTaken, ConfigError, StartError, Failed) as error:
        reporter.failed(str(error))
        return 1
    except OSError as error:
        if error.filename is None:
            raise
        reporter.failed(f"{error.filename}: {error.strerror}")
        return 1
    lock.release()
    return 0


def _wanted_password(
    options: UpOptions, known: ClusterRecord | None, *, is_made: bool
) -> WantedPassword | None:
    """`is_made`: --auth has just generated the file. A new cluster gets its users from the configuration."""
    if typed := last_settings(options.settings).get("requirepass"):
        is_new = known is not None and typed != last_settings(known.settings).get("requirepass")
        return WantedPassword(typed, is_new, replaces=True)
    return (
        WantedPassword(read_password(options.directory), is_made and known is not None)
        if options.auth
        else None
    )


async def _confirm(
    options: UpOptions, password: WantedPassword | None, reporter: Reporter, members: Sequence[Address]
) -> list[str]:
    """Holds the options against what the cluster stores, which overrides them. Returns hints for clients."""
    if password is not None:
        await require_password(members, password)
    with contextlib.suppress(Failed):  # the launcher's user may lack the permission
        for text in await overridden(members[0], options.settings):
            reporter.note(f"warning: {text}")
    if not canonical(options.settings).keys().isdisjoint(RELEVANT):
        for text in await present_harms(await observe_all(members)):
            reporter.note(f"warning: {text}")
    return await password_hint(members[0], options.directory)


def _has_launcher(directory: Path) -> bool:
    record = read_record(directory)
    return record is not None and record.launcher is not None and is_alive(record.launcher)


def _describe_start(plan: ClusterPlan, known: ClusterRecord | None, running: Collection[str]) -> str:
    names = some([each.name for each in plan.processes() if each.name not in running]) or "no process"
    shape = f"a new cluster of {plan.shards} shards with {plan.replicas} replicas each"
    return f"would start {names}: {'the cluster' if known else shape} in {plan.directory}"


def _is_large(options: UpOptions) -> bool:
    """Whether the cluster is large enough to be forked even without --fork."""
    try:
        record = read_record(options.directory)
    except RecordError:  # reported when it is read under the lock
        return False
    shards = options.shards or (record.shards if record else SHARDS)
    replicas = (record.replicas if record else REPLICAS) if options.replicas is None else options.replicas
    return shards * (1 + replicas) > FORK_ABOVE_NODES


def _make_secrets(options: UpOptions, config: Config, plan: ClusterPlan) -> None:
    """Creates the certificates, password and key. Every later start uses them, so all checks come first."""
    if options.tls or ca_file(options.directory).exists():
        from deploy.local.certificates import certify_cluster  # noqa: PLC0415  slow, and only for TLS

        certify_cluster(plan, config)
    if options.auth:
        make_password(options.directory)
    if options.encrypts:
        make_encryption_key(options.directory)


def _as_saved(options: UpOptions, source: BackupSource) -> UpOptions:
    """Fills in the cluster mode and the number of shards from the backup, unless they were given."""
    if source.manifest is None:
        return options
    mode = source.manifest.cluster_mode if options.cluster_mode is None else options.cluster_mode
    shards = len(source.manifest.shards) if options.shards is None and mode else options.shards
    return replace(options, cluster_mode=mode, shards=shards)


def _already_running(directory: Path) -> str:
    try:
        record = read_record(directory)
    except RecordError:
        record = None
    where = f"in {directory}"
    if record is None or record.launcher is None:
        return (
            f"a cluster is already being started or stopped {where}: wait, or choose another --dir and --port"
        )
    return (
        f"a cluster is already running {where} on port {record.port} and up "
        f"(launcher: process {record.launcher.pid}): see it with grapevine status --port {record.port}, "
        f"stop it with grapevine down --dir {directory}"
    )


def _taken_over(options: UpOptions, running: Mapping[str, ProcessKey]) -> str:
    text = f"the launcher of the cluster in {options.directory} has died"
    text += f"; its {len(running)} running processes are supervised again"
    if options.settings:
        text += ". --set applies when a process next starts (use CONFIG SET to apply it now)"
    if options.auth or options.encrypts:
        text += ". A new --auth or --at-rest-encryption protects them only after grapevine down and up"
        text += ": run both now, because a process that restarts before then gets it alone"
    return text


def _check_router(options: UpOptions, known: ClusterRecord, running: Mapping[str, ProcessKey]) -> None:
    """Refuses to move a running router to another port.

    Raises:
        UpError: the options ask for another port, or for no router.
    """
    router = known.plan(options.directory).router()
    if router is not None and router.name in running and options.router_port not in (None, known.router_port):
        raise UpError(
            f"the router of the cluster in {options.directory} still runs on port {known.router_port}: leave "
            f"--router-port and --no-router out, or stop all with grapevine down --dir {options.directory}"
        )


def _forget_failed_start(before: ClusterRecord, directory: Path) -> None:
    """Deletes the state files of a cluster that never became ready. They hold no data, only its old shape."""
    plan = before.plan(directory)
    for process in plan.processes():
        (plan.process_directory(process) / STATE_FILE).unlink(missing_ok=True)


def with_free_ports(options: UpOptions) -> UpOptions:
    """Chooses every port of a new cluster that no option or setting names.

    Raises:
        PlanError: the options describe an impossible cluster.
        PortTaken: the machine has too few free ports.
    """
    # Only the number of processes matters here, so no named port may collide with the default ones.
    bare = replace(options, port=None, router_port=None, memcached_port=None, endpoints=NOWHERE, settings=())
    plan = resolve(bare, None, ROUTER_PORT).plan(options.directory)
    settings = last_settings(options.settings)
    named = {options.router_port, options.memcached_port, *options.endpoints.ports()}
    named |= {int(value) for name, value in settings.items() if name.endswith("-port") and value.isdecimal()}
    # With --host or --threads, the ports on both sides of --port are in use too.
    node_count = plan.node_count + 2
    try:
        while named.intersection(
            ports := reserve_ports(node_count + plan.routers + len(ENDPOINT_PARAMETERS))
        ):
            pass
    except (OSError, ValueError) as error:
        raise PortTaken(
            f"--port 0 finds no ports for {plan.node_count} nodes ({error}): name a port"
        ) from None
    options = replace(options, port=ports[1])
    if options.engine == MEMCACHED or options.router_port == NO_ROUTER:
        return options
    if not options.host:  # there, the router's ports follow from --port
        options = replace(options, router_port=options.router_port or ports[node_count])
    if not plan.plain:
        return options
    free = (0, 0, ports[-1]) if options.host else ports[-len(ENDPOINT_PARAMETERS) :]
    wishes = zip(ENDPOINT_PARAMETERS, options.endpoints.ports(), free, strict=True)
    chosen = (asked or (0 if name in settings else port) for name, asked, port in wishes)
    return replace(options, endpoints=EndpointPorts(*chosen))


def _router_port(options: UpOptions, record: ClusterRecord | None, running: Container[str]) -> int:
    """A free port for the router, if one is wanted and the options name none."""
    if record is not None and record.routers > 1:
        return record.router_port
    if MEMCACHED in (options.engine, None if record is None else record.engine):
        return NO_ROUTER
    if options.router_port is not None or (record is not None and record.router_port == NO_ROUTER):
        return NO_ROUTER
    if record is not None and (
        record.host or f"router-{record.router_port}" in running or is_free(record.router_port)
    ):
        return record.router_port
    first = options.port or (record.port if record else PORT)
    plain = options.cluster_mode is False if record is None else record.plain
    if options.host:  # the router has its own address, so the port is free
        return first - 1 if plain else first  # with cluster mode disabled, `first` forwards to the primary
    shards = options.shards or (record.shards if record else 1 if plain else SHARDS)
    replicas = (record.replicas if record else REPLICAS) if options.replicas is None else options.replicas
    # The plan refuses impossible numbers, for which no port can be searched.
    ports = record.ports if record else ()
    nodes = ClusterPlan(shards, replicas, first, NO_ROUTER, options.directory, ports=ports).node_ports
    if plain:  # the usual port is an endpoint for clients, which never use the router's own port
        for each in range(nodes[-1] + 1, PORT_MAX - BUS_OFFSET + 1):
            if each not in options.endpoints.ports() and is_free(each):
                return each
    return choose_router_port(nodes)


def _detached(options: UpOptions, screen: Screen) -> int:
    """Runs the launcher in its own session, and returns when the launcher is ready or has failed.

    It forks instead of running a second command line, so the options need no re-encoding. In the child, this
    function returns when the cluster has stopped.
    """
    try:
        options.directory.mkdir(parents=True, exist_ok=True)
        log = os.open(options.directory / "launcher.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    except OSError as error:
        screen.failed(str(cannot_write(options.directory, error)))
        return 1
    reading, writing = os.pipe()
    sys.stdout.flush()
    sys.stderr.flush()
    pid = os.fork()
    if pid == 0:
        os.close(reading)
        os.setsid()
        for descriptor, stream in ((os.open(os.devnull, os.O_RDONLY), 0), (log, 1), (log, 2)):
            os.dup2(descriptor, stream)
        return _launch(options, PipeReporter(writing))
    os.close(writing)
    os.close(log)
    try:
        ready = relay(reading, screen)
    except KeyboardInterrupt:
        screen.quiet()
        os.kill(pid, signal.SIGINT)  # safe: the pid of an unreaped child cannot be reused
        os.waitpid(pid, 0)
        screen.failed("interrupted before it was ready")
        return 130
    if ready is None:
        screen.failed(f"the launcher exited without a message: see {options.directory / 'launcher.log'}")
    if not ready:
        os.waitpid(pid, 0)
        return 1
    return 0
