"""The manager against a real kube-apiserver and controller manager (pod_namespace.py).

Only `make kubernetes` runs the tests with the marker `kubernetes`.
"""

from __future__ import annotations

import base64
import copy
import itertools
import json
import socket
import ssl
import sys
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.call import Refused
from client.errors import Failed
from client.topology import Address
from deploy.kubernetes import retry
from deploy.kubernetes.pod_size import bytes_of
from deploy.kubernetes.service_account import ServiceAccount
from deploy.spec.plan import MEMCACHED
from manage.backup import RESTORED, back_up, restore
from manage.cli import StartupError
from manage.kubernetes import pods as module
from manage.kubernetes import upkeep
from manage.kubernetes.manifests import RESTORES, VERSION, volumes_of
from manage.kubernetes.pod_state import container_of, number_of
from manage.observed_group import ObservedGroup, ObservedNode
from manage.platform import PlatformStatus
from manage.settings import USER_ID_FIELDS, ManagerSettings
from manage.state import Restart, encode, load, save
from manage.steps import Scale, Scaled, Start, StepOutcome
from node.version import GRAPEVINE_VERSION
from tests.kubernetes.control_plane import PROGRAMS, control_plane, missing
from tests.manage.groups import PAIR, Prod
from tests.manage.pod_namespace import CLAIM, CONTROLLERS, LARGE, NAME, SMALL, Namespace

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(
        bool(missing(*PROGRAMS)), reason="the programs of Kubernetes are not on PATH (make peers)"
    ),
]
EXEC = "client.authentication.k8s.io/v1"
MESH = {"name": "mesh-proxy", "image": "mesh-proxy:1"}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane"), CONTROLLERS) as made:
        yield made


@pytest.fixture
async def space(plane, tmp_path, monkeypatch):
    """`sent`: what the manager has told the members, and how many pods there were at that moment."""
    space = Namespace(plane, tmp_path)
    space.sent = []

    async def record(address, what, *_):
        space.sent.append((address.host, str(what), len(await space.all("Pod"))))

    for name in ("reach_shape", "call_ok", "fill"):
        monkeypatch.setattr(module, name, record)
    monkeypatch.setattr(module, "HEARD_S", 0)
    monkeypatch.setattr(retry, "LIMIT_S", 60)  # the machine may be busy
    monkeypatch.setenv("KUBECONFIG", str(space.kubeconfig))
    monkeypatch.setenv("no_proxy", "*")
    await space.create()
    await space.start_manager("--pod-network")
    return space


def names(prefix, count):
    return {f"{prefix}{NAME}-{number}" for number in range(count)}


# --- scaling, restarts and deletion


@pytest.mark.kubernetes
async def test_pods_come_before_slots_move_and_go_with_their_volumes_afterwards(space, nursery):
    plan = await space.add_group(shards=2)
    nursery.start_soon(space.kubelet)
    scaled = (await space.pods.scale(Scale(plan, 3, 0, SMALL))).scaled
    assert scaled == Scaled(3, 0, (6380, 6381, 6382), 2)
    assert space.pods.reach(Address(plan.pod_host(f"{NAME}-2"), 1)) == Address("192.0.2.2", 1)
    await space.pods.configure(plan, SMALL)  # an unfinished scaling may have moved slots to the third
    assert (await space.all("StatefulSet"))[NAME]["spec"]["replicas"] == 3
    await space.pods.scale(Scale(space.plan, 1, 0, SMALL))
    assert [(what[0], count) for _, what, count in space.sent] == [("3", 3), ("1", 3)]
    assert ((await space.all("Pod")).keys(), (await space.all(CLAIM)).keys()) == (
        names("", 1),
        names("state-", 1),
    )


@pytest.mark.kubernetes
async def test_memcached_clients_forget_a_node_before_it_goes(space):
    plan = await space.add_group(shards=2, engine=MEMCACHED)
    await space.pods.scale(Scale(plan, 1, 0, SMALL))
    assert (space.sent, len(await space.all("Pod"))) == ([("192.0.2.0", "CONFIG", 2)], 1)


