"""Injects faults into a simulated cluster, one of each kind at a time.

    kill, freeze           a process dies or is paused; later it restarts or resumes
    kill-in-turn           it dies after executing a command, after replicating it, or after the reply
    freeze-in-turn         it is paused between execution and reply
    freeze-in-catch-up     a primary is paused while a replica is far behind it, or restarts
    freeze-all             all processes are paused together
    hiccup                 a pause, cut or blip of a random kind (hiccups.py)
    kill-many              just under half of the primaries die at once
    kill-voters            voters die one by one, until no majority is left
    partition              a minority of the machines is cut off
    blip                   no machine reaches any other
    one-way                one machine cannot send, or cannot receive
    swizzle                half of the machines are cut off one by one, and return in another order
    cut-link               a cut between a primary and one of its replicas
    cut-voters             a cut between a primary and all members except its replicas
    cut                    a cut of chosen traffic between a primary and chosen peers (see scenario.py)
    restart-empty          replicas are cut off, and the rest of their shard restarts without its data
    slow-processors        every process runs only now and then
    firewall               a firewall rejects all traffic to a machine's bus, as if nothing listened
    reset                  all connections of a node break
    set-clock              a wall clock is set forward or back by about an hour
    slow-disk              writes of the state file are slow
    busy-disks             all disks are busy: most writes are fast, and some are slow
    disk-errors            writes of the state file fail, and are retried
    old-disk               an old copy of the state file is restored; the member exits and rejoins as new
    lost-fsync             a disk confirms writes without storing them, and then loses them with the power
    change-voters          the voter set is changed to three or five random members
    leave                  a member leaves gracefully, and rejoins as a new one
    replace                a member dies, all others FORGET it, and a new one takes its place
    remove                 a live member is removed, and later rejoins
    power, power-of-shard  all machines, or those of one shard, lose power at once and restart
    kill-all               all processes die at once; data that they wrote to the kernel survives
    data-full              the data disk is full
    data-errors            the data disk fails
    rot                    bits flip on the data disk
    data-lies              a data disk ignores flushes; then all machines lose power
    hand-over              an operator runs CLUSTER FAILOVER
    give-back              a primary releases its lease and requests it again, as after an aborted handover
    force                  an operator runs CLUSTER FAILOVER FORCE
    migrate                slots move to another shard (CLUSTER MIGRATESLOTS)
    reshape                the wanted numbers of shards and replicas change (CLUSTER SHAPE)
    setting                a parameter of the whole cluster is set or reset (grapevine config)
    reshard                one slot moves key by key, as with redis-cli --cluster reshard (resharding.py)
    reshard-partly, fix    such a move stops at a random step; redis-cli --cluster fix runs
    reshard-undone         such a move is called off at its source, after some keys have moved
    take-slot              CLUSTER SETSLOT NODE takes a slot without its keys (operator.py)
    flush, backup          FLUSHALL or FLUSHDB on all primaries; a backup, which is then restored (backups.py)
    save                   BGSAVE, after a copy of the file was made; or an earlier copy is put back
    restart-changed        a process restarts with its AOF off or deleted, or with an older snapshot, or none
    restart-shard          all processes of a shard die at once, and restart one by one
    slow-feed              all replication links carry so little that catching up takes time
    slow-link, far-link    one machine's connections carry little, or all its packets take long
    restart-smaller        a process saves, and restarts with less memory than its data needs
    overload               clients write more than slow links carry, and replicas have small buffers
    durability             CONFIG SET write-durability on all nodes
    move                   a machine returns with its disk under another address

A cluster that loses a majority of its voters for good needs a recovery (disaster.py). So at most a minority
of the machines is down or frozen at a time, except in faults such as kill-voters that are meant to exceed it.
At most one disk is lost in a run. It is wiped, or with `torn` it is damaged, so that the member refuses to
start and an operator removes the file.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from chaos.sim.cluster import Cluster, Machine
from chaos.sim.cuts import Cut
from chaos.sim.hiccups import begin_hiccup, pause
from chaos.sim.network import Uplink
from chaos.sim.operator import Operator
from chaos.sim.process import Process
from chaos.sim.resharding import Resharding
from chaos.sim.scenario import DURABILITIES, SMALLER_MAXMEMORY, Fault
from gossip.config import GossipConfig
from gossip.register import RegisterError
from gossip.settings_register import SETTINGS_REGISTER, Settings
from gossip.shape import SHAPE_REGISTER, Shape, wanting
from node.cluster import manual_failover
from node.engine.requests.reply import CommandError

HOUR_MS: Final = 3_600_000
SLOW_DISK_MS: Final = (50, 600)
STRIKE_PATIENCE_MS: Final = 2_000
COPY_BACK_MS: Final = 50
LAGGING_MS: Final = 3_000  # a replica that is cut off for this long has left the in-sync set
RUNNING_MS: Final = (3, 20)
DESCHEDULED_MS: Final = (0, 450)
BOOT_MS: Final = (20, 500)
SETTINGS: Final = {
    "appendonly": ("yes", "no"),
    "appendfsync": ("always", "everysec"),
    "repl-backlog-size": ("16384", "1048576"),
    "lfu-log-factor": ("1", "2", "3"),
}
FEED_BYTES: Final = (150, 1_500)
SLOW_LINK_BYTES_PER_S: Final = (10_000, 100_000)
FAR_LINK_MS: Final = (20, 120)
SAVE_MS: Final = 100
BEHIND_BYTES: Final = 1_500
POLL_MS: Final = 10
SNAPSHOT: Final = Path("/dump.rdb")
CHANGED: Final = ("appendonly", "write-durability", "maxmemory")  # what faults change on single nodes
OVERLOAD_VALUE_BYTES: Final = 2_000
OVERLOAD_FEED_BYTES: Final = (100, 600)
OVERLOAD_SETTINGS: Final = {
    "repl-backlog-size": ("16384",),
    "client-output-buffer-limit": ("replica 32kb 0 0", "replica 64kb 0 0"),
    "repl-throttling-enabled": ("yes", "yes", "yes", "no"),
}
FAREWELL_MS: Final = 2 * GossipConfig().gossip_interval_ms


class Faults:
    """Injects faults from `start` until `stop`, which also repairs everything."""

    def __init__(self, cluster: Cluster, faults: tuple[Fault, ...]) -> None:
        self.injected = 0
        self._cluster = cluster
        self._events = cluster.events
        self._rng = cluster.rng("faults")
        self._faults = faults
        self._hurt: dict[int, None] = {}
        self._leaving: dict[Machine, None] = {}
        self._disks_lost = 0
        self._over = False
        self._needs_log = cluster.durability == "fsync" or any(each.kind == "durability" for each in faults)
        self._resharding = Resharding(cluster, self._rng)

    def start(self) -> None:
        for fault in self._faults:
            self._plan(fault)

    def stop(self) -> None:
        """Heals the network and the disks, resumes frozen processes and restarts dead ones."""
        self._over = True
        self._events.trace("everything heals")
        self._cluster.network.heal()
        for machine in self._leaving:
            self._cluster.end_for_good(machine)
        for machine in self._cluster.machines:
            machine.strike = None
            machine.slow_disk = None
            machine.busy_disk = False
            machine.disk_fails = False
            machine.unflushed = None
            machine.feed_bytes, machine.overrides = 0, ()
            machine.data.mend()
            self._cluster.resume(machine)
            self._cluster.restart(machine, lose_disk=False)
        if any(fault.kind in ("restart-changed", "restart-smaller", "durability") for fault in self._faults):
            for process in self._cluster.processes():
                self._cluster.reset_parameters(process, CHANGED)
        if self._cluster.value_bytes_min:
            self._end_overload()
        self._resharding.mend()

    def _plan(self, fault: Fault) -> None:
        self._after(self._rng.randint(*fault.every_ms), lambda: self._inject(fault))

    def _after(self, delay_ms: int, then: Callable[[], None]) -> None:
        self._events.at(self._events.now_ms + delay_ms, lambda: None if self._over else then())

    def _inject(self, fault: Fault) -> None:
        target = self._target(fault)
        if target is None or not self._may_hurt:
            self._plan(fault)
            return
        self.injected += 1
        self._cluster.disturbed_ms = self._events.now_ms
        BEGIN[fault.kind](self, fault, target)

    @property
    def _may_hurt(self) -> bool:
        """Whether the affected machines would still be a minority with one more."""
        return 2 * (len(self._hurt) + 1) < len(self._cluster.machines)

    def _target(self, fault: Fault) -> Machine | None:
        machines = [machine for machine in self._cluster.machines if machine.number not in self._hurt]
        if fault.target != "any":
            primaries = self._cluster.primaries()
            wanted = fault.target == "primary"
            machines = [machine for machine in machines if (machine in primaries) is wanted]
        return self._rng.choice(machines) if machines else None

    def _until(self, fault: Fault, then: Callable[[], None]) -> None:
        def over() -> None:
            self._cluster.disturbed_ms = self._events.now_ms
            then()
            self._plan(fault)

        self._after(self._rng.randint(*fault.for_ms), over)

    def _kill(self, fault: Fault, target: Machine) -> None:
        self._cluster.kill(target)
        self._restart_later(fault, target)

    def _restart_later(self, fault: Fault, target: Machine) -> None:
        lose_disk = fault.lose_disk > 0 and not self._disks_lost and self._rng.random() < fault.lose_disk
        self._disks_lost += lose_disk
        torn = lose_disk and fault.torn
        self._hurt[target.number] = None

        def restart() -> None:
            self._hurt.pop(target.number, None)
            if torn:
                self._cluster.tear(target, self._rng)
            self._cluster.restart(target, lose_disk=lose_disk)

        self._until(fault, restart)

    def _move(self, fault: Fault, target: Machine) -> None:
        self._cluster.kill(target)
        target.formats += 1  # this changes its ports
        self._restart_later(fault, target)

    def _kill_many(self, fault: Fault, _target: Machine) -> None:
        primaries = self._cluster.primaries()
        there = [machine for machine in primaries if machine is not None and machine.number not in self._hurt]
        for machine in self._rng.sample(there, min(len(there), (len(primaries) - 1) // 2)):
            self._cluster.kill(machine)
            self._hurt[machine.number] = None
            self._after(
                self._rng.randint(*fault.for_ms),
                partial(self._come_back, machine),
            )
        self._until(fault, lambda: None)

    def _come_back(self, machine: Machine) -> None:
        self._hurt.pop(machine.number, None)
        self._cluster.restart(machine, lose_disk=False)

    def _all_end(self, fault: Fault, machines: list[Machine], *, power: bool) -> None:
        """Stops these machines at once. Each restarts after its own random delay."""
        numbers = [machine.number for machine in machines]
        self._events.trace(f"machines {numbers} {'lose power' if power else 'lose their processes'} at once")
        for machine in machines:
            if power:
                self._cluster.lose_power(machine, self._rng)
            else:
                self._cluster.kill(machine)
            self._hurt[machine.number] = None
            self._after(self._rng.randint(*fault.for_ms), partial(self._come_back, machine))
        self._until(fault, lambda: None)

    def _power(self, fault: Fault, _target: Machine) -> None:
        self._all_end(fault, self._cluster.machines, power=True)

    def _kill_all(self, fault: Fault, _target: Machine) -> None:
        self._all_end(fault, self._cluster.machines, power=False)

    def _power_of_shard(self, fault: Fault, target: Machine) -> None:
        shards = len(self._cluster.shards)
        home = target.number % shards
        machines = [machine for machine in self._cluster.machines if machine.number % shards == home]
        self._all_end(fault, machines, power=True)

    def _data_full(self, fault: Fault, target: Machine) -> None:
        data = target.data
        data.room_bytes -= max(0, data.free_bytes - self._rng.randint(0, 4_000))
        self._events.trace(f"the disk of machine {target.number} has room for {data.free_bytes} bytes")
        self._until(fault, data.mend)

    def _data_errors(self, fault: Fault, target: Machine) -> None:
        self._events.trace(f"the data of machine {target.number} cannot be written")
        target.data.broken = True
        self._until(fault, target.data.mend)

    def _rot(self, fault: Fault, target: Machine) -> None:
        self._cluster.kill(target)
        if where := target.data.rot(self._rng):
            self._events.trace(f"machine {target.number}: another bit in {where}")
            target.rotten = True
        self._restart_later(fault, target)

    def _data_lies(self, fault: Fault, _target: Machine) -> None:
        self._events.trace("all disks lie")
        for machine in self._cluster.machines:
            machine.data.lies = True

        def lose_power() -> None:
            self._all_end(fault, self._cluster.machines, power=True)
            for machine in self._cluster.machines:
                machine.data.mend()

        self._after(self._rng.randint(*fault.for_ms), lose_power)

    def _kill_voters(self, fault: Fault, _target: Machine) -> None:
        """Kills voters one by one until a majority is down. Each restarts later."""
        voters = self._cluster.voters()
        chosen = self._rng.sample(voters, len(voters) // 2 + 1)
        for number, machine in enumerate(chosen):
            at_ms = number * self._rng.randint(100, 1500)
            self._hurt[machine.number] = None
            self._after(at_ms, partial(self._cluster.kill, machine))
            self._after(
                at_ms + self._rng.randint(*fault.for_ms),
                partial(self._come_back, machine),
            )
        self._after(2_000 * len(chosen) + fault.for_ms[1], lambda: self._plan(fault))

    def _kill_in_turn(self, fault: Fault, target: Machine) -> None:
        """Kills the target during the next command that it executes."""
        stage = self._rng.choice(("executed", "fed", "replied"))

        def strike(process: Process) -> bool:
            target.strike = None
            if stage != "executed":
                process.node.feed_replicas()
            if stage == "replied":
                process.node.let_replies_leave()
            self._events.trace(f"{process.life} dies in a turn: {stage}")
            self._cluster.kill(target)
            self._restart_later(fault, target)
            return True

        self._strike(fault, target, strike)

    def _freeze_in_turn(self, fault: Fault, target: Machine) -> None:
        def strike(process: Process) -> bool:
            target.strike = None
            self._events.trace(f"{process.life} stands still in a turn")
            self._cluster.pause(target)
            target.put_off.append(process.end_turn)
            self._hurt[target.number] = None
            self._until(fault, lambda: self._thaw(target))
            return True

        self._strike(fault, target, strike)

    def _freeze_all(self, fault: Fault, _target: Machine) -> None:
        self._until(fault, pause(self._cluster, self._cluster.machines))

    def _hiccup(self, fault: Fault, target: Machine) -> None:
        self._until(fault, begin_hiccup(self._cluster, target, self._rng))

    def _freeze_in_catch_up(self, fault: Fault, _target: Machine) -> None:
        condition = self._rng.choice((self._has_replica_behind, self._has_replica_down))
        self._freeze_when(fault, condition, self._events.now_ms + STRIKE_PATIENCE_MS)

    def _freeze_when(self, fault: Fault, condition: Callable[[Process], bool], until_ms: int) -> None:
        for machine in filter(None, self._cluster.primaries()):
            if machine.process and not machine.paused and self._may_hurt and condition(machine.process):
                self._freeze(fault, machine)
                return
        if self._events.now_ms < until_ms:
            self._after(POLL_MS, partial(self._freeze_when, fault, condition, until_ms))
        else:
            self._plan(fault)

    def _has_replica_behind(self, primary: Process) -> bool:
        replicas = [each.process.node for each in self._cluster.replicas_of(primary.machine) if each.process]
        far = primary.node.replication.offset - BEHIND_BYTES
        return any(each.replication.link_up and each.replication.offset < far for each in replicas)

    def _has_replica_down(self, primary: Process) -> bool:
        in_sync = primary.node.cluster.election.shard.in_sync
        return len(self._cluster.replicas_of(primary.machine)) < len(in_sync) - 1

    def _strike(self, fault: Fault, target: Machine, strike: Callable[[Process], bool]) -> None:
        """Arms `strike` for the target's next command. If none comes in time, it plans another fault."""

        def unless_too_many(process: Process) -> bool:
            return self._may_hurt and strike(process)

        target.strike = unless_too_many

        def give_up() -> None:
            if target.strike is unless_too_many:
                target.strike = None
                self._plan(fault)

        self._after(STRIKE_PATIENCE_MS, give_up)

    def _thaw(self, target: Machine) -> None:
        self._hurt.pop(target.number, None)
        self._cluster.resume(target)

    def _freeze(self, fault: Fault, target: Machine) -> None:
        self._hurt[target.number] = None
        self._cluster.pause(target)
        self._until(fault, lambda: self._thaw(target))

    def _partition(self, fault: Fault, target: Machine) -> None:
        """Cuts off a minority of the machines that includes `target`."""
        numbers = [machine.number for machine in self._cluster.machines]
        others = [number for number in numbers if number != target.number]
        self._rng.shuffle(others)
        few = [target.number, *others[: self._rng.randint(0, max(0, (len(numbers) - 1) // 2 - 1))]]
        rest = [number for number in numbers if number not in few]
        self._events.trace(f"machines {few} are cut off from {rest}")
        self._cluster.network.part(few, rest)
        self._until(fault, lambda: self._cluster.network.part(few, rest, mend=True))

    def _blip(self, fault: Fault, _target: Machine) -> None:
        numbers = range(len(self._cluster.machines))
        self._events.trace("all links fail")
        self._cluster.network.part(numbers, numbers)
        self._until(fault, lambda: self._cluster.network.part(numbers, numbers, mend=True))

    def _one_way(self, fault: Fault, target: Machine) -> None:
        """Drops all packets to `target`, or all packets from it."""
        deaf = self._rng.random() < 0.5
        self._events.trace(f"machine {target.number} is {'deaf' if deaf else 'mute'}")
        network = self._cluster.network
        pairs = [
            (other.number, target.number) if deaf else (target.number, other.number)
            for other in self._cluster.machines
            if other is not target
        ]
        for pair in pairs:
            network.cut(*pair)

        def mend() -> None:
            for pair in pairs:
                network.mend(*pair)

        self._until(fault, mend)

    def _cut_link(self, fault: Fault, target: Machine) -> None:
        replicas = self._cluster.replicas_of(target)
        if not replicas:
            self._plan(fault)
            return
        replica = self._rng.choice(replicas)
        self._events.trace(f"machines {target.number} and {replica.number} do not reach each other")
        network = self._cluster.network
        network.part([target.number], [replica.number])
        self._until(fault, lambda: network.part([target.number], [replica.number], mend=True))

    def _cut_voters(self, fault: Fault, target: Machine) -> None:
        own = [target.number, *(machine.number for machine in self._cluster.replicas_of(target))]
        rest = [machine.number for machine in self._cluster.machines if machine.number not in own]
        self._events.trace(f"machine {target.number} reaches only {own[1:]}")
        network = self._cluster.network
        network.part([target.number], rest)
        self._until(fault, lambda: network.part([target.number], rest, mend=True))

    def _cut(self, fault: Fault, target: Machine) -> None:
        self._until(fault, Cut(self._cluster, fault.cut, target, self._rng).mend)

    def _restart_empty(self, fault: Fault, target: Machine) -> None:
        replicas, network = self._cluster.replicas_of(target), self._cluster.network
        away = [
            each.number for each in self._rng.sample(replicas, min(len(replicas), self._rng.randint(1, 2)))
        ]
        rest = [each.number for each in self._cluster.machines if each.number not in away]
        self._events.trace(f"machines {away} are cut off from {rest}")
        network.part(away, rest)

        def restart() -> None:
            for machine in (target, *replicas):
                if machine.number not in away:
                    self._cluster.kill(machine)
                    self._after(self._rng.randint(*BOOT_MS), partial(self._come_back, machine))
            self._until(fault, lambda: network.part(away, rest, mend=True))

        self._after(self._rng.choice((0, LAGGING_MS)), restart)

    def _slow_processors(self, fault: Fault, _target: Machine) -> None:
        until_ms = self._events.now_ms + self._rng.randint(*fault.for_ms)

        def deschedule(machine: Machine) -> None:
            self._cluster.pause(machine)
            self._after(self._rng.randint(*DESCHEDULED_MS), partial(schedule, machine))

        def schedule(machine: Machine) -> None:
            self._cluster.resume(machine)
            if self._events.now_ms < until_ms:
                self._after(self._rng.randint(*RUNNING_MS), partial(deschedule, machine))

        for machine in self._cluster.machines:
            deschedule(machine)
        self._after(until_ms - self._events.now_ms, lambda: self._plan(fault))

    def _firewall(self, fault: Fault, target: Machine) -> None:
        self._events.trace(f"a firewall rejects what is meant for the bus of machine {target.number}")
        network = self._cluster.network
        network.put_firewall(target.number)
        self._until(fault, lambda: network.take_firewall(target.number))

    def _reset(self, fault: Fault, target: Machine) -> None:
        if target.process is not None:
            self._events.trace(f"{target.process.life} loses its connections")
            target.process.break_connections()
        self._plan(fault)

    def _set_clock(self, fault: Fault, target: Machine) -> None:
        by_ms = self._rng.randint(-2 * HOUR_MS, 2 * HOUR_MS)
        self._events.trace(f"the wall clock of machine {target.number} is set by {by_ms} ms")
        target.clock.set_wall(by_ms)
        self._plan(fault)

    def _slow_disk(self, fault: Fault, target: Machine) -> None:
        self._events.trace(f"the disk of machine {target.number} is slow")
        target.slow_disk = SLOW_DISK_MS

        def mend() -> None:
            target.slow_disk = None

        self._until(fault, mend)

    def _busy_disks(self, fault: Fault, _target: Machine) -> None:
        self._events.trace("all disks are busy")
        self._keep_disks_busy(True)
        self._until(fault, lambda: self._keep_disks_busy(False))

    def _keep_disks_busy(self, busy: bool) -> None:
        for machine in self._cluster.machines:
            machine.busy_disk = busy

    def _give_back(self, fault: Fault, target: Machine) -> None:
        process = target.process
        if process is None or process.leadership is None:
            self._plan(fault)
            return
        self._events.trace(f"{process.life} gives its lease back")

        def give_back() -> None:
            process.release_lease()
            process.node.cluster.serving.serve_or_not()
            process.settle()

        def ask_again() -> None:
            process.lease_wanted = True
            process.settle()

        process.at_once(give_back)
        self._after(self._rng.randint(*fault.for_ms), partial(process.at_once, ask_again))
        self._plan(fault)

    def _hand_over(self, fault: Fault, target: Machine) -> None:
        """Runs CLUSTER FAILOVER on one of the target's replicas, which may refuse."""
        self._ask_to_lead(fault, target, "")

    def _force(self, fault: Fault, target: Machine) -> None:
        """Like `_hand_over`, with FORCE: the primary is not asked."""
        self._ask_to_lead(fault, target, "force")

    def _ask_to_lead(self, fault: Fault, target: Machine, mode: str) -> None:
        asked = [machine.process for machine in self._cluster.replicas_of(target)]
        linked = [process for process in asked if process is not None and process.node.replication.link_up]
        if linked:
            process = self._rng.choice(linked)
            self._events.trace(f"{process.life} is asked to take over{' by force' if mode else ''}")

            async def fail_over() -> None:
                try:
                    await manual_failover.fail_over(process.node.cluster, mode)
                except (CommandError, RegisterError) as error:
                    self._events.trace(f"{process.life} cannot take over: {error}")

            process.node.cluster.background_jobs.start_own(fail_over)
        self._plan(fault)

    def _migrate(self, fault: Fault, target: Machine) -> None:
        """Migrates the slots of one or more of the clients' keys to another shard."""
        process = target.process
        primaries = self._cluster.primaries()
        others = [
            each.process for each in primaries if each not in (None, target) and each.process is not None
        ]
        if process is not None and process.leadership is not None and others and not target.paused:
            other, shard_id = self._rng.choice(others), process.leadership[0]
            owned = [
                key.slot for key in self._cluster.keys if process.topology.slot_owner(key.slot) == shard_id
            ]
            operator = self._cluster.operator
            owned = [slot for slot in owned if operator is None or slot not in operator.avoided]
            if owned:
                slots = sorted({*self._rng.sample(owned, self._rng.randint(1, len(owned)))})
                name = f"{self._rng.getrandbits(160):040x}"
                self._events.trace(f"{process.life} is to give slots {slots} to {other.life}")
                ranges = tuple((slot, slot) for slot in slots)
                try:
                    process.node.cluster.migrations.begin([(name, ranges, other.id)])
                except CommandError as error:
                    self._events.trace(f"{process.life} does not: {error}")
        self._plan(fault)

    def _reshape(self, fault: Fault, target: Machine) -> None:
        """Sets a random wanted shape. It always has replicas, because writes may need a second copy."""
        process = target.process
        if process is not None and not target.paused:
            copies = self._rng.choice((2, 2, 3))
            shape = Shape(self._rng.randint(1, len(self._cluster.machines) // copies), copies - 1)
            self._events.trace(f"{process.life} is told: {shape}")
            process.ask(SHAPE_REGISTER, wanting(shape))
        self._plan(fault)

    def _setting(self, fault: Fault, target: Machine) -> None:
        process = target.process
        if process is not None and not target.paused:
            names = self._rng.sample(sorted(SETTINGS), self._rng.randint(1, 2))
            values = {name: self._rng.choice((None, *SETTINGS[name])) for name in names}
            if self._needs_log and "appendonly" in values:
                values["appendonly"] = "yes"
            self._events.trace(f"{process.life} is told to set {values}")
            process.ask(SETTINGS_REGISTER, lambda data: Settings.from_data(data).changed(values).to_data())
        self._plan(fault)

    def _reshard(self, fault: Fault, target: Machine) -> None:
        if target.process is not None and not target.paused:
            partly, undone = fault.kind == "reshard-partly", fault.kind == "reshard-undone"
            self._resharding.begin(target.process, partly=partly, undone=undone)
        self._plan(fault)

    def _fix(self, fault: Fault, _target: Machine) -> None:
        self._resharding.fix()
        self._plan(fault)

    def _operate(self, fault: Fault, _target: Machine) -> None:
        assert self._cluster.operator is not None
        self._cluster.operator.schedule(OPERATIONS[fault.kind], self._after)
        self._plan(fault)

    def _save(self, fault: Fault, target: Machine) -> None:
        if (inode := target.data.names.get(SNAPSHOT)) is not None and not target.rotten:
            target.snapshots.append(bytes(inode.content))
        if target.snapshots and self._rng.random() < 0.3:
            target.data.overwrite(SNAPSHOT, self._rng.choice(target.snapshots))
        else:
            self._begin_save(target)
        self._plan(fault)

    def _begin_save(self, target: Machine) -> None:
        if target.process is not None and not target.paused:
            target.process.node.update_time()
            with suppress(CommandError):  # it is saving already, or has only a part of its data
                target.process.node.persistence.save_beside()
            target.process.settle()

    def _restart_changed(self, fault: Fault, target: Machine) -> None:
        self._cluster.kill(target)
        if self._rng.random() < 0.3:
            for path in [path for path in target.data.names if path.parent != SNAPSHOT.parent]:
                target.data.overwrite(path, None)
        elif self._rng.random() < 0.5:
            logs = self._rng.random() < 0.3
            weaker = ("write-durability=quorum",) if self._cluster.durability == "fsync" else ()
            target.overrides = ("appendonly=yes",) if logs else ("appendonly=no", *weaker)
        if self._rng.random() < 0.6:
            target.data.overwrite(SNAPSHOT, self._rng.choice((None, *target.snapshots)))
        self._events.trace(f"machine {target.number} will start with {target.overrides} and any snapshot")
        self._restart_later(fault, target)

    def _restart_smaller(self, fault: Fault, target: Machine) -> None:
        target.overrides = (SMALLER_MAXMEMORY,)
        self._hurt[target.number] = None
        self._begin_save(target)
        self._after(SAVE_MS, partial(self._kill, fault, target))

    def _restart_shard(self, fault: Fault, target: Machine) -> None:
        self._all_end(fault, [target, *self._cluster.replicas_of(target)], power=False)

    def _slow_feed(self, fault: Fault, _target: Machine) -> None:
        self._limit_feeds(self._rng.randint(*FEED_BYTES))
        self._until(fault, partial(self._limit_feeds, 0))

    def _change_uplink(self, fault: Fault, target: Machine) -> None:
        uplinks = self._cluster.network.uplinks
        if fault.kind == "far-link":
            uplinks[target.number] = Uplink(delay_ms=self._rng.randint(*FAR_LINK_MS))
        else:
            uplinks[target.number] = Uplink(bytes_per_s=self._rng.randint(*SLOW_LINK_BYTES_PER_S))
        self._events.trace(f"machine {target.number} has {uplinks[target.number]}")
        self._until(fault, lambda: uplinks.update({target.number: Uplink()}))

    def _overload(self, fault: Fault, _target: Machine) -> None:
        values = {name: self._rng.choice(choices) for name, choices in OVERLOAD_SETTINGS.items()}
        self._events.trace(f"clients overload the replicas, with {values}")
        self._cluster.value_bytes_min = OVERLOAD_VALUE_BYTES
        self._limit_feeds(self._rng.randint(*OVERLOAD_FEED_BYTES))
        for process in self._cluster.processes():
            process.at_once(partial(process.configure, values))
        self._until(fault, self._end_overload)

    def _end_overload(self) -> None:
        self._cluster.value_bytes_min = 0
        self._limit_feeds(0)
        for process in self._cluster.processes():
            process.at_once(partial(self._cluster.reset_parameters, process, tuple(OVERLOAD_SETTINGS)))

    def _limit_feeds(self, feed_bytes: int) -> None:
        for machine in self._cluster.machines:
            machine.feed_bytes = feed_bytes

    def _durability(self, fault: Fault, _target: Machine) -> None:
        mode = self._rng.choice(DURABILITIES)
        self._events.trace(f"write-durability becomes {mode}")
        values = {**({"appendonly": "yes"} if mode == "fsync" else {}), "write-durability": mode}
        for process in self._cluster.processes():
            process.at_once(partial(process.configure, values))
        self._plan(fault)

    def _disk_errors(self, fault: Fault, target: Machine) -> None:
        self._events.trace(f"the disk of machine {target.number} fails")
        target.disk_fails = True

        def mend() -> None:
            target.disk_fails = False

        self._until(fault, mend)

    def _change_voters(self, fault: Fault, target: Machine) -> None:
        process = target.process
        if process is not None and process.joined and not target.paused:
            present = sorted(view.id for view in process.topology.members.values() if view.usable)
            size = self._rng.choice((3, 5))
            if len(present) >= size:
                chosen = tuple(sorted(self._rng.sample(present, size)))
                names = ", ".join(self._cluster.name(member) for member in chosen)
                self._events.trace(f"{process.life} wants to be decided about by {names}")
                process.change_voters(chosen)
        self._plan(fault)

    def _leave(self, fault: Fault, target: Machine) -> None:
        """Makes a member leave. Skipped while a voter is lost for good, so that the voter set can heal."""
        process = target.process
        if process is None or target.paused or not self._cluster.voters_whole():
            self._plan(fault)
            return
        self._events.trace(f"{process.life} leaves")
        self._hurt[target.number] = None
        self._leaving[target] = None
        process.leave()
        self._after(FAREWELL_MS, lambda: self._go_for_good(fault, target))

    def _replace(self, fault: Fault, target: Machine) -> None:
        process = target.process
        if process is None or not self._cluster.voters_whole():
            self._plan(fault)
            return
        self._hurt[target.number] = None
        self._go_for_good(fault, target)
        self._events.trace(f"everybody forgets {process.life}")
        for other in self._cluster.processes():
            other.at_once(partial(other.drop, process.id))

    def _remove(self, fault: Fault, target: Machine) -> None:
        """Removes a live member, with CLUSTER FORGET on another one."""
        process, others = target.process, self._cluster.processes()
        others = [other for other in others if other is not process and not other.machine.paused]
        if process is not None and others and self._cluster.voters_whole():
            remover = self._rng.choice(others)
            self._events.trace(f"{remover.life} is told to remove {process.life}")
            self._hurt[target.number] = None
            remover.remove(process.id)
            self._until(fault, lambda: self._come_back(target))
        else:
            self._plan(fault)

    def _go_for_good(self, fault: Fault, target: Machine) -> None:
        self._leaving.pop(target, None)
        self._cluster.end_for_good(target)

        def come_anew() -> None:
            self._hurt.pop(target.number, None)
            self._cluster.restart(target, lose_disk=True)

        self._until(fault, come_anew)

    def _old_disk(self, fault: Fault, target: Machine) -> None:
        """Copies the state file, and later kills the process and restores that copy. Once per run."""
        if self._disks_lost:
            return
        self._disks_lost += 1
        self._hurt[target.number] = None
        copy = target.disk

        def put_back() -> None:
            self._events.trace(f"machine {target.number} gets an old copy of its disk")
            self._cluster.kill(target)
            target.disk = copy
            target.restored = True
            self._after(COPY_BACK_MS, lambda: self._cluster.restart(target, lose_disk=False))
            self._until(fault, lambda: self._come_back(target))

        self._after(self._rng.randint(*fault.every_ms), put_back)

    def _lost_fsync(self, fault: Fault, target: Machine) -> None:
        """Loses confirmed state writes, if the voter set has healed. A voter that forgot promises is out."""
        self._events.trace(f"the disk of machine {target.number} lies")
        target.unflushed = [target.disk]

        def lose_power() -> None:
            states, target.unflushed = target.unflushed or [], None
            healthy = target.number not in self._hurt and self._may_hurt and self._cluster.voters_whole()
            if len(states) < 2 or not healthy:
                self._plan(fault)
                return
            kept = self._rng.randrange(len(states) - 1)
            self._events.trace(
                f"machine {target.number} loses power, and its disk the last {len(states) - 1 - kept} writes"
            )
            self._cluster.kill(target)
            target.disk = states[kept]
            target.restored = True
            self._hurt[target.number] = None
            self._after(self._rng.randint(*BOOT_MS), lambda: self._come_back(target))
            self._plan(fault)

        self._after(self._rng.randint(*fault.for_ms), lose_power)

    def _swizzle(self, fault: Fault, _target: Machine) -> None:
        """Cut off half the machines one by one, then heal them in another order."""
        numbers = [machine.number for machine in self._cluster.machines]
        chosen = self._rng.sample(numbers, len(numbers) // 2)
        steps: list[tuple[int, bool]] = [(number, False) for number in chosen]
        self._rng.shuffle(chosen)
        steps += [(number, True) for number in chosen]
        self._swizzle_on(fault, steps, numbers)

    def _swizzle_on(self, fault: Fault, steps: list[tuple[int, bool]], numbers: list[int]) -> None:
        if not steps:
            self._plan(fault)
            return
        number, mend = steps[0]
        self._events.trace(f"machine {number} is {'connected again' if mend else 'cut off'}")
        self._cluster.network.part([number], numbers, mend=mend)
        pause_ms = self._rng.randint(*fault.for_ms)
        self._after(pause_ms, lambda: self._swizzle_on(fault, steps[1:], numbers))


OPERATIONS: Final[Mapping[str, Callable[[Operator], None]]] = {
    "flush": Operator.flush,
    "backup": Operator.back_up,
    "take-slot": Operator.take_slot,
}
BEGIN: Final[Mapping[str, Callable[[Faults, Fault, Machine], None]]] = {
    "kill": Faults._kill,
    "freeze": Faults._freeze,
    "freeze-all": Faults._freeze_all,
    "hiccup": Faults._hiccup,
    "partition": Faults._partition,
    "blip": Faults._blip,
    "one-way": Faults._one_way,
    "old-disk": Faults._old_disk,
    "lost-fsync": Faults._lost_fsync,
    "swizzle": Faults._swizzle,
    "kill-in-turn": Faults._kill_in_turn,
    "freeze-in-turn": Faults._freeze_in_turn,
    "freeze-in-catch-up": Faults._freeze_in_catch_up,
    "kill-many": Faults._kill_many,
    "kill-voters": Faults._kill_voters,
    "kill-all": Faults._kill_all,
    "power": Faults._power,
    "power-of-shard": Faults._power_of_shard,
    "data-full": Faults._data_full,
    "data-errors": Faults._data_errors,
    "data-lies": Faults._data_lies,
    "rot": Faults._rot,
    "cut-link": Faults._cut_link,
    "cut-voters": Faults._cut_voters,
    "cut": Faults._cut,
    "restart-empty": Faults._restart_empty,
    "slow-processors": Faults._slow_processors,
    "firewall": Faults._firewall,
    "busy-disks": Faults._busy_disks,
    "reset": Faults._reset,
    "set-clock": Faults._set_clock,
    "slow-disk": Faults._slow_disk,
    "move": Faults._move,
    "give-back": Faults._give_back,
    "hand-over": Faults._hand_over,
    "force": Faults._force,
    "disk-errors": Faults._disk_errors,
    "change-voters": Faults._change_voters,
    "leave": Faults._leave,
    "replace": Faults._replace,
    "remove": Faults._remove,
    "migrate": Faults._migrate,
    "reshape": Faults._reshape,
    "setting": Faults._setting,
    "reshard": Faults._reshard,
    "reshard-partly": Faults._reshard,
    "reshard-undone": Faults._reshard,
    "fix": Faults._fix,
    "save": Faults._save,
    "restart-changed": Faults._restart_changed,
    "restart-shard": Faults._restart_shard,
    "slow-feed": Faults._slow_feed,
    "slow-link": Faults._change_uplink,
    "far-link": Faults._change_uplink,
    "restart-smaller": Faults._restart_smaller,
    "overload": Faults._overload,
    "durability": Faults._durability,
    **dict.fromkeys(OPERATIONS, Faults._operate),
}
