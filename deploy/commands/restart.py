"""`grapevine restart`: its options, and the way to restart each kind of cluster."""

from __future__ import annotations

import argparse
import shlex
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.topology import Address
from deploy.access_options import add_access
from deploy.commands.common_options import BadOptions, add_directory
from deploy.commands.target import directory_or_address
from deploy.local.interrupts import until_interrupted
from deploy.operations.restart_local import restart
from deploy.operations.restart_remote import restart_remote

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "A rolling restart: replicas, then primaries, which hand over first, then routers. It waits until"
        " all replicas are in sync before each step. With --url, each process gets SHUTDOWN, and systemd or"
        " the container engine starts it again."
    )
    add_directory(parser)
    parser.add_argument(
        "--config", type=Path, metavar="FILE", help="apply this configuration file during the restart"
    )
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="change one parameter during the restart; overrides the file",
    )  # fmt: skip
    parser.add_argument(
        "--force", action="store_true", help="also restart nodes that would lose their data, or lack memory"
    )
    parser.add_argument(
        "--exec", metavar="COMMAND", dest="program",
        help="with --url: restart each process with this command instead of SHUTDOWN; {host}, {port} and"
        " {kind} (node or router) stand for the process",
    )  # fmt: skip
    add_access(parser, optional=True)


def run(options: argparse.Namespace, screen: Screen) -> int:
    target = directory_or_address(options)
    if isinstance(target, Address):
        if options.config or options.settings:
            raise BadOptions("--config and --set need --dir: with --url, change each process's file first")
        words = () if options.program is None else _split(options.program)
        steps = partial(restart_remote, target, words, screen, force=options.force, dry_run=options.dry_run)
        return trio.run(until_interrupted, steps)
    if options.program is not None:
        raise BadOptions("--exec needs --url: the launcher restarts a local cluster by itself")
    return restart(
        target, options.config, options.settings, screen, force=options.force, dry_run=options.dry_run
    )


def _split(program: str) -> list[str]:
    try:
        words = shlex.split(program)
    except ValueError as error:
        raise BadOptions(f"--exec: {error}") from None
    if "{host}" not in program and "{port}" not in program:
        raise BadOptions("--exec: the command must restart one process; name it with {host} and {port}")
    return words
