"""The events in a cluster's life. Each starts on a healthy cluster, while the writers write.

To cover a new event, add a class and a row of EVENTS. The run checks every copy after each.
"""

from __future__ import annotations

import shutil
import signal
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path
from random import Random
from typing import ClassVar, Final

import trio

from chaos.launching import ServerProcess
from chaos.lifecycle import machine
from chaos.lifecycle.application.terms import Harm
from chaos.lifecycle.check import check, replicated
from chaos.lifecycle.clients import memcached
from chaos.lifecycle.clock import CLOCK
from chaos.lifecycle.flood import limited_flood
from chaos.lifecycle.hosting import PAGES_NAMESPACE, QUEUE_TAG
from chaos.lifecycle.interruption import Interruption, faults_of
from chaos.lifecycle.kinds import (
    HOURS_MS,
    KINDS,
    SEARCHED_PREFIX,
    TAGS,
    Accounts,
    ExpiringFields,
    Setting,
    String,
    Tagged,
    User,
    WholeDocument,
    WholeIndex,
    expire,
    items_of,
)
from chaos.lifecycle.model import Failure
from chaos.lifecycle.region import Region, owns, until
from chaos.lifecycle.second_router import second_router
from chaos.lifecycle.world import MAXMEMORY, World
from client.inspection.node_view import NodeView
from client.inspection.survivors import survey_members
from client.ports import BUS_OFFSET
from client.resp import ErrorReply
from client.topology import parse_info
from deploy.local.access.tls_files import ca_file
from deploy.local.adoption import Adopted
from deploy.processes import ProcessKey, command_line, is_alive, send_signal
from foundation.slots import slot_of
from gossip.recovery_plan import find_survivors

PORTS: Final = 20  # the size of the port range of a region's nodes
FREEZE_S: Final = 1.5  # longer than the application waits for a reply
OPERATIONS: Final = ("scale-out", "scale-in", "restart", "down", "backup", "restore", "recover")


class Event(ABC):
    """Attributes:
    harm: what it may cost the application. With None, that rests: its data or its address is replaced.
    """

    name: ClassVar[str]
    harm: ClassVar[Harm | None] = Harm.NONE

    @abstractmethod
    async def happen(self, world: World, rng: Random) -> None:
        """Causes the event, and tells the model what it may change. All choices come from `rng`."""


async def _field(region: Region, node: NodeView, name: str) -> str:
    return parse_info(await region.call(node, "INFO"), node.address).get(name, "")


async def _until_field(region: Region, node: NodeView, name: str, value: str) -> None:
    async def differs() -> str:
        return f"{name} of {node.address} is not {value}" * (await _field(region, node, name) != value)

    await until(differs)


async def _kill(*keys: ProcessKey | None, number: signal.Signals = signal.SIGKILL) -> None:
    """Sends the signal; returns when the processes are gone."""
    chosen = [key for key in keys if key is not None]
    for key in chosen:
        send_signal(key, number)

    async def alive() -> list[ProcessKey]:
        await trio.lowlevel.checkpoint()
        return list(filter(is_alive, chosen))

    await until(alive)


def _process(region: Region, node: NodeView) -> ProcessKey:
    return next(each.key for each in region.record.started if each.port == node.address.port)


def _router(region: Region) -> ProcessKey:
    return next(each.key for each in region.record.started if each.port == region.router.port)


@contextmanager
def _frozen(key: ProcessKey) -> Iterator[None]:
    send_signal(key, signal.SIGSTOP)
    try:
        yield
    finally:
        send_signal(key, signal.SIGCONT)


async def _slow_down(key: ProcessKey) -> None:
    """Lets a process run only now and then, but within every timeout, until cancelled."""
    while True:
        with _frozen(key):
            await trio.sleep(0.2)
        await trio.sleep(0.01)


def _queue_primary(region: Region) -> NodeView:
    return next(each for each in region.primaries if owns(each, QUEUE_TAG))


async def _until_replaced(region: Region, primary: NodeView) -> None:
    async def not_replaced() -> str:
        roles = [await _field(region, each, "role") for each in region.replicas_of(primary)]
        return f"no replica replaces {primary.address}" * ("master" not in roles)

    # The wait is limited, because the replica may leave the in-sync set first, and then cannot be elected.
    with trio.move_on_after(5):
        await until(not_replaced)
        return

    barred = [await _is_barred(region, each) for each in region.replicas_of(primary)]
    if barred and all(barred):
        raise Failure(f"no replica replaces {primary.address}: all are set never to take over")


