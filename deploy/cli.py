"""The `grapevine` command.

`grapevine node` starts hundreds of times in a large cluster, and must not load the launcher's libraries. So
only argparse is imported until the command is known.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.access import add_access, enter, enter_directory, keep_login, port
from deploy.common_options import PASSWORD_WARNING, MainParser, add_common_options
from deploy.following.options import add_follow_options, add_skip_types
from deploy.machines.options import add_setup_options
from node.config.argument_parser import Parser

if TYPE_CHECKING:
    import trio

    from client.login import Login
    from client.topology import Address
    from deploy.screen import Screen
    from node.config.s3_url import Location
    from node.monitoring.http import Page
    from node.recorders.audit_log import AuditLog

DIRECTORY: Final = Path(".cluster")

# Commands of other packages, which parse their own options and print their own --help.
OTHER_PACKAGES: Final = {
    "node": "run one cache process",
    "router": "run a router: one stable address for the whole cluster",
    "pod": "run a node or router in a Kubernetes pod; the cluster forms itself",
    "manage": "serve the Amazon ElastiCache API, with clusters on this machine or in Kubernetes",
    "chaos": "inject faults into a running cluster and check its guarantees",
    "bench": "run a benchmark, beside Redis, Valkey and memcached",
}


def _count(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number")
    return int(text)


def _hit_ratio(text: str) -> float:
    try:
        ratio = float(f"{text[:-1]}e-2" if text.endswith("%") else text)
    except ValueError:
        ratio = 0
    if not 0 < ratio <= 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a hit ratio: write it as 0.95 or 95%")
    return ratio


def build_parser() -> Parser:
    parser = MainParser(
        prog="grapevine",
        description="A distributed, self-healing in-memory cache cluster that Redis clients use unmodified.",
        epilog="Run grapevine COMMAND --help for the options of a command.",
    )
    parser.add_argument("--version", action="store_true", help="show the version and exit")
    commands = parser.add_subparsers(dest="command", metavar="COMMAND", parser_class=Parser)

    up = commands.add_parser(
        "up",
        help="start and supervise a cluster on this machine",
        description="Starts a cluster on this machine, with one process per node. Prints a table when every"
        " slot is served and every replica is in sync, restarts processes that die, and shuts"
        " down gracefully on Ctrl-C. Run it again with the same --dir to restart the same"
        " cluster.",
    )
    up.add_argument(
        "--engine", choices=("redis", "memcached"),
        help="memcached: independent nodes for memcached clients (default: redis)",
    )  # fmt: skip
    shards = up.add_mutually_exclusive_group()
    shards.add_argument("--shards", type=int, metavar="N", help="number of shards (default: 3)")
    shards.add_argument(
        "--nodes", type=int, metavar="N", dest="shards",
        help="with --engine memcached: number of nodes (default: 1)",
    )  # fmt: skip
    up.add_argument(
        "--threads", type=int, metavar="N",
        help="with --engine memcached: number of cores for one cache at one address, like memcached -t"
        " (default: 1)",
    )  # fmt: skip
    up.add_argument("--replicas", type=int, metavar="N", help="replicas of each shard (default: 1)")
    up.add_argument(
        "-p",
        "--port",
        type=int,
        metavar="P",
        help="port of the first node; the others follow. 0: free ports for all processes, listed in"
        " DIR/cluster.json (default: 7000, for memcached 11211)",
    )
    up.add_argument(
        "--host", metavar="H",
        help="give each process its own IP address, and all nodes the same port: the router gets this"
        " address, such as 127.1.0.1, and the nodes the following ones (default: all use 127.0.0.1)",
    )  # fmt: skip
    up.add_argument(
        "--dir", type=Path, default=DIRECTORY, metavar="DIR", dest="directory",
        help="directory for the cluster's state and logs (default: %(default)s)",
    )  # fmt: skip
    router = up.add_mutually_exclusive_group()
    router.add_argument(
        "--router-port",
        type=port,
        metavar="P",
        help="port of the router (default: 6379 or the next free one)",
    )
    router.add_argument(
        "--no-router", action="store_const", const=0, dest="router_port", help="do not start a router"
    )
    up.add_argument(
        "--cluster-mode", choices=("enabled", "disabled"),
        help="disabled: one shard that clients use as a plain Redis, with all databases, at stable"
        " addresses (default: enabled)",
    )  # fmt: skip
    for name, of in (("primary", "forwards to the primary"), ("reader", "forwards to a replica"),
                     ("sentinel", "serves the Redis Sentinel protocol")):  # fmt: skip
        up.add_argument(
            f"--{name}-port", type=port, default=0, metavar="P",
            help=f"with cluster mode disabled: port of the router that {of} (default: the usual or a free"
            " one)",
        )  # fmt: skip
    up.add_argument(
        "--router-mode", choices=("redirect", "proxy"),
        help="proxy: the router forwards requests, so clients without cluster support can use all shards as"
        " one server (default: redirect)",
    )  # fmt: skip
    up.add_argument(
        "--memcached-port", type=port, metavar="P",
        help="router port that serves the whole cluster to memcached clients",
    )  # fmt: skip
    up.add_argument(
        "--detach", action="store_true", help="run in the background; return when the cluster is ready"
    )
    up.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help="configuration file for all processes; a redis.conf works unchanged",
    )
    up.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="set a parameter for all processes (docs/reference/parameters.md); kept for the next start",
    )  # fmt: skip
    up.add_argument(
        "--auth", action="store_true",
        help="require a password; it is generated once and stored in the file `password` in --dir",
    )  # fmt: skip
    up.add_argument(
        "--tls", action="store_true",
        help="require TLS on all connections; the CA and certificates are generated once, in `tls` in --dir",
    )  # fmt: skip
    up.add_argument(
        "--at-rest-encryption", action="store_true",
        help="encrypt everything that the processes write to disk; the key is generated once, in the file"
        " `encryption.key` in --dir",
    )  # fmt: skip
    up.add_argument(
        "--zones", type=_zones, default=(), metavar="A,B,...",
        help="failure domains to spread the processes over; the copies of a shard go to different ones",
    )  # fmt: skip
    up.add_argument(
        "--restore", type=_location, nargs="+", default=(), metavar="DIR",
        help="load a backup or snapshot files at startup, also from s3:// (see grapevine restore)",
    )  # fmt: skip
    up.add_argument(
        "--fork", action="store_true",
        help="fork the processes from a preloaded one, so they start faster and share memory",
    )  # fmt: skip
    up.add_argument("--no-restart", action="store_true", help="do not restart processes that die")
    up.add_argument(
        "--log-bytes-max",
        type=_count,
        metavar="N",
        help="rotate a process's log at this size, keeping one old file; 0: never (default: 64 MiB)",
    )

    down = commands.add_parser("down", help="stop a local cluster gracefully; its directory is kept")
    _add_directory(down)
    down.add_argument("--force", action="store_true", help="also stop a primary that cannot save its data")

    enable = commands.add_parser(
        "enable-cluster",
        help="enable cluster mode on a running replication group, so that you can add shards",
    )
    _add_directory(enable)
    enable.add_argument("--yes", action="store_true", help="apply the change (default: only describe it)")
    enable.add_argument(
        "--force",
        action="store_true",
        help="also restart a primary without a replica or files, and lose its data",
    )

    scale = commands.add_parser(
        "scale",
        help="change the number of shards and replicas of a running cluster",
        description="Adds or removes nodes of a cluster that grapevine up supervises, and rebalances the"
        " slots while clients keep working. Prints the plan first. Ctrl-C is safe. With --url,"
        " or the address of a cluster that runs elsewhere (Kubernetes), it reassigns the"
        " existing nodes but starts and stops none. Members without slots become a new cluster.",
    )
    wanted = scale.add_mutually_exclusive_group()
    wanted.add_argument("--shards", type=int, metavar="N", help="number of shards (default: unchanged)")
    wanted.add_argument(
        "--nodes", type=int, metavar="N", dest="shards",
        help="number of nodes, for a cluster started with --engine memcached",
    )  # fmt: skip
    scale.add_argument(
        "--ending", type=_node_ports, default=(), metavar="NODE,...",
        help="replicas or memcached nodes to remove, such as node-11212 (default: the newest)",
    )  # fmt: skip
    scale.add_argument("--replicas", type=int, metavar="N", help="replicas per shard (default: unchanged)")
    _add_directory(scale)
    scale.add_argument("--dry-run", action="store_true", help="print the plan and change nothing")
    _add_auto(scale)
    add_access(scale, optional=True)

    restart = commands.add_parser(
        "restart",
        help="restart the processes of a running cluster, one at a time",
        description="A rolling restart: replicas, then primaries, which hand over first, then routers. It"
        " waits until all replicas are in sync before each step. With --url, each process gets SHUTDOWN,"
        " and systemd or the container engine starts it again.",
    )
    _add_directory(restart)
    restart.add_argument(
        "--config", type=Path, metavar="FILE", help="apply this configuration file during the restart"
    )
    restart.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="change one parameter during the restart; overrides the file",
    )  # fmt: skip
    restart.add_argument("--force", action="store_true", help="also restart nodes that would lose their data")
    restart.add_argument(
        "--exec", metavar="COMMAND", dest="program",
        help="with --url: restart each process with this command instead of SHUTDOWN; {host}, {port} and"
        " {kind} (node or router) stand for the process",
    )  # fmt: skip
    add_access(restart, optional=True)

    add_setup_options(
        commands.add_parser(
            "setup",
            help="write the files for a cluster on several machines, or a Compose file",
            description="Writes a directory for each machine, with configuration files, a password, TLS"
            " certificates, a gossip key, systemd units and a script that installs them. It contacts no"
            " machine. A later run keeps the secrets, the machines and the options. See"
            " docs/operate/several-machines.md.",
        )
    )

    balance = commands.add_parser(
        "rebalance",
        help="spread the slots evenly over the shards of a running cluster",
        description="Moves slots between the shards of any running cluster until they are balanced, while"
        " clients keep working. Moves a replica if one machine or zone has all copies of a shard."
        " Prints the plan first. Ctrl-C is safe.",
    )
    add_access(balance)
    balance.add_argument("--use-empty", action="store_true", help="turn unassigned nodes into new shards")
    balance.add_argument(
        "--by", choices=("slots", "keys", "memory", "ops"), default="slots",
        help="the quantity to balance; ops is CPU time and needs cluster-slot-stats-enabled (default:"
        " %(default)s)",
    )  # fmt: skip
    balance.add_argument("--dry-run", action="store_true", help="print the plan and change nothing")

    _add_delete(
        commands.add_parser(
            "delete",
            help="delete the keys that match a pattern, on all shards",
            description="Counts the matching keys, shows some, asks, and then deletes them with your user's"
            " rights, also through failovers and slot moves. See docs/use/deleting-keys.md.",
        )
    )

    follow = commands.add_parser(
        "follow",
        help="copy another cluster or server live, and take over its writes",
        description="Makes a running cluster follow Redis, Valkey or another Grapevine, with any number of"
        " shards on either side. It serves reads and refuses writes until --finish or --promote."
        " Without arguments, shows the lag. See docs/start/migration.md and docs/operate/regions.md.",
    )
    add_follow_options(follow)

    status = commands.add_parser("status", help="show the members of a running cluster")
    add_access(status)
    status.add_argument("--json", action="store_true", help="print JSON")
    status.add_argument("--failovers", action="store_true", help="show the failover history instead")

    advise = commands.add_parser(
        "advise",
        help="show why reads miss, and what more or less memory would change",
        description="Shows the hit ratio that a running cluster or node would have with a quarter to four"
        " times its memory, and why its reads miss. The nodes simulate that on a sample of the recent"
        " requests. It changes nothing. See docs/start/sizing.md.",
    )
    add_access(advise)
    advise.add_argument(
        "--target", type=_hit_ratio, metavar="RATIO", help="name the memory for this hit ratio, such as 0.95"
    )
    advise.add_argument("--json", action="store_true", help="print JSON")

    _add_config(
        commands.add_parser(
            "config",
            help="set, show or reset a parameter of a whole running cluster",
            description="The cluster stores a setting, and gives it to all nodes and routers, also to later"
            " ones. It overrides their configuration files. See docs/operate/settings.md.",
        )
    )

    _add_namespace(
        commands.add_parser(
            "namespace",
            help="list, define or delete groups of keys with their own limits",
            description="A namespace counts the keys with certain prefixes or in one database, and can give"
            " them a quota, TTLs or protection from eviction. See docs/use/namespaces.md.",
        )
    )

    audit = commands.add_parser(
        "audit",
        help="show who has flushed, deleted or changed what",
        description="Shows the newest audit entries of all members, one row for each request. Older ones are"
        " in the members' logs. See docs/operate/audit-log.md.",
    )
    add_access(audit)
    audit.add_argument(
        "--count", type=_count, default=50, metavar="N", help="rows to show, up to 200 (default: %(default)s)"
    )
    audit.add_argument("--json", action="store_true", help="print JSON")

    recover = commands.add_parser(
        "recover",
        help="make the survivors a working cluster after a majority of the voters is lost for good",
        description="Finds the surviving members, shows which copy of each shard would lead and what may be"
        " missing, and asks before it changes anything. Refuses while a majority answers. If it is"
        " interrupted, run it again. See docs/operate/recovery.md.",
    )
    add_access(recover)
    recover.add_argument("--yes", action="store_true", help="do not ask")

    console = commands.add_parser(
        "console",
        help="show a running cluster in the browser",
        description="Prints the URL of a running cluster's console, and opens it if there is a desktop. If"
        " no router serves a console (parameter http-port), this command serves one to this"
        " machine only, until Ctrl-C.",
    )
    add_access(console)

    completion = commands.add_parser(
        "completion",
        help="print a shell completion script",
        description='Run eval "$(grapevine completion bash)", or add that line to ~/.bashrc (with zsh:'
        " ~/.zshrc).",
    )
    completion.add_argument("shell", choices=("bash", "zsh"))
    save = commands.add_parser(
        "backup",
        help="take a point-in-time backup of a running cluster",
        description="Saves the data of all shards at one point in time, while clients keep working. The"
        " directory gets manifest.json and one snapshot file per shard (RDB, which Redis can"
        " read too).",
    )
    add_access(save)
    save.add_argument(
        "--to",
        type=_location,
        required=True,
        metavar="DIR",
        dest="directory",
        help="a new directory for the backup, or s3://BUCKET/PREFIX (AWS_ENDPOINT_URL_S3 names the store)",
    )
    _add_encryption(save, "the backup")

    kept = commands.add_parser(
        "backups",
        help="list a cluster's automatic backups, or download one",
        description="Lists the automatic backups of a cluster (parameters snapshot-retention-limit and"
        " snapshot-window): each shard stores its own part. --copy downloads all parts of one"
        " backup.",
    )
    add_access(kept)
    kept.add_argument(
        "--copy", metavar="NAME", default="", help="download this backup into the directory given by --to"
    )
    kept.add_argument(
        "--to", type=_location, metavar="DIR", dest="directory", help="a new directory, or s3://BUCKET/PREFIX"
    )
    kept.add_argument(
        "--from", type=_location, metavar="URL", dest="store",
        help="list the backups below s3://BUCKET/PREFIX instead; this needs no cluster",
    )  # fmt: skip
    kept.add_argument("--json", action="store_true", help="print JSON")
    _add_encryption(kept, "the download")

    load = commands.add_parser(
        "restore",
        help="restore a backup into an empty running cluster",
        description="Restores a backup into an empty running cluster with any number of shards. Also"
        " accepts snapshot files (RDB) from Redis, Valkey and ElastiCache, with any"
        " distribution of slots.",
    )
    add_access(load)
    add_skip_types(load)
    load.add_argument(
        "--from", type=_location, nargs="+", required=True, metavar="DIR", dest="sources",
        help="the backup's directory, snapshot files, or logs (appendonlydir); or s3://BUCKET/PREFIX",
    )  # fmt: skip
    load.add_argument(
        "--until", type=_moment, metavar="TIME",
        help="restore a log (appendonlydir) only up to this time, such as '2026-03-01 12:00:00'",
    )  # fmt: skip
    load.add_argument(
        "--verify", action="store_true", help="only check that the backup is complete and undamaged"
    )
    _add_key_file(
        load, "key file for an encrypted backup (default: the nodes' key file, if it is on this machine)"
    )

    for name, text in OTHER_PACKAGES.items():
        commands.add_parser(name, help=text, add_help=False)
    add_common_options(parser)
    return parser


def _location(text: str) -> Location:
    from node.config.s3_url import parse_location

    try:
        return parse_location(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _add_delete(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--match", required=True, metavar="PATTERN",
        help="a pattern as for SCAN, such as 'user:*'; \\xff stands for a byte",
    )  # fmt: skip
    parser.add_argument(
        "--db", type=_database, metavar="N", help="the database (default: the one in --url, or 0)"
    )
    parser.add_argument("--yes", action="store_true", help="delete without asking")
    add_access(parser)


def _database(text: str) -> int:
    if not text.isdecimal() or int(text) >= 1 << 31:
        raise argparse.ArgumentTypeError(f"{text!r} is not the number of a database")
    return int(text)


def _add_config(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", metavar="ACTION", required=True, parser_class=Parser)
    change = actions.add_parser("set", help="set parameters for all members: all of them or none")
    change.add_argument(
        "words", nargs="+", metavar="NAME=VALUE", help="a parameter and its value; also as two words"
    )
    show = actions.add_parser("get", help="show the cluster's settings and the members' values")
    show.add_argument(
        "words", nargs="*", metavar="NAME", help="a parameter or a pattern (default: those that are set)"
    )
    show.add_argument("--json", action="store_true", help="print JSON")
    reset = actions.add_parser("reset", help="return all members to their own configuration")
    reset.add_argument("words", nargs="+", metavar="NAME", help="a parameter")
    parser.set_defaults(json=False)
    for each in (change, show, reset):
        add_access(each)


def _add_namespace(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", metavar="ACTION", required=True, parser_class=Parser)
    show = actions.add_parser("list", help="show each namespace's definition, keys and memory")
    show.add_argument("--json", action="store_true", help="print JSON")
    change = actions.add_parser("set", help="define a namespace, or change the options that you name")
    change.add_argument("name", metavar="NAME")
    change.add_argument(
        "--prefix",
        action="append",
        metavar="PREFIX",
        help="its keys begin with this; repeatable, replaces all",
    )
    change.add_argument(
        "--db", type=_database, metavar="N", help="its database; without --prefix, all of that"
    )
    change.add_argument(
        "--maxmemory", metavar="SIZE", help="quota on each shard, such as 1.5gb or 10%%; 0: none"
    )
    change.add_argument(
        "--evict", choices=("yes", "no"), help="no: refuse its writes, and never evict its keys"
    )
    change.add_argument("--default-ttl", metavar="S", help="seconds for keys that are written without a TTL")
    change.add_argument("--max-ttl", metavar="S", help="the longest TTL in seconds; 0: none")
    delete = actions.add_parser("delete", help="delete a namespace; its keys stay")
    delete.add_argument("name", metavar="NAME")
    for each in (show, change, delete):
        add_access(each)


def _add_directory(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, default=DIRECTORY, metavar="DIR", dest="directory",
        help="the cluster's directory (default: %(default)s)",
    )  # fmt: skip


def _node_ports(text: str) -> tuple[int, ...]:
    """Parses a list such as `node-11212,node-11213` into ports."""
    return tuple(int(each.removeprefix("node-")) for each in text.split(","))


def _add_auto(scale: argparse.ArgumentParser) -> None:
    auto = scale.add_argument_group(
        "with --auto",
        "Monitors the cluster until Ctrl-C, and changes the number of shards when their mean stays"
        " outside a bound. Prints the reason for each change.",
    )
    auto.add_argument("--auto", action="store_true", help="scale automatically by memory use and load")
    auto.add_argument(
        "--min", type=int, default=1, metavar="N", help="minimum number of shards (default: %(default)s)"
    )
    auto.add_argument(
        "--max", type=int, default=12, metavar="N", help="maximum number of shards (default: %(default)s)"
    )
    auto.add_argument(
        "--memory", metavar="LOW-HIGH", help="percent of maxmemory, or sizes such as 1gb-3gb (default: 30-75)"
    )
    auto.add_argument(
        "--load", default="20-70", metavar="LOW-HIGH",
        help="CPU use of a primary's commands, in percent of one core (default: %(default)s)",
    )  # fmt: skip
    auto.add_argument(
        "--after", type=float, default=60, metavar="S",
        help="seconds above the upper bound before scaling out; scaling in waits ten times as long"
        " (default: %(default)s)",
    )  # fmt: skip
    auto.add_argument(
        "--cool-down", type=float, default=300, metavar="S",
        help="minimum seconds between two changes (default: %(default)s)",
    )  # fmt: skip


def _add_encryption(parser: argparse.ArgumentParser, what: str) -> None:
    either = parser.add_mutually_exclusive_group()
    _add_key_file(
        either, f"encrypt {what} with the first key of this file (default: the nodes' key, if they have one)"
    )
    either.add_argument("--no-encryption", action="store_true", help=f"do not encrypt {what}")


def _add_key_file(parser: argparse._ActionsContainer, text: str) -> None:
    parser.add_argument(
        "--encryption-key-file", type=Path, metavar="FILE", dest="key_file",
        help=f"{text} (docs/operate/security.md)",
    )  # fmt: skip


def _moment(text: str) -> int:
    """Parses a Unix time, or a date and time in the local time zone."""
    from datetime import datetime

    try:
        return int(text) if text.isdecimal() else int(datetime.fromisoformat(text).timestamp())
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a time: use the format '2026-03-01 12:00:00'"
        ) from None


def _zones(text: str) -> tuple[str, ...]:
    return tuple(zone.strip() for zone in text.split(","))


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command; returns its exit status."""
    words = list(sys.argv[1:] if argv is None else argv)
    if words and words[0] in OTHER_PACKAGES:
        return _other_package(words[0], words[1:])
    parser = build_parser()
    options = parser.parse_args(words)
    if options.version:
        from node.version import GRAPEVINE_VERSION

        print(f"grapevine {GRAPEVINE_VERSION}")
        return 0
    if options.command is None:
        parser.print_help()
        return 2
    if options.command == "completion":
        from deploy.commands.completion import completion

        print(completion(options.shell))
        return 0
    return _on_screen(options)


