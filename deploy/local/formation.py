"""Decides the next commands that form a cluster from its processes, and whether it is ready. No I/O.

The launcher polls all processes and passes in their views. The result depends on those views and not on
earlier steps, so a lost or premature command is sent again, and a new launcher can resume after a crash.

A first start passes through these conditions, each for all processes:

    answering -> joined -> slots assigned -> replicas following -> acquainted, serving and in sync

After that the cluster is *formed*, and later starts only wait: the nodes' state files hold their roles, which
differ from the plan after a failover. A node that stays without a role has lost its state file. It becomes a
replica of the shard with the fewest copies, and one of its former replicas takes over.

The cluster says who belongs to it, and the plan does not. A process that was removed, or a node that the
wanted shape has no use for, is left as it is and named. So is a primary that goes on refusing writes: the
cause may be a setting, which only a running cluster can take back.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from client.inspection.member_health import is_left_out
from client.inspection.node_view import NodeView
from client.text import some
from deploy.spec.plan import ClusterPlan, ProcessPlan
from foundation.slots import SLOT_COUNT

# A command is not resent before its effect can be visible. A vote takes tens of milliseconds.
RESEND_MS: Final = 1_000
VOTERS_MIN: Final = 3  # a new cluster has one voter, whose failure would stop all decisions
IDLE_MS: Final = 3_000  # by then, a member of a formed cluster has resumed its old role
REFUSING_MS: Final = 5_000  # by then, a primary whose replicas are in sync takes writes, if it ever will


@dataclass(frozen=True, slots=True)
class Command:
    """A command for the node on `port` of this machine."""

    port: int
    words: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class FormationStep:
    """The commands to send now, and what we are waiting for ('' when the cluster is ready)."""

    commands: tuple[Command, ...]
    waiting_for: str

    @property
    def ready(self) -> bool:
        return not self.waiting_for


class Formation:
    """Decides the commands that turn the processes of `plan` into a serving cluster.

    Args:
        assign: assign slots and replicas as planned; False if the cluster was formed before.
        empty: all processes were started just now, so none holds data in memory.
    """

    def __init__(self, plan: ClusterPlan, *, assign: bool, empty: bool = False) -> None:
        self._plan = plan
        self._empty = empty
        self._assign = assign
        self._processes = list(plan.processes())  # without those that the cluster has removed
        self._nodes = list(plan.nodes())  # the nodes among those
        self._sent_ms: dict[Command, int] = {}  # when each command was last sent
        self._idle_since_ms: dict[int, int] = {}  # by port: since when it lacks a role or a primary
        self._refusing_since_ms: int | None = None  # when the cluster first served without being healthy

    def next(self, views: Mapping[int, NodeView], now_ms: int) -> FormationStep:
        """Decides the next step from one poll of the processes.

        Args:
            views: by port; a process that does not answer is missing.
            now_ms: a monotonic time.
        """
        plan = self._plan
        silent = [each.name for each in plan.processes() if each.port not in views]
        if silent:
            return FormationStep((), f"{some(silent)} to answer")
        if not plan.has_members:  # memcached nodes are independent
            return FormationStep((), "")

        if not self._assign and not all(views[each.port].removed for each in plan.nodes()):
            views = {port: view for port, view in views.items() if not view.removed}
            self._processes = [each for each in plan.processes() if each.port in views]
            self._nodes = [each for each in self._processes if each.kind == "node"]
        loading = [each.name for each in self._nodes if views[each.port].loading]
        if loading and not self._assign:
            return FormationStep((), f"{some(loading)} to load data")

        # In a large cluster the members take many seconds to hear of each other. The votes run meanwhile.
        may_assign = self._assign and self._have_joined(views)
        if may_assign and (step := self._assignment(views, now_ms)):
            return step

        ids = {views[each.port].id for each in self._nodes}
        lonely = [each.name for each in self._processes if not ids <= views[each.port].known_ids]
        if lonely:
            return FormationStep(self._introduction(views, now_ms), f"{some(lonely)} to meet the others")
        if self._assign:
            return FormationStep((), self._unready(views, now_ms))
        return FormationStep(self._replacement(views, now_ms), self._unready(views, now_ms))

    def odd_ones(self, views: Mapping[int, NodeView]) -> list[str]:
        """A sentence about the processes that run without a part in the ready cluster."""
        removed = [each.name for each in self._plan.processes() if each not in self._processes]
        spare = [each.name for each in self._nodes if each.port in self._without_role(views)]
        scale = f"grapevine scale --dir {self._plan.directory} stops such nodes"
        return [
            *[f"{some(removed)}: removed from the cluster. CLUSTER MEET brings it back, and {scale}"]
            * bool(removed),
            *[f"{some(spare)}: without a role in the cluster's topology. {scale}"] * bool(spare),
            *self._unfinished_scaling(views),
            *(f"{name} refuses writes: {why}" for name, why in self._refusing(views)),
        ]

    def _unfinished_scaling(self, views: Mapping[int, NodeView]) -> list[str]:
        """A sentence if the plan has more shards than the cluster, which has no wanted shape to go by."""
        shards = sum(bool(view.owned) for view in views.values())
        plan = self._plan
        if not 0 < shards < plan.shards or any(view.shape for view in views.values()):
            return []
        finish = f"grapevine scale --dir {plan.directory} --shards N"
        return [f"the slots are on {shards} of {plan.shards} shards. To finish a scaling, run {finish}"]

    def _have_joined(self, views: Mapping[int, NodeView]) -> bool:
        """Whether all nodes are in the first one's cluster, and it lists them."""
        first_node = views[self._plan.node_ports[0]]
        listed = first_node.known_ids
        nodes = [views[each.port] for each in self._nodes]
        return all(view.id in listed and first_node.id in view.known_ids for view in nodes)

    def _introduction(self, views: Mapping[int, NodeView], now_ms: int) -> tuple[Command, ...]:
        """Reintroduces the seed node if it lost its state file and the others have formed without it."""
        seed = self._plan.seed or self._plan.node_ports[0]
        met = next((each.port for each in self._nodes if len(views[each.port].known_ids) > 1), None)
        if seed not in views or len(views[seed].known_ids) > 1 or met is None:
            return ()
        host, port = self._plan.address_of(met)
        return self._fresh([Command(seed, ("CLUSTER", "MEET", host, str(port)))], now_ms)

    def _assignment(self, views: Mapping[int, NodeView], now_ms: int) -> FormationStep | None:
        """Commands for nodes that have no role yet; None when all have one."""
        due: list[Command] = []
        waiting: list[str] = []
        slot_map: list[str] = []  # one proposal for all slots: separate ones would contend
        first_node = views[self._plan.node_ports[0]]

        for process in self._plan.nodes():
            view = views[process.port]
            primary = views[self._plan.node_ports[process.shard]]
            if process.primary:
                first, last = self._plan.slot_range(process.shard)
                if not view.owned and not _served(first_node, first, last):
                    due.append(Command(process.port, ("CLUSTER", "ADDSHARD")))
                    slot_map += [view.id, str(first), str(last)]
                    waiting.append(f"{process.name} to own slots {first}-{last}")
            elif view.role == "primary" and not view.owned:
                # A node can replicate a primary only after it has learned that the primary owns slots.
                if view.slots_of(primary.id):
                    due.append(Command(process.port, ("CLUSTER", "REPLICATE", primary.id)))
                waiting.append(f"{process.name} to follow node-{self._plan.node_ports[process.shard]}")

        if slot_map:
            due.append(Command(self._plan.node_ports[0], ("CLUSTER", "ASSIGNSLOTS", *slot_map)))
        if not waiting:
            return None
        return FormationStep(self._fresh(due, now_ms), some(waiting))

    def _fresh(self, due: Sequence[Command], now_ms: int) -> tuple[Command, ...]:
        """The commands that were not sent within the last RESEND_MS."""
        fresh = [each for each in due if now_ms - self._sent_ms.get(each, -RESEND_MS) >= RESEND_MS]
        self._sent_ms.update(dict.fromkeys(fresh, now_ms))
        return tuple(fresh)

    def _replacement(self, views: Mapping[int, NodeView], now_ms: int) -> tuple[Command, ...]:
        """Gives a role to one member that has had none for IDLE_MS. The next poll handles the next one."""
        idle = self._idle(views)
        orphans = self._orphans(views)
        self._idle_since_ms = {port: self._idle_since_ms.get(port, now_ms) for port in [*orphans, *idle]}

        leaders = [view for view in views.values() if view.owned]
        led = sum(last - first + 1 for view in leaders for first, last in view.owned)
        due = [port for port, since_ms in self._idle_since_ms.items() if now_ms - since_ms >= IDLE_MS]
        if due and due[0] in orphans:
            return self._fresh([Command(due[0], ("CLUSTER", "FAILOVER", "TAKEOVER"))], now_ms)
        if not due or led < SLOT_COUNT:
            return ()

        followers = Counter(view.primary_id for view in views.values())
        poorest = min(leaders, key=lambda view: (followers[view.id], view.address))
        return self._fresh([Command(due[0], ("CLUSTER", "REPLICATE", poorest.id))], now_ms)

    def _orphans(self, views: Mapping[int, NodeView]) -> list[int]:
        """Replicas whose primary's id no longer exists, because that process lost its state file.

        If all started empty, waiting is pointless. Otherwise a replica may have data, and then campaigns by
        itself.
        """
        if not self._empty:
            return []
        ids = {view.id for view in views.values()}
        followed = {each.port: views[each.port].primary_id for each in self._nodes}
        return [port for port, primary_id in followed.items() if primary_id and primary_id not in ids]

    def _idle(self, views: Mapping[int, NodeView]) -> list[int]:
        """The nodes that lack a role, unless the cluster's wanted shape is complete without them."""
        idle = self._without_role(views)
        shape = next((view.shape for view in views.values() if view.shape is not None), None)
        busy_count = len(self._nodes) - len(idle)
        is_complete = shape is not None and busy_count >= shape.shards * (1 + shape.replicas)
        return [] if is_complete else idle

    def _without_role(self, views: Mapping[int, NodeView]) -> list[int]:
        """Nodes in no shard. An interrupted scaling can leave a shard that has replicas and no slots."""
        followed = {view.primary_id for view in views.values()}
        return [
            each.port
            for each in self._nodes
            if views[each.port].role != "replica"
            and not views[each.port].owned
            and views[each.port].id not in followed
        ]

    def _refusing(self, views: Mapping[int, NodeView]) -> list[tuple[str, str]]:
        """The name and the error of each primary that refuses writes."""
        primaries = [each for each in self._nodes if views[each.port].owned]
        return [(each.name, why) for each in primaries if (why := views[each.port].writes_refused)]

    def _unhealthy(self, views: Mapping[int, NodeView]) -> list[str]:
        """What a cluster that serves still lacks to be healthy. One that has run before may never get it."""
        infos = {view.id: view.info for view in views.values()}
        awaited = [f"{name} to accept writes ({why})" for name, why in self._refusing(views)]
        for each in self._nodes:
            view = views[each.port]
            if view.role == "replica" and is_left_out(view.id, infos.get(view.primary_id, view.info)):
                awaited.append(f"{each.name} to enter the in-sync set")
        return awaited

    def _unready(self, views: Mapping[int, NodeView], now_ms: int) -> str:
        """What we still wait for; '' when all slots are served and every replica is in sync."""
        for process in self._processes:
            if not views[process.port].covers_all_slots:
                return f"{process.name} to learn the slot map"

        replicas = [each for each in self._nodes if views[each.port].role == "replica"]
        behind = [each.name for each in replicas if not views[each.port].link_up or views[each.port].loading]
        if behind:
            return f"{some(behind)} to be in sync"

        idle = self._idle(views)
        if idle:
            return f"{some([each.name for each in self._nodes if each.port in idle])} to get a role"

        online = sum(views[each.port].replicas_online for each in self._nodes)
        if online < len(replicas):
            return (
                f"{len(replicas) - online} of {len(replicas)} replicas to be counted in sync by their primary"
            )

        for process in self._processes:
            if not views[process.port].serving:
                return f"{process.name} to serve"

        for awaited in self._unhealthy(views):
            if self._refusing_since_ms is None:
                self._refusing_since_ms = now_ms
            if self._assign or now_ms - self._refusing_since_ms < REFUSING_MS:
                return awaited

        voters = [views[each.port].voters for each in self._processes]
        able_count = sum(not self._plan.is_further_router(each) for each in self._processes)
        if able_count >= VOTERS_MIN and 0 < min(voters) < VOTERS_MIN:
            return f"{VOTERS_MIN} members to vote, so that one may fail"
        return ""


def _served(view: NodeView, first: int, last: int) -> bool:
    """Whether any of these slots has an owner already."""
    return any(each.first <= last and first <= each.last for each in view.ranges)


def planned_role(process: ProcessPlan) -> str:
    return "router" if process.kind == "router" else "primary" if process.primary else "replica"
