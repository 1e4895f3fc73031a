"""The Prometheus metrics of a process.

    redis_*       the fields of INFO, with the names and labels of redis_exporter, so that its dashboards and
                  alerts keep working
    grapevine_*   metrics that Redis lacks: leadership, leases, failovers and the sizes of slots

Histograms have fixed bounds, so they can be summed across nodes.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from client.inspection.member_health import disk_failure, is_left_out, write_refusal
from client.settings import ROUTERS_MAY_DIFFER
from client.topology import parse_fields
from client.user_figures import parse_users
from node.cluster.member_node import ClusterNode
from node.engine.proxy.info_join import client_keyspace
from node.engine.requests.steps import Steps
from node.monitoring.http import HttpRequest, HttpResponse, Page
from node.monitoring.info import collect_lines, section_names
from node.monitoring.info_metrics import add_field
from node.monitoring.machine_risk import is_at_risk
from node.monitoring.prometheus_format import Exposition, Tally
from node.monitoring.readiness import healthz, readyz
from node.monitoring.slices import run_in_slices
from node.monitoring.slot_metrics import SlotMetrics
from node.monitoring.usage_metrics import add_usage
from node.monitoring.user_metrics import UserMetrics

if TYPE_CHECKING:
    from node.context import ProcessContext

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

TIERING_GAUGES: Final[Mapping[str, str]] = {
    "tiering_stored_bytes": "Size of the values on disk.",
    "tiering_stored_values": "Values on disk.",
    "tiering_capacity_bytes": "The most that the values on disk may take.",
    "tiering_file_bytes": "Size of the file in tiering-dir.",
    "tiering_file_system_full": "Whether the file system is full before tiering-max-bytes is reached.",
}
TIERING_COUNTERS: Final[Mapping[str, str]] = {
    "tiering_spilled_values": "Values that moved to disk.",
    "tiering_spilled_bytes": "Size of the values that moved to disk.",
    "tiering_fetched_values": "Values that moved back to RAM.",
    "tiering_blocking_fetches": "Reads from disk in the middle of a command.",
    "tiering_commands_waited_for_reads": "Commands that waited for values from disk.",
    "tiering_commands_waited_for_room": "Commands that waited until values had moved to disk.",
    "tiering_read_bytes": "Bytes read from the file in tiering-dir.",
    "tiering_written_bytes": "Bytes written to the file in tiering-dir, also by compaction.",
    "tiering_damaged_values": "Values whose checksum on disk was wrong.",
    "tiering_read_errors": "Failed reads of the file in tiering-dir.",
    "tiering_write_errors": "Failed writes to the file in tiering-dir.",
}
INSTANCE: Final = (
    *("role", "redis_version", "grapevine_version", "redis_mode", "os", "maxmemory_policy", "tcp_port"),
    *("run_id", "process_id", "master_replid"),
)
PARAMETERS: Final = ("maxclients", "maxmemory")  # the usual alerts divide by these
EMPTY_DATABASES_MAX: Final = 16  # a higher number has its series only while it has keys
CALL_BOUNDS_US: Final = tuple((1024 << power) // 1000 for power in range(24))  # 1 us to 8.6 s, Redis's


async def metrics(
    process: ProcessContext, slots: SlotMetrics | None = None, users: UserMetrics | None = None
) -> str:
    """The text of /metrics for this process. It is built in steps, so that clients are served meanwhile.

    Args:
        slots: None leaves out the metrics of slots.
        users: the same for those of users.
    """
    return await run_in_slices(_metrics_text(process, slots, users))


def _metrics_text(
    process: ProcessContext, slots: SlotMetrics | None, users: UserMetrics | None
) -> Steps[str]:
    info: dict[str, str] = {}
    sections = yield from collect_lines(process, section_names(["everything"]))
    if process.engine.cluster:
        sections["keyspace"] = client_keyspace([sections], process.engine.database_layout)
    for lines in sections.values():
        info |= parse_fields(lines)
        yield

    if info.get("grapevine_kind") == "router":
        # Only clients are to take it for a primary. Alerts count the primaries and their replicas.
        info["role"] = "router"
        del info["connected_slaves"], info["master_repl_offset"]
    else:
        for number in range(min(process.config.integer("databases"), EMPTY_DATABASES_MAX)):
            info.setdefault(f"db{number}", "keys=0,expires=0")

    out = Exposition()
    out.add("redis_up", 1, text="Always 1 while the process is running.")
    for name, value in info.items():
        add_field(out, name, value)
        yield
    out.add(
        "redis_start_time_seconds", process.meter.started_s, text="Unix time at which the process started."
    )
    out.add(
        "redis_instance_info", 1, text="Version, mode and role of this process, as labels.",
        **{name: info.get(name, "") for name in INSTANCE},
    )  # fmt: skip
    for name in PARAMETERS:
        out.add(f"redis_config_{name}", info[name])

    yield
    _add_link(out, info)
    _add_following(out, info)
    _add_backups(out, info)
    _add_tiering(out, info)
    yield
    _add_health(out, info)
    _add_risks(out, process, info)

    yield
    yield from add_usage(out, info)
    if users is not None:
        yield
        figures = parse_users(info)
        yield
        users.add_to(out, figures)
    yield from _add_calls(out, process)
    yield
    _add_cluster(out, process)
    if slots is not None:
        yield from slots.add_to(out, leads=not process.is_replica)

    parts = []
    for text in out.texts():
        parts.append(text)
        yield
    return "".join(parts)


def _add_link(out: Exposition, info: Mapping[str, str]) -> None:
    """Adds the metrics of a replica's link to its primary."""
    if "master_host" not in info:
        return
    primary = {"master_host": info["master_host"], "master_port": info["master_port"]}
    out.add("redis_slave_info", 1, **primary, read_only=info["slave_read_only"])
    out.add("redis_master_link_up", int(info["master_link_status"] == "up"), **primary)
    out.add("redis_master_last_io_seconds_ago", info["master_last_io_seconds_ago"], **primary)
    out.add("redis_master_sync_in_progress", info["master_sync_in_progress"], **primary)
    out.add("redis_slave_repl_offset", info["slave_repl_offset"], **primary)


