"""All timings, counts and limits of gossip, with their units and trade-offs.

The defaults suit processes in one data centre or on one machine. The constructor checks the values against
each other. It refuses a combination that would silently break a guarantee, such as a lease too short for
three renewals or a probe that cannot finish within its interval. The error names the values.
"""

from dataclasses import dataclass, fields
from math import ceil, log10

from foundation.timer_alignment import stretched_beat_ms
from gossip.lease import renewal_ms


class GossipConfigError(ValueError):
    """A field, or a pair of fields, that cannot work. The text names field, value and bound."""


@dataclass(frozen=True, slots=True)
class GossipConfig:
    """Timings in ms, sizes in bytes. Fields are named with their unit last.

    Attributes:
        probe_interval_ms: the time between two probes that a member sends. Each member is also probed about
            once per interval, whatever the cluster's size, so this is the granularity of detection. Halving
            it doubles the idle packets (about 10 a second at 400) and detects a freeze about 100 ms sooner.
            The voters notice a frozen primary earlier, because its lease requests stop.
        probe_timeout_ms: the wait for a direct reply before other members are asked to probe. It should
            exceed the 99th percentile of a round trip between busy processes. A lower value only costs
            indirect probes.
        indirect_probes: how many other members are asked (SWIM's k). With 3, one broken link goes unnoticed
            in practice.
        suspicion_rounds: the shortest suspicion in probe intervals, for up to 10 members. In general,
            floor_ms = suspicion_rounds * max(1, log10(n)) * probe_interval_ms. The floor must outlast a pause
            of `tolerated_pause_ms`.
        suspicion_stretch: the longest suspicion as a multiple of the shortest. It applies while no other
            member confirms the accusation, because a lone accuser is usually wrong.
        suspicion_confirmations: how many further independent accusers shrink the suspicion to its floor.
        tolerated_pause_ms: a process that is paused for this long must not be declared dead.
        awareness_max: the highest local health score. Our own timeouts are multiplied by score + 1.
        stall_ms: a timer that fires this late shows that we were paused, so the silence of other members in
            that time proves nothing. Four fifths of probe_timeout_ms are used if that is more.
        gossip_interval_ms: the time between two rounds of packets that carry only news. None are sent without
            news. A quarter of probe_interval_ms is used if that is more.
        gossip_fanout: how many members get each round of news. A higher value is faster and costs more
            packets.
        retransmit_factor: SWIM's lambda. A member sends each update at most ceil(retransmit_factor * log10(n
            + 1)) times. With 10 % packet loss, one member in 700 misses an update at 4, and one in 10,000 at
            6. Such a member learns it later.
        news_max: the most updates in the queue. The most transmitted ones are dropped first.
        exchange_interval_ms: the time between a member's full state exchanges over TCP, for up to 32 members.
            Beyond that it grows with n / 32, up to 40 times, because an exchange's size grows with n.
        reconnect_interval_ms: how often a dead member is probed again. This heals a partition in which each
            side declared the other dead.
        dead_keep_ms: how long a dead or departed member stays listed before it becomes a tombstone.
        tombstones_max: the most tombstones kept. The oldest are dropped first.
        members_max: the most listed members. Claims about further members are dropped.
        lease_ms: a primary may serve for this long after it sent the last request that a majority granted.
            This bounds stale reads and the outage after a freeze. The lease is renewed after two fifths of
            it, so a pause of tolerated_pause_ms leaves a tenth. With a lease under 1,000 ms, such a pause may
            stop the primary for a round trip.
        lease_margin_ms: the primary ends its lease this much earlier than the voters do. It covers rounding,
            and the drift of two clocks over one lease (1,000 ppm of 800 ms is under 1 ms).
        beat_ms: timers that can wait are moved to multiples of this, so that they share wake-ups
            (foundation/timer_alignment.py). 1 turns that off.
        refused_check_ms: the least time between two checks of whether a member's process has ended.
        connect_timeout_ms: the timeout of a TCP connect.
        round_timeout_ms: the time scale of a register round, a few round trips. See `Timing` in proposal.py.
        propose_timeout_ms: the timeout of `propose`, over all its attempts.
        frame_timeout_ms: the timeout for one TCP frame, and for the next request on an idle connection.
        datagram_bytes_max: the largest UDP payload. 1,400 fits into Ethernet with headroom for tunnels and
            encryption.
        frame_bytes_max: the largest TCP frame.
        connections_max: the most incoming TCP connections at a time.
        voters_wanted: the size up to which the voter set grows; odd, at most 7. Five voters survive two
            failures. More voters make each decision and each lease renewal cost more packets.
        maintenance_interval_ms: how often the voter set and unsaved state are checked; at most once per
            probe_interval_ms.
        save_interval_ms: the least time between two writes of the state file for state that can be relearned.
            Promises and votes are always written before the reply is sent.
    """

    probe_interval_ms: int = 400
    probe_timeout_ms: int = 100
    indirect_probes: int = 3
    suspicion_rounds: float = 1.5
    suspicion_stretch: float = 4.0
    suspicion_confirmations: int = 3
    tolerated_pause_ms: int = 500
    awareness_max: int = 8
    stall_ms: int = 80
    gossip_interval_ms: int = 100
    gossip_fanout: int = 3
    retransmit_factor: float = 6.0
    news_max: int = 4096
    exchange_interval_ms: int = 30_000
    reconnect_interval_ms: int = 2_000
    dead_keep_ms: int = 3_600_000
    tombstones_max: int = 1024
    members_max: int = 8192
    lease_ms: int = 1_000
    lease_margin_ms: int = 10
    beat_ms: int = 1
    refused_check_ms: int = 40
    connect_timeout_ms: int = 500
    round_timeout_ms: int = 300
    propose_timeout_ms: int = 5_000
    frame_timeout_ms: int = 5_000
    datagram_bytes_max: int = 1_400
    frame_bytes_max: int = 1_048_576
    connections_max: int = 256
    voters_wanted: int = 5
    maintenance_interval_ms: int = 400
    save_interval_ms: int = 1_000

    def __post_init__(self) -> None:
        for field in fields(self):
            value = getattr(self, field.name)
            if not isinstance(value, (int, float)) or isinstance(value, bool) or value < 0:
                raise GossipConfigError(f"{field.name} = {value!r}: must be a number of at least 0")
            may_be_zero = field.name in ("indirect_probes", "suspicion_confirmations", "lease_margin_ms")
            if value == 0 and not may_be_zero:
                raise GossipConfigError(f"{field.name} = 0: must be above 0")

        rules: tuple[tuple[bool, str], ...] = (
            (
                2 * self.probe_timeout_ms <= self.probe_interval_ms,
                f"probe_timeout_ms {self.probe_timeout_ms} must be at most half of probe_interval_ms "
                f"{self.probe_interval_ms}: the indirect probe needs the other half",
            ),
            (
                self.suspicion_floor_ms(1) >= self.tolerated_pause_ms,
                f"suspicion floor {self.suspicion_floor_ms(1)} ms must be at least tolerated_pause_ms "
                f"{self.tolerated_pause_ms}: a pause shorter than that would end in a false death",
            ),
            (
                self.suspicion_stretch >= 1,
                f"suspicion_stretch {self.suspicion_stretch} must be at least 1: the longest suspicion "
                "cannot be shorter than the shortest",
            ),
            (
                self.lease_ms >= 3 * self.lease_margin_ms + 3 * 10,
                f"lease_ms {self.lease_ms} is too short for three renewals and lease_margin_ms"
                f" {self.lease_margin_ms}",
            ),
            (
                self.lease_ms > self.tolerated_pause_ms,
                f"lease_ms {self.lease_ms} must exceed tolerated_pause_ms {self.tolerated_pause_ms}: "
                "else each tolerated pause stops the primary",
            ),
            (
                512 <= self.datagram_bytes_max <= 65_507,
                f"datagram_bytes_max {self.datagram_bytes_max} must be within 512 and 65507",
            ),
            (
                self.frame_bytes_max >= 65_536,
                f"frame_bytes_max {self.frame_bytes_max} must be at least 65536: a state chunk has to fit",
            ),
            (
                self.voters_wanted % 2 == 1 and self.voters_wanted <= 7,
                f"voters_wanted {self.voters_wanted} must be 1, 3, 5 or 7: an even set survives no"
                " more failures than the odd one below",
            ),
            (
                self.round_timeout_ms < self.lease_ms < self.propose_timeout_ms,
                f"round_timeout_ms {self.round_timeout_ms} < lease_ms {self.lease_ms} < propose_timeout_ms "
                f"{self.propose_timeout_ms} must hold: a failover has to outwait a lease within one proposal",
            ),
        )

        for holds, text in rules:
            if not holds:
                raise GossipConfigError(text)

    @property
    def probe_total_timeout_ms(self) -> int:
        """How long a probe waits for a direct or indirect reply before it accuses the target."""
        return min(self.probe_interval_ms, self.probe_timeout_ms * 5 // 2)

    @property
    def idle_beat_ms(self) -> int:
        """The interval of an idle member's checks of its role. They keep pace with probes and renewals."""
        return stretched_beat_ms(min(self.probe_interval_ms, renewal_ms(self.lease_ms)))

    def suspicion_floor_ms(self, members: int) -> int:
        """The shortest suspicion in a cluster of `members`, this one included."""
        return int(self.suspicion_rounds * max(1.0, log10(max(1, members))) * self.probe_interval_ms)

    def retransmit_limit(self, members: int) -> int:
        """How often a member sends one update in a cluster of `members`: lambda * log10(n + 1)."""
        return ceil(self.retransmit_factor * log10(members + 1))
