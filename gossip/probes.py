"""Direct and indirect probes (heartbeats): their targets, helpers and timeouts.

    round      each interval, probe the next member of a shuffled list: each is probed within two rounds
    direct     ping the target, and wait one timeout
    indirect   ask k other members to ping it, and repeat that once, in case packets were lost
    failed     no reply came within the total timeout: the detector accuses the target

A probe on behalf of another member is a relay. It is answered with an ack, or after one timeout with a nack.
A nack shows the requester that its own network works.

Unlike in the paper, we skip the probe of a member that has answered us within the interval anyway, for
example with a lease grant. Detection is no slower, and a small cluster's idle load halves.

Source: SWIM (Das, Gupta, Motivala 2002), sections 3.1 and 4.3; Lifeguard (arXiv 1707.00788) for nacks.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Final

from gossip.awareness import Awareness
from gossip.config import GossipConfig
from gossip.members import PRESENT, Member, Members, MemberStatus
from gossip.messages import Ack, Address, Message, Nack, Ping, ProbeFor

RELAYS_MAX: Final = 1_024
"""The most relays at a time, each lasting one probe timeout. Further requests are ignored."""
FAILED_KEPT: Final = 16

type Say = Callable[[Address, Message, str | None], None]
"""Sends a message to an address. The last argument is the receiver's member id, if known."""


@dataclass(slots=True)
class _Probe:
    """One of our probes that is in progress."""

    target: str
    indirect_due_ms: int
    retry_due_ms: int
    due_ms: int
    asked: int = 0  # how many helpers were asked first
    nacks: int = 0
    indirect: bool = False  # the helpers have been asked
    again: bool = False  # they have been asked a second time

    def next_due_ms(self) -> int:
        if not self.indirect:
            return self.indirect_due_ms
        return self.due_ms if self.again or self.due_ms < self.retry_due_ms else self.retry_due_ms


@dataclass(slots=True)
class _Relay:
    """A probe on behalf of another member."""

    origin: Address
    sequence: int
    due_ms: int