def _other_package(name: str, words: list[str]) -> int:
    if name in ("node", "router", "pod"):
        return _process(name, words)
    if name == "manage":
        return _manage(words)
    if name == "chaos":
        from chaos.cli import main as chaos_main

        return chaos_main(words)
    from bench.registry import main as bench_main

    return bench_main(words)


def _manage(words: list[str]) -> int:
    from importlib.util import find_spec

    missing = [each for each in ("botocore", "cbor2") if find_spec(each) is None]
    if missing:
        print(
            f"grapevine manage: needs {', '.join(missing)}: in a checkout `make manage` installs them, with a"
            " wheel pip install 'grapevine_cache-….whl[manage]'",
            file=sys.stderr,
        )
        return 1
    from manage.cli import main as manage_main

    return manage_main(words)


def _process(name: str, words: list[str]) -> int:
    """Runs a node, router or pod. Signal handlers come first, because the imports take a while."""
    from node.lifecycle.signals import obey_while_starting, outlive_terminal

    obey_while_starting()
    outlive_terminal()
    if name == "node":
        from node.server import main as node_main

        return node_main(words)
    if name == "router":
        from router.server import main as router_main

        return router_main(words, _start_console)
    from deploy.kubernetes.pod import main as pod_main

    return pod_main(words, _start_console)


