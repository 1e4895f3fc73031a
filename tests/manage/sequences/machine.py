"""Random sequences of API calls, and the promises that must hold after each.

The oracle knows only the requests that were accepted, the answers of Describe calls, and what a client sees.
"""

import copy
import json
import os
import random
from collections import Counter
from contextlib import closing, suppress

from hypothesis import HealthCheck, note, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    precondition,
    rule,
    run_state_machine_as_test,
)

from manage.catalogue import CATALOGUE, GIB
from manage.operations.fields import WITHOUT_EFFECT, reason_for
from manage.operations.serverless import NODE_TYPE
from manage.parameters import AWS_DEFAULTS, OFFERED
from manage.wire.faults import Fault
from node.config.redis_conf import BY_ANY_NAME
from tests.manage.sequences.calls import NAMES, PASSWORDS, READS, VALUES, ZONES, Calls
from tests.manage.sequences.targets import Core, Real
from tests.manage.world import ELASTICACHE

SEEDS = st.integers(0, 1 << 32).map(random.Random)
TYPE = {"CacheNodeType": "cache.t4g.micro"}
OWN = {"CacheParameterGroupName": "own"}
LISTS = (
    "ReplicationGroups", "CacheClusters", "ServerlessCaches", "Users", "UserGroups", "Snapshots",
    "ServerlessCacheSnapshots", "CacheParameterGroups", "CacheSubnetGroups", "CacheSecurityGroups",
    "GlobalReplicationGroups",
)  # fmt: skip
# Fields that Describe shows under their own name.
ECHOED = {
    "CacheNodeType", "Engine", "SnapshotWindow", "SnapshotRetentionLimit", "PreferredMaintenanceWindow",
    "AutoMinorVersionUpgrade", "NumCacheNodes", "DailySnapshotTime", "CacheUsageLimits", "Description",
}  # fmt: skip
# These may rightly change nothing, whatever their value. Each line has the reason, or the oracle that judges.
MAY_BE_IDLE = (
    *("ToRemove", "RemoveUserGroup", "RemoveUserGroups", "ResetAllParameters"),  # it may be absent already
    *("ParameterNameValues", "AuthToken", "AuthTokenUpdateStrategy", "Passwords"),  # the groups' nodes
    *("NoPasswordRequired", "AuthenticationMode", "UserIdsToAdd", "UserGroupIdsToAdd"),  # the logins
    "GlobalReplicationGroup.CacheParameterGroupName",  # Describe shows an alias; the members' nodes
    "Tags",  # they are listed by ARN (test_operations.py)
    *("NotificationTopicStatus", "FinalSnapshotName", "NodeGroupsToRetain"),  # only with a topic, or a change
    *("CustomerNodeEndpointList", "ClearTargetCacheData", "AutoCutover", "Force"),  # there is no real source
)
accepted = Counter()
"""How often each operation was accepted, in this process."""


