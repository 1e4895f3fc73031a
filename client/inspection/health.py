"""Judges the health of a cluster from its members' views. No I/O.

`judge` returns the problems; `find_troubles` returns them as lines for a user. Each caller selects the kinds
of problem (member_health.py) that matter to it.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Final

from client.inspection.cluster_view import ClusterView, Row, build_rows, parse_slot_text, slot_text
from client.inspection.finding import Finding
from client.inspection.member_health import (
    ProblemKind,
    disk_failure,
    is_behind_source,
    is_left_out,
    resource_problems,
    state_problem,
)
from client.inspection.node_view import NodeView, Views
from client.topology import Address
from foundation.slots import SLOT_COUNT, slot_ranges

MEMBER_STATES: Final = frozenset(
    {
        ProblemKind.DAMAGED_STREAM, ProblemKind.STANDALONE, ProblemKind.LOADING, ProblemKind.NO_LINK,
        ProblemKind.UNASSIGNED_SLOTS, ProblemKind.NOT_SERVING, ProblemKind.NO_SLOTS, ProblemKind.REPLACED,
        ProblemKind.NO_MAJORITY, ProblemKind.NO_LEASE,
    }
)  # fmt: skip
"""A member has at most one of these."""

STATUS: Final = MEMBER_STATES | {ProblemKind.NO_ANSWER, ProblemKind.UNSERVED_SLOTS}
"""The cluster does not serve as it should."""

UNWRITABLE: Final = STATUS | {ProblemKind.WRITES_REFUSED}
"""Some clients cannot write, or a member is out of service."""

UNFIT: Final = frozenset({ProblemKind.DISK_FAILED, ProblemKind.NOT_IN_SYNC})
"""A replica runs, but a failover to it would stop writes or lose some."""

HEALTH: Final = (UNWRITABLE | UNFIT) - {ProblemKind.NO_SLOTS}
"""The definition of health: every shard takes writes, and each of its replicas could take over."""

REPORTED: Final = HEALTH | {
    ProblemKind.BEHIND_SOURCE, ProblemKind.TIER_FAILED, ProblemKind.TIER_FILE_SYSTEM_FULL
}  # fmt: skip
"""These make `grapevine status` exit with 1. A restart waits only for HEALTH, and scaling for STATUS."""

SPARES_ALLOWED: Final = STATUS - {ProblemKind.NO_SLOTS}
"""For operations that accept a node without slots and without a primary."""


CONVERGENCE: Final = frozenset(
    {ProblemKind.MAPS_DIFFER, ProblemKind.MARKED_FAILED, ProblemKind.STALE_ROLE, ProblemKind.REPLICA_LAG}
)
"""Gossip or replication has not caught up. This is normal for a moment after every change."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthFinding(Finding):
    """A finding with its kind and its member. Its text names the member or shard.

    Attributes:
        row: the member concerned (for SINGLE_COPY, the remaining one); None for the whole cluster.
        view: that member's view, if it answered.
        reason: the member's own words, which are also in `text`.
    """

    kind: ProblemKind
    row: Row | None = None
    view: NodeView | None = None
    reason: str = ""


def judge(
    views: Views,
    kinds: Set[ProblemKind] = STATUS,
    *,
    plain: bool = False,
    replicas_wanted: int = 0,
    offsets_before: Mapping[Address, int] | None = None,
) -> list[HealthFinding]:
    """Returns the problems of the given kinds; none for a healthy cluster.

    Args:
        plain: cluster mode is disabled, so the texts do not mention slots.
        replicas_wanted: for REPLICAS_MISSING, the number of replicas in all shards together.
        offsets_before: for REPLICA_LAG, the replication offsets of the previous poll. A primary's offset
            keeps moving, so a replica only has to reach the previous one.
    """
    cluster, rows = ClusterView.of(views), build_rows(views)
    answered = {str(address): view for address, view in cluster.nodes.items()}
    found = (
        [] if rows and _all_standalone(views) else [*_unserved(rows, plain), *_single_copies(rows, answered)]
    )
    found += _missing_replicas(cluster, replicas_wanted)
    for row in rows:
        found += _of_member(row, answered.get(row.address))
    found += _left_out(rows, answered)
    if kinds & CONVERGENCE:  # quadratic in the number of members
        found += [*_disagreements(cluster), *_lags(cluster, offsets_before or {})]
    return [problem for problem in found if problem.kind in kinds]


def find_troubles(views: Views, kinds: Set[ProblemKind] = STATUS, *, plain: bool = False) -> list[str]:
    """The result of `judge` as a few lines."""
    return summarize(judge(views, kinds, plain=plain), len(views))


