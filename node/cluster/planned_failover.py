"""The primary's side of a planned failover, which hands the shard to a chosen replica (the successor).

    clients served   | connect to the successor and let it catch up; get promises from a majority of voters
                     | the routers empty their primary endpoints; run the requests that have arrived
    clients held     | send the last bytes; release the lease; the voters accept; the successor leads
    clients released | they are redirected to the successor, which holds them until its first lease

As much as possible happens before clients are held: the connection, the catch-up, and the first voting phase
with its disk writes. Clients are released only when the successor leads, so none is redirected to a node that
does not know of its promotion. The successor's lease request overlaps with the clients' MOVED round trip.

A primary that cannot write its state file cannot propose. It holds its clients and releases its lease in the
same way, and then sends the successor CLUSTER FAILOVER FORCE RELEASED.

A slow successor is waited for, and one that has disconnected or is dead by gossip is not. Once the lease is
released, a vote without an outcome is repeated: writes that we took meanwhile would be lost if it had won.

With `quorum`, a write that has run must be committed before the lease is released, or it gets UNKNOWN.
If a replica fails to confirm it, the attempt ends, and starts again once that one is out of the set.

A failover waits for a long request, like every task. Another long request could then outlast its time
limits, so the failover holds its clients from the start if the node has just run one.

Rejected: redirecting clients as soon as the successor has all data, and holding them there. That would save
the time of one connection. But a failed vote would send all clients back again, and the successor would have
to hold clients on the old primary's authority instead of the register's.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from foundation.slots import SLOT_COUNT
from gossip.register import ChangeRefused, NoMajority
from gossip.topology import ShardView, shard_register
from node.cluster.relaying_routers import RelayingRouters
from node.cluster.shard_register import step_down_change
from node.cluster.time_limits import (
    DISK_MS,
    LOG_MS,
    RECEIVED_MS,
    RETRY_WITHOUT_DISK_MS,
    STEP_MS,
    SUCCESSOR_LEADS_MS,
    VOTES_MAX,
    VOTES_MS,
)
from node.halting import recent_halt_ms
from node.network.member_requests import dial_within
from node.replication.received_requests import run_received
from node.slots.slot_register import withdrawal

if TYPE_CHECKING:
    from node.cluster.primary_parts import PrimaryParts
    from node.network.background_jobs import PeerConnection

log = logging.getLogger("grapevine.cluster")

WRITES_PER_VOTE: Final = 4  # each of its two may wait for another one
POLL_INTERVAL_MS: Final = 1
FORCE: Final = encode_command(b"GRAPEVINE", b"CLUSTER", b"FAILOVER", b"FORCE", b"RELEASED")
QUESTION: Final = encode_command(b"ROLE")  # answered even while clients are held; we read its first word


class NotReady(Exception):
    """The successor cannot take over now, or this node may not hand over. Nothing has changed."""


class SetOutdated(Exception):
    """The voters must record another in-sync set or mode before the last writes can be committed."""


class PlannedFailover:
    """One attempt to hand `shard` over to its nominated successor.

    If the attempt cannot start, the nomination is withdrawn. Times are in ms on the service's clock; 0 means
    that the step was not reached.

    Args:
        on_decided: gets the shard once the voters have made the successor its primary.
        on_end: called last in any case, with the ms until the next attempt.
    """

    def __init__(
        self,
        node: PrimaryParts,
        shard: ShardView,
        on_decided: Callable[[ShardView], None],
        on_end: Callable[[int], None],
    ) -> None:
        self._node = node
        self._on_decided = on_decided
        self._on_end = on_end
        self._shard = shard
        self._successor = shard.successor

        self._line: PeerConnection | None = None  # the connection to the successor
        self._routers = RelayingRouters(node)
        self._began_ms = node.service.now_ms()
        self._paused_ms = 0  # when we began to hold clients
        self._drained_ms = 0  # when the successor had all writes, and we released our lease
        self._retry_ms = 0  # the pause before the next attempt
        self._halted_ms = node.engine.halted_ms  # at the start. It grows if a long request runs meanwhile

    async def run(self) -> None:
        """Runs the failover until it succeeds or fails."""
        try:
            await self._approach()
            decided = await self._decide()
            decided_ms = self._node.service.now_ms()

            # Clients stay held until the successor leads. A slow failover so far gives it more time.
            limit_ms = min(STEP_MS, SUCCESSOR_LEADS_MS + decided_ms - self._began_ms)
            await self._node.background_jobs.within(limit_ms, self._until_it_leads())

            self._notify_replicas()
            self._on_decided(decided)
            self._log(decided_ms)
        except SetOutdated:
            log.info("shard %s: handing over starts again after a vote on the in-sync set", self._shard.id)
        except NotReady as error:
            # If a long request of ours has used up the time, the successor is not to blame.
            has_halted = self._halted_ms != self._node.engine.halted_ms
            if self._paused_ms or not has_halted:
                await self._withdraw(str(error))
            else:
                log.info("shard %s: handing over starts again after a long request", self._shard.id)
        except (ChangeRefused, NoMajority) as error:
            log.warning("shard %s: handing over failed: %s", self._shard.id, error)
        finally:
            self._node.serving.refuses_relays = False
            self._routers.close()
            self._on_end(self._retry_ms if self._node.election.leads else 0)
            if self._line is not None:
                await self._line.close()

    # -- while clients are served

    async def _approach(self) -> None:
        """Does the preparations that need no pause for clients."""
        node = self._node
        if self._successor not in self._shard.in_sync:
            raise NotReady("it is not in sync")

        # After one long request another may follow and outlast our time limits, so clients are held at once.
        has_halted = recent_halt_ms(node.engine, self._began_ms)
        await self._routers.connect()
        if has_halted:
            await self._hold_clients()

        await self._catch_up()  # first, because a login at a frozen successor would take the whole limit
        try:
            self._line = await dial_within(node, self._successor, STEP_MS)
        except OSError as error:
            raise NotReady(f"it cannot be reached: {error}") from None

    async def _catch_up(self) -> None:
        jobs = self._node.background_jobs

        async def pause(pause_ms: int) -> None:
            if not self._is_there(self._successor):
                raise NotReady("it did not catch up: it has disconnected, or does not answer")
            self._require_current_set()
            await jobs.pause(pause_ms)

        if not await jobs.within(STEP_MS, self._node.replication.catch_up(self._successor, pause=pause)):
            raise NotReady("it did not catch up in time")

    def _is_usable(self, member_id: str) -> bool:
        member = self._node.topology.members.get(member_id)
        return member is not None and member.usable

    def _is_there(self, replica_id: str) -> bool:
        attached = self._node.replication.feeder.source.attached()
        return self._is_usable(replica_id) and any(each.member_id == replica_id for each in attached)

    def _require_current_set(self) -> None:
        durability = self._node.durability
        if durability.expects_commit and durability.awaits_vote and self._node.service.can_propose:
            raise SetOutdated

    def _require_lead(self) -> None:
        ours = self._node.election
        if not ours.leads or ours.shard.epoch != self._shard.epoch:
            raise NotReady("this node does not lead it any more")

    async def _hold_clients(self) -> None:
        """First runs what is on its way, because a client that has closed cannot be redirected."""
        node = self._node
        if not self._paused_ms:
            node.serving.refuses_relays = True
            await self._routers.drain()
            await run_received(node.engine, node.replication.pump, node.background_jobs, RECEIVED_MS)

        # Another primary may have been decided during those waits.
        self._require_lead()
        node.serving.handing_over = True
        self._paused_ms = self._paused_ms or node.service.now_ms()
        node.serving.serve_or_not()

    # -- while clients are held

    async def _decide(self) -> ShardView:
        """Runs the vote. Clients are held only after a majority of the voters has promised."""
        node = self._node
        shard = self._shard
        floor = node.topology.epoch
        stays = self._stays_in_set()
        change = step_down_change(node.id, self._successor, shard, floor=floor, with_data=stays, drained=True)
        decided: list[ShardView] = []

        async def propose() -> None:
            # `_let_go` runs between the two phases of the vote. A repeated vote finds that done.
            half_way = None if self._drained_ms else self._let_go
            data = await node.service.propose(
                shard_register(shard.id), change, timeout_ms=VOTES_MS, half_way=half_way
            )
            decided.append(ShardView.from_data(shard.id, data))

        for votes_left in reversed(range(VOTES_MAX)):
            if decided or not node.service.can_propose:
                break

            # A slow disk gets more time, so that it does not count as broken.
            writes_ms = WRITES_PER_VOTE * node.service.core.last_write_ms
            disk_ms = max(DISK_MS, min(writes_ms, 2 * VOTES_MS))
            try:
                await node.background_jobs.within(VOTES_MS + disk_ms, propose())
            except NoMajority as error:
                # Once the lease is released the vote may have won, and writes that we took now would be lost.
                may_ask_again = votes_left and self._drained_ms and self._is_usable(self._successor)
                if not may_ask_again:
                    raise
                log.info("shard %s: asking the voters again: %s", shard.id, error)

            is_still_draining = self._paused_ms and not self._drained_ms
            if is_still_draining and node.service.can_propose:
                raise NotReady("it did not get the last writes in time")

        # Without a decision by now, our state file cannot be written, or its disk hangs.
        return decided[0] if decided else await self._let_successor_propose()

    async def _let_successor_propose(self) -> ShardView:
        node = self._node
        self._retry_ms = RETRY_WITHOUT_DISK_MS
        await self._let_go()

        if not await node.background_jobs.within(VOTES_MAX * VOTES_MS, self._until_forced()):
            raise NotReady("this node cannot write its state file, and the successor was not elected in time")
        return node.topology.shards[self._shard.id]

    async def _until_forced(self) -> None:
        node = self._node
        line = self._line
        assert line is not None

        try:
            answer = await line.ask(FORCE, b"\r\n")
        except OSError as error:
            answer = f"-{error}".encode()

        # The topology comes first, because the successor may have won although its answer was lost.
        while node.topology.shards[self._shard.id].primary == node.id:
            if not answer.startswith(b"+"):
                raise NotReady(f"it does not take over: {answer[1:].strip().decode('utf-8', 'replace')}")
            await node.background_jobs.pause(POLL_INTERVAL_MS)

    def _stays_in_set(self) -> bool:
        """Whether this node stays in the in-sync set after the handover.

        With `quorum` the successor's writes wait for every member. A node that is shutting down therefore
        leaves the set, if enough members remain.
        """
        node = self._node
        return not node.replication.ending or node.durability.in_sync_count <= node.durability.copies_min

    async def _let_go(self) -> None:
        """Pauses clients, waits until the successor has the last writes, and releases our lease."""
        node = self._node
        await self._hold_clients()
        node.replication.feeder.seal()
        await self._catch_up()

        # Writes that have run must be acknowledged under our lease, or their clients get UNKNOWN.
        is_confirmed = await node.background_jobs.within(STEP_MS, self._until_confirmed())
        if not is_confirmed and node.service.can_propose:  # write-quorum-timeout-ms may exceed STEP_MS
            raise SetOutdated
        await node.background_jobs.within(LOG_MS, self._until_recorded())

        self._drained_ms = node.service.now_ms()
        node.service.release_lease()

    def _has_index_changes(self) -> bool:
        """Whether we have changed search indexes ahead of the voters, and can still tell them."""
        search, service = self._node.engine.search, self._node.service
        if search is None or search.is_settled(range(SLOT_COUNT)):
            return False
        return service.can_propose and service.now_ms() < service.lease_valid_until_ms()

    async def _until_recorded(self) -> None:
        """Waits for our AOF, and for the vote on index changes, which the lease's release would undo."""
        await self._until_logged()
        while self._has_index_changes():
            await self._node.background_jobs.pause(POLL_INTERVAL_MS)

    async def _until_confirmed(self) -> None:
        """With `quorum`, waits until all executed writes are committed. Otherwise they would get UNKNOWN."""
        node = self._node
        while node.durability.expects_commit:
            if not self._is_there(self._successor):
                raise NotReady("it has disconnected, or does not answer")

            self._require_current_set()
            if node.durability.awaits_vote:  # which we cannot propose
                return
            await node.background_jobs.pause(POLL_INTERVAL_MS)

    async def _until_logged(self) -> None:
        """Waits for the replies that lack only our own AOF, which would get UNKNOWN too."""
        gate = self._node.engine.gate
        while gate.settled and gate.waiting_count:
            await self._node.background_jobs.pause(POLL_INTERVAL_MS)

    async def _until_it_leads(self) -> None:
        """Returns when the successor knows of its promotion or is unreachable. The caller sets a deadline.

        It polls the client port, because the answer that clients will get there is the one that matters.
        """
        assert self._line is not None
        try:
            while b"\r\nmaster\r\n" not in await self._line.ask(QUESTION, b"\r\n"):
                await self._node.background_jobs.pause(POLL_INTERVAL_MS)
        except OSError:
            return  # the failure detector handles a dead successor

    # -- afterwards

    def _notify_replicas(self) -> None:
        """Notifies the other replicas at once. With `quorum` the successor's writes wait for them."""
        node = self._node
        others = [
            member.id
            for member in node.topology.members.values()
            if member.shard_id == self._shard.id and member.id not in (node.id, self._successor)
        ]
        node.service.notify(shard_register(self._shard.id), others)

    def _log(self, decided_ms: int) -> None:
        now_ms = self._node.service.now_ms()
        log.info(
            "shard %s: handed over to %s; clients waited %d ms (drain %d, votes %d, successor %d),"
            " after %d ms of preparations",
            self._shard.id,
            self._successor,
            now_ms - self._paused_ms,
            self._drained_ms - self._paused_ms,
            decided_ms - self._drained_ms,
            now_ms - decided_ms,
            self._paused_ms - self._began_ms,
        )

    async def _withdraw(self, why: str) -> None:
        """Resumes clients, then withdraws the nomination."""
        log.warning("shard %s stays with this primary: %s", self._shard.id, why)
        self._node.serving.handing_over = False
        self._node.serving.refuses_relays = False
        self._node.serving.serve_or_not()

        async def propose() -> None:
            await self._node.service.propose(shard_register(self._shard.id), withdrawal(self._shard))

        try:
            if self._node.service.can_propose:
                await self._node.background_jobs.within(VOTES_MS + DISK_MS, propose())
        except (ChangeRefused, NoMajority) as error:
            log.warning("shard %s: the nomination could not be withdrawn: %s", self._shard.id, error)