@pytest.mark.kubernetes
async def test_nothing_goes_while_slots_cannot_move_or_a_pod_is_missing(space, monkeypatch):
    plan = await space.add_group()
    monkeypatch.setattr(module, "SHAPE_S", 0.1)  # then a revocation gets its turn
    for moving, why in (
        (AsyncMock(side_effect=Failed("no majority")), "no majority"),
        (hang, "still moving"),
    ):
        monkeypatch.setattr(module, "reach_shape", moving)
        with pytest.raises(Refused, match=why):
            await space.pods.scale(Scale(plan, 2, 0, SMALL))
    monkeypatch.setattr(module, "FORM_S", 0.5)
    with pytest.raises(Refused, match="nodes have a pod"):  # no kubelet starts the fourth
        await space.pods.scale(Scale(plan, 4, 0, SMALL))
    assert (await space.all(CLAIM)).keys() >= names("state-", 3)


async def test_a_second_target_removes_no_pod_before_its_slots_have_moved(space, monkeypatch):
    plan = await space.add_group(shards=3)  # as an unfinished scaling from 1 to 3 leaves them
    monkeypatch.setattr(module, "SHAPE_S", 0.1)
    monkeypatch.setattr(module, "reach_shape", hang)
    with pytest.raises(Refused, match="still moving"):
        await space.pods.scale(Scale(replace(plan, shards=1), 2, 0, SMALL))
    assert (await space.all("StatefulSet"))[NAME]["spec"]["replicas"] == 3


async def hang(*_):
    await trio.sleep_forever()


@pytest.mark.kubernetes
async def test_a_restart_ends_only_the_container_that_was_meant(space):
    plan = await space.add_group(shards=1)
    before = (await space.all("Pod"))[f"{NAME}-0"]
    restart = Restart(plan.pod_host(f"{NAME}-0"), number_of(before))
    await space.pods.end(replace(restart, pid=restart.pid + 1))
    assert await space.all("Pod") == {f"{NAME}-0": before}
    await space.pods.end(restart)
    (after,) = (await space.until("Pod", lambda found: found and before not in found.values())).values()
    await space.pods.end(restart)
    assert (
        (await space.all("Pod"))[f"{NAME}-0"]["metadata"]["uid"]
        == after["metadata"]["uid"]
        != before["metadata"]["uid"]
    )


@pytest.mark.kubernetes
async def test_stopping_keeps_the_volumes_and_erasing_keeps_other_groups(space):
    await space.add_group(space.plan_of("other", 1))
    others = {kind: (await space.all(kind)).keys() for kind in module.KINDS}
    plan = await space.add_group(shards=1, router_port=6378)
    assert await space.pods.stop(plan) == StepOutcome()
    assert await space.pods.find(plan) == PlatformStatus()
    assert f"state-{NAME}-0" in await space.all(CLAIM)
    await space.pods.erase(plan)
    assert {kind: (await space.all(kind)).keys() for kind in module.KINDS} == others
    assert [path.name for path in plan.directory.parent.iterdir()] == ["other"]


# --- what a group counts as


@pytest.mark.kubernetes
async def test_a_group_is_healthy_with_ready_pods_routed_services_our_version_and_its_data(
    space, monkeypatch
):
    monkeypatch.setattr(module, "SERVICES_S", 3600)
    plan = await space.add_group(shards=2, port=7000)
    found = await space.pods.find(plan)
    assert ([str(each.address) for each in found.processes], found.troubles) == (
        ["192.0.2.0:7000", "192.0.2.1:7000"],
        (),
    )
    for ready, trouble in (
        (False, f"the pod {NAME}-1 is not ready"),
        (True, "its Services do not reach the new pods yet"),
    ):
        await space.report(f"{NAME}-1", ready=ready)
        found = await space.pods.find(plan)
        assert (found.launched, found.troubles) == (True, (trouble,))
    await space.pods.relaunch(plan)
    assert not (await space.pods.find(plan)).launched
    notes = {VERSION: GRAPEVINE_VERSION, RESTORES: "yes"}
    await space.patch("StatefulSet", NAME, {"metadata": {"annotations": notes}})
    found = await space.pods.find(plan)
    assert (found.launched, found.troubles) == (False, (module.COMES,))


