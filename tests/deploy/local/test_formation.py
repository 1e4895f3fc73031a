"""deploy/local/formation.py, driven with views as a cluster would give them, up to a whole model cluster."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from client.inspection.node_view import NodeView
from client.topology import Address, NodeLine, SlotRange
from deploy.local.formation import IDLE_MS, REFUSING_MS, RESEND_MS, Command, Formation
from deploy.spec.plan import ClusterPlan

PLAN = ClusterPlan(2, 1, 7000, 6379, Path("/somewhere"))
PORTS = (7000, 7001, 7002, 7003)


def at(port: int) -> Address:
    return Address("127.0.0.1", port)


def member_id(port: int) -> str:
    return f"{port:040x}"


class ModelCluster:
    """What members would say, with the commands that were carried out."""

    def __init__(self) -> None:
        self.answering: set[int] = set()
        self.acquainted = False
        self.founders: set[int] = set()
        self.slots: dict[int, tuple[int, int]] = {}
        self.primary_of: dict[int, int] = {}
        self.link_up = False
        self.loading: set[int] = set()
        self.serving = False
        self.counted = True  # primaries count their replicas as online
        self.writes_refused = ""
        self.voters = 5

    def view(self, port: int) -> NodeView:
        known = [*PORTS, 6379] if self.acquainted else [port]
        primary = self.primary_of.get(port)
        return NodeView(
            address=at(port),
            cluster=True,
            id=member_id(port),
            pid=port,
            role="router" if port == 6379 else "primary" if primary is None else "replica",
            primary_id="" if primary is None else member_id(primary),
            serving=self.serving,
            slots_failing=0,
            loading=port in self.loading,
            link_up=primary is None or self.link_up,
            replicas_online=list(self.primary_of.values()).count(port)
            if self.link_up and self.counted
            else 0,
            memory_bytes=0,
            uptime_s=0,
            version="0.1.0",
            routers=(),
            writes_refused=self.writes_refused if primary is None else "",
            voters=self.voters,
            lines=tuple(
                NodeLine(
                    member_id(each),
                    at(each),
                    frozenset(),
                    "",
                    "connected",
                    (self.slots[each],) if each in self.slots else (),
                )
                for each in known
            ),
            ranges=tuple(
                SlotRange(first, last, at(owner), ()) for owner, (first, last) in sorted(self.slots.items())
            ),
        )

    def views(self) -> dict[int, NodeView]:
        return {port: self.view(port) for port in self.answering}

    def carry_out(self, command: Command) -> None:
        match command.words:
            case ("CLUSTER", "ADDSHARD"):
                self.founders.add(command.port)
            case ("CLUSTER", "ASSIGNSLOTS", *words):
                for owner, first, last in zip(words[::3], words[1::3], words[2::3], strict=True):
                    assert int(owner, 16) in self.founders
                    assert int(owner, 16) not in self.slots, "slots were handed out twice"
                    self.slots[int(owner, 16)] = (int(first), int(last))
            case ("CLUSTER", "REPLICATE", primary_id):
                primary = int(primary_id, 16)
                assert primary in self.slots, "a node was told to follow one without slots"
                self.primary_of[command.port] = primary
            case _:
                pytest.fail(f"not a command for a formation: {command}")


def grown() -> ModelCluster:
    """A cluster that serves."""
    cluster = ModelCluster()
    cluster.answering = {*PORTS, 6379}
    cluster.acquainted = cluster.link_up = cluster.serving = True
    cluster.slots = {7000: (0, 8191), 7001: (8192, 16383)}
    cluster.primary_of = {7002: 7000, 7003: 7001}
    return cluster


def test_the_votes_begin_when_all_have_joined_the_first_node() -> None:
    cluster = ModelCluster()
    cluster.answering, cluster.acquainted = {*PORTS, 6379}, True
    views = cluster.views()

    def knowing(port: int, *known: int) -> dict[int, NodeView]:
        lines = tuple(line for line in views[port].lines if line.address.port in known)
        return views | {port: replace(views[port], lines=lines)}

    assert Formation(PLAN, assign=True).next(knowing(7001, 7000, 7001), 0).commands
    assert not Formation(PLAN, assign=True).next(knowing(7001, 7001, 7002), 0).commands
    assert not Formation(PLAN, assign=True).next(knowing(7000, 7000, 7001, 7002), 0).commands


def test_a_first_start_goes_step_by_step_to_ready() -> None:
    cluster, formation = ModelCluster(), Formation(PLAN, assign=True)
    silent = formation.next(cluster.views(), 0)
    assert silent.waiting_for == "node-7000, node-7001, node-7002 and 2 more to answer"
    cluster.answering = {*PORTS, 6379}
    assert "to meet the others" in formation.next(cluster.views(), 10).waiting_for
    cluster.acquainted = True

    step = formation.next(cluster.views(), 20)
    assert step.commands == (
        Command(7000, ("CLUSTER", "ADDSHARD")),
        Command(7001, ("CLUSTER", "ADDSHARD")),
        Command(
            7000, ("CLUSTER", "ASSIGNSLOTS", member_id(7000), "0", "8191", member_id(7001), "8192", "16383")
        ),
    )
    for command in step.commands:
        cluster.carry_out(command)

    step = formation.next(cluster.views(), 30)
    assert step.commands == (
        Command(7002, ("CLUSTER", "REPLICATE", member_id(7000))),
        Command(7003, ("CLUSTER", "REPLICATE", member_id(7001))),
    )
    for command in step.commands:
        cluster.carry_out(command)

    assert formation.next(cluster.views(), 40).waiting_for == "node-7002, node-7003 to be in sync"
    cluster.link_up = True
    assert formation.next(cluster.views(), 50).waiting_for == "node-7000 to serve"
    cluster.serving = True
    step = formation.next(cluster.views(), 60)
    assert step.ready
    assert step.commands == ()


def test_a_command_without_effect_is_sent_again_but_not_at_once() -> None:
    cluster, formation = ModelCluster(), Formation(PLAN, assign=True)
    cluster.answering = {*PORTS, 6379}
    cluster.acquainted = True
    sent = formation.next(cluster.views(), 1_000).commands
    assert len(sent) == 3
    assert formation.next(cluster.views(), 1_000 + RESEND_MS - 1).commands == ()
    assert formation.next(cluster.views(), 1_000 + RESEND_MS).commands == sent


def test_only_what_is_missing_is_handed_out_after_a_launcher_that_died_half_way() -> None:
    cluster = grown()
    del cluster.slots[7001]
    del cluster.primary_of[7003]
    step = Formation(PLAN, assign=True).next(cluster.views(), 0)
    assert step.commands == (
        Command(7001, ("CLUSTER", "ADDSHARD")),
        Command(7000, ("CLUSTER", "ASSIGNSLOTS", member_id(7001), "8192", "16383")),
    )


def test_a_member_that_lost_its_state_becomes_a_replica_where_one_is_missing() -> None:
    cluster, formation = grown(), Formation(PLAN, assign=False)
    cluster.slots = {7002: (0, 8191), 7001: (8192, 16383)}
    cluster.primary_of = {7003: 7001}  # 7000 was a primary, and 7002 took over
    for now_ms in (0, IDLE_MS - 1):
        assert formation.next(cluster.views(), now_ms).commands == (), "it may still find its old part"
    (command,) = formation.next(cluster.views(), IDLE_MS).commands
    assert command == Command(7000, ("CLUSTER", "REPLICATE", member_id(7002)))
    cluster.carry_out(command)
    assert formation.next(cluster.views(), IDLE_MS + 10).ready


def test_replicas_of_a_primary_that_lost_its_state_take_over() -> None:
    """The new member has the address of the old one, under which the slots are still listed."""
    cluster, formation = grown(), Formation(PLAN, assign=False, empty=True)

    def poll(now_ms: int) -> tuple[Command, ...]:
        views = cluster.views()
        if cluster.primary_of.get(7002) == 7000:
            views[7000] = replace(views[7000], id="f" * 40)
            known = NodeLine("f" * 40, at(7000), frozenset(), "", "connected", ())
            views = {port: replace(view, lines=(*view.lines, known)) for port, view in views.items()}
        return formation.next(views, now_ms).commands

    assert poll(0) == ()
    assert poll(IDLE_MS) == (Command(7002, ("CLUSTER", "FAILOVER", "TAKEOVER")),)
    assert poll(IDLE_MS + 10) == ()
    cluster.slots = {7002: (0, 8191), 7001: (8192, 16383)}
    cluster.primary_of = {7003: 7001}
    assert poll(2 * IDLE_MS) == (Command(7000, ("CLUSTER", "REPLICATE", member_id(7002))),)


def test_the_first_node_is_introduced_when_the_others_met_without_it() -> None:
    """They join through it, and who has met somebody looks for nobody else."""
    cluster, formation = grown(), Formation(PLAN, assign=False)
    views = cluster.views()
    former = {port: replace(view, lines=view.lines[1:]) for port, view in views.items()}
    former[7000] = replace(views[7000], lines=views[7000].lines[:1])
    step = formation.next(former, 0)
    assert step.commands == (Command(7000, ("CLUSTER", "MEET", "127.0.0.1", "7001")),)
    assert "to meet the others" in step.waiting_for
    assert formation.next(former, RESEND_MS - 1).commands == ()
    assert formation.next(former, RESEND_MS).commands == step.commands
    assert formation.next(views, RESEND_MS + 1).ready


def test_no_role_is_assigned_while_a_shard_is_missing() -> None:
    """Who has no part may be what is left of it."""
    cluster, formation = grown(), Formation(PLAN, assign=False)
    del cluster.slots[7001], cluster.primary_of[7003]
    assert all(formation.next(cluster.views(), now_ms).commands == () for now_ms in range(0, 60_000, 100))


def test_a_formed_cluster_gets_no_formation_commands() -> None:
    cluster = grown()
    # after a failover 7002 is the primary of what was 7000's
    cluster.slots = {7002: (0, 8191), 7001: (8192, 16383)}
    cluster.primary_of = {7000: 7002, 7003: 7001}
    assert Formation(PLAN, assign=False).next(cluster.views(), 0).ready
    cluster.slots.pop(7001)
    step = Formation(PLAN, assign=False).next(cluster.views(), 0)
    assert step.commands == ()
    assert not step.ready


@pytest.mark.parametrize(
    ("harm", "waiting_for"),
    [
        (lambda cluster: cluster.answering.discard(6379), "router-6379 to answer"),
        (lambda cluster: cluster.loading.add(7001), "node-7001 to load data"),
        (lambda cluster: cluster.slots.pop(7000), "node-7000 to learn the slot map"),
        (lambda cluster: setattr(cluster, "link_up", False), "node-7002, node-7003 to be in sync"),
        (lambda cluster: cluster.primary_of.pop(7003), "node-7003 to get a role"),
        (
            lambda cluster: setattr(cluster, "counted", False),
            "2 of 2 replicas to be counted in sync by their primary",
        ),
        (lambda cluster: setattr(cluster, "serving", False), "node-7000 to serve"),
        (
            lambda cluster: setattr(cluster, "writes_refused", "NOREPLICAS x"),
            "node-7000 to accept writes (NOREPLICAS x)",
        ),
        (lambda cluster: setattr(cluster, "voters", 1), "3 members to vote, so that one may fail"),
    ],
)
def test_a_restarted_cluster_is_not_ready_while_anything_is_missing(
    harm: Callable[[ModelCluster], object], waiting_for: str
) -> None:
    cluster = grown()
    assert Formation(PLAN, assign=False).next(cluster.views(), 0).ready
    harm(cluster)
    assert Formation(PLAN, assign=False).next(cluster.views(), 0).waiting_for == waiting_for


def test_a_cluster_that_goes_on_refusing_writes_starts_so_that_it_can_be_corrected() -> None:
    cluster, formation = grown(), Formation(PLAN, assign=False)
    cluster.writes_refused = "NOREPLICAS x"
    assert not formation.next(cluster.views(), 7).ready
    assert formation.next(cluster.views(), 7 + REFUSING_MS).ready
    assert formation.odd_ones(cluster.views())[0] == "node-7000 refuses writes: NOREPLICAS x"


def test_a_shard_that_an_interrupted_scaling_has_left_without_slots_stays() -> None:
    cluster, formation = grown(), Formation(PLAN, assign=False)
    cluster.slots = {7000: (0, 16383)}
    for now_ms in (0, IDLE_MS):
        step = formation.next(cluster.views(), now_ms)
        assert (step.commands, step.ready) == ((), True)
    (note,) = formation.odd_ones(cluster.views())
    assert "on 1 of 2 shards" in note


def test_a_member_that_knows_too_few_others_holds_everything_up() -> None:
    views = grown().views()
    views[7003] = replace(views[7003], lines=views[7003].lines[:2])
    assert Formation(PLAN, assign=False).next(views, 0).waiting_for == "node-7003 to meet the others"
