"""Decides each group's next step and status. No I/O.

    request ──> ManagerState (on disk before the response)
                     │
    observe ──> next_step ──> StepExecutor ──> done ──> ManagerState

Steps in progress are not stored. Each step follows from the desired and the observed state and is idempotent,
so after a crash the manager repeats it or finds it complete.
"""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from types import UnionType
from typing import Any, Final

from client.topology import Address
from deploy.spec.plan import ClusterPlan
from manage.following import is_following_settled, next_follow_step, on_follow_done, on_link_observed
from manage.groups import (
    CacheNode,
    changes,
    clusters_of,
    is_open,
    members_of,
    numbered,
    plan_of,
    primaries_of,
    renumbered,
    wanted_of,
)
from manage.metrics_store import MetricsStore
from manage.observed_group import ObservedGroup
from manage.settings import Machine, ManagerSettings
from manage.state import AppliedConfig, Group, ManagerState, Snapshot, Status
from manage.steps import (
    ApplyConfig,
    Encrypt,
    End,
    Erase,
    FollowStep,
    Promote,
    Relaunch,
    Save,
    Scale,
    Start,
    Step,
    StepFate,
    StepOutcome,
    Stop,
)
from manage.topics import publish
from node.config.redis_conf import BY_ANY_NAME
from node.version import GRAPEVINE_VERSION

log = logging.getLogger("grapevine.manage")

CLUSTER: Final = "cache-cluster"
SUBJECT: Final = "ElastiCache Notification Message"  # of what goes to a group's topic
TROUBLE_S: Final = 10.0  # a group that is unhealthy for so long gets an event
SWAP_S: Final = 10.0  # the second replica of a swap has moved this long after the first is in sync
REASONS_MAX: Final = 10  # events about failed steps, until the group is available again
_DOING: Final = {Scale: "Scaling", ApplyConfig: "The change of parameters or users"}

type Recorder = Callable[["GroupReconciler", Group, Any, StepOutcome, float], None]  # Any: its step


