"""The Helm chart on a real Kubernetes: see namespace.py for which one."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.kubernetes.namespace import Namespace
from tests.kubernetes.shape import CLIENT, has_shape
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]


@pytest.fixture
def space(kubeconfig: Path, tmp_path: Path) -> Iterator[Namespace]:
    with closing(Namespace(kubeconfig, tmp_path)) as made:
        yield made


def passes_helm_test(space: Namespace) -> bool:
    space.wait_ready(within_s=400)
    return "Succeeded" in space.helm("test", "grapevine")


def secret(space: Namespace, name: str) -> dict[str, str]:
    data = json.loads(space.kubectl("get", "secret", f"grapevine-{name}", "-o", "json"))["data"]
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


@pytest.mark.parametrize(
    "values",
    [
        "architecture=memcached,shards=2",
        "architecture=proxy,shards=2,replicasPerShard=0,router.replicaCount=1,fullnameOverride=other",
        "architecture=manage,manage.existingSecret=keys",
    ],
)
def test_a_release_works_and_can_be_removed(space: Namespace, values: str) -> None:
    keys = "[default]\naws_access_key_id = key\naws_secret_access_key = secret\n"
    space.kubectl("create", "secret", "generic", "keys", f"--from-literal=credentials={keys}")
    space.install(values)
    assert passes_helm_test(space)
    space.helm("uninstall", "grapevine")
    space.kubectl("delete", "pvc", "--selector=app.kubernetes.io/instance=grapevine")
    wait_until(lambda: not space.kubectl("get", "all,pvc", "-o", "name"), describe=space.troubles)


def test_session_affinity_keeps_a_client_at_one_router(space: Namespace) -> None:
    def routers() -> set[str]:
        ask = "for _ in $(seq 30); do redis-cli -h grapevine-client info server; done"
        ids = [line for line in space.client("sh", "-c", ask).splitlines() if line.startswith("run_id:")]
        return set(ids) if len(ids) == 30 else set()

    space.install("architecture=proxy,shards=1,replicasPerShard=0")
    space.start_client()
    space.wait_ready()
    wait_until(lambda: len(routers()) == 2, "connections to both routers", within_s=120)

    space.upgrade("service.sessionAffinity=ClientIP")
    wait_until(lambda: len(routers()) == 1, "connections to one router", within_s=120)
    space.wait_ready()  # an unready router would get no connection either
    assert len(routers()) == 1


def test_a_node_with_the_users_own_secrets_keeps_its_data(space: Namespace, tmp_path: Path) -> None:
    ca = Authority(tmp_path, "ca")
    certificate, key = ca.vouch("node")
    space.kubectl(
        "create", "secret", "generic", "own",
        f"--from-file=tls.crt={certificate}", f"--from-file=tls.key={key}",
        f"--from-file=ca.crt={ca.file}", "--from-literal=word=hush",
        f"--from-literal=encryption.keys={'a1' * 32}",
    )  # fmt: skip
    space.install(
        "architecture=standalone,persistence.enabled=true,encryption.existingSecret=own",
        "auth.enabled=true,auth.existingSecret=own,auth.existingSecretPasswordKey=word",
        "tls.enabled=true,tls.existingSecret=own",
    )
    assert passes_helm_test(space)
    space.start_client()
    whole = space.keys(*CLIENT, "--tls", "--insecure", "-a", "hush")
    space.kubectl("delete", "pod", "grapevine-0")
    assert passes_helm_test(space)
    assert whole()


def test_upgrades_keep_generated_secrets_and_can_rotate_the_password(space: Namespace) -> None:
    space.install(
        "shards=1,router.replicaCount=1,auth.enabled=true,tls.enabled=true,zones.readFromNodes=true"
    )
    assert passes_helm_test(space)
    before = {name: secret(space, name) for name in ("gossip", "auth", "tls")}
    space.upgrade("commonAnnotations.a=b")
    assert {name: secret(space, name) for name in before} == before
    for change in ("tls.enabled=false", "auth.enabled=false", "architecture=replication"):
        assert "a running release cannot change" in space.upgrade(change, fails=True)

    space.start_client()
    login, old = (*CLIENT, "--tls", "--insecure", "-a"), before["auth"]["password"]
    assert space.client(*login, old, "acl", "setuser", "default", ">new") == "OK\n"
    whole = space.keys(*login, "new")
    space.upgrade("auth.password=new,tls.extraDnsNames={cache.example}")
    space.wait_ready(within_s=400)
    assert space.client(*login, "new", "acl", "setuser", "default", f"<{old}") == "OK\n"
    assert passes_helm_test(space)
    assert whole()
    assert "NOAUTH" in space.client(*login, old, "ping")
    renewed = {key for key, value in secret(space, "tls").items() if value != before["tls"][key]}
    assert renewed == {"tls.crt", "tls.key"}
    space.helm("uninstall", "grapevine")  # the ClusterRole would outlive the namespace


def test_values_add_and_remove_shards_and_replicas(space: Namespace) -> None:
    space.install("shards=1")
    space.wait_ready()
    space.start_client()
    with space.writing(shards=2, rate=20) as felt:
        for shards, replicas in ((2, 1), (2, 2), (2, 1), (1, 1)):
            space.upgrade(f"shards={shards},replicasPerShard={replicas}")
            space.wait_ready(within_s=400)
            wait_until(
                lambda shape=(shards, replicas): has_shape(space, *shape),
                within_s=180,
                describe=space.troubles,
            )
    assert (felt[0].lost, felt[0].unread) == (0, ""), felt
    assert "would lose their data" in space.upgrade("replicasPerShard=0,rbac.create=false", fails=True)


def test_a_stopping_router_refuses_no_connection(space: Namespace) -> None:
    space.install("architecture=replication,replicasPerShard=1")
    assert passes_helm_test(space)
    space.start_client()
    attempt = "timeout 5 bash -c ': </dev/tcp/grapevine-primary/6379' && echo connected || echo failed"
    loop = f"until [ -e /tmp/stop ]; do {attempt}; sleep 0.02; done >/tmp/attempts 2>&1 &"
    space.client("sh", "-c", loop)
    with space.writing("grapevine-primary:6379", shards=0) as felt:
        space.kubectl("rollout", "restart", "statefulset/grapevine-router")
        space.wait_ready()
    assert set(space.client("sh", "-c", "touch /tmp/stop; cat /tmp/attempts").splitlines()) == {"connected"}
    assert (felt[0].lost, felt[0].unread) == (0, ""), felt


def test_a_slow_pod_gets_the_time_to_start(space: Namespace) -> None:
    began_s = time.monotonic()
    space.install("architecture=standalone,resources.requests.cpu=10m,resources.limits.cpu=10m")
    space.wait_ready(within_s=900)
    assert time.monotonic() - began_s > 70, "this machine is too fast for the test"
    assert space.kubectl("get", "pod", "grapevine-0", "-o", "jsonpath={..restartCount}") == "0"


@pytest.mark.parametrize("pod", ["grapevine-1", "grapevine-router-1"])
def test_a_pod_with_a_wrong_key_says_so_and_is_not_ready(space: Namespace, pod: str) -> None:
    def restart_with(key: str) -> None:
        space.kubectl(
            "patch", "secret", "grapevine-gossip", "-p", json.dumps({"stringData": {"gossip.keys": key}})
        )
        space.kubectl("delete", "pod", pod)

    space.install("dropIn=true")
    space.wait_ready()
    right = secret(space, "gossip")["gossip.keys"]

    restart_with("ab" * 32)
    space.said(pod, "have different gossip keys")
    events = (
        "get",
        "events",
        "--field-selector=reason=WrongGossipKey",
        "-o",
        "jsonpath={..involvedObject.name}",
    )
    assert wait_until(lambda: space.kubectl(*events), describe=space.troubles) == pod
    assert not space.succeeds("wait", "--for=condition=Ready", f"pod/{pod}", "--timeout=15s")
    assert space.kubectl("get", "pdb", "grapevine", "-o", "jsonpath={.status.disruptionsAllowed}") == "0"

    restart_with(right)
    assert passes_helm_test(space)
