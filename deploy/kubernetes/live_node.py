"""What a node's pod adds to a change of its parameters: maxmemory and `save` depend on the pod."""

from __future__ import annotations

from collections.abc import Collection

from client.inspection.node_view import parse_view
from client.topology import Address, parse_fields
from client.units import size
from deploy.advice.room import SAME_ROOM, NodeSize
from deploy.kubernetes.live_parameters import HeldBack, PodPart, Wanted
from deploy.kubernetes.memory_limit import MemoryLimit
from deploy.kubernetes.snapshot_room import SnapshotRoom
from deploy.kubernetes.stateful_set import ALLOW_EVICTION, BRIEF_S, StatefulSet
from node.config.parameter_kinds import Value
from node.monitoring.info import render
from node.server import Node


class NodePart(PodPart):
    """Holds back a maxmemory that would evict data, for as long as it would: no grace period runs out."""

    def __init__(self, node: Node, memory: MemoryLimit, room: SnapshotRoom, nodes: StatefulSet) -> None:
        self._node, self._memory, self._room, self._nodes = node, memory, room, nodes

    def note_stated(self, wanted: Wanted) -> None:
        self._nodes.file_maxmemory = wanted.file_maxmemory

    async def value_of(self, name: str, wanted: Wanted) -> Value:
        if name != "maxmemory":
            return wanted.values[name]

        memory_bytes = self._memory.share_of(wanted.percent) if wanted.percent else wanted.values[name]
        assert isinstance(memory_bytes, int)
        shortage = "" if wanted.allows_eviction else self._shortage(memory_bytes)
        if shortage and not (await self._nodes.stated(BRIEF_S)).allows_eviction:
            how = f"kubectl annotate statefulset/{self._nodes.name} {ALLOW_EVICTION}=true"
            if not self._nodes.grace_s:  # it has never been read
                how = f"grapevine config set maxmemory {memory_bytes}"
            raise HeldBack(f"{shortage}. Undo the change, or accept the loss: {how}")
        return memory_bytes

    def follow(self, names: Collection[str], wanted: Wanted) -> None:
        if "maxmemory" in names:
            self._memory.percent = wanted.percent
            taken = self._node.config.without_setting("maxmemory")
            assert isinstance(taken, int)
            self._nodes.note_maxmemory(taken, self._memory.limit_bytes)
        if "save" in names:
            self._room.follow_owner(wanted.values["save"], is_owners="save" in wanted.given)

    def _shortage(self, memory_bytes: int) -> str:
        config = self._node.config
        is_lower = memory_bytes > 0 and not 0 < config.integer("maxmemory") <= memory_bytes
        if not is_lower or config.held("maxmemory").source == "cluster":
            return ""

        view = parse_view(Address("", 0), parse_fields(render(self._node)), None, (), ())
        room_bytes = NodeSize(memory_bytes, view.number("tiering_max_bytes")).room_bytes(view)
        if view.data_bytes <= room_bytes or 0 < SAME_ROOM * view.data_bytes_max <= room_bytes:
            return ""
        return f"{size(view.data_bytes)} do not fit into {size(room_bytes)}"