def _add_calls(out: Exposition, process: ProcessContext) -> Steps[None]:
    yield
    slow_log = process.slow_commands.slow_log
    out.add("redis_slowlog_length", len(slow_log), text="Entries in the slow log.")
    newest = next(iter(slow_log.newest(1)), None)
    out.add("redis_slowlog_last_id", 0 if newest is None else newest.id)
    out.add("redis_last_slow_execution_duration_seconds", 0 if newest is None else newest.amount / 1e6)

    ticks_per_us = process.engine.ticks_per_us
    if not ticks_per_us:
        return
    for command in process.engine.registry.used():
        yield
        tally = Tally(CALL_BOUNDS_US)
        for ticks, calls in command.latencies():
            tally.add(ticks / ticks_per_us, calls)
        if tally.count:
            tally.total = round(command.ticks / ticks_per_us)
            text = "Command latency, in microseconds."
            out.histogram("redis_commands_latencies_usec", tally, text, cmd=command.name)


def _add_cluster(out: Exposition, process: ProcessContext) -> None:
    member = process.cluster
    if member is None:
        return
    health = member.health
    topology = health.as_shown(member.topology)
    ranges = topology.ranges()
    served = sum(
        last - first + 1
        for first, last, shard_id in ranges
        if (primary := topology.primary_of(shard_id)) is not None and primary.usable
    )
    states = [each.status for each in topology.members.values()]
    for name, value in (
        ("state", int(health.ok)),
        ("slots_assigned", topology.slots_assigned()),
        ("slots_ok", served),
        ("slots_fail", topology.slots_assigned() - served),
        ("known_nodes", sum(each.kind == "node" for each in topology.members.values())),
        ("size", len({shard_id for _, _, shard_id in ranges})),
        ("current_epoch", topology.epoch),
    ):
        out.add(f"redis_cluster_{name}", value)
    for status in sorted(set(states)):
        out.add(
            "grapevine_members", states.count(status), text="Members by status, as seen from here.",
            status=status,
        )  # fmt: skip
    if (at_risk := is_at_risk(topology, member.lost_machines())) is not None:
        text = "Whether the loss of one machine would stop a cluster that has nodes on several."
        out.add("grapevine_machine_loss_stops", int(at_risk), text=text)
    silence_ms = member.service.now_ms() - member.service.majority_heard_ms()
    out.add(
        "grapevine_majority_silence_seconds", max(0, silence_ms) / 1000,
        text="Time since the last contact with a majority of the voters.",
    )  # fmt: skip
    statistics = member.service.statistics()
    out.add("grapevine_gossip_received_bytes_total", statistics.bytes_in, "counter")
    out.add("grapevine_gossip_sent_bytes_total", statistics.bytes_out, "counter")
    for reason, count in sorted(statistics.dropped.items()):
        out.add(
            "grapevine_gossip_dropped_total", count, "counter", "Dropped cluster bus messages, by reason.",
            reason=reason,
        )  # fmt: skip
    if isinstance(member, ClusterNode):
        _add_shard(out, member)


def _add_following(out: Exposition, info: Mapping[str, str]) -> None:
    if mode := info.get("grapevine_follow_mode"):
        text = "Whether this node refuses writes because its cluster follows another one or is fenced."
        out.add("grapevine_follow_read_only", int(mode != "none"), text=text)
    if source := info.get("grapevine_follow_source"):
        out.add("grapevine_follow_source_info", 1, text="The source that is followed.", source=source)
    if "grapevine_follow_in_sync" not in info:
        return
    in_sync, lag_bytes = info["grapevine_follow_in_sync"], info["grapevine_follow_lag_bytes"]
    out.add("grapevine_follow_in_sync", in_sync, text="Whether all slots receive the source's stream.")
    out.add("grapevine_follow_lag_bytes", lag_bytes, text="Bytes of the source that are not applied yet.")
    if (lag_ms := int(info["grapevine_follow_lag_ms"])) >= 0:
        out.add("grapevine_follow_lag_seconds", lag_ms / 1000, text="Upper bound of the copy's age.")


