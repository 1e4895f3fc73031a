"""A simulated cluster: machines with disks and processes, clients and checkers."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Final

from chaos.sim.checkers import Violation
from chaos.sim.checkers.epochs import EpochsRise
from chaos.sim.checkers.invalidations import Invalidations
from chaos.sim.checkers.lapses import Lapses
from chaos.sim.checkers.ledger import Ledger
from chaos.sim.checkers.owners import one_owner
from chaos.sim.checkers.serving import OneServing
from chaos.sim.checkers.terms import MovingKeys, Term, Terms
from chaos.sim.checkers.write_gaps import WriteGaps
from chaos.sim.clients import Client, SteadyWriter
from chaos.sim.clock import Clock
from chaos.sim.disk import DataDisk
from chaos.sim.events import Events
from chaos.sim.histories import Histories, Key, Leadership
from chaos.sim.network import OUTSIDE, Network
from chaos.sim.operator import Operator
from chaos.sim.process import CLUSTER_ID, Process
from chaos.sim.scenario import ANY_NUMBER, Options
from chaos.sim.streams import End, Streams
from chaos.sim.tags import TagClient
from foundation.slots import SLOT_COUNT, slot_of
from gossip.member_core import VOTES
from gossip.messages import Address, Envelope
from gossip.saved_state import SavedState
from gossip.state import StateError, decode_state, encode_state
from gossip.topology import SLOTS_REGISTER, Topology
from gossip.votes import Plain, VoterSet
from node.cluster.replies import to_do
from node.config.config import Config
from node.engine.data.keyspace import Keyspace

CONNECT_MS: Final = (1, 3)
KEYS_PER_SHARD: Final = 6
DEPARTED_MAX: Final = 8
MISSING_COPY_TIMEOUT_MS: Final = 10_000  # shorter than the time that scenarios allow for recovery
JOIN_RETRY_MS: Final = 300
NOTHING_LOST: Final = ("nothing acknowledged", "nothing: ")  # how the failover log rules a loss out
EMPTY: Final = SavedState(True, "", CLUSTER_ID)


class Machine:
    """A simulated machine. Its disk and its number outlast the restarts of its process."""

    def __init__(self, number: int, disk: SavedState, clock: Clock) -> None:
        self.number = number
        self.kind = "node"
        self.zone = ""
        self.disk = disk
        self.data = DataDisk()
        """The node's data files. `disk` is only the state file."""
        self.clock = clock
        self.strike: Callable[[Process], bool] | None = None
        """Called between the execution of a client's command and its reply; True: the turn ends there."""
        self.process: Process | None = None
        self.slow_disk: tuple[int, int] | None = None
        """The range of a write's duration in ms, while the disk is slow."""
        self.busy_disk = False
        """Another program loads the disk: most writes are fast, and some are slow."""
        self.disk_fails = False
        self.unflushed: list[SavedState] | None = None
        """While the disk loses writes: the last durable state and each later one. Otherwise None."""
        self.restored = False
        """Its disk is an old copy, or lost what it had confirmed."""
        self.rotten = False
        """Its data disk has flipped bits, or has lost confirmed data."""
        self.feed_bytes = 0
        """While its replication links are slow: the bytes that each carries in one step."""
        self.overrides: tuple[str, ...] = ()
        """Parameters that only its next process has."""
        self.started_with: tuple[str, ...] = ()
        """The overrides of its current process. The reset of a setting brings them back."""
        self.snapshots: list[bytes] = []
        """Copies that an operator has made of its snapshot file."""
        self.paused = False
        self.abandoned = False
        """A recovery has left it out. Its process may run, but no longer counts as a member."""
        self.put_off: list[Callable[[], None]] = []
        self.lives = 0
        self.formats = 0
        """How often the disk was lost; a new member has a new port."""

    def write(self, state: SavedState) -> None:
        """The disk confirms that it has stored this state."""
        self.disk = state
        if self.unflushed is not None:
            self.unflushed.append(state)


