"""The trio shell of a cluster node: drives its shard role and carries out operators' commands.

    Service.wait_changed --> ShardRole.observe
    time, wake ------------> ShardRole.tick
    CLUSTER commands ------> proposals; the reply waits until our own topology shows the decision

The logic is in shard_role.py, a core that the simulator drives as well.
"""

from __future__ import annotations

import logging
import random
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from client.connection import NoAnswer
from client.topology import Address
from foundation.alarm import Alarm
from gossip.register import ChangeRefused, NoMajority
from gossip.service import Service
from gossip.topology import SLOTS_REGISTER, ShardView, Topology, shard_register
from node.cluster.durability import Durability
from node.cluster.election import Election, ElectionState
from node.cluster.member import ClusterMember
from node.cluster.replies import shown_epoch
from node.cluster.shard_change import join_shard, leave_shard, until_seen
from node.cluster.shard_role import ShardRole
from node.cluster.time_limits import COMMAND_SEEN_MS
from node.config.config import Config
from node.engine.requests.engine import Engine
from node.engine.requests.reply import OK, CommandError, Reply, Status
from node.network.background_jobs import BackgroundJobs
from node.network.member_requests import open_member
from node.replication.manager import ReplicationManager
from node.slots.slot_register import assignment, assignments, new_epoch, release
from node.snapshots.slot_marks import IMPORTING
from node.write_refusals import WriteRefusals

log = logging.getLogger("grapevine.cluster")

SEEN_TIMEOUT_S: Final = COMMAND_SEEN_MS / 1000
SEARCHES_MAX: Final = 1_024  # searches that wait for other shards
NODES_BYTES_MAX: Final = 4 << 20  # of a reply to CLUSTER NODES


