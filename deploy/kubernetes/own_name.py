"""Gives cluster clients a node's DNS name, which outlives its pod, in place of the pod's address.

A library asks the nodes that it knows for the new primary. After a rollout, all their addresses are gone,
and each attempt takes a timeout. Their names still lead to them.

But caches keep a name's former address for a while. Until that is over, clients get the pod's address, and
the pod is not ready. So a rollout or a drain goes on only when clients can find every node by its name.

Only the state file tells the former address. A pod without one waits for DNS alone, because it is usually
new, and each new cluster and each added node would otherwise start 30 s later.

A new node does not even join until then. Any member may get slots, be promoted or be named to clients, and
with TLS its address is of no use to them. DNS may deny a new name for 30 s, because the other pods have asked
for it before it existed. A member that restarts joins at once, because its copy and its vote are needed.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

import trio

from gossip.state import STATE_FILE
from gossip.transport import resolve
from node.cluster.member import ClusterMember
from node.config.config import Config

log = logging.getLogger("grapevine.pod")

# The TTL of CoreDNS's and kube-dns's records, and of a JVM's cache. No question shows what a client's own
# cache holds, so only time can tell.
CACHED_S: Final = 30.0
POLL_INTERVAL_S: Final = 1.0
# Each goes to any of the DNS servers, and each of those has a cache of its own. They are repeated every
# second, so a server that lags must be missed far less often than once in 30 times.
LOOKUPS: Final = 64
DENIED_S: Final = 5.0  # a machine's own cache (NodeLocal DNSCache) keeps a denial for this long
LEFT_FILE: Final = "left-cluster"


def note_leaving(directory: Path) -> None:
    """Marks the volume of a node that scaling removes. It stays, and its next pod counts as a new node."""
    try:
        (directory / LEFT_FILE).touch()
    except OSError as error:
        log.warning("the next pod on this volume will join before DNS has its name: %s", error)


async def wait_to_join(name: str, address: str, directory: Path) -> None:
    """Returns when the node with this directory may start: a member at once, and a new one with its name."""
    if (directory / STATE_FILE).exists() and not (directory / LEFT_FILE).exists():
        return

    if not await _leads_to(name, address):
        log.info("this node is new, so it starts when DNS gives %s for %s", address, name)
        await _until_it_leads_to(name, address)
        await trio.sleep(DENIED_S)
    (directory / LEFT_FILE).unlink(missing_ok=True)


async def announce_name(name: str, member: ClusterMember, config: Config) -> None:
    """Returns when the name leads clients to this pod, and the cluster has it."""
    member.awaits_name = True
    address = member.service.core.meta.host

    if member.service.has_moved:
        log.info("not ready for %d s: DNS caches may still have the former address of %s", CACHED_S, name)
        await trio.sleep(CACHED_S)

    await _until_it_leads_to(name, address)
    config.reconfigure("cluster-announce-hostname", name)
    member.awaits_name = False
    log.info("clients find this node as %s", name)


async def _until_it_leads_to(name: str, address: str) -> None:
    while not await _leads_to(name, address):  # noqa: ASYNC110 - DNS has no event for this
        await trio.sleep(POLL_INTERVAL_S)


async def _leads_to(name: str, address: str) -> bool:
    try:
        for _ in range(LOOKUPS):
            # The last dot leads past /etc/hosts, in which Kubernetes has put the pod's own name.
            if address not in await resolve(f"{name}."):
                return False
    except OSError as error:
        log.debug("%s: %s", name, error)
        return False
    return True
