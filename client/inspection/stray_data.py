"""Warnings about data in places that the cluster's usual commands do not cover."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from client.inspection.finding import Finding
from client.ports import LOCAL_HOST

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView


def remote_nodes(views: Iterable[NodeView | str]) -> list[Finding]:
    """A warning if nodes on other machines have joined a drop-in of `grapevine up`."""
    local = (each for each in views if not isinstance(each, str) and each.number("grapevine_local_drop_in"))
    hosts = {line.address.host for each in local for line in each.lines}
    if len({LOCAL_HOST if host.startswith("127.") else host for host in hosts}) < 2:
        return []

    return [
        Finding(
            f"this drop-in has nodes on several machines ({', '.join(sorted(hosts))}), but down and restart"
            " cover only the nodes that grapevine up has started",
            "Move to a cluster of grapevine apply (docs/operate/three-machines.md).",
        )
    ]


def stray_data_warnings(views: Sequence[NodeView]) -> list[Finding]:
    """What the members report, each once."""
    findings = remote_nodes(views)
    for info in (view.info for view in views):
        if given_up := info.get("grapevine_given_up_copy"):
            findings.append(
                Finding(
                    f"a shard has gone on without the data of a node that was away, which is in {given_up}",
                    "Load that file into a stand-alone node to fetch its keys, or delete it.",
                )
            )
    return list(dict.fromkeys(findings))