class ClusterNode(ClusterMember):
    """A cluster member with data. Start `run` with `nursery.start`, after the service and replication.

    Args:
        engine, replication, service, config: the node's own.
        rng: random source for waiting times.
        refusals: the reasons to refuse writes.
    """

    def __init__(
        self,
        engine: Engine,
        replication: ReplicationManager,
        service: Service,
        config: Config,
        rng: random.Random,
        refusals: WriteRefusals,
    ) -> None:
        background_jobs = BackgroundJobs()
        self._lease_moved = trio.Event()
        self.shard_role = ShardRole(
            engine,
            replication,
            service,
            config,
            rng,
            background_jobs,
            refusals,
            migrate=self._move,
            on_lease=self._notify_lease,
        )
        super().__init__(service, self.shard_role, background_jobs)

        self._config = config
        self.engine = engine
        self.replication = replication
        self.search_jobs = BackgroundJobs(SEARCHES_MAX)
        self._lock = trio.Lock()  # serializes the commands that change slots or shards

    # -- queries

    @property
    def election(self) -> Election:
        return self.shard_role.election

    @property
    def durability(self) -> Durability:
        return self.shard_role.durability

    @property
    def is_replica(self) -> bool:
        return self.replication.is_replica

    @property
    def holds_keys(self) -> bool:
        """Whether any database has a key."""
        return self.replication.copy.has_keys()

    @property
    def migrating(self) -> dict[int, str]:
        """The slots that we are migrating, each with the id of its target member."""
        return self.shard_role.routes.migrating

    @property
    def importing(self) -> dict[int, str]:
        """The slots that we are importing, each with the id of its source member."""
        return self.shard_role.routes.importing

    def prefer_endpoint(self, preferred: str) -> None:
        super().prefer_endpoint(preferred)
        self.shard_role.routes.preferred = preferred
        self.shard_role.route()

    def info_fields(self) -> list[tuple[str, object]]:
        """The section `cluster` of INFO."""
        return self.shard_role.info_fields() + self.gossip_fields()

    # -- running

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs until cancelled. Reports `started` after it has acted on the first topology."""
        self.shard_role.observe()

        async with trio.open_nursery() as nursery:
            await nursery.start(self.background_jobs.run)
            await nursery.start(self.search_jobs.run)
            nursery.start_soon(self._watch_topology)
            nursery.start_soon(self._keep_time)
            task_status.started()

    async def _watch_topology(self) -> None:
        version = 0
        while True:
            version = (await self.service.wait_changed(version)).version
            self.shard_role.observe()

    async def _keep_time(self) -> None:
        alarm = Alarm()
        self.shard_role.wake = alarm.ring

        while True:
            due_ms = self.shard_role.tick(self.service.now_ms())
            await alarm.sleep(max(1, due_ms - self.service.now_ms()))

    @property
    def lease_moved(self) -> trio.Event:
        """An event that is set when the expiry of our lease changes."""
        return self._lease_moved

    def _notify_lease(self) -> None:
        # A trio event cannot be cleared, so the next change gets a new one.
        self._lease_moved.set()
        self._lease_moved = trio.Event()

    async def _move(self, primary: str) -> None:
        try:
            await (self.replicate(primary) if primary else self.reset())
        except (CommandError, ChangeRefused, NoMajority) as error:
            log.warning("this replica stays with its primary: %s", error)

    # -- operators' commands

    async def meet(self, host: str, port: int, bus_port: int) -> None:
        """CLUSTER MEET. A node that is alone and has no keys takes its slots into the other cluster.

        redis-cli --cluster create needs that: it assigns the slots first and joins the nodes afterwards. Two
        clusters that own the same slot are still refused, and remain unchanged.
        """
        topology = self.topology
        alone = all(view.id == self.id or view.status == "left" for view in topology.members.values())
        owned = [
            slot
            for first, last in topology.ranges_of(self.election.shard.id)
            for slot in range(first, last + 1)
        ]

        may_bring_slots = bool(owned) and alone and not self.holds_keys
        if not may_bring_slots or await self._has_any(Address(host, port), owned):
            await super().meet(host, port, bus_port)
            return

        # We join without slots, and then claim them by a vote of the other cluster.
        await self.reset()
        try:
            await super().meet(host, port, bus_port)
        finally:  # if the meeting failed, this restores our slots
            await self.add_slots(owned)

    async def _has_any(self, address: Address, slots: Sequence[int]) -> bool:
        """Whether that member's cluster has assigned any of these slots. Also True without a valid reply."""
        text: object = None
        with trio.move_on_after(SEEN_TIMEOUT_S), suppress(NoAnswer):
            connection = await open_member(self._config, address, COMMAND_SEEN_MS)
            try:
                connection.on_received = _limit_size()
                text = await connection.request("CLUSTER", "NODES")
            finally:
                connection.abandon()

        return not isinstance(text, bytes) or _names_any(text, set(slots))

    async def add_slots(self, slots: Sequence[int]) -> Reply:
        """CLUSTER ADDSLOTS: assigns free slots to our shard, and founds the shard if we have none."""
        async with self._lock:
            shard_id = await self._shard_to_lead()
            await self.service.propose(SLOTS_REGISTER, assignment(slots, shard_id))

            # The reply waits until we serve the slots, so that the client's next command can use them.
            await self._until(lambda topology: all(topology.slot_owner(slot) == shard_id for slot in slots))
            await self._until_leased()
            return OK

    async def add_shard(self) -> Reply:
        """CLUSTER ADDSHARD: founds a shard without slots, unless we lead one; replies with its id."""
        async with self._lock:
            return (await self._shard_to_lead()).encode()

    async def assign_slots(self, slots_by_primary: Mapping[str, Sequence[int]]) -> Reply:
        """CLUSTER ASSIGNSLOTS: free slots go to the shards of these members, in one decision.

        Raises:
            CommandError: one of the members still leads no shard in our topology after two seconds.
        """
        # The members may have founded their shards a moment ago, unknown to our gossip.
        await self._until(lambda topology: all(map(topology.shard_led_by, slots_by_primary)))

        slots_by_shard = {}
        for member_id, slots in slots_by_primary.items():
            shard = self.topology.shard_led_by(member_id)
            if shard is None:
                raise CommandError(f"ERR not applied: {member_id} leads no shard. Send it CLUSTER ADDSHARD")
            slots_by_shard[shard.id] = slots

        await self.service.propose(SLOTS_REGISTER, assignments(slots_by_shard))
        self.shard_role.observe()
        return OK

    async def _until_leased(self) -> None:
        """Waits for the first lease of a newly founded shard."""
        with trio.move_on_after(SEEN_TIMEOUT_S):
            while not self.shard_role.has_lease:
                await self._lease_moved.wait()

    async def import_slot(self, slot: int, source_id: str) -> Reply:
        """CLUSTER SETSLOT IMPORTING on a node without a shard: founds a shard first.

        A node without a shard may be made a replica at any time, which would delete the imported keys.
        """
        async with self._lock:
            await self._shard_to_lead()
            await self._until_leased()
            self.shard_role.manual_moves.mark(IMPORTING, slot, source_id)
            return OK

    async def take_slots(self, slots: Sequence[int]) -> None:
        """Claims these slots as soon as they are free. Gives up after SEEN_TIMEOUT_S."""
        with trio.move_on_after(SEEN_TIMEOUT_S):
            topology = self.topology
            while {topology.slot_owner(slot) for slot in slots} - {"", self.election.shard.id}:
                topology = await self.service.wait_changed(topology.version)

            free = [slot for slot in slots if not self.topology.slot_owner(slot)]
            try:
                if free:
                    await self.add_slots(free)
            except (CommandError, ChangeRefused, NoMajority) as error:  # another node was faster
                log.info("slots %s are not this node's: %s", free, error)

    async def release_slots(self, slots: Sequence[int]) -> Reply:
        """CLUSTER DELSLOTS and FLUSHSLOTS: frees slots that our shard owns."""
        async with self._lock:
            ours = self.election.shard.id
            await self.service.propose(SLOTS_REGISTER, release(slots, ours))
            await self._until(lambda topology: all(topology.slot_owner(slot) != ours for slot in slots))
            return OK

    async def move_slot(self, slot: int, member_id: str) -> Reply:
        """CLUSTER SETSLOT NODE: assigns the slot to that member's shard."""
        async with self._lock:
            topology = self.topology
            led = topology.shard_led_by(member_id)
            if led is None and member_id == self.id:
                target = await self._shard_to_lead()
            elif led is None:
                raise CommandError("ERR Target node is not a master")
            else:
                target = led.id

            source = topology.slot_owner(slot)
            if source == target:  # redis-cli sends this to every primary; one vote is enough
                return OK

            await self.shard_role.manual_moves.assign(slot, source, target)
            self.service.notify(SLOTS_REGISTER, [member_id])
            await self._until(lambda topology: topology.slot_owner(slot) == target)
            return OK

    async def replicate(self, member_id: str) -> Reply:
        """CLUSTER REPLICATE: joins that primary's shard, and gives up our own shard if it is empty."""
        async with self._lock:
            await join_shard(self.shard_role, member_id)
            await self.service.save()
            return OK

    async def reset(self) -> Reply:
        """CLUSTER RESET: frees our slots and leaves our shard. A replica deletes its copy."""
        async with self._lock:
            # A removed node also stops redirecting clients by its last slot map.
            self.service.core.before_removal = None
            await leave_shard(self.shard_role)
            await self.service.save()
            return OK

    async def bump_epoch(self) -> Reply:
        """CLUSTER BUMPEPOCH: the next epoch for our shard."""
        shard = self.election.shard
        decided = await self.service.propose(
            shard_register(shard.id), new_epoch(self.id, shard, floor=self.topology.epoch)
        )

        epoch = ShardView.from_data(shard.id, decided).epoch
        return Status(f"BUMPED {shown_epoch(self.topology, epoch)}".encode())

    async def _shard_to_lead(self) -> str:
        """Our shard's id; founds one if we belong to none."""
        if self.election.leads:
            return self.election.shard.id
        if self.election.state != ElectionState.ALONE:
            raise CommandError("ERR this node is no primary: slots are assigned to primaries only")

        while True:
            cluster_id = self.service.cluster_id
            shard_id = await self.shard_role.found_shard()
            await self._until(partial(_has_shard, shard_id))

            # A node without slots may join another cluster at any time, and its shard then stays behind.
            if self.service.cluster_id == cluster_id:
                self.shard_role.observe()
                return shard_id

    async def _until(self, seen: Callable[[Topology], bool]) -> None:
        await until_seen(self.shard_role, seen)


def _has_shard(shard_id: str, topology: Topology) -> bool:
    return shard_id in topology.shards


def _limit_size() -> Callable[[int], None]:
    received_bytes = 0

    def count(more_bytes: int) -> None:
        nonlocal received_bytes
        received_bytes += more_bytes
        if received_bytes > NODES_BYTES_MAX:
            raise NoAnswer("its reply is too long")

    return count


def _names_any(text: bytes, wanted: set[int]) -> bool:
    """Whether a reply to CLUSTER NODES assigns any of these slots."""
    for line in text.decode("utf-8", "replace").splitlines():
        # The slots follow eight fields about the node. Marks of migrations are in brackets and do not match.
        for word in line.split()[8:]:
            owned = re.fullmatch(r"(\d{1,5})(?:-(\d{1,5}))?", word)
            if owned is None:
                continue

            first = int(owned[1])
            last = int(owned[2] or owned[1])
            if not wanted.isdisjoint(range(first, last + 1)):
                return True
    return False
