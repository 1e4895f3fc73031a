"""The replication fields of INFO and ROLE, in Redis's format."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from client.resp import as_bytes
from node.engine.requests.reply import Reply
from node.replication.history import NO_ID
from node.replication.link import LinkState
from node.replication.manager import ReplicationManager
from node.replication.source import SyncStage


def info_fields(manager: ReplicationManager, now_ms: int) -> list[tuple[str, object]]:
    """The section `replication` of INFO."""
    fields: list[tuple[str, object]] = [("role", "slave" if manager.is_replica else "master")]
    if manager.target is not None:
        fields += _replica_fields(manager, now_ms)
    replicas = list(manager.feeder.source.attached())
    fields.append(("connected_slaves", len(replicas)))
    for number, replica in enumerate(replicas):
        description = (
            f"ip={replica.address},port={replica.port},state={replica.stage.label},"
            f"offset={replica.ack_offset},lag={replica.lag_s(now_ms)}"
        )
        fields.append((f"slave{number}", description))
    ring = manager.feeder.ring()
    history = manager.history
    fields += [
        ("master_failover_state", manager.failover.phase.value),
        ("master_replid", history.id),
        ("master_replid2", history.second_id or NO_ID),
        ("master_repl_offset", manager.offset),
        ("second_repl_offset", history.second_end + 1 if history.second_id else -1),
        ("repl_backlog_active", int(ring is not None)),
        ("repl_backlog_size", manager.settings.backlog_bytes),
        ("repl_backlog_first_byte_offset", 0 if ring is None else ring.start + 1),
        ("repl_backlog_histlen", 0 if ring is None else ring.end - ring.start),
    ]
    if manager.data.divergence_count:
        fields.append(("grapevine_divergences", manager.data.divergence_count))
        fields.append(("grapevine_last_divergence", " ".join(manager.data.last_divergence.split())))
    throttle = manager.throttling.throttle
    slowest = throttle.waits_for(now_ms)
    fields.append(("repl_throttle_active", 1 if slowest else 0))
    if slowest:
        fields.append(("repl_throttle_waits_for", slowest))
    fields.append(("repl_throttle_activation_events", throttle.activation_count))
    fields.append(("repl_throttle_waited_ms", throttle.waited_ms))
    return fields


def sync_fields(manager: ReplicationManager) -> list[tuple[str, object]]:
    """The counts of full and partial syncs, for the section `stats` of INFO."""
    feeder = manager.feeder
    return [
        ("sync_full", feeder.full_sync_count),
        ("sync_partial_ok", feeder.partial_sync_count),
        ("sync_partial_err", feeder.refused_partial_count),
    ]


def reset_syncs(manager: ReplicationManager) -> None:
    """CONFIG RESETSTAT: counts the syncs, divergences and throttling from zero."""
    feeder, throttle = manager.feeder, manager.throttling.throttle
    manager.data.divergence_count = 0
    manager.replica_calls.reset()
    throttle.activation_count = throttle.waited_ms = 0
    feeder.full_sync_count = feeder.partial_sync_count = feeder.refused_partial_count = 0


def _replica_fields(manager: ReplicationManager, now_ms: int) -> Iterator[tuple[str, object]]:
    target = manager.target
    assert target is not None
    link = manager.link
    silent_s = max(0, now_ms - link.heard_ms) // 1000
    syncing = link.state in (LinkState.PREPARING, LinkState.LOADING)
    yield "master_host", target.host
    yield "master_port", target.port
    yield "master_link_status", "up" if manager.link_up else "down"
    yield "master_last_io_seconds_ago", silent_s if manager.link_up else -1
    yield "master_sync_in_progress", int(syncing)
    yield "slave_read_repl_offset", manager.offset
    yield "slave_repl_offset", manager.offset
    if syncing:
        yield "master_sync_read_bytes", manager.replicator.loaded_bytes
        yield "grapevine_old_data_kept", int(manager.copy.is_whole)
        yield "master_sync_last_io_seconds_ago", silent_s
    if not manager.link_up:
        down_s = -1 if link.down_since_ms is None else max(0, now_ms - link.down_since_ms) // 1000
        yield "master_link_down_since_seconds", down_s
        trouble = link.refused
        if trouble is not None:
            yield "grapevine_link_trouble", f"{trouble.cause.value}: {trouble.text}"
    yield "grapevine_data_complete", int(manager.copy.is_whole)
    yield "slave_read_only", 1
    yield "replica_announced", int(manager.settings.announced)


def role(manager: ReplicationManager, shown: Callable[[str], str] = str) -> Reply:
    """The reply to ROLE. `shown` returns a host as the client reaches it."""
    target = manager.target
    if target is not None:
        state = manager.link.state.label.encode()
        return [b"slave", as_bytes(shown(target.host)), target.port, state, manager.offset]
    online = [r for r in manager.feeder.source.attached() if r.stage is SyncStage.ONLINE]
    replicas: list[Reply] = [
        [as_bytes(shown(replica.address)), b"%d" % replica.port, b"%d" % replica.ack_offset]
        for replica in online
    ]
    return [b"master", manager.offset, replicas]
