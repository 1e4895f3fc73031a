"""Slots and keys on their way while the shard that gets them fails over."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from chaos.sim.process import Process
from chaos.sim.resharding import Resharding
from client.resp import encode_command
from foundation.slots import SLOT_COUNT
from gossip.register import RegisterError
from gossip.shape import SHAPE_REGISTER, Shape, sparing, wanting
from node.cluster import manual_failover
from node.engine.requests.reply import CommandError
from node.engine.requests.session import Session
from node.slots.slot_export import SlotExport, slots_in
from node.snapshots.slot_marks import IMPORTING, MIGRATING, STABLE
from tests.chaos.sim.scenes import process_of

pytestmark = pytest.mark.slow

POLL_INTERVAL_MS = 20


class Scene:
    """Three shards with a replica each, which work."""

    def __init__(self, seed: int, *, reshaping: bool = False, durability: str = "quorum") -> None:
        self.events = Events(str(seed))
        self.cluster = Cluster(
            self.events,
            Network(self.events, Weather()),
            nodes=6,
            shards=3,
            voters=5,
            durability=durability,
            moving=True,
            reshaping=reshaping,
        )
        self.until(lambda: not self.cluster.trouble())
        self.until(
            lambda: all(len(self.leader(f"s{n}").node.cluster.election.shard.in_sync) == 2 for n in range(3))
        )

    def until(self, seen: Callable[[], bool], within_ms: int = 10_000) -> None:
        end_ms = self.events.now_ms + within_ms
        while not seen():
            assert self.events.now_ms < end_ms, self.cluster.trouble()
            self.events.run_until(self.events.now_ms + POLL_INTERVAL_MS)

    def leader(self, shard: str) -> Process:
        machine = self.cluster.primary_of(shard)
        assert machine is not None
        return process_of(machine)

    def leads(self, shard: str) -> bool:
        machine = self.cluster.primary_of(shard)
        return machine is not None and machine.process is not None and machine.process.serves(shard)

    def say(self, process: Process, *words: bytes) -> bytes:
        """What a client hears there at once."""
        process.node.update_time()
        reply = Session(process.node.engine, address="client").feed(encode_command(*words))
        process.settle()
        return reply


def holders(cluster: Cluster, key: bytes) -> list[str]:
    """Who leads a shard and has that key in sight."""
    return [
        each.life
        for each in cluster.processes()
        if each.leadership is not None and each.node.engine.keyspace.exists(0, key)
    ]


@pytest.mark.extended
@pytest.mark.parametrize("mark", ["open", "called off"])
@pytest.mark.parametrize("seed", range(2))
def test_keys_that_come_by_hand_to_a_shard_that_ends_outlive_its_primary(seed: int, mark: str) -> None:
    """It has no slots any more and is about to give its nodes away; nobody else has these keys."""
    scene = Scene(seed, reshaping=True)
    cluster, events = scene.cluster, scene.events
    key = next(key for key in cluster.keys if key.shard == "s0")
    giver = scene.leader("s0")
    assert scene.say(giver, b"SET", key.name, b"v") in (b"+OK\r\n", b"")
    giver.ask(SHAPE_REGISTER, wanting(Shape(2, 2)))
    emptied: list[Process] = []

    def is_empty() -> bool:
        topology = giver.topology
        emptied[:] = [
            each
            for each in cluster.processes()
            if each.leadership is not None and not topology.ranges_of(each.leadership[0])
        ]
        return bool(emptied)

    scene.until(is_empty, 30_000)
    (taker,) = emptied
    assert taker.leadership is not None
    shard = taker.leadership[0]
    owner = scene.leader(giver.topology.slot_owner(key.slot))
    moved: list[bool] = []

    async def move_keys() -> None:
        taker.node.cluster.manual_moves.mark(IMPORTING, key.slot, owner.id)
        owner.node.cluster.manual_moves.mark(MIGRATING, key.slot, taker.id)
        await Resharding(cluster, Random(seed))._move_keys(owner, owner, taker, key.slot)
        moved.append(True)

    owner.node.jobs.start_own(move_keys)
    scene.until(lambda: bool(moved))
    assert holders(cluster, key.name) == [taker.life]
    if mark == "called off":
        for process in (owner, taker):
            process.node.cluster.manual_moves.mark(STABLE, key.slot)
            process.settle()
        events.run_until(events.now_ms + 1_000)
    cluster.kill(taker.machine)
    scene.until(lambda: scene.leads(shard))
    events.run_until(events.now_ms + 5_000)
    assert holders(cluster, key.name) == [scene.leader(shard).life]
    cluster.restart(taker.machine, lose_disk=False)
    Resharding(cluster, Random(seed)).mend()
    scene.until(lambda: not cluster.trouble(), 60_000)
    assert holders(cluster, key.name) == [scene.leader(owner.topology.slot_owner(key.slot)).life]


@pytest.mark.parametrize("seed", range(3))
def test_half_an_import_does_not_outlive_the_leadership_of_its_target(seed: int) -> None:
    """Whoever led in between dropped what had arrived. The same primary leads again, the source still talks
    to it over the same connection, and must not be let to send only the rest."""
    scene = Scene(seed)
    source, target = scene.leader("s0"), scene.leader("s1")
    first, second = [key for key in scene.cluster.keys if key.shard == "s0"][:2]
    imports, session = target.node.cluster.migrations.imports, Session(target.node.engine, address="source")
    ranges = ((first.slot, first.slot), (second.slot, second.slot))
    shard = source.leadership
    assert shard is not None
    imports.establish(session, "a move", shard[0], ranges)
    imports.take(session, "a move", encode_command(b"SET", first.name, b"v"))
    target.settle()
    for _ in range(2):  # there and back
        (successor,) = scene.cluster.replicas_of(scene.leader("s1").machine)
        take_over(scene, process_of(successor))
    assert scene.leader("s1") is target
    with pytest.raises(CommandError, match="does not lead its shard just now"):
        imports.take(session, "a move", encode_command(b"SET", second.name, b"v"))
    with pytest.raises(CommandError, match="no such slot import"):
        imports.prepare(session, "a move")
    scene.until(lambda: not target.node.engine.keyspace.size(1))


def test_a_handover_that_only_the_source_accepted_stays_undone(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its successor takes a write to the slot. Then the source's voter comes back."""
    scene = Scene(0, durability="async")
    cluster, events = scene.cluster, scene.events
    source, key = scene.leader("s0"), next(key for key in cluster.keys if key.shard == "s0")
    scene.say(source, b"SET", key.name, b"v")
    go_on = source.core.go_on

    def cut_off(proposal_id: int, now_ms: int) -> None:
        cluster.network.part([source.machine.number], range(6))
        go_on(proposal_id, now_ms)

    monkeypatch.setattr(source.core, "go_on", cut_off)
    source.node.cluster.migrations.begin([("move", ((key.slot, key.slot),), scene.leader("s1").id)])
    source.settle()
    events.run_until(events.now_ms + 8_000)
    assert "slots" in source.core.voting.registers.undecided()
    assert scene.say(scene.leader("s0"), b"SET", key.name, b"new") == b"+OK\r\n"
    cluster.network.heal()
    scene.until(lambda: not source.core.voting.registers.undecided() and not cluster.trouble())
    owner = scene.leader(source.topology.slot_owner(key.slot))
    assert scene.say(owner, b"GET", key.name) == b"$3\r\nnew\r\n"


