"""What the manager does with the objects of its namespace, through deploy/kubernetes/client.py."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final
from urllib.parse import urlencode

import httpx
import httpx_ws
import trio

from client.call import Refused
from deploy.kubernetes.client import KubernetesClient
from deploy.kubernetes.kubeconfig import httpx_options
from deploy.kubernetes.retry import DENIED, NO_RESPONSE, ApiError, with_retries
from manage.kubernetes.kustomization import Object

MANAGER: Final = "grapevine-manage"
PLACES: Final[Mapping[str, tuple[str, str]]] = {
    "ConfigMap": ("v1", "configmaps"),
    "NetworkPolicy": ("networking.k8s.io/v1", "networkpolicies"),
    "PersistentVolumeClaim": ("v1", "persistentvolumeclaims"),
    "Pod": ("v1", "pods"),
    "PodDisruptionBudget": ("policy/v1", "poddisruptionbudgets"),
    "Secret": ("v1", "secrets"),
    "Service": ("v1", "services"),
    "StatefulSet": ("apps/v1", "statefulsets"),
}
NETWORK_FAILURES: Final = (httpx.HTTPError, ssl.SSLError)
POLL_S: Final = 0.3
GONE_S: Final = 120.0  # for the finalizers of a deleted object


class KubernetesApi:
    """Reads and writes the objects of one namespace. Methods retry, and then raise ApiError.

    No request carries a resourceVersion or a continue token. So after a 409 or 410, the same request starts
    over from the server's current state.
    """

    def __init__(self, client: KubernetesClient, namespace: str) -> None:
        self._client = client
        self._namespace = namespace

    def _path(self, kind: str, name: str = "", **query: str) -> str:
        version, plural = PLACES[kind]
        path = f"/{'apis' if '/' in version else 'api'}/{version}/namespaces/{self._namespace}/{plural}"
        return path + f"/{name}" * bool(name) + f"?{urlencode(query)}" * bool(query)

    async def _patch(self, path: str, form: str, body: Any) -> None:
        await with_retries(lambda: self._client.send("PATCH", path, body, f"application/{form}"))

    @asynccontextmanager
    async def forward(self, pod: str, port: int) -> AsyncIterator[httpx_ws.AsyncWebSocketSession]:
        """A connection to a port of a pod, as messages (tunnels.py). Only the handshake is retried."""
        url = self._client.server + self._path("Pod", f"{pod}/portforward", ports=str(port))
        ended = trio.Event()

        # In a task, because the connection has a nursery, which must outlive the timeout of the attempt.
        async def hold(task_status: trio.TaskStatus[httpx_ws.AsyncWebSocketSession]) -> None:
            socket: httpx_ws.AsyncWebSocketSession
            login = await self._client.credentials()
            async with (
                httpx.AsyncClient(**httpx_options(login)) as http,
                httpx_ws.aconnect_ws(url, http, extensions=login.extensions) as socket,
            ):
                task_status.started(socket)
                await ended.wait()

        async def attempt() -> httpx_ws.AsyncWebSocketSession:
            try:
                socket: httpx_ws.AsyncWebSocketSession = await nursery.start(hold)
                return socket
            except httpx_ws.WebSocketUpgradeError as error:
                status = error.response.status_code
                retry_after = error.response.headers.get("Retry-After", "")
                if status in DENIED:
                    await self._client.credentials(renew=True)
                text = f"Kubernetes refuses ({status}) a connection to {pod}"
                raise ApiError(status if status >= 400 else NO_RESPONSE, text, retry_after) from None
            except NETWORK_FAILURES as error:
                raise ApiError(NO_RESPONSE, f"Kubernetes does not answer: {error!r}") from None

        async with trio.open_nursery() as nursery:
            yield await with_retries(attempt)
            ended.set()

    async def list(self, kind: str, labels: Mapping[str, str]) -> list[Object]:
        """All of a kind with these labels."""
        selector = ",".join(f"{name}={value}" for name, value in labels.items())
        found: list[Object] = (await self._client.get(self._path(kind, labelSelector=selector)))["items"]
        return found

    async def get(self, kind: str, name: str) -> Object:
        return await self._client.get(self._path(kind, name))

    async def apply(self, item: Object) -> None:
        """Creates or updates an object (server-side apply)."""
        path = self._path(item["kind"], item["metadata"]["name"], fieldManager=MANAGER, force="true")
        await self._patch(path, "apply-patch+yaml", item)

    async def resize(self, pod: str, container: str, resources: Object) -> None:
        """Other resources for a pod that runs (Kubernetes 1.33)."""
        body = {"spec": {"containers": [{"name": container, "resources": resources}]}}
        await self._patch(self._path("Pod", f"{pod}/resize"), "strategic-merge-patch+json", body)

    async def annotate(self, kind: str, name: str, notes: Mapping[str, str | None]) -> None:
        """Adds annotations; None takes one away."""
        await self._patch(self._path(kind, name), "merge-patch+json", {"metadata": {"annotations": notes}})

    async def enlarge(self, claim: Object, size: str) -> None:
        """Makes a volume larger; its storage class has to allow it."""
        body = {"spec": {"resources": {"requests": {"storage": size}}}}
        await self._patch(
            self._path("PersistentVolumeClaim", claim["metadata"]["name"]), "merge-patch+json", body
        )

    async def delete(
        self, kind: str, item: Object, grace_s: int | None = None, *, keeps_pods: bool = False
    ) -> None:
        """Deletes this object if it still exists, but never a newer one of the same name.

        It waits for the finalizers of a StatefulSet or a volume: until then nothing can take its name.
        """
        name, uid = item["metadata"]["name"], item["metadata"]["uid"]
        body: Object = {
            "preconditions": {"uid": uid},
            "propagationPolicy": "Orphan" if keeps_pods else "Background",
        }
        if grace_s is not None:
            body["gracePeriodSeconds"] = grace_s

        async def exists() -> bool:  # the Role permits list on every kind, but not get
            found = await self._client.get(self._path(kind, fieldSelector=f"metadata.name={name}"))
            return any(each["metadata"]["uid"] == uid for each in found["items"])

        async def attempt() -> None:
            try:
                await self._client.send("DELETE", self._path(kind, name), body)
            except ApiError as error:
                if error.status != 404 and (error.status != 409 or await exists()):
                    raise

        await with_retries(attempt)
        with trio.move_on_after(GONE_S):
            while kind in ("StatefulSet", "PersistentVolumeClaim") and await exists():  # noqa: ASYNC110  no event
                await trio.sleep(POLL_S)
            return
        raise Refused(f"Kubernetes has not finished deleting the {kind} {name}")
