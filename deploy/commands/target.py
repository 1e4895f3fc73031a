"""Finds the cluster that a command's options name, and sets the process's login and TLS for it.

Every function raises BadOptions if a file that the options name cannot be used.
"""

import argparse
import sys
from pathlib import Path

import trio

from client.inspection.discovery import BUSY_TIMEOUT_MS
from client.inspection.node_view import NodeView, observe_all
from client.topology import Address
from deploy.access_options import PASSWORD_WARNING, enter, enter_directory
from deploy.commands.common_options import DIRECTORY, BadOptions
from deploy.local.access.own_login import keep_login
from deploy.local.access.plain_port import past_plain_port
from deploy.local.member_to_ask import member_to_ask
from deploy.local.ports import cluster_directory, is_here


def given_address(options: argparse.Namespace) -> Address:
    """The address in --url, or in --host and --port."""
    try:
        return enter(options)
    except ValueError as error:
        raise BadOptions(str(error)) from None


def named_member(options: argparse.Namespace) -> Address:
    """The given address, or a running member of the cluster in --dir."""
    directory = options.cluster_directory
    try:
        address = enter(options) if directory is None else enter_directory(directory, options)
    except ValueError as error:
        raise BadOptions(str(error)) from None
    return past_plain_port(address, directory) if options.port or options.url else address


def any_member(options: argparse.Namespace) -> Address:
    """Like `named_member`, but another node stands in for a silent one of the default local cluster."""
    address = named_member(options)
    if options.cluster_directory is not None or options.url:
        return address
    return _member_to_ask(address, DIRECTORY)


def local_directory(options: argparse.Namespace) -> Path:
    """The directory that --dir names, or that of the cluster at the given address."""
    named: Path = options.directory
    if options.url or options.user or options.password_file:
        given_address(options)
        if options.user or options.password_file or options.url.password:
            keep_login()
    if options.url or options.host or options.port:
        if not _find_directory(options):
            raise BadOptions(
                f"no process of grapevine up on this machine answers at {given_address(options)} with this"
                " login: name the cluster's directory with --dir"
            )
        if named is not DIRECTORY and named.resolve() != options.directory.resolve():
            raise BadOptions(f"that address belongs to the cluster in {options.directory}, not in {named}")
    return Path(options.directory).absolute()


def is_remote(options: argparse.Namespace) -> bool:
    """Whether the options give the address of a cluster that no local launcher supervises."""
    return bool(options.url or ((options.host or options.port) and not _find_directory(options)))


def keep_typed_password(options: argparse.Namespace) -> None:
    """Makes the password after -a override the one in a cluster's directory."""
    if options.password is None:
        return
    if not options.no_auth_warning:
        print(PASSWORD_WARNING, file=sys.stderr)
    given_address(options)
    keep_login()


def keep_login_for_directory(options: argparse.Namespace) -> None:
    """Does the same for --user and --password-file, unless they serve to find the directory of an address."""
    has_address = options.url or options.host or options.port
    if (options.user or options.password_file) and not has_address:
        given_address(options)
        keep_login()


def _member_to_ask(address: Address, directory: Path) -> Address:
    found = member_to_ask(address, directory.absolute())
    if found != address:
        print(f"grapevine: {address} does not answer, so {found} is asked", file=sys.stderr)
    return found


def _find_directory(options: argparse.Namespace) -> bool:
    """Sets `directory` to that of the local cluster at --host and --port. False if there is none."""
    address = _member_to_ask(given_address(options), options.directory)
    view = trio.run(observe_all, [address], BUSY_TIMEOUT_MS)[address]
    found = cluster_directory(view.pid) if isinstance(view, NodeView) and is_here(address) else ""
    if found:
        options.directory = Path(found)
    return bool(found)
