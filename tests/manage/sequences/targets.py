"""What the sequences run against: the decision core with a model of the nodes, or real groups."""

import copy
import os
import signal
import tempfile
import time
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import cache
from pathlib import Path

import botocore
import redis
from botocore.exceptions import ClientError

from client.ports import BUS_OFFSET
from deploy.local.access.password import own_config
from manage.backup import restore
from manage.groups import changes
from manage.settings import ManagerSettings
from manage.state import AppliedConfig, encode, load, save
from manage.steps import ApplyConfig, Erase, Scale, Start, StepOutcome
from manage.wire.faults import Fault
from node.acl.cluster_users import _fits_register
from node.config.config import Config, ConfigError, StartError
from node.config.config_text import parameter_line
from node.config.redis_conf import BY_ANY_NAME
from node.server import Node
from tests.manage.local import PATIENCE_S, running_manager
from tests.manage.served import at
from tests.manage.world import ELASTICACHE, Died, Driver, World, hosts_of
from tests.support.oracle import Ours
from tests.support.protocol import request
from tests.support.waiting import wait_until


@cache
def start_error(kind, parameters):
    lines = [kind, *(parameter_line(*each) for each in parameters if not each[0].startswith("debug-"))]
    try:
        Node(Config.load(None, piped="\n".join(lines)))
    except (ConfigError, StartError) as error:
        return str(error)
    return ""


@cache
def engine_with(users, is_lenient):
    node = Ours(*["accept-unneeded-auth=yes"] * is_lenient)
    for name, rules in users:
        node.users.set_user(name, ["reset", *rules.split()])
    return node


class Nodes(World):
    """Processes that take each item on its own, and refuse what real ones refuse.

    Attributes:
        files: the parameters that a process would start with, by group.
        restored: the snapshot files whose keys a client would find, by group.
        refused: a parameter that they always refuse, as an older version would.
        is_crowded: no scaling succeeds.
        held_bytes: the data of each node, by group.
        booted: the parameters that each process has started with, by its id.
    """

    def __init__(self):
        super().__init__()
        self.files, self.restored, self.refused, self.is_crowded = {}, {}, "", False
        self.held_bytes, self.booted = {}, {}

    def spawn(self, cluster, hosts):
        super().spawn(cluster, hosts)
        for pid in cluster.pids.values():
            self.booted.setdefault(pid, self.files[cluster.plan.directory.name])

    def error(self, plan, parameters):
        kind = (
            ""
            if plan.engine == "memcached"
            else f"{'replication-group' if plan.plain else 'cluster-enabled'} yes"
        )
        return start_error(kind, tuple(sorted(parameters.items())))

    def observe(self, plan):
        observed, cluster = super().observe(plan), self.clusters.get(plan.directory.name)
        held_bytes = self.held_bytes.get(plan.directory.name, 0)
        nodes = {host: replace(node, needed_bytes=held_bytes) for host, node in observed.nodes.items()}
        observed = replace(observed, nodes=nodes)
        if observed.running and plan.engine != "memcached":
            needed = int(cluster.config.parameters.get("min-replicas-to-write", 0))
            if needed > cluster.plan.replicas:
                return replace(observed, troubles=(*observed.troubles, "a primary refuses writes"))
        return observed

    def perform(self, step, *, half=False):
        if isinstance(step, Start | ApplyConfig):
            self.files[step.plan.directory.name] = step.config.parameters
        if isinstance(step, ApplyConfig):
            return self._apply(step)
        if isinstance(step, Erase):
            self.held_bytes.pop(step.plan.directory.name, None)
        if isinstance(step, Start):
            self.restored[step.plan.directory.name] = step.restore
            ports = [*step.plan.endpoints.ports()] if step.plan.endpoints else []
            if step.plan.router_port + BUS_OFFSET in ports:
                return StepOutcome("address in use", final=True)
            if error := self.error(step.plan, step.config.parameters):
                return StepOutcome(error, final=True)
        if isinstance(step, Scale) and (
            self.is_crowded or "some are missing" in self.observe(step.plan).troubles
        ):
            return StepOutcome("a node does not answer")
        return super().perform(step, half=half)

    def _apply(self, step):
        cluster, failed = self.clusters[step.plan.directory.name], {}
        users, parameters = dict(cluster.config.users), cluster.config.parameters | step.parameters
        for name, rules in step.users.items():
            if rules is not None and not _fits_register(name):
                failed[f"user {name}"] = "the name is too long"
            else:
                users[name] = rules
        why = self.error(step.plan, parameters)
        for name in step.parameters:
            if why or (name == self.refused and name in step.config.parameters):
                parameters[name] = cluster.config.parameters.get(name)
                failed[f"parameter {name}"] = why or f"unknown option {name}"
        cluster.config = AppliedConfig(
            *({name: each for name, each in kind.items() if each is not None} for kind in (parameters, users))
        )
        if not failed:
            return StepOutcome()
        return StepOutcome(str(failed), applied=tuple(each for each in step.items if each not in failed))

    def heal(self):
        """The launchers start the processes that have ended, if their files allow it."""
        self.refused, self.is_crowded = "", False
        for name, cluster in self.clusters.items():
            if cluster.launched and not self.error(cluster.plan, self.files[name]):
                self.spawn(cluster, list(hosts_of(cluster.plan)))


