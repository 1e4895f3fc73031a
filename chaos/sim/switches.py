"""Several clusters that follow a source or each other, and operators who move the writes among them.

Switches overlap, stall and are killed at a random step. The checker `switched` demands that at most one side
takes writes, that the next one has every write of the last, and that a repeated switch ends each outage.
If no cutover has succeeded by the end, one must succeed once the faults are over.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from chaos.sim.checkers import Violation
from chaos.sim.cluster import Cluster
from chaos.sim.faults import Faults
from chaos.sim.network import Network, Weather
from chaos.sim.process import Process
from chaos.sim.redis_model import RedisModel
from chaos.sim.scenario import Options
from chaos.sim.streams import End, Streams
from chaos.sim.switch_process import CORES, SwitchProcess
from chaos.sim.tasks import run_task
from client.errors import Failed
from client.resp import encode_command
from client.topology import Address
from deploy.following.actions import Request
from deploy.following.switch_core import SwitchCore, SwitchOptions
from node.engine.requests.session import Session

type Site = Cluster | RedisModel

NEAR: Final = Weather((1, 3))
STEP_MS: Final = 10
ATTEMPT_EVERY_MS: Final = (20, 300)
STEPS_MAX: Final = 25  # a switch takes about 20 steps, and more if it must wait
STALL_MS: Final = (50, 1_500)
LAG_MS: Final = 400  # shorter than a link's timeout
CHANCES: Final = {"kill": 0.6, "stall": 0.03, "lag": 0.6, "twice": 0.3, "follow": 0.3}
SETUP_MS: Final = 2_000
RECOVER_MS: Final = 60_000


class Switches:
    """`first` takes the writes at the start, unless the options ask for a Redis server as the source."""

    def __init__(self, first: Cluster, options: Options, bugs: frozenset[str]) -> None:
        self._events = events = first.events
        self._rng = events.rng("switches")
        self._links = Network(events, NEAR)  # between the sides; the operators have a network of their own
        self._link_streams, self._near = Streams(events, self._links), Streams(events, Network(events, NEAR))
        self._core = next((CORES[bug] for bug in sorted(bugs & CORES.keys())), SwitchCore)
        self._keys = [key for key in first.keys if key.kind == "counter"]
        self._followers = [
            Cluster(
                events, Network(events, NEAR), nodes=3, shards=self._rng.randint(1, 2), voters=3, moving=True,
                bugs=bugs, prefix="bcdefgh"[number], subnet=number + 1,
            )
            for number in range(options.followers)
        ]  # fmt: skip
        self._writer: Site = RedisModel(events) if options.redis_source else first
        self._sites: list[Site] = [self._writer, *self._followers]
        self._faults = [Faults(each, options.faults) for each in self._followers]
        self._sources: dict[Cluster, Site] = {}
        self._linked: dict[Cluster, tuple[int, list[Process]]] = {}  # failovers and replicas at an attempt
        self._running: list[SwitchProcess] = []
        self._healed = False
        self.writes = self.handovers = self.kills = 0
        for cluster in (first, *self._followers):
            cluster.dial_source = self._dial
            cluster.keys = first.keys

    def start(self) -> None:
        for number, cluster in enumerate(self._followers, 1):
            self._follow(cluster, self._rng.choice(self._sites[:number]))
        self._events.run_until(self._events.now_ms + SETUP_MS)
        self._step()
        self._operate()
        for each in self._faults:
            each.start()

    def heal(self) -> None:
        self._healed = True
        for each in self._faults:
            each.stop()

    def check_recovery(self) -> None:
        """Repeated switches must make a side writable, and must have moved the writes at least once.

        A source that kept the writes all along keeps every other promise, even if following never works.
        """
        events, deadline_ms = self._events, self._events.now_ms + RECOVER_MS
        while events.now_ms < deadline_ms:
            if not any(each.alive for each in self._running):
                if self.handovers and any(map(_is_writable, self._sites)):
                    return
                self._attempt(self._rng.choice(list(self._sources)))
            events.run_until(events.now_ms + 10 * STEP_MS)

        trouble = "no side takes writes" if self.handovers else "no follower has ever taken over the writes"
        raise Violation(f"liveness: {trouble}, though cutovers were repeated for {RECOVER_MS} ms")

    # -- connections

    def _connect(self, address: Address, streams: Streams) -> End | None:
        here, there = streams.pair(0, int(address.host.rpartition(".")[2]))
        for site in self._sites:
            if isinstance(site, RedisModel):
                if address == site.address:
                    site.accept(there)
                    return here
            elif called := next((each for each in site.processes() if each.client_address == address), None):
                called.own(there)
                called.at_once(partial(called.node.accept, there, "10.2.0.1:1"))
                return here
        return None

    def _dial(self, caller: Process, address: tuple[str, int], done: Callable[[End | None], None]) -> None:
        end = self._connect(Address(*address), self._link_streams)
        if end is not None:
            caller.own(end)
        done(end)

    def _happens(self, what: str) -> bool:
        return not self._healed and self._rng.random() < CHANCES[what]

    # -- the operators

    def _process(self) -> SwitchProcess:
        process = SwitchProcess(self._events, lambda address: self._connect(address, self._near))
        self._running = [*(each for each in self._running if each.alive), process]
        return process

    def _follow(self, cluster: Cluster, source: Site) -> None:
        process, seeds = self._process(), ",".join(map(str, _addresses(source)))
        self._sources[cluster] = source

        async def follow() -> None:
            words = ("FOLLOW", "START", seeds, "REPLACE", "NOCHECK")
            await process.send([Request(self._rng.choice(_addresses(cluster)), [words])])
            process.kill()

        self._events.trace(f"{_name(cluster)} is to follow {_name(source)}")
        run_task(follow())

    def _operate(self) -> None:
        if self._healed:
            return
        self._events.at(self._events.now_ms + self._rng.randint(*ATTEMPT_EVERY_MS), self._operate)
        idle = not any(each.alive for each in self._running)
        others = [each for each in self._sites if isinstance(each, Cluster) and each is not self._writer]
        stranded = [each for each in others if self._sources.get(each) is not self._writer]
        if idle and stranded and self.handovers and _is_writable(self._writer) and self._happens("follow"):
            self._follow(self._rng.choice(stranded), self._writer)
        elif (idle or self._happens("twice")) and (
            following := [each for each in others if each in self._sources]
        ):
            direct = [each for each in following if each not in stranded]
            self._attempt(self._rng.choice(direct * 3 + following))

    def _attempt(self, cluster: Cluster) -> None:
        process, source = self._process(), self._sources[cluster]
        sides = (process.side(_addresses(each)) for each in (source, cluster))
        core = self._core(next(sides), next(sides), SwitchOptions(sample_keys=0, timeout_s=2), self._rng)
        name = f"the switch from {_name(source)} to {_name(cluster)}"
        last_step, steps = self._rng.randrange(STEPS_MAX) if self._happens("kill") else -1, 0
        replicas = [
            each for each in cluster.processes() if each.leadership is None and each.node.replication.link_up
        ]
        self._linked[cluster] = cluster.failed_over, replicas
        if replicas and self._happens("lag"):
            for machine in cluster.machines:
                self._delay(cluster.network, machine.number, replicas[0].machine.number)
        elif self._happens("lag"):
            self._delay(self._links, self._rng.randint(1, 2), 0)

        def kill() -> None:
            if process.alive:
                self._events.trace(f"{name} is killed in step {last_step}")
                self.kills += 1
                process.kill()

        async def before_step() -> None:
            nonlocal steps
            if self._happens("stall"):
                await process.jobs.pause(self._rng.randint(*STALL_MS))
            if steps == last_step:  # before, between or after the requests of this step
                self._events.at(self._events.now_ms + self._rng.randint(0, 6), kill)
            steps += 1

        async def run() -> None:
            try:
                await process.run(core, before_step)
                self._events.trace(f"{name} has ended after {steps} steps")
            except Failed as error:
                self._events.trace(f"{name} fails: {error}")
            process.kill()

        run_task(run())

    def _delay(self, network: Network, sender: int, receiver: int) -> None:
        network.cut(sender, receiver, ("replication",))
        mend = partial(network.mend, sender, receiver, ("replication",))
        self._events.at(self._events.now_ms + LAG_MS, mend)

    # -- the clients and the checker

    def _step(self) -> None:
        self._events.at(self._events.now_ms + STEP_MS, self._step)
        writable = [each for each in self._sites if _is_writable(each)]
        if len(writable) > 1:
            raise Violation(f"switched: {' and '.join(map(_name, writable))} take writes at the same time")
        if writable and writable[0] is not self._writer:
            assert isinstance(writable[0], Cluster)
            self._check_handover(self._writer, writable[0])
            self._events.trace(f"{_name(writable[0])} has taken over the writes")
            self._writer = writable[0]
            self._sources.pop(writable[0], None)
            self.handovers += 1
        if writable and not self._healed:
            self._write(writable[0])

    def _write(self, site: Site) -> None:
        key, text = self._rng.choice(self._keys), b"%d " % self.writes
        self.writes += 1
        name = b"{%b}switched" % key.name
        if isinstance(site, RedisModel):
            site.append(name, text)
            return
        for process in _holders(site, key.slot):
            if (
                process.leadership is not None
                and not process.machine.paused
                and not process.node.engine.paused
            ):
                process.node.update_time()
                Session(process.node.engine).feed(encode_command(b"APPEND", name, text))
                process.turn()

    def _check_handover(self, old: Site, new: Cluster) -> None:
        failovers, replicas = self._linked[new]
        if new.failed_over != failovers:  # its replica may have had no link, which the switch warns of
            return
        for key in self._keys:
            name = b"{%b}switched" % key.name
            if isinstance(old, RedisModel):
                written = old.values.get(name, b"")
            else:
                written = min(
                    (_value(each, name) for each in _holders(old, key.slot) if each.leadership), default=b""
                )
            for process in _holders(new, key.slot):
                awaited = process.leadership is not None or (
                    process in replicas and process.node.replication.link_up
                )
                if awaited and not _value(process, name).startswith(written):
                    raise Violation(f"switched: {process.life} lacks the last writes to slot {key.slot}")


def _name(site: Site) -> str:
    return "Redis" if isinstance(site, RedisModel) else f"cluster {site.prefix}"


def _addresses(site: Site) -> list[Address]:
    return (
        [site.address]
        if isinstance(site, RedisModel)
        else [Address(*each) for each in site.client_addresses()]
    )


def _is_writable(site: Site) -> bool:
    if isinstance(site, RedisModel):
        return site.writable
    return any(
        each.leadership is not None
        and each.serves(each.leadership[0])
        and each.node.engine.write_refusal is None
        for each in site.processes()
    )


def _holders(cluster: Cluster, slot: int) -> list[Process]:
    return [
        each
        for each in cluster.processes()
        if each.topology.slot_owner(slot) == each.node.cluster.election.shard.id
    ]


def _value(process: Process, name: bytes) -> bytes:
    return process.node.engine.keyspace.get(0, name) or b""
