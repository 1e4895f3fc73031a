"""The settings of replication, as one frozen record. Names in brackets are Redis's parameters."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from client.resp import as_bytes
from node.config.config import Config
from node.config.siblings import Siblings

PARAMETERS: Final = (
    "repl-backlog-size",
    "repl-timeout",
    "repl-ping-replica-period",
    "client-output-buffer-limit",
    "repl-assumed-version",
    "repl-throttling-enabled",
    "min-replicas-to-write",
    "write-durability",
    "write-quorum",
    "failover-patience-ms",
    "masteruser",
    "masterauth",
    "replica-announced",
)
"""Those of `settings_of` that can change while the node runs."""


@dataclass(frozen=True, slots=True)
class ReplicationSettings:
    """Times in ms, sizes in bytes.

    Attributes:
        timeout_ms: either side closes a link after this much silence [repl-timeout]. It must be longer than
            `ping_period_ms`, or an idle primary would look dead.
        ping_period_ms: how often a primary writes PING into the stream, so that an idle link carries traffic
            [repl-ping-replica-period].
        ack_period_ms: a replica reports its offset at least this often; every second in Redis. A shorter
            period makes the lag in INFO more current, and costs one small packet each time.
        dial_timeout_ms: the timeout of the TCP connect. It is shorter than `timeout_ms`, because a host that
            does not answer a SYN should not delay the next attempt.
        cut_timeout_ms: a link between cluster members ends if packets stay unacknowledged this long. It
            outlasts a hiccup, because the bytes on their way may have left the backlog.
        connect_timeout_ms: the same for the packets that open such a link [lease-ms].
        rest_first_ms, rest_max_ms: the backoff between attempts doubles from the first value to the second.
            It is multiplied by a random factor in 0.5..1, so that replicas do not all reconnect at once. The
            first attempt after a broken link is immediate.
        differs_rest_ms: the pause after the stream failed to apply twice within this time. Repeated full
            syncs would only keep the primary busy.
        unreadable_rest_first_ms, unreadable_rest_max_ms: the backoff after a snapshot that we cannot load
            doubles from the first value to the second. Each attempt costs the primary a full snapshot.
        user, password: the login at the primary. Without a password no AUTH is sent [masteruser, masterauth].
        assumed_rdb_version: the newest RDB version assumed for replicas that announce no version, such as
            Redis: 11 for Redis up to 7.2, 12 for 7.4, 13 for 8.6 [repl-assumed-version].
        backlog_bytes: the size of the backlog ring [repl-backlog-size].
        window_bytes: how far the ring may grow for replicas that are slow or in a full sync [the hard limit
            of client-output-buffer-limit replica].
        announced: whether Redis Sentinel may name this replica to its clients.
        throttles: writers wait for a reader that nears the window [repl-throttling-enabled].
        replicas_needed: for how many replicas they wait: one, or as many as a write requires.
        step_us: the processor time of one step of a snapshot. Clients are served between steps.
        step_share: the largest share of the time that these steps take while clients are busy
            (node/snapshots/throttle.py). A full sync then transfers about 180 MB a second.
        pending_bytes: the snapshot pauses while a replica has this much unsent output.
    """

    timeout_ms: int = 60_000
    ping_period_ms: int = 10_000
    ack_period_ms: int = 1_000
    dial_timeout_ms: int = 5_000
    cut_timeout_ms: int = 1_000
    connect_timeout_ms: int = 1_000
    rest_first_ms: int = 100
    rest_max_ms: int = 1_000
    differs_rest_ms: int = 60_000
    unreadable_rest_first_ms: int = 1_000
    unreadable_rest_max_ms: int = 60_000
    user: str = ""
    password: str = ""
    assumed_rdb_version: int = 11
    backlog_bytes: int = 1 << 20
    window_bytes: int = 256 << 20
    announced: bool = True
    throttles: bool = True
    replicas_needed: int = 1
    step_us: int = 100
    step_share: float = 0.2
    pending_bytes: int = 256 << 10

    @property
    def login(self) -> tuple[bytes, ...]:
        """The AUTH command for other members; empty without credentials."""
        user = (as_bytes(self.user),) if self.user else ()
        return (b"AUTH", *user, as_bytes(self.password)) if self.password else ()

    def __post_init__(self) -> None:
        if not 0 < self.ping_period_ms < self.timeout_ms:
            raise ValueError(
                f"repl-ping-replica-period ({self.ping_period_ms} ms) must be shorter than "
                f"repl-timeout ({self.timeout_ms} ms)"
            )
        if not 0 < self.rest_first_ms <= self.rest_max_ms:
            raise ValueError(
                f"rest_first_ms {self.rest_first_ms} must not exceed rest_max_ms {self.rest_max_ms}"
            )
        if self.window_bytes < self.backlog_bytes:
            raise ValueError(
                f"the window of a full sync ({self.window_bytes} bytes) must not be smaller than "
                f"repl-backlog-size ({self.backlog_bytes} bytes)"
            )
        if not 0 < self.step_share <= 1:
            raise ValueError(f"step_share {self.step_share} must be a fraction between 0 and 1")
        if min(self.step_us, self.pending_bytes, self.ack_period_ms, self.dial_timeout_ms) <= 0:
            raise ValueError("sizes and periods of replication must be positive")


def settings_of(config: Config, window_bytes_max: int = 0) -> ReplicationSettings:
    """`window_bytes_max`: what the memory budget allows; 0: there is no budget."""
    backlog_bytes = max(16 << 10, config.integer("repl-backlog-size"))
    limit_bytes = config.output_limits()["slave"].hard_bytes or 1 << 30
    timeout_ms = config.integer("repl-timeout") * 1000
    ping_period_ms = config.integer("repl-ping-replica-period") * 1000
    is_async = config.text("write-durability") == "async"
    copies_min = 1 if is_async else config.integer("write-quorum")
    # TCP doubles its pauses, so its first packet after a cut may come as late again.
    hiccup_ms = 2 * config.integer("failover-patience-ms") if is_async else 0
    # Redis accepts any pair, and then drops idle links. Here both sides speak often enough to keep them.
    return ReplicationSettings(
        timeout_ms=timeout_ms,
        ping_period_ms=ping_period_ms if ping_period_ms < timeout_ms else timeout_ms // 3,
        ack_period_ms=min(1_000, timeout_ms // 2),
        cut_timeout_ms=config.integer("lease-ms") + hiccup_ms,
        connect_timeout_ms=config.integer("lease-ms"),
        user=config.text("masteruser"),
        password=_password(config),
        assumed_rdb_version={"7.2": 11, "7.4": 12, "8.6": 13}[config.text("repl-assumed-version")],
        backlog_bytes=backlog_bytes,
        window_bytes=max(backlog_bytes, min(limit_bytes, window_bytes_max or limit_bytes)),
        announced=config.flag("replica-announced"),
        throttles=config.flag("repl-throttling-enabled"),
        replicas_needed=max(1, copies_min - 1, config.integer("min-replicas-to-write")),
    )


def _password(config: Config) -> str:
    """A launcher's memcached node has a primary only if a client names one, so it sends no login."""
    is_launched_alone = not config.is_member and Siblings.of(config) is not None
    return "" if is_launched_alone else config.text("masterauth")
