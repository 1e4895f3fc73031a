"""Every call that pods and the manager make to Kubernetes, against every fault, with a real API server."""

from __future__ import annotations

import itertools
import json
import secrets
import ssl
import time
from dataclasses import replace

import pytest
import trio

from client.call import Refused
from deploy.kubernetes import events, retry
from deploy.kubernetes.kubeconfig import Kubeconfig
from deploy.kubernetes.node_zone import LABEL, zone_of_node
from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.service_account import ServiceAccount
from deploy.kubernetes.stateful_set import StatefulSet
from manage.kubernetes.api import PLACES, KubernetesApi
from manage.kubernetes.plan import PodPlan, name_of
from manage.kubernetes.pod_state import container_of
from manage.kubernetes.pods import Pods
from manage.settings import Kubernetes, ManagerSettings
from manage.state import AppliedConfig
from manage.steps import Start
from node.config.config import StartError
from tests.kubernetes.control_plane import PROGRAMS, control_plane, missing
from tests.kubernetes.faults import PERMANENT, TRANSIENT, hang, status
from tests.kubernetes.faulty_front import Front
from tests.support.certificates import Authority

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(
        bool(missing(*PROGRAMS)), reason="the programs of Kubernetes are not on PATH (make peers)"
    ),
]
CLAIM = "PersistentVolumeClaim"
KINDS = {
    **PLACES, "Event": ("v1", "events"), "ServiceAccount": ("v1", "serviceaccounts"),
    "Node": ("v1", "nodes"), "Namespace": ("v1", "namespaces"),
    "StorageClass": ("storage.k8s.io/v1", "storageclasses"),
}  # fmt: skip
POD = {"containers": [{"name": "node", "image": "none", "resources": {"limits": {"memory": "1Gi"}}}]}


class World:
    """A namespace behind a front with the certificates of an old cluster, and the client with both logins."""

    def __init__(self, plane, directory):
        self.directory, self.space = directory, f"n{secrets.token_hex(4)}"
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(*Authority(directory, "ca", strict=False).vouch("api"))
        self.server = Front(plane, tls)
        (directory / "namespace").write_text(self.space)
        self.rotate_token()
        self.api = KubernetesApi(Kubeconfig([directory / "kubeconfig"]), self.space)
        self.add("Namespace", self.space)
        self.add("ServiceAccount", "default")
        self.add("StorageClass", self.space, provisioner="example.com/none", allowVolumeExpansion=True)
        self.add("Pod", "pod", spec=POD)
        volume = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        self.add(CLAIM, "claim", spec=volume | {"storageClassName": self.space})
        self.report(CLAIM, "claim", phase="Bound")
        self.doomed = self.add("Secret", "doomed")

    def rotate_token(self):
        self.server.token += "x"
        (self.directory / "token").write_text(self.server.token)
        cluster = {
            "server": f"https://127.0.0.1:{self.server.server_port}",
            "certificate-authority": str(self.directory / "ca.crt"),
        }
        config = {
            "current-context": self.directory.name,
            "contexts": [{"name": self.directory.name, "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": {"token": self.server.token}}],
        }
        (self.directory / "kubeconfig").write_text(json.dumps(config))

    def path(self, kind):
        version, plural = KINDS[kind]
        space = "" if kind in ("Node", "Namespace", "StorageClass") else f"/namespaces/{self.space}"
        return f"/{'apis' if '/' in version else 'api'}/{version}{space}/{plural}"

    def add(self, kind, name, labels=(), **fields):
        item = {"metadata": {"name": name, "labels": dict(labels)}, **fields}
        response = self.server.admin.post(self.path(kind), json=item)
        assert response.is_success, response.text
        return response.json()

    def report(self, kind, name, **fields):
        """What a kubelet or a provisioner would."""
        merge = {"Content-Type": "application/merge-patch+json"}
        path = f"{self.path(kind)}/{name}/status"
        self.server.admin.patch(path, json={"status": fields}, headers=merge).raise_for_status()

    def all(self, kind):
        return self.server.admin.get(self.path(kind)).json()["items"]

    def stored(self, kind, name):
        return next((each for each in self.all(kind) if each["metadata"]["name"] == name), None)


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane"), "ttl-controller") as made:  # it changes none of ours
        yield made


@pytest.fixture
async def world(plane, tmp_path, monkeypatch):
    world = await trio.to_thread.run_sync(World, plane, tmp_path)
    monkeypatch.setattr(retry, "LIMIT_S", 60)  # the machine may be busy
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(world.server.server_port))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(retry, "BACKOFF_S", 0.001)
    monkeypatch.setattr(retry, "RETRY_AFTER_MAX_S", 0.03)
    world.account = ServiceAccount(tmp_path)
    yield world
    world.server.close()