class Probes:
    """One member's direct probes, and the indirect probes that it relays. Part of the detector's core.

    Args:
        members: the member list.
        awareness: our health score. It scales our timeouts, and the outcomes of probes change it.
        say: sends a message, and may add news to it.
        is_spared: whether a member only gets a ping, which cannot fail, because we would not accuse it.
    """

    def __init__(
        self,
        members: Members,
        awareness: Awareness,
        config: GossipConfig,
        rng: Random,
        say: Say,
        is_spared: Callable[[Member], bool] = lambda _member: False,
    ) -> None:
        self._members = members
        self._awareness = awareness
        self._config = config
        self._rng = rng
        self._say = say
        self._is_spared = is_spared

        self._sequence = rng.getrandbits(32)
        self._probes: dict[int, _Probe] = {}
        self._relays: dict[int, _Relay] = {}
        self._failed: deque[int] = deque(maxlen=FAILED_KEPT)  # the sequence numbers of our last failed probes

        self._ring: list[str] = []  # the members of this round, shuffled
        self._ring_at = 0

    def __len__(self) -> int:
        """The number of our own probes in progress."""
        return len(self._probes)

    # -- time -------------------------------------------------------------------------------------------

    def next_due_ms(self, due_ms: int) -> int:
        """When `tick` is next needed, but at most `due_ms`."""
        if self._probes:
            due_ms = min(due_ms, *[probe.next_due_ms() for probe in self._probes.values()])
        if self._relays:
            due_ms = min(due_ms, *[relay.due_ms for relay in self._relays.values()])
        return due_ms

    def tick(self, now_ms: int) -> list[Member]:
        """Does the work that is due. Returns the alive or suspect members whose probe has failed."""
        failed: list[Member] = []
        for sequence, probe in list(self._probes.items()):
            if not probe.indirect and probe.indirect_due_ms <= now_ms:
                self._go_indirect(sequence, probe, now_ms)
            elif probe.indirect and probe.due_ms <= now_ms:
                del self._probes[sequence]
                self._failed.append(sequence)
                target = self._members.get(probe.target)
                if target is not None and target.status in PRESENT:
                    # If helpers sent not even a nack, the fault is probably on our side.
                    unanswered = max(0, probe.asked - probe.nacks) if probe.asked else 1
                    self._awareness.worse(unanswered)
                    failed.append(target)
            elif probe.indirect and not probe.again and probe.retry_due_ms <= now_ms:
                probe.again = True
                self._ask_around(sequence, probe)

        for sequence, relay in list(self._relays.items()):
            if relay.due_ms <= now_ms:
                del self._relays[sequence]
                self._say(relay.origin, Nack(relay.sequence), None)

        return failed

    def on_pause(self, late_ms: int) -> None:
        """Accounts for a pause of this process: replies missed during it prove nothing."""
        for probe in self._probes.values():
            probe.indirect_due_ms += late_ms
            probe.retry_due_ms += late_ms
            probe.due_ms += late_ms

    # -- our own probes ---------------------------------------------------------------------------------

    def arrived(self, member: str) -> None:
        """Schedules a new or revived member at a random place in the current round."""
        self._ring.insert(self._rng.randint(self._ring_at, len(self._ring)), member)

    def next_in_turn(self, now_ms: int) -> None:
        """Probes the next member of the round, unless it has answered us within the interval."""
        for _ in range(len(self._ring) + 1):
            if self._ring_at >= len(self._ring):
                self._ring = [member.id for member in self._members.all_present()]
                self._rng.shuffle(self._ring)
                self._ring_at = 0
                if not self._ring:
                    return

            member = self._members.get(self._ring[self._ring_at])
            self._ring_at += 1
            if member is None or member.status not in PRESENT:
                continue

            silent = now_ms - member.answered_ms >= self._config.probe_interval_ms
            if silent or member.status is MemberStatus.SUSPECT:
                self.start(member, now_ms)
            return

    def start(self, member: Member, now_ms: int, *, urgent: bool = False) -> None:
        """Starts a probe. An `urgent` one asks the helpers at once and has a shorter timeout."""
        if self._is_spared(member):
            self._say(member.meta.bus_address, Ping(self._next_sequence(), member.id), member.id)
            return

        timeout_ms = self._awareness.stretch_ms(self._config.probe_timeout_ms)
        total_timeout_ms = self._awareness.stretch_ms(self._config.probe_total_timeout_ms)
        due_ms = now_ms + (timeout_ms * 3 // 2 if urgent else total_timeout_ms)

        # A member has one probe at a time. A second call can only hurry it.
        for sequence, running in self._probes.items():
            if running.target == member.id:
                running.due_ms = min(running.due_ms, due_ms)
                if urgent and not running.indirect:
                    self._go_indirect(sequence, running, now_ms)
                return

        sequence = self._next_sequence()
        retry_due_ms = now_ms + (timeout_ms * 3 // 4 if urgent else (timeout_ms + total_timeout_ms) // 2)
        probe = _Probe(member.id, now_ms + timeout_ms, retry_due_ms, due_ms)
        self._probes[sequence] = probe

        self._say(member.meta.bus_address, Ping(sequence, member.id), member.id)
        if urgent:
            self._go_indirect(sequence, probe, now_ms)

    def _go_indirect(self, sequence: int, probe: _Probe, now_ms: int) -> None:
        probe.indirect = True
        # Count only these helpers. Those of the second attempt have no time to send a nack.
        probe.asked += self._ask_around(sequence, probe, direct=now_ms >= probe.indirect_due_ms)

    def _ask_around(self, sequence: int, probe: _Probe, *, direct: bool = True) -> int:
        """Asks helpers to probe the target, and pings it again if `direct`. Returns the helper count.

        This runs twice before an accusation. With 10 % packet loss, a single attempt causes 12 false
        accusations an hour. Each is gossiped to all members, so that load grows with the cluster. Two
        attempts cause almost none.
        """
        target = self._members.get(probe.target)
        if target is None or target.status not in PRESENT:
            return 0

        helpers = [member for member in self._members.all_present() if member.id != probe.target]
        chosen = self._rng.sample(helpers, min(self._config.indirect_probes, len(helpers)))
        for helper in chosen:
            asked = ProbeFor(sequence, target.id, target.meta.host, target.meta.bus_port)
            self._say(helper.meta.bus_address, asked, helper.id)

        if direct:
            self._say(target.meta.bus_address, Ping(sequence, target.id), target.id)
        return len(chosen)

    # -- answers, and probes for others -----------------------------------------------------------------

    def acknowledged(self, sequence: int) -> str | None:
        """Returns the probed member if the probe was ours. The ack of a relayed probe is forwarded."""
        probe = self._probes.pop(sequence, None)
        if probe is not None:
            self._awareness.better()

        relay = self._relays.pop(sequence, None)
        if relay is not None:
            self._say(relay.origin, Ack(relay.sequence), None)

        return None if probe is None else probe.target

    def has_failed(self, sequence: int) -> bool:
        """Whether an ack with this number comes too late for our probe."""
        return sequence in self._failed

    def nacked(self, sequence: int) -> None:
        """Counts a helper's nack, which shows that our own network works."""
        probe = self._probes.get(sequence)
        if probe is not None:
            probe.nacks += 1

    def relay(self, asked: ProbeFor, source: Address, now_ms: int) -> None:
        """Probes a member on behalf of another."""
        if len(self._relays) >= RELAYS_MAX:
            return

        sequence = self._next_sequence()
        self._relays[sequence] = _Relay(source, asked.sequence, now_ms + self._config.probe_timeout_ms)
        self._say((asked.host, asked.bus_port), Ping(sequence, asked.target), asked.target)

    def _next_sequence(self) -> int:
        self._sequence += 1
        return self._sequence
