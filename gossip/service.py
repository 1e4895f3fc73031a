"""The trio shell around the gossip core: sockets, timers, tasks and the state file.

    UDP socket --decode--> MemberCore --actions--> UDP socket, port checks, state exchanges
    TCP listener --------> TcpExchanges: meetings, exchanges, registers, rounds too big for a datagram
                           Tunnels: datagrams, while UDP does not arrive
    state file <---------- Persist; the messages that waited for it are sent afterwards

One task reads the UDP socket and then drives the timers, so a reply that waits in the socket never counts as
missing. One task writes the state file. Connections, checks and exchanges are tasks of the same nursery, each
kind under a limiter.

The cluster's state is published as immutable `Topology` snapshots, and `wait_changed` wakes their observers.
All decisions are made in member_core.py.
"""

from __future__ import annotations

import logging
import secrets
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from ipaddress import ip_address
from pathlib import Path
from random import Random
from typing import Final

import trio

from foundation.alarm import Alarm
from foundation.waiting_clients import clients_are_waiting, serve_waiting_clients
from gossip.actions import (
    Announce,
    CheckPort,
    Concluded,
    Deliver,
    Dropped,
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
    VotersTended,
)
from gossip.config import GossipConfig
from gossip.errors import WRONG_KEY_REASONS, PeerError
from gossip.exchange import as_news
from gossip.handover import Handover
from gossip.log_names import names_in_logs
from gossip.meeting import MeetingSide
from gossip.member_core import Action, MemberCore
from gossip.members import PRESENT, MemberStatus
from gossip.membership import Contact, Membership, SelfMeta, Statistics
from gossip.messages import (
    ID_BYTES,
    Address,
    Codec,
    Envelope,
    MemberRecord,
    Meta,
    RegisterNews,
    RegisterRound,
    TunnelHello,
)
from gossip.pacing import SMALL_CLUSTER, without_repeats
from gossip.recovery_register import RECOVERY_REGISTER
from gossip.register import Change, ChangeRefused, Learned, NoMajority, RegisterError
from gossip.removal import voters_without, was_removed
from gossip.repeats import Repeats
from gossip.sealing import PLAIN, Keyring, Seal
from gossip.seed_search import SeedSearch
from gossip.start_checks import StartChecks
from gossip.state import Encryption, StateError
from gossip.state_writer import StateWriter
from gossip.tcp_exchanges import ExchangeHost, MeetRefused, TcpExchanges
from gossip.topology import Topology
from gossip.transport import DatagramSockets, family_of, resolve
from gossip.tunnels import TunnelHost, Tunnels
from gossip.votes import VOTERS, MessageError, Plain, Value, VoterSet

__all__ = [
    "ChangeRefused",
    "Contact",
    "GossipConfig",
    "MeetRefused",
    "NoMajority",
    "RegisterError",
    "SelfMeta",
    "Service",
    "Statistics",
]

BUS_PORT_OFFSET: Final = 10_000
DATAGRAMS_PER_TURN: Final = 64  # about 4 ms of work
TURNS_MAX: Final = 16  # after this many turns the timers run, even if more datagrams wait
BACKLOG_MIN: Final = 128  # datagrams
LOG_PAUSE_MS: Final = 10_000
NOT_ADMITTED: Final = "its address is not allowed on the cluster bus (cluster-allow)"
PROTECTED: Final = (
    "in protected mode a new machine needs the gossip key, or a password that hands it over: name the machine"
    " in cluster-allow, or give the members masterauth. A cluster from before 0.13 needs grapevine seal"
)
REPLACED: Final = "it belongs to the cluster that a recovery has replaced with ours"
CLOSE_TIMEOUT_MS: Final = 2_000
VOTERS_PAUSE_MS: Final = 50
DENIAL_MS: Final = 500
"""How long we wait for a removed member to refute its removal, directly or through gossip."""
GATHER_MS: Final = 8
"""We sleep this long after sending requests that are not urgent, so that their replies share a wake-up."""

_log = logging.getLogger("grapevine.gossip")


@dataclass(slots=True)
class _Pending:
    """A proposal that a caller waits for. `half_way` is also set if the proposal ends before that point."""

    half_way: trio.Event = field(default_factory=trio.Event)
    done: trio.Event = field(default_factory=trio.Event)
    value: Value | None = None
    error: RegisterError | None = None


