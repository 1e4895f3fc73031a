"""Decides the steps of global datastores and migrations, for the reconciler. No I/O.

`Group.follows` records what a group's nodes were last told. The steps lead from there to the desired source.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from client.topology import Address
from manage.groups import plan_of
from manage.observed_group import ObservedGroup
from manage.settings import ManagerSettings
from manage.state import Group, ManagerState
from manage.steps import CheckSource, Follow, FollowStep, Rebalance, StepOutcome, Switch, TakeWrites

# Values of Group.follows besides a group's id.
OUTSIDE: Final = "(migration)"
UNKNOWN: Final = "(unknown)"  # an interrupted step may have left it following or fenced
# Tags of a replication group that stand for --accept and --skip-types in its migration.
ACCEPT_TAG: Final = "grapevine:accept"
SKIP_TYPES_TAG: Final = "grapevine:skip-types"


def members_of_datastore(state: ManagerState, datastore_id: str) -> list[Group]:
    return [group for group in state.groups.values() if group.datastore == datastore_id]


def next_follow_step(state: ManagerState, group: Group, settings: ManagerSettings) -> FollowStep | None:
    """None if the group follows the source that it should, or none."""
    if not (group.migration or group.datastore or group.follows):
        return None
    plan = plan_of(group, settings)
    if (migration := group.migration) is not None:
        source = tuple(Address(*each) for each in migration.endpoints)
        match migration.stage:
            case "testing" | "checking":
                return CheckSource(plan, source, migration.replace, migration.accept, migration.skip_types)
            case "starting":
                return Follow(plan, source, migration.replace, migration.accept, migration.skip_types)
            case "completing":
                return Switch(plan, source, migration.accept)
        return None
    datastore = state.datastores.get(group.datastore)
    if datastore is None or datastore.primary == group.id:
        if group.follows:
            return TakeWrites(plan)
    else:
        primary = state.groups[datastore.primary]
        if datastore.next_primary == group.id:
            return Switch(plan, plan_of(primary, settings))
        if group.follows != primary.id and not primary.follows:
            return Follow(plan, plan_of(primary, settings), replace=True)
    return Rebalance(plan) if group.rebalancing else None


def is_following_settled(state: ManagerState, group: Group) -> bool:
    """Whether the group may be `available`. A secondary stays so when its link breaks: it serves reads."""
    datastore = state.datastores.get(group.datastore)
    if group.migration is not None or group.rebalancing or (datastore and datastore.next_primary):
        return False
    if datastore is None or datastore.primary == group.id:
        return not group.follows
    return group.follows == datastore.primary and group.synced


def on_link_observed(group: Group, before: ObservedGroup | None, observed: ObservedGroup) -> Iterator[str]:
    """Records the state of a group's link to its source. Yields events."""
    if group.follows in ("", UNKNOWN):
        return
    if observed.link_error and not (before and before.link_error):
        yield f"Replication from the source is interrupted: {observed.link_error}"
    if observed.in_sync and not group.synced:
        group.synced = True
        yield f"Replication group {group.id} is in sync with its source"
        if group.migration is not None and group.migration.auto_cutover:
            group.migration.stage = "completing"


def on_follow_done(
    state: ManagerState, group: Group, step: FollowStep, outcome: StepOutcome
) -> Iterator[str]:
    """Records a step that is not tried again. Yields events. A request may have changed the state since."""
    yield from outcome.notes
    match step:
        case Rebalance():
            group.rebalancing = False
        case TakeWrites():
            group.follows, group.synced = "", False
            yield f"Replication group {group.id} takes writes"
        case CheckSource() | Follow() | Switch() if isinstance(step.source, tuple):
            yield from _advance_migration(group, step, outcome.error)
        case Follow() if not isinstance(step.source, tuple):
            group.follows, group.synced = step.source.directory.name, False
        case Switch() if (datastore := state.datastores.get(group.datastore)) is not None:
            state.groups[datastore.primary].follows = UNKNOWN
            datastore.next_primary = ""
            if outcome.error:
                yield f"Failover of global datastore {datastore.id} failed: {outcome.error}"
            else:
                datastore.primary, group.follows, group.synced = group.id, "", False
                yield f"Failover of global datastore {datastore.id} to {group.id} completed"


def _advance_migration(group: Group, step: FollowStep, error: str) -> Iterator[str]:
    migration = group.migration
    if migration is None:  # it was completed by force meanwhile
        return
    match step:
        case CheckSource() if migration.stage == "testing":
            group.migration = None
            yield f"Test migration failed: {error}" if error else "Test migration succeeded"
        case CheckSource() | Follow() if error:
            group.migration = None
            yield f"Migration failed: {error}"
        case CheckSource():
            migration.stage, group.follows = "starting", UNKNOWN
        case Follow():
            migration.stage, group.follows, group.synced = "syncing", OUTSIDE, False
            yield "Migration started"
        case Switch() if error:
            migration.stage = "syncing"
            yield f"Migration could not be completed: {error}"
        case Switch():
            group.migration, group.follows, group.synced = None, "", False
            yield "Migration completed"