def take_over(scene: Scene, successor: Process) -> None:
    async def do() -> None:
        try:
            await manual_failover.fail_over(successor.node.cluster, "")
        except (CommandError, RegisterError) as error:
            pytest.fail(str(error))

    shard = successor.node.cluster.election.shard.id
    successor.node.jobs.start_own(partial(do))
    scene.until(lambda: scene.leads(shard) and scene.leader(shard) is successor)
    scene.until(lambda: not scene.cluster.trouble())


def test_no_client_is_sent_to_the_target_before_the_replica_has_the_mark() -> None:
    """A promoted replica without the mark would hide what the target has acknowledged."""
    scene = Scene(0)
    cluster, events = scene.cluster, scene.events
    source, target = scene.leader("s0"), scene.leader("s1")
    key = next(key for key in cluster.keys if key.shard == "s0")
    (replica,) = cluster.replicas_of(source.machine)
    write = encode_command(b"SET", key.name, b"v")
    plain, transaction = (Session(source.node.engine, address="client") for _ in range(2))
    scene.until(lambda: source.node.engine.gate.settled)
    assert transaction.feed(encode_command(b"MULTI") + write) == b"+OK\r\n+QUEUED\r\n"

    cluster.pause(replica)
    source.node.cluster.manual_moves.mark(MIGRATING, key.slot, target.id)
    source.settle()
    events.run_until(events.now_ms + 100)
    assert plain.feed(write) == b""
    assert transaction.feed(encode_command(b"EXEC")) == b""

    cluster.resume(replica)
    scene.until(lambda: source.node.engine.gate.settled)
    assert key.slot in process_of(replica).node.cluster.routes.migrating
    assert plain.take_output().startswith(b"-ASK ")
    assert transaction.take_output().startswith(b"-ASK ")


def test_a_fix_that_began_in_a_cut_does_not_keep_its_slot_open() -> None:
    scene = Scene(0)
    cluster, events = scene.cluster, scene.events
    owner, holder = scene.leader("s0"), scene.leader("s1")
    slot = next(key.slot for key in cluster.keys if key.shard == "s0")
    holder.node.cluster.manual_moves.mark(IMPORTING, slot, owner.id)
    tool = Resharding(cluster, Random(0))

    cluster.network.part([owner.machine.number], [holder.machine.number])
    tool.fix()
    events.run_until(events.now_ms + 100)
    cluster.network.heal()

    def is_fixed() -> bool:
        tool.fix()
        return slot not in holder.node.cluster.routes.importing

    scene.until(is_fixed)


def test_scaling_in_overfills_no_shard_if_another_one_has_to_go_after_all() -> None:
    """Pods mark themselves as spare one by one, and each mark can change which shards stay."""
    scene = Scene(1, reshaping=True)
    leaders = [scene.leader(shard) for shard in scene.cluster.shards]

    def exports() -> list[SlotExport]:
        return [
            move
            for each in leaders
            for move in each.node.cluster.migrations.history
            if isinstance(move, SlotExport)
        ]

    leaders[0].ask(SHAPE_REGISTER, wanting(Shape(2, 1)))
    scene.until(lambda: bool(exports()))
    assert exports()[0].target_slots_max == SLOT_COUNT // 2 + 1

    topology = leaders[0].topology
    ending = topology.shard_led_by(exports()[0].target_id)
    assert ending is not None
    for member_id in ending.in_sync:
        leaders[0].ask(SHAPE_REGISTER, sparing(member_id, topology.members))

    def has_ended() -> bool:
        ranges_of = scene.cluster.newest_topology().ranges_of
        assert all(len(slots_in(ranges_of(each))) <= SLOT_COUNT // 2 + 1 for each in scene.cluster.shards)
        return not ranges_of(ending.id)

    scene.until(has_ended)
