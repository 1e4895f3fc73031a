"""Adds a severity and a remedy to the problems that client/inspection/health.py finds. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from client.inspection.cluster_checks import check_cluster
from client.inspection.cluster_view import Row
from client.inspection.crashes import recent_crash
from client.inspection.health import MEMBER_STATES, UNFIT, HealthFinding, judge
from client.inspection.member_health import ProblemKind
from client.inspection.node_view import NodeView, Views
from client.units import size

Level = Literal["bad", "warn"]

REMEDIES: Final[Mapping[ProblemKind, str]] = {
    ProblemKind.NO_ANSWER: "grapevine up, systemd and Kubernetes restart a process that has exited. If it"
    " stays down, check its log and its machine.",
    ProblemKind.UNSERVED_SLOTS: "Restart the nodes that owned them. During a failover, this clears within"
    " seconds.",
    ProblemKind.SINGLE_COPY: "If that node also fails, the data is unavailable. Restore the other nodes of"
    " this shard first.",
    **dict.fromkeys(MEMBER_STATES, "Wait a moment. If this persists, check its log."),
    ProblemKind.WRITES_REFUSED: "For MISCONF, free some space or repair its disk. For NOREPLICAS, restore its"
    " replicas.",
    ProblemKind.DISK_FAILED: "It cannot take writes as a primary. Free some space, or repair its disk.",
    ProblemKind.NOT_IN_SYNC: "If this persists, check its network and its processor, or add a shard.",
    ProblemKind.SAVE_FAILED: "Check its log, and its free disk space and memory.",
    ProblemKind.TIER_FAILED: "Repair the disk. Restart the node once another copy of its shard is primary.",
    ProblemKind.TIER_FILE_SYSTEM_FULL: "It holds less than tiering-max-bytes allows. Free some space.",
    ProblemKind.MEMORY_NEARLY_FULL: "Writes fail when it is full. Raise maxmemory, add a shard, or allow"
    " the eviction of any key: maxmemory-policy allkeys-s3fifo.",
    ProblemKind.CLIENTS_NEARLY_FULL: "Check the client list. If the connections are expected, raise"
    " maxclients.",
    ProblemKind.BEHIND_SOURCE: "Readers get old data. Check the source and the link to it."
    " If the source is gone for good, run grapevine follow --promote.",
}
"""The console shows these kinds of problem."""


@dataclass(frozen=True, slots=True)
class Advice:
    """A problem and its remedy. `bad`: clients are affected. `warn`: they are at risk."""

    level: Level
    what: str
    do: str


def advise(members: Views, rows: Sequence[Row]) -> list[Advice]:
    """Advice for each problem, the most severe first. `rows` supplies the members' display names."""
    views = {str(address): each for address, each in members.items() if isinstance(each, NodeView)}
    kinds = set(REMEDIES)
    if all(row.state == ProblemKind.STANDALONE.value for row in rows):
        kinds.remove(ProblemKind.STANDALONE)
    problems = judge(members, kinds, plain=any(each.plain for each in views.values()))
    problems.sort(key=lambda each: each.kind is not ProblemKind.NO_ANSWER)  # the cause before its effects
    found = [Advice(*_describe(each, rows), REMEDIES[each.kind]) for each in problems]
    for row in rows:
        if row.address in views and (crash := recent_crash(views[row.address])):
            remedy = "Send us the report: it has no keys or values. Delete the file to clear this message."
            found.append(Advice("warn", f"{row.node} {crash}.", remedy))
    for each in check_cluster(members):
        found.append(
            Advice("bad" if each.urgent else "warn", f"{each.text[0].upper()}{each.text[1:]}.", each.remedy)
        )
    return sorted(found, key=lambda each: each.level)


def _describe(problem: HealthFinding, rows: Sequence[Row]) -> tuple[Level, str]:
    kind, row, view = problem.kind, problem.row, problem.view
    sentence = f"{problem.text[0].upper()}{problem.text[1:]}."
    if kind is ProblemKind.UNSERVED_SLOTS:
        return "bad", f"{sentence} Clients get errors for these keys."
    if row is None or kind is ProblemKind.SINGLE_COPY:
        return "warn", sentence
    name = next(each.node for each in rows if each.address == row.address)
    text = f"{name} {kind.value}"
    if view is None:
        primary = next((each for each in rows if each.shard == row.shard and each.role == "primary"), None)
        serves = f" {primary.address} serves its shard." if row.shard and primary else ""
        return "warn", f"{text}: {row.state}.{serves}"
    if problem.reason:
        return "warn" if kind in UNFIT else "bad", f"{text}: {problem.reason.rstrip('.')}."
    if kind is ProblemKind.MEMORY_NEARLY_FULL:
        where = " in RAM and on disk" if "tiering_state" in view.info else ""
        amounts = f"{size(view.data_bytes)} of {size(view.data_bytes_max)}{where}"
        return "bad" if view.fullness >= 1 else "warn", f"{text}: {amounts}."
    if kind is ProblemKind.CLIENTS_NEARLY_FULL:
        return "warn", f"{text}: {view.number('connected_clients'):,} of {view.number('maxclients'):,}."
    return "warn", f"{name}: {row.state}." if kind in MEMBER_STATES else f"{text}."
