"""`grapevine follow`: makes a cluster follow another one, shows its lag, and moves the writes."""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Sequence
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.login import MEMBER_USER, Login, present_login
from client.tls import is_for_members, present_tls, trusting
from client.topology import Address, parse_address
from deploy.access_options import add_access, password_file, url
from deploy.commands.backup_options import add_skip_types
from deploy.commands.target import access_directory, named_member, target_of
from deploy.following.bridge import bridge_in
from deploy.following.side import Side
from deploy.local.access.password import read_password
from deploy.local.access.tls_files import ca_file, read_drop_in_tls
from deploy.local.access.tls_lines import ca_of_server
from deploy.local.interrupts import until_interrupted
from deploy.local.record import existing_record
from deploy.operations.following import ACTIONS, FollowAction, FollowOptions
from deploy.spec.users import config_of_members
from deploy.urls import Url

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

_SOURCE: Final = ("source", "source_cacert", "source_password_file")
_CHECKING: Final = (*_SOURCE, "replace", "no_users", "accept", "skip_types", "watch")
_SWITCHING: Final = (*_SOURCE, "accept", "sample", "timeout", "no_way_back", "writers_stopped")
OPTIONS_OF: Final = {
    "show": (),
    "start": (*_CHECKING, "no_wait", "compress", "force"),
    "check": _CHECKING,
    "finish": (*_SWITCHING, "watch"),
    "back": (*_SWITCHING, "through", "replace"),
    "release": _SOURCE,
    "promote": ("force",),
}
PASSWORD_VARIABLE: Final = "GRAPEVINE_SOURCE_AUTH"


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Makes a running cluster follow Redis, Valkey or another Grapevine, with any number of shards on"
        " either side. It serves reads and refuses writes until --finish or --promote. Without arguments,"
        " shows the lag. See docs/start/migration.md and docs/operate/regions.md."
    )
    parser.add_argument(
        "source", type=url, nargs="?", metavar="SOURCE",
        help="any node of the other side, as redis://user:password@host:port or rediss:// for TLS; the"
        f" password can also come from {PASSWORD_VARIABLE} or --source-password-file",
    )  # fmt: skip
    actions = parser.add_mutually_exclusive_group()
    for name, text in ACTIONS.items():
        actions.add_argument(f"--{name}", action="store_const", const=name, dest="action", help=text)
    parser.add_argument(
        "--source-cacert", default="", metavar="FILE", help="connect to the source with TLS and trust this CA"
    )
    parser.add_argument(
        "--source-password-file", type=password_file, metavar="FILE",
        help="read the source's password from this file",
    )  # fmt: skip
    parser.add_argument(
        "--accept", type=_names, action="extend", default=[], metavar="NAMES",
        help="go on in spite of these problems; the check shows their names, such as command:ts.add",
    )  # fmt: skip
    add_skip_types(parser)
    parser.add_argument(
        "--watch", type=_count, metavar="S",
        help="first watch the source for this many seconds with MONITOR, which slows it down, to find"
        " requests with keys of several slots",
    )  # fmt: skip
    parser.add_argument(
        "--force", action="store_true",
        help="start although the check fails, or promote although the source answers or the copy is partial",
    )  # fmt: skip
    starting = parser.add_argument_group("when starting")
    starting.add_argument(
        "--replace",
        action="store_true",
        help="discard the keys of this cluster; with --back, those of SOURCE",
    )
    starting.add_argument("--no-users", action="store_true", help="do not copy the source's ACL users")
    starting.add_argument("--no-wait", action="store_true", help="return before the copy is complete")
    starting.add_argument(
        "--compress", choices=("auto", "yes", "no"),
        help="compress the link to a Grapevine source (default: auto)",
    )  # fmt: skip
    switching = parser.add_argument_group("with --finish or --back")
    switching.add_argument(
        "--sample", type=_count, metavar="N", help="keys to compare; 0: no comparison (default: 1000)"
    )
    switching.add_argument(
        "--timeout", type=_count, metavar="S",
        help="cancel the cutover after writers have waited this many seconds (default: 10)",
    )  # fmt: skip
    switching.add_argument(
        "--no-way-back",
        action="store_true",
        help="prepare no rollback: leave the old side's data as it was at the cutover",
    )
    switching.add_argument(
        "--writers-stopped", action="store_true",
        help="confirm that no client writes to a source that refuses CONFIG",
    )  # fmt: skip
    switching.add_argument(
        "--through", type=_place, metavar="BRIDGE",
        help="go --back to one server through this empty replication group: its directory, or a URL",
    )  # fmt: skip
    add_access(parser)