# Each call checks its own result.


async def account_get(world):
    assert (await world.account.get(world.path("Pod")))["items"] == world.all("Pod")


async def account_create(world):
    item = {"metadata": {"name": "once"}, "involvedObject": {"namespace": world.space}}
    await world.account.create(world.path("Event"), item)
    assert len(world.all("Event")) == 1


async def api_list(world):
    assert await world.api.list("Pod", {}) == [world.stored("Pod", "pod")]


async def api_get(world):
    assert (await world.api.get("Pod", "pod"))["metadata"] == world.stored("Pod", "pod")["metadata"]


async def api_apply(world):
    item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "new"}, "data": {"a": "b"}}
    await world.api.apply(item)
    assert world.stored("ConfigMap", "new")["data"] == {"a": "b"}


async def api_resize(world):
    await world.api.resize("pod", "node", {"limits": {"memory": "2Gi"}})
    assert container_of(world.stored("Pod", "pod")["spec"])["resources"]["limits"] == {"memory": "2Gi"}


async def api_annotate(world):
    await world.api.annotate("Pod", "pod", {"a": "b"})
    assert world.stored("Pod", "pod")["metadata"]["annotations"] == {"a": "b"}


async def api_enlarge(world):
    await world.api.enlarge(world.stored(CLAIM, "claim"), "2Gi")
    assert world.stored(CLAIM, "claim")["spec"]["resources"]["requests"] == {"storage": "2Gi"}


async def api_delete(world):
    await world.api.delete("Secret", world.doomed)
    assert world.stored("Secret", "doomed") is None


async def api_forward(world):
    async with world.api.forward("pod", 7000) as socket:
        assert await socket.receive_bytes() == b"\0" + (7000).to_bytes(2, "little")


# A new method of the manager's fails here until it has a call above.
CALLS = [
    account_get,
    account_create,
    *(globals()[f"api_{name}"] for name in vars(KubernetesApi) if name[0] != "_"),
]
# These statuses report that the work is done; lose_response produces them for real.
DONE = {(account_create, "409"), (api_delete, "404")}


# One of each kind also runs with `make long`.
ALWAYS = ("401", "409", "429 with Retry-After", "502 from a proxy", "hang", "lose_response", "truncate")


@pytest.mark.parametrize(
    "fault",
    [each if each in ALWAYS else pytest.param(each, marks=pytest.mark.kubernetes) for each in TRANSIENT],
)
async def test_every_call_outlives_a_transient_fault(world, monkeypatch, fault):
    def happen(handler):
        monkeypatch.setattr(retry, "ATTEMPT_S", 30)  # only the attempt that hangs is short
        TRANSIENT[fault](handler)

    for call in CALLS:
        if (call, fault) not in DONE:
            if fault == "hang":
                monkeypatch.setattr(retry, "ATTEMPT_S", 0.2)
            world.server.faults, began_s = iter([happen]), time.monotonic()
            await call(world)
            assert not list(world.server.faults), call
            assert "Retry-After" not in fault or time.monotonic() - began_s >= retry.RETRY_AFTER_MAX_S, call


@pytest.mark.parametrize("code", PERMANENT)
async def test_every_call_reports_a_permanent_refusal(world, monkeypatch, code):
    monkeypatch.setattr(retry, "DENIALS_MAX", 1)
    world.server.faults = itertools.repeat(status(code))
    for call in CALLS:
        if (call, str(code)) not in DONE:
            world.server.requests.clear()
            with pytest.RaisesGroup(pytest.RaisesExc(ApiError, match=str(code)), allow_unwrapped=True):
                await call(world)
            assert code in retry.DENIED or len(world.server.requests) == 1, call


async def test_every_call_picks_up_a_new_token(world):
    for call in CALLS:
        world.rotate_token()
        await call(world)


async def test_a_repeated_delete_spares_the_successor(world):
    def replace_meanwhile(handler):
        TRANSIENT["lose_response"](handler)
        world.add("Secret", "doomed")

    world.server.faults = iter([replace_meanwhile])
    await world.api.delete("Secret", world.doomed)
    assert world.stored("Secret", "doomed")["metadata"]["uid"] != world.doomed["metadata"]["uid"]


async def test_a_pod_sends_no_token_to_a_server_of_another_ca(world):
    Authority(world.directory, "ca")
    world.server.requests.clear()
    with pytest.raises(ApiError, match="CERTIFICATE_VERIFY_FAILED"):
        await world.account.get("/version", 0.5)
    assert world.server.requests == []


# --- pods


