"""Deletes the cluster of a file from its hosts, and then from the workstation. It can be repeated."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.node_view import NodeView, observe_all
from deploy.apply.access import access_in
from deploy.apply.cluster_file import read_outline
from deploy.apply.host_files import host_folders, is_node
from deploy.apply.hosts import Hosts, reached
from deploy.apply.installations import on_hosts
from deploy.apply.state import APPLIED_FILE, CA_KEY, FETCHED_WHEEL, SET_ASIDE
from deploy.apply.stop import Installed, installed_on
from deploy.local.access.certificates import is_foreign
from deploy.local.access.tls_files import ca_file, tls_directory
from deploy.machines.directory import ENVIRONMENT_FILE, GOSSIP_KEYS, OWN_NAMES
from node.config.config_file import replace_file

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter


def remove(path: Path, reporter: InteractiveReporter, *, force: bool, dry_run: bool) -> int:
    """`force`: leave out the hosts that ssh cannot reach. Raises Failed or OSError."""
    reporter.progress("looking at the hosts")
    with reached(read_outline(path), locks=not dry_run) as hosts:
        file, folders = hosts.file, host_folders(hosts.file.directory)
        missed = [f"{host}: {error}" for host, error in hosts.obstacles.items() if host in folders]
        if missed and not force:
            raise Failed("\n".join([*missed, "nothing was changed. To leave its files there, add --force"]))
        hosts.require_current()

        installed = trio.run(installed_on, hosts)
        lines = list(_losses(hosts, installed))
        reporter.quiet()
        for each in missed:
            reporter.warn(f"the cluster's data and secrets stay on {each}")
        for line in lines:
            reporter.note(line)
        if dry_run:
            return 0
        if not reporter.goes_on(destroys=True):
            return 1

        reporter.progress("deleting the cluster")
        _, failures = trio.run(
            on_hosts, file, {host: ["remove"] for host in folders if host in hosts.sessions}
        )
        if not failures:
            answering = set(hosts.sessions)
            hosts.erase(answering)
            failures = [f"{host}: {hosts.obstacles[host]}" for host in answering - hosts.sessions.keys()]
        if failures:
            raise Failed("\n".join([*failures, "the cluster is deleted in part: run this again"]))

        reporter.quiet()
        if (targets := path.with_suffix(".targets.json")).exists():
            replace_file(targets, b"[]\n")
        if missed:  # only its secrets can finish the work
            reporter.note(f"kept {file.directory}: run this again when the other hosts answer, or delete it")
        else:
            _clear_directory(file.directory)
            reporter.note(f"deleted the cluster of {path}")
    return 0


def _losses(hosts: Hosts, installed: Sequence[Installed]) -> Iterator[str]:
    directory = hosts.file.directory
    access = access_in(directory)
    assert access is not None
    with access.side().entered():
        seen = trio.run(observe_all, [each.address for each in installed if is_node(each.unit)])
    primaries = [each for each in seen.values() if isinstance(each, NodeView) and each.owned]
    keys = f"{sum(each.keys for each in primaries):,} keys" if primaries else "all keys"

    yield f"this deletes the cluster of {hosts.file.path}, with {keys} and the backups that its nodes hold:"
    for host in dict.fromkeys(each.host for each in installed):
        units = ", ".join(each.unit.removesuffix(".service") for each in installed if each.host == host)
        yield f"  {host}: {units}"
    yield "  on each host: their data in /var/lib/grapevine, their secrets in /etc/grapevine,"
    yield "    /var/lib/grapevine-apply, the unit files, and the installations in /opt that nothing else uses"
    if hosts.obstacles.keys().isdisjoint(host_folders(directory)):
        yield f"  in {directory}: the passwords, the generated keys and the hosts' folders"
        for each in _copies_in(directory):
            yield f"  {each}, which --fetch has set aside"


def _copies_in(directory: Path) -> list[Path]:
    """They have the cluster's secrets too."""
    name = re.compile(rf"{re.escape(SET_ASIDE)}(\.[0-9]+)?")
    return sorted(each for each in directory.glob(f"{SET_ASIDE}*") if name.fullmatch(each.name))


def _clear_directory(directory: Path) -> None:
    """What the user has put there stays: the environment, and a CA of their own."""
    folders = [each.path for each in host_folders(directory).values()]
    authority = [] if is_foreign(ca_file(directory)) else [ca_file(directory), directory / CA_KEY]
    for folder in folders:
        (folder / "units").unlink()  # from here on it is no host's folder
        shutil.rmtree(folder)
    for folder in (*directory.glob(FETCHED_WHEEL), *_copies_in(directory)):
        shutil.rmtree(folder)

    names = (OWN_NAMES | {APPLIED_FILE}) - {ENVIRONMENT_FILE, ".gitignore"}
    for file in (*(directory / name for name in names), *authority, tls_directory(directory) / GOSSIP_KEYS):
        if file.is_file():
            file.unlink()

    with suppress(OSError):  # it has the user's files
        tls_directory(directory).rmdir()
    if [each.name for each in directory.iterdir()] == [".gitignore"]:
        shutil.rmtree(directory)
