"""Checks a cluster for what will hurt later: at a failover, a reconnect, a restore or a date. No I/O.

`grapevine status` and the console show these as warnings. deploy/monitoring/alarms.yaml has a rule for most.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final
from urllib.parse import unquote

from client.inspection.app_hosts import app_host_warnings
from client.inspection.cluster_view import ClusterView
from client.inspection.crossslot import (
    REFUSAL_REMEDY,
    crossslot_remedy,
    moved_remedy,
    recent_crossslot,
    recent_moved,
    recent_refusal,
)
from client.inspection.databases import crowded_databases, databases_of, held_by, layout_of
from client.inspection.finding import Finding
from client.inspection.member_health import (
    CERTIFICATE_FIELDS,
    DAY_S,
    NEARLY_FULL,
    WARN_AHEAD_S,
    ProblemKind,
    state_problem,
)
from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import NodeView, Views
from client.inspection.placement import MACHINE, failure_domains, shared_domains
from client.inspection.stray_data import stray_data_warnings
from client.resp import as_bytes
from client.settings import ROUTERS_MAY_DIFFER, has_settings
from client.text import many, plain
from client.topology import parse_address
from client.units import duration, percent
from client.user_figures import sum_users

PENDING_FIELD: Final = "grapevine_pod_pending"  # the parameters of its manifests that a pod has not taken
CLOCKS_APART_S: Final = 2.0
BACKUP_AGE_MAX_S: Final = 26 * 3600
MEMBERS_NAMED: Final = 3
# A hit ratio this far below the simulated one, over this time and sample, is no error of the simulation.
HIT_RATIO_GAP: Final = 0.1
GAP_WINDOW_S: Final = 120
GAP_SAMPLED_READS: Final = 1_000
# Routers vote and route, so they must agree with the nodes in these. Otherwise each kind has its own needs.
_OF_ALL_MEMBERS: Final = frozenset({"lease-ms", "probe-interval-ms", "cluster-databases", "spread-databases"})


def check_cluster(members: Views) -> list[Finding]:
    """All warnings that the members' views show."""
    views = [each for each in members.values() if isinstance(each, NodeView)]
    clustered = [each for each in views if each.cluster]
    shards = ClusterView.of(members).shards()
    return [
        *_logins(clustered),
        *open_bus(clustered),
        *crowded_shards(clustered),
        *_idle_nodes(clustered),
        *_unfinished_removal(clustered),
        *_settings(clustered),
        *_differences([each for each in clustered if has_settings(each)]),
        *_dead_routers(clustered),
        *app_host_warnings(members),
        *_blocked_udp(clustered),
        *_clocks(clustered),
        *_expiry_clocks(views),
        *_installations(views),
        *_full_namespaces(shards),
        *_full_containers(shards),
        *(Finding(each.what, each.do) for each in crowded_databases(shards)),
        *harmful_settings(members),
        *_exposed_databases(clustered),
        *_lost_hits(shards),
        *_divergences(views),
        *_throttled_writes(views),
        *_waiting_users(views),
        *(each for view in views for each in (*_backups(view), *_certificates(view), *_crossslot(view))),
        *stray_data_warnings(views),
    ]


def harmful_settings(members: Views) -> Iterator[Finding]:
    """The settings that hide stored keys, or prevent every failover or write. A start names these too."""
    yield from _hidden_keys(members)

    views = {each.id: each for each in members.values() if isinstance(each, NodeView)}
    barred = {each.id for each in views.values() if each.info.get("grapevine_promotable") == "0"}
    irreplaceable = []
    shortages: list[Finding] = []
    for primary in (each for each in views.values() if each.owned):
        replicas = {line.id for line in primary.lines if line.primary_id == primary.id}
        if replicas and replicas <= barred:
            irreplaceable.append(primary)
        if primary.writes_refused:  # replicas outside the cluster count too
            shortages += missing_copies(_compared_parameters(primary.info), len(replicas))

    yield from dict.fromkeys(shortages)
    if irreplaceable:
        yield Finding(
            f"no failover can replace {_named(irreplaceable)}: each replica has replica-priority 0"
            " (slave-priority) or cluster-replica-no-failover yes",
            "Give a replica replica-priority 100 and cluster-replica-no-failover no. Under grapevine up, a"
            " line of redis.conf applies to all nodes.",
        )


