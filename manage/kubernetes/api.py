"""A Kubernetes API client for one namespace."""

from __future__ import annotations

import json
import os
import ssl
import warnings
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Final

import httpx
import httpx_ws
import kr8s.asyncio
import trio

from client.call import Refused
from deploy.kubernetes.retry import ATTEMPT_S, NO_RESPONSE, ApiError, with_retries
from deploy.kubernetes.service_account import ACCOUNT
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


NETWORK_FAILURES: Final = (kr8s.APITimeoutError, httpx.HTTPError, ssl.SSLError, json.JSONDecodeError)
# From the kubeconfig or its login program. kr8s uses both again after a 401 or 403.
LOGIN_FAILURES: Final = (OSError, ValueError, KeyError, RuntimeError)


@contextmanager
def _api_errors(request: str, *more: type[Exception]) -> Iterator[None]:
    """Turns the errors of the client libraries, and `more`, into ApiError."""
    unanswered: tuple[type[Exception], ...] = (*NETWORK_FAILURES, *more)
    try:
        yield
    except (kr8s.ServerError, httpx_ws.WebSocketUpgradeError) as error:
        response = error.response or httpx.Response(500)
        status = response.status_code
        why = error if isinstance(error, kr8s.ServerError) and status < 500 else response.reason_phrase
        text = f"Kubernetes answers {request} with {status}: {why}"
        status = status if response.is_error else NO_RESPONSE  # a handshake that did not upgrade
        raise ApiError(status, text, response.headers.get("Retry-After", "")) from None
    except unanswered as error:
        text = f"Kubernetes does not answer: {str(error) or type(error).__name__}"
        raise ApiError(NO_RESPONSE, text) from None


def _provide_home() -> None:
    """kr8s fails for an assigned user id without a home directory, because it looks for ~/.kube/config."""
    if os.path.expanduser("~") == "~":
        os.environ["HOME"] = "/"


