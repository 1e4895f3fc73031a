"""`grapevine disconnect`: closes the connections of a user, an address or a name on all members."""

from __future__ import annotations

import argparse
from ipaddress import ip_address
from typing import TYPE_CHECKING

import trio

from client.inspection.discovery import members_at
from client.text import many, unescape
from deploy.access_options import add_access
from deploy.activity.disconnection import RECONNECTS, Disconnection, Selection
from deploy.activity.polls import poll
from deploy.commands.common_options import BadOptions
from deploy.commands.target import any_member

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Closes the connections that match all given options, on every node and router. The members' own"
        " connections stay. Write names as grapevine top shows them. See docs/operate/top.md."
    )
    parser.add_argument("--client-user", type=_name, metavar="USER", help="the clients of this user")
    parser.add_argument("--client-address", type=_address, metavar="IP", help="those on this machine")
    parser.add_argument("--client-name", type=_name, metavar="NAME", help="those with this CLIENT SETNAME")
    add_access(parser)


def _name(text: str) -> bytes:
    if not text:  # a script's unset variable must not widen the selection
        raise argparse.ArgumentTypeError("the name is empty")
    try:
        return unescape(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _address(text: str) -> str:
    try:
        return text if text.startswith("/") else str(ip_address(text.strip("[]")))
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not an IP address without a port") from None


def run(options: argparse.Namespace, screen: Screen) -> int:
    """Returns 1 if a member may keep such connections."""
    selection = Selection(
        options.client_user or b"", options.client_address or "", options.client_name or b""
    )
    if not any(selection):
        raise BadOptions("name the clients with --client-user, --client-address or --client-name", 2)
    members = trio.run(members_at, any_member(options))

    found = Disconnection(trio.run(poll, members), selection)
    screen.note(f"found {found}")
    if found.count and not options.dry_run:
        if not screen.goes_on():
            return 1
        # While the operator was thinking, a member may have restarted and given the ids to others.
        found = Disconnection(trio.run(poll, members), selection)
        closed = trio.run(found.close)
        screen.note(f"closed {many(closed, 'connection')}" + (f". {RECONNECTS}" if closed else ""))
    for reason in found.failures:
        screen.failed(f"a member may keep such connections: {reason}")
    return 1 if found.failures else 0