async def _start_console(
    nursery: trio.Nursery,
    seeds: list[Address],
    hostnames: list[str],
    admits: Callable[[bool], bool],
    own_login: Callable[[], Login],
    has_password: Callable[[str], bool],
    audit: AuditLog,
) -> dict[str, Page]:
    """Starts the web console of a router. It is imported only if the router has an `http-port`."""
    from console.pages import Console
    from console.sessions import is_here

    console = Console(
        seeds, hostnames, lambda address: admits(is_here(address)), own_login, has_password, audit
    )
    await nursery.start(console.run)
    return console.pages()


class _BadOptions(Exception):
    """The options cannot be used. The text says why, and `status` is the exit status."""

    def __init__(self, text: str, status: int = 1) -> None:
        super().__init__(text)
        self.status = status


def _command(options: argparse.Namespace, screen: Screen) -> int:
    if options.command == "up":
        return _up(options, screen)
    if options.password is not None and not options.no_auth_warning:
        print(PASSWORD_WARNING, file=sys.stderr)
    if options.password is not None or _has_login_for_directory(options):
        _enter(options)
        keep_login()
    if options.command == "down":
        from deploy.commands.down import down

        return down(_local_directory(options), screen, force=options.force, dry_run=options.dry_run)
    if options.command == "enable-cluster":
        from deploy.commands.cluster_mode import enable_cluster

        agreed = options.yes and not options.dry_run
        return enable_cluster(_local_directory(options), screen, agreed=agreed, force=options.force)
    if options.command == "restart":
        return _restart(options, screen)
    if options.command == "setup":
        from dataclasses import fields

        from deploy.commands.setup_machines import SetupOptions, setup

        wanted = SetupOptions(**{each.name: getattr(options, each.name) for each in fields(SetupOptions)})
        return setup(wanted, screen, dry_run=options.dry_run)
    if options.command == "scale":
        return _scale(options, screen)
    return _at_address(options, screen)