class Core:
    """The decision core. A real engine judges the logins."""

    def __init__(self):
        self.driver = Driver(Nodes(), ManagerSettings(Path("/nowhere"), "secret"))

    def close(self):
        self.driver.samples.close()

    def fork(self):
        made = copy.copy(self)
        made.driver = Driver(copy.deepcopy(self.driver.world), self.driver.settings, disk=self.driver.disk)
        made.driver.now_s, made.driver.reconciler.observed = (
            self.driver.now_s,
            {**self.driver.reconciler.observed},
        )
        return made

    def call(self, operation, **arguments):
        known = self.driver.reconciler
        try:
            result = self.driver.call(operation, **arguments)
        except Fault:  # a manager takes back only the state
            known.state, self.driver.reconciler = self.driver.reconciler.state, known
            raise
        return result and ELASTICACHE.page(operation, arguments, result)

    def values(self, parameter_group):
        found = self.driver.call(
            "DescribeCacheParameters", CacheParameterGroupName=parameter_group, Source="user"
        )
        return {each["ParameterName"]: each["ParameterValue"] for each in found["Parameters"]}

    def rest(self, _is_resting):
        reconciler = self.driver.reconciler
        for _ in range(16):  # long enough for the event about an unhealthy group
            if not self.driver.step() and all(each.healthy for each in reconciler.observed.values()):
                break
        for name, snapshot in reconciler.state.snapshots.items():
            if snapshot.copy_of and snapshot.status == "creating":
                reconciler.state.snapshots[name].status = "available"
        self.driver.disk = encode(reconciler.state)

    def restart(self, rng):
        """The manager dies at one of the next boundaries of its steps."""
        driver = self.driver
        driver._dies_at = driver.boundaries + rng.randint(1, 6)
        with suppress(Died):
            driver.step()
        driver._dies_at, driver.reconciler = -1, driver._born()
        for name, cluster in driver.world.clusters.items():  # a manager observes before it serves
            driver.reconciler.observed[name] = driver.world.observe(cluster.plan)

    def harm(self, rng, parameters):
        world = self.driver.world
        if rng.random() < 0.35:
            world.is_crowded = True
        elif rng.random() < 0.5:
            world.refused = rng.choice(parameters)
        elif pids := [each.pids for each in world.clusters.values() if len(each.pids) > 1]:
            rng.choice(pids).popitem()

    def heal(self):
        self.driver.world.heal()

    def fill(self, group, part):
        self.driver.world.held_bytes[group["Id"]] = int(part * int(self.parameter(group, "maxmemory")))

    def evict(self, group):
        """Whether the nodes had to."""
        held = self.driver.world.held_bytes
        if is_over := held.get(group["Id"], 0) > int(self.parameter(group, "maxmemory")):
            self.fill(group, 1)
        return is_over

    def is_outdated(self, group):
        """Whether a node runs with other startup parameters than its file has."""
        world = self.driver.world
        pids, file = world.clusters[group["Id"]].pids.values(), world.files[group["Id"]]
        return any(not BY_ANY_NAME[name].runtime for pid in pids for name in changes(world.booted[pid], file))

    def reboot(self):
        """The machine restarts, and the manager with it."""
        for cluster in self.driver.world.clusters.values():
            cluster.pids, cluster.launched = {}, False
        self.driver.reconciler = self.driver._born()

    def restore(self):
        """The manager's backup goes into an empty directory, on a machine without the groups."""
        with tempfile.TemporaryDirectory() as name:
            old, new = Path(name, "old"), Path(name, "new")
            for each in (
                old,
                new,
                *(
                    old / "snapshots" / each.folder
                    for each in self.driver.reconciler.state.snapshots.values()
                ),
            ):
                each.mkdir(parents=True)
            save(old, self.driver.disk)
            restore(old, ManagerSettings(new, "secret"))
            state, now_s = load(new), self.driver.now_s
            state.events = [replace(each, at_s=min(each.at_s, now_s)) for each in state.events]
        self.close()
        self.driver = Driver(Nodes(), self.driver.settings, disk=encode(state))
        self.driver.now_s = now_s

    def reads(self, group, user, password):
        config = self.driver.world.clusters[group["Id"]].config
        is_lenient = config.parameters.get("accept-unneeded-auth") == "yes"
        node = engine_with(tuple(sorted(config.users.items())), is_lenient)
        login = request([b"AUTH", user.encode(), password.encode()]) if password else b""
        return node.connect().feed(login + request([b"GET", b"k"])) == b"+OK\r\n" * bool(login) + b"$-1\r\n"

    def shards(self, group):
        return self.driver.world.clusters[group["Id"]].plan.shards

    def parameter(self, group, name):
        world, parameter = self.driver.world, BY_ANY_NAME[name]
        values = (
            world.clusters[group["Id"]].config.parameters if parameter.runtime else world.files[group["Id"]]
        )
        return values.get(name, parameter.kind.show(parameter.default))


