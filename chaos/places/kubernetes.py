"""The pods of a cluster, which the user's kubectl reaches. It needs the rights to list pods, and to exec."""

import json
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Self

import trio

from chaos.faults.processes import Refused
from chaos.places import relay
from chaos.places.place import python_words
from client.topology import Address
from deploy.local.spawn import describe_exit

KEYS: Final = "/etc/grapevine/keys"
RESTART_S: Final = 330.0  # the kubelet waits up to five minutes with a container that has ended often
ENTRY_PORTS: Final = ("proxy", "primary", "client")  # the first two serve every database


@dataclass(frozen=True, slots=True)
class Pod:
    """A running member.

    Attributes:
        kind: `node` or `router`, which is also the name of its container.
        cluster: the name of the nodes' StatefulSet.
        release: that of Helm; '' without one.
    """

    name: str
    namespace: str
    kind: str
    cluster: str
    release: str
    hosts: Sequence[str]
    ports: Mapping[str, int]
    is_ready: bool


def members_in(listing: Mapping[str, Any]) -> Iterator[Pod]:
    """The members in the output of `kubectl get pods`."""
    for item in listing["items"]:
        about, status = item["metadata"], item["status"]
        owners = [each["name"] for each in about.get("ownerReferences", ()) if each["kind"] == "StatefulSet"]
        ready = any(
            (each["type"], each["status"]) == ("Ready", "True") for each in status.get("conditions", ())
        )

        for container in item["spec"]["containers"]:
            kind = container["name"]
            ports = {each.get("name"): each["containerPort"] for each in container.get("ports", ())}
            if owners and kind in ("node", "router") and ports.keys() >= {"client", "bus"}:
                yield Pod(
                    name=about["name"],
                    namespace=about["namespace"],
                    kind=kind,
                    cluster=owners[0].removesuffix("-router") if kind == "router" else owners[0],
                    release=about.get("labels", {}).get("app.kubernetes.io/instance", ""),
                    hosts=[each["ip"] for each in status.get("podIPs", ())],
                    ports=ports,
                    is_ready=ready and "deletionTimestamp" not in about,
                )


class Pods:
    """A `Place`. Its methods raise Refused."""

    remedy = "Check that the address, the context and the namespace mean the same cluster"

    def __init__(self, kubectl: Sequence[str], pods: Sequence[Pod], context: str) -> None:
        self._cluster, namespace = pods[0].cluster, pods[0].namespace
        self._kubectl = [*kubectl, f"--namespace={namespace}"]
        self._pods = pods
        self.title = f"in {self._cluster}, namespace {namespace}{context and f', context {context}'}"

    @classmethod
    async def find(cls, name: str, *, context: str = "", namespace: str = "") -> Self:
        """`name`: of the Helm release, or of the nodes' StatefulSet.

        The context and the namespace are fixed here. The user may choose others in the middle of the run.
        """
        context = context or (
            await _output(["kubectl", "config", "view", "-o", "jsonpath={.current-context}"])
        )
        kubectl = ["kubectl", *([f"--context={context}"] if context else [])]
        found = await _members([*kubectl, *([f"--namespace={namespace}"] if namespace else [])])

        pods = [each for each in found if each.cluster == name] or [
            each for each in found if each.release == name
        ]
        if len({each.cluster for each in pods}) != 1:
            where = f"the namespace {namespace}" if namespace else "kubectl's namespace"
            names = ", ".join(sorted({each.cluster for each in found}))
            remedy = f"give one of {names}" if names else "it has none, so check --namespace and --context"
            raise Refused(f"--kubernetes {name} is not the name of a cluster in {where}: {remedy}")
        return cls(kubectl, pods, context)

    @property
    def entry(self) -> Address:
        """The port of a router for applications."""
        router = self._router()
        return Address(
            router.hosts[0], next(router.ports[each] for each in ENTRY_PORTS if each in router.ports)
        )

    def relay_command(self) -> list[str]:
        """Runs the relay in a router's pod, because that is never a victim."""
        return self._python_in(self._router(), python_words(relay.PROGRAM, KEYS))

    async def name_of(self, member: Address) -> str:
        return (await self._pod_at(member)).name

    async def python_beside(self, member: Address, words: Sequence[str], /) -> list[str]:
        return self._python_in(await self._pod_at(member), words)

    def _python_in(self, pod: Pod, words: Sequence[str]) -> list[str]:
        return [
            *self._kubectl,
            "exec",
            "--stdin",
            pod.name,
            f"--container={pod.kind}",
            "--",
            "python",
            *words,
        ]

    def _router(self) -> Pod:
        routers = [each for each in self._pods if each.kind == "router" and each.is_ready]
        if not routers:
            raise Refused(
                f"no router is ready {self.title}, and the harness reaches the nodes through a router's pod"
            )
        return routers[0]

    async def _pod_at(self, member: Address) -> Pod:
        """A pod that has been replaced has another address."""
        if not any(member.host in each.hosts for each in self._pods):
            self._pods = [each for each in await _members(self._kubectl) if each.cluster == self._cluster]
        for each in self._pods:
            if member.host in each.hosts:
                return each
        raise Refused(f"{member} is the address of no pod {self.title}. {self.remedy}")


async def _members(kubectl: Sequence[str]) -> list[Pod]:
    return list(members_in(json.loads(await _output([*kubectl, "get", "pods", "-o", "json"]))))


async def _output(command: Sequence[str]) -> str:
    try:
        done = await trio.run_process(
            command, stdin=subprocess.DEVNULL, capture_stdout=True, capture_stderr=True, check=False
        )
    except OSError as error:
        raise Refused(f"kubectl: {error.strerror}") from None
    if done.returncode:
        lines = done.stderr.decode(errors="replace").strip().splitlines()
        raise Refused(f"kubectl: {lines[-1] if lines else describe_exit(done.returncode)}")
    return done.stdout.decode().strip()