def missing_copies(values: Mapping[str, str], replicas: int) -> Iterator[Finding]:
    """The parameters that ask for more replicas than a shard has. `values` may lack the defaults."""
    values = {"write-quorum": "2", **values}
    limits = {}
    if values.get("min-replicas-max-lag") != "0":
        limits["min-replicas-to-write"] = replicas
    if values.get("write-durability", "async") != "async":
        limits["write-quorum"] = 1 + replicas

    for name, limit in limits.items():
        if (wanted := int(values.get(name, 0))) > limit:
            yield Finding(
                f"{name} {wanted} prevents every write to a shard with {many(replicas, 'replica')}",
                "Lower it, or give grapevine up or grapevine scale a higher --replicas.",
                urgent=True,
            )


def _compared_parameters(info: Mapping[str, str]) -> dict[str, str]:
    """The parameters that members should agree in and that are not at their defaults, from INFO."""
    pairs = (each.partition("=") for each in info.get("grapevine_parameters", "").split(",") if each)
    return {name: unquote(value) for name, _, value in pairs}


def crowded_shards(views: Sequence[NodeView]) -> Iterator[Finding]:
    """The shards whose copies are all on one machine or in one zone, although the cluster has several."""
    nodes = [each for each in views if each.role != "router"]
    domains = failure_domains([each.place for each in nodes])
    for primary in nodes:
        copies = [each.place for each in nodes if primary.id in (each.id, each.primary_id)]
        if primary.owned and (shared := shared_domains(copies, domains)):
            host, zone = primary.place
            where = f"on the machine {host}" if shared[0] == MACHINE else f"in the zone {zone}"
            yield Finding(
                f"all copies of the shard of {primary.address} are {where}",
                "Run grapevine rebalance, which moves a replica. If it cannot, add a node elsewhere first.",
            )


def _idle_nodes(views: Sequence[NodeView]) -> Iterator[Finding]:
    """The nodes that a scaling has left over, or has not reached. One that goes on reports by itself."""
    idle = {each.id for each in views if each.lines and state_problem(each) is ProblemKind.NO_SLOTS}
    shapes = [each.shape for each in views if each.shape is not None]
    idle -= {each.id for each in views if each.removed}
    if idle and not any(each.to_do for each in shapes):
        yield Finding(
            f"no slots are on {_named([each for each in views if idle & {each.id, each.primary_id}])}",
            "The target topology does not need them. Keep them to replace lost replicas, use them with"
            " grapevine scale, or remove them (docs/operate/scaling.md)."
            if shapes
            else "To use them, or to finish an interrupted scaling, run grapevine scale --shards N.",
        )


def _unfinished_removal(views: Sequence[NodeView]) -> Iterator[Finding]:
    ids = {member_id for each in views for member_id in each.leaving}
    if leaving := [each for each in views if each.id in ids]:
        yield Finding(
            f"the removal of {_named(leaving)} is not finished",
            "If grapevine remove has ended, run it again. To keep these nodes, run grapevine scale"
            " --shards N.",
        )


def _logins(views: Sequence[NodeView]) -> Iterator[Finding]:
    for reason, members in _grouped(views, "grapevine_login_problem").items():
        yield Finding(
            f"the next login of {_named(members)} at another member will fail: {reason}",
            "Replication then stops at its next reconnect. Correct masteruser and masterauth, or the user"
            " (docs/operate/security.md).",
        )


def open_bus(views: Iterable[NodeView]) -> Iterator[Finding]:
    """A warning if any machine can become a member."""
    if members := [each for each in views if each.info.get("grapevine_gossip_open")]:
        yield Finding(
            f"the cluster bus of {_named(members)} is open: any machine that reaches it can join and change"
            " users, without a password",
            "Set a password, and run grapevine seal if the cluster is from before 0.13.",
        )


