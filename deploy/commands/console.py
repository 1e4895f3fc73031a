"""`grapevine console`: opens a router's console, or serves one until Ctrl-C."""

from __future__ import annotations

import argparse
import os
import webbrowser
from typing import TYPE_CHECKING

import trio

from client.inspection.discovery import explain_no_answer
from client.inspection.node_view import NodeView
from client.topology import Address, is_loopback
from console.local_server import serve_here
from console.members import observe_cluster
from deploy.access_options import add_access
from deploy.commands.target import any_member

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Prints the URL of a running cluster's console, and opens it if there is a desktop. If no router"
        " at a loopback address serves a console (parameter http-port), this command serves one to this"
        " machine only, until Ctrl-C."
    )
    add_access(parser)


def run(options: argparse.Namespace, screen: Screen) -> int:
    return open_console(any_member(options), screen)


def open_console(address: Address, screen: Screen) -> int:
    """Prints the console's URL, and opens it on a desktop. Returns 1 if `address` does not answer."""
    members = trio.run(observe_cluster, [address])
    reason = members.get(address)
    if len(members) == 1 and isinstance(reason, str) and "NOAUTH" not in reason:
        screen.failed(explain_no_answer(address, reason))
        return 1
    for where, each in members.items():
        port = each.number("grapevine_console_port") if isinstance(each, NodeView) else 0
        if port and is_loopback(where.host):  # another machine's console needs a password, and has no TLS
            _show(Address(where.host, port), screen)
            return 0

    def announce(own: Address) -> None:
        _show(own, screen)
        screen.note("no local router has an http-port, so this process serves the console until Ctrl-C")

    trio.run(serve_here, address, announce)
    return 0


def _show(address: Address, screen: Screen) -> None:
    url = f"http://{address}/console"
    screen.note(url)
    if os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"):
        webbrowser.open(url)