def stand_alone_troubles(view: NodeView) -> list[str]:
    """Like `find_troubles` with REPORTED, for a node that is meant to have no cluster."""
    troubles = find_troubles({view.address: view}, REPORTED - {ProblemKind.STANDALONE})
    if view.loading:
        troubles.insert(0, f"{view.address} is loading its data")
    elif not view.link_up and state_problem(view) is ProblemKind.STANDALONE:
        troubles.insert(0, f"{view.address} has {ProblemKind.NO_LINK.value}")
    return troubles


def summarize(problems: Sequence[HealthFinding], member_count: int) -> list[str]:
    """One line for each problem, but one for all unreachable members and one for all unhealthy members."""

    def rows_with(*kinds: ProblemKind) -> list[Row]:
        return [each.row for each in problems if each.row and each.kind in kinds]

    lines = [each.text for each in problems if each.kind is ProblemKind.UNSERVED_SLOTS]
    if silent := [row.node for row in rows_with(ProblemKind.NO_ANSWER)]:
        lines.append(f"{len(silent)} of {member_count} members do not answer: {', '.join(silent)}")
    unhealthy = rows_with(*MEMBER_STATES)
    if len(rows_with(ProblemKind.STANDALONE)) == member_count:
        lines += [f"{row.node} is a stand-alone node, not a cluster" for row in unhealthy]
    elif unhealthy:
        lines.append("unhealthy: " + ", ".join(f"{row.node} ({row.state})" for row in unhealthy))
    return lines + [each.text for each in problems if each.kind not in STATUS]


def majority_trouble(views: Views) -> str:
    """What to do if no member that answers reaches a majority of the voters; '' if one does."""
    answered = [each for each in views.values() if isinstance(each, NodeView)]
    kinds = [state_problem(each) for each in answered]
    if kinds[:1] == [ProblemKind.REPLACED]:
        return (
            "a recovery has replaced this cluster, or was interrupted. grapevine recover finishes it, or"
            " names the recovered cluster (docs/operate/recovery.md)"
        )
    if not kinds or not set(kinds) <= {ProblemKind.NO_MAJORITY, ProblemKind.REPLACED}:
        return ""
    info = answered[0].info
    running = [each for each in answered if each.number("grapevine_is_voter")]
    if 2 * len(running) > answered[0].number("grapevine_voters"):
        return (
            f"no majority: {len(running)} of {info['grapevine_voters']} voters run, but do not hear each"
            " other. Open their bus ports (by default the port + 10000) for UDP and TCP, and check their"
            " gossip keys, cluster-allow and CPU load"
        )
    reached = {address for each in answered for address in _addresses_of(each)}
    down = sorted(set(info["grapevine_voters_down"].split(",")) - {"", *reached})
    return (
        f"no majority: {len(down)} of {info['grapevine_voters']} voters are down ({', '.join(down)}), so no"
        " primary gets a lease and no replica can take over. Bring them back. If they are lost for good, run"
        " grapevine recover (docs/operate/recovery.md)"
    )


def _addresses_of(view: NodeView) -> set[str]:
    """Where we reach a member, and how others may name it: by its own address, or with its plain port."""
    own = [view.address, *(line.address for line in view.lines if line.id == view.id)]
    return {f"{each.host}:{port}" for each in own for port in (each.port, view.number("tcp_port"))}


def follow_error(view: NodeView) -> str:
    """Why a primary is not in sync with its source."""
    return view.info.get("grapevine_follow_error") or "the copy is in progress, or the source does not answer"


def read_only_state(views: Views) -> str:
    """A sentence for a cluster that follows another one or is fenced; '' if it takes writes."""
    infos = [each.info for each in views.values() if isinstance(each, NodeView)]
    info = next((each for each in infos if each.get("grapevine_follow_mode", "none") != "none"), None)
    if info is None:
        return ""
    if info["grapevine_follow_mode"] != "following":
        successor = info.get("grapevine_follow_writes_to", "another cluster")
        return f"Read-only: fenced, and writers are sent to {successor}."
    lags_ms = [int(each["grapevine_follow_lag_ms"]) for each in infos if "grapevine_follow_lag_ms" in each]
    lag = f"at most {max(lags_ms):,} ms behind" if min(lags_ms, default=-1) >= 0 else "with an unknown lag"
    # An error beside a running stream concerns the users, for example.
    notes = {each.get("grapevine_follow_error", "") for each in infos if not is_behind_source(each)} - {""}
    source = info.get("grapevine_follow_source", "another cluster")
    return f"Read-only: follows {source}, {lag}{''.join(f'; {each}' for each in sorted(notes))}."


def _all_standalone(views: Views) -> bool:
    return all(
        isinstance(view, NodeView) and state_problem(view) is ProblemKind.STANDALONE
        for view in views.values()
    )


def _unserved(rows: Sequence[Row], plain: bool) -> Iterator[HealthFinding]:
    # A member that did not answer has slots in its row only if it is slow but alive.
    serving = (row for row in rows if row.role == "unknown" or row.state == "ok")
    served = {slot for row in serving for slot in parse_slot_text(row.slots)}
    if missing := [slot for slot in range(SLOT_COUNT) if slot not in served]:
        text = "no primary is serving" if plain else f"unserved slots: {slot_text(slot_ranges(missing))}"
        yield HealthFinding(text, kind=ProblemKind.UNSERVED_SLOTS)


