"""Plans the recovery from the permanent loss of a majority of the voters. No I/O.

The survivors cannot decide anything in their cluster, so they all move to a new one. The plan gives it:

- A new id, so that the bus drops messages from members of the old cluster, whatever their version.
- A new generation of epochs, so that its primaries refuse the old cluster's replicas (recovery_register.py).
- Voters, chosen among the survivors.
- The newest value of each register that a survivor knows: slots, users, indexes, shape and source.
- A primary for each shard: the survivor with the most complete copy.

The first survivor that stores the order commits the recovery. If the command is interrupted after that, the
next run finds that survivor and brings the others into its cluster. If that cluster lacks a majority too, the
next run plans a new one from the survivors of both.

Rejected: replacing the voter set inside the old cluster. Members that were only cut off would return with
decisions of their own, and gossip would merge the two histories register by register.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from gossip.messages import MemberRecord
from gossip.recovery_messages import DataCopy, RecoveryOrder, SurvivorReport
from gossip.recovery_register import PREDECESSORS_MAX, RECOVERY_REGISTER, Recovery, next_generation
from gossip.topology import (
    SHARD_PREFIX,
    SLOTS_REGISTER,
    MemberView,
    ShardView,
    is_shard_register,
    owners_from_ranges,
    ranges_from_data,
    ranges_from_owners,
    shard_register,
)
from gossip.voters import first_voters
from gossip.votes import VOTERS, Plain, Value, VoterSet


class RecoveryRefused(Exception):
    """No recovery may begin. The text says why, and what to do."""


class RecoveryUnclear(RecoveryRefused):
    """No recovery may begin yet; newer reports may allow one."""


@dataclass(frozen=True, slots=True)
class Survivors:
    """The members of one cluster that answered `grapevine recover`.

    Attributes:
        members: the survivors in the cluster's newest generation.
        pending: the survivors that an interrupted recovery left in the old cluster.
        voter_set: the newest voter set that any of `members` knows.
        lost: the members that they list, but that did not answer.
    """

    members: tuple[SurvivorReport, ...]
    pending: tuple[SurvivorReport, ...]
    voter_set: VoterSet
    lost: tuple[MemberRecord, ...]

    @property
    def reports(self) -> tuple[SurvivorReport, ...]:
        """All survivors by id. Concurrent runs thus reach the same one first, which accepts only one."""
        return tuple(sorted(self.members + self.pending, key=lambda each: each.id))

    @property
    def cluster_id(self) -> str:
        return self.members[0].cluster_id

    @property
    def notice(self) -> Recovery | None:
        """The recovery that has replaced their cluster, if any survivor knows of one."""
        recoveries = (each.recovery for each in self.members)
        return next((each for each in recoveries if each and each.cluster_id != self.cluster_id), None)

    @property
    def voters_answering(self) -> int:
        return sum(each.id in self.voter_set.everyone() for each in self.reports)

    @property
    def have_majority(self) -> bool:
        return self.notice is None and self.voter_set.has_quorum(each.id for each in self.reports)


@dataclass(frozen=True, slots=True)
class ShardPlan:
    """The plan for one shard.

    Attributes:
        shard: its newest known configuration.
        ranges: its slots before the recovery.
        copies: its surviving nodes, with the future primary first. A spare node stands in if none survives.
        missing: describes the writes that the future primary may lack.
    """

    shard: ShardView
    ranges: tuple[tuple[int, int], ...]
    copies: tuple[SurvivorReport, ...]
    missing: str


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """Send `order` to `targets`, one after the other, and set `begun` after the first."""

    survivors: Survivors
    order: RecoveryOrder
    targets: tuple[SurvivorReport, ...]
    shards: tuple[ShardPlan, ...] = ()

    @property
    def resumes(self) -> bool:
        """Whether it completes an interrupted recovery, and so decides nothing."""
        return self.order.begun


def find_survivors(reports: Sequence[SurvivorReport]) -> Survivors:
    """Selects the members of the first report's cluster. Other clusters may have reused addresses."""
    named = reports[0]

    # An interrupted recovery may have moved some survivors into a new cluster already. The newest counts.
    cluster_id, recovery, version = named.cluster_id, None, 0
    for report in reports:
        made = report.recovery
        if made is None or made.cluster_id != report.cluster_id:
            continue

        has_entered = named.cluster_id == made.cluster_id
        was_meant_to = named.cluster_id in made.predecessors and named.id in made.survivors
        if (has_entered or was_meant_to) and report.decided[RECOVERY_REGISTER].version > version:
            cluster_id, recovery, version = made.cluster_id, made, report.decided[RECOVERY_REGISTER].version

    members = tuple(each for each in reports if each.cluster_id == cluster_id)
    pending = tuple(
        each
        for each in reports
        if recovery and each.cluster_id in recovery.predecessors and each.id in recovery.survivors
    )

    voters = max((each.decided[VOTERS] for each in members), key=lambda value: value.version)

    answered = {each.id for each in members + pending}
    listed = {record.member: record for each in members for record in each.records if record.status != "left"}
    lost = tuple(listed[member] for member in sorted(listed.keys() - answered))
    return Survivors(members, pending, VoterSet.from_value(voters), lost)


