"""Runs installed.sh on many hosts at once."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from deploy.apply.cluster_file import ClusterFile
from deploy.apply.ssh import SSH_AT_ONCE, Ssh

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

# The states of a unit without a process.
DOWN: Final = "down"
NOT_RUNNING: Final = frozenset({DOWN, "stopped"})


async def on_hosts(
    file: ClusterFile, words: Mapping[str, Sequence[str]]
) -> tuple[dict[str, list[str]], list[str]]:
    """Gives each host its words. Returns the output by host, and a line for each failure."""
    ssh = Ssh(file.ssh_user, file.variables)
    turns = trio.CapacityLimiter(SSH_AT_ONCE)
    outputs: dict[str, list[str]] = {}
    failures: list[str] = []

    async def run(host: str) -> None:
        try:
            async with turns:
                outputs[host] = await ssh.run(file.directory / host, "installed.sh", *words[host])
        except Failed as error:
            failures.append(f"{host}: {error}")

    async with trio.open_nursery() as nursery:
        for host in words:
            nursery.start_soon(run, host)
    return outputs, sorted(failures)


async def prune(file: ClusterFile, reached: Collection[str], reporter: InteractiveReporter) -> None:
    """Deletes the wheels' installations that no process and no unit uses any more."""
    _, failures = await on_hosts(file, {host: ["prune"] for host in file.layout.hosts if host in reached})
    for each in failures:
        reporter.warn(f"old installations stay in /opt on {each}")