def _has_login_for_directory(options: argparse.Namespace) -> bool:
    """Beside an address, the login of `scale` and `restart` may serve only to find the directory."""
    if options.command not in ("scale", "restart") or options.url or options.host or options.port:
        return False
    return bool(options.user or options.password_file)


def _at_address(options: argparse.Namespace, screen: Screen) -> int:
    """Runs a command that needs no launcher."""
    if options.cluster_directory is not None:
        address = _enter_directory(options)
    else:
        address = _enter(options)
        if options.command not in ("follow", "recover", "restore") and not options.url:
            address = _member_to_ask(address, DIRECTORY)
    if options.command == "namespace":
        from deploy.commands.namespace import namespace

        return namespace(address, options, screen)
    if options.command == "audit":
        from deploy.commands.audit import audit

        return audit(address, options.count, screen, as_json=options.json)
    if options.command == "follow":
        from deploy.commands.follow import follow

        return follow(address, options, screen)
    if options.command == "config":
        from deploy.commands.config import config

        return config(
            address, options.action, options.words, screen, as_json=options.json, dry_run=options.dry_run
        )
    if options.command == "delete":
        from deploy.commands.delete import delete

        # Clients send no SELECT for a URL's database 0, so they stay where `router-database` has put them.
        in_url = (options.url.database or None) if options.url else 0
        database = in_url if options.db is None else options.db
        return delete(address, options.match, database, screen, agreed=options.yes, dry_run=options.dry_run)
    if options.command == "advise":
        from deploy.commands.advise import advise

        return advise(address, screen, target=options.target, as_json=options.json)
    if options.command == "recover":
        from deploy.commands.recover import recover

        return recover(address, screen, agreed=options.yes, dry_run=options.dry_run)
    if options.command == "rebalance":
        from deploy.commands.rebalance import rebalance

        return rebalance(address, screen, by=options.by, dry_run=options.dry_run, use_empty=options.use_empty)
    if options.command in ("backup", "backups", "restore"):
        return _save_or_load(options, address, screen)
    if options.command == "console":
        from console.command import open_console

        return open_console(address, screen)
    from deploy.commands.status import failovers, status

    return (failovers if options.failovers else status)(address, screen, as_json=options.json)


