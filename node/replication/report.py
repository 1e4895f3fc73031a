"""The replication fields of INFO and ROLE, in Redis's format."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from client.resp import as_bytes
from node.engine.reports.info_sections import backlog_fields, replica_fields
from node.engine.reports.kept import do_not_keep, keep_until_changed, live, live_fields
from node.engine.requests.reply import Reply
from node.replication.history import NO_ID
from node.replication.link import LinkState
from node.replication.manager import ReplicationManager
from node.replication.source import SyncStage

_STAGE_WORDS: Final = {each.name: each.label for each in SyncStage if each is not SyncStage.GREETING}


def info_fields(manager: ReplicationManager, clock_ms: Callable[[], int]) -> list[tuple[str, object]]:
    """The section `replication` of INFO."""
    engine, source, throttle = manager.engine, manager.feeder.source, manager.throttling.throttle
    keep_until_changed(manager, manager.data, manager.feeder, source, manager.throttling, throttle)
    fields: list[tuple[str, object]] = [("role", "slave" if manager.is_replica else "master")]
    if manager.target is not None:
        fields += live_fields(_replica_fields, manager, clock_ms)

    history = manager.history
    fields += [
        *live_fields(replica_fields, source.replicas, _STAGE_WORDS, clock_ms),
        ("master_failover_state", manager.failover.phase.value),
        ("master_replid", history.id),
        ("master_replid2", history.second_id or NO_ID),
        ("master_repl_offset", live(getattr, engine.effects, "offset")),
        ("second_repl_offset", history.second_end + 1 if history.second_id else -1),
        *live_fields(backlog_fields, engine, manager.settings.backlog_bytes),
    ]
    if manager.data.divergence_count:
        fields.append(("grapevine_divergences", manager.data.divergence_count))
        fields.append(("grapevine_last_divergence", " ".join(manager.data.last_divergence.split())))

    slowest = throttle.waits_for(clock_ms())
    fields.append(("repl_throttle_active", 1 if slowest else 0))
    if slowest:
        do_not_keep()
        fields.append(("repl_throttle_waits_for", slowest))
    fields.append(("repl_throttle_activation_events", throttle.activation_count))
    fields.append(("repl_throttle_waited_ms", throttle.waited_ms))
    return fields


def sync_fields(manager: ReplicationManager) -> list[tuple[str, object]]:
    """The counts of full and partial syncs, for the section `stats` of INFO."""
    feeder = manager.feeder
    keep_until_changed(feeder)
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


def _replica_fields(manager: ReplicationManager, clock_ms: Callable[[], int]) -> list[tuple[str, object]]:
    target, link, is_up, offset = manager.target, manager.link, manager.link_up, manager.offset
    assert target is not None
    now_ms, is_whole = clock_ms(), int(manager.copy.is_whole)
    silent_s = max(0, now_ms - link.heard_ms) // 1000
    syncing = link.state in (LinkState.PREPARING, LinkState.LOADING)

    fields: list[tuple[str, object]] = [
        ("master_host", target.host),
        ("master_port", target.port),
        ("master_link_status", "up" if is_up else "down"),
        ("master_last_io_seconds_ago", silent_s if is_up else -1),
        ("master_sync_in_progress", int(syncing)),
        ("slave_read_repl_offset", offset),
        ("slave_repl_offset", offset),
    ]
    if syncing:
        fields += [
            ("master_sync_read_bytes", manager.replicator.loaded_bytes),
            ("grapevine_old_data_kept", is_whole),
            ("master_sync_last_io_seconds_ago", silent_s),
        ]

    if not is_up:
        down_s = -1 if link.down_since_ms is None else max(0, now_ms - link.down_since_ms) // 1000
        fields.append(("master_link_down_since_seconds", down_s))
        if (trouble := link.refused) is not None:
            fields.append(("grapevine_link_trouble", f"{trouble.cause.value}: {trouble.text}"))

    announced = int(manager.settings.announced)
    return [
        *fields,
        ("grapevine_data_complete", is_whole),
        ("slave_read_only", 1),
        ("replica_announced", announced),
    ]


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
