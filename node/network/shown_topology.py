"""The topology as a source of the fields that INFO keeps (node/engine/reports/kept.pyx)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.engine.reports.kept import keep_until_changed

if TYPE_CHECKING:
    from gossip.membership import Membership
    from gossip.topology import Topology


def shown_topology(service: Membership) -> Topology:
    """The newest topology. The caller's fields hold until there may be another."""
    topology = service.topology  # first, because this may build it
    keep_until_changed(service, service.core, service.core.detector)
    return topology