def _enter(options: argparse.Namespace) -> Address:
    try:
        return enter(options)
    except ValueError as error:
        raise _BadOptions(str(error)) from None


def _enter_directory(options: argparse.Namespace) -> Address:
    try:
        return enter_directory(options.cluster_directory, options)
    except ValueError as error:
        raise _BadOptions(str(error)) from None


def _local_directory(options: argparse.Namespace) -> Path:
    """The directory that --dir names, or that of the cluster at the given address."""
    named: Path = options.directory
    if options.url or options.user or options.password_file:
        _enter(options)
        if options.user or options.password_file or options.url.password:
            keep_login()
    if options.url or options.host or options.port:
        if not _find_directory(options):
            raise _BadOptions(
                f"no process of grapevine up on this machine answers at {_enter(options)} with this login:"
                " name the cluster's directory with --dir"
            )
        if named is not DIRECTORY and named.resolve() != options.directory.resolve():
            raise _BadOptions(f"that address belongs to the cluster in {options.directory}, not in {named}")
    return Path(options.directory).absolute()


def _up(options: argparse.Namespace, screen: Screen) -> int:
    from client.topology import EndpointPorts
    from deploy.commands.up import UpOptions, up
    from deploy.local.shared_settings import settings_of
    from node.config.config import Config, ConfigError
    from node.config.redis_defaults import differing_defaults

    try:
        config = Config.load(options.config, options.settings) if options.config else None
        said = () if config is None else settings_of(config)
    except ConfigError as error:
        raise _BadOptions(str(error)) from None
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


