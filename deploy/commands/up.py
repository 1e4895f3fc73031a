"""`grapevine up`: starts a cluster on this machine."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING

from deploy.commands.access import port
from deploy.commands.backup_options import location
from deploy.commands.common_options import DIRECTORY, whole_number

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Starts a cluster on this machine, with one process per node. Prints a table when every slot is"
        " served and every replica is in sync, restarts processes that die, and shuts down gracefully on"
        " Ctrl-C. Run it again with the same --dir to restart the same cluster."
    )
    parser.add_argument(
        "--drop-in", action="store_true",
        help="replace one Redis: any client works at port 6379, with Redis's defaults for snapshots and"
        " eviction. Starts with one shard, and with the data that redis-server would load",
    )  # fmt: skip
    parser.add_argument("--dr", action="store_true", dest="dry_run", help=argparse.SUPPRESS)  # abbreviated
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
    # The launcher takes much longer to import than all that --help needs.
    from deploy.commands.up_start import start  # noqa: PLC0415

    return start(options, screen)
