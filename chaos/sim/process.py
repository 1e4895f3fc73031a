"""One simulated process from start to exit: the real gossip core and its node.

This module replaces the sockets, timers and state file of gossip/service.py with the simulator's datagrams,
timers and disk. The core (gossip/member_core.py) decides what is done with them, and in which order. The data
side is in node.py.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from chaos.sim.checkers import Violation
from chaos.sim.checkers.terms import Written
from chaos.sim.clock import Clock
from chaos.sim.events import Events
from chaos.sim.histories import Key
from chaos.sim.node import Node, Timer
from chaos.sim.processor import Datagram, Processor
from chaos.sim.streams import End
from chaos.sim.tasks import Pending, run_task
from foundation.slots import SLOT_COUNT
from gossip.actions import (
    Announce,
    CheckPort,
    Concluded,
    Deliver,
    DuplicateFound,
    ExchangeWith,
    FetchFrom,
    HalfWay,
    MemberChanged,
    Persist,
    Removed,
    RolledBack,
    Send,
    SendNotice,
)
from gossip.config import GossipConfig
from gossip.exchange import as_value
from gossip.member_core import Action, MemberCore
from gossip.members import MemberStatus
from gossip.membership import Membership
from gossip.messages import Address, Envelope, LeaseRelease, MemberRecord, Meta, RegisterNews
from gossip.register import Change, ChangeRefused, Learned, RegisterError
from gossip.removal import voters_without
from gossip.saved_state import SavedState
from gossip.service import Statistics
from gossip.settings_register import SETTINGS_REGISTER
from gossip.topology import (
    SHARD_PREFIX,
    SLOTS_REGISTER,
    ShardView,
    is_shard_register,
    ranges_from_data,
    shard_register,
)
from gossip.votes import VOTERS, Plain, Value, VoterSet
from node.config.config import Config
from node.persistence.loading import LoadError
from node.slots.slot_register import founding

if TYPE_CHECKING:
    from chaos.sim.cluster import Cluster, Machine

CLUSTER_ID: Final = "c" * 40
DISK_MS: Final = (1, 4)
BUSY_DISK_MS: Final = 430
"""The longest write to a busy disk. The median is 1 ms, and a tenth take over 120 ms."""
SAVE_RETRY_MS: Final = 1_000
ROUNDS_MAX: Final = 1_000
LINKS_TIDY: Final = 64
DATAGRAMS: Final = (Send, Deliver)


class _Forgetful(MemberCore):
    """Planted: a release ends whichever lease its sender holds."""

    def on_message(self, envelope: Envelope, source: Address, now_ms: int) -> None:
        super().on_message(envelope, source, now_ms)
        message, granted = envelope.message, self.voting.granted
        if isinstance(message, LeaseRelease) and granted.holder(message.shard_id, now_ms) == envelope.sender:
            del granted._grants[message.shard_id]  # the bug: the sender may have a newer lease by now


class _Credulous(MemberCore):
    """Planted: register updates are accepted regardless of their version."""

    def learn(self, news: RegisterNews) -> None:
        if news.data is None or news.name == VOTERS:
            super().learn(news)
            return
        value, decided = as_value(news), self.voting.registers.decided
        if decided.get(news.name) != value:
            decided[news.name] = value  # the bug: the last update to arrive wins
            self._learned(Learned(news.name, value))


class Process(Membership):
    """One run of a member's process. It is also its node's Membership.

    Args:
        life: the run's name in the trace, such as n2/1.
        saved_state: the state on its disk.
        config: parameters of the node.
        bugs: safeguards that are left out on purpose, to show that a checker notices.
    """

    def __init__(
        self,
        cluster: Cluster,
        machine: Machine,
        life: str,
        saved_state: SavedState,
        config: Config,
        bugs: frozenset[str],
    ) -> None:
        self.cluster, self.machine, self.life, self.bugs = cluster, machine, life, bugs
        self.clock: Clock = machine.clock
        self.events: Events = cluster.events
        self.alive = True
        self.joined = saved_state.registers is not None
        now_ms = self.now_ms()
        meta = Meta(
            f"10.0.{cluster.subnet}.{machine.number + 1}", 7000 + machine.formats, 17000 + machine.formats,
            machine.kind, machine.zone, saved_state.shard_id, now_ms, "sim",
            pinned=not config.flag("cluster-allow-replica-migration"),
        )  # fmt: skip
        self.address: Address = meta.bus_address
        self.client_address: Address = (meta.host, meta.port)
        kinds = {"any-release": _Forgetful, "skip-epoch": _Credulous}
        kind = next((kinds[bug] for bug in kinds if bug in bugs), MemberCore)
        rng: Random = self.events.rng(f"{life} member")
        super().__init__(kind(saved_state, meta, GossipConfig(), rng, now_ms))
        self._rng = self.events.rng(f"{life} disk")
        self._mail: list[Datagram] = []
        self.processor = Processor(self.events, self._receive) if cluster.has_processors else None
        self._promised: dict[int, Pending[Value]] = {}
        self._half_ways: dict[int, Pending[None]] = {}
        self._asked = False
        self._acting = False
        self._timer = Timer(self, self.wake)
        self._leadership: tuple[str, int] | None = None
        self._last_leadership: tuple[str, int] | None = None
        self._state = ""
        self._links: dict[End, None] = {}
        self._unanswered: dict[End, Written] = {}  # clients' writes whose replies have not been sent yet
        for name, value in self.core.voting.decided.items():
            self._knows(name, value)
        self.node = Node(self, config, self.events.rng(f"{life} node"))
        self.node.replication.port = meta.port
        if "empty-serves" in bugs and saved_state.shard_id:
            self.node.cluster.election.found(saved_state.shard_id)

    def start(self) -> None:
        if self.joined:
            self.machine.write(self.core.saved_state())
        run_task(self._begin())

    async def _begin(self) -> None:
        """Starts in the same order as node/server.py."""
        try:
            found = await self.node.find()
            stored = self.node.persistence.stored.found
            if stored is not None and stored.shard_id == self.core.meta.shard_id:
                self.core.update_stored((stored.epoch, stored.offset))
            self.core.start(self.now_ms())
            self.settle()
            await self.node.load(found)
        except LoadError as error:
            self.later(0, partial(self.cluster.ends_damaged, self, str(error)))
        self.settle()

    @property
    def leadership(self) -> tuple[str, int] | None:
        """The shard and epoch for which it acts as primary; None if it does not."""
        election = self.node.cluster.election
        return (election.shard.id, election.shard.epoch) if election.leads else None

    def serves(self, shard_id: str) -> bool:
        """Whether it would execute a write to that shard now."""
        leadership, lease_ms = self.leadership, self.node.engine.lease_until_ms
        return leadership is not None and leadership[0] == shard_id and self.now_ms() < lease_ms

    def owner_of(self, slot: int) -> str:
        """The member that we would send a client to, possibly ourselves; '' if there is none."""
        shard_id = self.client_topology.slot_owner(slot)
        if self.leadership is not None and self.leadership[0] == shard_id:
            return self.id
        shard = self.client_topology.shards.get(shard_id)
        return "" if shard is None else shard.primary

    @property
    def careless(self) -> bool:
        """Planted: the lease is not rechecked before replies are sent."""
        return "late-reply" in self.bugs

    # -- Membership, for the node ----------------------------------------------------------------------------

    def now_ms(self) -> int:
        """The machine's monotonic clock."""
        return self.clock.now_ms

    def carry_out(self) -> None:
        """Only sets a flag: the current event ends with `settle`, which carries the actions out."""
        self._asked = True

    def lease_valid_until_ms(self) -> int:
        return 1 << 62 if "skip-lease" in self.bugs else super().lease_valid_until_ms()

    async def propose(
        self,
        register: str,
        change: Change,
        *,
        timeout_ms: int | None = None,
        half_way: Callable[[], Awaitable[None]] | None = None,
    ) -> Plain:
        """Raises RegisterError, and what `half_way` raises."""
        if "never-stand" in self.bugs and self.leadership is None and self.cluster.disturbed_ms:
            raise ChangeRefused("planted: only a primary proposes anything")
        stops = half_way is not None
        proposal_id = self.core.propose(register, change, timeout_ms, self.now_ms(), stops=stops)
        outcome = self._promised[proposal_id] = Pending()
        self.carry_out()
        if half_way is not None:
            stop = self._half_ways[proposal_id] = Pending()
            await stop
            try:
                await half_way()
            except BaseException:
                self._promised.pop(proposal_id, None)
                self.core.cancel(proposal_id, self.now_ms())
                self.carry_out()
                raise
            self.core.go_on(proposal_id, self.now_ms())
            self.carry_out()
        return (await outcome).data

    def statistics_owners(self) -> None:
        """None are named, because a simulated node keeps no lines of INFO."""

    def statistics(self) -> Statistics:
        """The statistics, without datagram counts."""
        detector = self.core.detector
        return Statistics(0, 0, 0, 0, {}, detector.awareness.score, len(detector.news), False)

    # -- time ------------------------------------------------------------------------------------------------

    def at(self, local_ms: int, then: Callable[[], None]) -> None:
        """Calls `then` at this local time, or after a pause has ended. Never after the process has exited."""
        self.events.at(self.clock.world_ms(local_ms), partial(self.at_once, then))

    def later(self, delay_ms: int, then: Callable[[], None]) -> None:
        """Like `at`, with a delay from now."""
        self.events.at(self.events.now_ms + delay_ms, partial(self.at_once, then))

    def at_once(self, then: Callable[[], None]) -> None:
        """Calls `then` now, or when the paused process resumes. Never if the process has exited."""
        if self.machine.paused:
            if self.alive:
                self.machine.put_off.append(lambda: self.at_once(then))
        elif self.alive:
            then()

    def deliver(self, envelope: Envelope, source: Address) -> None:
        """A datagram arrives at the socket."""
        if self.processor is None:
            self._receive([(envelope, source)])
        else:
            self.processor.arrive((envelope, source))

    def _receive(self, datagrams: list[Datagram]) -> None:
        if self.alive and self.joined:
            self._mail += datagrams
            if not self.machine.paused:
                self.wake()

    def answer_predecessor(self, cluster_id: str, envelope: Envelope, source: Address) -> None:
        """A datagram of another cluster arrives."""
        recovery = self.core.topology.recovery
        if recovery is not None and cluster_id in recovery.predecessors:
            self.core.on_replaced_message(envelope, source, cluster_id)
            self.settle(heard_only=True)

    def on_refused(self, address: Address) -> None:
        """The network reports that nothing listens at `address`."""
        self.core.datagram_refused(address, self.now_ms())
        self.settle()

    def wake(self) -> None:
        """Runs one iteration of the driving task: messages first, then the clock."""
        now_ms = self.now_ms()
        mail, self._mail = self._mail, []
        for envelope, source in mail:
            self.core.on_message(envelope, source, now_ms)
        if self.processor is None or not self.processor.is_draining:
            self.core.tick(now_ms)
        self.settle(heard_only=True)

    def settle(self, *, heard_only: bool = False) -> None:
        """Ends each event: carries out the core's actions, notifies the node, and sets the timers.

        Args:
            heard_only: only gossip took part in the event. If it causes nothing but datagrams, the data side
                is skipped. Most events are of that kind.
        """
        if self._acting or not self.alive:
            return
        self._acting = True
        node, core, now_ms = self.node, self.core, self.now_ms()  # time does not advance within an event
        for _ in range(ROUNDS_MAX):
            self._asked = acted = False
            for action in core.actions(now_ms):
                if isinstance(action, DATAGRAMS):
                    self.cluster.datagram(self, action.address, action.envelope)
                else:
                    self._act(action)
                    acted = True
            if node.glue_woken or node.replication_woken:
                node.tick()
                heard_only = False
            elif not acted and not self._asked:
                break
            heard_only = heard_only and not acted
        else:
            raise RuntimeError(f"{self.life} keeps waking itself")
        self._acting = False
        if not heard_only:
            node.feed_replicas()
            node.let_replies_leave()
            self._note_leadership()
        if self.processor is None or not self.processor.is_draining:  # else its last turn runs the timers
            due_ms = core.next_due_ms()
            self._timer.set(due_ms if due_ms > now_ms else now_ms + 1)

    def turn(self) -> None:
        """Call it after a session has executed something. A fault that is armed for mid-turn strikes here."""
        if self._acting or not self.alive:
            return
        node = self.node
        strike = self.machine.strike
        if strike is not None and node.replies_waiting and strike(self):
            return
        self.end_turn()

    def end_turn(self) -> None:
        """The second half of a turn: feeds the replicas and sends the replies."""
        node = self.node
        node.feed_replicas()
        node.let_replies_leave()
        if node.glue_woken or node.replication_woken or self._asked:
            self.settle()

    def _note_leadership(self) -> None:
        """Reports a change of role to the trace and the checkers. A new term begins at this moment."""
        election = self.node.cluster.election
        leadership = (election.shard.id, election.shard.epoch) if election.leads else None
        if leadership != self._leadership:
            self._leadership = leadership
            if leadership is not None:
                self._last_leadership = leadership
                self.events.trace(f"{self.life} leads {leadership[0]} epoch {leadership[1]}")
                self.cluster.takes_leadership(self, *leadership)
        if election.state != self._state:
            self._state = election.state
            self.events.trace(f"{self.life} is {self._state}: {self._whom()}")

    def _whom(self) -> str:
        shard = self.node.cluster.election.shard
        return f"{shard.id or 'no shard'} epoch {shard.epoch} of {self.cluster.name(shard.primary)}"

    def executed(self, end: End) -> None:
        """Reports a client's executed write to the checkers."""
        key, leadership = end.peer.note, self.leadership
        if isinstance(key, Key) and key.kind != "lapsing" and leadership is not None:
            node = self.node
            write = Written(node.engine.effects.offset, key.name, node.engine.keyspace.get(0, key.name))
            self._unanswered[end] = write
            self.cluster.terms.executes(leadership[0], self.life, write)

    def answers(self, end: End, reply: bytes, *, held: bool) -> None:
        """Reports a reply that is about to be sent: at the end of its turn, or later if it was `held`."""
        write = self._unanswered.pop(end, None)
        if reply.startswith(b"-") or not isinstance(end.peer.note, Key):
            return  # an error, or a replica's greeting
        leadership = self.leadership
        if leadership is None and held:  # the reply was released before the primary stepped down
            leadership = self._last_leadership
        end.peer.note = self.cluster.answered(self, leadership, held=held)
        if write is not None and leadership is not None:
            self.cluster.write_gaps.acknowledges(leadership[0], self.events.now_ms)
            self.cluster.terms.acknowledges(
                leadership[0],
                write,
                self.life,
                self.cluster.holders(self.node.replication.history.id, write.offset),
            )

    # -- connections of the node -----------------------------------------------------------------------------

    def dial(self, host: str, port: int, done: Callable[[End | None], None]) -> None:
        """Calls `done` with our end, or with None if refused. Never calls it if there is no answer."""
        self.cluster.dial(self, (host, port), done)

    def own(self, end: End) -> None:
        """Adopts a connection end. Its input waits while we are paused, and it is reset when we die."""
        if len(self._links) > LINKS_TIDY:
            self._links = {link: None for link in self._links if link.open}
        self._links[end] = None
        end.later = self.at_once

    def break_connections(self) -> None:
        """Resets all connections, and notifies both ends."""
        if self.machine.paused:
            return
        links, self._links = self._links, {}
        for end in links:
            gone = end.gone
            end.close(reset=True)
            gone(True)

    def die(self) -> None:
        """The process ends; its kernel resets its connections."""
        self.alive = False
        for end in self._links:
            end.close(reset=True)
        self._links.clear()

    # -- acting ----------------------------------------------------------------------------------------------

    def _act(self, action: Action) -> None:  # noqa: C901 (a table)
        if isinstance(action, Persist):
            self._write()
        elif isinstance(action, SendNotice):
            if "no-notice" not in self.bugs:
                self.cluster.datagram(self, action.address, action.envelope, action.cluster_id)
        elif isinstance(action, CheckPort):
            self.cluster.check_port(self, action.address, lambda refused: self._checked(action, refused))
        elif isinstance(action, ExchangeWith):
            self.cluster.over_connection(self, action.address, self.exchange_with)
        elif isinstance(action, FetchFrom):
            self.cluster.over_connection(self, action.address, self._fetched)
        elif isinstance(action, Announce):
            if "keep-office" not in self.bugs or self.leadership is None:
                self.node.cluster.observe()
        elif isinstance(action, HalfWay):
            self._stop(action.proposal_id, None)
        elif isinstance(action, Concluded):
            self._conclude(action)
        elif isinstance(action, RolledBack):
            self.cluster.ends_rolled_back(self, action.ours, action.theirs)
        elif isinstance(action, DuplicateFound):
            raise Violation(f"refused: {self.life} takes a previous life at {action.address} for a duplicate")
        elif isinstance(action, Removed):
            self.later(0, partial(self._go, action))
        elif isinstance(action, Learned):
            self._knows(action.register, action.value)
            if action.register == SETTINGS_REGISTER:
                self.later(0, self._follow_settings)
        elif isinstance(action, MemberChanged) and action.after not in (action.before, MemberStatus.ALIVE):
            self.events.trace(f"{self.life} holds {self.cluster.name(action.member)} {action.after.value}")

    def _follow_settings(self) -> None:
        self.node.follow_settings()
        self.settle()

    def _stop(self, proposal_id: int, error: Exception | None) -> None:
        """Resumes a proposal that waits half-way, or fails it if it has ended before that point."""
        stop = self._half_ways.pop(proposal_id, None)
        if stop is not None and error is None:
            stop.settle(None)
        elif stop is not None and error is not None:
            stop.fail(error)

    def _conclude(self, action: Concluded) -> None:
        self._stop(action.proposal_id, action.error)
        asked = self._promised.pop(action.proposal_id, None)
        if asked is None:
            return  # a read that the core started by itself
        if action.error is not None:
            asked.fail(action.error)
        elif action.value is not None:
            asked.settle(action.value)

    def _knows(self, register: str, value: Value) -> None:
        """Reports a decided register value to the checkers.

        Raises:
            Violation: the slot map leaves slots without an owner.
        """
        if register == SLOTS_REGISTER:
            owned = sum(last + 1 - first for first, last, _shard in ranges_from_data(value.data))
            if owned != SLOT_COUNT:
                raise Violation(f"one-owner: it was decided that {SLOT_COUNT - owned} slots are nobody's")
        if is_shard_register(register):
            shard = ShardView.from_data(register.removeprefix(SHARD_PREFIX), value.data)
            name = self.cluster.name
            in_sync = frozenset(map(name, shard.in_sync))
            self.cluster.epochs.knows(
                self.life, shard.id, value.version, shard.epoch, name(shard.primary), in_sync
            )

    def _write(self) -> None:
        """Writes the state file after a delay. A process that has not joined writes nothing new."""
        saved_state = self.core.saved_state() if self.joined else self.machine.disk
        self._pass_over_state()
        if self.machine.busy_disk:
            delay_ms = 1 + int(BUSY_DISK_MS * self._rng.random() ** 12)
        else:
            delay_ms = self._rng.randint(*(self.machine.slow_disk or DISK_MS))
        self.later(delay_ms, partial(self._written, saved_state))

    def _pass_over_state(self) -> None:
        if self.processor is not None:
            self.processor.pass_over(len(self.core.detector.members) + len(self.core.voting.decided))

    def _written(self, saved_state: SavedState) -> None:
        if self.machine.disk_fails:
            self.later(SAVE_RETRY_MS, partial(self._written, saved_state))
            return
        self.machine.write(saved_state)
        self.core.persisted(self.now_ms())
        self.settle()

    def _checked(self, check: CheckPort, refused: bool) -> None:
        self.core.checked(check, refused, self.now_ms())
        self.settle()

    def take(
        self, teller: str, records: tuple[MemberRecord, ...], registers: tuple[RegisterNews, ...]
    ) -> None:
        """Receives the peer's half of a state exchange."""
        self._pass_over_state()
        self.core.take(teller, records, registers, self.now_ms())
        self.settle()

    def exchange_with(self, other: Process) -> None:
        """A state exchange."""
        ours, theirs = self.core.half(), other.core.half()
        other.take(self.id, *ours)
        self.take(other.id, *theirs)

    def _fetched(self, other: Process) -> None:
        other._pass_over_state()
        self.take(other.id, (), other.core.half()[1])

    # -- actions of the scenario -----------------------------------------------------------------------------

    def join(self, other: Process) -> None:
        """Makes this new member join the cluster of `other`."""
        records, registers = other.core.half()
        decided = {news.name: as_value(news) for news in registers if news.name != VOTERS}
        self.enter(other.core.voting.voter_set, records, decided)
        self.settle()

    def enter(self, voters: VoterSet, records: tuple[MemberRecord, ...], decided: dict[str, Value]) -> None:
        """Enters the cluster that has these voters, members and registers."""
        self.joined = True
        self.core.move(self.cluster.ids[-1], records, voters, decided, self.now_ms())

    def configure(self, values: Mapping[str, str]) -> None:
        """CONFIG SET."""
        self.node.update_time()
        self.node.config.set_many(values.items())
        self.node.follow_settings()
        self.settle()

    def change_voters(self, voters: tuple[str, ...]) -> None:
        """Proposes this voter set, and ignores the outcome."""
        self.core.change_voters(voters, self.core.voting.voter_set.version, self.now_ms())
        self.settle()

    def leave(self) -> None:
        """Announces that this member leaves. The process exits soon after."""
        self.core.leave(self.now_ms())
        self.settle()

    def drop(self, member_id: str) -> None:
        """CLUSTER FORGET of a member that is not a voter."""
        self.forget(member_id)
        self.settle()

    def remove(self, member_id: str) -> None:
        """CLUSTER FORGET as in gossip/service.py: another member takes over the vote first."""

        async def do() -> None:
            while (voters := voters_without(member_id, self.topology)) is not None:
                version = self.core.voting.voter_set.version
                asked = self._promised[self.core.change_voters(voters, version, self.now_ms())] = Pending()
                self.carry_out()
                await asked
            self.forget(member_id)

        self._try(do, f"does not remove {self.cluster.name(member_id)}")

    def _go(self, removal: Removed) -> None:
        """Handles our removal: we are a cluster of our own until the scenario makes us rejoin."""
        if self.core.depart(removal, self.now_ms()):
            self.events.trace(f"{self.life} was removed, and goes")
            self.settle()
            self.core.role.removed()
            alone = VoterSet(1, (self.id,))
            self.core.move(f"{self._rng.getrandbits(160):040x}", (), alone, {}, self.now_ms())
            self.settle()
            self.cluster.was_left_by(self)

    def found(self, shard_id: str) -> None:
        """Becomes the first primary of a new shard."""
        self.node.cluster.election.found(shard_id)
        self.update_self(shard_id=shard_id)
        self.ask(shard_register(shard_id), founding(self.id, shard_id, 1))

    def ask(self, register: str, change: Change) -> None:
        """Proposes a change, and ignores the outcome."""

        async def do() -> None:
            await self.propose(register, change)

        self._try(do, f"changed nothing in {register}")

    def _try(self, do: Callable[[], Awaitable[None]], failed: str) -> None:
        async def carefully() -> None:
            try:
                await do()
            except RegisterError as error:
                self.events.trace(f"{self.life} {failed}: {type(error).__name__}")

        run_task(carefully())
        self.settle()