def _save_or_load(options: argparse.Namespace, address: Address, screen: Screen) -> int:
    key_file = str(options.key_file) if options.key_file else None
    if options.command == "restore":
        from deploy.backups.nodes_key import find_key_file_if_here
        from deploy.commands.restore import describe_restore, restore
        from deploy.commands.verify import verify

        keys = find_key_file_if_here(address) if key_file is None else key_file
        if options.verify or options.dry_run:
            status = verify(options.sources, options.until, screen, keys, skip_types=options.skip_types)
            return status if status or options.verify else describe_restore(address, screen)
        return restore(address, options.sources, options.until, screen, keys, skip_types=options.skip_types)
    if options.no_encryption:
        key_file = ""
    if options.command == "backup":
        from deploy.commands.backup import backup, describe_save

        if options.dry_run:
            return describe_save(address, options.directory, screen)
        return backup(address, options.directory, screen, key_file)
    from deploy.commands.backups import copy, listing, stored_listing

    if url := options.store:
        if isinstance(url, Path) or options.copy or options.directory:
            raise _BadOptions("--from takes s3://BUCKET/PREFIX, without --copy or --to", 2)
        return stored_listing(url, screen, key_file or "", as_json=options.json)
    if bool(options.copy) != bool(options.directory):
        raise _BadOptions("--copy NAME and --to DIR must be used together", 2)
    if options.copy:
        return copy(address, options.copy, options.directory, screen, key_file, dry_run=options.dry_run)
    return listing(address, screen, as_json=options.json)