def _single_copies(rows: Sequence[Row], answered: Mapping[str, NodeView]) -> Iterator[HealthFinding]:
    kind = ProblemKind.SINGLE_COPY
    for shard in sorted({row.shard for row in rows if row.shard}):
        copies = [row for row in rows if row.shard == shard]
        healthy = [row for row in copies if row.state == "ok"]
        if len(copies) > 1 and len(healthy) == 1:
            yield HealthFinding(
                f"shard {shard} {kind.value}", kind=kind, row=healthy[0], view=answered[healthy[0].address]
            )


def _missing_replicas(cluster: ClusterView, wanted: int) -> Iterator[HealthFinding]:
    online = sum(view.replicas_online for view in cluster.nodes.values())
    replicas = sum(view.role == "replica" for view in cluster.nodes.values())
    if online < replicas or replicas < wanted:
        text = f"{min(online, replicas)} of {max(replicas, wanted)} replicas are in sync"
        yield HealthFinding(text, kind=ProblemKind.REPLICAS_MISSING)


def _of_member(row: Row, view: NodeView | None) -> Iterator[HealthFinding]:
    if view is None:
        yield HealthFinding(f"no answer from {row.state}", kind=ProblemKind.NO_ANSWER, row=row)
        return
    if state := state_problem(view):
        yield HealthFinding(f"{row.address}: {row.state}", kind=state, row=row, view=view)
    if is_behind_source(view.info):
        text = f"{row.address} {ProblemKind.BEHIND_SOURCE.value}: {follow_error(view)}"
        yield HealthFinding(
            text, kind=ProblemKind.BEHIND_SOURCE, row=row, view=view, reason=follow_error(view)
        )
    reasons = {
        ProblemKind.WRITES_REFUSED: view.writes_refused,
        ProblemKind.DISK_FAILED: disk_failure(view.info),
        ProblemKind.TIER_FAILED: view.info.get("tiering_problem", ""),
    }
    for kind in resource_problems(view):
        reason = reasons.get(kind, "")
        yield HealthFinding(
            f"{row.address} {kind.value}{reason and f': {reason}'}",
            kind=kind,
            row=row,
            view=view,
            reason=reason,
        )


def _left_out(rows: Sequence[Row], answered: Mapping[str, NodeView]) -> Iterator[HealthFinding]:
    """The linked replicas outside the in-sync set. Their primary knows that set before they do."""
    kind, by_id = ProblemKind.NOT_IN_SYNC, {view.id: view for view in answered.values()}
    for row in rows:
        view = answered.get(row.address)
        if view is None or view.role != "replica" or row.state != "ok":
            continue
        primary = by_id.get(view.primary_id, view)
        if is_left_out(view.id, primary.info):
            reason = f"it is {max(0, primary.offset - view.offset):,} bytes behind"
            yield HealthFinding(
                f"{row.address} {kind.value}: {reason}", kind=kind, row=row, view=view, reason=reason
            )


def _disagreements(cluster: ClusterView) -> Iterator[HealthFinding]:
    maps = {view.ranges for view in cluster.nodes.values()}
    if len(maps) > 1:
        yield HealthFinding(f"the members have {len(maps)} different slot maps", kind=ProblemKind.MAPS_DIFFER)
    for address, view in cluster.nodes.items():
        for flag, word in (("fail", "failed"), ("fail?", "silent")):
            if marked := [str(line.address) for line in view.lines if flag in line.flags]:
                yield HealthFinding(
                    f"{address} marks {', '.join(marked)} as {word}", kind=ProblemKind.MARKED_FAILED
                )
        for line in view.lines:
            other = cluster.nodes.get(line.address)
            if other is not None and bool(line.primary_id) != (other.role == "replica"):
                text = f"{address} does not know yet that {line.address} is a {other.role}"
                yield HealthFinding(text, kind=ProblemKind.STALE_ROLE)


def _lags(cluster: ClusterView, offsets_before: Mapping[Address, int]) -> Iterator[HealthFinding]:
    addresses = {line.id: line.address for line in cluster.lines()}
    for line in cluster.lines():
        replica, primary = cluster.nodes.get(line.address), addresses.get(line.primary_id)
        if replica is None or primary is None:
            continue
        if primary not in offsets_before:
            yield HealthFinding(
                f"the lag of {line.address} is not measured yet", kind=ProblemKind.REPLICA_LAG
            )
        elif (lag := offsets_before[primary] - replica.offset) > 0:
            yield HealthFinding(
                f"replica {line.address} is {lag} bytes behind {primary}", kind=ProblemKind.REPLICA_LAG
            )