def _settings(views: Sequence[NodeView]) -> Iterator[Finding]:
    for names, members in _grouped(views, "grapevine_settings_refused").items():
        yield Finding(
            f"{_named(members)} cannot apply the cluster's setting of {names.replace(',', ', ')}",
            "The log has the reason. Remove the cause and set it again, or run grapevine config reset.",
        )
    for names, members in _grouped(views, PENDING_FIELD).items():
        yield Finding(
            f"the manifests state another {names.replace(',', ', ')} than {_named(members)} can take now",
            "Unless a rollout is under way, see the pods' logs. If those give no reason, restart the pods.",
        )


def _differences(views: Sequence[NodeView]) -> Iterator[Finding]:
    values = {each.address: _compared_parameters(each.info) for each in views}
    nodes = [each for each in views if each.role != "router"]
    routers = [each for each in views if each.role == "router"]
    for name in sorted({name for each in values.values() for name in each}):
        kinds = [nodes] if name in ROUTERS_MAY_DIFFER else [nodes, routers]
        for group in [views] if name in _OF_ALL_MEMBERS else kinds:
            places: dict[str, list[NodeView]] = {}
            for view in group:
                value = values[view.address].get(name, "the default") or "empty"
                places.setdefault(value, []).append(view)
            if len(places) > 1:
                yield Finding(
                    f"members differ in {name}: "
                    + "; ".join(f"{value} on {_named(members)}" for value, members in places.items()),
                    f"A failover changes what clients get. Run grapevine config set {name} VALUE."
                    if name not in _OF_ALL_MEMBERS and name not in ("databases", "namespace")
                    else "Give all the same configuration, and run grapevine restart.",
                )


def _dead_routers(views: Sequence[NodeView]) -> Iterator[Finding]:
    lists = (each.info.get("grapevine_routers_down", "") for each in views)
    running = {each.address for each in views}
    for router in sorted({router for each in lists for router in each.split(",") if router}):
        member_id, _, named = router.partition("@")
        if (address := parse_address(named)) not in running:
            yield Finding(
                f"the router {address} is down",
                f"Start it again. If it is gone for good, run CLUSTER FORGET {member_id} on any node.",
            )


def _blocked_udp(views: Sequence[NodeView]) -> Iterator[Finding]:
    field = "grapevine_gossip_no_udp_from"
    if deaf := [each for each in views if field in each.info]:
        senders = sorted({host for each in deaf for host in each.info[field].split(",")})
        yield Finding(
            f"no UDP from {_first_few(senders)} reaches {_named(deaf)}, so the cluster bus uses TCP",
            "That is slower after a lost packet. Open the bus ports (by default the port + 10000) for UDP.",
        )