def plan_recovery(
    reports: Sequence[SurvivorReport], refusals: Mapping[str, str], cluster_id: str, unix_ms: int
) -> RecoveryPlan:
    """Decides what `grapevine recover` does.

    Args:
        reports: the reports of all members that answered. The first is from the member that the operator
            named.
        refusals: by member id, the error that its address returned instead of a report.
        cluster_id: a new random id.
    Raises:
        RecoveryUnclear: the caller should collect new reports and try again.
        RecoveryRefused: a recovery is unnecessary or impossible.
    """
    survivors = find_survivors(reports)
    _refuse_if_replaced(survivors, reports)

    if survivors.have_majority and survivors.pending:
        return _resumption(survivors)
    if survivors.have_majority:
        raise RecoveryRefused(
            f"{survivors.voters_answering} of {len(survivors.voter_set.everyone())} voters answer, which is a"
            " majority: the cluster needs no recovery. See grapevine status"
        )

    _refuse_if_unclear(survivors, refusals)

    shards = plan_shards(survivors)
    if not any(each.copies for each in shards):
        raise RecoveryRefused(
            "no node of any shard survives: start a node that still has its directory, or restore a backup"
            " into a new cluster"
        )

    return RecoveryPlan(survivors, _order(survivors, shards, cluster_id, unix_ms), survivors.reports, shards)


def address_of(record: MemberRecord) -> str:
    return f"{record.meta.host}:{record.meta.port}"


def _refuse_if_replaced(survivors: Survivors, reports: Iterable[SurvivorReport]) -> None:
    for report in reports:
        recovery = report.recovery
        if recovery and survivors.cluster_id in recovery.predecessors:
            raise RecoveryRefused(
                f"this member's cluster was recovered without it, and runs at {address_of(report.record)}."
                " Save this member's data with grapevine backup if you need it. Then start it with an empty"
                " directory, and let it join"
            )


def _refuse_if_unclear(survivors: Survivors, refusals: Mapping[str, str]) -> None:
    """Refuses while a member that did not answer may be alive, because it could complete a majority."""
    if survivors.notice is None:
        for report in survivors.members:
            if report.reaches_majority:
                raise RecoveryUnclear(
                    f"{address_of(report.record)} reaches a majority of the voters, although this command"
                    " does not: check the network and the credentials"
                )

    heard = {member for report in survivors.members for member in report.heard}
    alive = {each.member for report in survivors.members for each in report.records if each.status == "alive"}
    for record in survivors.lost:
        has_refused = record.member in refusals and record.member in alive
        if record.member in heard or has_refused:
            why = refusals.get(record.member, "it does not answer this command")
            raise RecoveryUnclear(
                f"{address_of(record)} is running, but a recovery would leave it out ({why}). Make it answer,"
                " or stop it"
            )

    for report in survivors.reports:
        if report.copy and report.copy.loading:
            raise RecoveryUnclear(f"{address_of(report.record)} is loading its data: try again afterwards")


def _resumption(survivors: Survivors) -> RecoveryPlan:
    """Plans for the pending members to enter the recovered cluster, with its current registers."""
    own = {each.id: each.record for each in survivors.reports}
    records = {each.member: each for each in survivors.members[0].records} | own
    decided = _newest(each.decided for each in survivors.members)
    order = RecoveryOrder(tuple(replace(each, offset=-1) for each in records.values()), decided, begun=True)
    return RecoveryPlan(survivors, order, survivors.pending)