class Cluster:
    """A cluster with `shards` primaries. The other machines are replicas. The first `voters` machines vote.

    Args:
        routers: further machines, which gossip and vote as routers. Clients do not use them.
        settings: the nodes' parameters, as `name=value`.
        durability: the value of `write-durability`.
        clocks: the offset (ms) and drift (ppm) of each machine's clocks; empty: all are equal.
        one_machine: one kernel runs all processes, and knows at once when one has exited.
        moving: slots migrate between shards.
        reshaping: nodes also change shards, and shards are added and removed.
        checked_as: the weakest durability of the run, if an operator lowers it.
        deletes: the ledger checks the clients' keys (operator.py).
        bugs: the bugs to plant in every process.
        prefix, subnet: of its processes' names and addresses. A second cluster needs other ones.
    """

    beat_ms = 100
    """The interval of each node's housekeeping."""
    has_processors = False
    """Whether the work on the bus takes time (processor.py)."""

    def __init__(
        self,
        events: Events,
        network: Network,
        *,
        nodes: int,
        shards: int,
        voters: int,
        routers: int = 0,
        settings: tuple[str, ...] = (),
        clocks: tuple[tuple[int, int], ...] = (),
        durability: str = "async",
        one_machine: bool = False,
        moving: bool = False,
        reshaping: bool = False,
        checked_as: str = "",
        deletes: bool = False,
        bugs: frozenset[str] = frozenset(),
        prefix: str = "n",
        subnet: int = 0,
    ) -> None:
        self.prefix, self.subnet = prefix, subnet
        self.ids = [CLUSTER_ID]
        """The cluster's first id, then the new id of each recovery. The last one is current."""
        self.dial_source: Callable[[Process, Address, Callable[[End | None], None]], None] | None = None
        """Connects to the cluster that this one follows."""
        self.events, self.network = events, network
        self.streams = Streams(events, network)
        self.serving, self.epochs = OneServing(), EpochsRise()
        self.durability = durability
        self._durability = checked_as or durability
        self.terms = Terms(self._durability, compares_keys=not deletes)
        if moving and not deletes:
            self.terms = MovingKeys(durability)
        self.ledger = Ledger()
        self.operator: Operator | None = None
        self.write_gaps = WriteGaps()
        self.histories = Histories()
        self.lapses = Lapses(durability)
        self.invalidations = Invalidations()
        self.shards = tuple(f"s{number}" for number in range(shards))
        self.failed_over = 0
        self.unknown_replies: list[bytes] = []
        self.value_bytes_min = 0
        """During an overload, clients pad their values to this size."""
        self.disturbed_ms = 0
        """When a fault last began or ended."""
        self._settings = (
            f"missing-copy-timeout-ms={MISSING_COPY_TIMEOUT_MS}",
            "failover-patience-ms=0",  # short faults must cause elections, or they would test no safety rule
            "save=",
            *settings,
            f"write-durability={durability}",
        )
        self._one_machine = one_machine
        self._departed: deque[Process] = deque(maxlen=DEPARTED_MAX)
        self._bugs = bugs
        self._rng = self.rng("cluster")
        self._moment = 0
        self._disks_lied = False  # no node can know what that has lost
        self._leaderships: dict[tuple[int, str], Leadership] = {}
        self._moving = moving
        self.reshaping = reshaping
        self.foreign_keys = moving  # whether keys other than `self.keys` may exist
        self._names: dict[str, str] = {"": "nobody"}
        self._by_address: dict[Address, Machine] = {}
        self._by_client_address: dict[Address, Machine] = {}
        self.machines: list[Machine] = []
        self._machine_of: dict[str, Machine] = {}
        self.keys = self._choose_keys()
        self._clients: list[Client] = []
        for number in range(nodes + routers):
            self.machines.append(Machine(number, EMPTY, Clock(events, *(clocks[number] if clocks else ()))))
        for machine in self.machines[nodes:]:
            machine.kind = "router"
        self._begin(nodes, voters)

    def _begin(self, nodes: int, voters: int) -> None:
        """Starts all processes at once. They know each other, and the first `voters` of them vote."""
        shards = len(self.shards)
        processes = [self._boot(machine, self._blank(machine)) for machine in self.machines]
        chosen = VoterSet(2, tuple(process.id for process in processes[:voters]))
        records = tuple(process.core.detector.records()[0] for process in processes)
        for process in processes:
            process.enter(chosen, records, {})
            process.start()
        processes[0].ask(SLOTS_REGISTER, self._share_slots)
        for process in processes[:nodes]:
            shard = self.shards[process.machine.number % shards]
            if process.machine.number < shards:
                process.found(shard)
            else:
                process.update_self(shard_id=shard)
                process.settle()

    def rng(self, name: str) -> Random:
        """The random source of one of this cluster's components."""
        return self.events.rng(self.prefix.removeprefix("n") + name)

    def _choose_keys(self) -> tuple[Key, ...]:
        """Chooses KEYS_PER_SHARD keys for each shard. Every third key is a counter."""
        share = SLOT_COUNT // len(self.shards)
        wanted = dict.fromkeys(range(len(self.shards)), KEYS_PER_SHARD)
        keys: list[Key] = []
        number = 0
        while any(wanted.values()):
            name = b"k%d" % number
            number += 1
            slot = slot_of(name)
            home = min(slot // share, len(self.shards) - 1)
            if wanted[home]:
                wanted[home] -= 1
                keys.append(
                    Key(name, slot, self.shards[home], "counter" if len(keys) % 3 == 2 else "register")
                )
        return tuple(keys)

    def _share_slots(self, data: Plain) -> Plain:
        share = SLOT_COUNT // len(self.shards)
        last = len(self.shards) - 1
        return data or tuple(
            (number * share, SLOT_COUNT - 1 if number == last else (number + 1) * share - 1, shard)
            for number, shard in enumerate(self.shards)
        )

    def name(self, member_id: str) -> str:
        """A member's name in traces: n2 for the one that started on machine 2."""
        return self._names.get(member_id, member_id[:8])

    def processes(self) -> list[Process]:
        return [each.process for each in self.machines if each.process is not None and not each.abandoned]

    def primary_of(self, shard: str) -> Machine | None:
        """The machine that acts as the shard's primary in its newest epoch, if any."""
        leaderships = [
            (process.leadership[1], -process.machine.number)
            for process in self.processes()
            if process.leadership is not None and process.leadership[0] == shard
        ]
        return self.machines[-max(leaderships)[1]] if leaderships else None

    def newest_topology(self) -> Topology:
        """The topology with the newest slot map that any process knows."""
        known = (*self.processes(), *self._departed)
        return max(known, key=lambda process: process.topology.slots_version).topology

    def all_lead(self) -> bool:
        """Whether every shard has a primary that runs and serves."""
        shards = [each.id for each in self.newest_topology().shards.values() if each.primary]
        running = [each for each in self.processes() if not each.machine.paused]
        if any(each.leadership is not None and each.machine.paused for each in self.processes()):
            return False
        return all(any(process.serves(shard) for process in running) for shard in shards)

    def primaries(self) -> list[Machine | None]:
        """The primary's machine for each shard; None for a shard without a primary."""
        if not self.reshaping:
            return [self.primary_of(shard) for shard in self.shards]
        owners = {shard for _, _, shard in self.newest_topology().ranges()}
        return [self.primary_of(shard) for shard in sorted(owners)]

    def replicas_of(self, machine: Machine) -> list[Machine]:
        """The machines whose processes replicate this machine's."""
        primary = machine.process
        if primary is None:
            return []
        return [
            process.machine
            for process in self.processes()
            if process is not primary and process.node.cluster.election.shard.primary == primary.id
        ]

    def voters(self) -> list[Machine]:
        """The machines of the newest voter set that any member knows."""
        sets = [process.core.voting.voter_set for process in self.processes()]
        newest = max(sets, key=lambda voters: voters.version)
        return [self._machine_of[voter] for voter in newest.voters if voter in self._machine_of]

    def voters_whole(self) -> bool:
        """Whether all members of the newest voter set still exist, and the set is not being changed."""
        sets = [process.core.voting.voter_set for process in self.processes()]
        newest = max(sets, key=lambda voters: voters.version)
        held = [voter for voter in newest.voters if voter in self._machine_of]
        lasting = [voter for voter in held if self._machine_of[voter].disk.member_id == voter]
        return not newest.joining and len(lasting) == len(newest.voters)

    # -- starting and stopping processes

    def _blank(self, machine: Machine) -> SavedState:
        shard = "" if self.reshaping else self.shards[machine.number % len(self.shards)]
        member_id = f"{self._rng.getrandbits(160):040x}"
        self._names[member_id] = f"{self.prefix}{machine.number}" + "'" * machine.formats
        return replace(EMPTY, member_id=member_id, shard_id="" if machine.lives == 0 else shard)

    def _boot(self, machine: Machine, disk: SavedState) -> Process:
        machine.lives += 1
        life = f"{self.prefix}{machine.number}/{machine.lives}"
        fixed = [f"port={7000 + machine.formats}", "cluster-allow-replica-migration=no", "dir=/"]
        config = Config.load(None, [*fixed, *self._settings, *machine.overrides])
        machine.started_with, machine.overrides = machine.overrides, ()
        process = machine.process = Process(self, machine, life, disk, config, self._bugs)
        self._by_address[process.address] = self._machine_of[process.id] = machine
        self._by_client_address[process.client_address] = machine
        return process

    def reset_parameters(self, process: Process, names: tuple[str, ...]) -> None:
        """CONFIG SET of these parameters to the values of the cluster's settings, or else of the scenario."""
        decided = process.topology.settings.by_name.items()
        settings = [f"{name}={each.value}" for name, each in decided if each.value]
        own = Config.load(None, [*self._settings, *settings])
        process.configure({name: own.show(name) or "" for name in names})

    def kill(self, machine: Machine) -> None:
        if machine.process is not None:
            self.events.trace(f"{machine.process.life} is killed")
            self._departed.append(machine.process)
            machine.process.die()
            machine.process = None
            machine.paused = False
            machine.strike = None
            machine.put_off.clear()

    def end_for_good(self, machine: Machine) -> None:
        """Kills the process and wipes the disk, so the next process there is a new member."""
        self.kill(machine)
        machine.disk, machine.unflushed, machine.restored = EMPTY, None, False
        machine.data.wipe()

    def tear(self, machine: Machine, rng: Random) -> None:
        """Truncates or corrupts a copy of the state file, and checks that a member would refuse it."""
        whole = encode_state(machine.disk.to_plain())
        at = rng.randrange(len(whole))
        torn = whole[:at] if rng.random() < 0.5 else whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]
        try:
            decode_state(torn, f"of machine {machine.number}")
        except StateError as error:
            self.events.trace(f"machine {machine.number} refuses to start: {error}")
        else:
            raise Violation(f"refused: machine {machine.number} took a state file that is torn at byte {at}")

    def ends_rolled_back(self, process: Process, ours: int, theirs: int) -> None:
        """Handles a process that exits because its state file is an old copy: an operator removes the file.

        Raises:
            Violation: the file is not an old copy.
        """
        machine = process.machine
        if not machine.restored:
            raise Violation(f"refused: {process.life} takes its disk for an old copy: {ours}, not {theirs}")
        self.events.trace(f"{process.life} stops: its disk has serial {ours}, others heard of {theirs}")
        self.end_for_good(machine)  # at once, or a healing in between would restart it with that file
        self.events.at(self.events.now_ms + JOIN_RETRY_MS, lambda: self.restart(machine, lose_disk=True))

    def lose_power(self, machine: Machine, rng: Random) -> None:
        """Kills the process. The disk keeps what was flushed, and a part of the rest."""
        self.kill(machine)
        if machine.data.lied:
            self.terms.excused |= set(self.shards)
            machine.rotten = self._disks_lied = True
        machine.data.lose_power(rng)

    def ends_damaged(self, process: Process, why: str) -> None:
        """Handles a process that cannot load its files. An operator removes them, unless the disk is only
        failing temporarily: then the next start finds them.

        Raises:
            Violation: the files should be intact.
        """
        machine = process.machine
        if not machine.rotten and not machine.data.ill:
            raise Violation(f"refused: {process.life} cannot load its data: {why}")
        self.events.trace(f"{process.life} refuses to start: {why}")
        self.kill(machine)
        if not machine.data.ill:
            machine.data.wipe()
            machine.rotten = False
            self.terms.loses_files(process.life)
        self.events.at(self.events.now_ms + JOIN_RETRY_MS, lambda: self.restart(machine, lose_disk=False))

    def restart(self, machine: Machine, *, lose_disk: bool) -> None:
        """Starts a new process. Without its disk, it is a new member and joins through any other."""
        if machine.process is not None:
            return
        if lose_disk:
            self.terms.excused |= set(self.shards)
        if lose_disk or machine.disk.registers is None:
            machine.formats += 1
            machine.disk = EMPTY
            machine.data.wipe()
        process = self._boot(
            machine, self._blank(machine) if machine.disk.registers is None else machine.disk
        )
        self.events.trace(f"{process.life} starts" + (" with an empty disk" if not process.joined else ""))
        process.start()
        if not self._belongs(process):
            self._join(process)

    def was_left_by(self, process: Process) -> None:
        """Makes a removed member rejoin, as a replica of its machine's shard."""
        process.later(JOIN_RETRY_MS, lambda: self._join(process))

    def _belongs(self, process: Process) -> bool:
        return process.joined and process.cluster_id in self.ids

    def _join(self, process: Process) -> None:
        if self._belongs(process):
            return
        others = [other for other in self.processes() if self._belongs(other) and not other.machine.paused]
        if others:
            other = self._rng.choice(others)
            if self.network.connected(process.machine.number, other.machine.number, "gossip"):
                process.join(other)
                if not process.core.meta.shard_id and not self.reshaping:
                    process.update_self(shard_id=self.shards[process.machine.number % len(self.shards)])
                    process.settle()
                return
        process.later(JOIN_RETRY_MS, lambda: self._join(process))

    def pause(self, machine: Machine) -> None:
        if machine.process is not None and not machine.paused:
            self.events.trace(f"{machine.process.life} stands still")
            machine.paused = True

    def resume(self, machine: Machine) -> None:
        """Resumes a paused process. Its queued input is delivered first, before its timers: the worst
        order."""
        if not machine.paused:
            return
        machine.paused = False
        process = machine.process
        put_off, machine.put_off = machine.put_off, []
        if process is not None:
            self.events.trace(f"{process.life} goes on")
            for due in put_off:
                due()
            if process.alive:
                process.wake()

    # -- what passes between machines

    def datagram(self, source: Process, address: Address, envelope: Envelope, cluster_id: str = "") -> None:
        """Sends it under `cluster_id`, or the sender's own."""
        machine = self._by_address.get(address)
        self.events.mark(f"{source.life} {type(envelope.message).__name__} {address[0]}")
        if machine is None:
            return
        back, spoken_in = source.address, cluster_id or source.cluster_id

        def arrive() -> None:
            process = machine.process
            there = process is not None and process.address == address
            if process is not None and there and process.cluster_id != spoken_in:
                process.at_once(lambda: process.answer_predecessor(spoken_in, envelope, back))
                return
            if process is not None and there and not self.network.rejects(machine.number):
                process.deliver(envelope, back)
            elif self.network.passes(machine.number, source.machine.number, "gossip"):
                source.later(self._rng.randint(*CONNECT_MS), lambda: source.on_refused(address))

        traffic = "votes" if isinstance(envelope.message, VOTES) else "gossip"
        self.network.datagram(source.machine.number, machine.number, arrive, traffic)

    def over_connection(self, source: Process, address: Address, then: Callable[[Process], None]) -> None:
        """Calls `then` with the process at `address`, if a connection to it would succeed."""
        machine = self._by_address.get(address)

        def talk() -> None:
            if machine is None or machine.paused or machine is source.machine or not source.joined:
                return
            process = machine.process
            if process is None or process.address != address or not process.joined:
                return
            if process.cluster_id != source.cluster_id:
                return
            if self.network.rejects(machine.number):
                return
            if self.network.connected(source.machine.number, machine.number, "gossip"):
                then(process)

        source.later(self.network.round_trip_ms(), talk)

    def check_port(self, source: Process, address: Address, then: Callable[[bool], None]) -> None:
        """Calls `then` with whether the process at `address` has exited. It works only on one machine."""
        machine = self._by_address.get(address)
        if machine is None:
            return
        gone = machine.process is None or machine.process.address != address
        if "believe-refusals" in source.bugs:  # the planted bug: a firewall's refusal looks the same
            gone = gone or self.network.rejects(machine.number)
        elif not self._one_machine:
            return
        # One ms later, so that a member heard in this ms is checked again.
        source.later(1, lambda: then(gone))

    def dial(self, source: Process | None, address: Address, done: Callable[[End | None], None]) -> None:
        """Connects to a client port. `done`: as in Process.dial. `source` is None for an outside client."""
        machine = self._by_client_address.get(address)
        number = OUTSIDE if source is None else source.machine.number

        def answer(end: End | None) -> None:
            def tell() -> None:
                if source is not None:
                    if not source.alive:
                        if end is not None:
                            end.close(reset=True)
                        return
                    if end is not None:
                        source.own(end)
                    source.at_once(lambda: done(end))
                else:
                    done(end)

            self.events.at(self.events.now_ms + self.streams.delay_ms(), tell)

        def attempt() -> None:
            if machine is not None and self.network.resets(number, machine.number):
                answer(None)
                return
            if machine is None or not self.network.connected(number, machine.number):
                return  # no answer: the caller will time out
            process = machine.process
            if process is None or process.client_address != address:
                answer(None)
                return
            here, there = self.streams.pair(number, machine.number)
            process.own(there)
            process.at_once(lambda: process.node.accept(there, f"10.1.0.{number}:1"))
            answer(here)

        self.events.at(self.events.now_ms + self.streams.delay_ms(), attempt)

    def connect_at_once(self, process: Process) -> tuple[End, End]:
        """The client's and the node's end of a new connection to a process that runs."""
        here, there = self.streams.pair(OUTSIDE, process.machine.number)
        process.own(there)
        process.node.accept(there, "10.1.0.255:1")
        return here, there

    # -- clients ---------------------------------------------------------------------------------------------

    def start_clients(self, options: Options) -> None:
        """Starts the scenario's number of clients, and a writer for each shard if gaps are checked."""
        self.foreign_keys |= bool(options.lasts_ms[1]) or options.tagged
        self.write_gaps.begin(self.shards, options.write_gap_ms_max, self.events.now_ms)
        if options.deletes:
            self.operator, self.foreign_keys = Operator(self, options), True
            self._clients += self.operator.clients
        else:
            kind = TagClient if options.tagged else Client
            self._clients += [kind(self, number, self.keys, options) for number in range(options.clients)]
        if options.clients and options.write_gap_ms_max != ANY_NUMBER:
            for key in {key.shard: key for key in self.keys}.values():
                self._clients.append(SteadyWriter(self, len(self._clients), key, options))
        for client in self._clients:
            client.start()

    def stop_clients(self) -> None:
        self.write_gaps.end(self.events.now_ms)
        for client in self._clients:
            client.stop()

    def client_addresses(self, *, with_paused: bool = True) -> tuple[Address, ...]:
        """The client address of each node's machine."""
        return tuple(
            (f"10.0.{self.subnet}.{machine.number + 1}", 7000 + machine.formats)
            for machine in self.machines
            if machine.kind == "node" and (with_paused or not machine.paused)
        )

    def life_at(self, address: Address) -> str:
        """The name of the process run that listens at `address`; '' if there is none."""
        machine = self._by_client_address.get(address)
        process = None if machine is None else machine.process
        return "" if process is None else process.life

    def moment(self) -> int:
        """A new, strictly increasing moment for the histories."""
        self._moment += 1
        return self._moment

    # -- reports to the checkers -----------------------------------------------------------------------------

    def contents(self, keyspace: Keyspace, shard: str) -> dict[bytes, bytes]:
        """The existing keys of one shard, with their values."""
        found: dict[bytes, bytes] = {}
        for key in self.keys:
            if key.shard == shard:
                value = keyspace.get(0, key.name)
                if value is not None:
                    found[key.name] = value
        if len(found) != keyspace.size(0) and not self.foreign_keys:
            raise Violation(f"prefix: {keyspace.size(0)} keys, of which {len(found)} were ever written")
        return found

    def takes_leadership(self, process: Process, shard: str, epoch: int) -> None:
        """Reports that the process begins its term as primary."""
        if process.machine.abandoned:
            return
        node = process.node
        history = node.replication.history
        self.failed_over += self.terms.present(shard) is not None
        keys = self.contents(node.engine.keyspace, shard)
        self.histories.begins(shard, Leadership(epoch, process.life), keys)
        continued, offset = history.id, node.engine.effects.offset
        if not self.terms.knows(history.id) and history.second_id:
            continued, offset = history.second_id, history.second_end
        in_sync, lost_before = self.epochs.counted_on(shard, epoch), self.terms.lost
        self.terms.begins(
            Term(shard, epoch, process.life, history.id, keys),
            continued=continued,
            offset=offset,
            witness=self._witness(process, shard),
            alive=frozenset(other.life for other in self.processes()),
            counted_on=frozenset(other.life for other in self.processes() if self.name(other.id) in in_sync),
        )
        records = [each for each in node.cluster.election.failover_records if each.new_epoch == epoch]
        statement = records[-1].lost if records else "nothing: no failover"
        self.events.trace(f"{process.life} reports as lost, at moment {self._moment}: {statement}")
        if not statement.startswith(NOTHING_LOST):
            if self.operator is not None:
                self.operator.admits_loss(process, shard)
        elif self.terms.lost > lost_before and not self._disks_lied:
            raise Violation(
                f"failover-log: {process.life} lacks {self.terms.lost - lost_before} acknowledged writes of"
                f" shard {shard} in epoch {epoch}, and reports as lost: {statement}"
            )
        elif self.operator is not None and self._disks_lied:
            self.operator.admits_loss(process, shard)

    def holders(self, history: str, offset: int) -> tuple[str, ...]:
        """The process runs that have this history up to `offset`. It includes those that died recently,
        because their acknowledgement may still be in flight."""
        known = (*(each.process for each in self.machines if each.process is not None), *self._departed)
        if self._durability == "fsync":
            return tuple(process.life for process in known if process.node.has_on_disk(history, offset))
        return tuple(process.life for process in known if process.node.holds(history, offset))

    def leaderships(self) -> frozenset[Leadership]:
        """The current primaries, each with its epoch."""
        return frozenset(
            Leadership(process.leadership[1], process.life)
            for process in self.processes()
            if process.leadership is not None
        )

    def _witness(self, process: Process, shard: str) -> str:
        """Another member of the shard with a complete, non-empty copy, reachable or not. '' if there is none,
        or if `process` has waited the full missing-copy-timeout-ms for it."""
        records = process.node.cluster.election.failover_records
        timeout_ms = process.node.config.integer("missing-copy-timeout-ms")
        if records and 0 < timeout_ms <= process.now_ms() - records[-1].noticed_ms:
            return ""
        for other in self.processes():
            replication = other.node.replication
            belongs = other.node.cluster.election.shard.id == replication.copy.shard_id == shard
            if (
                other is not process
                and belongs
                and replication.copy.is_whole
                and other.node.engine.keyspace.size(0)
            ):
                return other.life
        return ""

    def answered(self, process: Process, leadership: tuple[str, int] | None, *, held: bool) -> Leadership:
        """Reports a successful reply to a client, sent under `leadership` (shard and epoch).

        A `held` reply may be sent late: it shows the state when the command ran, and all required copies have
        confirmed that since. The histories check whether it was correct.

        Raises:
            Violation: another node serves that shard now, or the process is not a primary.
        """
        if leadership is None:
            raise Violation(f"one-serving: {process.life} answers a client and is no primary")
        self.events.mark(f"{process.life} acknowledges {leadership[0]}")
        if not held:
            self.serving.acknowledges(leadership[0], leadership[1], process.life, self.events.now_ms)
        under = self._leaderships.get((leadership[1], process.life))
        if under is None:  # all replies of one term share one object
            under = self._leaderships[leadership[1], process.life] = Leadership(leadership[1], process.life)
        return under

    # -- after healing

    def slots(self) -> tuple[int, ...]:
        """One slot of each shard. It represents all the shard's slots while nothing migrates."""
        share = SLOT_COUNT // len(self.shards)
        return tuple(number * share for number in range(len(self.shards)))

    def waits_for_operator(self, shard_id: str) -> bool:
        """Whether the shard waits for an operator, by design.

        That is so if no copy is eligible, and the disk of the primary or of an in-sync copy is lost. A member
        that lost its disk cannot report that it is empty.
        """
        processes = self.processes()
        views = [process.topology.shards.get(shard_id) for process in processes]
        view = max((view for view in views if view is not None), key=lambda view: view.epoch, default=None)
        if view is None:
            return False
        awaited = {view.primary, *(view.in_sync if view.quorum else ())}
        if awaited <= {process.id for process in processes}:
            return False
        for process in processes:
            election = process.node.cluster.election
            entitled = process.id in view.in_sync if view.quorum else election.copy.epoch == view.epoch
            whole = process.node.replication.copy.is_whole and election.copy.is_current
            if election.shard.id == shard_id and whole and entitled:
                return False
        return True

    def _judged(self) -> list[tuple[int, str]]:
        """Slots and their shards that must be served in the end."""
        homes = list(zip(self.slots(), self.shards, strict=True))
        if self._moving:
            newest = self.newest_topology()
            homes = [(key.slot, newest.slot_owner(key.slot)) for key in self.keys]
        return [(slot, shard_id) for slot, shard_id in homes if not self.waits_for_operator(shard_id)]

    def trouble(self) -> str:
        """Describes what does not work yet; '' when everything works."""
        processes = self.processes()
        if len(processes) < len(self.machines):
            return f"{len(self.machines) - len(processes)} processes are down"
        judged = self._judged()
        for slot, shard_id in judged:
            serving = [process for process in processes if process.serves(shard_id)]
            if len(serving) != 1:
                names = ", ".join(process.life for process in serving) or "nobody"
                return f"slot {slot} is served by {names}"
            for process in processes:
                shard = process.topology.shards.get(process.topology.slot_owner(slot))
                if shard is None or shard.primary != serving[0].id:
                    return f"{process.life} does not know that {serving[0].life} serves slot {slot}"
        for process in processes:
            for other in processes:
                view = process.topology.members.get(other.id)
                if view is None or view.status != "alive":
                    return f"{process.life} does not hold {other.life} alive"
            follows = process.node.cluster.election.shard.id
            if (self.reshaping or process.machine.kind == "router") and not follows:
                continue  # the shape has no role for it
            unlinked = process.leadership is None and not process.node.replication.link_up
            if unlinked and not self.waits_for_operator(follows):
                return f"{process.life} has no primary to copy"
            if to_do(process.topology):
                return f"{process.life} says of the target topology: {to_do(process.topology)}"
        return self._settings_trouble(processes)

    def _settings_trouble(self, processes: list[Process]) -> str:
        """Names a process that has another value than the newest settings give it."""
        newest = max((each.topology.settings for each in processes), key=lambda each: each.revision)
        if not newest.revision:
            return ""
        own = Config.load(None, self._settings)
        for name, setting in newest.by_name.items():
            wanted = own.show(name) if setting.value is None else setting.value
            for process in processes:
                found = process.node.config.show(name)
                is_own = setting.value is None and f"{name}={found}" in process.machine.started_with
                if found != wanted and not is_own:
                    return f"{process.life} has {name} {found}, and the cluster has decided on {wanted}"
        return ""

    def check_owners(self) -> None:
        """Raises Violation unless all members name the same owner for every slot."""
        slots = [slot for slot, _shard in self._judged()]
        one_owner(
            {
                process.life: {slot: self.name(process.owner_of(slot)) for slot in slots}
                for process in self.processes()
            },
            slots,
        )

    def check_histories(self) -> None:
        """Raises Violation unless what clients saw was allowed."""
        # A key may change its shard when slots migrate. With `async` they migrate without faults, so nothing
        # is lost.
        durability = "quorum" if self._moving else self._durability
        self.ledger.check()
        self.histories.check(durability, self.terms.bereft | self.terms.excused)

    def check_copies(self) -> None:
        """Raises Violation unless every linked replica that has caught up holds its primary's data."""
        for process in self.processes():
            node = process.node
            shard = node.cluster.election.shard.id
            if process.leadership is None and node.replication.in_sync:
                keys = self.contents(node.engine.keyspace, shard)
                history = node.replication.history.id
                self.terms.check_copy(process.life, shard, history, node.replication.offset, keys)
        self.check_digests()

    def check_digests(self) -> None:
        """Raises Violation unless all running copies at one offset of one history are equal."""
        first_at: dict[tuple[str, int], Process] = {}
        for process in self.processes():
            replication = process.node.replication
            if process.machine.paused or process.node.engine.loading or not replication.in_sync:
                continue
            other = first_at.setdefault((replication.history.id, replication.offset), process)
            if other is not process and other.node.digest != process.node.digest:
                raise Violation(
                    f"prefix: {process.life} and {other.life} are both at offset {replication.offset}"
                    " and their digests differ"
                )