@pytest.mark.kubernetes
async def test_only_a_group_that_waits_for_its_snapshot_is_flushed(space, monkeypatch):
    nodes = {"a": ObservedNode(1, "primary", 0), "b": ObservedNode(2, "replica", 0)}
    waiting = AsyncMock(return_value=ObservedGroup(nodes=nodes, troubles=(module.COMES,)))
    step = Start(space.plan_of("my-app", 1), SMALL, (str(space.directory / "gone.rdb"),))
    await space.pods.start(replace(step, restore=()), waiting)
    with monkeypatch.context() as patch:
        patch.setattr(module, "FORM_S", 0.1)
        with pytest.raises(Refused, match="not restored yet"):
            await space.pods.start(step, AsyncMock(return_value=ObservedGroup(nodes=nodes)))
    assert space.sent == []
    outcome = await space.pods.start(step, waiting)
    assert ("gone.rdb" in outcome.error, outcome.final) == (True, True)
    monkeypatch.setattr(module, "find_source", lambda *_: "snapshot")
    assert await space.pods.start(step, waiting) == StepOutcome()
    assert [each[:2] for each in space.sent[-3:]] == [("a", "FLUSHALL"), ("a", "FUNCTION"), ("a", "snapshot")]
    assert (await space.pods.find(step.plan)).launched


