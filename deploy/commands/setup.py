"""`grapevine setup`: writes what each machine of a cluster needs, or a Compose file for one host."""

from __future__ import annotations

import argparse
from dataclasses import fields
from pathlib import Path
from typing import TYPE_CHECKING

from deploy.access_options import port
from deploy.machines.setup_directory import (
    SetupOptions,
    setup,
)

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Writes a directory for each machine, with configuration files, a password, TLS certificates, a"
        " gossip key, systemd units and a script that installs them. It changes no machine. A later run"
        " keeps the secrets, the machines and the options. See docs/operate/several-machines.md."
    )
    parser.add_argument(
        "hosts", nargs="*", metavar="HOST[=ZONE]",
        help="machines to add, by name or IP address (default zone: one for each machine)",
    )  # fmt: skip
    parser.add_argument(
        "--dir", type=Path, default=Path("cluster"), metavar="DIR", dest="directory",
        help="directory for the files; keep it, and keep it secret (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "--drop-in", action="store_true",
        help="replace one Redis: any client works at the routers' port, with Redis's defaults for snapshots"
        " and eviction",
    )  # fmt: skip
    parser.add_argument("--dr", action="store_true", dest="dry_run", help=argparse.SUPPRESS)  # abbreviated
    parser.add_argument("--d", type=Path, dest="directory", help=argparse.SUPPRESS)  # abbreviated
    parser.add_argument(
        "--app-host", action="append", default=[], metavar="HOST[=ZONE]", dest="app_hosts",
        help="add an application's host: a router serves 127.0.0.1 there without TLS, and does not vote."
        " A machine or witness can be one too",
    )  # fmt: skip
    parser.add_argument("--app-port", type=port, metavar="P", help="the port at 127.0.0.1 (default: 6379)")
    parser.add_argument(
        "--app-config", type=Path, metavar="FILE",
        help="a redis.conf: this command's --app-host serves its port, its unixsocket, and its tls-port with"
        " a copy of its certificate",
    )  # fmt: skip
    parser.add_argument(
        "--witness", action="append", default=[], metavar="HOST[=ZONE]", dest="witnesses",
        help="add a small host with only a router, which votes: the third beside two machines",
    )  # fmt: skip
    parser.add_argument("--wheel", type=Path, metavar="FILE", help="the wheel to install on the machines")
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="set a parameter for all processes; it is kept in DIR/shared.conf",
    )  # fmt: skip
    parser.add_argument(
        "--nodes", type=int, metavar="N", help="nodes on each machine (default: 2; with --compose, 6 in all)"
    )
    parser.add_argument("--port", type=port, metavar="P", help="port of the first node (default: 7000)")
    parser.add_argument("--router-port", type=port, metavar="P", help="port of the routers (default: 6379)")
    abbreviations = ("--r", "--ro", "--rou", "--rout", "--route", "--router")
    parser.add_argument(*abbreviations, type=port, dest="router_port", help=argparse.SUPPRESS)
    parser.add_argument(
        "--routers", type=int, metavar="N", help="routers on each machine, behind the same ports (default: 1)"
    )
    parser.add_argument(
        "--tls-name", action="append", metavar="NAME", dest="tls_names",
        help="a DNS name or IP address that leads clients to any machine; all certificates get it",
    )  # fmt: skip
    parser.add_argument("--renew", action="store_true", help="renew the generated certificates and their CA")
    parser.add_argument(
        "--without", action="append", default=[], metavar="HOST", help="drop any host from the files"
    )
    parser.add_argument(
        "--wi", "--wit", action="append", dest="without", help=argparse.SUPPRESS
    )  # abbreviated
    parser.add_argument(
        "--compose", action="store_true", help="write a Compose file for containers on one host instead"
    )
    parser.add_argument("--subnet", metavar="CIDR", help="the containers' network (default: 172.30.77.0/24)")


def run(options: argparse.Namespace, screen: Screen) -> int:
    wanted = SetupOptions(**{each.name: getattr(options, each.name) for each in fields(SetupOptions)})
    return setup(wanted, screen, dry_run=options.dry_run)
