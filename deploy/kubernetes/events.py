"""Reports a pod's changes as Kubernetes events, for `kubectl describe pod`.

Events are best effort: recording one never waits for the API.
"""

from __future__ import annotations

import logging
import math
import secrets
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from typing import Any, Final

import trio

from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.service_account import ServiceAccount
from gossip.service import Service
from gossip.topology import Topology
from node.cluster.health import ClusterHealth

log = logging.getLogger("grapevine.pod")

type Record = Callable[[str, str], None]
"""Records an event, given a reason from REASONS and a message."""

REASONS: Final = {
    "BecamePrimary": "Normal",
    "BecameReplica": "Normal",
    "ReplicaInSync": "Normal",
    "NoReplicaInSync": "Warning",
    "MaxmemoryChanged": "Normal",
    "MemoryLimitTooLow": "Warning",
    "DataDoesNotFit": "Warning",
    "ParametersChanged": "Normal",
    "ParameterRefused": "Warning",
    "Leaving": "Normal",
    "LeaveDelayed": "Warning",
    "StopDelayed": "Warning",
    "LastCopySaved": "Warning",
    "VolumeTooSmall": "Warning",
    "JoinRefused": "Warning",
    "WrongGossipKey": "Warning",
    "RouterLost": "Warning",
}
QUEUE_MAX: Final = 32
BURST: Final = 20  # after these, one event per INTERVAL_S: a flapping cluster must not flood the API
INTERVAL_S: Final = 10.0
SEND_S: Final = 300.0
FLUSH_S: Final = 1.0
REPEAT_S: Final = 300.0


@asynccontextmanager
async def recording_events(account: ServiceAccount | None, pod: str, uid: str) -> AsyncIterator[Record]:
    """Sends events in the background, and for up to FLUSH_S after the block.

    Args:
        account, uid: without either, events are discarded. kubectl finds a pod's events by its uid.
    """
    if account is None or not uid:
        yield lambda _reason, _message: None
        return
    queue, pending = trio.open_memory_channel[dict[str, Any]](QUEUE_MAX)
    subject = {"apiVersion": "v1", "kind": "Pod", "namespace": account.namespace, "name": pod, "uid": uid}

    def record(reason: str, message: str) -> None:
        if queue.statistics().current_buffer_used == QUEUE_MAX:  # drop the oldest: it is the most outdated
            log.debug("too many events: dropping %s", pending.receive_nowait()["reason"])
        queue.send_nowait(_event(subject, reason, message))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(_send, account, pending)
        with queue:
            yield record
        nursery.cancel_scope.deadline = trio.current_time() + FLUSH_S


def _event(subject: dict[str, str], reason: str, message: str) -> dict[str, Any]:
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    # Timestamps are whole seconds, so the name keeps the order within one.
    name = f"{subject['name']}.{time.time_ns():x}{secrets.token_hex(2)}"
    return {
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": name}, "involvedObject": subject,
        "type": REASONS[reason], "reason": reason, "message": message, "source": {"component": "grapevine"},
        "firstTimestamp": now, "lastTimestamp": now, "count": 1,
    }  # fmt: skip


async def _send(account: ServiceAccount, pending: trio.MemoryReceiveChannel[dict[str, Any]]) -> None:
    due_s, failing = -math.inf, False
    async for event in pending:
        due_s = max(due_s, trio.current_time() - BURST * INTERVAL_S) + INTERVAL_S
        await trio.sleep_until(due_s)
        try:
            await account.create(f"/api/v1/namespaces/{account.namespace}/events", event, SEND_S)
        except ApiError as error:
            if not failing:
                advice = ": allow the service account to create events, or unset POD_UID"
                log.warning("dropping events: %s%s", error, advice if error.status == 403 else "")
            failing = True
        else:
            failing = False


class WrongKeyEvents:
    """Turns the bus's warnings about gossip keys into events, at most one in REPEAT_S."""

    def __init__(self, health: ClusterHealth, record: Record) -> None:
        self._health = health
        self._record = record
        self._recorded_s = -math.inf

    def note(self, warning: str) -> None:
        """A member of a working cluster records nothing: there, the sender has the wrong key."""
        works = self._health.is_in_touch and bool(self._health.topology.ranges())
        if works or trio.current_time() - self._recorded_s < REPEAT_S:
            return
        self._recorded_s = trio.current_time()
        self._record("WrongGossipKey", f"Cannot reach the other pods: {warning}")


async def record_roles(service: Service, record: Record) -> None:
    """Records this node's role changes, until cancelled."""
    before = service.topology
    while True:
        after = await service.wait_changed(before.version)
        for reason, message in role_events(service.id, before, after):
            record(reason, message)
        before = after


def role_events(me: str, before: Topology, after: Topology) -> Iterator[tuple[str, str]]:
    """The reasons and messages for the member `me`, between two views of the cluster."""
    member = after.members.get(me)
    new = after.shards.get(member.shard_id) if member else None
    if new is None or not new.primary:
        return
    old = before.shards.get(new.id)
    stayed = me in before.members and before.members[me].shard_id == new.id
    if old is None or not stayed or old.primary != new.primary:
        shard = f"shard {new.id[:8]} (epoch {new.epoch})"
        if new.primary != me:
            yield "BecameReplica", f"Replicates {_name(after, new.primary)}, the primary of {shard}"
        elif old is not None and old.primary not in ("", me):
            yield "BecamePrimary", f"Took over {shard} from {_name(before, old.primary)}"
        else:
            yield "BecamePrimary", f"Is the primary of {shard}"
    if old is not None and new.primary == me:
        if len(new.in_sync) < 2 <= len(old.in_sync):
            yield "NoReplicaInSync", f"Has the only current copy of shard {new.id[:8]}"
        elif len(old.in_sync) < 2 <= len(new.in_sync):
            yield "ReplicaInSync", f"Shard {new.id[:8]} has {len(new.in_sync)} copies in sync"


def _name(topology: Topology, member_id: str) -> str:
    member = topology.members.get(member_id)
    return (member.hostname or member.host) if member else member_id[:8]