class GroupReconciler:
    """Compares the desired state of each group with the observed one.

    Args:
        machine: checked for capacity before a request is accepted.
        samples: the collected metrics.
    """

    def __init__(
        self, state: ManagerState, settings: ManagerSettings, machine: Machine, samples: MetricsStore
    ) -> None:
        self.state = state
        self.samples = samples
        self.settings = settings
        self.machine = machine
        self.observed: dict[str, ObservedGroup] = {}  # by group
        self.renewed: set[tuple[str, str]] = set()  # address and version of each upgrade restart
        self.failed: dict[str, Step] = {}  # by group: its last step, if that has failed
        self._primaries: dict[tuple[str, int], str] = {}  # the last that a node group had
        self._reasons: dict[str, set[str]] = {}  # by group: the failures that events have named
        self._trouble_s: dict[str, float] = {}  # by unhealthy group: when that is worth an event
        self._unequal_s: dict[str, float] = {}  # by group: since when its node groups differ in size

    # --- what to do ----------------------------------------------------------------------------------

    def next_step(self, group: Group) -> Step | None:
        """The group's next step; None if there is nothing to do yet."""
        observed = self.observed.get(group.id)
        if observed is None:
            return None
        plan = plan_of(group, self.settings)
        if group.deleting:
            return self._ending(group, plan, observed)
        if group.failure:
            return Stop(plan) if observed.running else None
        wanted = wanted_of(self.state, group)
        if not observed.launched:
            restore = () if group.formed else tuple(group.restore)
            known = group.told if observed.running and group.told is not None else wanted
            is_first = not observed.there and not observed.running
            return Start(plan, known, restore, group.tls, is_first)  # ApplyConfig brings the rest later
        # Parameters and users wait neither for health nor for a step that keeps failing: they may be the
        # cure, or a revocation. After a failure the other steps get a turn, because they may be the cure.
        is_up = group.formed and observed.running
        config = _apply_config(group.told, plan, wanted, self.settings) if is_up else None
        if config is not None and not isinstance(self.failed.get(group.id), ApplyConfig):
            return config
        return self._other_step(group, plan, observed, group.told or wanted) or config

    def _other_step(
        self, group: Group, plan: ClusterPlan, observed: ObservedGroup, config: AppliedConfig
    ) -> Step | None:
        if any(
            node.role == "primary" and node.slots
            for host, node in observed.nodes.items()
            if host in group.departing
        ):
            successors = [host for host, node in observed.nodes.items() if host not in group.departing]
            # A failover came in between.
            return Promote(Address(successors[0], group.port)) if successors else None
        if group.target is not None:  # a group is not healthy while it scales
            return Scale(plan, *group.target, config, tuple(group.leaving))
        if group.tls_target is not None and group.formed:
            return Encrypt(plan, config, group.tls_target)
        # A former primary that returns must stop taking writes before it is healthy.
        if group.formed and observed.nodes and (step := next_follow_step(self.state, group, self.settings)):
            return step
        if not observed.healthy:
            return None
        if group.restarts and group.launcher_version != GRAPEVINE_VERSION:
            return Relaunch(plan)
        for restart in group.restarts:
            node = observed.process(restart.host)
            if (
                node is not None
                and node.pid == restart.pid
                and not (observed.unfit and node.role == "primary")
            ):
                return End(restart)
        for host in () if observed.unfit else group.promotions:
            if host in observed.nodes and observed.nodes[host].role == "replica":
                return Promote(Address(host, group.port))
        snapshot = self.unsaved(group)
        return Save(plan, snapshot.name, snapshot.folder, group.encrypts) if snapshot is not None else None

    def _ending(self, group: Group, plan: ClusterPlan, observed: ObservedGroup) -> Step | None:
        snapshot = self.unsaved(group)
        if snapshot is not None:
            if observed.healthy:
                return Save(plan, snapshot.name, snapshot.folder, group.encrypts)
            config = group.told or wanted_of(self.state, group)
            return None if observed.launched else Start(plan, config, tls=group.tls)
        if observed.running or observed.launched:
            return Stop(plan, discards=True)
        return Erase(plan)

    def may_never_settle(self, group: Group) -> bool:
        """Whether the group is unhealthy, or its last step has failed. A request may be the only way out."""
        observed = self.observed.get(group.id)
        is_troubled = group.id in self.failed or (observed is not None and bool(observed.problems))
        return is_troubled and group.status in ("creating", "modifying")

    def unsaved(self, group: Group) -> Snapshot | None:
        """A snapshot of this group that is to be taken."""
        pending = (each for each in self.state.snapshots.values() if each.status == "creating")
        return next((each for each in pending if each.group.id == group.id and not each.copy_of), None)

    # --- what came of it -----------------------------------------------------------------------------

    def begin(self, group: Group, *, step: ApplyConfig, now_s: float) -> None:
        """Records a configuration before it is sent, so that a crash cannot hide a half-applied one."""
        self._warn_if_open(group, step.config, now_s)
        changed = changes((group.told or step.config).parameters, step.config.parameters)
        if any(_needs_restart(name, step.config, self.settings) for name in changed):
            group.outdated = [each.address.host for each in members_of(group, step.plan)]
        group.told = replace(step.config, unsure=step.items)
        _track_outdated(group, self.observed.get(group.id, ObservedGroup()))
        self.settle(group)

    def done(self, group: Group, *, step: Step, outcome: StepOutcome, now_s: float) -> None:
        """Records the outcome of a step."""
        fate = _fate_of(group, step, outcome)
        self.failed.pop(group.id, None)
        if fate is StepFate.RETRIED:
            self._will_retry(group, step, outcome, now_s)

        for kind, fates, record in self._RECORDERS:
            if isinstance(step, kind) and fate in fates:
                record(self, group, step, outcome, now_s)
        self.settle(group)

    def _will_retry(self, group: Group, step: Step, outcome: StepOutcome, now_s: float) -> None:
        self.failed[group.id] = step
        reasons = self._reasons.setdefault(group.id, set())
        if outcome.error not in reasons and len(reasons) < REASONS_MAX:
            reasons.add(outcome.error)
            doing = _DOING.get(type(step), f"The step {type(step).__name__}")
            self.note(group, now_s, f"{doing} is not complete, and is tried again: {outcome.error}")

    def _started(self, group: Group, step: Start, outcome: StepOutcome, now_s: float) -> None:
        if group.formed and group.told is not None:  # a cluster's users override the file's
            group.told = replace(step.config, users=group.told.users, unsure=group.told.unsure)
        else:
            self._warn_if_open(group, step.config, now_s)
            group.told = step.config

        for text in outcome.notes:
            self.note(group, now_s, f"Restore: {text}")
        if group.formed and step.is_first:
            self.note(group, now_s, f"Warning: the nodes of {group.id} were gone, and start anew")
        group.launcher_version = GRAPEVINE_VERSION

    def _not_created(self, group: Group, _step: Start, outcome: StepOutcome, now_s: float) -> None:
        group.failure = outcome.error
        text = f"{_kind(group)} {group.id} could not be created: {outcome.error}"
        self.note(group, now_s, text, "CacheClusterProvisioningFailed")

    def _encrypted(self, group: Group, step: Encrypt, _outcome: StepOutcome, now_s: float) -> None:
        group.tls = step.mode == "required"
        group.offers_tls = step.mode == "preferred"
        group.tls_target = None
        self.note(group, now_s, f"TransitEncryptionMode is {step.mode or 'none'} now")

    def _followed(self, group: Group, step: FollowStep, outcome: StepOutcome, now_s: float) -> None:
        for text in on_follow_done(self.state, group, step, outcome):
            self.note(group, now_s, text)

    def _applied(self, group: Group, step: ApplyConfig, outcome: StepOutcome, now_s: float) -> None:
        self.begin(group, step=step, now_s=now_s)  # a full disk may have refused it before
        applied = outcome.applied if outcome.error else step.items
        if group.target is not None:  # the step has missed the nodes that are joining
            applied = [each for each in applied if not each.startswith("parameter")]

        group.told = replace(step.config, unsure=[each for each in step.items if each not in applied])
        if group.told.unsure:
            self.failed[group.id] = step
        if names := [name for name in step.parameters if f"parameter {name}" in applied]:
            text = f"Updated parameters {', '.join(names)}"
            self.note(group, now_s, text, "CacheClusterParametersChanged")

    def _warn_if_open(self, group: Group, config: AppliedConfig, now_s: float) -> None:
        """Warns when a group loses its last password, or gets users that no client has to log in as."""
        before = group.told
        if not is_open(config) or (before is not None and before.users == config.users):
            return
        if group.user_groups:
            advice = "in its user group, replace the user named default by one that is off or has a password"
        elif before is not None and not is_open(before):
            advice = "give it an AuthToken or a user group"
        else:
            return
        text = f"Warning: {group.id} accepts clients without a password: {advice}"
        log.warning("%s", text)
        self.note(group, now_s, text)

    def _scaled(self, group: Group, _step: Scale, outcome: StepOutcome, now_s: float) -> None:
        scaled = outcome.scaled
        if scaled is None:
            return
        members = members_of(group, plan_of(group, self.settings))
        event = "ReplicationGroupScalingComplete"
        shape = f"{scaled.shards} node groups with {scaled.replicas} replicas"
        text = f"Replication group {group.id} has {shape} now"
        if group.alone:
            event = "AddCacheNodeComplete" if scaled.shards > group.shards else "RemoveCacheNodeComplete"
            text = f"Finished modifying number of nodes from {group.shards} to {scaled.shards}"
        elif scaled.shards == group.shards:
            change = "Increase" if scaled.replicas > group.replicas else "Decrease"
            event = f"ReplicationGroup{change}ReplicaCountFinished"
        if group.multi_az and not scaled.replicas:
            self.note(group, now_s, f"Warning: Multi-AZ is off in {group.id} until it has a replica again")
        group.shards, group.replicas = scaled.shards, scaled.replicas
        group.ports, group.first_shards = list(scaled.ports), scaled.first_shards
        if group.target == (scaled.shards, scaled.replicas):  # a request may have changed it meanwhile
            group.target, group.leaving = None, []
        self.observed.pop(group.id, None)  # roles have changed: observe again
        self._forget_primaries(group)
        if not group.alone:
            group.numbers = {each.address.host: (each.shard + 1, each.place) for each in members}
            self._name_replicas(group, members)
        self.note(group, now_s, text, event)

    def _name_replicas(self, group: Group, before: list[CacheNode]) -> None:
        """After scaling, gives new nodes their requested names and forgets removed nodes."""
        hosts = {each.address.host for each in members_of(group, plan_of(group, self.settings))}
        for member in before:
            if member.address.host not in hosts:
                group.names.pop(member.address.host, None)
                self.state.tags.pop(f"cluster:{member.id}", None)
        for host in sorted(hosts - {each.address.host for each in before})[: len(group.joining)]:
            group.names[host] = group.joining.pop(0)
        group.departing = [host for host in group.departing if host in hosts]

    def copied(self, name: str, outcome: StepOutcome, now_s: float) -> None:
        """A copy of a snapshot was made, or cannot be."""
        snapshot = self.state.snapshots.get(name)
        if snapshot is not None:
            self._end_snapshot(snapshot.group, snapshot, outcome, now_s)

    def exported(self, name: str, error: str, now_s: float) -> None:
        """The export of a snapshot has ended; `error`: '' if it succeeded."""
        snapshot = self.state.snapshots[name]
        what = f"Export of snapshot {name} to {snapshot.export}-*.rdb"
        snapshot.export = ""
        if error:
            self.note(snapshot.group, now_s, f"{what} failed: {error}", "SnapshotFailed")
        else:
            self.note(snapshot.group, now_s, f"{what} succeeded", "SnapshotComplete")

    def _saved(self, group: Group, step: Save, outcome: StepOutcome, now_s: float) -> None:
        self._end_snapshot(group, self.state.snapshots[step.name], outcome, now_s)

    def _end_snapshot(self, group: Group, snapshot: Snapshot, outcome: StepOutcome, now_s: float) -> None:
        if outcome.saved is not None:
            snapshot.status = "available"
            snapshot.taken_s = outcome.saved.taken_s
            snapshot.shard_bytes = list(outcome.saved.shard_bytes)
            snapshot.shard_slots = list(outcome.saved.shard_slots)
            text = (
                f"Snapshot succeeded for snapshot with ID '{snapshot.name}' of replication group {group.id}"
            )
            self.note(group, now_s, text, "SnapshotComplete")
        elif outcome.final:
            snapshot.status, snapshot.failure = "failed", outcome.error
            text = f"Snapshot {snapshot.name} of {group.id} failed: {outcome.error}"
            self.note(group, now_s, text, "SnapshotFailed")
            if group.deleting and not snapshot.copy_of:
                group.deleting = False
                text = f"{_kind(group)} {group.id} is not deleted, because its final snapshot failed"
                self.note(group, now_s, text)

    def _erased(self, group: Group, _step: Erase, _outcome: StepOutcome, now_s: float) -> None:
        text = f"{_kind(group)} {group.id} deleted"
        self.note(group, now_s, text, "DeleteCacheClusterComplete")
        del self.state.groups[group.id]
        for known in (self.observed, self.failed, self._reasons, self._trouble_s, self._unequal_s):
            known.pop(group.id, None)
        for key in [key for key in self.state.scalable_targets if key.endswith(f"/{group.id}")]:
            del self.state.scalable_targets[key]
        self._forget_primaries(group)
        for member in members_of(group, plan_of(group, self.settings)):
            self.state.tags.pop(f"cluster:{member.id}", None)
        for kind in ("replicationgroup", "serverlesscache"):
            self.state.tags.pop(f"{kind}:{group.id}", None)

    # What a step leaves in the state, by its fate. The effects of all other steps are observed.
    _RECORDERS: Final[tuple[tuple[type | UnionType, set[StepFate], Recorder], ...]] = (
        (Start, {StepFate.SUCCEEDED}, _started),
        (Start, {StepFate.GIVEN_UP}, _not_created),
        (ApplyConfig, set(StepFate), _applied),  # a part of it may have succeeded
        (Encrypt, {StepFate.SUCCEEDED}, _encrypted),
        (Scale, {StepFate.SUCCEEDED}, _scaled),
        (Save, {StepFate.SUCCEEDED, StepFate.GIVEN_UP}, _saved),
        (Erase, {StepFate.SUCCEEDED}, _erased),
        (FollowStep, {StepFate.SUCCEEDED, StepFate.GIVEN_UP}, _followed),
    )

    def _forget_primaries(self, group: Group) -> None:
        self._primaries = {key: host for key, host in self._primaries.items() if key[0] != group.id}

    def on_observed(self, group: Group, *, observed: ObservedGroup, now_s: float) -> None:
        """Records the observed state of a group."""
        for text in on_link_observed(group, self.observed.get(group.id), observed):
            self.note(group, now_s, text)
        self.observed[group.id] = observed
        _track_outdated(group, observed)
        if not observed.problems:
            self._trouble_s.pop(group.id, None)
        elif now_s >= self._trouble_s.setdefault(group.id, now_s + TROUBLE_S):
            self._trouble_s[group.id] = math.inf
            self.note(group, now_s, f"{group.id} is not healthy: {'; '.join(observed.problems)}")
        if observed.healthy and not group.formed and not group.deleting:
            group.formed = True
            if group.restore and any(node.overflows for node in observed.nodes.values()):
                text = f"Warning: the snapshot does not fit into the memory of {group.id}, which evicts keys"
                self.note(group, now_s, f"{text}: restore it to a larger node type")
            for cluster_id in clusters_of(group, plan_of(group, self.settings)):
                self.note(
                    group, now_s, "Cache cluster created", "CacheClusterProvisioningComplete", cluster_id
                )
            if not group.alone:
                text = f"{_kind(group)} {group.id} created"
                self.note(group, now_s, text, "CreateReplicationGroupComplete")
        if observed.healthy and not group.alone and not self._is_swapping(group, observed, now_s):
            self._number_nodes(group, observed)
        if group.formed and group.target is None:
            self._note_failovers(group, observed, now_s)
        if observed.healthy:
            self._end_restarts(group, observed, now_s)
        self.settle(group)

    def _is_swapping(self, group: Group, observed: ObservedGroup, now_s: float) -> bool:
        """Whether the node groups have only just become unequal, as between the two moves of a swap."""
        sizes = Counter(node.shard for node in observed.nodes.values())
        if len(set(sizes.values())) < 2:
            self._unequal_s.pop(group.id, None)
            return False
        return now_s < self._unequal_s.setdefault(group.id, now_s) + SWAP_S

    def _number_nodes(self, group: Group, observed: ObservedGroup) -> None:
        """Names follow the roles, which change by scaling, and when replicas move to keep copies apart."""
        members = members_of(group, plan_of(group, self.settings))
        if group.ports:
            is_new = self.settings.kubernetes is not None and not group.numbers
            group.numbers = numbered(members, observed) if is_new else renumbered(group.numbers, observed)
        elif group.target is None:
            before = {each.address.host: (each.shard + 1, each.place) for each in members}
            if (after := renumbered(before, observed)) != before:
                group.numbers = after

    def _note_failovers(self, group: Group, observed: ObservedGroup, now_s: float) -> None:
        members = members_of(group, plan_of(group, self.settings))
        names = {each.address.host: each.id for each in members}
        for shard in range(group.shards):
            leaders = primaries_of(members, observed, shard)
            if len(leaders) != 1:  # a returning primary briefly claims its old role
                continue
            (new,) = leaders
            old = self._primaries.get((group.id, shard), new)
            self._primaries[group.id, shard] = new
            if old != new and old in names:
                text = f"Failover from primary node {names[old]} to replica node {names[new]} completed"
                self.state.note(now_s, names[new], CLUSTER, text)
                self.note(group, now_s, text, "FailoverComplete")

    def _end_restarts(self, group: Group, observed: ObservedGroup, now_s: float) -> None:
        group.promotions = [each for each in group.promotions if observed.nodes[each].role != "primary"]
        names = {each.address.host: each.id for each in members_of(group, plan_of(group, self.settings))}
        for restart in list(group.restarts):
            node = observed.process(restart.host)
            if node is None or node.pid != restart.pid:
                group.restarts.remove(restart)
                text, event = "Cache node 0001 restarted", "CacheNodesRebooted"
                if restart.kill:
                    text, event = "Finished recovery for cache nodes 0001", "CacheNodeReplaceComplete"
                self.note(group, now_s, text, event, names.get(restart.host, group.id))

    # --- what it is called ---------------------------------------------------------------------------

    def settle(self, group: Group) -> None:
        """Recomputes the group's status, and starts the next queued replica change."""
        if group.target is None and group.joining:
            group.target = group.shards, group.replicas + 1
        elif group.target is None and group.departing:
            plan = plan_of(group, self.settings)
            going = [node for node in plan.nodes() if plan.address_of(node.port).host == group.departing[0]]
            group.leaving = [plan.index_of(node) + 1 for node in going]
            group.target = group.shards, group.replicas - 1
        group.status = self._status(group)
        if group.status == "available":
            self.failed.pop(group.id, None)
            self._reasons.pop(group.id, None)

    def _status(self, group: Group) -> Status:
        if group.deleting:
            return "deleting"
        if group.failure:
            return "create-failed"
        if not group.formed:
            return "creating"
        if self.unsaved(group) is not None:
            return "snapshotting"
        if not is_following_settled(self.state, group):
            return "modifying"
        observed = self.observed.get(group.id)
        if observed is None:
            return group.status if group.target is None else "modifying"
        settled = (
            observed.healthy
            and group.target is None
            and group.tls_target is None
            and not group.restarts
            and not group.promotions
            and group.told == wanted_of(self.state, group)
        )
        return "available" if settled else "modifying"

    def note(self, group: Group, now_s: float, message: str, event: str = "", cluster_id: str = "") -> None:
        """Records an event of a group, or of one of its cache clusters.

        `event`: its AWS name for the group's topic; '': do not publish.
        """
        self.state.note(now_s, cluster_id or group.id, CLUSTER if cluster_id else source_type(group), message)
        if event and group.topic:
            publish(self.state, now_s, group.topic, SUBJECT, {f"ElastiCache:{event}": cluster_id or group.id})


