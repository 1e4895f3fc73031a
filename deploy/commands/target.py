"""Reaches the cluster that target_rule.py chooses, and sets the process's login and TLS for it.

A command gets its address or directory only from here, and one that changes something names it on the way.
The functions raise BadOptions if that cluster's directory, or a file in the options, cannot be used.
"""

import argparse
import os
import sys
from contextlib import suppress
from pathlib import Path

import trio

from client.inspection.discovery import BUSY_TIMEOUT_MS, HOW_TO_GET_A_CLUSTER
from client.inspection.node_view import NodeView, is_stand_alone, observe_all
from client.login import log_in_as, present_login
from client.tls import present_tls, speak_tls
from client.topology import Address, is_loopback
from deploy.access_options import PASSWORD_WARNING, enter, enter_directory
from deploy.commands.common_options import CLUSTER_FILE, DIRECTORY, BadOptions
from deploy.commands.table import COMMANDS
from deploy.commands.target_rule import Target, choose_target
from deploy.drop_in.plain_port import past_plain_port
from deploy.local.access.own_login import keep_login
from deploy.local.member_to_ask import member_to_ask
from deploy.local.ports import cluster_directory
from deploy.local.record import RecordError, existing_record
from deploy.local.report import TARGET_MARK
from deploy.urls import Url
lazy from deploy.apply.access import Access, access_in, member_of
lazy from deploy.apply.cluster_file import directory_of


def target_of(options: argparse.Namespace) -> Target:
    """Applies the rule to the options and the working directory."""
    return choose_target(
        options.cluster_directory,
        has_address=bool(options.url or options.host or options.port),
        has_cluster_here=not options.skips_cluster_here and _holds_cluster(DIRECTORY),
        manages_processes=COMMANDS[options.command].manages_processes,
    )


def access_directory(options: argparse.Namespace) -> Path | None:
    """The directory that has the login and TLS. Beside an address, --dir gives only those."""
    named: Path | None = options.cluster_directory
    return named or target_of(options).directory


def named_member(options: argparse.Namespace, *, only_looks: bool = False) -> Address:
    """The target's address, or a running member of its directory.

    Args:
        only_looks: with these options, the command neither changes nor copies anything.
    """
    changes = options.changes and not only_looks
    if options.cluster_directory is not None:
        address = _enter_named(options.cluster_directory, options)
    elif target_of(options).directory is not None:
        address = _enter_here(options, changes=changes)
    else:
        address = _given_address(options)
        _require_cluster(address, options)

    if changes:
        _announce(target_of(options).directory, address)
    return past_plain_port(address, options.cluster_directory) if options.port or options.url else address


def any_member(options: argparse.Namespace, *, only_looks: bool = False) -> Address:
    """Like `named_member`, but another node stands in for a silent one of the working directory's cluster."""
    address = named_member(options, only_looks=only_looks)
    if access_directory(options) is not None or options.url:
        return address
    return _member_to_ask(address, DIRECTORY)


def local_directory(options: argparse.Namespace) -> Path:
    """The target's directory, for a command that needs the launcher."""
    if options.user or options.password_file or (options.url and options.url.password):
        _keep_given_login(options)

    directory, named = target_of(options).directory or _find_directory(options), options.cluster_directory
    if directory is None:
        _require_cluster(_given_address(options), options)
        raise BadOptions(
            f"no process of grapevine up on this machine answers at {_given_address(options)} with this"
            " login: name the cluster's directory with --dir"
        )
    if named is not None and named.resolve() != directory.resolve():
        raise BadOptions(f"that address belongs to the cluster in {directory}, not in {named}")
    return _announced(directory)


def directory_or_address(options: argparse.Namespace) -> Path | Address:
    """The target's directory. With --url, or if no local launcher supervises the cluster, its address."""
    directory = target_of(options).directory
    if directory is None:
        directory = None if options.url else _find_directory(options)
    elif options.user or options.password_file:
        _keep_given_login(options)
    if directory is not None:
        return _announced(directory)

    address = _given_address(options)
    _require_cluster(address, options)
    _announce(None, address)
    return address


def take_from_file(options: argparse.Namespace) -> None:
    """Fills in the options that the file of `grapevine apply` stands for, unless the user has given them."""
    has_address = options.url or options.host or options.port
    if options.cluster_file is None:
        is_elsewhere = has_address or options.cluster_directory or _holds_cluster(DIRECTORY)
        if is_elsewhere or not (CLUSTER_FILE.exists() and directory_of(CLUSTER_FILE).exists()):
            return
        options.cluster_file = CLUSTER_FILE
        options.is_file_implied = True
    elif options.cluster_directory:
        raise BadOptions("--file and --dir name two clusters: give one", 2)

    access = _access_of(options.cluster_file)
    options.cacert = options.cacert or access.ca_file
    if not options.cert:
        options.cert = access.cert_file
        options.key = access.key_file
    if not (
        options.user or options.password or options.password_file or (options.url and options.url.password)
    ):
        log_in_as(access.login)

    options.is_address_from_file = not has_address
    if not has_address:
        options.url = Url(True, "", "", *trio.run(member_of, access.side()))
    elif options.host and not options.port:
        options.port = access.routers[0].port


