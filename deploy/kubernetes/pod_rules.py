"""What a node's pod does about the wanted shape (gossip/shape.py). No I/O.

The ConfigMap states the shape. The number of pods only says which pods leave: a StatefulSet always removes
those with the highest ordinals. Six pods can be two shards or three, so their number states nothing, unless
the ConfigMap itself leaves the shards to `kubectl scale`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from deploy.advice.room import NodeSize
from gossip.shape import Shape, Wish, configured, filling, sparing, wanting
from gossip.topology import Topology
from gossip.votes import Plain
from node.slots.shape_planner import due

Change = Callable[[Plain], Plain]


@dataclass(frozen=True, slots=True)
class Stated:
    """What the Kubernetes objects say now; None for what cannot be read.

    Attributes:
        pods: `replicas` of the StatefulSet.
        shape: SHARDS and REPLICAS of its ConfigMap.
        scales_by_pod_count: the manifests ask for as many shards as the pods can form.
        smaller_size: that of a new pod, if it has shrunk since this one started.
        allows_eviction: the StatefulSet's annotation accepts a step that does not fit.
    """

    pods: int | None = None
    shape: Shape | None = None
    scales_by_pod_count: bool = False
    smaller_size: NodeSize | None = None
    allows_eviction: bool = False


@dataclass(frozen=True, slots=True)
class PodRules:
    """The decisions of one pod, as changes of the shape register.

    Attributes:
        ordinal: the number in the pod's name; -1 if it has none.
        started_with: the shape in its arguments, which is the ConfigMap's at that time.
    """

    member_id: str
    ordinal: int
    started_with: Shape

    def on_start(self, stated: Stated, topology: Topology) -> Change:
        """Adopts a changed shape. A new pod also brings back one that `grapevine scale` has reduced."""
        shape = stated.shape or self.started_with
        is_new = not topology.members[self.member_id].shard_id

        def change(data: Plain) -> Plain:
            data = self.on_stated(shape, topology)(data)
            if (wish := Wish.from_data(data)) is None or self.ordinal < wish.shape.nodes:
                return data
            if stated.scales_by_pod_count and stated.pods and self.ordinal < stated.pods:
                return filling(stated.pods)(data)
            is_wanted = is_new and self.ordinal < shape.nodes and self.member_id not in wish.spare
            return wanting(shape)(data) if is_wanted else data

        return change

    def on_stated(self, shape: Shape, topology: Topology) -> Change:
        """Adopts the ConfigMap's shape, unless another pod has done so."""
        return configured(shape, len({shard_id for _, _, shard_id in topology.ranges()}))

    def on_topology(self, topology: Topology) -> Change | None:
        """Marks this node as spare while the shape has no role for it."""
        if (wish := topology.wish) is None or self.ordinal < 0:
            return None
        is_beyond = self.ordinal >= wish.shape.nodes
        if is_beyond == (self.member_id in wish.spare):
            return None
        return sparing(self.member_id, topology.members, spare=is_beyond)

    def is_removed(self, stated: Stated, topology: Topology) -> bool:
        """Whether this terminating pod goes for good. With no pods at all, the whole cluster only stops."""
        if topology.wish is None:
            return False
        return 0 < (topology.wish.shape.nodes if stated.pods is None else stated.pods) <= self.ordinal

    def on_removal(self, stated: Stated, topology: Topology) -> Change:
        """Marks this node as spare, in one decision with the shape that has no need of it."""

        def change(data: Plain) -> Plain:
            if stated.shape is not None:
                data = self.on_stated(stated.shape, topology)(data)
            if stated.scales_by_pod_count and stated.pods:
                data = filling(stated.pods)(data)
            return sparing(self.member_id, topology.members)(data)

        return change

    def why_needed(self, topology: Topology) -> str:
        """Describes what still depends on this member; '' for nothing. It does not wait for missing nodes."""
        if topology.wish is None:
            return ""
        step = due(topology, topology.wish)
        if step.successors or step.parts or step.moves or step.waiting_for:
            return str(step)
        return "it is a voter" if self.member_id in topology.voters else ""