class KubernetesApi:
    """Reads and writes the objects of one namespace. Methods retry, and then raise ApiError.

    No request carries a resourceVersion or a continue token. So after a 409 or 410, the same request starts
    over from the server's current state.

    Args:
        context: a kubeconfig context; None: the current one, or this pod's service account.
        namespace: None: that of the context or the account.

    Attributes:
        in_pod: the manager runs in a pod and uses its service account.
    """

    def __init__(self, context: str | None = None, namespace: str | None = None) -> None:
        self._context = context
        self.namespace = namespace or ""
        self.in_pod = False
        self._api: Any = None

    async def open(self) -> None:
        """Finds Kubernetes, and learns the namespace.

        Raises:
            Refused: it does not answer, or nothing here says where it is.
        """

        async def attempt() -> None:
            with warnings.catch_warnings(), _api_errors("GET version"):
                warnings.simplefilter("ignore")  # about versions; our requests work with all of them
                self._api = await kr8s.asyncio.api(context=self._context, namespace=self.namespace or None)

        _provide_home()
        try:
            await with_retries(attempt)
        except LOGIN_FAILURES as error:
            raise Refused(f"Kubernetes: {str(error) or type(error).__name__}") from None
        self._api.timeout = ATTEMPT_S
        own = ACCOUNT / "namespace"
        self.in_pod = not self._api.auth.active_context and own.exists()
        if not self.namespace:
            self.namespace = own.read_text().strip() if self.in_pod else self._api.auth.namespace

    async def _ask(self, method: str, kind: str, name: str = "", **options: Any) -> Object:
        return await with_retries(lambda: self._send(method, kind, name, **options))

    async def _send(
        self, method: str, kind: str, name: str = "", *, type_: str = "application/json", body: Any = None,
        **params: str,
    ) -> Object:  # fmt: skip
        version, plural = PLACES[kind]
        url = f"{plural}/{name}" if name else plural
        with _api_errors(f"{method} {url}", *LOGIN_FAILURES):
            async with self._api.call_api(
                method, version=version, namespace=self.namespace, url=url, params=params,
                content=None if body is None else json.dumps(body), headers={"Content-Type": type_},
            ) as response:  # fmt: skip
                found: Object = response.json()
                return found

    @asynccontextmanager
    async def forward(self, pod: str, port: int) -> AsyncIterator[httpx_ws.AsyncWebSocketSession]:
        """A connection to a port of a pod, as messages (tunnels.py). Only the handshake is retried."""
        url, ended = f"pods/{pod}/portforward", trio.Event()

        # In a task, because the connection has a nursery, which must outlive the timeout of the attempt.
        async def hold(task_status: trio.TaskStatus[httpx_ws.AsyncWebSocketSession]) -> None:
            async with self._api.open_websocket(
                version="v1", namespace=self.namespace, url=url, params={"ports": str(port)}
            ) as socket:
                task_status.started(socket)
                await ended.wait()

        async def attempt() -> httpx_ws.AsyncWebSocketSession:
            try:
                with _api_errors(f"GET {url}", *LOGIN_FAILURES):
                    socket: httpx_ws.AsyncWebSocketSession = await nursery.start(hold)
                    return socket
            except ApiError as error:
                if error.status == 401:  # kr8s renews its token only in ordinary requests
                    await self.get("Pod", pod)
                raise

        async with trio.open_nursery() as nursery:
            yield await with_retries(attempt)
            ended.set()

    async def list(self, kind: str, labels: Mapping[str, str]) -> list[Object]:
        """All of a kind with these labels."""
        selector = ",".join(f"{name}={value}" for name, value in labels.items())
        found: list[Object] = (await self._ask("GET", kind, labelSelector=selector))["items"]
        return found

    async def get(self, kind: str, name: str) -> Object:
        return await self._ask("GET", kind, name)

    async def apply(self, item: Object) -> None:
        """Creates or updates an object (server-side apply)."""
        await self._ask(
            "PATCH", item["kind"], item["metadata"]["name"], type_="application/apply-patch+yaml", body=item,
            fieldManager=MANAGER, force="true",
        )  # fmt: skip

    async def resize(self, pod: str, container: str, resources: Object) -> None:
        """Other resources for a pod that runs (Kubernetes 1.33)."""
        body = {"spec": {"containers": [{"name": container, "resources": resources}]}}
        await self._ask(
            "PATCH", "Pod", f"{pod}/resize", type_="application/strategic-merge-patch+json", body=body
        )

    async def annotate(self, kind: str, name: str, notes: Mapping[str, str | None]) -> None:
        """Adds annotations; None takes one away."""
        body = {"metadata": {"annotations": notes}}
        await self._ask("PATCH", kind, name, type_="application/merge-patch+json", body=body)

    async def enlarge(self, claim: Object, size: str) -> None:
        """Makes a volume larger; its storage class has to allow it."""
        body = {"spec": {"resources": {"requests": {"storage": size}}}}
        name = claim["metadata"]["name"]
        await self._ask(
            "PATCH", "PersistentVolumeClaim", name, type_="application/merge-patch+json", body=body
        )

    async def delete(
        self, kind: str, item: Object, grace_s: int | None = None, *, keeps_pods: bool = False
    ) -> None:
        """Deletes this object if it still exists, but never a newer one of the same name."""
        body: Object = {
            "preconditions": {"uid": item["metadata"]["uid"]},
            "propagationPolicy": "Orphan" if keeps_pods else "Background",
        }
        if grace_s is not None:
            body["gracePeriodSeconds"] = grace_s
        name, uid = item["metadata"]["name"], item["metadata"]["uid"]

        async def attempt() -> None:
            try:
                await self._send("DELETE", kind, name, body=body)
            except ApiError as error:
                if error.status != 409:
                    raise
                # The Role permits list on every kind, but not get.
                found = await self._send("GET", kind, fieldSelector=f"metadata.name={name}")
                if any(each["metadata"]["uid"] == uid for each in found["items"]):
                    raise

        try:
            await with_retries(attempt)
        except ApiError as error:
            if error.status != 404:
                raise