def _scale(options: argparse.Namespace, screen: Screen) -> int:
    shards, replicas, dry_run = options.shards, options.replicas, options.dry_run
    if _is_remote(options):
        from deploy.commands.scale_remote import want

        if options.auto:
            raise _BadOptions(
                "--auto starts and stops nodes, so it needs a local cluster: pass its directory with --dir"
            )
        if options.ending:
            screen.note("warning: --ending is ignored without --dir: the members choose which replicas leave")
        return want(_enter(options), shards, replicas, screen, dry_run=dry_run)
    if options.auto:
        return _autoscale(options, screen)
    from deploy.commands.scale import scale
    from deploy.commands.scale_memcached import has_memcached_nodes, scale_nodes

    directory = options.directory.absolute()
    if has_memcached_nodes(directory):
        if replicas:
            screen.note("--replicas is ignored, because memcached nodes have none")
        return scale_nodes(directory, shards, screen, dry_run=dry_run, ending=options.ending)
    return scale(directory, shards, replicas, screen, dry_run=dry_run, ending=options.ending)


def _autoscale(options: argparse.Namespace, screen: Screen) -> int:
    from deploy.commands.autoscale import AutoscaleOptions, autoscale, parse_bounds

    if options.shards is not None or options.replicas is not None:
        raise _BadOptions("--auto chooses the number of shards: use --min and --max", 2)
    try:
        requested = AutoscaleOptions(
            options.min, options.max, parse_bounds(options.memory) if options.memory else None,
            parse_bounds(options.load), options.after, options.cool_down,
        )  # fmt: skip
    except ValueError as error:
        raise _BadOptions(str(error), 2) from None
    return autoscale(options.directory.absolute(), requested, screen, dry_run=options.dry_run)


