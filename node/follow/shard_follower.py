"""A primary's work while its cluster follows a source: polls the source's servers and keeps a link to each
that has slots of our shard. Runs as background jobs, also in the simulator.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from client.follow_status import FollowStatus
from client.topology import Address, parse_address
from gossip.follow_setting import FOLLOW_REGISTER, FollowSetting
from gossip.register import RegisterError
from gossip.votes import Plain
from node.engine.requests.followed_stream import CannotFollow
from node.follow.connection import REPLY_MS, SourceClient
from node.follow.databases_copy import DatabasesCopy
from node.follow.positions import Positions
from node.follow.slot_set import ALL_SLOTS, SlotSet, contains, to_text, union
from node.follow.source_link import SourceLink
from node.follow.source_map import Report, SourceMap, check_lineage
from node.follow.user_copy import UserCopy
from node.memory.compression import loaded_bytes

if TYPE_CHECKING:
    from node.follow.manager import FollowManager

log = logging.getLogger("grapevine.follow")

TICK_MS: Final = 100
POLL_MS: Final = 200
HURRIED_POLL_MS: Final = 20
SURVEY_MS: Final = 1_000  # between two polls of servers that supply nothing
CHECKPOINT_MS: Final = 1_000  # also without writes, for replicas that joined since
MEMORY_FACTOR: Final = 1.25  # of maxmemory: a source of our size evicts only when it has reached its own
LINEAGE_MAX: Final = 16


class ShardFollower:
    """Lives for one setting and one term as primary.

    Attributes:
        ours: the slots to copy; none after `stop`.
        lineage: see Report. round_trip_ms: the shortest one to the source.
    """

    def __init__(self, manager: FollowManager, setting: FollowSetting, positions: Positions) -> None:
        self.manager, self.setting, self.positions = manager, setting, positions
        self.client = SourceClient(manager, setting)
        # The last owners count as seeds: those that the operator named may have been retired.
        self.map = SourceMap(
            map(parse_address, [*(each.address for each in positions.groups), *setting.seeds])
        )
        self.ours: SlotSet = 0
        self.active = True
        self.lineage: tuple[str, ...] = (setting.source_id,) if setting.source_id else ()
        self.round_trip_ms = REPLY_MS
        self._role = manager.role
        self._links: dict[Address, SourceLink] = {}
        self._polled: set[Address] = set()
        self._watched: list[Address] = []
        self._users = UserCopy(self)
        self._databases = DatabasesCopy(manager, self._spawn)
        self._layout_due_ms = 0
        self._failure = ""

    def start(self) -> None:
        self._spawn(self._run)
        if self.setting.users:
            self._spawn(self._users.run)

    def stop(self) -> None:
        """Nothing is applied after this returns. The jobs end by themselves."""
        self.active = False
        self.set_slots(0)

    def set_slots(self, ours: SlotSet) -> None:
        self.ours = ours if self.active else 0
        self.positions.forget(ALL_SLOTS & ~self.ours)
        self._assign()

    def _spawn(self, job: Callable[[], Awaitable[None]]) -> None:
        async def guarded() -> None:
            try:
                await job()
            except Exception as error:  # the source's bytes must not end a process that holds data
                log.exception("following has stopped")
                self._failure = (
                    f"internal error ({type(error).__name__}): see the log, and repeat FOLLOW START"
                )
                self.stop()

        self.manager.jobs.start_own(guarded, urgent=True)

    # -- for the links

    def held(self) -> SlotSet:
        return union(link.held for link in self._links.values())

    def streams_from(self, slot: int) -> Address | None:
        return next(
            (address for address, link in self._links.items() if contains(link.streaming, slot)), None
        )

    @property
    def writable(self) -> bool:
        """False while clients could not write either: failovers and backups rely on a still stream."""
        engine = self._role.engine
        return self._role.has_lease and not (engine.paused or engine.loading)

    @property
    def replicas_lag(self) -> bool:
        effects = self._role.engine.effects
        return effects.offset - effects.oldest_needed > self._role.replication.settings.window_bytes // 8

    def check_memory(self, staged_bytes: int) -> None:
        """Raises CannotFollow if the data does not fit. Evicting would make the copy differ."""
        engine = self._role.engine
        if limit_bytes := engine.evictor.limit_bytes:
            used_bytes = staged_bytes or loaded_bytes(engine.keyspace)
            if used_bytes > engine.evictor.load_limit_bytes * MEMORY_FACTOR:
                raise CannotFollow(
                    f"its data does not fit into maxmemory ({limit_bytes}): raise it or add shards"
                )

    async def confirm_setting(
        self, change: Callable[[FollowSetting], FollowSetting] | None = None
    ) -> FollowSetting:
        """Asks the voters before data is replaced. We may have missed a promotion, and inherited writes.

        Args:
            change: applied in the same vote, unless the setting is outdated.
        Raises:
            OSError: the setting is outdated.
        """

        def vote(data: Plain) -> Plain:
            found = FollowSetting.from_data(data)
            return change(found).to_data() if change and found.generation == self.setting.generation else data

        while self.active:
            try:
                decided = FollowSetting.from_data(await self._role.service.propose(FOLLOW_REGISTER, vote))
            except RegisterError as error:
                log.info("a snapshot waits for the voters: %s", error)
                await self.manager.jobs.pause(self.manager.rng.randint(TICK_MS, SURVEY_MS))
                continue
            if decided.generation != self.setting.generation:
                raise OSError("the cluster's setting has changed")
            return decided
        return self.setting

    def checkpoint(self) -> None:
        """Writes the positions into our stream."""
        engine, now_ms = self._role.engine, self.manager.now_ms()
        words = self.positions.checkpoint(with_layout=now_ms >= self._layout_due_ms)
        if now_ms >= self._layout_due_ms:
            self._layout_due_ms = now_ms + CHECKPOINT_MS
        engine.effects.append(max(0, engine.effects.database), words)
        self.manager.note_checkpoint(words)
        self._role.replication.pump.interrupt()

    # -- finding the owners

    async def _run(self) -> None:
        manager, survey_ms = self.manager, 0
        manager.observe()
        while self.active:
            now_ms = manager.now_ms()
            self._assign()
            self._watched = self.map.to_watch(self.ours, now_ms)
            asked = list(self._watched)
            if self.ours and (now_ms >= survey_ms or self.ours & ~self.map.supplied(now_ms)):
                survey_ms = now_ms + SURVEY_MS
                asked.append(self.map.next_to_ask(self.ours, now_ms))
            for address in asked:
                if address not in self._polled:
                    self._polled.add(address)
                    self._spawn(partial(self._poll, address))
            changed = manager.last_checkpoint.changes != self._role.engine.keyspace.changes
            if self.writable and (changed or now_ms >= self._layout_due_ms):
                self.checkpoint()
            await manager.jobs.pause(TICK_MS)
            manager.observe()

    async def _poll(self, address: Address) -> None:
        """Polls a server once, and goes on while it is watched."""
        try:
            with contextlib.closing(await self.client.connect(address)) as pipe:
                report = await self.client.report(pipe, address)
                while self.active:
                    self._note(address, report)
                    await self._until_next_poll(address, report)
                    if address not in self._watched and address not in self.map.owners:
                        break
                    report = await self.client.report(pipe, address, cluster=report.cluster)
        except OSError as error:
            if self.map.errors.get(address) != str(error) and (address in self.map.owners or not self._links):
                log.warning("cannot follow %s: %s", address, error)
            self.map.errors[address] = str(error)
            await self.manager.jobs.pause(POLL_MS)
        finally:
            self._polled.discard(address)

    async def _until_next_poll(self, address: Address, report: Report) -> None:
        step_ms = HURRIED_POLL_MS if report.cluster and not report.feeds else POLL_MS
        for _ in range(POLL_MS // step_ms):
            await self.manager.jobs.pause(step_ms)
            if address in self._links and self._links[address].awaits_report:
                return

    def _note(self, address: Address, report: Report) -> None:
        self.round_trip_ms = min(self.round_trip_ms, self.manager.now_ms() - report.asked_ms)
        try:
            check_lineage(report, self.manager.cluster_id(), "".join(self.lineage[:1]))
        except ValueError as error:
            self.map.reports.pop(address, None)
            self._assign()
            raise OSError(str(error)) from None
        if not report.serving:
            raise OSError("it has no lease")
        if report.slots:
            self.lineage = report.lineage[:LINEAGE_MAX]
        if self._role.engine.cluster and contains(report.slots & self.ours, 0):
            self._databases.note(report.spread_databases)
        self.map.note(address, report)
        self._assign()

    def _assign(self) -> None:
        self.map.assign(self.ours, {each.history for each in self.positions.groups}, self.manager.now_ms())
        for address in self.map.owners:
            if address not in self._links:
                self._links[address] = SourceLink(self, address, self.map.reports[address])
                self._spawn(partial(self._run_link, address))
        for address, link in self._links.items():
            link.assign(self.map.owners.get(address, 0), self.map.reports.get(address))

    async def _run_link(self, address: Address) -> None:
        try:
            await self._links[address].run()
        finally:
            del self._links[address]

    # -- reporting

    def complete_until_ms(self, slots: SlotSet) -> int:
        """Of the oldest copy among these slots; 0 if unknown."""
        return min((each.complete_until_ms for each in self.positions.covering(slots)), default=0)

    def status(self, owned: SlotSet) -> FollowStatus:
        """The fields about slots and links. `owned`: the shard's slots, including those about to leave."""
        supplied = self.map.supplied(self.manager.now_ms())
        streaming = union(link.streaming for link in self._links.values()) & supplied
        links = [link.status() for link in self._links.values() if link.wanted]
        until_ms = self.complete_until_ms(owned)
        errors = [self._failure, *(link.error for link in links)]
        if missing := self.ours & ~supplied:
            errors += [f"{address}: {text}" for address, text in self.map.errors.items()]
            claimants = self.map.to_watch(missing, self.manager.now_ms())
            if self.map.reports and all(each in self.map.reports for each in claimants):
                errors.append(f"slots {to_text(missing)[:200]} are moving at the source, or have no primary")
        if marked := sorted(self._role.routes.migrating):
            errors.append(
                f"slot {marked[0]} is marked MIGRATING, and a following cluster cannot move single keys:"
                f" send CLUSTER SETSLOT {marked[0]} STABLE and use CLUSTER MIGRATESLOTS"
            )
        return FollowStatus(
            in_sync=streaming == owned,
            slots=owned.bit_count(),
            slots_streaming=streaming.bit_count(),
            slots_unsynced=(owned & ~union(each.slots for each in self.positions.groups)).bit_count(),
            lag_bytes=sum(link.lag_bytes for link in links),
            lag_ms=max(0, self.manager.unix_ms() - until_ms) if until_ms else -1,
            complete_until_ms=until_ms,
            error=next(filter(None, errors), self._databases.error or self._users.error),
            links=links,
            positions=self.positions.lowest_offsets(),
        )
