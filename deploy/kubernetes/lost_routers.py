"""Takes the routers of a lost machine out of the Services. lost_router_rules.py has the decisions.

While no router is dead, this sends nothing. If the API fails, Kubernetes removes them later by itself.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Collection
from typing import Any, Final

import trio

from deploy.kubernetes.events import Record
from deploy.kubernetes.lost_router_rules import DeadRouter, ListedPod, LostRouterRules
from deploy.kubernetes.retry import NO_RESPONSE, ApiError
from deploy.kubernetes.service_account import ServiceAccount
from gossip.service import Service
from gossip.transport import family_of

log = logging.getLogger("grapevine.pod")

ROUND_S: Final = 1.0
REQUEST_S: Final = 2.0  # the request may have gone to an API server on the lost machine
DENIED_PAUSE_S: Final = 30.0
_UNREACHABLE: Final = (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ETIMEDOUT)


class LostRouters:
    """The watch of the router in the pod `own_pod`, such as `grapevine-router-0`, over the other routers."""

    def __init__(self, service: Service, account: ServiceAccount, own_pod: str, record: Record) -> None:
        self._service, self._account, self._record = service, account, record
        self._stateful_set = own_pod.rpartition("-")[0]
        self._rules = LostRouterRules(own_pod)
        self._reported: set[int] = set()  # the statuses of failed requests, since a router has died

    async def run(self) -> None:
        service = self._service
        while True:
            topology = service.topology
            if not (dead := self._rules.to_probe(topology)):
                self._reported.clear()
                await service.wait_changed(topology.version)
                continue

            await self._probe(dead)
            try:
                listed = await self._listed_pods()
                for pod in self._rules.to_delete(service.topology, listed):
                    await self._delete(pod)
            except ApiError as error:
                self._report(error)
                await trio.sleep(DENIED_PAUSE_S if error.final else error.retry_after_s)

    async def _probe(self, dead: Collection[DeadRouter]) -> None:
        """One round. It lasts at least a lease, in which news of the majority reaches each member."""
        began_ms, silent = self._service.now_ms(), set(dead)

        async def probe(router: DeadRouter) -> None:
            if await _answers(router):
                silent.remove(router)

        async with trio.open_nursery() as nursery:
            for router in dead:
                nursery.start_soon(probe, router)
            await trio.sleep(max(ROUND_S, self._service.config.lease_ms / 1000))
            nursery.cancel_scope.cancel("the round is over")

        self._rules.note_round(silent, has_heard_majority=self._service.majority_heard_ms() > began_ms)

    async def _listed_pods(self) -> list[ListedPod]:
        """Reads them one by one, because a right that is limited to names allows no list."""
        path = f"/apis/apps/v1/namespaces/{self._account.namespace}/statefulsets/{self._stateful_set}"
        count = (await self._send("GET", path))["spec"]["replicas"]

        listed = []
        for number in range(count):
            try:
                pod = await self._send("GET", self._path_of(f"{self._stateful_set}-{number}"))
            except ApiError as error:
                if error.status == 403:  # `kubectl scale` adds routers that the Role does not name
                    self._report(error)
                elif error.status != 404:
                    raise
                continue

            if _is_listed(pod):
                listed.append(
                    ListedPod(pod["metadata"]["name"], pod["metadata"]["uid"], pod["status"]["podIP"])
                )
        return listed

    async def _delete(self, pod: ListedPod) -> None:
        try:
            await self._send("DELETE", self._path_of(pod.name), {"preconditions": {"uid": pod.uid}})
        except ApiError as error:
            if error.status in (404, 409):  # it is gone, and the name may be its successor's
                return
            raise

        text = f"the pod {pod.name}, so that the Services send no clients there: {pod.host} does not answer"
        log.warning("deleted %s", text)
        self._record("RouterLost", f"Deleted {text}")

    def _path_of(self, pod: str) -> str:
        return f"/api/v1/namespaces/{self._account.namespace}/pods/{pod}"

    async def _send(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        """One attempt. The next round repeats it, if the facts still hold."""
        with trio.move_on_after(REQUEST_S):
            return await self._account.send(method, path, body)
        raise ApiError(NO_RESPONSE, "Kubernetes does not answer: the request timed out")

    def _report(self, error: ApiError) -> None:
        if error.status not in self._reported:
            level = logging.INFO if error.final else logging.WARNING  # the permission is optional
            log.log(level, "a dead router may stay in the Services until Kubernetes notices: %s", error)
        self._reported.add(error.status)


async def _answers(router: DeadRouter) -> bool:
    """Whether its machine accepts or refuses a connection. An error of our own counts as an answer too."""
    try:
        with trio.socket.socket(family_of(router.host)) as connection:
            await connection.connect((router.host, router.bus_port))
    except OSError as error:
        return error.errno not in _UNREACHABLE
    return True


def _is_listed(pod: dict[str, Any]) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    is_ready = conditions.get("Ready") == "True" and "podIP" in pod["status"]
    return is_ready and "deletionTimestamp" not in pod["metadata"]