def boottime_ms() -> int:
    """The clock of this package. It is monotonic and counts during a suspend, as leases must."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000


class Service(Membership):
    """One member of a cluster, on real sockets.

    Create it, start `run` with `nursery.start`, read `topology`, await `wait_changed`, change things with
    `propose`. All methods belong to the trio thread.

    Args:
        config: timings and limits.
        me: the metadata that we announce. The id, cluster id, incarnation and cluster state come from the
            state file, if there is one. Host and ports always come from here.
        directory: holds grapevine-state.msgpack. It is locked while this object lives.
        rng: the random source of the cores. The ids of a first start come from the operating system instead.
        join: `(host, bus port)` of the members to join through (seed_search.py). With several seeds, we are
            `forming` until our cluster has slots.
        keyring: the keys that encrypt messages; see `use_keys`.
        encryption: encrypts the state file; None if it is plain.
    Raises:
        StateError: the directory or the state file cannot be used; the text names it and says what to do.
    """

    def __init__(
        self,
        config: GossipConfig,
        me: SelfMeta,
        directory: Path,
        rng: Random,
        *,
        join: Iterable[tuple[str, int]] = (),
        keyring: Keyring = PLAIN,
        encryption: Encryption | None = None,
    ) -> None:
        self.join = tuple(join)
        self.has_several_seeds = len(self.join) > 1
        """Also set when one name turns out to stand for several machines."""
        self.join_error: str | None = None
        """Why joining was refused, if it was; it is not tried again then."""
        self.misplaced = False
        """Set while the members around us belong to another cluster. No new member may join ours then."""
        self.on_wrong_key: Callable[[str], None] | None = None
        """Gets the text of each warning about a sender with another gossip key."""

        self._me = me
        self._rng = rng

        self._state_writer = StateWriter(directory, encryption)
        saved_state = self._state_writer.saved_state
        # Its command line may still name seeds, which would bring a removed member back.
        if self.join and was_removed(saved_state):
            _log.warning(
                "this member was removed from its cluster and does not join by itself: use CLUSTER MEET,"
                " or start it with an empty directory"
            )
            self.join = ()

        self._seal = Seal(secrets.token_bytes)
        self._seal.use(keyring)
        self.keyring = keyring
        self._codec = Codec(saved_state.cluster_id, self._seal)

        meta = Meta(
            host=me.host,
            port=me.port,
            bus_port=me.bus_port or me.port + BUS_PORT_OFFSET,
            kind=me.kind,
            zone=me.zone,
            machine=me.machine,
            shard_id=me.shard_id or saved_state.shard_id,
            started_ms=time.time_ns() // 1_000_000,
            software=me.software,
            hostname=me.hostname,
            tls_port=me.tls_port,
        )

        try:
            super().__init__(MemberCore(saved_state, meta, config, rng, boottime_ms()))
        except MessageError as error:
            self._state_writer.close()
            raise self._state_writer.unusable(str(error)) from error

        self._datagrams: DatagramSockets | None = None
        self._is_exposed = False  # the bus listens on an address that other machines reach
        self._conversations: TcpExchanges | None = None
        self._tunnels: Tunnels | None = None

        self._nap = trio.CancelScope()  # the driving task's sleep; cancelled to wake it
        self._nap_end_ms = 0
        self._changed = trio.Event()

        self._to_write = trio.Event()
        self._persist_wanted = False  # the core waits for the next write
        self._fatal: StateError | None = None
        """An error that the driving task must raise to stop this member."""

        self._pending: dict[int, _Pending] = {}  # by proposal id
        self._left = False

        self.forming: Callable[[], bool] = self._is_forming
        """Whether our cluster is still being formed by members that started together.

        Until a slot is assigned, each of them may switch clusters as if it were alone, so all end up in one.
        """
        self._removal: Removed | None = None
        self._to_go = trio.Event()  # set with `_removal`

        self.admits: Callable[[str], bool] | None = None
        """Returns whether to accept messages from an IP address. None accepts all."""
        self.admits_without_key: Callable[[str], bool] | None = None
        """Takes the place of a missing `admits` for a sender that shows neither a key nor a password."""
        self.handover: Callable[[], Handover | None] = lambda: None
        """Returns how we hand our keys to new members now, or None if we do not."""
        self.seed_hosts: dict[str, list[str]] = {}
        """The addresses that the names in `join` had at their last lookup."""
        self.on_exchange: Callable[[], None] = lambda: None
        """Called after another member's whole state has been merged into `topology`."""

        self._dropped: Counter[str] = Counter()  # by reason
        self._repeats = Repeats()
        self._logged_ms: dict[str, int] = {}  # by reason: when a drop was last logged
        self._counts: Counter[str] = Counter()

    # -- queries ----------------------------------------------------------------------------------------

    @staticmethod
    def now_ms() -> int:
        """The clock of every `_ms` value here: CLOCK_BOOTTIME."""
        return boottime_ms()

    @property
    def state_directory(self) -> Path:
        """The directory of this member's state file."""
        return self._state_writer.directory

    @property
    def is_first_start(self) -> bool:
        return self._state_writer.is_new

    @property
    def has_moved(self) -> bool:
        """Whether this member announced another host in its previous run."""
        before = self._state_writer.saved_state.address
        return before is not None and before[0] != self.core.meta.host

    @property
    def seeds(self) -> list[Address]:
        """`join` without our own addresses."""
        ours = ((self._me.host, self._me.bind_port or self.bus_port), self.core.meta.bus_address)
        return [seed for seed in self.join if seed not in ours]

    def decided_version(self, register: str) -> int:
        """The version of the newest value that this member knows; 0 if it knows none."""
        value = self.core.voting.registers.decided.get(register)
        return 0 if value is None else value.version

    async def wait_changed(self, version: int) -> Topology:
        """Returns the newest topology as soon as its version exceeds `version` (at once, if it does already).

        Members, their status and meta, shards, voters and slot ranges count as changes; offsets do not.
        It is a checkpoint, and is safe to cancel.
        """
        await trio.lowlevel.checkpoint()
        while self.core.topology.version <= version:
            await self._changed.wait()
        return self.topology

    def statistics(self) -> Statistics:
        counts = self._counts
        dropped = dict(self._dropped)
        dropped["send"] = dropped.get("send", 0) + self.core.voting.messages_dropped
        return Statistics(
            datagrams_in=counts["in"],
            datagrams_out=counts["out"],
            bytes_in=counts["bytes_in"],
            bytes_out=counts["bytes_out"],
            dropped=dropped,
            awareness=self.core.detector.awareness.score,
            news_waiting=len(self.core.detector.news),
            sealed=self._seal.seals,
            accepts_plain=self._seal.accepts_plain,
            without_udp=() if self._tunnels is None else self._tunnels.without_udp(),
            is_open=self._is_open(),
        )

    def statistics_owners(self) -> tuple[object, ...] | None:
        """The objects and dicts behind `statistics`, except `news_waiting`; None if it reads others too."""
        tunnels = () if self._tunnels is None else self._tunnels.incoming
        if tunnels or self._admits_anybody:
            return None
        core = self.core
        owners = (self, self._counts, self._dropped, self._seal, core.voting, core.detector.awareness)
        return owners if self._tunnels is None else (*owners, tunnels)

    @property
    def _admits_anybody(self) -> bool:
        return self._is_exposed and not (self.admits or self.admits_without_key)

    def _is_open(self) -> bool:
        """Whether any machine that reaches the bus could join, without a key or a password."""
        if not self._admits_anybody:
            return False

        handover = self.handover()
        hands_keys_to_anybody = handover is not None and not handover.password
        return self._seal.accepts_plain or hands_keys_to_anybody

    # -- commands ---------------------------------------------------------------------------------------

    def use_keys(self, keyring: Keyring) -> None:
        """Switches to these keys. sealing.py explains how to rotate keys in a running cluster."""
        _log.info("gossip keys: %s", keyring)
        self._seal.use(keyring)
        self.keyring = keyring

    async def propose(
        self,
        register: str,
        change: Change,
        *,
        timeout_ms: int | None = None,
        half_way: Callable[[], Awaitable[None]] | None = None,
    ) -> Plain:
        """See Membership.propose."""
        stops = half_way is not None
        asked = self.core.propose(register, change, timeout_ms, boottime_ms(), stops=stops)
        return (await self._outcome(asked, half_way)).data

    async def change_voters(self, voters: tuple[str, ...], expected_version: int) -> VoterSet:
        """Changes the voter set explicitly. Normally the members maintain it themselves.

        Args:
            expected_version: the `topology.voter_set.version` that `voters` was computed from.
        Raises: as `propose`.
        """
        asked = self.core.change_voters(voters, expected_version, boottime_ms())
        return VoterSet.from_value(await self._outcome(asked))

    async def _outcome(
        self, proposal_id: int, half_way: Callable[[], Awaitable[None]] | None = None
    ) -> Value:
        """Waits for the end of a proposal, and runs the caller's `half_way` between its two phases."""
        pending = self._pending[proposal_id] = _Pending()
        self.carry_out()

        try:
            if half_way is not None:
                await pending.half_way.wait()
                if pending.error is None:
                    await half_way()
                    self.core.go_on(proposal_id, boottime_ms())
                    self.carry_out()
            await pending.done.wait()
        finally:
            # A proposal that has ended is no longer pending. So here the caller was cancelled, or `half_way`
            # has failed.
            if self._pending.pop(proposal_id, None) is not None:
                self.core.cancel(proposal_id, boottime_ms())
                self.carry_out()

        if pending.error is not None:
            raise pending.error
        assert pending.value is not None
        return pending.value

    async def save(self) -> None:
        """Returns when this member's own state, such as its shard, is on disk. Without this call it is
        written within about a second. A voter's promises are always written before they are sent.
        """
        await self._state_writer.save_surely(self.core.saved_state)

    def save_soon(self) -> None:
        """Rewrites the state file even if it is unchanged, for example to encrypt it with a new key."""
        self._to_write.set()

    def exchange_soon(self, member_id: str) -> None:
        """Starts a full state exchange with that member, if it is listed and the service runs."""
        listed = self.core.detector.members.get(member_id)
        if listed is not None and self._conversations is not None:
            self._conversations.exchange_soon(listed.meta.bus_address)

    async def leave(self) -> None:
        """Leaves the cluster permanently: notifies the voters and some other members, then stops answering.

        Members see 'left' within milliseconds, so replicas need not wait for a suspicion. A primary should
        hand over first. For a restart, do not call this; just cancel `run`.
        """
        self.core.leave(boottime_ms())
        self.carry_out()
        await trio.sleep(2 * self.config.gossip_interval_ms / 1000)
        self._left = True

    async def remove(self, member_id: str) -> None:
        """Removes another member permanently from the voters and the member lists, even if it is alive.

        See removal.py.

        Raises:
            NoMajority, ChangeRefused: it is a voter and the voter set cannot be changed, or it is alive and
                refuses. It then remains a member.
        """
        # The vote goes first, because the member may be the only voter.
        deadline_ms = self.now_ms() + 2 * self.config.propose_timeout_ms
        while (voters := voters_without(member_id, self.topology)) is not None:
            try:
                await self.change_voters(voters, self.topology.voter_set.version)
            except (ChangeRefused, NoMajority) as error:  # an automatic change may be in progress
                if self.now_ms() >= deadline_ms:
                    raise
                _log.info("removing %s: %s", member_id, error)
                await trio.sleep(VOTERS_PAUSE_MS / 1000)
            else:
                if member_id not in voters:
                    break  # do not check again: a small cluster would soon make it a voter again

        lives = self.core.detector.members.status_of(member_id) in PRESENT
        self.forget(member_id)
        if not lives:
            self.save_soon()
            return

        # A live member refuses by refuting its removal, which lists it again.
        with trio.move_on_after(DENIAL_MS / 1000):
            while self.core.detector.members.status_of(member_id) not in PRESENT:
                await self.wait_changed(self.topology.version)
            raise ChangeRefused(
                f"not applied: {member_id} stays, it has data that nobody else may have (or it runs a version"
                " that has to be stopped first)"
            )

    def enter_recovered(
        self, records: tuple[MemberRecord, ...], decided: Mapping[str, Value], cluster_id: str
    ) -> None:
        """See Membership.enter_recovered."""
        self._codec.cluster = cluster_id
        super().enter_recovered(records, decided, cluster_id)

    async def meet(self, host: str, bus_port: int) -> str:
        """Merges our cluster with that of the member at `host:bus_port`, and returns that member's id.

        The side that is alone and owns no slots adopts the other's cluster id. If neither side is, the
        meeting is refused.

        Raises:
            MeetRefused: the two clusters must not be merged. The text names both.
            OSError, trio.TooSlowError: the address is unreachable, or did not answer in time.
            PeerError: the process there is not a compatible Grapevine member.
        """
        if self._conversations is None:
            raise OSError("the cluster bus is not running: start the service first")
        conversations = self._conversations

        # A name may have several addresses. Only the last one's error reaches the caller.
        *others, last = await resolve(host, like=self.core.meta.host)
        for address in others:
            try:
                return await conversations.meet((address, bus_port))
            except (OSError, trio.TooSlowError, PeerError) as error:
                _log.info("cannot meet %s at %s, trying its next address: %r", host, address, error)
        return await conversations.meet((last, bus_port))

    # -- running ----------------------------------------------------------------------------------------

    async def run(self, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED) -> None:
        """Takes part in the cluster until cancelled. Start it with `nursery.start`.

        `nursery.start` returns the bus port once it is bound. On exit this saves the state file (within two
        seconds) and releases the directory. The object cannot be run again.

        Raises:
            OSError: the bus port cannot be bound; names the address.
            StateError: the state file cannot be written at the start, or turns out to be an old copy; or
                another process runs as this member; or a running member's release is too far from ours.
        """
        with closing(self._state_writer), names_in_logs(lambda: self.core.topology.members):
            # A name in `bind` means its first IPv4 address, as for the client ports.
            bind = [(await resolve(each))[0] for each in self._me.bind or (self.core.meta.host,)]

            # All members need one family. Given a choice, each takes the resolver's first.
            has_both_families = len(set(map(family_of, bind))) > 1
            hosts = await resolve(self.core.meta.host, like=None if has_both_families else bind[0])
            host = next((each for each in hosts if each in bind), hosts[0])

            await self._check_start((host, self.bus_port))
            listeners = await self._bind(bind, host)

            try:
                self.core.update_meta(replace(self.core.meta, host=host), boottime_ms())
                await self._state_writer.save(self.core.saved_state)  # MemberCore requires it before `start`

                async with trio.open_nursery() as nursery:
                    self._tunnels = tunnels = Tunnels(self._tunnel_host(), nursery)
                    self._conversations = TcpExchanges(
                        self.config, self._exchange_host(tunnels), Random(self._rng.getrandbits(64)), nursery
                    )

                    nursery.start_soon(self._drive)
                    nursery.start_soon(self._write)
                    search = SeedSearch(self, self._conversations, Random(self._rng.getrandbits(64)))
                    nursery.start_soon(search.run)
                    nursery.start_soon(self._go_when_removed)
                    nursery.start_soon(trio.serve_listeners, self._conversations.converse, listeners)

                    self.core.start(boottime_ms())
                    self.carry_out()
                    task_status.started(self.bus_port)
            finally:
                self._conversations = self._tunnels = None
                if self._datagrams is not None:
                    self._datagrams.close()
                    self._datagrams = None

                # We usually get here by cancellation, so the last save needs a shield.
                with trio.move_on_after(CLOSE_TIMEOUT_MS / 1000, shield=True):
                    for listener in listeners:
                        await listener.aclose()
                    await self._state_writer.save(self.core.saved_state)

    def _is_early_repeat(self, action: Deliver) -> bool:
        """Whether this vote went by TCP too recently to be sent again (repeats.py)."""
        match action.envelope.message:
            case RegisterRound((kind, register, ballot, *_)):
                return not self._repeats.may_send((action.address, kind, register, ballot), boottime_ms())
        return False

    async def _check_start(self, address: Address) -> None:
        """Raises StateError if we must not announce ourselves at `address` (start_checks.py)."""
        saved_state = self._state_writer.saved_state
        if not saved_state.members:  # a copy of a member that is alone contacts no other process
            return

        checks = StartChecks(self.core, self._codec)
        await checks.ask_members(self.seeds)
        if conflict := await checks.find_release_conflict():
            raise StateError(conflict)
        if other := await checks.find_duplicate(address, saved_state.address):
            raise self._state_writer.duplicate(other)

    async def _bind(self, bind: list[str], announced: str) -> list[trio.SocketListener]:
        """Listens on the `bind` addresses of the announced address's family. Members use no other."""
        port = self._me.bind_port or self.bus_port
        family = family_of(announced)
        addresses = [address for address in bind if family_of(address) is family] or bind

        listeners: list[trio.SocketListener] = []
        try:
            for address in addresses:
                listeners += await trio.open_tcp_listeners(port, host=address)
            self._datagrams = DatagramSockets(addresses, port)

            hosts = (each.socket.getsockname()[0] for each in listeners)
            self._is_exposed = not all(ip_address(each).is_loopback for each in hosts)
        except OSError as error:
            for listener in listeners:
                await listener.aclose()
            raise OSError(
                f"cannot bind the cluster bus to {', '.join(addresses)}, port {port} ({error.strerror}):"
                " choose another port"
            ) from error
        return listeners

    def _tunnel_host(self) -> TunnelHost:
        return TunnelHost(
            codec=self._codec,
            detector=self.core.detector,
            now_ms=boottime_ms,
            post=self._post,
            receive=self._on_tunnelled,
            on_closed=self._on_tunnel_closed,
            admit=self._admit,
        )

    def _exchange_host(self, tunnels: Tunnels) -> ExchangeHost:
        return ExchangeHost(
            codec=self._codec,
            speak=self.core.detector.envelope,
            records=self.core.records,
            registers=lambda: as_news(self.core.voting.decided),
            take=self._take,
            meeting_side=self._meeting_side,
            know=lambda member: self.core.detector.members.status_of(member) in PRESENT,
            wait_changed=self._wait_next_change,
            move=self._move,
            on_message=self._on_frame,
            drop=self._drop,
            admit=self._admit,
            admit_stranger=self._admit_stranger,
            handover=self.handover,
            tunnels=tunnels,
        )

    async def _drive(self) -> None:
        """Reads the UDP socket and drives every timer. Messages first, then the clock."""
        datagrams = self._datagrams
        assert datagrams is not None
        gathering = Alarm()

        while True:
            await serve_waiting_clients()

            # Sleep until a datagram arrives or a timer is due.
            self._nap_end_ms = self.core.next_due_ms()
            wait_ms = self._nap_end_ms - boottime_ms()
            if wait_ms > 0:
                self._nap = trio.CancelScope(deadline=trio.current_time() + wait_ms / 1000)
                with self._nap:
                    await datagrams.wait_readable()
            else:
                await trio.lowlevel.checkpoint()
            await serve_waiting_clients()

            if self._fatal is not None:
                raise self._fatal
            if self._left:
                await trio.sleep_forever()

            await self._drain(datagrams)
            has_sent = self._fire(datagrams)
            if has_sent and self.core.quiet(boottime_ms()):  # nothing is urgent: see GATHER_MS
                await gathering.sleep(GATHER_MS)
                await self._drain(datagrams)
                self.carry_out()

    def _fire(self, datagrams: DatagramSockets) -> bool:
        """Runs the core's due work. Returns whether that sent any datagram."""
        now_ms = boottime_ms()
        sent_before = self._counts["out"]

        for address in datagrams.take_unreachable():
            # If a tunnel reaches the member, it runs, and a firewall has refused the datagram.
            is_firewalled = self._tunnels is not None and self._tunnels.reaches(address)
            if not is_firewalled:
                self.core.datagram_refused(address, now_ms)

        self.core.tick(now_ms)
        self.carry_out()
        return self._counts["out"] != sent_before

    async def _drain(self, datagrams: DatagramSockets) -> None:
        """Handles the waiting datagrams in batches, so that a flood does not delay clients."""
        # A request may take long. The replies that arrive meanwhile must be read before any timer runs.
        while await self._handle_waiting(datagrams):
            pass

    async def _handle_waiting(self, datagrams: DatagramSockets) -> bool:
        """Returns whether it has served clients between the datagrams."""
        waiting = list(datagrams.receive(self.config.datagram_bytes_max, DATAGRAMS_PER_TURN * TURNS_MAX))

        # An overloaded voter would never catch up if it answered every repetition of a request.
        if len(waiting) > BACKLOG_MIN and len(self.core.detector.members) > SMALL_CLUSTER:
            newest = without_repeats(waiting)
            self._dropped["backlog"] += len(waiting) - len(newest)
            waiting = newest

        has_served = False
        for count, (data, source) in enumerate(waiting, 1):
            self._on_datagram(data, source)
            if count % DATAGRAMS_PER_TURN == 0:
                self.carry_out()  # send replies now, not at the end of the flood
                await trio.lowlevel.checkpoint()
            elif len(waiting) < DATAGRAMS_PER_TURN and clients_are_waiting():
                self.carry_out()  # first, so that a request finds all that the datagrams have changed
                await serve_waiting_clients()
                has_served = True
        return has_served

    async def _write(self) -> None:
        """Writes the state file on each `Persist` or `save_soon`."""
        while True:
            await self._to_write.wait()
            self._to_write = trio.Event()

            # A `Persist` that arrives during this write needs the next write, as this one lacks its votes.
            for_core, self._persist_wanted = self._persist_wanted, False
            await self._state_writer.save_surely(self.core.saved_state)

            if for_core:
                self.core.persisted(boottime_ms())
                self.carry_out()

    # -- receiving --------------------------------------------------------------------------------------

    def _on_datagram(self, data: bytes, source: Address, *, by_udp: bool = True) -> Envelope | None:
        """Returns None if the datagram is dropped."""
        self._counts["in"] += 1
        self._counts["bytes_in"] += len(data)

        try:
            if by_udp:  # a tunnel is admitted by the address of its connection
                self._admit(source)
            envelope = self._codec.decode(data, self.config.datagram_bytes_max)

            if self._tunnels is not None:
                self._tunnels.heard(envelope, source, by_udp=by_udp)
            if not isinstance(envelope.message, TunnelHello):
                self.core.on_message(envelope, source, boottime_ms())
        except PeerError as error:
            # The members of a cluster that our recovery has replaced still use its id.
            replaced = error.reason in ("cluster", "seal") and self._answer_predecessor(data, source)
            self._drop(error.reason, source, REPLACED if replaced else str(error))
            return None
        return envelope

    def _on_tunnelled(self, data: bytes, source: Address) -> Envelope | None:
        if self._left:
            return None
        envelope = self._on_datagram(data, source, by_udp=False)
        self.carry_out()
        return envelope

    def _on_tunnel_closed(self, member_id: str) -> None:
        """Its process may have ended, and the tunnel's last datagrams have then overridden our evidence."""
        self.core.detector.check_port(member_id, boottime_ms())
        self.carry_out()

    def _answer_predecessor(self, data: bytes, source: Address) -> bool:
        """Sends the notice of our recovery if the datagram comes from a cluster that it replaced."""
        recovery = self.core.topology.recovery
        predecessors = () if recovery is None else recovery.predecessors
        for cluster_id in predecessors:
            try:
                envelope = self._codec.of(cluster_id).decode(data, self.config.datagram_bytes_max)
            except PeerError:
                continue

            self.core.on_replaced_message(envelope, source, cluster_id)
            return True
        return False

    def _admit(self, source: Address) -> None:
        """Raises PeerError if we take no messages from this address."""
        if self.admits is not None and not self.admits(source[0]):
            raise PeerError("network", NOT_ADMITTED)

        # While we accept plain messages, a sender need not have the key.
        if self._seal.accepts_plain:
            self._admit_stranger(source)

    def _admit_stranger(self, source: Address) -> None:
        """As `_admit`, for a sender that shows neither a key nor a password."""
        if self.admits is None and self.admits_without_key and not self.admits_without_key(source[0]):
            raise PeerError("network", PROTECTED)

    def _on_frame(self, envelope: Envelope, source: Address) -> None:
        if self._tunnels is not None:
            self._tunnels.heard(envelope, source, by_udp=False)
        self.core.on_message(envelope, (source[0], 0), boottime_ms())  # a connection's port is not its bus
        self.carry_out()

    def _drop(self, reason: str, source: Address, detail: str) -> None:
        """Counts a dropped message, and logs each reason at most once per LOG_PAUSE_MS."""
        self._dropped[reason] += 1
        now_ms = boottime_ms()
        if now_ms - self._logged_ms.get(reason, -LOG_PAUSE_MS) < LOG_PAUSE_MS:
            return

        self._logged_ms[reason] = now_ms
        count = self._dropped[reason]
        text = f"dropped a message from {source[0]}:{source[1]} ({detail}); {count} so far for this reason"
        if reason not in WRONG_KEY_REASONS:
            _log.info("%s", text)
            return

        text += ". The sender and this member have different gossip keys: give all members the same"
        _log.warning("%s", text)
        if self.on_wrong_key is not None:
            self.on_wrong_key(text)

    def _take(
        self, teller: str, records: tuple[MemberRecord, ...], registers: tuple[RegisterNews, ...]
    ) -> None:
        """Merges the other member's half of a state exchange."""
        self.core.take(teller, records, registers, boottime_ms())
        self.carry_out()
        if records and teller != self.id:
            self.on_exchange()

    # -- acting -----------------------------------------------------------------------------------------

    def carry_out(self) -> None:
        """Carries out the core's actions and reschedules the timer. Does nothing before `run`."""
        conversations, tunnels = self._conversations, self._tunnels
        if conversations is None or tunnels is None:
            return

        now_ms = boottime_ms()
        for action in self.core.actions(now_ms):
            self._act(action, conversations, tunnels)

        # The core may have set an earlier timer. A command may have called us, and the socket loop would
        # sleep through a deadline that moves, so the driving task wakes and sets its own.
        if self.core.next_due_ms() < self._nap_end_ms:
            self._nap.cancel()

    def _send(self, action: Send | Deliver, conversations: TcpExchanges, tunnels: Tunnels) -> None:
        """Sends a datagram. If the message is too large, a `Send` is dropped and a `Deliver` goes by TCP."""
        data = self._codec.encode(action.envelope)
        if len(data) <= self.config.datagram_bytes_max:
            self._post(data, action.address)
            tunnels.sent(action.envelope, action.address)
        elif isinstance(action, Send):
            self._dropped["send"] += 1
        elif not self._is_early_repeat(action):
            conversations.deliver_soon(self._codec.encode(action.envelope, frame=True), action.address)
            tunnels.expect_answer(action.envelope, action.address)

    def _act(self, action: Action, conversations: TcpExchanges, tunnels: Tunnels) -> None:
        if isinstance(action, (Send, Deliver)):
            self._send(action, conversations, tunnels)
        elif isinstance(action, SendNotice):
            notice = self._codec.of(action.cluster_id).encode(action.envelope)
            if not tunnels.turn_away(notice, action.address):
                self._post(notice, action.address)
        elif isinstance(action, Persist):
            self._persist_wanted = True
            self._to_write.set()
        elif isinstance(action, CheckPort):
            conversations.check_soon(action.address, lambda refused: self._checked(action, refused))
        elif isinstance(action, ExchangeWith):
            conversations.exchange_soon(action.address)
        elif isinstance(action, FetchFrom):
            conversations.fetch_soon(action.address)
        elif isinstance(action, Announce):
            self._changed.set()
            self._changed = trio.Event()
        elif isinstance(action, HalfWay):
            if action.proposal_id in self._pending:
                self._pending[action.proposal_id].half_way.set()
        elif isinstance(action, Concluded):
            self._conclude(action)
        elif isinstance(action, RolledBack):
            self._fatal = self._state_writer.rolled_back(action.teller, action.ours, action.theirs)
            self._nap.cancel()
        elif isinstance(action, DuplicateFound):
            self._fatal = self._state_writer.duplicate(action.address)
            self._nap.cancel()
        elif isinstance(action, Removed):
            self._removal = action
            self._to_go.set()
        else:
            self._log_action(action)

    def _log_action(self, action: Action) -> None:
        """Logs the actions that matter to operators."""
        if isinstance(action, MemberChanged):
            if action.before is not action.after:
                # Every member logs each arrival, so those lines grow with the square of the cluster's size.
                is_one_of_many = (
                    action.before is MemberStatus.UNKNOWN and len(self.core.detector.members) > SMALL_CLUSTER
                )
                level = logging.DEBUG if is_one_of_many else logging.INFO
                _log.log(level, "member %s: %s -> %s", action.member, action.before.value, action.after.value)
        elif isinstance(action, Learned):
            # A joint set is only a step on the way to the next one.
            if action.register == VOTERS and not (voter_set := VoterSet.from_value(action.value)).joining:
                _log.info("voters are now %s", ", ".join(voter_set.voters))
            elif action.register == RECOVERY_REGISTER and self.core.topology.replaced:
                _log.error(
                    "a recovery has replaced this cluster: this member keeps its data, but serves no more."
                    " See docs/operate/recovery.md"
                )
        elif isinstance(action, VotersTended):
            if action.error is not None:
                _log.info("cannot change the voters yet: %s", action.error)
        elif isinstance(action, Dropped):
            self._drop(action.reason, ("news", 0), action.detail)

    def _conclude(self, action: Concluded) -> None:
        pending = self._pending.pop(action.proposal_id, None)
        if pending is not None:  # otherwise the caller was cancelled, or it was a repair read
            pending.value, pending.error = action.value, action.error
            pending.half_way.set()
            pending.done.set()

    def _checked(self, check: CheckPort, refused: bool) -> None:
        self.core.checked(check, refused, boottime_ms())
        self.carry_out()

    def _post(self, data: bytes, address: Address) -> None:
        if self._datagrams is not None:
            self._counts["out"] += 1
            self._counts["bytes_out"] += len(data)
            self._datagrams.send(data, address)

    # -- joining ----------------------------------------------------------------------------------------

    def _is_forming(self) -> bool:
        return bool(self.join) and self.has_several_seeds and not self.topology.ranges()

    def _meeting_side(self) -> MeetingSide:
        meeting_side = replace(
            self.core.meeting_side(), misplaced=self.misplaced, has_several_seeds=self.has_several_seeds
        )
        return replace(meeting_side, alone=True) if self.forming() else meeting_side

    async def _wait_next_change(self) -> None:
        await self.wait_changed(self.core.topology.version)

    async def _move(
        self, cluster_id: str, records: tuple[MemberRecord, ...], voters: VoterSet, decided: dict[str, Value]
    ) -> None:
        """Joins another cluster, and saves that before it sends a message."""
        _log.info("moving from cluster %s to cluster %s", self.cluster_id, cluster_id)
        self._codec.cluster = cluster_id
        if self.forming():
            self.core.detector.members.clear()  # they switch clusters by themselves
        self.core.move(cluster_id, records, voters, decided, boottime_ms())

        await self._state_writer.save_surely(self.core.saved_state)
        self.carry_out()

    async def _go_when_removed(self) -> None:
        """After a removal, moves this member into a new cluster of its own. Rejoining needs a meeting."""
        while True:
            await self._to_go.wait()
            self._to_go = trio.Event()
            removal, self._removal = self._removal, None
            if removal is None:
                continue

            # The other members may lack data that we have, so it is saved before we go.
            await self.core.role.keep_data(removal)
            if not self.core.depart(removal, boottime_ms()):
                continue

            _log.warning("this member was removed from cluster %s: it is alone now", self.cluster_id)
            self.join = ()
            self.carry_out()
            self.core.role.removed()

            await self._move(secrets.token_hex(ID_BYTES), (), VoterSet(1, (self.id,)), {})
