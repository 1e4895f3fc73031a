"""`grapevine up`: starts a cluster on this machine."""

from __future__ import annotations

import argparse
import shlex
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.access_options import port
from deploy.commands.backup_options import location
from deploy.commands.common_options import DIRECTORY, BadOptions, whole_number

# The launcher takes much longer to import than all that --help needs.
lazy from client.errors import Failed
lazy from client.topology import EndpointPorts
lazy from deploy.drop_in.preset import PRESET
lazy from deploy.drop_in.survey import marked_directory
lazy from deploy.launch.read import read_given_file
lazy from deploy.launch.run import up
lazy from deploy.spec.options import GivenFile, UpOptions
lazy from deploy.spec.settings import SharedSettings
lazy from node.config.config import Config, ConfigError
lazy from node.config.redis_defaults import differing_defaults

if TYPE_CHECKING:
    from deploy.commands.plain_screen import PlainScreen

DUMP_OPTIONS: Final = ("--keep-dump-path", "--no-keep-dump-path", "--dump", "--no-dump")  # of 0.13
NO_DUMP: Final = (
    "a drop-in keeps its data below --dir, and writes no dump for Redis. To keep the cluster, leave the"
    " option out, and let your backup job run grapevine backup --to FILE.rdb. To keep the job and Redis's"
    " files, run grapevine node redis.conf instead. CHANGELOG.md has the steps"
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Starts a cluster on this machine, with one process per node. Prints a table when every slot is"
        " served and every replica is in sync, restarts processes that die, and shuts down gracefully on"
        " Ctrl-C. Run it again with the same --dir to restart the same cluster."
    )
    parser.usage = "%(prog)s [FILE] [OPTIONS]"

    _add_drop_in(parser.add_argument_group("in place of one Redis"))
    _add_data(parser.add_argument_group("settings and data"))
    _add_shape(parser.add_argument_group("size and kind"))
    _add_addresses(parser.add_argument_group("addresses"))
    _add_security(parser.add_argument_group("security"))
    _add_processes(parser.add_argument_group("processes"))


def _add_drop_in(group: argparse._ArgumentGroup) -> None:
    group.add_argument(
        "--drop-in", action="store_true",
        help="replace one Redis: any client works at port 6379, with Redis's defaults for snapshots and"
        " eviction. Starts with one shard, and with the data that redis-server would load",
    )  # fmt: skip
    for option in DUMP_OPTIONS:
        group.add_argument(
            option, action="store_const", const=option, dest="dump_option", help=argparse.SUPPRESS
        )


def _add_data(group: argparse._ArgumentGroup) -> None:
    group.add_argument("file", type=Path, nargs="?", metavar="FILE", help="the same as --config FILE")
    group.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help="configuration file for all processes; a redis.conf works unchanged",
    )
    group.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="set a parameter for all processes (docs/reference/parameters.md); kept for the next start",
    )  # fmt: skip
    group.add_argument(
        "--dir", type=Path, metavar="DIR", dest="directory",
        help=f"directory for the cluster's data, state and logs (default: {DIRECTORY}, or that of the drop-in"
        " which has taken over this Redis)",
    )  # fmt: skip
    group.add_argument(
        "--restore", type=location, nargs="+", default=(), metavar="DIR",
        help="load a backup or snapshot files once, also from s3:// (see grapevine restore). The same command"
        " starts again with the cluster's own data",
    )  # fmt: skip


def _add_shape(group: argparse._ArgumentGroup) -> None:
    shards = group.add_mutually_exclusive_group()
    shards.add_argument("--shards", type=int, metavar="N", help="number of shards (default: 3)")
    shards.add_argument(
        "--nodes", type=int, metavar="N", dest="shards",
        help="with --engine memcached: number of nodes (default: 1)",
    )  # fmt: skip
    group.add_argument("--replicas", type=int, metavar="N", help="replicas of each shard (default: 1)")
    group.add_argument(
        "--routers", type=int, metavar="N",
        help="number of routers behind the same ports; each uses one core (default: 1)",
    )  # fmt: skip
    group.add_argument(
        "--zones", type=_zones, default=(), metavar="A,B,...",
        help="failure domains to spread the processes over; the copies of a shard go to different ones",
    )  # fmt: skip
    group.add_argument(
        "--cluster-mode", choices=("enabled", "disabled"),
        help="disabled: one shard that clients use as a plain Redis, with all databases, at stable"
        " addresses (default: enabled)",
    )  # fmt: skip
    group.add_argument(
        "--router-mode", choices=("redirect", "proxy"),
        help="proxy: the router forwards requests, so clients without cluster support can use all shards as"
        " one server (default: redirect)",
    )  # fmt: skip
    group.add_argument(
        "--engine", choices=("redis", "memcached"),
        help="memcached: independent nodes for memcached clients (default: redis)",
    )  # fmt: skip
    group.add_argument(
        "--threads", type=int, metavar="N",
        help="with --engine memcached: number of cores for one cache at one address, like memcached -t"
        " (default: 1)",
    )  # fmt: skip


