"""The public interface of gossip: read the topology and propose changes.

`MemberCore` answers each call at once. A subclass carries out the resulting actions and implements the wait
for a decision: either the trio shell (service.py) or the simulator.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, replace

from gossip.config import GossipConfig
from gossip.member_core import MemberCore
from gossip.member_role import MemberRole
from gossip.messages import Address, MemberRecord
from gossip.pre_vote import Verdict
from gossip.register import Change
from gossip.topology import ShardView, Topology
from gossip.votes import Plain, Value


@dataclass(frozen=True, slots=True)
class Contact:
    """Our recent contact with one member. It stands in for a link's state, as there are no lasting links.

    Attributes:
        heard_ms: when we last received a message directly from it, by `Membership.now_ms`; 0 if never.
        answered_ms: when it last completed a round trip with us; 0 if never.
    """

    member_id: str
    address: Address
    status: str
    heard_ms: int
    answered_ms: int


@dataclass(frozen=True, slots=True)
class SelfMeta:
    """The metadata that a process announces at its start.

    Attributes:
        host: the address that members and clients use. A name is resolved once, when the service starts.
        port: the client port.
        kind: 'node' or 'router'.
        zone: the failure domain; '' if unknown.
        shard_id: '' if it belongs to no shard.
        software: the version, for operators.
        bind: the local addresses to listen on; empty for `host`.
        bus_port: 0 means port + 10000, as in Redis.
        hostname: a name for clients; '' for none.
        bind_port: the local port of the bus; 0 for `bus_port`.
        tls_port: the port for TLS clients; 0 for none. It equals `port` if there is no plain port.
        machine: the name of the machine; '' if `host` stands for it.
    """

    host: str
    port: int
    kind: str = "node"
    zone: str = ""
    shard_id: str = ""
    software: str = ""
    bind: tuple[str, ...] = ()
    bus_port: int = 0
    hostname: str = ""
    bind_port: int = 0
    tls_port: int = 0
    machine: str = ""


@dataclass(slots=True)  # each INFO makes one, and a frozen one takes three times as long
class Statistics:
    """Counts since the start.

    Attributes:
        dropped: dropped messages by reason. PeerError's reasons are the peers' faults. 'send' counts our own
            messages that were too big, or were queued while the disk was far behind.
        awareness: our health score; 0 is healthy.
        news_waiting: the updates in the gossip queue.
        sealed: whether our messages are encrypted.
        without_udp: the bus addresses whose datagrams reach us only over TCP at present.
    """

    datagrams_in: int
    datagrams_out: int
    bytes_in: int
    bytes_out: int
    dropped: Mapping[str, int]
    awareness: int
    news_waiting: int
    sealed: bool
    accepts_plain: bool = True
    without_udp: tuple[Address, ...] = ()
    is_open: bool = False  # other machines reach the bus, and need neither a key nor an allowed address


class Membership(ABC):
    """One member of a cluster, driven by a subclass.

    Args:
        core: this member's core, which must not be shared.
    """

    def __init__(self, core: MemberCore) -> None:
        self.core = core

    # -- implemented by the driver ----------------------------------------------------------------------

    @abstractmethod
    def now_ms(self) -> int:
        """The clock of all `_ms` values here. It is monotonic and counts during a suspend, as leases must."""

    @abstractmethod
    def carry_out(self) -> None:
        """Carries out the core's actions, and reschedules the timer for its next deadline."""

    @abstractmethod
    async def propose(
        self,
        register: str,
        change: Change,
        *,
        timeout_ms: int | None = None,
        half_way: Callable[[], Awaitable[None]] | None = None,
    ) -> Plain:
        """Changes a register by a majority vote, and returns its decided content.

        If the call is cancelled, the change may or may not be decided.

        Args:
            register: the register's name, such as 'slots' or 'shard/<id>'.
            change: maps the current content (None if never written) to the next, as plain data (maps with str
                keys, tuples or lists, str, int, bool, None). It must be pure. It may run several times, also
                on a value that already has its effect, which it must recognise and return unchanged. To
                decline, it raises `ChangeRefused`.
            timeout_ms: the timeout over all attempts; None for propose_timeout_ms. Slow replies prolong it.
            half_way: awaited once, after a majority has promised and before anything can be decided. It suits
                a costly precondition, such as holding clients, because only the accept phase remains unless
                another proposal competes. If it raises, the change is not applied and the exception
                propagates.
        Raises:
            ChangeRefused: the change was declined and not applied.
            NoMajority: too few voters agreed in time. If its `unknown` is set, the change may still be
                applied. Its text names the voters and their replies.
        """

    # -- queries ----------------------------------------------------------------------------------------

    @property
    def config(self) -> GossipConfig:
        return self.core.config

    @property
    def id(self) -> str:
        """Our member id, 40 hex characters; the same after a restart in the same directory."""
        return self.core.id

    @property
    def cluster_id(self) -> str:
        """Changes when we join another cluster, are removed from ours, or take part in a recovery."""
        return self.core.cluster_id

    @property
    def bus_port(self) -> int:
        return self.core.meta.bus_port

    @property
    def topology(self) -> Topology:
        """The newest snapshot. Offsets in it are as fresh as the last packets. They raise its version only
        if another member gains or loses its copy.

        Cost: nothing, unless an offset moved since the last call (then a copy of the member table).
        """
        return self.core.fresh_topology()

    @property
    def client_topology(self) -> Topology:
        """The map for clients. A removed member keeps its last one, so that clients that still come to it
        are redirected to the cluster and get no errors."""
        return self.core.before_removal or self.topology

    @property
    def can_propose(self) -> bool:
        """False while the state file cannot be written. `propose` does not return until it can."""
        return self.core.disk_wait_ms(self.now_ms()) < self.config.propose_timeout_ms // 3

    def lease_valid_until_ms(self) -> int:
        """We may serve as primary while `now_ms()` is below this. It is 0 if we hold no lease.

        Check it again right before replies are sent. It advances about every lease_ms * 2 / 5. It drops to 0
        when the register names another primary, or while a new epoch has no grant yet. Takes constant time.
        """
        return self.core.voting.held.valid_until_ms

    def act_as(self, role: MemberRole) -> None:
        """Sets the role that gossip queries and notifies."""
        self.core.role = role
        self.core.detector.workload = role.workload

    @property
    def lease_wanted(self) -> bool:
        """Whether we ask for leases when the register names us primary. True from the start; set it to False
        while our data is not in place, or to stop serving. Takes effect at once.
        """
        return self.core.lease_wanted

    @lease_wanted.setter
    def lease_wanted(self, wanted: bool) -> None:
        self.core.want_lease(wanted, self.now_ms())
        self.carry_out()

    def majority_heard_ms(self) -> int:
        """The time of the last contact with a majority of the voters, or 0. It shows whether we are in a
        minority.

        It is meant for members without a lease. Every packet carries the age of its sender's last such
        contact. So the value is at most a few hundred ms old in a cluster of any size, and ages in a
        minority. It is only a hint for routing, because packets that were queued while we were paused count
        as new. A primary relies on its lease instead.
        """
        return self.core.majority_heard_ms(self.now_ms())

    def last_answer_ms(self) -> int:
        """When any member last answered a request of ours, or 0. It shows that the others hear us."""
        return self.core.detector.last_answer_ms

    def forgetful(self) -> bool:
        """Whether this member restarted so recently that it cannot vote for a new primary yet."""
        return self.core.forgetful(self.now_ms())

    def failure_reports(self, member_id: str) -> int:
        """How many members accuse `member_id` at this moment (CLUSTER COUNT-FAILURE-REPORTS)."""
        return len(self.accusers(member_id))

    def accusers(self, member_id: str) -> tuple[str, ...]:
        """The current accusers of `member_id`; empty unless it is suspect."""
        return self.core.detector.failure_reports(member_id)

    def has_ended(self, member_id: str) -> bool:
        """Whether we have our own proof that its process has ended. A silent member gives none."""
        return self.core.detector.has_refused_evidence(member_id)

    def accepted_by(self, register: str) -> tuple[str, ...]:
        """The voters that accepted our last change of this register; empty if there was none."""
        return self.core.voting.registers.accepted_by.get(register, ())

    def links(self) -> tuple[Contact, ...]:
        """One entry for each other listed member, in order of arrival."""
        return tuple(
            Contact(
                member.id, member.meta.bus_address, member.status.value, member.heard_ms, member.answered_ms
            )
            for member in self.core.detector.members
        )

    def answered_ms(self, member_id: str) -> int:
        """`Contact.answered_ms` of one member; 0 if it is not listed."""
        member = self.core.detector.members.get(member_id)
        return 0 if member is None else member.answered_ms

    def register(self, name: str) -> Plain:
        """The newest decided content of a register that we know; None if there is none.

        It may be outdated. For a linearizable read, call `propose` with the identity function.
        """
        value = self.core.voting.decided.get(name)
        return None if value is None else value.data

    # -- commands ---------------------------------------------------------------------------------------

    def update_self(
        self,
        *,
        shard_id: str | None = None,
        offset: int | None = None,
        stored: tuple[int, int] | None = None,
        zone: str | None = None,
        machine: str | None = None,
        host: str | None = None,
        port: int | None = None,
        bus_port: int | None = None,
        hostname: str | None = None,
        tls_port: int | None = None,
        promotable: bool | None = None,
        last_choice: bool | None = None,
    ) -> None:
        """Updates this member's announced state. Calls are cheap.

        Args:
            shard_id: our shard; '' for none. Changes of this and the other fields of `Meta` are gossiped at
                once.
            offset: our replication offset; -1 without usable data. Its growth is only piggybacked on other
                messages, so members see that up to about a second late.
            stored: the epoch and offset of data from our disk that no primary has confirmed; NOTHING_STORED
                without any. It is sent like `offset`.
        """
        # The detector sends that news at once, so its actions must be carried out below.
        has_gained_copy = offset is not None and self.core.detector.offset < 0 <= offset
        if stored is not None:
            self.core.update_stored(stored)
        if offset is not None:
            self.core.update_offset(offset)

        meta = self.core.meta
        if shard_id is not None:
            meta = replace(meta, shard_id=shard_id)
        if zone is not None:
            meta = replace(meta, zone=zone)
        if machine is not None:
            meta = replace(meta, machine=machine)
        if host is not None:
            meta = replace(meta, host=host)
        if port is not None:
            meta = replace(meta, port=port)
        if bus_port is not None:
            meta = replace(meta, bus_port=bus_port)
        if hostname is not None:
            meta = replace(meta, hostname=hostname)
        if tls_port is not None:
            meta = replace(meta, tls_port=tls_port)
        if promotable is not None:
            meta = replace(meta, promotable=promotable)
        if last_choice is not None:
            meta = replace(meta, last_choice=last_choice)

        if meta != self.core.meta or has_gained_copy:
            self.core.update_meta(meta, self.now_ms())
            self.carry_out()

    def set_pinned(self, pinned: bool) -> None:
        """Announces whether plans for the placement of replicas must leave this member in its shard."""
        if pinned != self.core.meta.pinned:
            self.core.update_meta(replace(self.core.meta, pinned=pinned), self.now_ms())
            self.carry_out()

    def set_stopping(self, stopping: bool) -> None:
        """Says that our process is about to exit, or stays after all. See vote_handover.py."""
        self.core.set_stopping(stopping, self.now_ms())
        self.carry_out()

    @property
    def may_stop(self) -> bool:
        """False after `set_stopping` while the majority depends on us, up to a limit (vote_handover.py)."""
        return self.core.roll_call is None or self.core.roll_call.may_stop

    def report_broken(self, member_id: str) -> None:
        """Checks `member_id` now, because a connection to it was refused, reset or silent.

        We probe it and ask our kernel whether its process has ended. If it has, we tell the voters, which
        each check for themselves. Once a majority confirms, the member is dead without a suspicion, within
        tens of ms on one machine. Otherwise the probe decides. A false report is harmless, and the kernel is
        asked at most every 40 ms.
        """
        self.core.report_broken(member_id, self.now_ms())
        self.carry_out()

    def probe(self, member_id: str) -> None:
        """Sends `member_id` a probe. Its reply updates its offsets in `topology`."""
        self.core.probe(member_id, self.now_ms())
        self.carry_out()

    def ask_if_busy(self, member_id: str) -> tuple[int, bool]:
        """Asks the member, for the next call.

        Returns when it last said that it runs a long request, or 0, and whether it answered BUSY then.
        """
        known = self.core.ask_if_busy(member_id, self.now_ms())
        self.carry_out()
        return known

    def check_port(self, member_id: str) -> None:
        """Asks the member's machine whether its process has ended. `has_ended` soon has the answer."""
        self.core.check_port(member_id, self.now_ms())
        self.carry_out()

    def forget(self, member_id: str) -> bool:
        """Announces a member's permanent removal (see removal.py). Returns False if it is unknown.

        Registers that name the member are not changed, so change them first (`Service.remove`).
        """
        listed = self.core.dismiss(member_id, self.now_ms())
        self.carry_out()
        return listed

    def enter_recovered(
        self, records: tuple[MemberRecord, ...], decided: Mapping[str, Value], cluster_id: str
    ) -> None:
        """Leaves our cluster for the one that a recovery makes, with these members and registers."""
        self.core.enter_recovered(records, decided, cluster_id, self.now_ms())
        self.carry_out()

    def notify(self, register: str, members: Iterable[str]) -> None:
        """Sends a register's decided value to these members at once, in one datagram each, which may be lost.
        Gossip reaches them too, but may take several rounds.
        """
        self.core.notify(register, members, self.now_ms())
        self.carry_out()

    def pre_vote(self, shard: ShardView | None) -> Verdict:
        """Returns whether the voters would let us replace the primary of `shard`.

        They are asked repeatedly until this is called with None. A proposal for that shard that follows a yes
        fails at the first no.
        """
        voting = self.core.voting
        if voting.run_pre_vote(shard, self.now_ms()):
            self.carry_out()
        return "open" if voting.pre_vote is None else voting.pre_vote.verdict

    def no_lease_since(self, shard: ShardView, epoch: int) -> Verdict:
        """Whether the running `pre_vote` proves that no primary after that of `epoch` has served."""
        vote = self.core.voting.pre_vote
        if vote is None or vote.shard_id != shard.id:
            return "open"
        return vote.no_lease_since(epoch, self.core.voting.voter_set, self.now_ms())

    def release_lease(self) -> None:
        """Gives up our lease and notifies the voters, so that a successor need not wait for its expiry.

        This sets `lease_wanted` to False. Set it to True to request leases again.
        """
        self.core.release_lease(self.now_ms())
        self.carry_out()