def enter_file(path: Path) -> Address:
    """Sets the process's login and TLS for the cluster of this file. Returns a member's address."""
    side = _access_of(path).side()
    log_in_as(side.login)
    speak_tls(side.tls)
    return trio.run(member_of, side)


def _access_of(path: Path) -> Access:
    directory = directory_of(path)
    if (access := access_in(directory)) is None:
        raise BadOptions(
            f"{directory} has no cluster's secrets: first run grapevine apply {path}, with --fetch if"
            " the cluster exists"
        )
    return access


def keep_typed_password(options: argparse.Namespace) -> None:
    """Makes the password after -a override the one in a cluster's directory."""
    if not options.no_auth_warning:
        print(PASSWORD_WARNING, file=sys.stderr)
    _keep_given_login(options)


def _holds_cluster(directory: Path) -> bool:
    """A start that was refused leaves only a lock and a log. A damaged cluster may lack its record."""
    try:
        return any(each.name == "cluster.json" or each.match("node-*") for each in directory.iterdir())
    except FileNotFoundError, NotADirectoryError:
        return directory.is_symlink()  # to a disk that is not mounted
    except OSError:  # it is another user's, unless we cannot even see into the working directory
        return os.path.lexists(directory)


def _enter_named(directory: Path, options: argparse.Namespace) -> Address:
    try:
        return enter_directory(directory, options)
    except ValueError as error:
        raise BadOptions(str(error)) from None


def _enter_here(options: argparse.Namespace, *, changes: bool) -> Address:
    """If the working directory's cluster cannot be used, a command that only looks asks the default port."""
    login, tls = present_login(), present_tls()
    if login.password:  # only --dir overrides the environment's password
        keep_login()
    try:
        return enter_directory(DIRECTORY, options)
    except ValueError as error:
        if changes:
            raise BadOptions(f"{error}. For another cluster, add --port or --dir") from None
        reason = str(error)

    log_in_as(login)  # another cluster must not get this directory's password
    speak_tls(tls)
    options.skips_cluster_here = True
    address = _given_address(options)
    with suppress(OSError):  # the log's disk may be full
        print(f"warning: {reason}. Asking {address}, which may be another cluster", file=sys.stderr)
    return address


def _given_address(options: argparse.Namespace) -> Address:
    try:
        return enter(options)
    except ValueError as error:
        raise BadOptions(str(error)) from None


def _require_cluster(address: Address, options: argparse.Namespace) -> None:
    """Refuses a stand-alone node, if the command needs a cluster. The command reports any other trouble."""
    command = COMMANDS[options.command]
    if not command.needs_cluster or not is_stand_alone(trio.run(observe_all, [address])[address]):
        return

    way = HOW_TO_GET_A_CLUSTER
    if command.name in ("down", "restart"):
        way = f"Stop or restart it as you would redis-server: with systemctl, SIGTERM or SHUTDOWN. {way}"
    raise BadOptions(f"{address} is a stand-alone node, and this command needs a cluster. {way}")


def _keep_given_login(options: argparse.Namespace) -> None:
    _given_address(options)
    keep_login()


def _announced(directory: Path) -> Path:
    with suppress(RecordError):  # the command reports that, and names the directory
        existing_record(directory)
        _announce(directory, None)
    return directory.absolute()


def _announce(directory: Path | None, address: Address | None) -> None:
    """Names the target on standard error, because scripts parse the output."""
    inside = f" in {directory.absolute()}" if directory else ""
    at = f" at {address}" if address else ""
    with suppress(OSError):  # a log on a full disk must not prevent the command that frees it
        print(f"{TARGET_MARK}the cluster{inside}{at}", file=sys.stderr)


def _member_to_ask(address: Address, directory: Path) -> Address:
    found = member_to_ask(address, directory.absolute())
    if found != address:
        print(f"grapevine: {address} does not answer, so {found} is asked", file=sys.stderr)
    return found


def _find_directory(options: argparse.Namespace) -> Path | None:
    """The directory of the local cluster at the given address, if there is one."""
    address = _member_to_ask(_given_address(options), options.cluster_directory or DIRECTORY)
    view = trio.run(observe_all, [address], BUSY_TIMEOUT_MS)[address]
    found = cluster_directory(view.pid) if isinstance(view, NodeView) and is_loopback(address.host) else ""
    return Path(found) if found else None
