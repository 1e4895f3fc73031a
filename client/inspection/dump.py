"""Warnings about a drop-in's dump, which its owner's backup job may copy."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from client.inspection.finding import Finding
from client.ports import LOCAL_HOST

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView


def abandoned_dump(redis_path: str, path: str) -> Finding:
    """The warning that Redis's dump is at `redis_path`, and the drop-in's at `path`."""
    return Finding(
        f"{redis_path} no longer changes, so a backup job that copies it gets old data",
        f"Start with --keep-dump-path, or let the job copy {path} and move the old file away.",
    )


def remote_nodes(views: Iterable[NodeView | str]) -> list[Finding]:
    """A warning if nodes on other machines have joined a drop-in of `grapevine up`."""
    routers = (each for each in views if not isinstance(each, str) and "grapevine_dump_path" in each.info)
    hosts = {line.address.host for each in routers for line in each.lines}
    if len({LOCAL_HOST if host.startswith("127.") else host for host in hosts}) < 2:
        return []

    return [
        Finding(
            f"this drop-in has nodes on several machines ({', '.join(sorted(hosts))}), but its dump, down and"
            " restart cover only the nodes that grapevine up has started",
            "While a remote node is a primary, the dump does not follow its writes. Use grapevine backup, and"
            " move to a cluster of grapevine apply (docs/operate/three-machines.md).",
        )
    ]


def dump_warnings(views: Sequence[NodeView]) -> list[Finding]:
    """What the members report, each once."""
    findings = remote_nodes(views)
    for info in (view.info for view in views):
        if failure := info.get("grapevine_dump_failure"):
            findings.append(
                Finding(f"the dump for Redis is outdated or missing: {failure}", "Mend that, and send SAVE.")
            )
        if redis_path := info.get("grapevine_abandoned_dump"):
            findings.append(abandoned_dump(redis_path, info["grapevine_dump_path"]))
        if given_up := info.get("grapevine_given_up_copy"):
            findings.append(
                Finding(
                    f"a shard has gone on without the data of a node that was away, which is in {given_up}",
                    "Load that file into a stand-alone node to fetch its keys, or delete it.",
                )
            )
        if kept := info.get("grapevine_kept_copies"):
            findings.append(
                Finding(
                    f"earlier copies of the data take disk space: {kept}",
                    "Delete those that you do not need.",
                )
            )
    return list(dict.fromkeys(findings))
