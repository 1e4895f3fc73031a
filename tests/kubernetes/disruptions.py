"""Planned and unplanned events that a Helm release must survive, for test_disruptions.py and figures.py."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

from tests.kubernetes.machines import ALLOCATABLE_BYTES, Machine
from tests.kubernetes.namespace import Namespace
from tests.kubernetes.writers import Outage
from tests.support.waiting import wait_until

CLIENT = ("redis-cli", "-c", "-h", "grapevine-client")
NODES = "--selector=app.kubernetes.io/component=node"
DURABILITY = {
    "async": "config.write-durability=async",
    "quorum": "config.write-durability=quorum,config.write-quorum=1",  # 2 would need a second replica
}


class Release:
    """The default cluster, or a drop-in, on three machines. Each event hits at least one primary.

    Args:
        durability: a key of DURABILITY.

    Attributes:
        first_set_s: from the start of `helm install` until a client's first SET was acknowledged.
    """

    def __init__(
        self, space: Namespace, machines: list[Machine], durability: str, *, is_drop_in: bool = False
    ) -> None:
        self.space = space
        self.machine = machines[0]  # the one that the present event hits
        self._without_client = machines[:-1]
        self._shards = 0 if is_drop_in else 3  # as `writing` counts them
        space.start_client(machines[-1].name)
        began_s = time.monotonic()
        space.install(
            DURABILITY[durability], "persistence.storageClass=network", *(["dropIn=true"] * is_drop_in)
        )
        attempt = f"timeout 1 {' '.join(CLIENT)} set greeting hello"
        space.client("sh", "-c", f'until [ "$({attempt})" = OK ]; do sleep 0.2; done', within_s=180)
        self.first_set_s = time.monotonic() - began_s
        space.wait_ready()

    def measure(self, event: str) -> Outage:
        """Runs one of EVENTS under load, until all pods are ready again."""
        pod = self._primary_on_machine()
        with self.space.writing(shards=self._shards) as felt:
            EVENTS[event](self, pod)
            self.space.wait_ready(within_s=400)
        return felt[0]

    def _primary_on_machine(self) -> str:
        nodes = json.loads(self.space.kubectl("get", "pods", NODES, "-o", "json"))["items"]
        self.machine, pod = next(
            (machine, node["metadata"]["name"])
            for machine in self._without_client
            for node in nodes
            if node["spec"]["nodeName"] == machine.name
        )

        if self._ask(pod, "role")[0] != "master":
            assert self._ask(pod, "cluster", "failover") == ["OK"]
            self._until(lambda: self._ask(pod, "role")[0] == "master", "a failover")
            self._until(lambda: "state=online" in str(self._ask(pod, "info", "replication")), "its replica")
        return pod

    def _pod(self, name: str) -> Any:
        return json.loads(self.space.kubectl("get", "pod", name, "-o", "json"))

    def _ask(self, pod: str, *words: str) -> list[str]:
        address = self._pod(pod)["status"]["podIP"]  # DNS may still have the previous one
        return self.space.client("redis-cli", "-h", address, "-p", "7000", *words).splitlines()

    def _until(self, condition: Callable[[], object], what: str) -> None:
        def poll() -> object:
            time.sleep(1)  # kubectl competes with the pods for the processor
            return condition()

        wait_until(poll, what, within_s=180, describe=self.space.troubles)

    def _has_event(self, pod: str, reason: str) -> bool:
        chosen = f"--field-selector=involvedObject.name={pod},reason={reason}"
        return bool(self.space.kubectl("get", "events", chosen, "-o", "name"))

    def _machine_is(self, condition: str) -> None:
        node = f"node/{self.machine.name}"
        self.space.kubectl("wait", node, f"--for=condition={condition}", "--timeout=180s", within_s=190)

    def delete_pod(self, pod: str) -> None:
        self.space.kubectl("delete", "pod", pod)
        assert "BecamePrimary" in self.space.kubectl("describe", "pods", NODES)

    def upgrade(self, pod: str) -> None:
        self.space.upgrade("config.tcp-backlog=5000")  # it needs a restart
        self.space.wait_ready(within_s=400)
        assert self._ask(pod, "config", "get", "tcp-backlog")[1] == "5000"

    def roll_back(self, pod: str) -> None:
        """Undoes `upgrade`."""
        self.space.helm("rollback", "grapevine")
        self.space.wait_ready(within_s=400)
        assert self._ask(pod, "config", "get", "tcp-backlog")[1] != "5000"

    def resize(self, pod: str) -> None:
        def request(size_bytes: int) -> None:
            memory = {"memory": str(size_bytes)}
            node = {"name": "node", "resources": {"requests": memory, "limits": memory}}
            patch = json.dumps({"spec": {"containers": [node]}})
            self.space.kubectl("patch", "pod", pod, "--subresource=resize", "--patch", patch)

        def follows(size_bytes: int) -> bool:
            return int(self._ask(pod, "config", "get", "maxmemory")[1]) == size_bytes * 75 // 100

        def reasons() -> list[str]:
            return [each.get("reason") for each in self._pod(pod)["status"]["conditions"]]

        self.space.occupy(self.machine.name, memory="128Mi")  # a drop-in's node may be alone there
        container = self._pod(pod)["status"]["containerStatuses"][0]["containerID"]
        request(512 << 20)
        self._until(lambda: follows(512 << 20), "a higher maxmemory")
        for reason, size in (("Deferred", ALLOCATABLE_BYTES - (64 << 20)), ("Infeasible", 1 << 40)):
            request(size)
            self._until(lambda reason=reason: reason in reasons(), reason)
            assert follows(512 << 20)
        request(256 << 20)
        self._until(lambda: follows(256 << 20), "a lower maxmemory")
        self._until(lambda: self._has_event(pod, "MaxmemoryChanged"), "the event")
        assert self._pod(pod)["status"]["containerStatuses"][0]["containerID"] == container
        self.space.kubectl("delete", "pod", f"other-{self.machine.name}")

    def lose_zone(self, pod: str) -> None:
        """Until Kubernetes has noticed it. Each machine is a zone."""
        with self.machine.down():
            self._machine_is("Ready=Unknown")
        self._machine_is("Ready")
        self._until(lambda: self._pod(pod)["status"]["containerStatuses"][0]["restartCount"], "a restart")

    def replace_volume(self, pod: str) -> None:
        """The steps of docs/operate/kubernetes.md."""
        (member,) = self._ask(pod, "cluster", "myid")
        self.space.kubectl("delete", "pvc", f"state-{pod}", "--wait=false")
        self.space.kubectl("delete", "pod", pod)
        self.space.wait_ready()
        assert self._ask(pod, "cluster", "myid") != [member]
        assert self._ask("grapevine-0", "cluster", "forget", member) == ["OK"]
        self._until(lambda: member not in str(self._ask(pod, "cluster", "nodes")), "one member fewer")

    def drain(self, pod: str) -> None:
        try:
            self.space.kubectl("drain", self.machine.name, "--timeout=300s", within_s=310)
            self.space.wait_ready()
            assert self._pod(pod)["spec"]["nodeName"] != self.machine.name
        finally:
            self.space.kubectl("uncordon", self.machine.name)
        self._move_back(pod)

    def evict(self, pod: str) -> None:
        with self.machine.short_of_memory():
            self._until(lambda: self._has_event(pod, "Evicted"), "an eviction")
        self._machine_is("MemoryPressure=False")
        self._move_back(pod)

    def _move_back(self, pod: str) -> None:
        """Kubernetes does not refill an empty machine, and the next event needs a pod there."""
        self.space.wait_ready()
        self.space.kubectl("delete", "pod", pod)


# The zone fails before any pod has moved to another one.
EVENTS: dict[str, Callable[[Release, str], None]] = {
    "zone loss": Release.lose_zone,
    "pod deletion": Release.delete_pod,
    "resize": Release.resize,
    "upgrade": Release.upgrade,
    "rollback": Release.roll_back,
    "volume replacement": Release.replace_volume,
    "drain": Release.drain,
    "memory eviction": Release.evict,
}