class ApiSequences(RuleBasedStateMachine):
    """Attributes:
    users: the passwords of each user id; None: any.
    tokens: by group, the valid ones in their order. '' stands for clients without a password.
    """

    make_target, operations, parameters = Core, NAMES, tuple(OFFERED)

    def __init__(self):
        super().__init__()
        self.target, self.users, self.tokens = self.make_target(), {"default": None}, {}
        self.is_harmed, self.since, self.known = False, {}, {}

    def teardown(self):
        self.target.close()

    # --- looking

    def listed(self, kind, target=None, **options):
        options |= {"ShowCacheNodeInfo": True} if kind == "CacheClusters" else {}
        return (target or self.target).call(f"Describe{kind}", **options)[kind]

    def groups(self):
        """Replication groups, cache clusters and serverless caches in one form, by id."""
        found = {each["ReplicationGroupId"]: each for each in self.listed("ReplicationGroups")}
        for each in self.listed("CacheClusters"):
            name = each.get("ReplicationGroupId") or each["CacheClusterId"]
            group = found[name] = {"Status": each["CacheClusterStatus"], **each, **found.get(name, {})}
            nodes = {
                f"{each['CacheClusterId']}/{node['CacheNodeId']}": node["Endpoint"]
                for node in each["CacheNodes"]
            }
            group["Nodes"] = group.get("Nodes", {}) | nodes
            group["Endpoints"] = list(group["Nodes"].values())
        for each in self.listed("ServerlessCaches"):
            teams = [each["UserGroupId"]] if each.get("UserGroupId") else []
            found[each["ServerlessCacheName"]] = each | {"UserGroupIds": teams}
        usual = {"UserGroupIds": [], "TransitEncryptionMode": None, "Nodes": {}}
        self.known = {name: usual | each | {"Id": name} for name, each in found.items()}
        return self.known

    def events(self, group_id):
        """Its events since it was last seen available."""
        kinds = ("replication-group", "cache-cluster", "serverless-cache")
        found, marker = [], {}
        for kind in kinds:
            while True:
                page = self.target.call(
                    "DescribeEvents", SourceIdentifier=group_id, SourceType=kind, **marker
                )
                found += page["Events"]
                if not (marker := {"Marker": page["Marker"]} if page.get("Marker") else {}):
                    break
        return [each["Message"] for each in sorted(found, key=lambda each: each["Date"])]

    def has_reason(self, group_id):
        news = self.events(group_id)[self.since.get(group_id, 0) :]
        return any(word in each for each in news for word in ("not ", "Migration started"))

    def is_resting(self):
        groups = self.groups().items()
        return all(each["Status"] == "available" or self.has_reason(name) for name, each in groups)

    # --- the promises

    def check(self):
        self.target.rest(self.is_resting)
        groups = self.groups()
        self.tokens = {name: each for name, each in self.tokens.items() if name in groups}
        for name, group in groups.items():
            assert group["Status"] != "create-failed", f"accepted and not done: {self.events(name)}"
            if group["Status"] == "available":
                self.check_nodes(group)
                self.since[name] = len(self.events(name))
                self.check_parameters(group)
            else:
                assert self.has_reason(name), f"{name} is {group['Status']}, and no event says why"
            is_up = group["Status"] == "available" or (
                group["Status"] == "modifying" and self.make_target is Core
            )
            if is_up and group["Engine"] != "memcached":
                self.check_logins(group)

    def pending_reboots(self):
        """The ids of the groups that ask for one."""
        return {
            each.get("ReplicationGroupId") or each["CacheClusterId"]
            for each in self.listed("CacheClusters")
            if each["CacheParameterGroup"]["ParameterApplyStatus"] == "pending-reboot"
        }

    def check_nodes(self, group):
        if group.get("MultiAZ") == "enabled":
            assert len(group["Nodes"]) > len(group["NodeGroups"]), "Multi-AZ without a replica"
        if self.make_target is not Core:
            return
        if self.target.evict(group):
            news = self.events(group["Id"])[self.since.get(group["Id"], 0) :]
            assert "does not fit" in str(news), "it evicts without a word"
        if group["Nodes"] and self.target.is_outdated(group):
            assert group["Id"] in self.pending_reboots()

    def counting_users(self):
        """For each group, the UserId behind each UserName; and the members of its user groups."""
        teams = {each["UserGroupId"]: each["UserIds"] for each in self.listed("UserGroups")}
        names = {each["UserId"]: each["UserName"] for each in self.listed("Users")}
        ids = {
            name: [each for team in group["UserGroupIds"] for each in teams[team]]
            for name, group in self.known.items()
        }
        return {name: {names[each]: each for each in ids[name]} for name in ids}, ids

    def check_intent(self, fields, answer, counted):
        """What the caller meant has happened, and nobody else has lost a login. `counted`: before it."""
        for each in self.listed("Users") if "UserIdsToRemove" in fields else ():
            if each["UserId"] in set(answer["UserIds"]) - set(fields.get("UserIdsToAdd", ())):
                assert each["UserName"] not in fields["UserIdsToRemove"], "a removed user stays"
        if fields.get("NoPasswordRequired") is False:
            assert answer["Authentication"]["Type"] != "no-password"
        if zones := fields.get("PreferredCacheClusterAZs"):
            members = answer["ReplicationGroup"]["NodeGroups"][0]["NodeGroupMembers"]
            assert [each["PreferredAvailabilityZone"] for each in members][: len(zones)] == zones[
                : len(members)
            ]
        counting, members = self.counting_users()
        is_on = {each["UserId"]: each["AccessString"].startswith("on") for each in self.listed("Users")}
        for group in counted.keys() & counting.keys():
            for name, user in counted[group].items():
                if user in members[group] and self.users[user] and is_on[user]:
                    assert is_on[counting[group][name]], f"{user} is switched off"
                    valid = self.users[counting[group][name]] or PASSWORDS
                    assert set(valid) & set(self.users[user]), f"{user} is locked out"

    def check_parameters(self, group):
        if "ServerlessCacheName" in group:
            limit_gb = (group.get("CacheUsageLimits") or {}).get("DataStorage", {}).get("Maximum", 50)
            shards = self.target.shards(group)
            room_bytes = min(limit_gb * GIB, shards * CATALOGUE.memory_bytes(NODE_TYPE))
            assert 0 <= room_bytes - shards * int(self.target.parameter(group, "maxmemory")) < shards
        assert group.get("Durability") != "sync" or len(group["Nodes"]) > len(group["NodeGroups"])
        if "CacheParameterGroup" not in group or group["Engine"] == "memcached":
            return
        values = self.target.values(group["CacheParameterGroup"]["CacheParameterGroupName"])
        usable = 100 - int(values.get("reserved-memory-percent", 0))
        memory_bytes = max(1, CATALOGUE.memory_bytes(group["CacheNodeType"]) * usable // 100)
        assert self.target.parameter(group, "maxmemory") == str(memory_bytes)
        durable = {"async": ["appendonly"], "sync": ["appendonly", "write-durability"]}
        others = {"cluster-enabled", "client-output-buffer-limit", *durable.get(group.get("Durability"), ())}
        for name in {*self.calls.parameters, *values} & BY_ANY_NAME.keys() - others:
            kind, default = BY_ANY_NAME[name].kind, BY_ANY_NAME[name].default
            wanted = kind.parse(values[name], default) if name in values else AWS_DEFAULTS.get(name, default)
            assert self.target.parameter(group, name) == kind.show(wanted), f"{name} is not as described"

    def check_logins(self, group):
        teams = {each["UserGroupId"]: each["UserIds"] for each in self.listed("UserGroups")}
        users = {each["UserId"]: each for each in self.listed("Users")}
        allowed = set()
        members = [users[each] for team in group["UserGroupIds"] for each in teams[team]]
        counting = list({user["UserName"]: user for user in members}.values())  # the last of each name
        for hidden in (user["UserId"] for user in members if user not in counting):
            assert f"the user {hidden} has no effect" in str(self.events(group["Id"]))
        for user in counting:
            if READS.get(user["AccessString"], user["UserId"] == "default"):
                passwords = self.users[user["UserId"]]
                anybody = [*PASSWORDS, *[""] * (user["UserName"] == "default")]
                allowed |= {(user["UserName"], each) for each in passwords or anybody}
        if not group["UserGroupIds"]:
            tokens = self.tokens[group["Id"]]
            assert group.get("AuthTokenEnabled", False) == any(tokens)
            allowed = {("default", each) for each in (("", *PASSWORDS) if "" in tokens else tokens)}
        tried = {
            ("default", ""),
            *allowed,
            *((name, each) for name in ("default", "app") for each in PASSWORDS),
        }
        assert {each for each in tried if self.target.reads(group, *each)} == allowed, "wrong logins"

    def note_access(self, operation, fields, group, before):
        """Follows the passwords and tokens as the manual describes them."""
        mode = fields.get("AuthenticationMode", {})
        if operation in ("CreateUser", "ModifyUser"):
            if passwords := mode.get("Passwords") or fields.get("Passwords"):
                self.users[fields["UserId"]] = passwords
            elif fields.get("NoPasswordRequired") or mode.get("Type") == "no-password-required":
                self.users[fields["UserId"]] = None
        if group is None:
            return
        name, token, strategy = group["Id"], fields.get("AuthToken"), fields.get("AuthTokenUpdateStrategy")
        tokens = self.tokens.get(name, [""]) if before else [token or ""]
        if not before and "GlobalReplicationGroupId" in fields and not token:
            tokens = self.tokens[next(iter(self.tokens))]
        if before and token and before["UserGroupIds"]:  # only the built-in user gave strangers everything
            teams = {each["UserGroupId"]: each["UserIds"] for each in self.listed("UserGroups")}
            names = {each["UserId"]: each["UserName"] for each in self.listed("Users")}
            by_name = {names[each]: each for team in before["UserGroupIds"] for each in teams[team]}
            tokens = [""] * (by_name.get("default") == "default")
        if token:
            tokens = [*(each for each in tokens if each != token), token][-2:]
        self.tokens[name] = {"DELETE": [""], "SET": tokens[-1:]}.get(strategy, tokens)
        assert strategy != "SET" or self.tokens[name] != [""], "SET has left the group open"
        for team in fields.get("UserGroupIdsToAdd", ()):
            assert team in group["UserGroupIds"], "a user group that was added is missing"

    def check_echo(self, operation, fields, group):
        if (
            group is not None
            and group["Status"] == "available"
            and operation.startswith(("Create", "Modify"))
        ):
            for name in ECHOED & fields.keys() & group.keys():
                assert group[name] == (fields[name] or group[name]), f"{name} is not as it was given"
        if operation == "ModifyCacheParameterGroup":
            values = self.target.values(fields["CacheParameterGroupName"])
            last = {each["ParameterName"]: each for each in fields["ParameterNameValues"]}
            for each in fields["ParameterNameValues"]:
                if each["ParameterName"] == "namespace" or each is last[each["ParameterName"]]:
                    assert each["ParameterValue"] in values[each["ParameterName"]], f"{each} is lost"
        for name in {"ServerlessCacheSnapshotName", "TargetServerlessCacheSnapshotName"} & fields.keys():
            if operation.startswith(("Create", "Copy")) and "Snapshot" in operation:
                shown = [
                    each["ServerlessCacheSnapshotName"] for each in self.listed("ServerlessCacheSnapshots")
                ]
                assert fields[name].lower() in shown, "the model stores this name in lowercase"

    def check_effect(self, rng, operation, fields):
        """A request without one of its fields, with it, and with another value cannot all end alike."""
        required = ELASTICACHE.operation(operation).input_shape.required_members
        names = [
            name
            for name in fields
            if name not in required
            and not f"{operation}.{name}".endswith(MAY_BE_IDLE)
            and not isinstance(fields[name], list | dict)
            and not reason_for(f"{operation}.{name}", WITHOUT_EFFECT)
        ]  # fmt: skip
        if not names or self.is_harmed or operation.startswith(("Describe", "List")):
            return
        name = rng.choice(names)
        other = self.calls.other_value(rng, operation, name)
        if other == fields[name]:
            return
        ends = set()
        for variant in (
            fields,
            fields | {name: other},
            {each: fields[each] for each in fields if each != name},
        ):
            fork = self.target.fork()
            try:
                fork.call(operation, **variant)
                fork.rest(None)
                seen = [fork.driver.world.restored, *(self.listed(kind, fork) for kind in LISTS)]
                ends.add(json.dumps(seen, default=str))
            except Fault:
                return
            finally:
                fork.close()
        assert len(ends) > 1, f"{operation}.{name} is accepted and changes nothing: {fields}"

    def check_refusal(self, operation, fields, fault):
        known = [each.name for each in ELASTICACHE.operation(operation).error_shapes]
        own = fault.name.replace("Snapshot", "ServerlessCacheSnapshot")
        assert fault.name in known or own not in known, f"{operation} calls this error {own}"
        assert not any(f"{each} is" in fault.message for each in ("MaxResults", "MaxRecords")), fields

    # --- the steps

    def attempt(self, operation, **fields):
        """Returns whether the call was accepted."""
        note(f"{operation} {fields}")
        keys = ("ReplicationGroupId", "ServerlessCacheName", "CacheClusterId")
        name = next((fields[each] for each in keys if each in fields), None)
        before, (counted, _) = self.known.get(name), self.counting_users()
        try:
            ELASTICACHE.check(operation, fields)
            answer = self.target.call(operation, **copy.deepcopy(fields))
        except Fault as fault:
            note(f"    refused: {fault.message}")
            self.check_refusal(operation, fields, fault)
            return False
        accepted[operation] += 1
        self.note_access(operation, fields, self.groups().get(name), before)
        self.check_intent(fields, answer, counted)
        return True

    def do(self, operation, **fields):
        assert self.attempt(operation, **fields), f"{operation} is refused"

    @initialize(rng=SEEDS)
    def furnish(self, rng):
        """Most calls need something to work on."""
        self.calls = Calls(rng, self.operations, self.parameters)
        self.do("CreateCacheParameterGroup", **OWN, CacheParameterGroupFamily="redis7", Description="")
        for user, name in (("ann", "default"), ("bob", "app")):
            login = rng.choice(({"NoPasswordRequired": True}, {"Passwords": [PASSWORDS[0]]}))
            rules = rng.choice(list(READS)[:2])
            self.do("CreateUser", UserId=user, UserName=name, Engine="redis", AccessString=rules, **login)
        self.do("CreateUserGroup", UserGroupId="red", Engine="redis", UserIds=["ann", "bob"])
        if rng.random() < 0.5:
            rules = rng.choice(list(READS))
            twin = {"UserName": "app", "AccessString": rules, "Passwords": [rng.choice(PASSWORDS)]}
            self.do("CreateUser", UserId="eve", Engine="redis", **twin)
            self.do("CreateUserGroup", UserGroupId="blue", Engine="redis", UserIds=["ann", "eve"])
        place = rng.choice(({"MultiAZEnabled": True}, {"PreferredCacheClusterAZs": rng.choices(ZONES, k=3)}))
        access = rng.choice(({}, {"UserGroupIds": ["red"]}, {"AuthToken": PASSWORDS[0]}))
        self.do(
            "CreateReplicationGroup", ReplicationGroupId="one", ReplicationGroupDescription="",
            CacheNodeType=rng.choice(VALUES["CacheNodeType"]), **access, **place,
            NumCacheClusters=rng.choice((2, 2, 3)) if self.make_target is Core else 2,
            TransitEncryptionEnabled=bool(access) or rng.random() < 0.5, **OWN,
        )  # fmt: skip
        if self.make_target is Core and any("Serverless" in each for each in self.calls.names):
            sizes = rng.choice(({"Maximum": 1}, {"Maximum": 7}, {"Maximum": 50}, {}))
            limits = {"DataStorage": {**sizes, "Unit": "GB"}}
            self.do(
                "CreateServerlessCache", ServerlessCacheName="easy", Engine="valkey", CacheUsageLimits=limits
            )
        if (
            self.make_target is Core
            and any("Shard" in each for each in self.calls.names)
            and rng.random() < 0.5
        ):
            self.do(
                "CreateReplicationGroup", ReplicationGroupId="two", ReplicationGroupDescription="", **TYPE,
                NumNodeGroups=2, ReplicasPerNodeGroup=1, CacheParameterGroupName="default.redis7.cluster.on",
            )  # fmt: skip
        if self.make_target is Core and any("CacheCluster" in each for each in self.calls.names):
            self.do("CreateCacheCluster", CacheClusterId="mem", Engine="memcached", NumCacheNodes=3, **TYPE)
        self.check()

    @rule(rng=SEEDS)
    def calls_with_restarts(self, rng):
        for _ in range(4):
            operation = rng.choice(self.calls.names)
            for _ in range(5):  # most requests are refused
                fields = self.calls.draw(rng, operation)
                if self.make_target is Core:
                    with suppress(Fault):
                        ELASTICACHE.check(operation, fields)
                        self.check_effect(rng, operation, fields)
                if self.attempt(operation, **fields):
                    break
            else:
                continue
            if rng.random() < 0.25:
                note("the manager is killed")
                self.target.restart(rng)
                if rng.random() < 0.5:  # the next call meets a change that is half done
                    continue
            self.check()
            name = fields.get("ReplicationGroupId") or fields.get("ServerlessCacheName")
            if "Snapshot" not in operation or "Serverless" in operation:
                self.check_echo(operation, fields, self.groups().get(name or fields.get("CacheClusterId")))
        self.check()

    @precondition(lambda self: self.make_target is Core)
    @rule(rng=SEEDS)
    def harm(self, rng):
        self.is_harmed = True
        self.target.harm(rng, self.calls.parameters)

    @rule(rng=SEEDS)
    def take_back(self, rng):
        """The opposite of any change of parameters is accepted while it does harm, and mends the group."""
        self.target.rest(self.is_resting)
        stuck = [each for each in self.groups().values() if each["Status"] == "modifying"]
        for group in stuck:
            if "Migration started" in self.events(group["Id"]):
                self.attempt("CompleteMigration", ReplicationGroupId=group["Id"], Force=True)
            if group["Engine"] == "memcached" and self.target.driver.world.is_crowded:
                self.do(
                    "ModifyCacheCluster", CacheClusterId=group["Id"], NumCacheNodes=self.target.shards(group)
                )
        used = {
            each["Id"]: each.get("CacheParameterGroup", {}).get("CacheParameterGroupName") for each in stuck
        }
        if (
            used == {"one": "own"}
            and rng.random() < 0.5
            and not self.is_harmed
            and not stuck[0]["ClusterEnabled"]
        ):
            self.attempt(
                "ModifyReplicationGroup", ReplicationGroupId="one", CacheParameterGroupName="default.redis7"
            )
        with suppress(Fault):
            names = [
                {"ParameterName": each} for each in self.target.values("own") if each != "cluster-enabled"
            ]
            if names:
                self.do("ResetCacheParameterGroup", **OWN, ParameterNameValues=names)
        self.target.rest(self.is_resting)
        self.target.heal()
        self.is_harmed = False
        self.target.rest(lambda: all(each["Status"] == "available" for each in self.groups().values()))
        assert {each["Status"] for each in self.groups().values()} <= {"available"}, "it does not come back"
        self.check()

    @precondition(lambda self: self.make_target is Core)
    @rule(rng=SEEDS)
    def clients_write(self, rng):
        for group in self.groups().values():
            if group["Status"] == "available" and group["Nodes"]:
                self.target.fill(group, rng.choice((0.1, 0.6, 1)))
        self.check()

    def is_calm(self):
        return (
            self.make_target is Core
            and not self.is_harmed
            and all(each["Status"] == "available" for each in self.known.values())
        )

    @precondition(is_calm)
    @rule(databases=st.sampled_from(["16", "32"]))
    def reboot_the_machine(self, databases):
        values = [{"ParameterName": "databases", "ParameterValue": databases}]
        self.attempt("ModifyCacheParameterGroup", **OWN, ParameterNameValues=values)
        self.check()
        self.target.reboot()
        self.check()
        assert not self.pending_reboots()

    @precondition(is_calm)
    @rule()
    def restore_by_name_alone(self):
        """The copy takes the clients of the original."""
        for group in self.listed("ReplicationGroups"):
            with closing(self.target.fork()) as fork:
                fork.call(
                    "CreateSnapshot", ReplicationGroupId=group["ReplicationGroupId"], SnapshotName="whole"
                )
                fork.rest(None)
                named = {
                    "ReplicationGroupId": "copy",
                    "ReplicationGroupDescription": "",
                    "SnapshotName": "whole",
                }
                made = fork.call("CreateReplicationGroup", **named)["ReplicationGroup"]
            assert made["ClusterMode"] == group["ClusterMode"]
            assert len(made["NodeGroups"]) == len(group["NodeGroups"])

    @precondition(is_calm)
    @rule()
    def restore_the_manager(self):
        before = self.groups()
        self.target.restore()
        self.check()
        for name, group in self.groups().items():
            moved = [
                node
                for node in before[name]["Nodes"]
                if group["Nodes"].get(node) != before[name]["Nodes"][node]
            ]
            assert group["Nodes"].keys() == before[name]["Nodes"].keys(), "a node has lost its name"
            assert not moved or "other addresses" in str(self.events(name)), f"{moved} have moved"


class RealSequences(ApiSequences):
    """The same against real processes, with one group that stays small."""

    make_target = Real
    operations = tuple(
        name
        for name in NAMES
        if not any(word in name for word in ("Global", "Migration", "Serverless", "CacheCluster"))
        and name not in ("CreateReplicationGroup", "DeleteReplicationGroup")
    )

    @rule(rng=SEEDS)
    def kill_a_node(self, rng):
        group = self.groups()["one"]
        if group["Status"] == "available" and len(group["Endpoints"]) > 1:
            self.target.kill(rng, group)
            self.target.rest(lambda: self.groups()["one"]["Status"] == "available")
            self.check()


def run(machine, examples, steps, **options):
    examples = int(os.environ.get("GRAPEVINE_EXAMPLES", examples))
    chosen = settings(
        max_examples=examples, stateful_step_count=steps, suppress_health_check=list(HealthCheck), **options
    )
    run_state_machine_as_test(machine, settings=chosen)
