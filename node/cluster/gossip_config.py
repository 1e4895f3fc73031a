"""The timings of gossip and votes, from the parameters. Nodes and routers use the same."""

from foundation.timer_alignment import IDLE_BEAT_MS
from gossip.config import GossipConfig, GossipConfigError
from node.config.config import Config, StartError


def gossip_config(config: Config) -> GossipConfig:
    """Derives the gossip timings from the parameters. Raises StartError if they are inconsistent."""
    lease_ms = config.integer("lease-ms")
    usual = GossipConfig()
    try:
        return GossipConfig(
            probe_interval_ms=config.integer("probe-interval-ms"),
            probe_timeout_ms=config.integer("probe-timeout-ms"),
            lease_ms=lease_ms,
            # Long leases are for slow members, whose votes take longer too.
            round_timeout_ms=max(usual.round_timeout_ms, lease_ms * 3 // 10),
            propose_timeout_ms=max(usual.propose_timeout_ms, 2 * lease_ms),
            beat_ms=IDLE_BEAT_MS,
        )
    except GossipConfigError as error:
        raise StartError(f"lease-ms, probe-interval-ms and probe-timeout-ms do not fit: {error}") from error
