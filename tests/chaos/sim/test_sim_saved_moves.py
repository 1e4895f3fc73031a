"""A power cut at every step of a slot move loses no key that the source had on disk."""

from itertools import count
from random import Random

import pytest

from client.resp import encode_command
from node.engine.requests.reply import CommandError
from node.engine.requests.session import Session
from node.kinds.keeping import Keeping
from tests.chaos.sim.scenes import BusyShard, process_of, role_of

pytestmark = pytest.mark.slow

PERSISTENCE = {
    "snapshots": ("save=900 1",),
    "by hand": (),
    "everysec": ("appendonly=yes",),
    "no flushes": ("appendonly=yes", "appendfsync=no"),
    "always": ("appendonly=yes", "appendfsync=always"),
    "both": ("appendonly=yes", "save=900 1"),
}


def say(machine, *words):
    process = process_of(machine)
    process.node.update_time()
    Session(process.node.engine, address="client").feed(encode_command(*words))
    process.settle()


class Move(BusyShard):
    """One slot begins to leave the first shard, whose copies have its keys on disk."""

    def __init__(self, persistence):
        super().__init__(*PERSISTENCE[persistence], moving=True)
        key = next(each for each in self.cluster.keys if each.shard == "s0")
        self.name, self.slot, self.target = key.name, key.slot, self.cluster.primary_of("s1")
        assert self.within(5_000, lambda: len(role_of(self.target).election.shard.in_sync) == 2)
        say(self.primary, b"SET", self.name, b"saved")
        self.within(100)
        for process in self.cluster.processes():
            if persistence == "by hand" and role_of(process.machine).election.shard.id != "s0":
                continue  # as in a new shard
            files = process.node.persistence
            (files.rewrite_log if files.log.on else files.save_beside)()
            process.settle()
        self.within(1_500)
        move = ("move", ((self.slot, self.slot),), process_of(self.target).id)
        (self.export,) = role_of(self.primary).migrations.begin([move])
        process_of(self.primary).settle()

    def facts(self):
        """A step is any change of these, on any node."""
        return self.export.state, [
            (
                [each.node.engine.keyspace.size(stage) for stage in range(3)],
                each.topology.slot_owner(self.slot),
                each.topology.shards["s0"].giving,
                sorted(each.machine.data.names),
            )
            for each in self.cluster.processes()
        ]

    def step(self):
        before = self.facts()
        return self.within(3_000, lambda: self.facts() != before)

    def owner(self):
        """The machine that serves the slot, if there is one."""
        for each in self.cluster.processes():
            shard = each.topology.slot_owner(self.slot)
            if each.serves(shard) and not each.topology.shards["s0"].giving:
                return each.machine
        return None

    def value(self):
        assert self.within(60_000, self.owner)
        self.within(1_500)  # in which old keys are dropped
        return process_of(self.owner()).node.engine.keyspace.get(0, self.name)

    def cut_power(self, chance, *, target_is_late):
        for machine in self.cluster.machines:
            self.cluster.lose_power(machine, chance)
        for machine in self.cluster.machines:
            if not (target_is_late and machine is self.target):
                self.cluster.restart(machine, lose_disk=False)


@pytest.mark.long
@pytest.mark.parametrize("target_is_late", [False, True])
@pytest.mark.parametrize("persistence", PERSISTENCE)
def test_a_power_cut_at_every_step(persistence, target_is_late):
    losing_steps = []
    for steps in count():
        move = Move(persistence)
        if not all(move.step() for _ in range(steps)):
            break
        move.cut_power(Random(steps), target_is_late=target_is_late)
        if move.value() != b"saved":
            losing_steps.append(steps)
    assert (move.export.state, losing_steps) == ("success", []), f"of {steps} steps"


@pytest.mark.parametrize("target_is_late", [False, True])
@pytest.mark.parametrize("persistence", ["snapshots", "by hand", "no flushes"])
def test_a_power_cut_right_after_the_vote(persistence, target_is_late):
    move = Move(persistence)
    assert move.within(5_000, lambda: move.export.state == "success")
    move.cut_power(Random(1), target_is_late=target_is_late)
    assert move.value() == b"saved"


def saving_move():
    move = Move("snapshots")
    assert move.within(5_000, lambda: process_of(move.target).node.persistence.is_saving)
    return move


@pytest.mark.parametrize("flush", [b"FLUSHALL", b"FLUSHDB"])
def test_while_the_target_saves_writes_arrive_and_its_flush_spares_them(flush):
    move = saving_move()
    say(move.target, flush)
    say(move.primary, b"APPEND", move.name, b" and more")
    assert move.within(5_000, lambda: move.export.state == "success")
    assert move.value() == b"saved and more"


def test_a_move_that_is_cancelled_while_the_target_saves_leaves_nothing_there():
    move = saving_move()
    move.export.cancel()
    assert move.within(5_000, lambda: not role_of(move.target).migrations.imports.occupied())
    assert (move.value(), move.owner()) == (b"saved", move.primary)


def test_a_target_that_cannot_save_gets_no_slots():
    move = Move("snapshots")
    move.target.data.broken = True
    assert move.within(10_000, lambda: move.export.state == "failed")
    assert (move.value(), move.owner()) == (b"saved", move.primary)


@pytest.mark.parametrize("dies", [False, True])
def test_a_replica_that_cannot_save_does_not_stop_the_move(dies):
    move = saving_move()
    (replica,) = move.cluster.replicas_of(move.target)
    replica.data.broken = True
    if dies:
        move.cluster.kill(replica)
    assert move.within(20_000, lambda: move.export.state == "success")


def test_a_replica_that_refuses_the_question_has_not_saved():
    move = Move("snapshots")
    (replica,) = move.cluster.replicas_of(move.target)

    def refuse(_offset, **_options):
        raise CommandError("ERR max number of clients reached")

    role_of(replica).migrations.imports.saved = refuse
    assert move.within(40_000, lambda: not move.export.active)
    assert move.export.state == "failed"
    assert "max number of clients" in move.export.message
    assert (move.value(), move.owner()) == (b"saved", move.primary)


def test_a_change_of_kind_flushes_a_log_that_is_never_flushed_otherwise():
    move = Move("no flushes")
    say(move.primary, b"SET", move.name, b"the copy")
    node = process_of(move.primary).node
    offset, keeping = node.engine.effects.offset, Keeping(node, role_of(move.primary))
    assert move.within(5_000, lambda: not keeping.pending())
    assert node.persistence.log.synced >= offset
