"""The command line of `grapevine setup`. deploy/cli.py imports it for every command, so it stays light."""

import argparse
from pathlib import Path

from deploy.access import port


def add_setup_options(parser: argparse.ArgumentParser) -> None:
    """Adds an option for each field of `SetupOptions`."""
    parser.add_argument(
        "hosts", nargs="*", metavar="HOST[=ZONE]",
        help="machines to add, by name or IP address (default zone: one for each machine)",
    )  # fmt: skip
    parser.add_argument(
        "--dir", type=Path, default=Path("cluster"), metavar="DIR", dest="directory",
        help="directory for the files; keep it, and keep it secret (default: %(default)s)",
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
    parser.add_argument(
        "--without", action="append", default=[], metavar="HOST", help="drop a machine from the files"
    )
    parser.add_argument(
        "--compose", action="store_true", help="write a Compose file for containers on one host instead"
    )
    parser.add_argument("--subnet", metavar="CIDR", help="the containers' network (default: 172.30.77.0/24)")