async def _is_barred(region: Region, replica: NodeView) -> bool:
    for name, value in ((b"replica-priority", b"0"), (b"cluster-replica-no-failover", b"yes")):
        if await region.call(replica, "CONFIG", "GET", name) == [name, value]:
            return True
    return False


async def _supervise(region: Region, node: NodeView) -> None:
    """Starts a node again when it dies, as its machine would. The next launcher adopts it."""
    key = _process(region, node)
    words, directory = command_line(key.pid), await trio.Path(f"/proc/{key.pid}/cwd").readlink()
    await Adopted(key).wait()
    log = region.directory_of(node) / "node.log"
    ServerProcess(f"node {node.address}", words, log, cwd=directory, start_new_session=True)


def _replica(region: Region, rng: Random) -> NodeView:
    return rng.choice(region.replicas_of(rng.choice(region.primaries)))


async def _sleep_past(when_ms: int) -> None:
    await trio.sleep(max(0, when_ms - CLOCK.latest_ms()) / 1000)


class PlannedFailover(Event):
    name = "failover"

    async def happen(self, world: World, rng: Random) -> None:
        region, replica = world.region, _replica(world.region, rng)

        async def not_promoted() -> str:
            if await _field(region, replica, "role") == "master":
                return ""
            reply = await region.call(replica, "CLUSTER", "FAILOVER")
            await trio.sleep(0.3)
            return f"{replica.address} does not take over: {reply!r}"

        await until(not_promoted)


class KillPrimary(Event):
    name, harm = "kill-primary", Harm.FAILURE

    async def happen(self, world: World, rng: Random) -> None:
        await _kill(_process(world.region, rng.choice(world.region.primaries)))


class KillReplica(Event):
    name = "kill-replica"

    async def happen(self, world: World, rng: Random) -> None:
        await _kill(_process(world.region, _replica(world.region, rng)))


class FreezePrimary(Event):
    """A primary stands still with its connections open, as a paused machine does, and then goes on."""

    name, harm = "freeze-primary", Harm.FAILURE

    async def happen(self, world: World, rng: Random) -> None:
        region = world.region
        primary = rng.choice([_queue_primary(region), *region.primaries])
        with _frozen(_process(region, primary)):
            await _until_replaced(region, primary)
            await trio.sleep(rng.uniform(0, FREEZE_S))


class FreezeRouter(Event):
    name, harm = "freeze-router", Harm.FAILURE | Harm.STALL

    async def happen(self, world: World, _rng: Random) -> None:
        with _frozen(_router(world.region)):
            await trio.sleep(FREEZE_S)


