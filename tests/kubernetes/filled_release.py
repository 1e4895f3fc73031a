"""A Helm release with well-filled shards, on which each operation runs under the application."""

from __future__ import annotations

import base64
import json
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from chaos.lifecycle.application.terms import Harm, Server
from deploy.helm.export import CHART
from tests.kubernetes.namespace import IMAGE, Namespace
from tests.kubernetes.tenant import Experience
from tests.support.waiting import wait_until

MEMORY = "resources.limits.memory=200Mi,memoryPercent=16,maxmemory="  # 32 MiB for keys
KEYS_PER_SHARD = 22_000  # about 70% of that
VALUES = (
    f"{MEMORY},replicasPerShard=1,image.pullPolicy=Never,persistence.storageClass=network,"
    "namespaces.queue.db=1,namespaces.queue.evict=false"
)
PASSWORD = "hush"
SECURED = f"auth.enabled=true,auth.password={PASSWORD},tls.enabled=true"
LOGIN = ("--password-file=/etc/grapevine/keys/password", "--cacert=/etc/grapevine/keys/ca.crt")
WAIT_MAX_S = 10  # for a busy machine. A cluster that depends on a pod's return takes longer
SETTLE_S = 120
COLUMNS = (
    "layout", "operation", "took, s", "jobs", "errors", "timeouts", "longest wait, s", "lost jobs",
    "doubled jobs", "lost keys",
)  # fmt: skip


@dataclass(frozen=True)
class Layout:
    """Attributes:
    zones: a letter for each machine.
    shards: 1 makes a replication group, unless `is_drop_in`.
    is_secured: with a password and TLS.
    """

    name: str
    zones: str
    shards: int
    is_secured: bool = False
    is_drop_in: bool = False

    @property
    def is_group(self) -> bool:
        return self.shards == 1 and not self.is_drop_in


class FilledRelease:
    """Attributes:
    rows: the operations so far, see COLUMNS.
    """

    def __init__(self, space: Namespace, layout: Layout, chart: Path = CHART, image: str = IMAGE) -> None:
        self.space, self.layout = space, layout
        self.rows: list[tuple[object, ...]] = []
        self._keys = str(KEYS_PER_SHARD * layout.shards)
        architecture = "replication" if layout.is_group else "cluster"
        values = [VALUES, f"architecture={architecture},shards={layout.shards}"]
        if layout.is_drop_in:
            values.append("dropIn=true,persistence.size=2Gi")
        space.install(*values, *([SECURED] if layout.is_secured else []), chart=chart, image=image)
        space.start_client()
        space.wait_ready()
        self._server = json.dumps(asdict(self._find_server()))
        self._tenant = space.copy_program(Path(__file__).with_name("tenant.py"))
        self.space.in_python_container("python", self._tenant, "fill", self._server, self._keys)
        for shard in self.status()["shards"]:
            assert 0.65 < shard["bytes"] / shard["bytes_max"] < 0.85, shard

    def _find_server(self) -> Server:
        host, port = ("grapevine-primary", 6379) if self.layout.is_group else ("grapevine-client", 6378)
        if self.layout.is_drop_in:
            port = 6379
        if not self.layout.is_secured:
            return Server(host, port, has_several_routers=True)
        ca = self.space.kubectl("get", "secret", "grapevine-tls", "-o", r"jsonpath={.data.ca\.crt}")
        self.space.in_python_container("tee", "/tmp/ca.crt", text=base64.b64decode(ca).decode())
        return Server(host, port, PASSWORD, "/tmp/ca.crt", has_several_routers=True)

    @contextmanager
    def operation(self, name: str, harm: Harm = Harm.NONE) -> Iterator[None]:
        """The application works during the block, and until the cluster is what the values say."""
        began_s = time.monotonic()
        words = (self._tenant, "work", self._server, self._keys, str(harm.value))
        with self.space.running_python(words, "working") as finish:
            yield
            self.settle()
            felt = Experience(**json.loads(finish()))
        counts = Counter(felt.counts)
        self.rows.append((
            self.layout.name, name, round(time.monotonic() - began_s), counts["jobs"], counts["errors"],
            counts["timeouts"], round(felt.longest_wait_s, 1), counts["lost"], counts["doubled"],
            felt.lost_keys,
        ))  # fmt: skip
        print(time.strftime("%T"), *self.rows[-1], felt.faults, sep=" | ", flush=True)
        assert (felt.faults, felt.lost_keys) == ("", 0), f"{name}: {felt}"
        assert harm or felt.longest_wait_s < WAIT_MAX_S, name

    def change(self, *steps: str) -> None:
        """Upgrades to each of these values in turn."""
        for values in steps:
            with self.operation(values):
                self.space.upgrade(values)

    def status(self) -> Any:
        """What `grapevine status --json` says in a pod, healthy or not."""
        login = " ".join(LOGIN) if self.layout.is_secured else ""
        # It has no report while the pod's own node loads a full sync.
        line = f"until grapevine status --json {login} | grep .; do sleep 1; done"
        return json.loads(self.space.kubectl("exec", "grapevine-0", "--", "sh", "-c", line))

    def pods(self) -> list[Any]:
        """The nodes and routers, as Kubernetes has them."""
        listed = self.space.kubectl("get", "pods", "-l", "app.kubernetes.io/name=grapevine", "-o", "json")
        return list(json.loads(listed)["items"])

    def wait_out(self, obstacle: Callable[[], str]) -> None:
        """Waits until `obstacle` returns ''."""

        def is_gone() -> bool:
            time.sleep(2)  # kubectl competes with the pods for the processor
            return not obstacle()

        wait_until(is_gone, within_s=SETTLE_S, describe=lambda: f"{obstacle()}\n{self.space.troubles()}")

    def settle(self) -> None:
        """Waits until the cluster is healthy, well placed, and of the shape that the values state."""
        self.space.wait_ready()
        values = json.loads(self.space.helm("get", "values", "grapevine", "--all", "-o", "json"))
        shape = values["shards"], values["replicasPerShard"], values["router"]["replicaCount"]
        self.wait_out(lambda: self._difference(*shape))

    def _difference(self, shards: int, replicas: int, routers: int) -> str:
        wanted = Counter(primary=shards, replica=shards * replicas, router=routers)
        pods = self.pods()
        if len(pods) != wanted.total() or any("deletionTimestamp" in pod["metadata"] for pod in pods):
            return f"{len(pods)} pods, and {wanted.total()} should stay"
        status = self.status()
        if not status["healthy"] or status["shape"] != {"shards": shards, "replicas": replicas, "to_do": ""}:
            return f"{status['troubles']}, {status['shape']}"
        if Counter(member["role"] for member in status["members"]) != wanted:
            return f"the members are {status['members']}"
        return _misplaced(status["members"], pods)


def _misplaced(members: list[Any], pods: list[Any]) -> str:
    """Names a shard that is on one machine, although the pods allow every shard a second one."""
    machine_of = {pod["status"]["podIP"]: pod["spec"]["nodeName"] for pod in pods}
    machine_of |= {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in pods}
    shards = defaultdict(list)
    for member in members:
        if member["role"] != "router":
            host = member["address"].rpartition(":")[0]
            shards[member["shard"]].append(machine_of.get(host) or machine_of[host.partition(".")[0]])
    nodes = Counter(machine for machines in shards.values() for machine in machines)
    is_avoidable = nodes.total() - max(nodes.values()) >= len(shards)
    is_bad = any(len(set(machines)) == 1 for machines in shards.values())
    return f"a shard is on one machine: {dict(shards)}" if is_bad and is_avoidable else ""
