"""The timings of gossip and votes, from the parameters. Nodes and routers use the same."""

from gossip.config import GossipConfig
from gossip.timer_alignment import IDLE_BEAT_MS
from node.config import Config


def gossip_config(config: Config) -> GossipConfig:
    """For a member with these parameters."""
    lease_ms = config.integer("lease-ms")
    return GossipConfig(
        probe_interval_ms=config.integer("probe-interval-ms"),
        probe_timeout_ms=config.integer("probe-timeout-ms"),
        lease_ms=lease_ms,
        # Long leases are for slow members, whose votes take longer too.
        round_timeout_ms=max(GossipConfig().round_timeout_ms, lease_ms * 3 // 10),
        beat_ms=IDLE_BEAT_MS,
    )