def _clocks(views: Sequence[NodeView]) -> Iterator[Finding]:
    """Compares the members with each other, because this machine's clock may be the wrong one."""
    timed = [(each, each.clock) for each in views if each.clock is not None]
    if not timed:
        return
    usual = sorted(clock for _, clock in timed)[(len(timed) - 1) // 2]  # statistics would load decimal
    for view, clock in timed:
        apart_s = clock.ahead_s - usual.ahead_s
        if abs(apart_s) > CLOCKS_APART_S + clock.error_s + usual.error_s:
            side = "ahead of" if apart_s > 0 else "behind"
            yield Finding(
                f"the clock of {view.address} is {abs(apart_s):,.0f} s {side} the other members'",
                "Keys expire at the wrong time there. Synchronize the machines' clocks.",
            )


def _expiry_clocks(views: Sequence[NodeView]) -> Iterator[Finding]:
    """A node may keep its time after a jump of the machine's clock, which is all that `_clocks` sees."""
    for view in views:
        if abs(apart_s := int(view.info.get("grapevine_clock_offset_ms", 0)) / 1000) > CLOCKS_APART_S:
            side = "ahead of" if apart_s > 0 else "behind"
            yield Finding(
                f"{view.address} expires keys by a time {abs(apart_s):,.0f} s {side} its machine's clock",
                "That clock has jumped. Correct it, or restart the node if it is right.",
            )


def _installations(views: Sequence[NodeView]) -> Iterator[Finding]:
    if len(stemmers := _grouped(views, "grapevine_stemmer")) > 1:
        yield Finding(
            "nodes differ in PyStemmer: "
            + "; ".join(f"{release} on {_named(members)}" for release, members in sorted(stemmers.items())),
            "They find different documents. Install the release that the package requires, and restart them.",
        )
    if in_memory := [each for each in views if each.number("tiering_dir_in_memory")]:
        yield Finding(f"tiering-dir of {_named(in_memory)} is in RAM", "It saves no memory. Choose an SSD.")


def _full_namespaces(shards: Sequence[NodeView]) -> Iterator[Finding]:
    """A quota holds on each shard, so one may be full while the sum has room."""
    full: dict[tuple[str, str], list[tuple[float, NodeView]]] = {}
    for view in shards:
        for name, usage in node_usage(view.info):
            room_bytes = usage.maxmemory or view.data_bytes_max
            if not usage.evict and usage.bytes >= NEARLY_FULL * room_bytes > 0:
                limit = "its quota" if usage.maxmemory else "maxmemory"
                full.setdefault((name, limit), []).append((usage.bytes / room_bytes, view))
    for (name, limit), places in sorted(full.items()):
        most = max(part for part, _ in places)
        yield Finding(
            f"namespace {name} may not evict, and uses {percent(most)} of {limit} on"
            f" {_named([view for _, view in places])}",
            f"Its writes fail when it is full. Raise {limit}, or delete some of its keys.",
            urgent=most >= 1,
        )


def _full_containers(shards: Sequence[NodeView]) -> Iterator[Finding]:
    """Primaries that reach memory-limit before any maxmemory, and then refuse writes."""
    full = []
    for view in shards:
        ceiling_bytes, maxmemory = view.number("memory_limit_for_data"), view.number("maxmemory")
        refuses = not maxmemory or (view.keeps_its_keys and ceiling_bytes < maxmemory)
        if refuses and view.number("used_memory") >= NEARLY_FULL * ceiling_bytes > 0:
            full.append(view)
    if full:
        yield Finding(
            f"the container's memory or memory-limit is nearly used up on {_named(full)},"
            " where no key may be evicted",
            "Writes fail when it is full. Give it more memory, or set maxmemory and a policy that evicts.",
            urgent=True,
        )


def _lost_hits(shards: Sequence[NodeView]) -> Iterator[Finding]:
    def ratios(view: NodeView) -> tuple[float, float]:
        return float(view.info["hit_ratio_actual"]), float(view.info["hit_ratio_at_100pct"])

    behind = [
        each
        for each in shards
        if each.info.get("hit_ratio_status") == "ok"
        and each.number("hit_ratio_window_seconds") >= GAP_WINDOW_S
        and each.number("sampled_reads") >= GAP_SAMPLED_READS
        and ratios(each)[0] + HIT_RATIO_GAP <= ratios(each)[1]
    ]
    if behind:
        first, *others = behind
        actual, simulated = map(percent, ratios(first))
        likewise = f" (likewise {_named(others)})" if others else ""
        yield Finding(
            f"the hit ratio of {first.address} is {actual} over the last"
            f" {duration(first.number('hit_ratio_window_seconds'))}, but {simulated} in a simulation of the"
            f" same size{likewise}",
            "It evicts the wrong keys, or memory-limit keeps it below maxmemory. Check maxmemory-samples and"
            " MEMORY DOCTOR.",
        )


def _divergences(views: Sequence[NodeView]) -> Iterator[Finding]:
    for view in views:
        if why := view.info.get("grapevine_last_divergence"):
            yield Finding(
                f"the copy on {view.address} has diverged from its primary, which costs a full sync: {why}",
                "See its log, and docs/operate/failover.md. CONFIG RESETSTAT there clears this warning.",
            )


def _throttled_writes(views: Sequence[NodeView]) -> Iterator[Finding]:
    for view in views:
        if slowest := view.info.get("repl_throttle_waits_for"):
            yield Finding(
                f"{view.address} slows down writes until {slowest} has caught up",
                "This ends by itself. If it comes back, raise client-output-buffer-limit replica, or give the"
                " reader a faster machine or link.",
            )


def _waiting_users(views: Sequence[NodeView]) -> Iterator[Finding]:
    for name, user in sorted(sum_users(each.users for each in views).items()):
        if user.waiting_clients:
            yield Finding(
                f"the user {plain(as_bytes(name))} waits for its limit of {user.rate_limit:,} requests a"
                f" second, with {many(user.waiting_clients, 'connection')}",
                "grapevine top shows its clients. If it needs more, raise user-rate-limits.",
            )


def _backups(view: NodeView) -> Iterator[Finding]:
    age_s = view.number("grapevine_backup_age_seconds")
    if view.info.get("grapevine_backup_last_status") == "err":
        yield Finding(f"{view.address} cannot take automatic backups", "Its log has the reason.")
    elif age_s > BACKUP_AGE_MAX_S:
        yield Finding(
            f"there has been no automatic backup for {age_s // 3600} hours",
            f"Read the log of {view.address}.",
        )
    if view.info.get("grapevine_backup_place") == "nodes":
        yield Finding(
            "the automatic backups would not survive the loss of a machine: each part is on one node's disk",
            "Send them to a store: grapevine config set snapshot-target s3://BUCKET/PREFIX",
        )


def _certificates(view: NodeView) -> Iterator[Finding]:
    for parameter, field in CERTIFICATE_FIELDS.items():
        if (left_s := int(view.info.get(field, WARN_AHEAD_S))) < WARN_AHEAD_S:
            when = f"expires in {left_s / DAY_S:.1f} days" if left_s > 0 else "has expired"
            yield Finding(
                f"{view.address}: the certificate of {parameter} {when}",
                "Replace the file with a renewed one. The process loads it within ten seconds.",
                urgent=left_s <= 0,
            )


def _hidden_keys(members: Views) -> Iterator[Finding]:
    for each in databases_of(members):
        if each.kind != "hidden":
            continue
        layout = layout_of(ClusterView.of(members).shards()[0])
        if each.number == 0:  # a node counts the keys of the databases that it lacks here
            yield Finding(
                f"no client finds {many(each.keys, 'key')}: either databases {layout.count} is too low for"
                " the stored data, or database 0 is whole and has keys that were stored as spread",
                "If databases was higher before, run grapevine restart --set databases=N with that number."
                f" Otherwise run: {layout.command_for(0, whole=False)}",
            )
        else:
            yield Finding(
                f"database {each.number} is whole, but has {each.keys:,} keys that were stored as spread. No"
                " client finds them",
                f"To reach them, run: {layout.command_for(each.number, whole=False)}",
            )


def _exposed_databases(views: Sequence[NodeView]) -> Iterator[Finding]:
    """The whole databases that clearing database 0 can erase. Replicas count, as they may take over."""
    findings: dict[int, Finding] = {}
    for view in views:
        layout = layout_of(view)
        wholes = [each.number for each in held_by(view) if each.kind == "whole"]
        for number in () if view.info.get("grapevine_databases_setting") else wholes:
            command = layout.command_for(number, whole=True)
            if number in layout.spread:
                findings[number] = Finding(
                    f"database {number} is spread at the nodes, but has keys that were stored as whole."
                    " Database 0 lists them, so clearing it key by key erases them",
                    f"To keep them apart, run: {command}",
                )
    return (findings[number] for number in sorted(findings))


def _crossslot(view: NodeView) -> Iterator[Finding]:
    if refused := recent_crossslot(view):
        yield Finding(f"{view.address} {refused}", crossslot_remedy(view))
    if moved := recent_moved(view):
        yield Finding(f"{view.address} {moved}", moved_remedy(view.number("grapevine_proxy_port")))
    if refusal := recent_refusal(view):
        yield Finding(f"{view.address} {refusal}", REFUSAL_REMEDY)


def _grouped(views: Sequence[NodeView], field: str) -> dict[str, list[NodeView]]:
    """The members with a value in this field of INFO, by that value."""
    found: dict[str, list[NodeView]] = {}
    for view in views:
        if value := view.info.get(field):
            found.setdefault(value, []).append(view)
    return found


def _named(views: Sequence[NodeView]) -> str:
    return _first_few(sorted(each.address for each in views))


def _first_few(items: Sequence[object]) -> str:
    more = len(items) - MEMBERS_NAMED
    names = ", ".join(map(str, items[:MEMBERS_NAMED]))
    return f"{names} and {more} more" if more > 0 else names