def _newest(tables: Iterable[Mapping[str, Value]]) -> dict[str, Value]:
    """The highest version of each register. Among equal versions the first wins."""
    newest: dict[str, Value] = {}
    for table in tables:
        for name, value in table.items():
            if name not in newest or value.version > newest[name].version:
                newest[name] = value
    return newest


def _registers(survivors: Survivors) -> dict[str, Value]:
    """The newest value of each register that a survivor knows as decided or has accepted.

    Accepted values count, as in any later round. The lost members may have acted on them, for example by
    deleting the keys of migrated slots.
    """
    members = survivors.members
    return _newest([*(each.decided for each in members), *(each.accepted for each in members)])


def _shards(registers: Mapping[str, Value]) -> list[ShardView]:
    return [
        ShardView.from_data(name.removeprefix(SHARD_PREFIX), registers[name].data)
        for name in sorted(registers)
        if is_shard_register(name)
    ]


def _owners(registers: Mapping[str, Value]) -> list[str]:
    slots = registers.get(SLOTS_REGISTER)
    return owners_from_ranges(ranges_from_data(None if slots is None else slots.data))


def plan_shards(survivors: Survivors) -> tuple[ShardPlan, ...]:
    """Chooses the copy of each shard that has slots or a primary, in the order of the slots."""
    registers = _registers(survivors)
    ranges: dict[str, list[tuple[int, int]]] = {}
    for first, last, shard_id in ranges_from_owners(_owners(registers)):
        ranges.setdefault(shard_id, []).append((first, last))
    shards = {each.id: each for each in _shards(registers) if each.primary or each.id in ranges}

    # A node without a shard and without keys can stand in for a shard that has no copy left.
    nodes = [each for each in survivors.reports if each.copy]
    spares = [each for each in nodes if copy_of(each).shard_id not in shards and not copy_of(each).keys]

    plans = []
    for shard_id in dict.fromkeys([*ranges, *shards]):
        shard = shards.get(shard_id, ShardView(shard_id))
        copies = _ranked(shard, [each for each in nodes if copy_of(each).shard_id == shard_id])
        missing = _missing(shard, copies[0], survivors) if copies else "all its keys: no copy survives"

        if not copies and spares and shard_id in ranges:
            copies = [spares.pop(0)]
        plans.append(ShardPlan(shard, tuple(ranges.get(shard_id, ())), tuple(copies), missing))
    return tuple(plans)


def copy_of(report: SurvivorReport) -> DataCopy:
    return report.copy or DataCopy()


def _has_all_acknowledged(shard: ShardView, report: SurvivorReport) -> bool:
    """Whether the shard's durability mode guarantees that this copy has every acknowledged write.

    The epoch of an in-sync copy in memory does not matter: no later primary could acknowledge a write without
    it.
    """
    copy = copy_of(report)
    if not shard.quorum or report.id not in shard.in_sync or copy.offset < 0:
        return False
    return not copy.from_disk or (shard.synced and copy.epoch == shard.epoch)


def _ranked(shard: ShardView, nodes: Iterable[SurvivorReport]) -> list[SurvivorReport]:
    def completeness(report: SurvivorReport) -> tuple[bool, int, int, bool, bool, int]:
        """A guarantee counts most, then the position of the data. The rest breaks ties."""
        copy = copy_of(report)
        promised = _has_all_acknowledged(shard, report)
        return promised, copy.epoch, copy.offset, not copy.from_disk, report.id == shard.primary, copy.keys

    return sorted(nodes, key=completeness, reverse=True)