def _fate_of(group: Group, step: Step, outcome: StepOutcome) -> StepFate:
    if not outcome.error:
        return StepFate.SUCCEEDED
    is_restart = isinstance(step, Start) and group.formed  # a group that has served is never given up
    return StepFate.GIVEN_UP if outcome.final and not is_restart else StepFate.RETRIED


def _track_outdated(group: Group, observed: ObservedGroup) -> None:
    """A node is up to date once it has restarted from the new file, whoever has restarted it."""
    if group.told is not None and "file" in group.told.unsure:
        group.outdated_pids.clear()
    for host in observed.nodes.keys() & group.outdated:
        pid = observed.nodes[host].pid
        if group.outdated_pids.setdefault(host, pid) != pid:
            group.outdated.remove(host)
            del group.outdated_pids[host]


def source_type(group: Group) -> str:
    """The SourceType of a group's events."""
    return CLUSTER if group.alone else "serverless-cache" if group.serverless else "replication-group"


def _kind(group: Group) -> str:
    return source_type(group).replace("-", " ").capitalize()


def _needs_restart(name: str, wanted: AppliedConfig, settings: ManagerSettings) -> bool:
    """Only a pod that starts can tell whether its volume has room for the snapshots of the default `save`."""
    is_left_to_pods = settings.kubernetes is not None and name == "save" and name not in wanted.parameters
    return is_left_to_pods or not BY_ANY_NAME[name].runtime


def _apply_config(
    told: AppliedConfig | None, plan: ClusterPlan, wanted: AppliedConfig, settings: ManagerSettings
) -> ApplyConfig | None:
    """What differs from the record, and what the record is unsure of; None if there is nothing."""
    if told == wanted:
        return None
    told = told or AppliedConfig()
    names, users = changes(told.parameters, wanted.parameters), changes(told.users, wanted.users)
    for kind, _, name in (item.partition(" ") for item in told.unsure):
        if kind == "user":
            users[name] = wanted.users.get(name)
        elif kind == "parameter":
            names[name] = wanted.parameters.get(name)
    parameters = {
        name: _default(name) if value is None else value
        for name, value in sorted(names.items())
        if not _needs_restart(name, wanted, settings)
    }
    return ApplyConfig(plan, wanted, parameters, users)


def _default(name: str) -> str:
    parameter = BY_ANY_NAME[name]
    return parameter.kind.show(parameter.default)