def _add_backups(out: Exposition, info: Mapping[str, str]) -> None:
    if age_s := info.get("grapevine_backup_age_seconds"):
        text = "Age of the newest whole automatic backup; without one, the time since scheduling began."
        out.add("grapevine_backup_age_seconds", age_s, text=text)
        failed = int(info["grapevine_backup_last_status"] == "err")
        out.add(
            "grapevine_backup_failed", failed, text="Whether the last automatic backup or listing failed."
        )


def _add_health(out: Exposition, info: Mapping[str, str]) -> None:
    """Adds what the rules need that match the problems of client/inspection/health.py."""
    if "grapevine_disk_failure" not in info:  # a router
        return
    text = "Whether this primary refuses all writes, because of its disk or for lack of replicas."
    out.add("grapevine_writes_refused", int(bool(write_refusal(info))), text=text)
    text = "Whether this node cannot write its AOF, or a snapshot that writes depend on."
    out.add("grapevine_disk_failed", int(bool(disk_failure(info))), text=text)
    if info["role"] == "slave" and (member_id := info.get("grapevine_member_id")):
        text = "Whether this replica is outside its shard's in-sync set."
        out.add("grapevine_replica_behind", int(is_left_out(member_id, info)), text=text)


def _add_risks(out: Exposition, process: ProcessContext, info: Mapping[str, str]) -> None:
    """Adds what the rules need that match the warnings of client/inspection/cluster_checks.py."""
    out.add("grapevine_clock_seconds", process.clock_us() / 1e6, text="Unix time on this process's machine.")
    if "grapevine_parameters" not in info:
        return
    text = "Whether this member's login at the others would fail."
    out.add("grapevine_member_login_fails", int(bool(info.get("grapevine_login_problem"))), text=text)
    text = "Whether this member cannot apply a setting of the cluster."
    out.add("grapevine_settings_refused", int(bool(info["grapevine_settings_refused"])), text=text)
    if together := info.get("grapevine_copies_together"):
        text = "Whether one machine or zone, of several, has all copies of this primary's shard."
        out.add("grapevine_copies_together", together, text=text)
    kind = info.get("grapevine_kind", "node")
    out.add(
        "grapevine_parameters_checksum", parameters_checksum(info["grapevine_parameters"], kind),
        text="Checksum of the parameters that members of one kind should agree in.", member_kind=kind,
    )  # fmt: skip


def parameters_checksum(compared: str, kind: str) -> int:
    """`compared`: the field grapevine_parameters of INFO."""
    left_out = ROUTERS_MAY_DIFFER if kind == "router" else ()
    fields = (each for each in compared.split(",") if each.partition("=")[0] not in left_out)
    return zlib.crc32(",".join(fields).encode())


def _add_tiering(out: Exposition, info: Mapping[str, str]) -> None:
    if "tiering_state" not in info:
        return
    failed = int(info["tiering_state"] == "failed")
    out.add("grapevine_tiering_failed", failed, text="Whether the disk of tiering-dir fails or hangs.")
    for name, text in TIERING_GAUGES.items():
        out.add(f"grapevine_{name}", info[name], text=text)
    for name, text in TIERING_COUNTERS.items():
        out.add(f"grapevine_{name}_total", info[name], "counter", text=text)


def _add_shard(out: Exposition, node: ClusterNode) -> None:
    election = node.election
    out.add(
        "grapevine_shard_info", 1, text="The shard of this node, as a label.",
        member=node.id, shard=election.shard.id, state=election.state,
    )  # fmt: skip
    out.add("grapevine_leads", int(election.leads), text="Whether this node is the primary of its shard.")
    out.add("grapevine_lease", int(node.shard_role.has_lease), text="Whether this node holds a lease.")
    out.add("grapevine_shard_epoch", election.shard.epoch, text="Shard epoch; each new primary raises it.")
    out.add("grapevine_in_sync", len(election.shard.in_sync), text="Members of the shard's in-sync set.")
    won = [record for record in election.failover_records if record.won]
    out.add(
        "grapevine_failovers", len(won), text="Elections that this node won, among those in its failover log."
    )  # fmt: skip
    if won and won[-1].served_ms >= 0:
        lasted_ms = won[-1].served_ms - won[-1].noticed_ms
        out.add("grapevine_last_failover_duration_seconds", lasted_ms / 1000)
        out.add("grapevine_last_failover_timestamp_seconds", won[-1].unix_ms // 1000)


def pages(process: ProcessContext) -> dict[str, Page]:
    """The HTTP pages of a process, by path."""
    slots = SlotMetrics(process.engine) if process.engine.cluster else None
    users = UserMetrics()

    async def show_metrics(_request: HttpRequest) -> HttpResponse:
        has_slots = isinstance(process.cluster, ClusterNode)  # a router has none
        return HttpResponse(
            await metrics(process, slots if has_slots else None, users), content_type=CONTENT_TYPE
        )

    async def show_health(_request: HttpRequest) -> HttpResponse:
        return healthz()

    async def show_readiness(_request: HttpRequest) -> HttpResponse:
        return readyz(process)

    return {"/metrics": show_metrics, "/healthz": show_health, "/readyz": show_readiness}
