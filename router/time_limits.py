"""The time limits of a router that depend on each other. tests/router/test_time_limits.py checks how.

A limit that concerns one module only stands in that module. node/cluster/time_limits.py has DIAL_S, and the
limits for which a node holds requests.

A limit that must fit into a parameter is a function of it, so it fits every value. Any other limit that is
longer than `router-timeout-ms` only lets the request fail first, as the operator has asked.
"""

from typing import Final

from node.cluster.time_limits import DIAL_S

# --- the proxy's clock (proxy/proxy.py, wait_clock.py, busy_nodes.py, healed_cuts.py, outages.py) -------

TICK_MS_MAX: Final = 100
REVIEW_MS: Final = 1_000  # between two looks at borrowed connections, WAITs and tokens
STOOD_STILL_MS: Final = 10 * TICK_MS_MAX  # a router that has missed so many ticks did not run
STALL_S: Final = 0.5  # a primary that gossip does not hear, and that answers no PING for so long, is stalled
ASK_AFTER_MS_MAX: Final = 500
ASK_FOR_MS: Final = REVIEW_MS + ASK_AFTER_MS_MAX  # longer than the time between two reports of a silence


def ask_after_ms(timeout_ms: int) -> int:
    """After how long a silence a node is asked whether it runs a long request."""
    return min(timeout_ms // 4, ASK_AFTER_MS_MAX)


def cut_check_ms(timeout_ms: int) -> int:
    """The time between two connects to a silent node. Only a cut of half the timeout needs to be found."""
    return timeout_ms // 5


def tick_ms(timeout_ms: int) -> int:
    """The time between ticks. One asks a silent node, and the next reads its answer before the timeout."""
    return min(timeout_ms // 4, TICK_MS_MAX)


# --- attempts (proxy/attempts.py, proxy/refusals.py) ----------------------------------------------------

PAUSES_MS: Final = (1, 50)  # the shortest and the longest pause between two attempts of a request
RECONNECT_PAUSES_MS: Final = (10, 250)  # the same for a connection
REFUSAL_LASTS_MS: Final = 2 * RECONNECT_PAUSES_MS[1]  # retries hide a shorter refusal of connections
REFUSAL_OVER_MS: Final = 4 * REFUSAL_LASTS_MS  # one that is not repeated for so long has ended

# --- node connections (proxy/node_connections.py, spare_connections.py, relay_sockets.py) ---------------

STUCK_MS: Final = 200  # no connection is stuck after a shorter silence
RETIRED_MS: Final = 250  # how long a failed primary may take to answer pending requests
REPLACED_MS: Final = 1_500  # a former primary that lives has redirected its waiting commands by then
THROTTLED_MS: Final = 10_000  # how long a node counts as throttling after its last notice
IDLE_MS: Final = 30_000  # a node connection that no client uses or shares is closed after this time
REDIAL_S: Final = 0.2  # between two connects to a machine that does not answer
FETCH_EVERY_S: Final = 0.02  # between two questions for the replies of a connection that a cut has caught
FETCH_AGAIN_S: Final = 0.5  # between two searches for such connections
# A subscriber or a waiting worker cannot notice that its node connection is dead, so the router checks often.
NODE_KEEPALIVE_S: Final = 15
NODE_PROBES: Final = NODE_KEEPALIVE_S  # one a second, so that the deadline cannot pass long after a heal
NODE_DEADLINE_MS: Final = 2 * NODE_KEEPALIVE_S * 1000  # for the node's machine to acknowledge data or a probe

# --- subscriptions (proxy/uplinks.py, state_changes.py) -------------------------------------------------

LATE_MS: Final = 500  # then a subscription goes on without a silent node
HICCUP_MS: Final = round(2 * DIAL_S * 1000)  # the same for a new connection: it is dialled, and greets
# A change that waits for a failed node must not hold up the clients of the other nodes for long.
OTHERS_WAIT_S: Final = LATE_MS / 1000  # scripts, transactions and writes
PUBLISH_WAIT_S: Final = 4 * OTHERS_WAIT_S

# --- a group's endpoints (endpoints.py, tunnels.py) -----------------------------------------------------

HOLD_S: Final = 15.0  # how long a new connection waits for a primary
TUNNEL_S: Final = HOLD_S * 2 / 3  # for a tunnel or a channel. The rest is for a connection of its own
PROBE_TIMEOUT_MS: Final = 1_000  # short, because clients wait during a probe
HANDSHAKE_MS: Final = 250  # in a handover, from a TLS client's connect to its first request

# --- the steps of a drain (drain.py) --------------------------------------------------------------------

NEWCOMERS_S: Final = 2.0  # before them, at shared ports: the endpoints' new clients reach their node
NEWCOMERS_SHARE: Final = 1 / 4  # of shutdown-timeout, if that is less
POPS_S: Final = 0.2  # new pops are held
RECORD_S: Final = 0.5  # workers record their jobs
PAUSE_S: Final = 1.0  # clients are closed between two requests
UNHURRIED_S: Final = 2.0  # these steps, and time for the last replies
SLOW_READER_S: Final = 0.5  # for a client to read its replies, if the cluster's last save waits


def drain_scale(shutdown_timeout_s: float) -> float:
    """The factor for those steps. Without the step after them, a busy client would lose replies."""
    return min(shutdown_timeout_s / UNHURRIED_S, 1)