def _add_addresses(group: argparse._ArgumentGroup) -> None:
    router = group.add_mutually_exclusive_group()
    router.add_argument(
        "--router-port",
        type=port,
        metavar="P",
        help="port of the router, to which clients connect (default: 6379 or the next free one)",
    )
    router.add_argument(
        "--no-router", action="store_const", const=0, dest="router_port", help="do not start a router"
    )
    group.add_argument(
        "-p",
        "--port",
        type=int,
        metavar="P",
        help="port of the first node; the others follow. 0: free ports for all processes, listed in"
        " DIR/cluster.json (default: 7000, for memcached 11211)",
    )
    group.add_argument(
        "--host", metavar="H",
        help="give each process its own IP address, and all nodes the same port: the router gets this"
        " address, such as 127.1.0.1, and the nodes the following ones (default: all use 127.0.0.1)",
    )  # fmt: skip
    for name, of in (("primary", "forwards to the primary"), ("reader", "forwards to a replica"),
                     ("sentinel", "serves the Redis Sentinel protocol")):  # fmt: skip
        also = ". A drop-in has it only if you name it" if name == "sentinel" else ""
        group.add_argument(
            f"--{name}-port", type=port, default=0, metavar="P",
            help=f"with cluster mode disabled: port of the router that {of} (default: the usual or a free"
            f" one){also}",
        )  # fmt: skip
    group.add_argument(
        "--memcached-port", type=port, metavar="P",
        help="router port that serves the whole cluster to memcached clients",
    )  # fmt: skip


def _add_security(group: argparse._ArgumentGroup) -> None:
    group.add_argument(
        "--auth", action="store_true",
        help="require a password; it is generated once and stored in the file `password` in --dir",
    )  # fmt: skip
    group.add_argument(
        "--tls", action="store_true",
        help="require TLS on all connections; the CA and certificates are generated once, in `tls` in --dir",
    )  # fmt: skip
    group.add_argument(
        "--at-rest-encryption", action="store_true",
        help="encrypt everything that the processes write to disk; the key is generated once, in the file"
        " `encryption.key` in --dir",
    )  # fmt: skip


def _add_processes(group: argparse._ArgumentGroup) -> None:
    group.add_argument(
        "--detach", action="store_true", help="run in the background; return when the cluster is ready"
    )
    group.add_argument(
        "--fork", action="store_true",
        help="keep this version for restarted processes, even after another one is installed",
    )  # fmt: skip
    group.add_argument("--no-restart", action="store_true", help="do not restart processes that die")
    group.add_argument(
        "--log-bytes-max",
        type=whole_number,
        metavar="N",
        help="rotate a process's log at this size, keeping one old file; 0: never (default: 64 MB)",
    )


def _zones(text: str) -> tuple[str, ...]:
    return tuple(zone.strip() for zone in text.split(","))


def run(options: argparse.Namespace, screen: PlainScreen) -> int:
    if options.dump_option:
        raise BadOptions(f"{options.dump_option} is gone: {NO_DUMP}", 2)
    if options.file and options.config:
        raise BadOptions(f"give one configuration file, not both {options.file} and {options.config}", 2)

    mode = [f"router-mode={options.router_mode}"] if options.router_mode else []
    typed = SharedSettings([*options.settings, *mode])
    file = _read_file(path, typed, options) if (path := options.config or options.file) else None
    directory: Path = options.directory or _default_directory(file, typed, is_drop_in=options.drop_in)

    how = f"grapevine down --dir {shlex.quote(str(directory))}" if options.detach else "Ctrl-C"
    screen.farewell = f"stop it  {how}"
    screen.directory = directory

    requested = UpOptions(
        directory.absolute(),
        shards=options.shards,
        replicas=options.replicas,
        port=options.port,
        router_port=options.router_port,
        settings=typed,
        file=file,
        zones=options.zones,
        restart=not options.no_restart,
        log_bytes_max=options.log_bytes_max,
        cluster_mode=None if options.cluster_mode is None else options.cluster_mode == "enabled",
        endpoints=EndpointPorts(options.primary_port, options.reader_port, options.sentinel_port),
        auth=options.auth,
        engine=options.engine,
        threads=options.threads,
        routers=options.routers,
        memcached_port=options.memcached_port,
        tls=options.tls,
        encrypts=options.at_rest_encryption,
        restore=tuple(options.restore),
        host=options.host,
        fork=options.fork,
        drop_in=options.drop_in,
        dry_run=options.dry_run,
    )
    return up(requested, screen, detach=options.detach)


def _default_directory(file: GivenFile | None, typed: SharedSettings, *, is_drop_in: bool) -> Path:
    """The data of a drop-in follows from Redis's file alone, wherever the command runs."""
    marked = None
    if is_drop_in:
        with suppress(Failed, ConfigError):  # the start reports it
            marked = marked_directory(Config.load(None, typed) if file is None else file.config)
    return DIRECTORY if marked is None or marked == DIRECTORY.resolve() else marked


def _read_file(path: Path, typed: SharedSettings, options: argparse.Namespace) -> GivenFile:
    """Reads --config, and says where the cluster will differ from a Redis with that file."""
    try:
        file = read_given_file(path, typed)
    except ConfigError as error:
        raise BadOptions(str(error)) from None

    config = file.config
    for line in differing_defaults(config, PRESET if options.drop_in else ()):
        print(f"grapevine up: {line}", file=sys.stderr)
    for line in config.ignored():
        print(f"grapevine up: warning: {line}", file=sys.stderr)
    if config.flag("daemonize") and not options.detach:
        print("grapevine up: daemonize is ignored: --detach runs in the background", file=sys.stderr)
    if not options.drop_in and (own := sorted(config.given & {"port", "dir"})):
        print(
            f"grapevine up: {' and '.join(own)} in {path}: ignored, because each process has its own; use"
            " --port and --dir, or --drop-in to replace a Redis",
            file=sys.stderr,
        )
    return file