class Real:
    """`grapevine manage` and its groups, through boto3 and redis-py."""

    def __init__(self):
        self._ends = ExitStack()
        directory = Path(self._ends.enter_context(tempfile.TemporaryDirectory()))
        self.manager = self._ends.enter_context(running_manager(directory / "managed"))
        self._client, self.close = self.manager.client(), self._ends.close

    def call(self, operation, **arguments):
        try:
            return getattr(self._client, botocore.xform_name(operation))(**arguments)
        except ClientError as error:
            code, message = (error.response["Error"][each] for each in ("Code", "Message"))
            assert code != "InternalFailure", self.manager.log()[-2000:]
            shape = ELASTICACHE.model.shape_for_error_code(code)
            raise Fault(shape.name if shape else code, message) from None

    def values(self, parameter_group):
        found = self.call("DescribeCacheParameters", CacheParameterGroupName=parameter_group, Source="user")
        return {each["ParameterName"]: each["ParameterValue"] for each in found["Parameters"]}

    def rest(self, is_resting):
        def poll():
            time.sleep(0.2)
            return is_resting()

        wait_until(poll, "the groups to rest", within_s=2 * PATIENCE_S, describe=self.manager.log)

    def restart(self, _rng):
        self.manager.end(signal.SIGKILL)
        self.manager.start()

    def heal(self):
        """The launchers do that."""

    def connect(self, group, endpoint=None, **login):
        tls = {"ssl": True, "ssl_ca_certs": str(self.manager.directory / "tls/ca.crt")}
        is_required = group["TransitEncryptionMode"] == "required"
        return closing(at(endpoint or group["Endpoints"][0], **login, **(tls if is_required else {})))

    def _as_manager(self, group, endpoint, *words):
        secret = (self.manager.directory / "secrets" / group["Id"]).read_text()
        with self.connect(group, endpoint, username="grapevine", password=secret) as client:
            return client.execute_command(*words)

    def kill(self, rng, group):
        """Until another process answers in its place. The manager may never notice."""
        endpoint = rng.choice(group["Endpoints"])
        pid = self._as_manager(group, endpoint, "INFO")["process_id"]
        os.kill(pid, signal.SIGKILL)

        def is_replaced():
            with suppress(redis.RedisError):
                return self._as_manager(group, endpoint, "INFO")["process_id"] != pid
            return False

        self.rest(is_replaced)

    def reads(self, group, user, password):
        with self.connect(
            group, **({"username": user, "password": password} if password else {}), protocol=2
        ) as client:
            try:
                client.get("k")
            except redis.AuthenticationError, redis.exceptions.NoPermissionError:
                return False
            except redis.exceptions.MovedError:  # that comes after the permissions
                pass
        return True

    def parameter(self, group, name):
        if not BY_ANY_NAME[name].runtime:
            return Config.load(own_config(self.manager.directory / "groups" / group["Id"])).show(name)
        replies = [self._as_manager(group, each, "CONFIG", "GET", name) for each in group["Endpoints"]]
        (value,) = {each[name.encode()] if isinstance(each, dict) else each[1] for each in replies}
        return value.decode()