class StopRouter(Event):
    """The router gets SIGTERM while the queue's replica is slow, so that replies are always in flight."""

    name = "stop-router"

    async def happen(self, world: World, rng: Random) -> None:
        region, router = world.region, _router(world.region)
        replica = rng.choice(region.replicas_of(_queue_primary(region)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_slow_down, _process(region, replica))
            await trio.sleep(rng.uniform(0.05, 0.2))
            await _kill(router, number=signal.SIGTERM)
            nursery.cancel_scope.cancel()


class KillRouter(Event):
    name, harm = "kill-router", Harm.FAILURE

    async def happen(self, world: World, _rng: Random) -> None:
        await _kill(_router(world.region))


class KillAll(Event):
    """Every process dies at once, and restarts from its AOF."""

    name, harm = "kill-all", Harm.FAILURE

    async def happen(self, world: World, _rng: Random) -> None:
        region = world.region
        # With everysec, a write may be acknowledged before a starved disk thread has written it.
        await region.send_to(region.nodes, "CONFIG", "SET", "appendfsync", "always")
        await world.writers.progress(50)
        await _kill(region.record.launcher, *(each.key for each in region.record.started))
        await region.up()


class StopSeveral(Event):
    """SIGTERM to all nodes of one shard and to some other members, at once."""

    name, harm = "stop-several", Harm.FAILURE

    async def happen(self, world: World, rng: Random) -> None:
        region, primary = world.region, rng.choice(world.region.primaries)
        ports = {each.address.port for each in (primary, *region.replicas_of(primary))}
        chosen = [each.key for each in region.record.started if each.port in ports or rng.random() < 0.3]
        await _kill(*rng.sample(chosen, len(chosen)), number=signal.SIGTERM)


class Recover(Event):
    """All machines but one node of each shard are lost for good. After the recovery, empty ones join."""

    name, harm = "recover", None

    async def happen(self, world: World, rng: Random) -> None:
        region = world.region
        copies = [[primary, *region.replicas_of(primary)] for primary in region.primaries]
        survivors = [rng.choice(each) for each in copies]
        ports = {each.address.port for each in survivors}
        if interruption := region.interruptions.get("recover"):  # only a survivor can meet a fault
            victim = _process(region, rng.choice(survivors)).pid
            region.interruptions["recover"] = replace(interruption, victim=victim)
            await region.send_to(survivors, "CONFIG", "SET", "appendfsync", "always")  # as for KillAll
        lost = [each for each in region.record.started if each.port not in ports]
        async with world.writers.held():  # with write-quorum 1, a slow replica may lack acknowledged writes
            await replicated(region)
            await _kill(region.record.launcher, *(each.key for each in lost))
        with region.entered():
            survey = await survey_members(survivors[0].address)
        # Among many shards, the survivors may happen to be a majority.
        if not find_survivors(list(survey.reports.values())).have_majority:
            for each in lost:
                shutil.rmtree(region.directory / each.name)
            # Commands contact the first node.
            region.nodes.sort(key=lambda each: each.address.port not in ports)
            async with trio.open_nursery() as nursery:
                for node in survivors if interruption else ():
                    nursery.start_soon(_supervise, region, node)
                await region.command("recover", *region.access, "--yes", says_when_done="needs no recovery")
                nursery.cancel_scope.cancel()
        await region.up()


class RestartFromLog(Event):
    name, harm = "restart-aof", Harm.REFUSALS

    async def happen(self, world: World, _rng: Random) -> None:
        await world.region.down()
        await world.region.up()


class RestartFromSnapshot(Event):
    name, harm = "restart-snapshot", Harm.REFUSALS

    async def happen(self, world: World, _rng: Random) -> None:
        await world.region.down()
        for node in world.region.nodes:
            shutil.rmtree(world.region.directory_of(node) / "appendonlydir")
        await world.region.up()


class Rewrite(Event):
    name = "rewrite"

    async def happen(self, world: World, _rng: Random) -> None:
        region = world.region
        await region.send_to(region.nodes, "BGREWRITEAOF")
        await region.send_to(region.nodes, "BGSAVE", "SCHEDULE")
        for node in region.nodes:
            await _until_field(region, node, "aof_rewrite_in_progress", "0")


class LongRequest(Event):
    """A transfer outlasts the lease and every timeout, beside an AOF rewrite and a planned failover."""

    name, harm = "long-request", Harm.FAILURE
    PAUSE_MS: Final = 11_000  # router-timeout-ms is the longest

    async def happen(self, world: World, rng: Random) -> None:
        region, item = world.region, rng.choice(Accounts().items())
        primary = next(each for each in region.primaries if owns(each, item.name.encode()))
        write = Accounts().transfer(rng, item, self.PAUSE_MS, through_proxy=rng.random() < 0.5)
        await region.send_to(region.nodes, "CONFIG", "SET", "repl-timeout", 3)
        await region.send_to([primary], "BGREWRITEAOF")
        async with world.writers.held((Accounts.name,)), trio.open_nursery() as nursery:
            nursery.start_soon(world.writers.insist, write)
            if rng.random() < 0.5:
                await trio.sleep(rng.random())
                await region.call(rng.choice(region.replicas_of(primary)), "CLUSTER", "FAILOVER")
        await region.send_to(region.nodes, "CONFIG", "SET", "repl-timeout", 60)


class ChangePersistence(Event):
    """The parameters of the files change back and forth, and must not stop the writers."""

    name = "persistence"
    CHANGES: Final = (
        (("appendfsync", "always"),),
        (("appendfsync", "no"),),
        (("appendonly", "yes"), ("write-durability", "fsync")),
        (("write-durability", "quorum"), ("appendfsync", "everysec")),
        (("write-durability", "quorum"), ("appendonly", "no"), ("appendonly", "yes")),
        (("auto-aof-rewrite-min-size", "1"), ("auto-aof-rewrite-percentage", "1")),
        (("aof-timestamp-enabled", "yes"),),
        (("save", "1 1"),),
    )

    async def happen(self, world: World, rng: Random) -> None:
        region = world.region
        names = {name for change in self.CHANGES for name, _ in change}
        before = await region.call(region.nodes[0], "CONFIG", "GET", *names)
        for change in rng.sample(self.CHANGES, len(self.CHANGES)):
            for pair in change:
                if pair == ("write-durability", "fsync"):
                    await self._until_logs_are_complete(region)
                await region.send_to(region.nodes, "CONFIG", "SET", *pair)
            await world.writers.progress(20)
        await self._until_logs_are_complete(region)
        await region.send_to(region.nodes, "CONFIG", "SET", *before)

    async def _until_logs_are_complete(self, region: Region) -> None:
        """With `fsync`, a primary refuses writes until a log that was just turned on has its base."""
        for node in region.nodes:
            await _until_field(region, node, "grapevine_aof_complete", "1")


class CutLinks(Event):
    """Cuts replication while TTLs are extended, until the old TTLs have passed."""

    name, harm = "cut-links", Harm.FAILURE

    async def happen(self, world: World, _rng: Random) -> None:
        region, fields = world.region, ExpiringFields()
        keys, hashes = String().items(), fields.items()[:20]
        ports = f"{region.port}:{region.port + PORTS}"
        async with world.writers.held():
            old_ms = CLOCK.latest_ms() + 3_000
            await world.writers.write(expire(item, old_ms) for item in keys)
            await world.writers.write(fields.put(item, b"a", b"kept", old_ms) for item in hashes)
            await replicated(region)
            with machine.dropping(f"-p tcp -d 127.0.0.1 --sport {ports}"):
                await world.writers.write(expire(item, old_ms + HOURS_MS) for item in keys)
                await world.writers.write(fields.expire(item, b"a", old_ms + HOURS_MS) for item in hashes)
                await _sleep_past(old_ms + 500)


class Partition(Event):
    """A primary reaches only its clients, until a replica has replaced it."""

    name, harm = "partition", Harm.FAILURE

    async def happen(self, world: World, rng: Random) -> None:
        region, primary = world.region, rng.choice(world.region.primaries)
        port, bus = primary.address.port, primary.address.port + BUS_OFFSET
        rules = [f"-p {protocol} --{end} {bus}" for protocol in ("udp", "tcp") for end in ("sport", "dport")]
        with machine.dropping(*rules, f"-p tcp -d 127.0.0.1 --sport {port}"):
            await _until_replaced(region, primary)


class SlowFullSync(Event):
    """A replica loses its data files, and copies its primary over a slow link."""

    name = "slow-sync"

    async def happen(self, world: World, rng: Random) -> None:
        region, replica = world.region, _replica(world.region, rng)
        await world.add_ballast(rng, 2 << 20)
        shutil.rmtree(region.directory_of(replica) / "appendonlydir")
        (region.directory_of(replica) / "dump.rdb").unlink(missing_ok=True)
        await _kill(_process(region, replica))
        with machine.slow_links(region.port, region.port + PORTS, 2_000_000):
            await region.healthy()


class ScaleOut(Event):
    name = "scale-out"

    async def happen(self, world: World, _rng: Random) -> None:
        await self.scale(world.region, "--shards", min(4, len(world.region.primaries) + 1))

    async def scale(self, region: Region, option: str, number: int) -> None:
        """Runs grapevine scale."""
        await region.command("scale", "--dir", region.directory, option, number)
        await region.healthy()
        if option == "--shards" and len(region.primaries) != number:
            raise Failure(f"grapevine scale has succeeded with {len(region.primaries)} shards, not {number}")


class ScaleIn(ScaleOut):
    name = "scale-in"

    async def happen(self, world: World, _rng: Random) -> None:
        await self.scale(world.region, "--shards", max(1, len(world.region.primaries) - 1))


class MoveSlots(Event):
    """The slots of the application's queue and of its channels move to another shard, and back."""

    name = "move-slots"

    async def happen(self, world: World, rng: Random) -> None:
        region = world.region
        for slot in (slot_of(QUEUE_TAG), 0):
            home = self._owner(region, slot)
            if others := [each for each in region.primaries if each.id != home.id]:
                await self._move(region, slot, rng.choice(others))
                await world.writers.progress(20)
                await self._move(region, slot, home)

    def _owner(self, region: Region, slot: int) -> NodeView:
        return next(each for each in region.primaries if any(low <= slot <= high for low, high in each.owned))

    async def _move(self, region: Region, slot: int, target: NodeView) -> None:
        async def not_moved() -> str:
            await region.healthy()
            owner = self._owner(region, slot)
            # On a busy machine, the target's replica may have taken over.
            target_id = next(each.primary_id or each.id for each in region.nodes if each.id == target.id)
            if owner.id == target_id:
                return ""
            reply = await region.call(
                owner, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id
            )
            return f"slot {slot} stays at {owner.address}: {reply!r}"

        await until(not_moved)


class TwoRouters(Event):
    """The application's neighbours also use a second router, during planned operations and a failure."""

    name, harm = "two-routers", None

    async def happen(self, world: World, rng: Random) -> None:
        async with second_router(world.region, _router(world.region)) as port:
            for events in ((PlannedFailover(), MoveSlots()), (rng.choice((KillPrimary(), FreezePrimary())),)):
                async with world.application(events[0].harm, rng, port):
                    for event in events:
                        await event.happen(world, rng)
                        await world.region.healthy()


class Backup(Event):
    """Takes a backup over a slow link, so that keys change and fields expire during the snapshots."""

    name = "backup"

    async def happen(self, world: World, rng: Random) -> None:
        region, fields = world.region, ExpiringFields()
        target = Path(tempfile.mkdtemp(dir=world.directory)) / "backup"
        await world.add_ballast(rng, 6 << 20)
        async with world.writers.held():
            await world.writers.write(
                fields.put(item, b"b", b"long", CLOCK.latest_ms() + HOURS_MS) for item in fields.items()
            )
            with world.model.recording() as states:
                async with trio.open_nursery() as nursery:
                    ended = trio.Event()
                    nursery.start_soon(self._write_meanwhile, world, rng, target.parent, ended)
                    with machine.slow_links(region.port, region.port + PORTS, 1_500_000):
                        await region.command("backup", *region.access, "--to", target)
                    ended.set()
        world.backup = (target, states)

    async def _write_meanwhile(self, world: World, rng: Random, folder: Path, ended: trio.Event) -> None:
        """Renews short TTLs of fields until the snapshots have begun, and then changes the other keys."""
        fields = ExpiringFields()
        while not ended.is_set() and not await trio.to_thread.run_sync(_has_data, folder):
            item = rng.choice(fields.items())
            soon_ms = CLOCK.latest_ms() // 100 * 100 + 900
            await world.writers.write([fields.put(item, b"a", b"short", soon_ms)])
            await trio.sleep(0.005)
        # An invalidation now would let the model accept a backup without tagged keys.
        others = [item for item in items_of("key") if item.kind not in ("fields", "tagged")]
        await world.writers.write(KINDS[item.kind].write(rng, item) for item in others)


def _has_data(folder: Path) -> bool:
    try:
        return any(each.stat().st_size for each in folder.glob("*/*.rdb"))
    except FileNotFoundError:  # the finished backup was renamed
        return True


class Restore(Event):
    name, harm = "restore", None

    async def happen(self, world: World, rng: Random) -> None:
        if world.backup is None:
            await Backup().happen(world, rng)
        assert world.backup is not None
        async with world.writers.held():
            await world.region.healthy()
            await world.restore(world.backup[1], world.backup[0])
            await world.check()


class Refused(Event):
    """Operations that must be refused. They may not change a key, and no AOF may lose its history."""

    name, harm = "refused", None

    async def happen(self, world: World, rng: Random) -> None:
        region, target = world.region, Path(tempfile.mkdtemp(dir=world.directory)) / "backup"
        await region.command("backup", *region.access, "--to", target)
        async with world.writers.held():
            await world.check()
            await region.healthy()  # a primary whose disk was full may have handed over meanwhile
            emptied = rng.choice(region.primaries[: max(1, len(region.primaries) - 1)])
            if len(region.primaries) > 1:  # the restore begins on this shard, and another refuses it
                await region.send_to([emptied], "FLUSHALL")
                await region.send_to_primaries("FUNCTION", "FLUSH")
                world.model.remove(item for item in items_of("key") if owns(emptied, item.name.encode()))
                world.model.remove(item for item in items_of("shard") if item.kind == "function")
                if owns(emptied, SEARCHED_PREFIX.encode()):
                    world.model.remove(WholeIndex().items())
            rewrites = await _field(region, emptied, "aof_rewrites")
            for words in (
                ("restore", *region.access, "--from", target),
                ("backup", *region.access, "--to", target),
                (
                    "scale",
                    "--dir",
                    region.directory,
                    "--replicas",
                    0,
                    "--ending",
                    region.directory_of(emptied).name,
                ),
            ):
                if not await region.attempt(*words):
                    raise Failure(f"grapevine {words[0]} was not refused")
            if await _field(region, emptied, "aof_rewrites") != rewrites:
                raise Failure(f"a refused restore has replaced the AOF of {emptied.address}")
            await world.check()
        await world.fill(rng, "key")


class Interrupted(Event):
    """An operation meets a fault at one of its steps. It must succeed, or finish when it runs again."""

    name, harm = "interrupted", None
    STEPS: Final = {"scale": 9, "restart": 10, "down": 2, "backup": 14, "restore": 12, "recover": 3}

    async def happen(self, world: World, rng: Random) -> None:
        region, command = world.region, rng.choice(list(self.STEPS))
        fault, victim = rng.choice(faults_of(command)), _process(region, rng.choice(region.primaries)).pid
        interruption = Interruption(fault, rng.randint(1, self.STEPS[command]), victim)
        if command == "scale":
            command = "scale-in" if len(region.primaries) > 2 or rng.random() < 0.5 else "scale-out"
        await self.operate(world, rng, command, interruption)

    async def operate(self, world: World, rng: Random, command: str, interruption: Interruption) -> None:
        """Carries out one of OPERATIONS, whose first run meets the fault."""
        region, target = world.region, Path(tempfile.mkdtemp(dir=world.directory)) / "backup"
        region.interruptions[command.partition("-")[0]] = interruption
        if command.startswith("scale"):
            async with world.application(Harm.FAILURE, rng):
                await EVENTS[command].happen(world, rng)
        elif command == "restart":
            async with world.application(Harm.FAILURE, rng):
                await region.command("restart", "--dir", region.directory)
        elif command == "down":
            await region.send_to(region.nodes, "CONFIG", "SET", "appendfsync", "always")  # as for KillAll
            await RestartFromLog().happen(world, rng)
        elif command == "recover":
            await Recover().happen(world, rng)
        else:
            async with world.writers.held():
                await world.check()
                await region.command("backup", *region.access, "--to", target)
                await region.healthy()
                await world.restore(dict(world.model.states), target)
                await world.check()
        region.interruptions.clear()


class Walk(Interrupted):
    """An operation meets one fault at its first step, then at its second, until it has no more."""

    def __init__(self, operation: str, fault: str) -> None:
        self._operation, self._fault = operation, fault

    async def happen(self, world: World, rng: Random) -> None:
        region = world.region
        for step in count(1):
            if len(region.primaries) != 2:  # every step starts from the same shape
                await ScaleOut().scale(region, "--shards", 2)
            hits, victim = region.hits, _process(region, rng.choice(region.primaries)).pid
            await self.operate(world, rng, self._operation, Interruption(self._fault, step, victim))
            if region.hits == hits:
                break
            await region.healthy()
            await world.check()
            await RestartFromLog().happen(world, rng)
            await world.check()
        if step == 1:
            raise Failure(f"{self._operation} has no step that {self._fault} could meet")


class RestoreFromLogs(Event):
    name, harm = "restore-aof", None

    async def happen(self, world: World, _rng: Random) -> None:
        region, target = world.region, Path(tempfile.mkdtemp(dir=world.directory))
        async with world.writers.held():
            await world.check()
            for primary in region.primaries:
                await _until_field(region, primary, "aof_rewrite_in_progress", "0")
                await _until_field(region, primary, "aof_buffer_length", "0")
                shutil.copytree(
                    region.directory_of(primary) / "appendonlydir", target / primary.id / "appendonlydir"
                )
            await world.restore(
                dict(world.model.states), *(target / each.id / "appendonlydir" for each in region.primaries)
            )
            await world.check()


class Flush(Event):
    name, harm = "flush", None

    async def happen(self, world: World, rng: Random) -> None:
        async with world.writers.held():
            await world.region.send_to_primaries("FLUSHALL")
            world.model.remove([*items_of("key"), *WholeIndex().items()])
            await world.check()
        await world.fill(rng, "key")


class ClearCache(Event):
    """Database 0 is emptied in each way that clients have. None may touch the queue."""

    name, harm = "clear-cache", Harm.LOST_CACHE

    async def happen(self, world: World, rng: Random) -> None:
        region = world.region

        async def at_nodes() -> None:
            await region.send_to_primaries("FLUSHDB")

        async def at_proxy() -> str:
            connection = await region.connect(region.router)
            reply = await connection.request("FLUSHDB")
            connection.abandon()
            return reply.text if isinstance(reply, ErrorReply) else ""

        async def as_memcached() -> bytes:
            return (await memcached(region, b"flush_all\r\n")).removeprefix(b"OK\r\n")

        first, *others = rng.sample((at_nodes, at_proxy, as_memcached), 3)
        async with world.writers.held():
            await until(first)
            in_first = (item for item in items_of("key") if item.database == 0)
            world.model.remove(item for item in in_first if item.kind != WholeDocument.name)
            await world.check()
            for way in others:
                await until(way)
        await world.fill(rng, "key")


class Eviction(Event):
    name, harm = "eviction", Harm.LOST_CACHE | Harm.REFUSALS

    async def happen(self, world: World, rng: Random) -> None:
        region = world.region
        policy = rng.choice(["allkeys-s3fifo", "allkeys-lru", "allkeys-lfu", "allkeys-random"])
        await region.send_to(region.nodes[:1], "NAMESPACE", "DEL", PAGES_NAMESPACE)  # its quota evicts too
        with world.model.evictions(set(items_of("key")).__contains__):
            for node in region.nodes:
                limit_bytes = int(await _field(region, node, "used_memory")) + 200_000
                await region.send_to(
                    [node], "CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", limit_bytes
                )
            await region.send_to(region.nodes, "CONFIG", "RESETSTAT")  # earlier evictions prove nothing
            for total_bytes in (2 << 20, 8 << 20, 24 << 20):
                await world.add_ballast(rng, total_bytes, stays_in_ram=world.has_tiering)
                if any([await _field(region, each, "evicted_keys") != "0" for each in region.primaries]):
                    break
            else:
                raise Failure("no primary evicts beyond maxmemory")
            await world.writers.progress(50)
            await world.reset_maxmemory()
        await world.check()
        await world.fill(rng, "key")


class Tiering(Event):
    """The data outgrows maxmemory while the disk is slow. No key may be evicted."""

    name = "tiering"

    async def happen(self, world: World, rng: Random) -> None:
        region = world.region
        if not world.has_tiering:
            return
        await region.send_to(region.nodes, "CONFIG", "RESETSTAT")
        for node in region.nodes:
            limit_bytes = int(await _field(region, node, "used_memory_dataset")) + (1 << 20)
            await region.send_to(
                [node], "CONFIG", "SET", "maxmemory", limit_bytes, "debug-tiering-delay-ms", 1
            )
        await world.move_to_disk()
        await world.add_ballast(rng, 6 << 20)
        await world.writers.progress(100)
        for node in region.nodes:
            if await _field(region, node, "tiering_spilled_values") == "0":
                raise Failure(f"{node.address} has moved no value to disk")
        await region.send_to(
            region.nodes, "CONFIG", "SET", "maxmemory", MAXMEMORY, "debug-tiering-delay-ms", 0
        )


class FullDisk(Event):
    name, harm = "full-disk", Harm.FAILURE

    async def happen(self, world: World, _rng: Random) -> None:
        region = world.region

        async def still_writing() -> str:
            states = [await _field(region, each, "aof_last_write_status") for each in region.nodes]
            return "no node reports the full disk" * ("err" not in states)

        with machine.full(world.disk):
            await until(still_writing)
            await trio.sleep(1)
        for node in region.nodes:
            await _until_field(region, node, "aof_last_write_status", "ok")


class Promote(Event):
    """The spare region follows, and is promoted. The old one takes writes that vanish at its return."""

    name, harm = "promote", None

    async def follow(self, world: World) -> tuple[str | Path, ...]:
        """Makes the spare region follow; returns the words that name both sides."""
        source, spare = world.region, world.spare
        await spare.up()
        await source.healthy()
        # A follower keeps the users that it had before, even if the source has deleted them meanwhile.
        await spare.send_to(spare.nodes[:1], "ACL", "DELUSER", *(each.name for each in User().items()))
        for item in Setting().items():  # nor does it copy settings, so the operator repeats them
            (state,) = world.model.states[item]
            await spare.send_to(spare.nodes[:1], *Setting().giving(item, state).words)
        sides = (source.url, "--source-cacert", ca_file(source.directory), *spare.access)
        await spare.command("follow", *sides, "--replace")
        await world.writers.progress(100)
        return sides

    async def happen(self, world: World, _rng: Random) -> None:
        async with world.writers.held((Setting.name,)):
            await self.take_over(world)

    async def take_over(self, world: World) -> None:
        """Moves the writers to the spare region."""
        await self.follow(world)
        source, spare = world.region, world.spare

        async def differs() -> str:
            try:
                await check(spare, world.model)
            except Failure as failure:
                return f"the following region: {failure}"
            return ""

        async with world.writers.held():
            await world.check()
            await until(differs, 20)
            await spare.command("follow", "--promote", "--force", *spare.access)
            for tag in range(TAGS):
                await source.send_to(source.nodes[:1], *Tagged().invalidate(tag).words)
            await source.down()
            world.swap_regions()


class Switch(Promote):
    """A planned switch to the spare region, while the writers write."""

    name = "switch"

    async def take_over(self, world: World) -> None:
        sides = await self.follow(world)
        async with world.writers.held(("cluster",)):  # a fence stops writes to keys, not changes of users
            await world.spare.command("follow", *sides, "--finish", "--no-way-back", "--timeout", 60)
            world.swap_regions()
        async with world.writers.held():
            await world.spare.down()


class Flood(Event):
    """A user floods under a rate limit, during a planned failover or while slots move."""

    name = "flood"

    async def happen(self, world: World, rng: Random) -> None:
        async with limited_flood(world.region):
            await rng.choice((PlannedFailover(), MoveSlots())).happen(world, rng)


class Upgrade(Event):
    """A rolling restart. If the cluster runs the released program, a new launcher adopts it first."""

    name = "upgrade"

    async def happen(self, world: World, _rng: Random) -> None:
        region = world.region
        for each in (region, world.spare):
            each.program, each.settings = world.program, world.settings
        await _kill(region.record.launcher)
        await region.up()
        await region.command("restart", "--dir", region.directory, *region.options())
        region.running = world.spare.running = world.program


EVENTS: Final[dict[str, Event]] = {
    event.name: event
    for event in (
        Upgrade(), PlannedFailover(), KillPrimary(), KillReplica(), KillAll(), RestartFromLog(),
        RestartFromSnapshot(), Rewrite(), CutLinks(), Partition(), SlowFullSync(), ScaleOut(), ScaleIn(),
        Backup(), Restore(), RestoreFromLogs(), Flush(), Eviction(), FullDisk(), Promote(), Switch(),
        Recover(), Tiering(), StopSeveral(), ChangePersistence(), Refused(), Interrupted(), LongRequest(),
        FreezePrimary(), FreezeRouter(), StopRouter(), KillRouter(), MoveSlots(), ClearCache(), Flood(),
        TwoRouters(),
    )
}  # fmt: skip
WALKS: Final[dict[str, Event]] = {
    f"{operation}/{fault}": Walk(operation, fault)
    for operation in OPERATIONS
    for fault in faults_of(operation)
}