def _missing(shard: ShardView, leader: SurvivorReport, survivors: Survivors) -> str:
    """It never rules out a loss: the lost majority may have changed the shard, unknown to all survivors."""
    copy = copy_of(leader)
    if copy.offset < 0:
        return "unknown: the copy has no history" if copy.keys else "all its keys: the survivors are empty"
    if _has_all_acknowledged(shard, leader):
        return "nothing known: this copy was last seen in sync"
    if copy.from_disk:
        return "writes that had not reached this node's disk"
    if copy.epoch < shard.epoch:
        return f"all writes after epoch {copy.epoch}"
    if leader.id == shard.primary:
        return "nothing known: this is the last known primary"
    if leader.id not in shard.in_sync:
        return "the writes since this replica fell out of sync"

    # The primary's last gossiped offset is a lower limit of what it had written.
    records = (record for each in survivors.members for record in each.records)
    announced = max((record.offset for record in records if record.member == shard.primary), default=-1)
    if announced > copy.offset:
        return f"the primary's last writes: at least {announced - copy.offset:,} bytes of its stream"
    return "nothing known; the primary's last writes may not have been replicated"


def _order(survivors: Survivors, plans: Sequence[ShardPlan], cluster_id: str, unix_ms: int) -> RecoveryOrder:
    """The members and registers of the recovered cluster."""
    registers, reports = _registers(survivors), survivors.reports

    # The old cluster may have advanced without the survivors, so all numbers begin in a new generation.
    epochs = [*(each.epoch for each in _shards(registers)), *(copy_of(each).epoch for each in reports)]
    version = next_generation(max([*epochs, *(value.version for value in registers.values())]))

    # A shard keeps a primary only if it has a surviving copy.
    contents: dict[str, Plain] = {name: value.data for name, value in registers.items()}
    for shard in _shards(registers):
        contents[shard_register(shard.id)] = ShardView(shard.id, epoch=version).to_data()

    # Every shard gets its own epoch, because tools report equal epochs of two primaries as a conflict.
    for epoch, plan in enumerate((each for each in plans if each.copies), version + 1):
        contents[shard_register(plan.shard.id)] = _recovered(plan, epoch).to_data()

    if SLOTS_REGISTER in registers:
        contents[SLOTS_REGISTER] = ranges_from_owners(_reassigned(_owners(registers), plans))

    ids = tuple(each.id for each in reports)
    voters = first_voters(list(map(_view, reports)))
    contents[VOTERS] = VoterSet(version, voters).as_value().data
    contents[RECOVERY_REGISTER] = Recovery(cluster_id, unix_ms, _predecessors(survivors, ids), ids).to_data()

    records = tuple(replace(each.record, offset=-1) for each in reports)
    return RecoveryOrder(records, {name: Value(version, data) for name, data in contents.items()})


def _recovered(plan: ShardPlan, epoch: int) -> ShardView:
    """Other copies with all acknowledged writes stay electable, in case the new primary dies at once."""
    leader, *others = plan.copies
    whole = [each for each in others if _has_all_acknowledged(plan.shard, each)]
    in_sync = (leader.id, *(each.id for each in whole if not copy_of(each).from_disk))
    return replace(plan.shard, primary=leader.id, in_sync=in_sync).in_epoch(epoch)


def _reassigned(owners: list[str], plans: Sequence[ShardPlan]) -> list[str]:
    """Gives the slots of a shard without nodes back to their migration's source, or to the smallest shard."""
    led = [each.shard for each in plans if each.copies]
    for plan in plans:
        if plan.copies or not plan.ranges:
            continue

        smallest = min((each.id for each in led), key=owners.count)
        givers = {slot: each.id for each in led for slot in each.given_slots()}
        for first, last in plan.ranges:
            owners[first : last + 1] = [givers.get(slot, smallest) for slot in range(first, last + 1)]
    return owners


def _predecessors(survivors: Survivors, ids: Collection[str]) -> tuple[str, ...]:
    """The clusters that this recovery replaces.

    A cluster from an earlier recovery is included only if one of our survivors was meant to enter it. Any
    other may be in use.
    """
    found = [survivors.cluster_id]
    for recovery in (each.recovery for each in survivors.reports):
        if recovery and any(member in ids for member in recovery.survivors):
            found += [recovery.cluster_id, *recovery.predecessors]
    return tuple(dict.fromkeys(found))[:PREDECESSORS_MAX]


def _view(report: SurvivorReport) -> MemberView:
    meta = report.record.meta
    return MemberView(
        report.id, meta.host, meta.port, meta.bus_port, "node" if report.copy else "router",
        zone=meta.zone, machine_name=meta.machine, started_ms=meta.started_ms,
        promotable=meta.promotable or meta.kind != "router",
    )  # fmt: skip
