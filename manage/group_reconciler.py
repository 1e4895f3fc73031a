"""Decides each group's next step and status. No I/O.

    request ──> ManagerState (on disk before the response)
                     │
    observe ──> next_step ──> StepExecutor ──> done ──> ManagerState

Steps in progress are not stored. Each step follows from the desired and the observed state and is idempotent,
so after a crash the manager repeats it or finds it complete.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import Final

from client.topology import Address
from deploy.local.plan import ClusterPlan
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
    Scaled,
    Start,
    Step,
    StepOutcome,
    Stop,
)
from manage.topics import publish
from node.config.redis_conf import BY_ANY_NAME
from node.version import GRAPEVINE_VERSION

log = logging.getLogger("grapevine.manage")

GROUP: Final = "replication-group"
CLUSTER: Final = "cache-cluster"
SERVERLESS: Final = "serverless-cache"
SUBJECT: Final = "ElastiCache Notification Message"  # of what goes to a group's topic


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
        self._apply_failed: set[str] = set()  # groups whose last change of users has failed
        # By group: the parameters of a failed ApplyConfig, which its file and some processes may have.
        # Only the last attempt counts, so that a parameter that a node always refuses can be reset.
        self._tried: dict[str, dict[str, str]] = {}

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
        # A revocation needs only a majority, so it waits neither for health nor for a step that keeps
        # failing. After a failure the other steps get a turn, because the majority may depend on them.
        if group.formed and group.told is not None and observed.nodes:
            users = _user_changes(group, wanted)
            if users and group.id not in self._apply_failed:
                with_tokens = [name for name in group.told.token_users if name in wanted.token_users]
                config = replace(group.told, users=wanted.users, token_users=with_tokens)
                return ApplyConfig(plan, config, {}, users, only_users=True)
            self._apply_failed.discard(group.id)
        if any(
            node.role == "primary" and node.slots
            for host, node in observed.nodes.items()
            if host in group.departing
        ):
            successors = [host for host, node in observed.nodes.items() if host not in group.departing]
            return (
                Promote(Address(successors[0], group.port)) if successors else None
            )  # a failover came in between
        if group.target is not None:  # a group is not healthy while it scales
            if group.told != wanted and self.cannot_scale_in(group):  # more memory may let it go on
                return _apply_config(group, plan, wanted, self._tried.get(group.id))
            return Scale(plan, *group.target, group.told or wanted, tuple(group.leaving))
        if group.tls_target is not None and group.formed:
            return Encrypt(plan, group.told or wanted, group.tls_target)
        # A former primary that returns must stop taking writes before it is healthy.
        if group.formed and observed.nodes and (step := next_follow_step(self.state, group, self.settings)):
            return step
        if not observed.healthy:
            return None
        if group.restarts and group.launcher_version != GRAPEVINE_VERSION:
            return Relaunch(plan)
        for restart in group.restarts:
            node = observed.process(restart.host)
            if node is not None and node.pid == restart.pid:
                return End(restart)
        for host in group.promotions:
            if host in observed.nodes and observed.nodes[host].role == "replica":
                return Promote(Address(host, group.port))
        if not self._has_config(group, wanted):
            return _apply_config(group, plan, wanted, self._tried.get(group.id))
        snapshot = self.unsaved(group)
        return Save(plan, snapshot.name, snapshot.folder, group.encrypts) if snapshot is not None else None

    def _has_config(self, group: Group, wanted: AppliedConfig) -> bool:
        is_clean = self._tried.get(group.id) in (None, wanted.parameters) and not group.unsure_users
        return is_clean and group.told == wanted

    def _ending(self, group: Group, plan: ClusterPlan, observed: ObservedGroup) -> Step | None:
        snapshot = self.unsaved(group)
        if snapshot is not None:
            if observed.healthy:
                return Save(plan, snapshot.name, snapshot.folder, group.encrypts)
            return (
                None
                if observed.launched
                else Start(plan, group.told or wanted_of(self.state, group), tls=group.tls)
            )
        if observed.running or observed.launched:
            return Stop(plan, discards=True)
        return Erase(plan)

    def cannot_scale_in(self, group: Group) -> bool:
        """Whether the group's last step has failed to remove node groups."""
        step = self.failed.get(group.id)
        return isinstance(step, Scale) and step.shards < group.shards and not group.deleting

    def unsaved(self, group: Group) -> Snapshot | None:
        """A snapshot of this group that is to be taken."""
        return next(
            (
                each
                for each in self.state.snapshots.values()
                if each.status == "creating" and each.group.id == group.id and not each.copy_of
            ),
            None,
        )

    # --- what came of it -----------------------------------------------------------------------------

    def done(self, group: Group, *, step: Step, outcome: StepOutcome, now_s: float) -> None:
        """Records the outcome of a step."""
        is_retry = self.failed.pop(group.id, None) is not None
        if outcome.error and not outcome.final:
            self.failed[group.id] = step
        match step:
            case Start() if outcome.error and not group.formed and outcome.final:
                group.failure = outcome.error
                text = f"{self._kind(group)} {group.id} could not be created: {outcome.error}"
                self.note(group, now_s, text, "CacheClusterProvisioningFailed")
            case Start() if not outcome.error:
                if not group.formed:
                    self._warn_if_open(group, step.config, now_s)
                # What a cluster has decided about its users overrides the configuration file.
                users = group.told.users if group.formed and group.told is not None else step.config.users
                group.told = replace(step.config, users=users)
                group.launcher_version = GRAPEVINE_VERSION
            case ApplyConfig() if not outcome.error:
                self._warn_if_open(group, step.config, now_s)
                self._note_outdated(group, step.config)
                if step.parameters:
                    text = f"Updated parameters {', '.join(step.parameters)}"
                    self.note(group, now_s, text, "CacheClusterParametersChanged")
                group.told, group.unsure_users = step.config, []
                if not step.only_users:
                    self._tried.pop(group.id, None)
            case ApplyConfig():
                group.unsure_users = sorted({*group.unsure_users, *step.users})
                if step.only_users:
                    self._apply_failed.add(group.id)
                else:
                    self._tried[group.id] = step.config.parameters
            case Encrypt() if not outcome.error:
                group.tls, group.offers_tls = step.mode == "required", step.mode == "preferred"
                group.tls_target = None
                self.note(group, now_s, f"TransitEncryptionMode is {step.mode or 'none'} now")
            case Scale() if outcome.scaled is not None:
                self._scaled(group, outcome.scaled, now_s)
            case Scale() if not is_retry:
                self.note(group, now_s, f"Scaling is not complete, and is tried again: {outcome.error}")
            case Save():
                self._saved(group, self.state.snapshots[step.name], outcome, now_s)
            case Erase() if not outcome.error:
                self._forget(group, now_s)
            case _ if isinstance(step, FollowStep):
                for text in on_follow_done(self.state, group, step, outcome):
                    self.note(group, now_s, text)
        self.settle(group)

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

    def _note_outdated(self, group: Group, config: AppliedConfig) -> None:
        """Marks nodes that need a restart for changed startup parameters."""
        before = group.told or config
        if any(not BY_ANY_NAME[name].runtime for name in changes(before.parameters, config.parameters)):
            members = members_of(group, plan_of(group, self.settings))
            group.outdated = [each.address.host for each in members]

    def _scaled(self, group: Group, scaled: Scaled, now_s: float) -> None:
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
        group.shards, group.replicas = scaled.shards, scaled.replicas
        group.ports, group.first_shards = list(scaled.ports), scaled.first_shards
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
            self._saved(snapshot.group, snapshot, outcome, now_s)

    def exported(self, name: str, error: str, now_s: float) -> None:
        """The export of a snapshot has ended; `error`: '' if it succeeded."""
        snapshot = self.state.snapshots[name]
        what = f"Export of snapshot {name} to {snapshot.export}-*.rdb"
        snapshot.export = ""
        if error:
            self.note(snapshot.group, now_s, f"{what} failed: {error}", "SnapshotFailed")
        else:
            self.note(snapshot.group, now_s, f"{what} succeeded", "SnapshotComplete")

    def _saved(self, group: Group, snapshot: Snapshot, outcome: StepOutcome, now_s: float) -> None:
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
                text = f"{self._kind(group)} {group.id} is not deleted, because its final snapshot failed"
                self.note(group, now_s, text)

    def _forget(self, group: Group, now_s: float) -> None:
        text = f"{self._kind(group)} {group.id} deleted"
        self.note(group, now_s, text, "DeleteCacheClusterComplete")
        del self.state.groups[group.id]
        self._tried.pop(group.id, None)
        for key in [key for key in self.state.scalable_targets if key.endswith(f"/{group.id}")]:
            del self.state.scalable_targets[key]
        self._forget_primaries(group)
        self.observed.pop(group.id, None)
        for member in members_of(group, plan_of(group, self.settings)):
            self.state.tags.pop(f"cluster:{member.id}", None)
        for kind in ("replicationgroup", "serverlesscache"):
            self.state.tags.pop(f"{kind}:{group.id}", None)

    def _forget_primaries(self, group: Group) -> None:
        self._primaries = {key: host for key, host in self._primaries.items() if key[0] != group.id}

    def on_observed(self, group: Group, *, observed: ObservedGroup, now_s: float) -> None:
        """Records the observed state of a group."""
        for text in on_link_observed(group, self.observed.get(group.id), observed):
            self.note(group, now_s, text)
        self.observed[group.id] = observed
        if observed.healthy and not group.formed and not group.deleting:
            group.formed = True
            for cluster_id in clusters_of(group, plan_of(group, self.settings)):
                self.note(
                    group, now_s, "Cache cluster created", "CacheClusterProvisioningComplete", cluster_id
                )
            if not group.alone:
                text = f"{self._kind(group)} {group.id} created"
                self.note(group, now_s, text, "CreateReplicationGroupComplete")
        if observed.healthy and group.ports and not group.alone:
            members = members_of(group, plan_of(group, self.settings))
            is_new = self.settings.kubernetes is not None and not group.numbers
            group.numbers = numbered(members, observed) if is_new else renumbered(group.numbers, observed)
        if group.formed and group.target is None:
            self._note_failovers(group, observed, now_s)
        if observed.healthy:
            self._end_restarts(group, observed, now_s)
        self.settle(group)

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
                if restart.host in group.outdated:
                    group.outdated.remove(restart.host)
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
            and self._has_config(group, wanted_of(self.state, group))
        )
        return "available" if settled else "modifying"

    def note(self, group: Group, now_s: float, message: str, event: str = "", cluster_id: str = "") -> None:
        """Records an event of a group, or of one of its cache clusters.

        `event`: its AWS name for the group's topic; '': do not publish.
        """
        kind = CLUSTER if group.alone or cluster_id else SERVERLESS if group.serverless else GROUP
        self.state.note(now_s, cluster_id or group.id, kind, message)
        if event and group.topic:
            publish(self.state, now_s, group.topic, SUBJECT, {f"ElastiCache:{event}": cluster_id or group.id})

    @staticmethod
    def _kind(group: Group) -> str:
        if group.serverless:
            return "Serverless cache"
        return "Cache cluster" if group.alone else "Replication group"


def _apply_config(
    group: Group, plan: ClusterPlan, wanted: AppliedConfig, tried: dict[str, str] | None
) -> ApplyConfig:
    told = (group.told or AppliedConfig()).parameters
    parameters = {
        name: _default(name) if value is None else value
        for before in (told, tried or told)
        for name, value in changes(before, wanted.parameters).items()
        if BY_ANY_NAME[name].runtime
    }
    return ApplyConfig(plan, wanted, parameters, _user_changes(group, wanted))


def _user_changes(group: Group, wanted: AppliedConfig) -> dict[str, str | None]:
    """The users to set, and with None those to delete."""
    told = group.told.users if group.told is not None else {}
    return changes(told, wanted.users) | {name: wanted.users.get(name) for name in group.unsure_users}


def _default(name: str) -> str:
    parameter = BY_ANY_NAME[name]
    return parameter.kind.show(parameter.default)