async def test_a_pod_learns_its_zone_and_the_pod_count_from_a_busy_api(world):
    world.add("Node", "m1", {LABEL: "b"})
    world.add("Node", "m2")
    template = {"metadata": {"labels": {"a": "b"}}, "spec": POD}
    spec = {"replicas": 4, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    world.add("StatefulSet", "ours", spec=spec)
    world.server.faults = itertools.cycle([status(429, "1"), None])
    assert [await zone_of_node(name, world.directory) for name in ("m1", "m2")] == ["b", ""]
    assert [(await StatefulSet(world.account, name).stated()).pods for name in ("ours", "other")] == [4, None]


async def test_a_denied_zone_lookup_is_reported(world):
    world.server.faults = itertools.repeat(status(403))
    with pytest.raises(StartError, match=r"refuses \(403 Forbidden\).* needs to read nodes"):
        await zone_of_node("m1", world.directory)
    with pytest.raises(StartError, match="no service account is mounted"):
        await zone_of_node("m1", world.directory / "absent")


async def test_events_arrive_once_and_in_order(world, monkeypatch):
    monkeypatch.setattr(events, "FLUSH_S", 60)
    world.server.faults = itertools.cycle([TRANSIENT["lose_response"], None])
    async with events.recording_events(world.account, "pod", "uid") as record:
        for reason in events.REASONS:
            record(reason, "text")
    found = sorted(world.all("Event"), key=lambda each: int(each["metadata"]["resourceVersion"]))
    assert [(each["reason"], each["type"]) for each in found] == list(events.REASONS.items())


# --- the manager

SMALL = AppliedConfig({"maxmemory": str(1 << 30)})
NAME = name_of("app")


@pytest.fixture
async def group(world):
    """The platform and the plan of a group with one ready pod."""
    cluster = Kubernetes(world.space, "image")
    world.settings = ManagerSettings(world.directory, "secret", kubernetes=cluster)
    pods = Pods(world.settings, cluster, world.api, beside_pods=True)
    plan = PodPlan(1, 0, 6379, 0, world.directory / "groups/app", host="h", name=NAME, domain="d")
    await pods.configure(plan, SMALL)
    template = world.stored("StatefulSet", NAME)["spec"]["template"]
    node = POD["containers"][0] | {"resources": container_of(template["spec"])["resources"]}
    world.add("Pod", f"{NAME}-0", template["metadata"]["labels"], spec={"containers": [node]})
    world.report("Pod", f"{NAME}-0", podIP="192.0.2.1", conditions=[{"type": "Ready", "status": "True"}])
    return pods, plan


async def test_a_failing_api_does_not_make_a_healthy_group_unhealthy(world, group, monkeypatch):
    pods, plan = group
    healthy = await pods.find(plan)
    assert (len(healthy.processes), healthy.troubles) == (1, ())
    monkeypatch.setattr(retry, "LIMIT_S", 0.05)
    for fault in (status(429), status(500), hang):
        world.server.faults = itertools.repeat(fault)
        assert await pods.find(plan) == healthy


@pytest.mark.parametrize(("code", "final"), [(401, False), (429, False), (422, True)])
async def test_only_a_rejected_object_fails_a_creation(world, group, monkeypatch, code, final):
    pods, plan = group
    monkeypatch.setattr(retry, "LIMIT_S", 30 if final else 0.2)
    world.server.faults = itertools.repeat(status(code))
    outcome = await pods.start(Start(plan, SMALL), None)
    assert (bool(outcome.error), outcome.final) == (True, final)


async def test_token_keys_reach_the_pods_after_a_failed_update(world, group):
    pods, plan = group
    config, world.server.faults = replace(SMALL, token_users=["app"]), iter([status(400)])
    with pytest.raises(Refused):
        await pods.renew_token_keys(plan, config)
    await pods.renew_token_keys(plan, config)
    assert world.settings.token_file("app").name in world.stored("Secret", f"{NAME}-gossip")["data"]


async def test_a_silent_api_does_not_mean_that_a_group_is_gone(world, group, monkeypatch):
    pods, plan = group
    monkeypatch.setattr(retry, "LIMIT_S", 0.05)
    world.server.faults = itertools.repeat(status(500))
    found = await pods.find(plan)
    assert (found.there, found.launched, found.running, bool(found.troubles)) == (True,) * 4


async def test_free_memory_is_what_the_limit_leaves(group):
    for info, free in (
        ({"maxmemory": "9", "used_memory": "2"}, 7),
        ({"limit_maxbytes": "9", "bytes": "3"}, 6),
        ({"bytes": "3"}, 0),
    ):
        assert group[0].memory_metrics(info) == {"FreeableMemory": free, "SwapUsage": 0}
