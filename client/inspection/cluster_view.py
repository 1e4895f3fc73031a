"""Combines the members' views into the topology and the status table of a cluster. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, Self
from urllib.parse import unquote

from client.errors import Obstacle, obstacle_of
from client.inspection.member_health import state_text
from client.inspection.node_view import NodeView, Views
from client.topology import Address, NodeLine
from foundation.slots import numbered

POD_FIELD: Final = "grapevine_pod_name"
ABSENT_FIELD: Final = "grapevine_pods_absent"  # HOST/POD/MACHINE/ZONE of each member that gossip holds dead


@dataclass(frozen=True, slots=True)
class Row:
    """One member as the screen and `--json` show it."""

    node: str
    role: str  # primary, replica, router, or 'unknown' for one that does not answer
    shard: int  # from 1; 0 for none
    slots: str  # '0-5460'; '' for a replica or router
    address: str
    pid: int  # 0 when unknown
    state: str  # 'ok', or what is wrong
    id: str
    memory_bytes: int
    pod: str = ""  # these three are '' if they are not known
    machine: str = ""
    zone: str = ""


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The members that answered one poll, and the topology that the first of them reports."""

    nodes: Mapping[Address, NodeView]

    @classmethod
    def of(cls, views: Views) -> Self:
        return cls({address: view for address, view in views.items() if isinstance(view, NodeView)})

    def lines(self) -> tuple[NodeLine, ...]:
        """CLUSTER NODES; empty if no member answered."""
        return next((each.lines for each in self.nodes.values()), ())

    def primaries(self) -> list[NodeLine]:
        """The members that own slots, ordered by their first slot (member ids are random)."""
        return sorted((line for line in self.lines() if line.slots), key=lambda line: line.first_slot)

    def shards(self) -> list[NodeView]:
        """The views whose figures add up to the whole: of primaries with slots, or of stand-alone nodes."""
        nodes = [each for each in self.nodes.values() if each.role != "router"]
        return [each for each in nodes if not each.cluster or (each.role == "primary" and each.owned)]

    def replicas_of(self, primary_id: str) -> list[NodeLine]:
        return [line for line in self.lines() if line.primary_id == primary_id]


def missing_shards(views: Views) -> str:
    """A sentence that names the primaries whose figures `ClusterView.shards` lacks; '' if it has all."""
    cluster = ClusterView.of(views)
    ready = {each.address: each for each in cluster.nodes.values() if not each.loading}
    ids = {each.id for each in ready.values()}
    taken_over = {first for each in ready.values() for first, _ in each.owned}  # the lines may be older
    missing = [
        each.address
        for each in cluster.primaries()
        if each.id not in ids and each.first_slot not in taken_over
    ]
    if not cluster.lines():
        missing = [address for address in views if address not in ready]
    return f"The keys of {', '.join(map(str, missing))} are out of reach." if missing else ""


def slot_text(ranges: Sequence[tuple[int, int]]) -> str:
    """`0-99 200 300-400`, as CLUSTER NODES words it."""
    return " ".join(str(first) if first == last else f"{first}-{last}" for first, last in ranges)


def parse_slot_text(text: str) -> Iterator[int]:
    """The inverse of `slot_text`."""
    for part in text.split():
        first, _, last = part.partition("-")
        yield from range(int(first), int(last or first) + 1)


def timed_out(view: NodeView | str) -> bool:
    """Whether a member was too slow, as opposed to answering or refusing."""
    return obstacle_of(view) is Obstacle.TIMEOUT


def build_rows(views: Views) -> list[Row]:
    """Rows in the order of shards: each primary, its replicas, then members of no shard.

    Args:
        views: per address what the member said, or why it did not answer.
    """
    answered = [view for view in views.values() if not isinstance(view, str)]
    shard_of, absent = _shards(answered), _absent_places(answered)
    rows = []
    for address, view in views.items():
        if isinstance(view, str):
            line = next((each for one in answered for each in one.lines if each.address == address), None)
            known = line.id if line else ""
            owner = line.primary_id or line.id if line else ""
            kind = "router" if any(address in one.routers for one in answered) else "node"
            # Too slow for us, but the others hear it: it still serves its slots.
            busy = timed_out(view) and not any(
                each.failed for one in answered for each in one.lines if each.id == known
            )
            rows.append(
                Row(
                    f"{kind}-{address.port}",
                    "unknown",
                    shard_of.get(owner, 0),
                    slot_text(line.slots) if line and busy else "",
                    str(address),
                    0,
                    view,
                    known,
                    0,
                    *absent.get(address.host, ()),
                )
            )
            continue
        slots = view.owned if view.role == "primary" else ()
        rows.append(
            Row(
                node=f"{'router' if view.role == 'router' else 'node'}-{address.port}",
                role=view.role,
                shard=shard_of.get(view.primary_id or view.id, 0),
                slots=slot_text(slots),
                address=str(address),
                pid=view.pid,
                state=state_text(view),
                id=view.id,
                memory_bytes=view.memory_bytes,
                pod=view.info.get(POD_FIELD, ""),
                machine=view.info.get("machine", ""),
                zone=view.place.zone,
            )
        )
    if len({address.host for address in views}) > 1:  # a port does not say which machine is meant
        rows = [replace(row, node=row.address) for row in rows]
    order = {"primary": 0, "replica": 1, "unknown": 2, "router": 3}
    return sorted(rows, key=lambda row: (row.shard == 0, row.shard, order[row.role], row.address))


def _absent_places(answered: Sequence[NodeView]) -> dict[str, list[str]]:
    """The pod, machine and zone of dead pods, by their hosts."""
    entries = {entry for view in answered for entry in view.info.get(ABSENT_FIELD, "").split(",") if entry}
    parts = (list(map(unquote, each.split("/"))) for each in sorted(entries))
    return {host: place[:3] for host, *place in parts}


def _shards(answered: Sequence[NodeView]) -> dict[str, int]:
    """The number of each shard by its primary's id.

    The members tell it. Shards that have none get the free numbers in the order of slots.
    """
    lines = {line.id: line for view in answered for line in view.lines if line.slots}
    numbers: dict[str, int] = {}
    for view in answered:
        number, primary_id = view.number("grapevine_shard_number"), view.primary_id or view.id
        if number and primary_id in lines and number not in numbers.values():
            numbers.setdefault(primary_id, number)
    return numbered(sorted(lines, key=lambda each: lines[each].first_slot), numbers)
