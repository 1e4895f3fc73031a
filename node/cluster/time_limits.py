"""The time limits of a member that depend on each other. tests/router/test_time_limits.py checks how.

A limit that concerns one module only stands in that module. router/time_limits.py has the routers' limits.

Safety rests on none of these. With the default parameters, each wait ends before a client's request fails. An
operator who lowers `router-timeout-ms`, or raises `lease-ms` or `failover-patience-ms`, gets errors where
others get a delay. So no value of those parameters is refused for the sake of a limit here.
"""

from typing import Final

DIAL_S: Final = 2.0  # for a connection to another member, and again for its handshake or greeting

# --- a planned failover (planned_failover.py) -----------------------------------------------------------

STEP_MS: Final = 5_000  # for one step with a slow replica; Redis's limit for a manual failover
VOTES_MS: Final = 5_000  # for one vote. Disks may stall, and holding clients is better than refusing them
VOTES_MAX: Final = 3

# These three run between the two phases of a vote. They fit into VOTES_MS together, so that neither a silent
# router nor a disk that hangs can keep the shard.
ROUTERS_MS: Final = 1_000  # for all routers to answer, and again for them to empty their primary endpoints
RECEIVED_MS: Final = 750  # for the requests that have arrived
LOG_MS: Final = 3_000  # for our AOF, and the vote on our changes to search indexes

DISK_MS: Final = 500  # a proposal that outlasts its own timeout by this much is waiting for our disk
NOMINATION_MS: Final = VOTES_MS + 4 * DISK_MS  # a slow disk must not count as broken: it holds no client yet
SUCCESSOR_LEADS_MS: Final = 250  # the least that we wait for the successor to lead, before we redirect
ATTEMPT_MS: Final = 3 * STEP_MS + VOTES_MAX * VOTES_MS  # a very slow attempt; 20 - 30 ms is typical
# A primary without a disk cannot withdraw a nomination. It serves for as long as a try may hold its clients.
RETRY_WITHOUT_DISK_MS: Final = ATTEMPT_MS

# --- from a decision until our own topology shows it ----------------------------------------------------

SEEN_MS: Final = 500  # for a nomination or an in-sync set, within a failover
COMMAND_SEEN_MS: Final = 2_000  # for an operator's command, so that the next one sees its effect

# --- a change of the cluster's settings (settings.py, spread_databases.py) ------------------------------

CONFIRM_MS: Final = 2_000  # for one member to apply a decision
CHECK_MS: Final = 4_000  # for all members to answer one check of their keys
# Any member ends a freeze after this. Meanwhile its proposer spreads it, checks, and waits for the proxies.
# A proxy holds new requests without a timeout. Only those that a node has refused count down meanwhile.
FREEZE_S: Final = (CONFIRM_MS + CHECK_MS + CONFIRM_MS) / 1000

# --- requests that wait for other members ---------------------------------------------------------------

INVALIDATE_TIMEOUT_MS: Final = 8_000  # longer than the failover from a silent primary
WITHHELD_MS_MAX: Final = 500


def absent_copy_ms(router_timeout_ms: int) -> int:
    """How long writes wait for a required replica. Their refusal must reach a proxy before it gives up."""
    return router_timeout_ms * 9 // 10


def withheld_ms(router_timeout_ms: int) -> int:
    """How long a PUBLISH waits for a silent router's withheld channels.

    All that another proxy has sent behind it waits too, and must not time out for that.
    """
    return min(router_timeout_ms // 2, WITHHELD_MS_MAX)


def index_vote_ms(router_timeout_ms: int) -> int:
    """How long a reply waits for the vote on its changes to search indexes (node/search/cluster_catalog.py).

    All that a proxy has sent behind it waits too, and must not time out for that.
    """
    return router_timeout_ms // 2
