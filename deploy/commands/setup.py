"""`grapevine setup`: writes a Compose file for a cluster of containers on one host."""

from __future__ import annotations

import argparse
from dataclasses import fields
from pathlib import Path
from typing import TYPE_CHECKING

from deploy.access_options import port
from deploy.commands.common_options import BadOptions
from deploy.machines.setup_directory import SetupOptions, setup

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Writes a Compose file, with configuration files, a password, TLS certificates and a gossip key. A"
        " later run keeps the secrets and the options. See docs/operate/containers.md. For machines, use"
        " grapevine apply."
    )

    parser.add_argument("hosts", nargs="*", help=argparse.SUPPRESS)
    parser.add_argument("--compose", action="store_true", help="write the Compose file; this is the default")
    parser.add_argument(
        "--dir", type=Path, default=Path("cluster"), metavar="DIR", dest="directory",
        help="directory for the files; keep it, and keep it secret (default: %(default)s)",
    )  # fmt: skip

    parser.add_argument(
        "--drop-in", action="store_true",
        help="replace one Redis: any client works at the router's port, with Redis's defaults for snapshots"
        " and eviction",
    )  # fmt: skip
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="set a parameter for all processes; it is kept in DIR/shared.conf",
    )  # fmt: skip

    parser.add_argument("--nodes", type=int, metavar="N", help="number of nodes (default: 6)")
    parser.add_argument("--port", type=port, metavar="P", help="port of the first node (default: 7000)")
    parser.add_argument("--router-port", type=port, metavar="P", help="port of the router (default: 6379)")
    parser.add_argument("--subnet", metavar="CIDR", help="the containers' network (default: 172.30.77.0/24)")

    parser.add_argument(
        "--tls-name", action="append", metavar="NAME", dest="tls_names",
        help="a further DNS name or IP address for the certificate",
    )  # fmt: skip
    parser.add_argument("--renew", action="store_true", help="renew the generated certificate and its CA")


def run(options: argparse.Namespace, screen: Screen) -> int:
    if options.hosts:
        raise BadOptions("for machines, use grapevine apply (docs/operate/several-machines.md)", 2)

    wanted = SetupOptions(**{each.name: getattr(options, each.name) for each in fields(SetupOptions)})
    return setup(wanted, screen, dry_run=options.dry_run)
