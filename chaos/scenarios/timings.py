"""What a cluster's own parameters promise about a failover."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from client.call import connect
from client.inspection.cluster_view import ClusterView
from client.inspection.node_view import NodeView
from client.resp import encode_command
from node.config.redis_conf import BY_ANY_NAME

# A silent primary is replaced after the sum of these.
OF_GRAPEVINE: Final = ("lease-ms", "failover-patience-ms", "probe-interval-ms", "probe-timeout-ms")
NODE_TIMEOUT: Final = "cluster-node-timeout"
NO_FAILOVER: Final = "cluster-replica-no-failover"
PRIORITY: Final = "replica-priority"
REDIS_ELECTION_MS: Final = 2_000
SLACK_MS: Final = 1_000  # for the votes, and a busy machine
FAR_BEYOND: Final = 1.5


@dataclass(frozen=True, slots=True)
class Timings:
    """
    Attributes:
        failover_ms: by this time, a replica has replaced a silent primary.
        gap_ms_max: a longer time without an acknowledged write fails the run.
        barred: the ids of the members that are set never to take over.
    """

    failover_ms: float
    gap_ms_max: float
    barred: frozenset[str] = frozenset()


async def timings_of(view: ClusterView, op_timeout_ms: float, max_gap_ms: float | None) -> Timings:
    """Those of the slowest member. `max_gap_ms` replaces both times. Raises NoAnswer."""
    values = [(node, await _parameters(node)) for node in view.nodes.values()]
    barred = frozenset(node.id for node, each in values if _is_barred(node, each))
    if max_gap_ms is not None:
        return Timings(max_gap_ms, max_gap_ms, barred)

    failover_ms = max(_failover_ms(node, each) for node, each in values) + SLACK_MS
    # A writer may spend one timeout on its write, and one on asking the victim for the slots.
    return Timings(failover_ms, FAR_BEYOND * failover_ms + 2 * op_timeout_ms, barred)


async def _parameters(node: NodeView) -> dict[str, str]:
    """The default stands in for one that the member does not tell."""
    names = (*OF_GRAPEVINE, NODE_TIMEOUT, NO_FAILOVER, PRIORITY)
    async with connect(node.address) as connection:
        replies = await connection.pipeline([encode_command("CONFIG", "GET", name) for name in names])

    values = {}
    for name, reply in zip(names, replies, strict=True):
        match reply:
            case [_, bytes(value)]:
                values[name] = value.decode()
            case _:
                values[name] = str(BY_ANY_NAME[name].default)
    return values


def _failover_ms(node: NodeView, values: Mapping[str, str]) -> float:
    if node.version:
        return sum(int(values[name]) for name in OF_GRAPEVINE)
    # Redis may ping half a timeout late, and its gossip may take as long again.
    return 2 * int(values[NODE_TIMEOUT]) + REDIS_ELECTION_MS


def _is_barred(node: NodeView, values: Mapping[str, str]) -> bool:
    """A Redis Cluster ignores the priority."""
    return values[NO_FAILOVER] == "yes" or (bool(node.version) and values[PRIORITY] == "0")