def _place(text: str) -> Url | Path:
    return url(text) if "://" in text else Path(text)


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) > 100_000:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 0 to 100000")
    return int(text)


def _names(text: str) -> list[str]:
    if not re.fullmatch(r"[\w.:%~-]+(,[\w.:%~-]+)*", text, re.ASCII):
        raise argparse.ArgumentTypeError("write the names that the check shows in brackets, with commas")
    return text.split(",")


def run(options: argparse.Namespace, screen: Screen) -> int:
    action = options.action or ("start" if options.source else "show")
    if mistake := _misuse(action, options):
        screen.failed(mistake)
        return 2

    address = named_member(options, only_looks=action in ("show", "check"))
    directory = access_directory(options)
    ours = Side((address,), present_login(), present_tls(), _ca_of(options, directory))
    other, bridge = (
        partial(_other_side, options),
        _bridge(options.through, ours, directory),
    )
    command = FollowAction(action, ours, other, bridge, _follow_options(options), screen)
    return trio.run(until_interrupted, command.run)


def _follow_options(options: argparse.Namespace) -> FollowOptions:
    names = {each.name for each in fields(FollowOptions)} - {"needs_cluster"}
    is_named = target_of(options).is_named
    return FollowOptions(**{name: getattr(options, name) for name in names}, needs_cluster=is_named)


def _other_side(options: argparse.Namespace, known: Sequence[str]) -> Side:
    """The side that SOURCE names, or else the one at the `known` addresses. Raises Failed."""
    given = options.source
    password = (
        (given and given.password) or options.source_password_file or os.environ.get(PASSWORD_VARIABLE, "")
    )
    tls = None
    if options.source_cacert or (given and given.tls):
        try:
            tls = trusting(options.source_cacert, cert_file=options.cert, key_file=options.key)
        except ValueError as error:
            raise Failed(str(error)) from None
    seeds = (Address(given.host, given.port),) if given else tuple(map(parse_address, known))
    return Side(seeds, Login(given.user if given else "", password), tls, options.source_cacert)


def _ca_of(options: argparse.Namespace, directory: Path | None) -> str:
    if directory and not options.cacert and read_drop_in_tls(directory):
        return ca_of_server(existing_record(directory).plan(directory).config)
    own = directory and ca_file(directory)
    return options.cacert or (str(own) if own and own.exists() else "")


def _bridge(place: Url | Path | None, cluster: Side, directory: Path | None) -> Side | None:
    """The cluster's login and CA serve for what a URL leaves open. Raises Failed."""
    if not isinstance(place, Url):
        return None if place is None else bridge_in(place)
    login = Login(place.user, place.password) if place.password else cluster.login
    if directory is not None and login.user == MEMBER_USER and not place.password:  # only its cluster has it
        config = config_of_members(existing_record(directory).plan(directory), read_password(directory))
        login = Login(password=config.text("requirepass"))
    shared = trusting(cluster.ca_file) if is_for_members(cluster.tls) else cluster.tls
    tls = (shared or trusting()) if place.tls else None
    return Side((Address(place.host, place.port),), login, tls, cluster.ca_file)


def _misuse(action: str, options: argparse.Namespace) -> str:
    if action in ("check", "back", "release") and not options.source:
        return f"--{action} needs the other side's address: add redis://host:port"
    for name in sorted({name for names in OPTIONS_OF.values() for name in names} - {*OPTIONS_OF[action]}):
        value = getattr(options, name)
        if value or type(value) is int:
            shown = "SOURCE" if name == "source" else f"--{name.replace('_', '-')}"
            return f"{shown} would have no effect here: see grapevine follow --help"
    return ""