@pytest.mark.kubernetes
async def test_a_full_disk_leaves_no_empty_key_and_pods_get_new_token_keys(space, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("os.fsync", Mock(side_effect=OSError(28, "full")))
        with pytest.raises(OSError, match="full"):
            await space.pods.configure(space.plan, SMALL)
    for user in ("ann", "bob"):
        await space.pods.renew_token_keys(space.plan_of("my-app", 1), replace(SMALL, token_users=[user]))
        data = (await space.all("Secret"))[f"{NAME}-gossip"]["data"]
        assert (bool(data["gossip.keys"]), user.encode() in base64.b64decode(data["iam-keys.json"])) == (
            True,
            True,
        )


# --- what grows


@pytest.mark.parametrize("expands", [True, pytest.param(False, marks=pytest.mark.kubernetes)])
async def test_appendonly_enlarges_the_volumes_if_their_class_allows_it_and_keeps_the_pods(space, expands):
    kind = {
        "metadata": {"name": space.name},
        "provisioner": "example.com/none",
        "allowVolumeExpansion": expands,
    }
    await space.admin.create("/apis/storage.k8s.io/v1/storageclasses", kind)
    await space.start_manager("--pod-network", "--storage-class", space.name)
    plan = await space.add_group(shards=2)
    for name in names("state-", 2):
        await space.patch(CLAIM, f"{name}/status", {"status": {"phase": "Bound"}})
    before = {each["metadata"]["uid"] for each in (await space.all("Pod")).values()}
    await space.start_manager("--pod-network", "--storage-class", "only-for-new-groups")
    for _ in range(2):
        await space.pods.configure(plan, replace(SMALL, parameters=SMALL.parameters | {"appendonly": "yes"}))
    nodes = (await space.all("StatefulSet"))[NAME]
    sizes = [
        *volumes_of(nodes),
        *(each["spec"]["resources"]["requests"] for each in (await space.all(CLAIM)).values()),
    ]
    assert [bytes_of(each["storage"]) > 2 << 30 for each in sizes] == [expands] * 3
    assert nodes["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] == space.name
    assert "appendonly yes" in (await space.all("ConfigMap"))[NAME]["data"]["grapevine.conf"]
    assert {each["metadata"]["uid"] for each in (await space.all("Pod")).values()} == before


@pytest.mark.kubernetes
async def test_maxmemory_rises_only_after_the_memory_limit_also_beside_a_mesh_proxy(space, monkeypatch):
    plan, name = await space.add_group(shards=1), f"{NAME}-0"
    containers = copy.deepcopy((await space.all("Pod"))[name]["spec"]["containers"])
    containers[0]["resources"]["limits"]["memory"] = "1.2Gi"
    for mount in list(containers[0]["volumeMounts"]):
        if "serviceaccount" in mount["mountPath"]:
            containers[0]["volumeMounts"].remove(mount)
    await space.patch(
        "StatefulSet", NAME, {"spec": {"template": {"spec": {"containers": [MESH, *containers]}}}}
    )
    await space.until("StatefulSet", lambda found: found[NAME]["status"].get("observedGeneration") == 2)
    await space.admin.send("DELETE", space.path("Pod", name))
    pods = await space.until(
        "Pod", lambda found: name in found and len(found[name]["spec"]["containers"]) == 2
    )
    assert container_of(pods[name]["spec"])["resources"]["limits"]["memory"] == "1288490188800m"

    async def report_limit(**more):
        spec = (await space.all("Pod"))[name]["spec"]
        statuses = [{"name": each["name"], "resources": each["resources"]} for each in spec["containers"]]
        await space.report(name, containerStatuses=statuses, **more)

    async def maxmemory():
        return (await space.all("ConfigMap"))[NAME]["data"]["MAXMEMORY"]

    await report_limit(
        conditions=[{"type": "PodResizePending", "status": "True", "reason": "Deferred", "message": "full"}]
    )
    monkeypatch.setattr(upkeep, "RESIZE_S", 0)
    for _ in range(2):  # the second time, the spec already has the new limit
        with pytest.raises(Refused, match="Deferred: full"):
            await space.pods.configure(plan, LARGE)
    assert await maxmemory() == SMALL.parameters["maxmemory"]
    await report_limit()
    await space.pods.configure(plan, LARGE)
    assert await maxmemory() == LARGE.parameters["maxmemory"]


# --- which cluster, and as whom


async def test_the_manager_stays_with_its_cluster_whatever_becomes_of_the_kubeconfig(space, monkeypatch):
    space.write_kubeconfig(user={"token": "expired"})
    monkeypatch.setattr(retry, "BACKOFF_S", 0.001)
    with pytest.raises(StartupError, match="401"):
        await space.start_manager()
    space.write_kubeconfig(current="other")
    space.state.options.clear()
    await space.start_manager("--context", "caches")
    assert space.settings.kubernetes.namespace == space.name
    for words in (["--namespace", "team"], []):
        await space.start_manager(*words)
        assert space.settings.kubernetes.namespace == "team"
    await space.start_manager("--namespace", space.name)
    space.state.groups["my-app"] = Mock()
    plan = await space.add_group(shards=1)
    space.write_kubeconfig(current="other", namespace="payments")
    await space.pods._api._client.credentials(renew=True)  # as after a 401
    assert len((await space.pods.find(plan)).processes) == 1
    await space.start_manager()
    assert (space.state.server, space.settings.kubernetes.namespace) == (space.plane.url, space.name)
    with pytest.raises(StartupError, match=f"in the namespace {space.name}"):
        await space.start_manager("--namespace", "payments")

    space.write_kubeconfig(server=(moved := space.plane.url.replace("127.0.0.1", "localhost")))
    with pytest.raises(Refused, match=f"names {moved} now"):
        await space.pods._api._client.credentials(renew=True)
    await space.start_manager()  # the same cluster under another URL: it has the group
    await space.pods.erase(plan)
    space.write_kubeconfig()
    with pytest.raises(StartupError, match="has none of the clusters"):
        await space.start_manager()
    space.state.groups["my-app"].formed = False  # its creation has failed, so no cluster can have it
    await space.start_manager()


async def test_each_login_of_a_kubeconfig_works_and_leaves_no_key_on_disk(space, monkeypatch, capfd):
    (space.directory / "tmp").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(space.directory / "tmp"))
    certificate, key = [
        await trio.Path(each).read_bytes() for each in space.plane.authority.vouch("grapevine-manage")
    ]
    subject = {"subjects": [{"kind": "User", "name": "grapevine-manage"}]}
    path = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{space.name}/rolebindings"
    role = {"roleRef": {"kind": "Role", "name": "grapevine-manage"}}
    await space.admin.create(path, {"metadata": {"name": "user"}, **subject, **role})

    def program(**status):
        words = ["-Sc", f"print({json.dumps({'apiVersion': EXEC, 'status': status})!r})"]
        return {"exec": {"apiVersion": EXEC, "command": sys.executable, "args": words}}

    for name, text in (("user.crt", certificate), ("user.key", key)):
        (space.directory / name).write_bytes(text)
    for user in (
        {"auth-provider": {"name": "oidc", "config": {"id-token": space.token}}},
        {"client-certificate": "user.crt", "client-key": "user.key"},
        {
            "client-certificate-data": base64.b64encode(certificate).decode(),
            "client-key-data": base64.b64encode(key).decode(),
        },
        program(token=space.token),
        program(clientCertificateData=certificate.decode(), clientKeyData=key.decode()),
    ):
        space.write_kubeconfig(user=user)
        await space.start_manager()
        assert await space.pods.find(space.plan) == PlatformStatus(), user
    assert list((space.directory / "tmp").iterdir()) == []
    for user, why in (
        (
            {"exec": {"apiVersion": EXEC, "command": "sh", "args": ["-c", "echo expired >&2; exit 1"]}},
            "sh exits with 1",
        ),
        ({"exec": {"command": "true"}}, "missing required field `apiVersion`"),
        ({"client-key-data": "a"}, "cannot use the kubeconfig"),
    ):
        space.write_kubeconfig(user=user)
        with pytest.raises(StartupError, match=why):
            await space.start_manager()
    assert "expired" in capfd.readouterr().err
    for text in ("", "[]", "token: 'secret"):
        space.kubeconfig.write_text(text)
        with pytest.raises(StartupError, match="kubeconfig") as caught:
            await space.start_manager()
        assert "secret" not in str(caught.value)


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_requests_and_tunnels_take_the_proxy_of_the_kubeconfig_or_the_environment(
    space, nursery, monkeypatch, scheme
):
    tls, asked = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    tls.load_cert_chain(space.plane.certificate, space.plane.key)

    async def copy_all(source, target, scope):
        with suppress(trio.BrokenResourceError):
            async for data in source:
                await target.send_all(data)
        scope.cancel()

    async def proxy(client):
        client = trio.SSLStream(client, tls, server_side=True) if scheme == "https" else client
        asked.append((await client.receive_some()).split()[:2])
        async with await trio.open_tcp_stream("127.0.0.1", space.plane.port) as server:
            await client.send_all(b"HTTP/1.1 200 OK\r\n\r\n")
            async with trio.open_nursery() as both:
                both.start_soon(copy_all, client, server, both.cancel_scope)
                both.start_soon(copy_all, server, client, both.cancel_scope)

    (listener,) = await nursery.start(partial(trio.serve_tcp, proxy, 0, host="127.0.0.1"))
    url = f"{scheme}://localhost:{listener.socket.getsockname()[1]}"
    monkeypatch.setattr(retry, "DENIALS_MAX", 1)
    monkeypatch.setenv("SSL_CERT_FILE", space.plane.ca)
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    for more, variable in (({"proxy-url": url}, ""), ({}, url)):
        asked.clear()
        monkeypatch.setenv("https_proxy", variable)
        space.write_kubeconfig(server=f"https://localhost:{space.plane.port}", more=more)
        await space.start_manager()
        with pytest.RaisesGroup(pytest.RaisesExc(Refused, match="403"), allow_unwrapped=True):  # its Role
            async with space.pods._api.forward("pod", 6379):
                pass
        assert asked == [[b"CONNECT", f"localhost:{space.plane.port}".encode()]] * 2


async def test_after_a_restore_or_a_move_only_groups_without_pods_start_from_their_snapshots(space):
    prod = Prod(PAIR)
    prod.ask("CreateSnapshot", SnapshotName="monday")
    prod.settle()
    before, monday = prod.reconciler.state, prod.reconciler.state.snapshots["monday"]
    before.groups["my-app"] = replace(before.groups["prod"], id="my-app")
    before.namespace, before.server = space.name, space.plane.url
    await space.pods._upkeep.apply(space.plan_of("my-app", 1), SMALL, tls=True)
    space.settings.snapshot_directory(monday.folder).mkdir(parents=True)
    save(space.directory, encode(before))
    keys = (await space.all("Secret"))[f"{NAME}-gossip"]["data"]
    back_up(space.directory, space.directory / "backup")
    space.directory /= "new"
    space.directory.mkdir()
    restore(space.directory.parent / "backup", ManagerSettings(space.directory, "s"))
    source = [str(space.directory / "snapshots" / monday.folder)]

    def sources():
        return {name: not each.formed and each.restore for name, each in space.state.groups.items()}

    space.state = load(space.directory)
    await space.start_manager()
    assert sources() == {"prod": source, "my-app": False}
    assert "starts from snapshot monday" in space.state.events[-1].message
    await space.pods.configure(space.plan_of("my-app", 1), SMALL)
    assert (await space.all("Secret"))[f"{NAME}-gossip"]["data"] == keys
    space.state.groups["prod"].formed = True
    await space.start_manager()  # a later start restores nothing
    assert sources() == {"prod": False, "my-app": False}

    # A state of 0.7 or of another cluster, restored or not.
    for server, options in itertools.product(("", "https://elsewhere"), ({}, {RESTORED: "yes"})):
        space.state = replace(load(space.directory), server=server, options=dict(options))
        del space.state.groups["my-app"]
        for words in ([], ["--context", "caches"], ["--move-to", "https://elsewhere"]):
            with pytest.raises(StartupError, match=f"add --move-to {space.plane.url}"):
                await space.start_manager(*words)
        await space.start_manager("--move-to", space.plane.url)
        assert (sources(), space.state.server) == ({"prod": source}, space.plane.url)


ASSIGNED = {"runAsUser": 1000680000, "fsGroup": 1000680000}


@pytest.mark.parametrize(
    ("own", "words", "image", "secrets", "ids"),
    [
        (ASSIGNED, "", "own", ["registry"], ASSIGNED),
        (ASSIGNED, "--image i --image-pull-secret a --user-id assigned", "i", ["a"], {}),
        ({"runAsUser": 0, "fsGroup": 0}, "", "own", ["registry"], dict.fromkeys(USER_ID_FIELDS, 10001)),
    ],
)
@pytest.mark.kubernetes
async def test_a_manager_in_a_pod_passes_on_its_image_secrets_and_user_ids(
    space, monkeypatch, own, words, image, secrets, ids
):
    spec = {
        "imagePullSecrets": [{"name": "registry"}],
        "securityContext": {"fsGroup": own["fsGroup"]},
        "containers": [
            MESH,
            {"name": "manage", "image": "own", "securityContext": {"runAsUser": own["runAsUser"]}},
        ],
    }
    await space.admin.create(space.path("Pod"), {"metadata": {"name": "manager"}, "spec": spec})
    authority = await trio.Path(space.plane.ca).read_text()
    for name, text in (("token", space.token), ("namespace", space.name), ("ca.crt", authority)):
        (space.directory / name).write_text(text)
    space.kubeconfig.unlink()
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "localhost")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(space.plane.port))
    monkeypatch.setattr(module, "ServiceAccount", partial(ServiceAccount, Path(space.directory)))
    monkeypatch.setattr(socket, "gethostname", lambda: "manager")
    await space.start_manager(*words.split())
    await space.pods.configure(replace(space.plan_of("my-app", 1), router_port=6378), SMALL)
    pods = [each["spec"]["template"]["spec"] for each in (await space.all("StatefulSet")).values()]
    assert (len(pods), space.pods._tunnels) == (2, None)
    for pod in pods:
        assert (container_of(pod)["image"], [each["name"] for each in pod["imagePullSecrets"]]) == (
            image,
            secrets,
        )
        assert {name: each for name, each in pod["securityContext"].items() if name in USER_ID_FIELDS} == ids


@pytest.mark.kubernetes
async def test_from_outside_the_manager_reaches_only_its_own_pods_and_through_the_api_server(
    space, nursery, monkeypatch
):
    monkeypatch.setattr(module, "take_detour", detour := Mock())
    await space.start_manager()
    await nursery.start(space.pods.run)
    await space.add_group(shards=1)
    (connect,) = detour.call_args.args
    with pytest.raises(ConnectionError, match="no pod of this manager"):
        await connect("192.0.2.9", 6379)
    monkeypatch.setattr(retry, "DENIALS_MAX", 1)
    with pytest.RaisesGroup(pytest.RaisesExc(Refused, match="403"), allow_unwrapped=True):  # not in its Role
        async with space.pods._api.forward(f"{NAME}-0", 6379):
            pass