def _restart(options: argparse.Namespace, screen: Screen) -> int:
    from deploy.commands.restart import restart
    from deploy.commands.restart_remote import restart_remote

    if _is_remote(options):
        if options.config or options.settings:
            raise _BadOptions("--config and --set need --dir: with --url, change each process's file first")
        return restart_remote(
            _enter(options), options.program, screen, force=options.force, dry_run=options.dry_run
        )
    if options.program is not None:
        raise _BadOptions("--exec needs --url: the launcher restarts a local cluster by itself")
    directory = options.directory.absolute()
    return restart(
        directory,
        options.config,
        options.settings,
        screen,
        force=options.force,
        dry_run=options.dry_run,
        accepts=screen.accepts,
    )


def _member_to_ask(address: Address, directory: Path) -> Address:
    from deploy.local.member_to_ask import member_to_ask

    found = member_to_ask(address, directory.absolute())
    if found != address:
        print(f"grapevine: {address} does not answer, so {found} is asked", file=sys.stderr)
    return found


def _is_remote(options: argparse.Namespace) -> bool:
    """Whether the options give the address of a cluster that no local launcher supervises."""
    return bool(options.url or ((options.host or options.port) and not _find_directory(options)))


def _find_directory(options: argparse.Namespace) -> bool:
    """Sets `directory` to that of the local cluster at --host and --port. False if there is none."""
    from deploy.commands.status import local_directory

    found = local_directory(_member_to_ask(_enter(options), options.directory))
    options.directory = found or options.directory
    return found is not None


def _on_screen(options: argparse.Namespace) -> int:
    """Runs the command, and always clears the progress line afterwards."""
    from deploy.screen import Screen

    if options.command == "up":
        how = f"grapevine down --dir {options.directory}" if options.detach else "Ctrl-C"
        screen = Screen(f"stop it  {how}", options.directory)
    else:
        screen = Screen()
    screen.asks = not (options.yes or options.dry_run or getattr(options, "auto", False))
    try:
        return _flushed(_command(options, screen))
    except _BadOptions as error:
        print(f"grapevine {options.command}: {error}", file=sys.stderr)
        return error.status
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:  # as with `| head`; the redirect stops Python from complaining again at exit
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 128 + signal.SIGPIPE
    finally:
        screen.quiet()


def _flushed(status: int) -> int:
    """Flushes standard output. Returns `status`, or 1 if the output could not be written."""
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        print(f"grapevine: cannot write the output: {error.strerror}", file=sys.stderr)
        return 1
    return status


if __name__ == "__main__":
    sys.exit(main())
